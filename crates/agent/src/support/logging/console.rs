//! Console output besides the log: status lines, and the banner that is printed at startup.
//!
//! In text format, status and errors begin with an arrow. In JSON format, each message is an object.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use chrono::{DateTime, SecondsFormat, Utc};
use log::Level;
use serde_json::{Value, json};

use crate::config::Config;
use crate::support::logging::stdout;

/// Whether all output, including the log, is one JSON object per line.
pub(crate) static IS_JSON: AtomicBool = AtomicBool::new(false);

/// Prints `==> text`.
pub(crate) fn print(level: Level, text: impl AsRef<str>) {
    stdout::write(&line(level, "==> ", text.as_ref()));
}

/// Formats a line. `prefix` is only part of the text format, and `level` only part of the JSON format.
pub(crate) fn line(level: Level, prefix: &str, text: &str) -> String {
    match IS_JSON.load(Relaxed) {
        true => json_line(Utc::now(), level, "console", text, ""),
        false => format!("{prefix}{text}\n"),
    }
}

/// Formats a JSON line. The time is in UTC, with microseconds. `more` are further fields, each after a comma.
pub(super) fn json_line(at: DateTime<Utc>, level: Level, target: &str, message: &str, more: &str) -> String {
    let (time, level) = (at.to_rfc3339_opts(SecondsFormat::Micros, true), level.as_str().to_lowercase());
    let (target, message) = (json!(target), json!(message));
    format!(r#"{{"time":"{time}","level":"{level}","target":{target},"message":{message}{more}}}"#) + "\n"
}

/// Formats the message that the agent runs, with its main settings. The text format omits those that are not set.
/// `bind` is the actual address for gossip. `rpc_port` replaces an empty port or port 0 in `rpc_addr`.
pub fn banner(config: &Config, bind: SocketAddr, rpc_port: Option<u16>) -> String {
    const TITLE: &str = "Serf agent running!";
    let Config { settings, node, .. } = config;
    let advertise = node.advertise.zip(node.advertise_port).map(SocketAddr::from);
    let cluster = Some(&settings.discover).filter(|cluster| !cluster.is_empty());
    let rpc_addr = match (settings.rpc_addr.rsplit_once(':'), rpc_port) {
        (Some((host, "" | "0")), Some(port)) => format!("{host}:{port}"),
        _ => settings.rpc_addr.clone(),
    };
    // Label, key in JSON, and value. Programs parse these lines, so the spaces are part of the interface.
    let facts = [
        ("                      Node name", "node_name", json!(settings.node_name)),
        ("                      Bind addr", "bind_addr", json!(bind)),
        ("    Advertise addr", "advertise_addr", json!(advertise)),
        ("                       RPC addr", "rpc_addr", json!(rpc_addr)),
        ("                      HTTP addr", "http_addr", json!(config.http_addr)),
        ("                       DNS addr", "dns_addr", json!(config.dns_addr)),
        ("                      Encrypted", "encrypted", json!(!node.gossip.keys.is_empty())),
        ("                       Snapshot", "snapshot", json!(node.snapshot_path.is_some())),
        ("                        Profile", "profile", json!(config.profile.to_string())),
        ("    Message Compression Enabled", "compression", json!(node.gossip.compression)),
        ("                   mDNS cluster", "mdns_cluster", json!(cluster)),
    ];
    if config.is_log_json {
        let fields = facts.map(|(_, key, value)| format!(",\"{key}\":{value}"));
        return json_line(Utc::now(), Level::Info, "console", TITLE, &fields.concat());
    }
    let lines = facts.map(|(label, key, value)| match value {
        Value::Null => String::new(),
        Value::String(text) if key.ends_with("_addr") || key == "node_name" => format!("{label}: '{text}'\n"),
        Value::String(text) => format!("{label}: {text}\n"),
        value => format!("{label}: {value}\n"),
    });
    format!("==> {TITLE}\n{}", lines.concat())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{HostNames, Sources, load};

    fn config() -> Config {
        let sources = Sources { flags: vec![("node", "node_name", "n1".into())], ..Sources::default() };
        load(&sources, HostNames::Skip).config
    }

    fn address(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    #[test]
    fn json_line_escapes_its_message() {
        let at = DateTime::from_timestamp(1_795_250_405, 123_456_789).expect("a moment");
        assert_eq!(
            json_line(at, Level::Error, "agent.ipc", "two\nlines of \"text\" \u{1b}[31m\u{e9}", ""),
            concat!(
                r#"{"time":"2026-11-21T08:40:05.123456Z","level":"error","target":"agent.ipc","#,
                r#""message":"two\nlines of \"text\" \u001b[31mé"}"#,
                "\n"
            )
        );
    }

    #[test]
    fn banner_has_one_line_per_fact() {
        let mut config = config();
        let short = "==> Serf agent running!
                      Node name: 'n1'
                      Bind addr: '127.0.0.1:7946'
                       RPC addr: '127.0.0.1:7373'
                      Encrypted: false
                       Snapshot: false
                        Profile: lan
    Message Compression Enabled: true
";
        assert_eq!(banner(&config, address(7946), None), short);
        (config.node.advertise, config.node.advertise_port) = (Some([127, 0, 0, 5].into()), Some(17950));
        config.settings.discover = "prod".into();
        (config.http_addr, config.dns_addr) = (Some(address(7374)), Some(address(8600)));
        let long = banner(&config, address(7946), None);
        assert!(long.contains("\n    Advertise addr: '127.0.0.5:17950'\n                       RPC addr"));
        assert!(
            long.contains("RPC addr: '127.0.0.1:7373'\n                      HTTP addr: '127.0.0.1:7374'\n")
        );
        assert!(
            long.contains(
                "7374'\n                       DNS addr: '127.0.0.1:8600'\n                      Enc"
            )
        );
        assert!(long.ends_with(": true\n                   mDNS cluster: prod\n"));
        config.is_log_json = true;
        let object: Value = serde_json::from_str(&banner(&config, address(7946), None)).expect("JSON");
        // Time, level, target and message are in place of the first line.
        assert_eq!(object.as_object().expect("an object").len() - 4, long.lines().count() - 1);
    }

    #[test]
    fn port_zero_is_shown_as_the_actual_port() {
        let mut config = config();
        for (written, port, shown) in [
            ("localhost:7373", Some(4711), "localhost:7373"),
            ("127.0.0.1:0", Some(4711), "127.0.0.1:4711"),
            ("[::1]:", Some(4711), "[::1]:4711"),
            ("unix:/run/a:0", None, "unix:/run/a:0"),
        ] {
            config.settings.rpc_addr = written.into();
            assert!(
                banner(&config, address(7946), port).contains(&format!("RPC addr: '{shown}'\n")),
                "{written}"
            );
        }
    }
}
