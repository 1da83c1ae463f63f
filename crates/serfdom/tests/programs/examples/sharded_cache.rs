//! Tests the logic of the sharded cache on virtual time, and its program with real sockets.

#[path = "../../../examples/sharded_cache/cache.rs"]
mod cache;

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use serfdom::transport::Memory;
use serfdom::{Config, Serf};
use tokio::time::sleep;

use self::cache::Cache;
use crate::examples::small::address;
use crate::examples::{Running, example};

/// Starts the node `n<host>`, which joins `n1`.
async fn start(network: &Memory, host: u8) -> (Serf, Cache) {
    let bind = ([10, 0, 0, host], 7946).into();
    let config = Config { bind, transport: Arc::new(network.clone()), ..Config::lan(format!("n{host}")) };
    let (serf, _) = Serf::start(config).await.unwrap();
    if host != 1 {
        serf.join(["10.0.0.1:7946"]).await.unwrap();
    }
    (serf.clone(), Cache::start(serf, 64).await.unwrap())
}

#[tokio::test(start_paused = true)]
async fn only_the_keys_of_an_isolated_node_move_and_they_return_with_it() {
    let network = Memory::new();
    let (_, one) = start(&network, 1).await;
    let (_, two) = start(&network, 2).await;
    let (third, three) = start(&network, 3).await;
    // The clock is paused, so a sleep takes no real time.
    sleep(Duration::from_secs(1)).await;

    let keys: Vec<String> = (0..10).map(|number| format!("key-{number}")).collect();
    for key in &keys {
        one.put(key, "old").await.unwrap();
        assert_eq!(three.get(key).await.unwrap().as_deref(), Some("old"));
    }
    let (moved, kept): (Vec<_>, Vec<_>) = keys.iter().partition(|key| one.owner(key).unwrap() == "n3");
    assert!(!moved.is_empty() && !kept.is_empty());

    network.isolate(third.local_addr());
    assert!(one.get(moved[0]).await.is_err());
    sleep(Duration::from_secs(10)).await;

    for key in &kept {
        assert_eq!(two.get(key).await.unwrap().as_deref(), Some("old"));
    }
    for key in &moved {
        assert_eq!(two.get(key).await.unwrap(), None);
        one.put(key, "new").await.unwrap();
        assert_eq!(two.get(key).await.unwrap().as_deref(), Some("new"));
    }

    network.reconnect(third.local_addr());
    sleep(Duration::from_secs(10)).await;

    for key in &keys {
        let owner = one.owner(key).unwrap();
        assert_eq!(owner == "n3", moved.contains(&key));
        assert_eq!([two.owner(key).unwrap(), three.owner(key).unwrap()], [owner.clone(), owner]);
    }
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

    // The second node has caught up, so its ring is complete.
    enter(&two, "get color");
    two.prints("color is missing at ");
    enter(&two, "put color dark blue");
    two.prints("color is stored at ");
    enter(&two, "get color");
    two.prints("color is \"dark blue\" at ");
}
