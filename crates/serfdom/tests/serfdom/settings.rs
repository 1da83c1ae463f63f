//! Nodes that start from the configuration files of an agent.

use std::net::TcpListener;

use serde_json::{Value, json};
use serfdom::{Config, Membership, MembershipConfig, Serf, Status};
use serfdom_testing::Directory;

use crate::cluster::{addr, becomes, config, start};
use crate::{until, within};

const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZg==";

fn configured(name: &str, mut settings: Value) -> Config {
    settings["node_name"] = name.into();
    settings["bind"] = "127.0.0.1:0".into();
    Config::from_json(&settings.to_string()).unwrap()
}

/// An address at which no node listens yet.
fn free_address(host: &str) -> String {
    TcpListener::bind((host, 0)).unwrap().local_addr().unwrap().to_string()
}

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[tokio::test]
async fn start_returns_after_start_join() {
    let seed = start("seed", "127.0.0.1:0").await;
    let (node, _) = Serf::start(configured("node", json!({"start_join": [addr(&seed)]}))).await.unwrap();
    assert_eq!(node.member("seed").map(|member| member.status), Some(Status::Alive));
}

#[tokio::test]
async fn node_joins_a_seed_that_starts_later() {
    for (key, host) in [("retry_join", "127.0.12.1"), ("start_join", "127.0.12.2")] {
        let address = free_address(host);
        let listener = tokio::net::TcpListener::bind(&address).await.unwrap();
        let settings = json!({key: [format!("{}, {address}", free_address(host))], "retry_interval": "1s"});

        // The first attempt finds a port that closes the connection.
        let first_attempt = async move { drop(within(listener.accept()).await) };
        let (started, ()) = tokio::join!(Serf::start(configured("node", settings)), first_attempt);
        let (node, _) = started.unwrap();

        let _seed = Serf::start(config("seed", &address)).await.unwrap();
        becomes(&node, "seed", Some(Status::Alive)).await;
    }
}

#[tokio::test]
async fn membership_joins_too() {
    let bind = "127.0.0.1:0".parse().unwrap();
    let (seed, _) =
        Membership::start(MembershipConfig { bind, ..MembershipConfig::lan("seed") }).await.unwrap();
    let config = configured("node", json!({"retry_join": [seed.local_addr().to_string()]}));
    let (node, _) = Membership::start(config.into()).await.unwrap();
    until(|| node.members().len() == 2).await;
}

#[tokio::test]
async fn pending_join_does_not_keep_a_dropped_node_running() {
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let settings = json!({"retry_join": [address], "gossip": {"tcp_timeout": "1h"}});
    let (node, mut events) = Serf::start(configured("node", settings)).await.unwrap();
    let _connection = within(silent.accept()).await.unwrap();

    drop(node);
    while within(events.recv()).await.is_some() {}
}

#[test]
fn files_of_windows_give_the_result_of_the_clean_file() {
    let directory = Directory::new();
    let ring = directory.write("ring", &utf16(&format!("[\"{KEY} \"]\r\n")));
    let text = json!({"tags": {"city": "Zürich", "none": null}, "bind": " [::1] ", "keyring_file": ring});
    let text = format!("{text:#}\n").replace('\n', "\r\n");
    let windows_1252 = text.chars().map(|it| u8::try_from(it).unwrap()).collect();
    for content in [utf16(&text), format!("\u{feff}{text}").into_bytes(), windows_1252] {
        let config = Config::from_file(directory.write("config.json", &content)).unwrap();
        assert_eq!((config.tags["city"].as_str(), config.tags["none"].as_str()), ("Zürich", ""));
        assert_eq!((config.bind, config.gossip.keys.len()), ("[::1]:7946".parse().unwrap(), 1));
    }
}

#[test]
fn comments_are_skipped() {
    let config = Config::from_json("# web\n{/* \"bind\": 1, */ \"bind\": \"[::1]:1\" // old\n}").unwrap();
    assert_eq!(config.bind, "[::1]:1".parse().unwrap());
    assert_eq!(Config::from_json("// {}").unwrap().bind, Config::from_json("{}").unwrap().bind);
}

#[test]
fn errors_name_their_cause() {
    for (text, cause) in [
        ("{\n/* web\n}", "line 2 column 1: this comment does not end"),
        (r#"{"tags": {"a": "b",}}"#, "trailing comma"),
        ("node_name: a", "YAML"),
        (r#"{"bind": "tcp://10.0.0.1:7946"}"#, "URL"),
    ] {
        let error = Config::from_json(text).unwrap_err().to_string();
        assert!(error.contains(cause), "{text}: {error}");
    }
}

#[test]
fn removed_gossip_key_is_accepted() {
    let config = configured("node", json!({"gossip": {"replay_window": 0, "gossip_nodes": 5}}));
    assert_eq!(config.gossip.gossip_nodes, 5);
}
