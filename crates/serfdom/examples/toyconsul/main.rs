//! A small service registry. Every node knows which service runs where, and there is no central server.
//!
//! ```sh
//! toyconsul() { cargo run -q -p serfdom --features services --example toyconsul -- "$@"; }
//! toyconsul start -name a -bind 127.0.0.1:7001 -control 127.0.0.1:8001 -data /tmp/a &
//! toyconsul start -name b -bind 127.0.0.1:7002 -control 127.0.0.1:8002 -data /tmp/b -join 127.0.0.1:7001 &
//! toyconsul register -control 127.0.0.1:8001 web 8080
//! toyconsul list     -control 127.0.0.1:8002 web
//! toyconsul watch    -control 127.0.0.1:8002 web
//! ```
//!
//! Each node announces its services, so an agent that joins the cluster serves them in DNS. They end with the node's
//! process. A node that restarts with the same directory finds the other nodes through its snapshot file.
//!
//! Programs control the node on their host with text lines over TCP. See `control.rs`.

mod control;

use std::collections::VecDeque;
use std::error::Error;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use serfdom::{Config, Serf};

const USAGE: &str = "\
usage: toyconsul start -name NAME [-bind ADDR] [-control ADDR] [-join ADDR]... [-data DIR] [-profile PROFILE]
       toyconsul join [-control ADDR] ADDR...
       toyconsul register [-control ADDR] SERVICE PORT
       toyconsul deregister [-control ADDR] SERVICE
       toyconsul list [-control ADDR] SERVICE
       toyconsul watch [-control ADDR] SERVICE
       toyconsul leave [-control ADDR]
-bind is for gossip, 127.0.0.1:7946 if left out; -control is for these commands, 127.0.0.1:8500 if left out.
-profile is lan, wan, local or fast.";

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    match run(std::env::args().skip(1).collect()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            eprintln!("toyconsul: {}", with_causes(&*reason));
            ExitCode::FAILURE
        }
    }
}

/// The text that `{:#}` of the crate `anyhow` would give.
fn with_causes(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), |cause| format!("{error}: {}", with_causes(cause)))
}

async fn run(mut words: VecDeque<String>) -> Result<(), Box<dyn Error>> {
    let command = words.pop_front().ok_or(USAGE)?;
    let args = Args::read(words)?;
    if command == "start" {
        return start(args).await;
    }
    if !["join", "register", "deregister", "list", "watch", "leave"].contains(&command.as_str()) {
        return Err(format!("no such command: {command}\n{USAGE}").into());
    }
    let request: Vec<&str> =
        std::iter::once(command.as_str()).chain(args.words.iter().map(String::as_str)).collect();
    control::ask(args.control, &request.join(" ")).await
}

async fn start(args: Args) -> Result<(), Box<dyn Error>> {
    if !args.control.ip().is_loopback() {
        return Err("-control must be a loopback address: whoever reaches it may change everything".into());
    }
    let name = args.name.as_deref().filter(|name| !name.is_empty()).ok_or("-name is missing")?;
    let profile = match args.profile.as_str() {
        "lan" => Config::lan(name),
        "wan" => Config::wan(name),
        "local" => Config::local(name),
        "fast" => Config::fast(name),
        other => return Err(format!("no such profile: {other}").into()),
    };

    // A seed that can't be joined is tried again, so only the log tells you about it.
    env_logger::init_from_env(env_logger::Env::new().default_filter_or("warn"));

    let mut config = Config { bind: args.bind, ..profile };
    config.join.start = args.join;
    if let Some(dir) = args.data {
        std::fs::create_dir_all(&dir).map_err(|reason| format!("{}: {reason}", dir.display()))?;
        config.snapshot_path = Some(dir.join("serf.snapshot"));
    }
    let (serf, _) = Serf::start(config).await?;
    let listener = tokio::net::TcpListener::bind(args.control).await?;
    println!("{name}: gossip at {}, control at {}", serf.local_addr(), listener.local_addr()?);
    tokio::select! {
        () = control::serve(listener, serf.clone()) => {}
        // The node has left the cluster.
        () = serf.closed() => {}
    }
    Ok(())
}

/// The parsed command line.
struct Args {
    name: Option<String>,
    bind: SocketAddr,
    control: SocketAddr,
    join: Vec<String>,
    data: Option<PathBuf>,
    profile: String,
    /// Arguments that are not flags.
    words: Vec<String>,
}

impl Args {
    fn read(mut words: VecDeque<String>) -> Result<Self, Box<dyn Error>> {
        let mut args = Self {
            name: None,
            bind: ([127, 0, 0, 1], serfdom::DEFAULT_PORT).into(),
            control: ([127, 0, 0, 1], 8500).into(),
            join: Vec::new(),
            data: None,
            profile: "lan".to_owned(),
            words: Vec::new(),
        };
        while let Some(word) = words.pop_front() {
            let Some(flag) = word.strip_prefix('-') else {
                args.words.push(word);
                continue;
            };
            let value = words.pop_front().ok_or_else(|| format!("-{flag} needs a value"))?;
            match flag {
                "name" => args.name = Some(value),
                "bind" => args.bind = value.parse().map_err(|_| format!("-bind: no address: {value}"))?,
                "control" => {
                    args.control = value.parse().map_err(|_| format!("-control: no address: {value}"))?;
                }
                "join" => args.join.push(value),
                "data" => args.data = Some(value.into()),
                "profile" => args.profile = value,
                _ => return Err(format!("no such flag: -{flag}\n{USAGE}").into()),
            }
        }
        Ok(args)
    }
}
