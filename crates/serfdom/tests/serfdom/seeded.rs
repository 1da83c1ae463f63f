//! The faults of the in-memory network, and its seed.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serfdom::runtime::Runtime;
use serfdom::transport::{BindError, Memory, Sockets, Transport};
use serfdom::{Config, Error, Key, Peer, Serf, Status};
use tokio::time::{Instant, sleep};

use crate::virtual_time::{address, cluster, config, start, status};
use crate::{LIMIT, until, within};

/// Everything that five encrypted nodes report under all faults, with the times.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn trace(seed: u64) -> Vec<String> {
    let (network, began, lines) = (Memory::seeded(seed), Instant::now(), Arc::new(Mutex::new(Vec::new())));
    network.set_delay(Duration::from_millis(7));
    network.set_loss(0.2);

    let mut nodes = Vec::new();
    for host in 1..=5 {
        let mut config = config(&network, host);
        config.gossip.keys = vec![Key::new(&[1; 16]).unwrap()];
        config.join.retry = vec!["10.0.0.1".into(), "10.0.0.2".into()];
        let (node, mut events) = Serf::start(config).await.unwrap();
        let lines = lines.clone();
        let note =
            move |line: String| lines.lock().unwrap().push(format!("{:?} n{host} {line}", began.elapsed()));

        #[cfg(feature = "services")]
        for id in 0..3 {
            let (services, note) = (node.services(), note.clone());
            tokio::spawn(async move {
                let _api = services
                    .announce(serfdom::services::Service::new("api", 80).with_id(id.to_string()))
                    .await;
                let mut watch = services.watch("api");
                while let Some(all) = watch.next().await {
                    note(format!("{id} {:?}", all.pick()));
                }
            });
        }
        tokio::spawn(async move {
            while let Some(event) = events.recv().await {
                note(event.to_string());
            }
        });
        nodes.push(node);
    }

    sleep(LIMIT).await;
    network.partition(&[address(1), address(2)], &[address(3), address(4), address(5)]);
    for node in &nodes {
        node.values().put("k", node.name().to_string()).await.unwrap();
    }
    network.kill(address(5));
    sleep(LIMIT).await;
    assert_eq!(nodes[0].live_members().len(), 2);
    network.heal_all();
    sleep(LIMIT).await;

    let ends = nodes
        .iter()
        .map(|node| format!("{:?} {:?} {:?}", node.values().get("k"), node.conditions(), node.stats()));
    lines.lock().unwrap().drain(..).chain(ends).collect()
}

#[test]
fn same_seed_gives_the_same_run() {
    let mut previous = Vec::new();
    for seed in 0..6 {
        let (first, second) = (trace(seed), std::thread::spawn(move || trace(seed)).join().unwrap());
        assert_eq!(first.iter().zip(&second).find(|(a, b)| a != b), None, "seed {seed}");
        assert_ne!(first, previous);
        previous = first;
    }
}

#[tokio::test(start_paused = true)]
async fn transport_that_wraps_the_network_does_not_get_its_seed() {
    #[derive(Debug)]
    struct Wrapper(Memory);

    impl Transport for Wrapper {
        fn bind(&self, addr: SocketAddr, runtime: &Arc<dyn Runtime>) -> Result<Sockets, BindError> {
            self.0.bind(addr, runtime)
        }
    }

    let random = async |transport: Arc<dyn Transport>| {
        start(Config { transport, ..config(&Memory::new(), 1) }).await.local_member().unwrap().run_id()
    };
    assert_eq!(random(Arc::new(Memory::seeded(1))).await, random(Arc::new(Memory::seeded(1))).await);
    assert_ne!(
        random(Arc::new(Wrapper(Memory::seeded(1)))).await,
        random(Arc::new(Wrapper(Memory::seeded(1)))).await
    );
}

#[tokio::test(start_paused = true)]
async fn kill_loses_a_write_that_has_not_spread() {
    let network = Memory::new();
    let [a, b] = cluster(&network).await;
    within(a.caught_up()).await.unwrap();
    network.set_loss(1.0);
    a.values().put("k", "v").await.unwrap();

    network.kill(address(1));
    network.set_loss(0.0);

    assert!(matches!(a.user_event("e", "", false).await, Err(Error::Closed(_))));
    within(a.shutdown()).await;
    until(|| status(&b, "n1") == Some(Status::Failed)).await;
    assert_eq!(b.values().get("k"), Ok(None));
}

#[tokio::test(start_paused = true)]
async fn delay_applies_to_datagrams_and_streams_and_loss_only_to_datagrams() {
    let network = Memory::new();
    let [a, _b] = cluster(&network).await;
    let ping = || a.ping(Peer { addr: address(2).into(), name: None });
    network.set_delay(Duration::from_millis(40));
    assert_eq!(ping().await, Ok(Duration::from_millis(80)));

    network.set_loss(1.0);
    ping().await.expect_err("it is lost");
    let began = Instant::now();
    a.join(["10.0.0.2"]).await.unwrap();
    assert_eq!(began.elapsed(), Duration::from_millis(160), "a handshake and an exchange");
}
