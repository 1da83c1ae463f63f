//! Transports with certificates: complete clusters, and rejected peers.

pub(crate) mod certificates;
mod credentials;
mod faulty;
#[cfg(feature = "quic")]
mod quic;
#[cfg(feature = "tls")]
mod tls;

use std::future::Future;
use std::sync::Arc;

use serfdom::runtime::{self, Runtime};
use serfdom::transport::Transport;
use serfdom::{Config, Error, Event, Events, Query, QueryOutcome, QueryReply, Serf, Status, Tags};

use self::faulty::{Budget, Faulty};
use crate::cluster::{addr, becomes, config};
use crate::{LIMIT, until, within};

/// Part of the error if a certificate is from another authority.
const UNKNOWN_AUTHORITY: &str = "not signed by the certificate authority of this node";

/// All runtimes that are compiled in.
fn runtimes() -> Vec<Arc<dyn Runtime>> {
    vec![
        runtime::current().unwrap(),
        #[cfg(feature = "smol")]
        Arc::new(runtime::Smol),
    ]
}

pub(crate) async fn start(
    name: &str,
    bind: &str,
    transport: Arc<dyn Transport>,
    runtime: &Arc<dyn Runtime>,
) -> (Serf, Events) {
    let mut config = Config { transport, runtime: Some(runtime.clone()), ..config(name, bind) };
    config.user_event_size_limit = 9216;
    // Encryption is slow in debug builds.
    config.gossip.stream_timeout = LIMIT;
    within(Serf::start(config)).await.unwrap()
}

/// Generates bytes that do not compress.
fn noise(seed: u32, len: usize) -> Vec<u8> {
    let mut state = seed;
    let mut next = || {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        state.to_be_bytes()[0]
    };
    (0..len).map(|_| next()).collect()
}

/// Waits for this number of user events and returns their payloads in sorted order.
async fn user_events(events: &mut Events, count: usize) -> Vec<Vec<u8>> {
    let mut payloads = Vec::new();
    while payloads.len() < count {
        if let Event::User(event) = within(events.recv()).await.unwrap() {
            payloads.push(event.payload.to_vec());
        }
    }
    payloads.sort();
    payloads
}

/// Runs all operations of a cluster with three nodes and bound names.
async fn a_cluster_lives(transport: impl Fn(&str) -> Arc<dyn Transport>, runtime: Arc<dyn Runtime>) {
    let (a, mut at_a) = start("a", "127.0.2.1:0", transport("a"), &runtime).await;
    // Half a megabyte of events that fit into no datagram. They are sent in the first push/pull exchange.
    let mut large: Vec<Vec<u8>> = (0..64).map(|seed| noise(seed, 8192)).collect();
    for payload in &large {
        within(a.user_event("large", payload.clone(), false)).await.unwrap();
    }
    large.sort();
    assert_eq!(user_events(&mut at_a, large.len()).await, large);

    let (b, mut at_b) = start("b", "127.0.2.2:0", transport("b"), &runtime).await;
    within(b.join_and_replay([format!("a/{}", addr(&a))])).await.unwrap();
    assert_eq!(user_events(&mut at_b, large.len()).await, large);

    // Joins by address only, without a name.
    let (c, mut at_c) = start("c", "127.0.2.3:0", transport("c"), &runtime).await;
    within(c.join([addr(&b)])).await.unwrap();
    for node in [&a, &b, &c] {
        for name in ["a", "b", "c"] {
            becomes(node, name, Some(Status::Alive)).await;
        }
    }

    within(c.user_event("small", b"hello", false)).await.unwrap();
    for events in [&mut at_a, &mut at_b, &mut at_c] {
        assert_eq!(user_events(events, 1).await, [b"hello"]);
    }

    let query = Query::new("who").with_acks().with_timeout(2 * LIMIT);
    let mut answers = within(a.query(query)).await.unwrap();
    for events in [&mut at_a, &mut at_b, &mut at_c] {
        loop {
            if let Event::Query(query) = within(events.recv()).await.unwrap() {
                break within(query.respond(*b"me")).await.unwrap();
            }
        }
    }
    let (mut acks, mut responses) = (0, 0);
    while let Some(answer) = within(answers.next()).await {
        match answer {
            QueryReply::Ack { .. } => acks += 1,
            QueryReply::Response { .. } => responses += 1,
            _ => {}
        }
    }
    assert_eq!((answers.end(), acks, responses), (Some(QueryOutcome::Complete), 3, 3));

    within(b.set_tags(Tags::from([("role".to_owned(), "web".to_owned())]))).await.unwrap();
    for events in [&mut at_a, &mut at_c] {
        loop {
            if let Event::Member(event) = within(events.recv()).await.unwrap()
                && event.members.iter().any(|m| m.name == "b" && !m.tags().is_empty())
            {
                break;
            }
        }
    }

    within(c.leave()).await.unwrap();
    becomes(&a, "c", Some(Status::Left)).await;
    becomes(&b, "c", Some(Status::Left)).await;
    let local = c.local_addr();
    within(c.shutdown()).await;
    // The address is free again.
    drop(transport("c").bind(local, &runtime).unwrap());
    within(a.shutdown()).await;
    within(b.shutdown()).await;
}

