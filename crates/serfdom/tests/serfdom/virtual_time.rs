//! Nodes with the default timings, on tokio's paused clock and an in-memory network.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use serfdom::transport::Memory;
use serfdom::{Config, Event, Query, Serf, Status};
use tokio::time::{Instant, sleep};

use crate::cluster::addr;
use crate::{until, within};

pub(crate) fn address(host: u8) -> SocketAddr {
    ([10, 0, 0, host], 7946).into()
}

/// The node `n<host>` at [`address`].
pub(crate) fn config(network: &Memory, host: u8) -> Config {
    Config { bind: address(host), transport: Arc::new(network.clone()), ..Config::lan(format!("n{host}")) }
}

pub(crate) async fn start(config: Config) -> Serf {
    Serf::start(config).await.unwrap().0
}

pub(crate) fn status(node: &Serf, name: &str) -> Option<Status> {
    node.member(name).map(|member| member.status)
}

pub(crate) async fn cluster<const N: usize>(network: &Memory) -> [Serf; N] {
    let mut nodes = Vec::new();
    for host in 1..=N as u8 {
        nodes.push(start(config(network, host)).await);
    }
    for node in &nodes[1..] {
        node.join([addr(&nodes[0])]).await.unwrap();
    }

    until(|| nodes.iter().all(|node| node.members().len() == N)).await;
    nodes.try_into().unwrap()
}

#[tokio::test(start_paused = true)]
async fn silent_member_becomes_unreachable_then_failed_and_returns_after_the_heal() {
    let network = Memory::new();
    let [a, _b, c] = cluster(&network).await;
    let mut watch = a.watch_members();

    network.isolate(c.local_addr());
    while !a.condition("n3").unwrap().is_unreachable {
        within(watch.changed()).await;
    }
    assert_eq!(status(&a, "n3"), Some(Status::Alive));
    let unreachable_since = a.condition("n3").unwrap().since;

    while status(&a, "n3") != Some(Status::Failed) {
        within(watch.changed()).await;
    }
    let failed_since = a.condition("n3").unwrap().since;
    assert!(failed_since > unreachable_since + Duration::from_secs(1));

    network.reconnect(c.local_addr());
    while status(&a, "n3") != Some(Status::Alive) {
        within(watch.changed()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn members_stay_alive_across_one_cut_link_without_spinning() {
    let network = Memory::new();
    let [a, b, _c] = cluster(&network).await;
    let mut events = a.subscribe();

    network.cut(a.local_addr(), b.local_addr());
    sleep(Duration::from_secs(60)).await;

    assert!(events.try_recv().is_none());
    let driver = a.stats().driver;
    assert!((60..2_000).contains(&driver.wakes) && driver.stalls == 0, "{driver:?}");
}

#[tokio::test(start_paused = true)]
async fn join_across_a_cut_times_out() {
    let network = Memory::new();
    let a = start(config(&network, 1)).await;
    network.isolate(address(2));

    let error = within(a.join([address(2).to_string()])).await.unwrap_err();
    assert!(serfdom::text::with_causes(&error).contains("dial tcp 10.0.0.2:7946: i/o timeout"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn query_ends_at_its_deadline_on_the_virtual_clock() {
    let timeout = Duration::from_secs(20);
    sleep(Duration::from_secs(3600)).await;
    let [a] = cluster(&Memory::new()).await;
    let mut events = a.subscribe();

    let deadline = (Instant::now() + timeout).into_std();
    let mut responses = a.query(Query::new("load").with_timeout(timeout)).await.unwrap();
    let Some(Event::Query(query)) = events.recv().await else { panic!("another event") };
    assert_eq!((responses.deadline(), query.deadline), (deadline, deadline));

    assert!(within(responses.next()).await.is_none());
    assert!(Instant::now().into_std() >= deadline);
}

#[tokio::test(start_paused = true)]
async fn shutdown_waits_for_the_snapshot() {
    let path = std::env::temp_dir().join(format!("serf-virtual-time-{}", std::process::id()));
    let network = Memory::new();
    let [a] = cluster(&network).await;
    let b = start(Config { snapshot_path: Some(path.clone()), ..config(&network, 2) }).await;

    b.join([addr(&a)]).await.unwrap();
    b.shutdown().await;

    let snapshot = std::fs::read_to_string(&path).unwrap();
    std::fs::remove_file(&path).unwrap();
    assert!(snapshot.contains("alive: n1 "), "{snapshot}");
}
