//! The message that the agent runs, with its main settings.

use std::net::SocketAddr;

use chrono::Utc;
use log::Level;
use serde_json::{Value, json};
use serfdom_config::Config;
use serfdom_support::logging::format::json_line;

const TITLE: &str = "Serf agent running!";

/// A line of the banner.
struct Fact {
    /// Programs parse these lines, so the spaces are part of the interface.
    label: &'static str,
    /// The key in JSON.
    key: &'static str,
    value: Value,
}

/// Formats the message that the agent runs, with its main settings. The text format omits those that are not set.
/// `bind` is the actual address for gossip. `rpc_port` replaces an empty port or port 0 in `rpc_addr`.
pub(crate) fn banner(config: &Config, bind: SocketAddr, rpc_port: Option<u16>) -> String {
    let facts = facts(config, bind, rpc_port);
    if config.is_log_json {
        let fields = facts.into_iter().map(|fact| (fact.key.to_owned(), fact.value));
        return json_line(Utc::now(), Level::Info, "console", TITLE, fields.collect());
    }

    let mut text = format!("==> {TITLE}\n");
    for Fact { label, key, value } in facts {
        let is_quoted = key.ends_with("_addr") || key == "node_name";
        text += &match value {
            Value::Null => continue,
            Value::String(value) if is_quoted => format!("{label}: '{value}'\n"),
            Value::String(value) => format!("{label}: {value}\n"),
            value => format!("{label}: {value}\n"),
        };
    }
    text
}

fn facts(config: &Config, bind: SocketAddr, rpc_port: Option<u16>) -> Vec<Fact> {
    let Config { settings, node, .. } = config;
    let gossip = &node.serf.gossip;
    let advertise = node.advertise.zip(node.advertise_port).map(SocketAddr::from);
    let cluster = if settings.discover.is_empty() { None } else { Some(&settings.discover) };
    let rpc_addr = match (settings.rpc_addr.rsplit_once(':'), rpc_port) {
        (Some((host, "" | "0")), Some(port)) => format!("{host}:{port}"),
        _ => settings.rpc_addr.clone(),
    };

    let fact = |label, key, value| Fact { label, key, value };
    let mut facts = vec![
        fact("                      Node name", "node_name", json!(settings.node_name)),
        fact("                      Bind addr", "bind_addr", json!(bind)),
        fact("    Advertise addr", "advertise_addr", json!(advertise)),
        fact("                       RPC addr", "rpc_addr", json!(rpc_addr)),
        fact("                      HTTP addr", "http_addr", json!(config.http_addr)),
        fact("                       DNS addr", "dns_addr", json!(config.dns_addr)),
        fact("                    Consul addr", "consul_addr", json!(config.consul_addr)),
        fact("                      Encrypted", "encrypted", json!(!gossip.keys.is_empty())),
        fact("                       Snapshot", "snapshot", json!(node.snapshot_path.is_some())),
        fact("                        Profile", "profile", json!(config.profile.to_string())),
        fact("    Message Compression Enabled", "compression", json!(gossip.compression)),
        fact("                   mDNS cluster", "mdns_cluster", json!(cluster)),
    ];
    if config.tls.is_some() {
        facts.push(fact("                       HTTP TLS", "http_tls", json!(true)));
    }
    facts
}

#[cfg(test)]
mod tests {
    use serfdom_config::{HostNames, Sources, load};

    use super::*;

    fn config() -> Config {
        let sources = Sources { flags: vec![("node", "node_name", "n1".into())], ..Sources::default() };
        load(&sources, HostNames::Skip).config
    }

    fn address(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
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

        config.consul_addr = Some(address(8500));
        let long = banner(&config, address(7946), None);
        assert!(long.contains("8600'\n                    Consul addr: '127.0.0.1:8500'\n"));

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
