//! User events and event coalescing.

use std::time::Duration;

use serfdom::proto::serf::EventTooLong;
use serfdom::{Error, Event, Events, Failure, Serf, Status, UserEvent};

use crate::cluster::{addr, becomes, config, start};
use crate::{on_both, within};

/// Longer than any test.
const FOR_EVER: Duration = Duration::from_secs(3600);

/// Waits for the next user event.
async fn next(events: &mut Events) -> UserEvent {
    loop {
        if let Event::User(event) = within(events.recv()).await.unwrap() {
            return event;
        }
    }
}

/// Collects the Lamport time and payload of all user events until the node has shut down.
async fn rest(mut events: Events) -> Vec<(u64, Vec<u8>)> {
    let mut rest = Vec::new();
    while let Some(event) = within(events.recv()).await {
        if let Event::User(event) = event {
            rest.push((event.ltime, event.payload.to_vec()));
        }
    }
    rest
}

/// Starts two nodes of one cluster.
pub(crate) async fn pair() -> (Serf, Serf) {
    let (a, b) = (start("a", "127.0.0.1:0").await, start("b", "127.0.0.2:0").await);
    within(b.join([addr(&a)])).await.unwrap();
    becomes(&a, "b", Some(Status::Alive)).await;
    (a, b)
}

#[test]
fn events_arrive_in_order_with_binary_payloads() {
    on_both(async || {
        let (a, b) = pair().await;
        let (mut at_a, mut at_b) = (a.subscribe(), b.subscribe());
        for n in 0..10_u8 {
            let (from, home, abroad) =
                if n % 2 == 0 { (&a, &mut at_a, &mut at_b) } else { (&b, &mut at_b, &mut at_a) };
            let payload = vec![n, 0, 0xff, 0xc3, 0x28, b'\n'];
            from.user_event("binary", payload.clone(), n % 3 == 0).await.unwrap();
            // A remote node may receive the event by push/pull, which does not transfer the coalesce flag.
            let got = next(home).await;
            assert_eq!(got.coalesce, n % 3 == 0);
            for got in [got, next(abroad).await] {
                assert_eq!((got.name, &got.payload[..]), ("binary".into(), &payload[..]));
                assert_eq!(got.ltime, u64::from(n) + 1);
            }
        }
        // An event may have an empty name and an empty payload.
        b.user_event("", [], false).await.unwrap();
        let got = next(&mut at_a).await;
        assert_eq!((got.name, got.payload.len()), ("".into(), 0));
    });
}

#[test]
fn burst_arrives_in_order_locally_and_completely_at_peer() {
    on_both(async || {
        let (a, b) = pair().await;
        let (mut at_a, mut at_b) = (a.subscribe(), b.subscribe());
        for n in 0..50_u8 {
            a.user_event("burst", [n], false).await.unwrap();
        }
        let mut abroad = Vec::new();
        for n in 0..50_u8 {
            assert_eq!(next(&mut at_a).await.payload[..], [n]);
            abroad.push(next(&mut at_b).await.payload[0]);
        }
        abroad.sort_unstable();
        assert_eq!(abroad, (0..50).collect::<Vec<_>>());
    });
}

#[test]
fn too_long_event_is_rejected_and_not_delivered() {
    on_both(async || {
        let (a, b) = pair().await;
        let (mut at_a, mut at_b) = (a.subscribe(), b.subscribe());
        let error = a.user_event("long", [7; 600], false).await.unwrap_err();
        assert_eq!(error, Error::Failed(Failure::EventTooLong(EventTooLong::Configured(512))));
        assert_eq!(error.to_string(), "user event exceeds configured limit of 512 bytes before encoding");
        let error = a.user_event("long", [7; 500], false).await.unwrap_err();
        assert_eq!(
            error.to_string(),
            "encoded user event exceeds configured limit of 512 bytes after encoding"
        );
        a.user_event("short", [7; 400], false).await.unwrap();
        for events in [&mut at_a, &mut at_b] {
            let got = next(events).await;
            assert_eq!((got.ltime, got.name), (1, "short".into()));
        }
        let mut wrong = config("c", "127.0.0.3:0");
        wrong.user_event_size_limit = 10_000;
        let error = Serf::start(wrong).await.unwrap_err();
        assert_eq!(error.to_string(), "user event size limit exceeds limit of 9216 bytes");
    });
}

