//! Clusters of several nodes, each with its own sockets.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serfdom::text::with_causes;
use serfdom::{
    Config, Error, Event, Events, Failure, Key, MemberEventKind, NodeState, Serf, StartError, Status, Tags,
};

use serfdom::transport::{Transport, UdpTcp};

use crate::{on_both, within};

/// A configuration with fast gossip and slow probes, so that a live member never becomes suspected, even on a
/// slow machine.
pub(crate) fn config(name: &str, bind: &str) -> Config {
    let mut config = Config { bind: bind.parse().unwrap(), ..Config::local(name) };
    config.broadcast_timeout = crate::LIMIT;
    config.leave_propagate_delay = Duration::from_millis(50);
    // Queries end when all members have answered, not by timeout.
    config.query_timeout_mult = 10_000;
    config.gossip.probe_interval = crate::LIMIT;
    config.gossip.probe_timeout = crate::LIMIT / 2;
    config.gossip.gossip_interval = Duration::from_millis(20);
    // With two transmissions, as in the local profile, both could go to a member that is gone.
    config.gossip.retransmit_mult = 4;
    config
}

/// A configuration that detects failures quickly. On a slow machine it may also suspect live members.
fn suspicious(name: &str, bind: &str) -> Config {
    let mut config = config(name, bind);
    config.gossip.probe_interval = Duration::from_millis(400);
    config.gossip.probe_timeout = Duration::from_millis(200);
    config
}

pub(crate) async fn start(name: &str, bind: &str) -> Serf {
    Serf::start(config(name, bind)).await.unwrap().0
}

pub(crate) fn addr(serf: &Serf) -> String {
    serf.local_addr().to_string()
}

/// Waits until a member has a status. `None` means that it is no longer listed.
#[track_caller]
pub(crate) fn becomes(serf: &Serf, name: &str, status: Option<Status>) -> impl Future<Output = ()> {
    let (serf, name) = (serf.clone(), name.to_owned());
    within(async move {
        let mut events = serf.subscribe();
        while serf.member(name.as_str()).map(|m| m.status) != status {
            events.recv().await.unwrap();
        }
    })
}

/// Collects the kinds of a member's events, up to and including `last`.
async fn history(events: &mut Events, name: &str, last: MemberEventKind) -> Vec<MemberEventKind> {
    let mut kinds = Vec::new();
    while kinds.last() != Some(&last) {
        if let Event::Member(event) = within(events.recv()).await.unwrap()
            && event.members.iter().any(|m| m.name == name)
        {
            kinds.push(event.kind);
        }
    }
    kinds
}

#[test]
fn join_works_in_both_directions() {
    on_both(async || {
        let a = start("a", "127.0.0.1:0").await;
        let b = start("b", "127.0.0.2:0").await;
        let joined = within(b.join([addr(&a)])).await.unwrap();
        assert_eq!(joined.contacted, [a.local_addr().into()]);
        assert!(joined.failed.is_empty());
        becomes(&b, "a", Some(Status::Alive)).await;
        becomes(&a, "b", Some(Status::Alive)).await;
        // Now the older node joins the new one, with a name before the address.
        let c = start("c", "127.0.0.3:0").await;
        within(a.join([format!("c/{}", addr(&c))])).await.unwrap();
        for node in [&a, &b, &c] {
            for name in ["a", "b", "c"] {
                becomes(node, name, Some(Status::Alive)).await;
            }
        }
        let member = b.member("c").unwrap();
        assert_eq!(member.addr, *c.advertise_addr());
        assert_eq!(member.addr.host.as_bytes(), [127, 0, 0, 3]);
        assert_eq!((member.versions.delegate_cur, member.versions.protocol_max), (4, 5));
    });
}

