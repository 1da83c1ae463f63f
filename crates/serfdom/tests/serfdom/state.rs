//! Shared values and member states through the handles of the library.

use std::time::Duration;

use serfdom::transport::Memory;
use serfdom::{Error, Failure, Serf, StateError, ValueWatch};
use tokio::time::timeout;

use crate::cluster::addr;
use crate::virtual_time::{address, cluster, config, start};
use crate::{changed, on_both, until, within};

fn text(node: &Serf, key: &str) -> Option<String> {
    Some(node.values().get(key).ok()??.text()?.to_owned())
}

/// The next changes, each as `key=value`, or as `key` after a deletion.
async fn next(watch: &mut ValueWatch) -> Vec<String> {
    let changes = within(watch.changed()).await.unwrap();
    let describe = |change: &serfdom::ValueChange| match &change.value {
        Some(value) => format!("{}={}", change.key, value.text().unwrap()),
        None => change.key.clone(),
    };
    changes.iter().map(describe).collect()
}

fn state_error(result: Result<(), Error>) -> StateError {
    match result {
        Err(Error::Failed(Failure::State(error))) => error,
        other => panic!("no error of the state: {other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn watch_returns_all_values_and_then_the_changed_keys_with_its_prefix() {
    let [a, b] = cluster(&Memory::new()).await;
    for key in ["flags/b", "flags/a", "other"] {
        a.values().with_copies(2).put(key, "1").await.unwrap();
    }

    let mut watch = b.values().watch("flags/");
    assert_eq!(next(&mut watch).await, ["flags/a=1", "flags/b=1"]);

    for (key, value) in [("flags/c", "2"), ("other", "2"), ("flags/c", "3"), ("flags/b", "1")] {
        a.values().with_copies(2).put(key, value).await.unwrap();
    }
    a.values().with_copies(2).delete("flags/a").await.unwrap();
    assert_eq!(next(&mut watch).await, ["flags/a", "flags/c=3"]);
    assert!(timeout(Duration::from_secs(10), watch.changed()).await.is_err());

    b.values().delete_prefix("flags/").await.unwrap();
    assert_eq!(next(&mut watch).await, ["flags/b", "flags/c"]);
    until(|| a.values().list("").unwrap().len() == 1).await;

    b.shutdown().await;
    assert!(matches!(watch.changed().await, Err(Error::Closed(_))));
}

#[tokio::test(start_paused = true)]
async fn node_whose_seed_is_down_shows_no_state_until_it_has_caught_up() {
    let network = Memory::new();
    let seed = start(config(&network, 1)).await;
    seed.values().with_flags(7).put("key", "value").await.unwrap();
    network.isolate(seed.local_addr());

    let late = changed(config(&network, 2), |config| config.join.retry = vec![address(1).to_string()]);
    let late = start(late).await;
    let mut watch = late.values().watch("");
    assert!(timeout(Duration::from_secs(20), late.caught_up()).await.is_err());
    assert!(timeout(Duration::from_secs(1), watch.changed()).await.is_err());
    assert_eq!(late.values().get("key"), Err(StateError::NotCaughtUp));
    assert_eq!(late.values().list(""), Err(StateError::NotCaughtUp));
    assert_eq!(late.member_states().list(), Err(StateError::NotCaughtUp));

    network.heal_all();
    assert_eq!(next(&mut watch).await, ["key=value"]);
    within(late.caught_up()).await.unwrap();
    assert_eq!(late.values().get("key").unwrap().unwrap().flags, 7);
}

#[tokio::test(start_paused = true)]
async fn sides_of_a_partition_agree_after_the_heal() {
    let network = Memory::new();
    let nodes = cluster::<3>(&network).await;
    let [a, _, c] = &nodes;
    a.values().with_copies(3).put("old", "1").await.unwrap();

    network.isolate(c.local_addr());
    a.values().delete("old").await.unwrap();
    a.values().put("both", "first").await.unwrap();
    until(|| c.live_members().len() == 1).await;
    c.values().put("both", "last").await.unwrap();
    let error = state_error(c.values().with_copies(2).put("lonely", "").await);
    assert_eq!(error, StateError::TooFewMembers { wanted: 2, members: 1 });

    network.heal_all();
    let agrees = |node| text(node, "both").as_deref() == Some("last") && text(node, "old").is_none();
    until(|| nodes.iter().all(agrees)).await;
}

#[tokio::test(start_paused = true)]
async fn member_state_goes_with_its_owner_and_returns_with_it() {
    let network = Memory::new();
    let [a, _b, c] = cluster(&network).await;
    let mut watch = a.member_states().watch();
    assert_eq!(within(watch.changed()).await.unwrap(), []);

    c.member_states().set("shards", vec![7; 4000]).await.unwrap();
    let changes = within(watch.changed()).await.unwrap();
    assert!(changes[0].name == "n3" && changes[0].state == c.member_states().local());
    assert_eq!(a.member_states().list().unwrap().len(), 3);

    network.isolate(c.local_addr());
    assert!(within(watch.changed()).await.unwrap()[0].state.is_empty());
    assert_eq!(a.member_states().get("n3"), Ok(None));

    network.heal_all();
    assert_eq!(within(watch.changed()).await.unwrap()[0].state.get("shards"), Some(&[7; 4000][..]));
    c.member_states().remove("shards").await.unwrap();
    assert!(within(watch.changed()).await.unwrap()[0].state.is_empty());
}

#[tokio::test(start_paused = true)]
async fn writes_above_a_limit_change_nothing() {
    let node = start(config(&Memory::new(), 1)).await;

    assert_eq!(state_error(node.values().put("k".repeat(513), "").await), StateError::KeyLength(513));
    assert_eq!(state_error(node.values().put("k", vec![0; 65_537]).await), StateError::ValueTooLong(65_537));
    let error = state_error(node.member_states().set("k", vec![0; 65_536]).await);
    assert_eq!(error, StateError::MemberStateTooLarge { keys: 1, bytes: 65_537 });

    assert!(node.values().list("").unwrap().is_empty() && node.member_states().local().is_empty());
}

#[tokio::test(start_paused = true)]
async fn node_without_the_mark_says_so_instead_of_waiting() {
    let node = start(changed(config(&Memory::new(), 1), |config| config.protocol_version = 2)).await;

    assert_eq!(state_error(within(node.caught_up()).await), StateError::Unmarked);
}

#[test]
fn latecomer_takes_over_large_values_on_real_sockets() {
    on_both(async || {
        let a = crate::cluster::start("a", "127.0.0.1:0").await;
        for key in 0..20 {
            a.values().put(key.to_string(), vec![key; 65_536]).await.unwrap();
        }
        a.member_states().set("large", vec![1; 60_000]).await.unwrap();

        let b = crate::cluster::start("b", "127.0.0.2:0").await;
        within(b.join([addr(&a)])).await.unwrap();
        within(b.caught_up()).await.unwrap();

        assert!(b.values().list("") == a.values().list(""));
        assert!(b.member_states().get("a") == Ok(Some(a.member_states().local())));
    });
}

#[tokio::test(start_paused = true)]
async fn member_state_that_is_not_stored_ends_with_its_run() {
    for has_left in [true, false] {
        let network = Memory::new();
        let [a, _b, c] = cluster(&network).await;
        network.set_delay(Duration::from_millis(20));
        let changes = [0, 7].map(|part| (part, "shards".to_owned(), Some(b"0-63".to_vec())));
        c.member_states().update_parts(changes).await.unwrap();
        let state = || a.member_states().get("n3").ok().flatten().unwrap_or_default();
        until(|| state().part(7).is_some() && state().iter().eq([("shards", &b"0-63"[..])])).await;

        let run = || a.member("n3").unwrap().run_id();
        let (first_run, mut watch) = (run(), a.member_states().watch());
        watch.changed().await.unwrap();
        if has_left {
            c.leave().await.unwrap();
        }
        network.kill(address(3));
        let again = changed(config(&network, 3), |config| config.join.start = vec!["10.0.0.1".into()]);
        let _starting = tokio::spawn(Serf::start(again));

        until(|| run() != first_run).await;
        assert!(state().is_empty(), "{:?}", state());
        assert!(a.member_states().list().unwrap().iter().all(|(_, state)| state.is_empty()));
        assert!(timeout(Duration::ZERO, watch.changed()).await.unwrap().unwrap()[0].state.is_empty());
    }
}
