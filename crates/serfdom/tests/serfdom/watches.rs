//! What a program learns without asking, and how long its start takes. The clock is virtual.

use std::future::poll_fn;
use std::iter;
use std::pin::Pin;
use std::time::Duration;

use futures_core::Stream;
use serfdom::transport::Memory;
use serfdom::{Event, Events, Serf, Status};
use tokio::time::{sleep, timeout};

use crate::virtual_time::{address, cluster, config, start, status};
use crate::{LIMIT, changed, until, within};

async fn next<S: Stream + Unpin>(stream: &mut S) -> Option<S::Item> {
    within(poll_fn(|cx| Pin::new(&mut *stream).poll_next(cx))).await
}

fn own_failures(events: &mut Events) -> usize {
    iter::from_fn(|| events.try_recv()).filter(|event| *event == Event::PresumedFailed).count()
}

#[tokio::test(start_paused = true)]
async fn each_stream_begins_with_the_current_state_and_ends_with_the_node() {
    let [a, _b] = cluster(&Memory::new()).await;
    within(a.caught_up()).await.unwrap();
    a.values().put("k", "v").await.unwrap();
    a.member_states().set("k", "v").await.unwrap();
    sleep(LIMIT).await;

    let (mut members, mut values, mut states) =
        (a.watch_members(), a.values().watch(""), a.member_states().watch());
    assert_eq!(next(&mut members).await.unwrap().len(), 2);
    assert_eq!(next(&mut values).await.unwrap().len(), 1);
    assert_eq!(next(&mut states).await.unwrap().len(), 1);
    timeout(LIMIT, a.watch_members().changed()).await.expect_err("`changed` still waits for a change");

    a.shutdown().await;
    assert_eq!(
        (next(&mut members).await, next(&mut values).await, next(&mut states).await),
        (None, None, None)
    );
}

#[tokio::test(start_paused = true)]
async fn quick_restart_changes_the_run_id_and_causes_no_event() {
    let network = Memory::new();
    let [a, _b, _c] = cluster(&network).await;
    sleep(LIMIT).await;
    let (mut watch, mut events) = (a.watch_members(), a.subscribe());
    let before = watch.next().await.unwrap()[1].run_id().unwrap();

    network.kill(address(2));
    let b = start(config(&network, 2)).await;
    b.join(["10.0.0.3"]).await.unwrap();

    let after = within(watch.next()).await.unwrap()[1].run_id().unwrap();
    assert_ne!(after, before);
    assert_eq!((b.local_member().unwrap().run_id(), events.try_recv()), (Some(after), None));
}