#[test]
fn leaving_member_is_seen_as_left() {
    on_both(async || {
        let a = start("a", "127.0.0.1:0").await;
        let b = start("b", "127.0.0.2:0").await;
        let mut events = a.subscribe();
        within(b.join([addr(&a)])).await.unwrap();
        becomes(&a, "b", Some(Status::Alive)).await;
        within(b.leave()).await.unwrap();
        assert_eq!(b.state(), NodeState::Left);
        becomes(&a, "b", Some(Status::Left)).await;
        within(b.leave()).await.unwrap();
        let error = within(b.join([addr(&a)])).await.unwrap_err();
        assert_eq!(error, Error::Failed(Failure::CannotJoin));
        // Shutdown can be repeated.
        for _ in 0..5 {
            within(b.shutdown()).await;
            assert_eq!(b.state(), NodeState::Shutdown);
        }
        let kinds = history(&mut events, "b", MemberEventKind::Leave).await;
        assert_eq!(kinds, [MemberEventKind::Join, MemberEventKind::Leave]);
    });
}

#[test]
fn dropped_node_is_seen_as_failed_and_restart_as_join() {
    on_both(async || {
        let (a, _) = Serf::start(suspicious("a", "127.0.0.1:0")).await.unwrap();
        let (b, _) = Serf::start(suspicious("b", "127.0.1.5:0")).await.unwrap();
        let (local, home) = (b.local_addr(), addr(&a));
        within(b.join([&home])).await.unwrap();
        becomes(&a, "b", Some(Status::Alive)).await;
        let mut events = a.subscribe();
        drop(b);
        becomes(&a, "b", Some(Status::Failed)).await;

        let (b, _) = Serf::start(suspicious("b", &local.to_string())).await.unwrap();
        within(b.join([&home])).await.unwrap();
        becomes(&a, "b", Some(Status::Alive)).await;
        let kinds = history(&mut events, "b", MemberEventKind::Join).await;
        assert_eq!(kinds, [MemberEventKind::Failed, MemberEventKind::Join]);
    });
}

#[test]
fn failed_member_can_be_forced_to_leave_and_pruned() {
    on_both(async || {
        let (a, _) = Serf::start(suspicious("a", "127.0.0.1:0")).await.unwrap();
        let (b, _) = Serf::start(suspicious("b", "127.0.0.2:0")).await.unwrap();
        let (c, _) = Serf::start(suspicious("c", "127.0.0.3:0")).await.unwrap();
        for node in [&b, &c] {
            within(node.join([addr(&a)])).await.unwrap();
        }
        becomes(&b, "c", Some(Status::Alive)).await;
        within(c.shutdown()).await;
        becomes(&b, "c", Some(Status::Failed)).await;
        becomes(&a, "c", Some(Status::Failed)).await;
        within(a.force_leave("c")).await.unwrap();
        becomes(&b, "c", Some(Status::Left)).await;
        within(a.force_leave_and_prune("c")).await.unwrap();
        becomes(&a, "c", None).await;
        becomes(&b, "c", None).await;
        within(a.force_leave("nobody")).await.unwrap();
    });
}

#[test]
fn tags_reach_all_members() {
    on_both(async || {
        let a = start("a", "127.0.0.1:0").await;
        let tags = Tags::from([("role".into(), "web".into())]);
        let (b, _) =
            Serf::start(crate::changed(config("b", "127.0.0.2:0"), |c| c.tags = tags.clone())).await.unwrap();
        within(b.join([addr(&a)])).await.unwrap();
        becomes(&a, "b", Some(Status::Alive)).await;
        assert_eq!(a.member("b").unwrap().tags(), tags);

        let mut events = a.subscribe();
        let tags = BTreeMap::from([("role".into(), "db".into()), ("rack".into(), "7".into())]);
        within(b.set_tags(tags.clone())).await.unwrap();
        history(&mut events, "b", MemberEventKind::Update).await;
        assert_eq!(a.member("b").unwrap().tags(), tags);
        assert_eq!(b.local_member().unwrap().tags(), tags);

        let long = Tags::from([("x".into(), "y".repeat(600))]);
        let error = within(b.set_tags(long)).await.unwrap_err();
        assert_eq!(error.to_string(), "Encoded length of tags exceeds limit of 512 bytes");
    });
}

pub(crate) fn key(byte: u8, len: usize) -> Key {
    Key::new(&vec![byte; len]).unwrap()
}

pub(crate) async fn encrypted(name: &str, bind: &str, key: Key) -> Serf {
    Serf::start(crate::changed(config(name, bind), |c| c.gossip.keys = vec![key])).await.unwrap().0
}

