//! Tests the logic of the sharded cache on virtual time, and its program with real sockets.

#[path = "../../../examples/sharded_cache/cache.rs"]
mod cache;

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use serfdom::transport::Memory;
use serfdom::{Config, Serf, Status};
use tokio::time::sleep;

use self::cache::Cache;
use crate::examples::small::address;
use crate::examples::{Running, example, until};

/// Starts the node `n<host>`, which joins `n1`.
async fn start(network: &Memory, host: u8) -> (Serf, Cache) {
    let bind = ([10, 0, 0, host], 7946).into();
    let config = Config { bind, transport: Arc::new(network.clone()), ..Config::lan(format!("n{host}")) };
    let (serf, _) = Serf::start(config).await.unwrap();
    if host != 1 {
        serf.join(["10.0.0.1:7946"]).await.unwrap();
    }
    (serf.clone(), Cache::start(serf).await.unwrap())
}

/// Three nodes whose keys have the value `old`. The clock is paused, so a sleep takes no real time.
struct Cluster {
    network: Memory,
    nodes: [Serf; 3],
    caches: [Cache; 3],
    /// The keys of `n3`.
    moved: Vec<String>,
    /// The keys of `n1` and `n2`.
    kept: Vec<String>,
}

impl Cluster {
    async fn start() -> Self {
        let network = Memory::seeded(1);
        let (first, one) = start(&network, 1).await;
        let (second, two) = start(&network, 2).await;
        let (third, three) = start(&network, 3).await;
        sleep(Duration::from_secs(10)).await;

        let (mut moved, mut kept) = (Vec::new(), Vec::new());
        for key in (0..30).map(|number| format!("key-{number}")) {
            if one.owner(&key).await.unwrap() == "n3" { moved.push(key) } else { kept.push(key) }
        }
        for keys in [&moved, &kept] {
            write(&one, keys, "old").await;
            assert_values(&three, keys, "old").await;
        }
        Self { network, nodes: [first, second, third], caches: [one, two, three], moved, kept }
    }
}

async fn write(cache: &Cache, keys: &[String], value: &str) {
    for key in keys {
        assert_eq!(cache.execute(&format!("{key}={value}")).await.unwrap(), value, "{key}");
    }
}

async fn assert_values(cache: &Cache, keys: &[String], value: &str) {
    assert!(!keys.is_empty());
    for key in keys {
        assert_eq!(cache.execute(key).await.unwrap(), value, "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_keys_of_a_failed_node_move_and_no_former_owner_keeps_them() {
    let Cluster { network, nodes, caches: [one, two, three], moved, kept } = Cluster::start().await;

    network.isolate(nodes[2].local_addr());
    assert!(one.execute(&moved[0]).await.is_err());
    sleep(Duration::from_secs(30)).await;
    assert_values(&two, &kept, "old").await;
    assert_values(&two, &moved, "").await;
    write(&one, &moved, "new").await;
    assert_values(&two, &moved, "new").await;

    network.reconnect(nodes[2].local_addr());
    sleep(Duration::from_secs(60)).await;
    for cache in [&one, &two, &three] {
        assert_eq!(cache.owner(&moved[0]).await.unwrap(), "n3");
        assert_values(cache, &moved, "").await;
    }

    write(&one, &moved, "newest").await;
    // This withdraws its service, so the keys return to the nodes that had the value `new`.
    drop(three);
    sleep(Duration::from_secs(5)).await;
    assert_ne!(two.owner(&moved[0]).await.unwrap(), "n3");
    assert_values(&two, &moved, "").await;
    assert_values(&two, &kept, "old").await;
}

#[tokio::test(start_paused = true)]
async fn node_that_was_declared_failed_drops_its_entries_by_itself() {
    let Cluster { network, nodes, caches, moved, .. } = Cluster::start().await;

    network.isolate(nodes[2].local_addr());
    sleep(Duration::from_secs(30)).await;
    network.reconnect(nodes[2].local_addr());
    sleep(Duration::from_secs(60)).await;

    assert_values(&caches[2], &moved, "").await;
}

#[tokio::test(start_paused = true)]
async fn briefly_unreachable_node_drops_the_entries_that_others_have_replaced() {
    let Cluster { network, nodes, caches, moved, .. } = Cluster::start().await;

    network.isolate(nodes[2].local_addr());
    for cache in &caches[..2] {
        while cache.owner(&moved[0]).await.unwrap() == "n3" {
            assert_eq!(nodes[0].members()[2].status, Status::Alive);
            sleep(Duration::from_millis(10)).await;
        }
    }
    write(&caches[0], &moved, "new").await;

    network.reconnect(nodes[2].local_addr());
    sleep(Duration::from_secs(60)).await;
    assert_values(&caches[0], &moved, "").await;
}

#[test]
fn program_stores_and_returns_a_value() {
    let start = |args: &[&str]| {
        let mut command = example("sharded_cache");
        command.args(args);
        Running::start(command)
    };
    let enter = |node: &Running, line: &str| writeln!(node.child.stdin.as_ref().unwrap(), "{line}").unwrap();
    let one = start(&["one"]);
    let two = start(&["two", &address(&one)]);

    // The key may still move while the nodes learn of each other.
    until(
        || format!("the value in {:?}", one.lines.lock().unwrap()),
        || {
            enter(&two, "color=dark blue");
            enter(&one, "color");
            one.lines.lock().unwrap().iter().any(|line| line == "\"dark blue\"").then_some(())
        },
    );
}
