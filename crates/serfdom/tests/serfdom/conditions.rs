//! Unreachable members, the causes of states, and the observer of transitions.

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use serfdom::transport::Memory;
use serfdom::{Cause, Config, Serf, Status, Transition, TransitionKind, TransitionObserver};

use crate::cluster::{addr, becomes, config};
use crate::{changed, until, within};

/// Starts a node whose suspicions outlast the test.
async fn start(network: &Memory, name: &str, change: impl FnOnce(&mut Config)) -> Serf {
    let mut config = changed(config(name, "127.0.0.1:0"), change);
    config.transport = Arc::new(network.clone());
    config.gossip.probe_interval = Duration::from_millis(400);
    config.gossip.probe_timeout = Duration::from_millis(200);
    config.gossip.suspicion_mult = 10_000;
    Serf::start(config).await.unwrap().0
}

#[tokio::test]
async fn member_at_a_dead_address_is_unreachable_but_alive() {
    let network = Memory::new();
    let a = start(&network, "a", |_| {}).await;
    let b = start(&network, "b", |_| {}).await;
    within(b.join([addr(&a)])).await.unwrap();
    let mut watch = a.watch_members();
    let began = SystemTime::now() - Duration::from_secs(1);

    let c = start(&network, "c", |config| config.advertise_port = Some(1)).await;
    within(c.join([addr(&a)])).await.unwrap();
    c.shutdown().await;
    while !a.condition("c").is_some_and(|condition| condition.is_unreachable) {
        within(watch.changed()).await.unwrap();
    }

    let conditions = a.conditions();
    let states: Vec<_> =
        conditions.iter().map(|(member, condition)| (member.status, condition.is_unreachable)).collect();
    assert_eq!(states, [(Status::Alive, false), (Status::Alive, false), (Status::Alive, true)]);
    assert!(conditions[2].1.cause.reporter().is_some() && conditions[2].1.since > began, "{conditions:?}");
    assert_eq!(a.stats().gauges.unreachable, 1);
    assert_eq!(a.condition("unknown"), None);
}

#[tokio::test]
async fn site_and_zone_reach_peers_and_survive_a_change_of_tags() {
    let network = Memory::new();
    let a = start(&network, "a", |_| {}).await;
    let b = start(&network, "b", |config| {
        config.site = Some("ams".into());
        config.zone = Some("ams-2".into());
    })
    .await;
    within(b.join([addr(&a)])).await.unwrap();

    within(b.set_tags([("role".into(), "web".into())].into())).await.unwrap();
    until(|| a.members().iter().any(|member| member.tags().contains_key("role"))).await;

    let members = a.members();
    assert_eq!(members[0].site(), None);
    assert_eq!(members[1].site().as_deref(), Some("ams"));
    assert_eq!(members[1].zone().as_deref(), Some("ams-2"));
    assert!(b.lost_sites().is_empty());
}

#[tokio::test]
async fn observer_receives_each_change_although_events_are_held() {
    let network = Memory::new();
    let seen = Arc::new(Mutex::new(Vec::<Transition>::new()));
    let record = seen.clone();
    let a = start(&network, "a", |config| {
        config.coalesce_period = Duration::from_secs(3600);
        config.quiescent_period = Duration::from_secs(3600);
        config.transitions =
            Some(TransitionObserver::new(move |change| record.lock().unwrap().push(change.clone())));
    })
    .await;

    let b = start(&network, "b", |_| {}).await;
    within(b.join([addr(&a)])).await.unwrap();
    within(b.set_tags([("role".into(), "web".into())].into())).await.unwrap();
    until(|| seen.lock().unwrap().len() == 3).await;
    within(b.leave()).await.unwrap();
    becomes(&a, "b", Some(Status::Left)).await;
    b.shutdown().await;
    within(a.force_leave_and_prune("b")).await.unwrap();
    until(|| seen.lock().unwrap().len() == 5).await;

    let seen = seen.lock().unwrap();
    let changes: Vec<_> =
        seen[1..].iter().map(|change| (change.kind, change.condition.cause.clone())).collect();
    let expected = [
        (TransitionKind::State, Cause::Joined),
        (TransitionKind::Update, Cause::Joined),
        (TransitionKind::State, Cause::Left),
        (TransitionKind::Reap, Cause::Forced),
    ];
    assert_eq!(changes, expected);
    assert!(seen[2].previous.as_ref().unwrap().tags().is_empty());
    assert_eq!(seen[2].member.tags()["role"], "web");
}