#[test]
fn keys_of_every_length_encrypt_and_wrong_keys_are_rejected() {
    on_both(async || {
        for len in [16, 24, 32] {
            let a = encrypted("a", "127.0.0.1:0", key(1, len)).await;
            let b = encrypted("b", "127.0.0.2:0", key(1, len)).await;
            within(b.join([addr(&a)])).await.unwrap();
            becomes(&a, "b", Some(Status::Alive)).await;
            // The tag update is sent in datagrams.
            within(b.set_tags(Tags::from([("x".into(), "y".into())]))).await.unwrap();
            let stats = a.stats();
            assert!(stats.gauges.encrypted);
            assert_eq!((stats.gossip.bad_packets, stats.gossip.plaintext), (0, 0));

            let wrong = encrypted("wrong", "127.0.0.3:0", key(2, len)).await;
            let open = start("open", "127.0.0.4:0").await;
            for stranger in [&wrong, &open] {
                for (from, to) in [(stranger, &a), (&a, stranger)] {
                    let error = within(from.join([addr(to)])).await.unwrap_err();
                    assert!(matches!(error, Error::NotJoined(_)), "{error}");
                }
                assert_eq!(stranger.members().len(), 1);
            }
            assert_eq!(a.members().len(), 2);
        }
    });
}

#[test]
fn node_with_other_label_cannot_join() {
    on_both(async || {
        let labelled = async |name: &str, bind: &str, label: &str| {
            Serf::start(crate::changed(config(name, bind), |c| c.gossip.label = label.into()))
                .await
                .unwrap()
                .0
        };
        let a = labelled("a", "127.0.0.1:0", "blue").await;
        let b = labelled("b", "127.0.0.2:0", "blue").await;
        let c = labelled("c", "127.0.0.3:0", "red").await;
        within(b.join([addr(&a)])).await.unwrap();
        becomes(&a, "b", Some(Status::Alive)).await;
        within(c.join([addr(&a)])).await.unwrap_err();
        within(a.join([addr(&c)])).await.unwrap_err();
        assert_eq!(c.members().len(), 1);
    });
}

/// Returns an address on which no process listens.
fn nobody(host: &str) -> SocketAddr {
    std::net::TcpListener::bind((host, 0)).unwrap().local_addr().unwrap()
}

#[test]
fn failed_join_reports_every_address() {
    on_both(async || {
        let a = start("a", "127.0.0.1:0").await;
        let (x, y) = (nobody("127.0.0.5"), nobody("127.0.0.6"));
        let error = within(a.join([x.to_string()])).await.unwrap_err();
        assert_eq!(
            with_causes(&error),
            format!("no node could be joined: failed to join {x}: dial tcp {x}: connect: connection refused")
        );
        let error =
            within(a.join([x.to_string(), "b/127.0.0.1:99999".into(), y.to_string()])).await.unwrap_err();
        assert_eq!(
            with_causes(&error),
            format!(
                "no node could be joined (also: failed to resolve b/127.0.0.1:99999: invalid port \"99999\"; \
                 failed to join {y}: dial tcp {y}: connect: connection refused): \
                 failed to join {x}: dial tcp {x}: connect: connection refused"
            )
        );
        // One reachable address is enough, and an empty list is not an error.
        let b = start("b", "127.0.0.2:0").await;
        let joined = within(a.join([x.to_string(), addr(&b)])).await.unwrap();
        assert_eq!((joined.contacted.len(), joined.failed.len()), (1, 1));
        assert!(within(a.join([""; 0])).await.unwrap().contacted.is_empty());
    });
}

