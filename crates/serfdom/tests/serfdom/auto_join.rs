//! The joins of `Config::join`, on virtual time.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serfdom::net::Boxed;
use serfdom::runtime::Runtime;
use serfdom::transport::Memory;
use serfdom::{Config, Membership, Peer, ResolveError, Resolver, Status};
use tokio::time::sleep;

use crate::changed;
use crate::virtual_time::{address, config, start, status};

/// Far longer than the waits of these tests, so that the regular attempts cannot explain their joins.
const RETRY_INTERVAL: Duration = Duration::from_secs(3600);
const SOON: Duration = Duration::from_secs(4);

/// Resolves `seeds` to a list that the test changes. It accepts no other text, not even an IP address.
#[derive(Debug, Default)]
struct Directory(Mutex<Vec<SocketAddr>>);

impl Resolver for Directory {
    fn resolve(&self, text: &str, _: u16, _: &Arc<dyn Runtime>) -> Boxed<Result<Vec<Peer>, ResolveError>> {
        assert_eq!(text, "seeds");
        let peers =
            self.0.lock().unwrap().iter().map(|&addr| Peer { addr: addr.into(), name: None }).collect();
        Box::pin(async { Ok(peers) })
    }
}

impl Directory {
    fn list(&self, hosts: &[u8]) {
        *self.0.lock().unwrap() = hosts.iter().copied().map(address).collect();
    }
}

/// The node `n9`, which retries the seeds of the directory.
fn retrying(network: &Memory, directory: &Arc<Directory>) -> Config {
    changed(config(network, 9), |config| {
        config.resolver = directory.clone();
        config.join.retry = vec!["seeds".into()];
        config.join.retry_interval = RETRY_INTERVAL;
    })
}