// An event that is too long for a gossip datagram is sent in the push/pull exchange of a join.
#[test]
fn raised_limit_allows_long_events() {
    on_both(async || {
        let generous = |name: &str, bind: &str| {
            Serf::start(crate::changed(config(name, bind), |c| c.user_event_size_limit = 9216))
        };
        let (a, mut at_a) = generous("a", "127.0.0.1:0").await.unwrap();
        for len in [1000, 9000] {
            a.user_event("long", vec![7; len], false).await.unwrap();
            assert_eq!(next(&mut at_a).await.payload.len(), len);
        }
        let (b, mut at_b) = generous("b", "127.0.0.2:0").await.unwrap();
        within(b.join_and_replay([addr(&a)])).await.unwrap();
        // The shorter event may arrive first by gossip.
        let mut got = [next(&mut at_b).await.payload.len(), next(&mut at_b).await.payload.len()];
        got.sort_unstable();
        assert_eq!(got, [1000, 9000]);
    });
}

#[test]
fn join_ignores_old_events_and_replay_delivers_them() {
    on_both(async || {
        let (a, b) = pair().await;
        for n in 1..=5_u8 {
            a.user_event("old", [n], false).await.unwrap();
        }
        // Wait until gossip has ended: a new member receives events that are still being gossiped, however
        // old they are.
        gossiped(&[&a, &b], 6).await;
        let c = start("c", "127.0.0.3:0").await;
        let mut at_c = c.subscribe();
        within(c.join([addr(&a)])).await.unwrap();
        let d = start("d", "127.0.0.4:0").await;
        let mut at_d = d.subscribe();
        within(d.join_and_replay([addr(&a)])).await.unwrap();
        for n in 1..=5 {
            let got = next(&mut at_d).await;
            assert_eq!((got.ltime, got.name, got.payload[0]), (u64::from(n), "old".into(), n));
        }
        a.user_event("new", [6], false).await.unwrap();
        for events in [&mut at_c, &mut at_d] {
            let got = next(events).await;
            assert_eq!((got.ltime, got.name), (6, "new".into()));
        }
    });
}

#[test]
fn short_coalesce_period_delivers_latest_event() {
    on_both(async || {
        let (a, mut events) = Serf::start(crate::changed(config("a", "127.0.0.1:0"), |c| {
            c.user_coalesce_period = Duration::from_millis(50);
            c.user_quiescent_period = Duration::from_millis(10);
            c.coalesce_period = Duration::from_millis(50);
            c.quiescent_period = Duration::from_millis(10);
        }))
        .await
        .unwrap();
        for n in 1..=20_u8 {
            a.user_event("deploy", [n], true).await.unwrap();
        }
        // The number of windows depends on the machine, but the last window delivers the last event.
        let mut times = Vec::new();
        while times.last() != Some(&20) {
            times.push(next(&mut events).await.ltime);
        }
        assert!(times.is_sorted_by(|a, b| a < b), "{times:?}");
        let b = start("b", "127.0.0.2:0").await;
        within(b.join([addr(&a)])).await.unwrap();
        loop {
            if let Event::Member(event) = within(events.recv()).await.unwrap()
                && event.members.iter().any(|m| m.name == "b")
            {
                break;
            }
        }
    });
}

#[test]
fn coalesced_events_are_delivered_at_shutdown() {
    on_both(async || {
        let (a, mut events) = Serf::start(crate::changed(config("a", "127.0.0.1:0"), |c| {
            c.coalesce_period = FOR_EVER;
            c.quiescent_period = FOR_EVER;
            c.user_coalesce_period = FOR_EVER;
            c.user_quiescent_period = FOR_EVER;
        }))
        .await
        .unwrap();
        let b = start("b", "127.0.0.2:0").await;
        let c = start("c", "127.0.0.3:0").await;
        for node in [&c, &b] {
            within(node.join([addr(&a)])).await.unwrap();
        }
        becomes_known(&a, 3).await;
        for n in 1..=9_u8 {
            a.user_event("deploy", [n], true).await.unwrap();
        }
        a.user_event("now", [], false).await.unwrap();
        assert_eq!(
            within(events.recv()).await.map(|event| matches!(event, Event::User(e) if e.ltime == 10)),
            Some(true)
        );
        within(a.shutdown()).await;
        let Some(Event::Member(joined)) = within(events.recv()).await else { unreachable!() };
        let names: Vec<String> = joined.members.iter().map(|m| m.name.to_string()).collect();
        assert_eq!((joined.kind.as_str(), names), ("member-join", vec!["a".into(), "b".into(), "c".into()]));
        assert_eq!(rest(events).await, [(9, vec![9])]);
    });
}

/// Waits until the node lists this number of members. Coalescing holds back the events that would report
/// them.
async fn becomes_known(serf: &Serf, members: usize) {
    within(async {
        while serf.members().len() < members {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

/// Waits until all nodes have received the events before this Lamport time and have stopped gossiping them.
async fn gossiped(nodes: &[&Serf], time: u64) {
    within(async {
        for node in nodes {
            while {
                let gauges = node.stats().gauges;
                gauges.event_time < time || gauges.event_queue > 0
            } {
                tokio::task::yield_now().await;
            }
        }
    })
    .await;
}