#[test]
fn join_times_out_and_can_be_cancelled() {
    on_both(async || {
        // The kernel accepts connections to this listener, but no data is ever sent.
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let silent = (silent.local_addr().unwrap().to_string(), silent);
        let mut quick = config("quick", "127.0.0.2:0");
        quick.gossip.stream_timeout = Duration::from_millis(100);
        let (quick, _) = Serf::start(quick).await.unwrap();
        let error = within(quick.join([&silent.0])).await.unwrap_err();
        assert!(with_causes(&error).ends_with(": i/o timeout"), "{error}");

        let mut patient = config("patient", "127.0.0.3:0");
        patient.gossip.stream_timeout = Duration::from_secs(3600);
        let (patient, _) = Serf::start(patient).await.unwrap();
        let given_up = tokio::time::timeout(Duration::from_millis(50), patient.join([&silent.0])).await;
        assert!(given_up.is_err());
        assert_eq!(patient.members().len(), 1);
        // Shutdown also ends pending joins.
        let waiting = tokio::spawn({
            let patient = patient.clone();
            async move { patient.join([&silent.0]).await }
        });
        within(patient.shutdown()).await;
        assert!(matches!(within(waiting).await.unwrap(), Err(Error::Closed(_))));
    });
}

#[test]
fn member_list_is_shared_while_unchanged() {
    on_both(async || {
        let a = start("a", "127.0.0.1:0").await;
        let before = a.members();
        assert!(Arc::ptr_eq(&before, &a.clone().members()));
        let b = start("b", "127.0.0.2:0").await;
        within(b.join([addr(&a)])).await.unwrap();
        becomes(&a, "b", Some(Status::Alive)).await;
        assert_eq!((before.len(), a.members().len()), (1, 2));
    });
}

#[tokio::test]
async fn subscriber_receives_every_event_after_its_subscription() {
    let a = start("a", "127.0.0.1:0").await;
    // More requests than the driver runs in one iteration. It runs none of them before this task waits.
    let mut sent: Vec<_> = (0..100).map(|n| Box::pin(a.user_event("n", [n], false))).collect();
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    assert!(sent.iter_mut().all(|request| request.as_mut().poll(&mut context).is_pending()));
    let mut events = a.subscribe();
    for request in sent {
        within(request).await.unwrap();
    }
    assert_eq!(std::iter::from_fn(|| events.try_recv()).count(), 100);
}

#[test]
fn slow_subscriber_learns_how_many_events_it_missed() {
    on_both(async || {
        let (a, mut slow) =
            Serf::start(Config { event_queue: 1, ..config("a", "127.0.0.1:0") }).await.unwrap();
        for n in 0..5 {
            let mut quick = a.subscribe();
            let tags = Tags::from([("n".into(), n.to_string())]);
            within(a.set_tags(tags)).await.unwrap();
            history(&mut quick, "a", MemberEventKind::Update).await;
        }
        assert_eq!(slow.dropped(), 5);
        assert!(matches!(slow.try_recv(), Some(Event::Lagged(5))));
        assert!(matches!(slow.try_recv(), Some(Event::Member(_))));
    });
}

#[test]
fn slow_subscriber_does_not_delay_readers_or_other_subscribers() {
    on_both(async || {
        let (a, _) = Serf::start(Config { event_queue: 8, ..config("a", "127.0.0.1:0") }).await.unwrap();
        let (mut slow, mut quick) = (a.subscribe(), a.subscribe());
        let payload = |event| match event {
            Some(Event::User(event)) => event.payload.to_vec(),
            other => panic!("{other:?}"),
        };
        for n in 0..100 {
            within(a.user_event("n", [n], false)).await.unwrap();
            assert_eq!(a.members().len(), 1);
            assert_eq!(payload(quick.try_recv()), [n]);
        }
        assert_eq!((slow.dropped(), quick.dropped()), (92, 0));
        assert!(matches!(slow.try_recv(), Some(Event::Lagged(92))));
        // The queue has kept the latest events, in order.
        for n in 92..100 {
            assert_eq!(payload(slow.try_recv()), [n]);
        }
        assert!(slow.try_recv().is_none());
        // New events arrive again.
        within(a.user_event("n", [100], false)).await.unwrap();
        assert_eq!(payload(slow.try_recv()), [100]);
    });
}

#[test]
fn dropping_last_handle_frees_port_and_ends_subscriptions() {
    on_both(async || {
        let a = start("a", "127.0.1.7:0").await;
        let local = a.local_addr();
        let mut events = a.subscribe();
        let clone = a.clone();
        drop(a);
        assert_eq!(clone.state(), NodeState::Alive);
        drop(clone);
        while within(events.recv()).await.is_some() {}
        let runtime = serfdom::runtime::current().unwrap();
        within(async {
            while UdpTcp.bind(local, &runtime).is_err() {
                tokio::task::yield_now().await;
            }
        })
        .await;
    });
}

