//! The process that plays one machine: an ordinary agent, and perhaps a web server beside it.
//!
//! Its standard input is a pipe from the demo. The system closes that pipe however the demo ends, and the machine then
//! exits.

use std::io;
use std::io::Read;
use std::path::Path;

use serde_json::{Value, json};
use serfdom_agent::config::Sources;
use serfdom_client::os_error;

use super::web_server::WebServer;
use crate::command::{Failure, Result};
use crate::output::Output;

/// Turns `serf demo` into one machine. It holds a JSON object with the name, the key, the seeds and the addresses.
pub(super) const PLAN_VARIABLE: &str = "SERFDOM_DEMO_MACHINE";
pub(super) const SERVICE: &str = "web";
const DEPLOY_COMMAND: &str = if cfg!(windows) {
    r#"if "%SERF_DEPLOY_VERSION%"=="broken" (echo this version does not start& exit 1) else echo %SERF_DEPLOY_VERSION% > "%SERFDOM_DEMO_VERSION_FILE%""#
} else {
    r#"[ "$SERF_DEPLOY_VERSION" != broken ] || { echo this version does not start; exit 1; }
    echo "$SERF_DEPLOY_VERSION" > "$SERFDOM_DEMO_VERSION_FILE""#
};

/// An order for the web server. It travels as one byte on standard input.
#[derive(Clone, Copy, PartialEq, Eq, derive_more::TryFrom)]
#[try_from(repr)]
#[repr(u8)]
pub(super) enum Order {
    Break,
    Crash,
    Repair,
}

pub(super) fn run(plan: &str, out: &mut Output) -> Result {
    let plan: Value = serde_json::from_str(plan).unwrap_or_default();
    let (Some(name), Some(bind)) = (plan["node_name"].as_str(), plan["bind_addr"].as_str()) else {
        return Err(format!("Error: {PLAN_VARIABLE} is reserved for the demo's own use; unset it.").into());
    };
    let data_dir = plan["directory"].as_str().map(|directory| Path::new(directory).join(name));
    let start = |address| {
        WebServer::start(name, address)
            .map_err(|error| format!("cannot listen at {address}: {}", os_error(&error)))
    };
    let web_server = plan["web_addr"].as_str().map(start).transpose()?;
    let web_addr = web_server.as_ref().map(|server| server.address);
    std::thread::spawn(move || follow_orders(web_server));

    let mut sources = Sources::default();
    let mut set = |key, value| sources.flags.push((key, key, value));
    for key in ["node_name", "encrypt_key", "rpc_addr", "http_addr", "dns_addr"] {
        if let Some(value) = plan.get(key) {
            set(key, value.clone());
        }
    }
    set("bind", json!(bind));
    match &data_dir {
        Some(data_dir) => set("data_dir", json!(data_dir)),
        None => set("write_disks", json!(0)),
    }
    set("log_format", json!("json"));
    set("log_level", json!("err"));
    set("event_handlers", json!([format!("query:hello=echo Hello from {name}")]));

    if let Some(address) = web_addr {
        out.line(json!({"web_addr": address}).to_string());

        // `crash` doesn't depend on the interval, but `break` would take up to 15 s with the default.
        let check = json!({"http": format!("http://{address}/"), "every": "1s", "rises": 1});
        let mut service = json!({"name": SERVICE, "port": address.port(), "checks": [check]});
        if data_dir.is_some() {
            service["deploy"] = json!({"run": DEPLOY_COMMAND, "drain_time": "1s"});
        }
        set("services", json!([service]));
        set("tags", json!({"role": "web"}));
        set("retry_join", plan["seeds"].clone());
    } else {
        set("tags", json!({"role": "lb"}));
    }

    Err(Failure::Exit(serfdom_agent::run(&sources)))
}

fn follow_orders(mut web_server: Option<WebServer>) {
    for order in io::stdin().lock().bytes().map_while(Result::ok) {
        let Some(server) = &mut web_server else { continue };
        match Order::try_from(order) {
            Ok(Order::Break) => server.set_broken(),
            Ok(Order::Crash) => server.crash(),
            // If another program has taken the port, the check keeps failing, and shows that.
            Ok(Order::Repair) | Err(_) => _ = server.repair(),
        }
    }
    std::process::exit(0);
}
