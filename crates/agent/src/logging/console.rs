//! Console output besides the log: status lines, and the banner that is printed at startup.
//!
//! In text format, status and errors begin with an arrow, and details are indented. In JSON format, each
//! message is an object.

use std::fmt;
use std::net::SocketAddr;

use chrono::Utc;
use log::Level;
use serde_json::{Value, json};

use crate::config::Config;
use crate::logging::format::{LogFormat, json_line};
use crate::logging::stdout;

/// The `target` of JSON lines from the console. Lines of the log have their subsystem there.
const TARGET: &str = "console";

/// Prints `==> text`, for what the agent does.
pub(crate) fn status(text: &str) {
    stdout::write(&line(Level::Info, "==> ", text));
}

/// Prints `==> text`, for a warning.
pub(crate) fn warn(text: &str) {
    stdout::write(&line(Level::Warn, "==> ", text));
}

/// Prints `==> text`, for an error.
pub(crate) fn error(text: &str) {
    stdout::write(&line(Level::Error, "==> ", text));
}

/// Prints `    text`, for a detail.
pub(crate) fn detail(text: &str) {
    stdout::write(&line(Level::Info, "    ", text));
}

/// Formats a line. `prefix` is only part of the text format.
pub(crate) fn line(level: Level, prefix: &str, text: &str) -> String {
    match stdout::format() {
        LogFormat::Text => format!("{prefix}{text}\n"),
        LogFormat::Json => json_line(Utc::now(), level, TARGET, text, None),
    }
}

/// Prints that the agent runs, with the banner.
pub(crate) fn print_banner(banner: &Banner) {
    const TEXT: &str = "Serf agent running!";
    stdout::write(&match stdout::format() {
        LogFormat::Text => format!("==> {TEXT}\n{banner}"),
        LogFormat::Json => json_line(Utc::now(), Level::Info, TARGET, TEXT, Some(banner.json())),
    });
}

/// Prints the line that separates the startup messages from the log. JSON output has no such line.
pub(crate) fn announce_log() {
    if stdout::format() == LogFormat::Text {
        stdout::write("\n==> Log data will now stream in as it occurs:\n\n");
    }
}

/// The facts about a started agent: label, key in JSON, and value. A fact that is not set is `null`.
#[derive(Clone, Debug)]
pub struct Banner([(&'static str, &'static str, Value); 11]);

impl Banner {
    /// Lists the facts. The addresses have the actual ports.
    #[must_use]
    pub fn new(
        config: &Config,
        bind: SocketAddr,
        rpc_addr: &str,
        http_addr: Option<SocketAddr>,
        dns_addr: Option<SocketAddr>,
    ) -> Self {
        let Config { settings, node, .. } = config;
        let advertise = node.advertise.zip(node.advertise_port).map(SocketAddr::from);
        let cluster = Some(&settings.discover).filter(|cluster| !cluster.is_empty());
        // Programs parse these lines, so the spaces are part of the interface.
        Self([
            ("                      Node name", "node_name", json!(settings.node_name)),
            ("                      Bind addr", "bind_addr", json!(bind)),
            ("    Advertise addr", "advertise_addr", json!(advertise)),
            ("                       RPC addr", "rpc_addr", json!(rpc_addr)),
            ("                      HTTP addr", "http_addr", json!(http_addr)),
            ("                       DNS addr", "dns_addr", json!(dns_addr)),
            ("                      Encrypted", "encrypted", json!(!node.gossip.keys.is_empty())),
            ("                       Snapshot", "snapshot", json!(node.snapshot_path.is_some())),
            ("                        Profile", "profile", json!(config.profile.to_string())),
            ("    Message Compression Enabled", "compression", json!(node.gossip.compression)),
            ("                   mDNS cluster", "mdns_cluster", json!(cluster)),
        ])
    }

    fn json(&self) -> Value {
        self.0.iter().map(|(_, key, value)| ((*key).to_owned(), value.clone())).collect()
    }
}

/// A line for each fact that is set. Names and addresses are in quotes.
impl fmt::Display for Banner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(label, key, value)| match value {
            Value::Null => Ok(()),
            Value::String(text) if key.ends_with("_addr") || *key == "node_name" => {
                writeln!(f, "{label}: '{text}'")
            }
            Value::String(text) => writeln!(f, "{label}: {text}"),
            value => writeln!(f, "{label}: {value}"),
        })
    }
}

/// Returns the RPC address for the banner. An empty port or port 0 is replaced by `port`, the actual one.
#[must_use]
pub fn rpc_addr_shown(written: &str, port: Option<u16>) -> String {
    match (written.rsplit_once(':'), port) {
        (Some((host, "" | "0")), Some(port)) => format!("{host}:{port}"),
        _ => written.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{HostNames, Sources, load};

    #[test]
    fn banner_has_one_line_per_fact() {
        let sources = Sources { flags: vec![("node", "node_name", "n1".into())], ..Sources::default() };
        let mut config = load(&sources, HostNames::Skip).config;
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let banner = Banner::new(&config, address(7946), "127.0.0.1:7373", None, None);
        let short = "                      Node name: 'n1'
                      Bind addr: '127.0.0.1:7946'
                       RPC addr: '127.0.0.1:7373'
                      Encrypted: false
                       Snapshot: false
                        Profile: lan
    Message Compression Enabled: true
";
        assert_eq!(banner.to_string(), short);
        (config.node.advertise, config.node.advertise_port) = (Some([127, 0, 0, 5].into()), Some(17950));
        config.settings.discover = "prod".into();
        let banner =
            Banner::new(&config, address(7946), "127.0.0.1:7373", Some(address(7374)), Some(address(8600)));
        let long = banner.to_string();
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
        let facts = banner.json().as_object().expect("an object").len();
        assert_eq!(facts, long.lines().count());
    }

    #[test]
    fn port_zero_is_shown_as_the_actual_port() {
        for (written, shown) in [
            ("localhost:7373", "localhost:7373"),
            ("127.0.0.1:0", "127.0.0.1:4711"),
            ("[::1]:", "[::1]:4711"),
        ] {
            assert_eq!(rpc_addr_shown(written, Some(4711)), shown);
        }
        assert_eq!(rpc_addr_shown("unix:/run/a:0", None), "unix:/run/a:0");
    }
}