#[test]
fn failed_start_releases_the_port() {
    on_both(async || {
        let a = start("a", "127.0.1.6:0").await;
        let local = a.local_addr();
        let error = Serf::start(config("b", &local.to_string())).await.unwrap_err();
        assert!(matches!(error, StartError::Bind(_)), "{error}");
        within(a.shutdown()).await;

        let with = |change: fn(&mut Config)| {
            let mut config = config("b", &local.to_string());
            change(&mut config);
            Serf::start(config)
        };
        let long = |c: &mut Config| drop(c.tags.insert("x".into(), "y".repeat(600)));
        for (result, text) in [
            (with(|c| c.protocol_version = 9).await, "Serf protocol version 9 is not in the range [2, 5]"),
            (with(long).await, "Encoded length of tags exceeds limit of 512 bytes"),
            (with(|c| c.gossip.label = vec![0; 300]).await, "the label is 300 bytes long; the limit is 255"),
        ] {
            let error = result.unwrap_err();
            assert!(matches!(error, StartError::Config(_)));
            assert_eq!(error.to_string(), text);
        }
        Serf::start(config("b", &local.to_string())).await.unwrap();
    });
}

#[test]
fn wildcard_address_accepts_ipv4_and_ipv6() {
    on_both(async || {
        let wild = config("wild", "0.0.0.0:0");
        let (wild, _) = Serf::start(Config { advertise: Some([127, 0, 0, 1].into()), ..wild }).await.unwrap();
        let port = wild.local_addr().port();
        assert_eq!(*wild.advertise_addr(), SocketAddr::from(([127, 0, 0, 1], port)).into());
        let four = start("four", "127.0.0.2:0").await;
        within(four.join([format!("127.0.0.1:{port}")])).await.unwrap();
        becomes(&wild, "four", Some(Status::Alive)).await;
        within(four.set_tags(Tags::from([("x".into(), "y".into())]))).await.unwrap();
        let Ok((six, _)) = Serf::start(config("six", "[::1]:0")).await else {
            return serfdom_testing::skip("this system has no IPv6");
        };
        within(wild.join([addr(&six)])).await.unwrap();
        becomes(&six, "wild", Some(Status::Alive)).await;
        within(wild.set_tags(Tags::from([("x".into(), "y".into())]))).await.unwrap();
    });
}

/// A logger that stores all lines.
struct Lines(Mutex<Vec<Line>>);

struct Line {
    target: String,
    node: Option<String>,
    text: String,
}

impl log::Log for Lines {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        let node = record.key_values().get("node".into()).map(|node| node.to_string());
        self.0.lock().unwrap().push(Line {
            target: record.target().to_owned(),
            node,
            text: record.args().to_string(),
        });
    }

    fn flush(&self) {}
}

static LINES: Lines = Lines(Mutex::new(Vec::new()));

#[test]
fn log_records_name_the_layer_and_the_node() {
    log::set_logger(&LINES).unwrap();
    log::set_max_level(log::LevelFilter::Debug);
    on_both(async || {
        let a = encrypted("logging-a", "127.0.0.1:0", key(1, 16)).await;
        let b = encrypted("logging-b", "127.0.0.2:0", key(2, 16)).await;
        within(b.join([addr(&a)])).await.unwrap_err();
        let _ = a.state();
        let lines = LINES.0.lock().unwrap();
        let is_logged = |target: &str, node: &str, text: &str| {
            let mut of_node = lines.iter().filter(|line| line.node.as_deref() == Some(node));
            of_node.any(|line| line.target == target && line.text.starts_with(text))
        };
        assert!(is_logged("serf", "logging-a", "EventMemberJoin: logging-a 127.0.0.1"));
        assert!(is_logged("serf", "logging-b", "EventMemberJoin: logging-b 127.0.0.2"));
        assert!(is_logged("memberlist", "logging-a", "failed to receive: "));
    });
}