/// Lets nodes join at the same time. They connect to each other to verify their names.
async fn eight_nodes_know_each_other(transport: impl Fn(&str) -> Arc<dyn Transport>) {
    let runtime = runtime::current().unwrap();
    let names: Vec<String> = (0..8).map(|n| format!("n{n}")).collect();
    let mut nodes = Vec::new();
    for (n, name) in names.iter().enumerate() {
        nodes.push(start(name, &format!("127.0.2.{}:0", 10 + n), transport(name), &runtime).await.0);
    }
    let first = addr(&nodes[0]);
    let joins = nodes[1..].iter().cloned().map(|node| {
        let first = first.clone();
        tokio::spawn(async move { within(node.join([first])).await.map(drop) })
    });
    for join in joins.collect::<Vec<_>>() {
        join.await.unwrap().unwrap();
    }
    for node in &nodes {
        for name in &names {
            becomes(node, name, Some(Status::Alive)).await;
        }
    }
    for node in &nodes {
        within(node.shutdown()).await;
    }
}

/// Makes the sockets of one of two nodes fail during the push/pull exchange, and work again later.
async fn a_failure_half_way_is_named_and_survived(transport: impl Fn(&str) -> Arc<dyn Transport>) {
    let budget = Budget::new(100_000);
    let faulty: Arc<dyn Runtime> = Arc::new(Faulty(runtime::current().unwrap(), budget.clone()));
    let (a, _at_a) = start("a", "127.0.2.1:0", transport("a"), &faulty).await;
    for n in 0..64 {
        within(a.user_event("large", noise(n, 8192), false)).await.unwrap();
    }
    let (b, mut at_b) = start("b", "127.0.2.2:0", transport("b"), &runtime::current().unwrap()).await;
    let address = addr(&a);
    let joined = tokio::spawn({
        let (b, address) = (b.clone(), address.clone());
        async move { b.join_and_replay([address]).await }
    });
    until(|| budget.is_spent()).await;
    // QUIC may recover from the failure, since it repeats lost packets.
    let joined = {
        let lift = async {
            // Long enough to lose some packets. The test does not depend on the exact time.
            for _ in 0..1000 {
                tokio::task::yield_now().await;
            }
            budget.lift();
        };
        tokio::join!(within(joined), lift).0.unwrap()
    };
    if let Err(error) = joined {
        let reason = failure_text(Err(error));
        assert!(reason.contains(&address), "{reason}");
        within(async { while b.join_and_replay([&address]).await.is_err() {} }).await;
    }
    assert_eq!(user_events(&mut at_b, 64).await.len(), 64);
    becomes(&a, "b", Some(Status::Alive)).await;
}

/// Returns the error of a join to a single address.
#[track_caller]
fn failure_text(result: Result<serfdom::Joined, Error>) -> String {
    let Err(Error::NotJoined(failures)) = result else { panic!("{result:?}") };
    let [failure] = &failures.0[..] else { panic!("{failures}") };
    serfdom::text::with_causes(failure)
}

/// Checks that another node can still join and leave.
async fn keeps_running(a: &Serf, transport: Arc<dyn Transport>) {
    let (friend, _) = start("friend", "127.0.2.9:0", transport, &runtime::current().unwrap()).await;
    within(friend.join([format!("{}/{}", a.name(), addr(a))])).await.unwrap();
    becomes(a, "friend", Some(Status::Alive)).await;
    within(friend.leave()).await.unwrap();
    within(friend.shutdown()).await;
}

/// Starts work on another thread at once.
fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> impl Future<Output = T> {
    let done = tokio::task::spawn_blocking(work);
    async { done.await.unwrap() }
}