#[tokio::test(start_paused = true)]
async fn node_learns_each_time_that_it_was_declared_failed() {
    for seed in 0..5 {
        let network = Memory::seeded(seed);
        let [a, b, _c] = cluster(&network).await;
        let mut events = a.subscribe();

        for seconds in [0, 10, 300] {
            sleep(LIMIT).await;
            network.isolate(address(1));
            until(|| status(&b, "n1") == Some(Status::Failed)).await;
            sleep(Duration::from_secs(seconds)).await;
            network.heal_all();

            until(|| status(&b, "n1") == Some(Status::Alive)).await;
            sleep(Duration::from_secs(5)).await;
            assert_eq!(own_failures(&mut events), 1, "seed {seed}, {seconds} s");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn restarted_node_does_not_report_the_failure_of_its_last_run() {
    let network = Memory::new();
    let [_a, b, _c] = cluster(&network).await;
    network.kill(address(1));
    until(|| status(&b, "n1") == Some(Status::Failed)).await;

    let (a, mut events) = Serf::start(config(&network, 1)).await.unwrap();
    a.join(["10.0.0.2"]).await.unwrap();
    sleep(LIMIT).await;

    assert_eq!((status(&b, "n1"), own_failures(&mut events)), (Some(Status::Alive), 0));
}

#[tokio::test(start_paused = true)]
async fn silent_seed_does_not_delay_the_start_and_is_joined_later() {
    for is_retry in [false, true] {
        let network = Memory::new();
        let (_live, _silent) = (start(config(&network, 1)).await, start(config(&network, 9)).await);
        network.isolate(address(9));
        let mut config = config(&network, 2);
        let list = if is_retry { &mut config.join.retry } else { &mut config.join.start };
        *list = ["10.0.0.9", "10.0.0.2", "10.0.0.1"].map(String::from).into();

        let starting = async {
            let node = start(config).await;
            node.member_states().caught_up().await.unwrap();
            node
        };
        let node = timeout(Duration::from_secs(1), starting).await.expect("the live seed is enough");
        assert_eq!(node.members().len(), 2);

        sleep(LIMIT).await;
        network.heal_all();
        until(|| node.members().len() == 3).await;
    }
}

#[tokio::test(start_paused = true)]
async fn two_of_five_seeds_have_their_member_states_before_the_values() {
    let network = Memory::new();
    let seeded = |host| {
        changed(config(&network, host), |config| {
            config.join.retry = (1..=5).map(|n| address(n).to_string()).collect()
        })
    };
    let (a, _b) = (start(seeded(1)).await, start(seeded(2)).await);

    timeout(Duration::from_secs(5), a.member_states().caught_up()).await.unwrap().unwrap();
    timeout(Duration::from_secs(1), a.caught_up()).await.expect_err("the other three may have values");
}

#[tokio::test(start_paused = true)]
async fn seed_that_answers_after_the_start_replays_no_old_event() {
    let network = Memory::new();
    let (fresh, slow) = (start(config(&network, 1)).await, start(config(&network, 9)).await);
    fresh.user_event("other", "", false).await.unwrap();
    for _ in 0..5 {
        slow.user_event("deploy", "", false).await.unwrap();
    }
    // With a peer, the events leave its queue of broadcasts.
    let peer = start(config(&network, 8)).await;
    peer.join(["10.0.0.9"]).await.unwrap();
    sleep(LIMIT).await;
    network.isolate(address(9));

    let mut config = config(&network, 2);
    config.join.start = vec!["10.0.0.1".into(), "10.0.0.9".into()];
    let (node, mut events) = Serf::start(config).await.unwrap();
    network.heal_all();

    until(|| node.members().len() == 4).await;
    assert_eq!(iter::from_fn(|| events.try_recv()).find(|event| matches!(event, Event::User(_))), None);
}

#[tokio::test(start_paused = true)]
async fn both_sides_of_a_partition_learn_that_they_were_presumed_failed() {
    let network = Memory::seeded(1);
    let nodes: [Serf; 7] = cluster(&network).await;
    let mut events = nodes.each_ref().map(Serf::subscribe);
    sleep(LIMIT).await;

    network.partition(&[1, 2].map(address), &[3, 4, 5, 6, 7].map(address));
    sleep(2 * LIMIT).await;
    network.heal_all();
    sleep(LIMIT).await;

    assert_eq!(events.each_mut().map(|events| own_failures(events) > 0), [true; 7]);
}

#[tokio::test(start_paused = true)]
async fn crash_and_return_of_a_peer_are_no_failure_of_this_node() {
    let network = Memory::seeded(1);
    let [a, _b, _c] = cluster(&network).await;
    let mut events = a.subscribe();

    network.kill(address(2));
    until(|| status(&a, "n2") == Some(Status::Failed)).await;
    let b = start(config(&network, 2)).await;
    b.join(["10.0.0.3"]).await.unwrap();
    sleep(LIMIT).await;

    assert_eq!((status(&a, "n2"), own_failures(&mut events)), (Some(Status::Alive), 0));
}

#[tokio::test]
async fn node_learns_that_it_was_declared_failed_while_its_runtime_was_blocked() {
    let network = Memory::new();
    let fast = |host| serfdom::Config {
        serf: serfdom::Config::fast(format!("n{host}")).serf,
        ..config(&network, host)
    };
    let own = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let (blocked, mut events) = own.spawn(Serf::start(fast(1))).await.unwrap().unwrap();
    let peer = start(fast(2)).await;
    peer.join(["10.0.0.1"]).await.unwrap();
    until(|| blocked.members().len() == 2).await;

    let (release, released) = std::sync::mpsc::channel::<()>();
    own.spawn(async move { released.recv() });
    until(|| status(&peer, "n1") == Some(Status::Failed)).await;
    drop(release);

    until(|| own_failures(&mut events) > 0).await;
    own.shutdown_background();
}

#[tokio::test(start_paused = true)]
async fn each_watch_ends_when_the_node_has_left() {
    let [a, _b] = cluster(&Memory::new()).await;
    let (mut members, mut values, mut states) =
        (a.watch_members(), a.values().watch(""), a.member_states().watch());
    let updates = a.member_updates();
    next(&mut values).await.unwrap();
    next(&mut states).await.unwrap();

    a.leave().await.unwrap();

    assert_eq!(next(&mut members).await.unwrap()[0].status, Status::Left);
    assert_eq!(
        (next(&mut members).await, next(&mut values).await, next(&mut states).await),
        (None, None, None)
    );
    within(updates.next_change()).await.unwrap_err();

    let mut late = a.values().watch("");
    next(&mut late).await.unwrap();
    assert!(within(late.changed()).await.unwrap_err().to_string().contains("has left"));
}

#[tokio::test(start_paused = true)]
async fn change_reaches_the_watch_of_each_of_its_prefixes_and_no_other() {
    const TEXTS: [&str; 12] = ["", "a", "a/", "a/b", "a/b/c", "a/bb", "a/c", "aa", "b/x", "é", "è", "èa"];
    let a = start(config(&Memory::new(), 1)).await;
    let mut watches = TEXTS.map(|prefix| (prefix, a.values().watch(prefix)));
    for (_, watch) in &mut watches {
        assert_eq!(next(watch).await, Some(Vec::new()));
    }

    for key in TEXTS[1..].iter().chain(&["a/b/", "a/bc", "a0", "b", "b/y", "ê", "0"]) {
        a.values().put(*key, "v").await.unwrap();
        for (prefix, watch) in &mut watches {
            let changes = timeout(Duration::from_millis(1), watch.changed()).await.ok();
            let keys = changes.map(|changes| changes.unwrap().into_iter().map(|it| it.key).collect());
            assert_eq!(keys, key.starts_with(*prefix).then(|| vec![key.to_string()]), "{key} for '{prefix}'");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn changes_between_the_pages_of_a_listing_are_not_lost() {
    let a = start(config(&Memory::new(), 1)).await;
    for key in ["j", "k", "k2", "k3", "k4", "k5", "l"] {
        a.values().put(key, "old").await.unwrap();
    }
    let mut watch = a.values().watch("k");
    let mut page = async || {
        let changes = within(watch.next_page(2.try_into().unwrap())).await.unwrap();
        let texts = changes
            .iter()
            .map(|it| format!("{}={}", it.key, it.value.as_ref().map_or("", |it| it.text().unwrap())));
        (texts.collect::<Vec<_>>().join(" "), watch.is_listing())
    };
    assert_eq!(page().await, ("k=old k2=old".into(), true));

    // The listing has passed the first two, and continues at the third.
    a.values().put("k1", "new").await.unwrap();
    a.values().delete("k2").await.unwrap();
    a.values().delete("k3").await.unwrap();
    assert_eq!(page().await, ("k4=old k5=old".into(), false));
    assert_eq!(page().await, ("k1=new k2=".into(), false));
    assert_eq!(page().await, ("k3=".into(), false));
}

#[tokio::test(start_paused = true)]
async fn waiting_watches_of_a_prefix_wake_although_another_one_has_gone() {
    let a = start(config(&Memory::new(), 1)).await;
    let waiting = [(); 3].map(|()| {
        let mut watch = a.values().watch("k");
        tokio::spawn(async move {
            watch.changed().await.unwrap();
            watch.changed().await.unwrap()
        })
    });
    sleep(Duration::from_millis(1)).await;
    let [first, gone, last] = waiting;
    gone.abort();
    assert!(gone.await.unwrap_err().is_cancelled());

    a.values().put("k", "v").await.unwrap();
    for task in [first, last] {
        assert_eq!(within(task).await.unwrap()[0].key, "k");
    }
}