#[tokio::test(start_paused = true)]
async fn node_joins_soon_after_its_seed_starts() {
    // The name of the seed resolves from the beginning, or only while the seed runs.
    for listed in [&[1][..], &[]] {
        let (network, directory) = (Memory::new(), Arc::<Directory>::default());
        directory.list(listed);
        let node = start(retrying(&network, &directory)).await;
        sleep(Duration::from_secs(45)).await;

        let _seed = start(config(&network, 1)).await;
        directory.list(&[1]);
        sleep(SOON).await;
        assert_eq!(status(&node, "n1"), Some(Status::Alive), "{listed:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_attempt_resolves_the_seeds_anew() {
    let (network, directory) = (Memory::new(), Arc::<Directory>::default());
    directory.list(&[1]);
    let interval = Duration::from_secs(30);
    let node = start(changed(retrying(&network, &directory), |c| c.join.retry_interval = interval)).await;
    let _seed = start(config(&network, 2)).await;
    sleep(SOON).await;

    directory.list(&[2]);
    sleep(interval).await;
    assert_eq!(status(&node, "n2"), Some(Status::Alive));
}

#[tokio::test(start_paused = true)]
async fn seed_that_missed_the_start_join_is_joined_when_it_starts() {
    let (network, directory) = (Memory::new(), Arc::<Directory>::default());
    directory.list(&[1, 2]);
    let _early = start(config(&network, 1)).await;
    let mut joining = retrying(&network, &directory);
    joining.join.start = std::mem::take(&mut joining.join.retry);
    let node = start(joining).await;
    assert_eq!(status(&node, "n1"), Some(Status::Alive));

    let _late = start(config(&network, 2)).await;
    sleep(SOON).await;
    assert_eq!(status(&node, "n2"), Some(Status::Alive));
}

#[tokio::test(start_paused = true)]
async fn node_stops_joining_after_its_last_retry() {
    let (network, directory) = (Memory::new(), Arc::<Directory>::default());
    directory.list(&[1]);
    let mut limited = retrying(&network, &directory);
    limited.join.retry_interval = Duration::from_secs(1);
    limited.join.retry_max_attempts = 2;
    let node = start(limited).await;
    sleep(SOON).await;

    let _seed = start(config(&network, 1)).await;
    sleep(SOON).await;
    assert_eq!(status(&node, "n1"), None);
}

#[tokio::test(start_paused = true)]
async fn membership_joins_a_seed_that_starts_late_and_again_after_its_leave() {
    let (network, directory) = (Memory::new(), Arc::<Directory>::default());
    directory.list(&[1]);
    let (node, _) = Membership::start(retrying(&network, &directory).into()).await.unwrap();

    for run in 1..=2 {
        sleep(SOON).await;
        assert_eq!(node.members().len(), 1, "run {run}");

        let (seed, _) = Membership::start(config(&network, 1).into()).await.unwrap();
        sleep(SOON).await;
        assert_eq!(node.members().len(), 2, "run {run}");

        seed.leave(SOON).await.unwrap();
        seed.shutdown().await;
    }
}

/// Resolves `HOST@SECONDS` to the address of that host after that time.
#[derive(Debug)]
struct SlowResolver;

impl Resolver for SlowResolver {
    fn resolve(&self, text: &str, _: u16, _: &Arc<dyn Runtime>) -> Boxed<Result<Vec<Peer>, ResolveError>> {
        let (host, seconds) = text.split_once('@').unwrap();
        let peer = Peer { addr: address(host.parse().unwrap()).into(), name: None };
        let delay = sleep(Duration::from_secs(seconds.parse().unwrap()));
        Box::pin(async {
            delay.await;
            Ok(vec![peer])
        })
    }
}

#[tokio::test(start_paused = true)]
async fn slow_lookup_delays_the_start_only_if_no_other_seed_answers() {
    // The second seed is a live node, the joining node itself, a closed port and a silent host.
    for (second, seconds) in [("2@0", 0), ("3@0", 3), ("4@0", 3), ("5@0", 3)] {
        let network = Memory::new();
        network.isolate(address(5));
        let _seeds = (start(config(&network, 1)).await, start(config(&network, 2)).await);
        let mut joining = config(&network, 3);
        joining.resolver = Arc::new(SlowResolver);
        joining.join.start = vec!["1@3".into(), second.into()];

        let began = tokio::time::Instant::now();
        let node = start(joining).await;
        assert_eq!((began.elapsed().as_secs(), node.members().len()), (seconds, 2), "{second}");
        crate::until(|| status(&node, "n1") == Some(Status::Alive)).await;
    }
}

/// A node that joins the seeds of the directory at its start, as the examples do.
fn client(network: &Memory, directory: &Arc<Directory>, host: u8) -> Config {
    changed(config(network, host), |config| {
        config.resolver = directory.clone();
        config.join.start = vec!["seeds".into()];
    })
}

#[tokio::test(start_paused = true)]
async fn node_finds_the_seed_of_its_start_again_after_a_graceful_restart() {
    let (network, directory) = (Memory::new(), Arc::<Directory>::default());
    directory.list(&[1]);
    let seed = start(config(&network, 1)).await;
    let node = start(client(&network, &directory, 9)).await;
    sleep(SOON).await;
    assert_eq!(node.stats().gossip.push_pull_time.count(), 1, "the start joins once");

    // An orchestrator removes the address from the name before it stops the server.
    directory.list(&[]);
    sleep(Duration::from_secs(40)).await;
    seed.leave().await.unwrap();
    seed.shutdown().await;
    sleep(SOON).await;

    let _seed = start(config(&network, 1)).await;
    sleep(SOON).await;
    assert_eq!(status(&node, "n1"), Some(Status::Alive));
}

#[tokio::test(start_paused = true)]
async fn clients_find_seeds_that_crash_and_return_at_other_addresses() {
    let (network, directory) = (Memory::new(), Arc::<Directory>::default());
    directory.list(&[1]);
    let seed = start(config(&network, 1)).await;
    let clients =
        [start(client(&network, &directory, 8)).await, start(client(&network, &directory, 9)).await];
    sleep(Duration::from_secs(3600)).await;

    network.kill(seed.local_addr());
    let _seed = start(config(&network, 2)).await;
    directory.list(&[2]);

    sleep(Duration::from_secs(30) + SOON).await;
    assert_eq!(clients.each_ref().map(|client| status(client, "n2")), [Some(Status::Alive); 2]);
}

#[tokio::test(start_paused = true)]
async fn join_with_another_label_names_the_setting() {
    let network = Memory::new();
    let _seed = start(changed(config(&network, 1), |config| config.gossip.label = "blue".into())).await;

    let error = start(config(&network, 2)).await.join(["10.0.0.1"]).await.unwrap_err();

    assert!(serfdom::text::with_causes(&error).contains("gossip.label"), "{error:?}");
}
