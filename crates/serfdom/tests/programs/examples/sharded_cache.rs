//! Tests the logic of the sharded cache on virtual time, and its program with real sockets.

#[path = "../../../examples/sharded_cache/cache.rs"]
mod cache;

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use serfdom::proto::swim::Rng;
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

    // The returning node had taken the others for failed too, so they have dropped their entries.
    write(&one, &kept, "old").await;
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

#[tokio::test(start_paused = true)]
async fn no_replaced_value_returns_after_partitions_beside_a_dead_member() {
    let mut replaced = 0;
    for seed in 0..12 {
        let (network, mut rng) = (Memory::seeded(seed), Rng::from_seed([seed as u8; 32]));
        network.set_delay(Duration::from_millis(1));
        let mut nodes = Vec::new();
        for host in 1..=6 {
            nodes.push(start(&network, host).await);
        }
        sleep(Duration::from_secs(5)).await;
        network.kill(nodes.pop().unwrap().0.local_addr());
        sleep(Duration::from_secs(60)).await;

        let keys = Vec::from_iter((0..20).map(|number| format!("key-{number}")));
        for round in 0..4 {
            write(&nodes[0].1, &keys, "old").await;
            let owners = owners(&nodes[0].1, &keys).await;

            let bits = 1 + rng.below(30);
            let side = |bit| {
                Vec::from_iter((0..5).filter(|at| bits >> at & 1 == bit).map(|at| nodes[at].0.local_addr()))
            };
            network.partition(&side(0), &side(1));
            sleep(Duration::from_millis([1200, 2000, 5000, 40_000][rng.below(4)])).await;

            // A write to the usual owner would wait for its timeout, and prolong the partition.
            let (writer, mut moved) = (&nodes[rng.below(5)].1, Vec::new());
            for (key, owner) in keys.iter().zip(&owners) {
                if writer.owner(key).await.unwrap() != *owner
                    && writer.execute(&format!("{key}=new")).await.is_ok_and(|stored| stored == "new")
                {
                    moved.push(key);
                }
            }
            network.heal_all();
            sleep(Duration::from_secs(60)).await;

            replaced += moved.len();
            for key in moved {
                let value = nodes[rng.below(5)].1.execute(key).await.unwrap();
                assert_ne!(value, "old", "seed {seed}, round {round}, sides {bits:05b}, {key}");
            }
        }
    }
    assert!(replaced > 100, "only {replaced} values were replaced");
}

async fn owners(cache: &Cache, keys: &[String]) -> Vec<String> {
    let mut owners = Vec::new();
    for key in keys {
        owners.push(cache.owner(key).await.unwrap());
    }
    owners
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
