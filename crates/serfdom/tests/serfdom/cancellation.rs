//! Dropped futures, stuck peers, and requests during a leave. The clock is virtual.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use serfdom::transport::Memory;
use serfdom::{
    Error, Event, Failure, Key, Membership, NodeState, Peer, Query, RequestError, Serf, Status, Tags,
};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::virtual_time::{address, cluster, config, start, status};
use crate::{LIMIT, changed, until, within};

pub(crate) type Call<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

pub(crate) fn call<'a>(future: impl Future + 'a) -> Call<'a> {
    Box::pin(async { drop(future.await) })
}

/// Drops a future when it waits for the `nth` time. Returns false if it has completed before.
pub(crate) async fn drop_at_wait(nth: usize, mut future: Call<'_>) -> bool {
    let mut waits = 0;
    within(poll_fn(|cx| {
        if future.as_mut().poll(cx).is_ready() {
            return Poll::Ready(false);
        }
        waits += 1;
        if waits == nth { Poll::Ready(true) } else { Poll::Pending }
    }))
    .await
}

fn echo(node: &Serf, delay: Duration) {
    let mut requests = node.incoming_requests();
    tokio::spawn(async move {
        while let Some(request) = requests.recv().await {
            tokio::spawn(async move {
                sleep(delay).await;
                request.respond(&*request.body).await
            });
        }
    });
}

fn has_tag(peer: &Serf) -> bool {
    peer.member("n1").unwrap().tags().contains_key("a")
}

/// A name, a call on `n1`, and what `n1` and its peer must then come to show.
type Case = (&'static str, fn(&Serf) -> Call<'_>, fn(&Serf, &Serf) -> bool);

const CASES: &[Case] = &[
    ("join", |a| call(a.join(["10.0.0.9"])), |a, _| a.members().len() == 2),
    ("join_and_replay", |a| call(a.join_and_replay(["10.0.0.9"])), |a, _| a.members().len() == 2),
    ("leave", |a| call(a.leave()), |_, b| status(b, "n1") == Some(Status::Left)),
    ("shutdown", |a| call(a.shutdown()), |a, _| a.state() == NodeState::Shutdown),
    ("hand_over", |a| call(a.hand_over()), |_, b| b.values().get("old").unwrap().is_some()),
    ("set_tag", |a| call(a.set_tag("a", "1")), |_, b| has_tag(b)),
    ("set_tags", |a| call(a.set_tags(Tags::from([("a".into(), "1".into())]))), |_, b| has_tag(b)),
    ("remove_tag", |a| call(a.remove_tag("old")), |_, b| b.member("n1").unwrap().tags().is_empty()),
    ("user_event", |a| call(a.user_event("e", "", false)), |_, b| b.stats().gauges.event_time > 1),
    ("query", |a| call(a.query(Query::new("q"))), |_, b| b.stats().gauges.query_time > 1),
    ("request", |a| call(a.request("n2", "", LIMIT)), |a, _| a.stats().serf.requests_sent == 1),
    (
        "ping",
        |a| call(a.ping(Peer { addr: address(2).into(), name: None })),
        |a, _| a.live_members().len() == 2,
    ),
    ("put", |a| call(a.values().put("new", "1")), |_, b| b.values().get("new").unwrap().is_some()),
    ("delete", |a| call(a.values().delete("old")), |_, b| b.values().get("old").unwrap().is_none()),
    (
        "delete_prefix",
        |a| call(a.values().delete_prefix("o")),
        |_, b| b.values().get("old").unwrap().is_none(),
    ),
    ("flush", |a| call(a.values().flush()), |_, b| b.values().get("old").unwrap().is_some()),
    ("accept", |a| call(a.values().accept()), |a, _| a.values().get("old").unwrap().is_some()),
    ("merge", |a| call(a.values().merge()), |a, _| a.values().get("old").unwrap().is_some()),
    ("discard", |a| call(a.values().discard()), |a, _| a.values().get("old").unwrap().is_some()),
    ("forget", |a| call(a.values().forget_deletions()), |a, _| a.values().get("old").unwrap().is_some()),
    (
        "set",
        |a| call(a.member_states().set("k", "v")),
        |_, b| b.member_states().get("n1").unwrap().is_some_and(|it| !it.is_empty()),
    ),
    (
        "update_parts",
        |a| call(a.member_states().update_parts([(7, "k".into(), Some(vec![1]))])),
        |_, b| b.member_states().get("n1").unwrap().is_some_and(|it| it.part(7).is_some()),
    ),
    ("install", |a| call(async { a.keys().install([2; 16]).await }), |_, b| b.keys().local().len() == 2),
    (
        "use_primary",
        |a| call(async { a.keys().use_primary([1; 16]).await }),
        |_, b| b.stats().gauges.query_time > 1,
    ),
    ("remove", |a| call(async { a.keys().remove([2; 16]).await }), |_, b| b.stats().gauges.query_time > 1),
    ("list", |a| call(async { a.keys().list().await }), |_, b| b.keys().local().len() == 1),
];

#[tokio::test(start_paused = true)]
async fn each_call_can_be_dropped_at_each_wait() {
    for (name, make, has_effect) in CASES {
        for nth in 1.. {
            println!("{name}, dropped at wait {nth}");
            let network = Memory::seeded(nth as u64);
            network.isolate(address(9));
            let prepared = |host| {
                changed(config(&network, host), |config| {
                    config.gossip.keys = vec![Key::new(&[1; 16]).unwrap()];
                    config.tags.insert("old".into(), "1".into());
                })
            };
            let (a, b) = (start(prepared(1)).await, start(prepared(2)).await);
            a.values().put("old", "1").await.unwrap();
            b.join(["10.0.0.1"]).await.unwrap();
            until(|| {
                b.values().get("old").is_ok_and(|value| value.is_some()) && a.values().get("old").is_ok()
            })
            .await;
            echo(&b, Duration::from_millis(10));

            if !drop_at_wait(nth, make(&a)).await {
                assert!(nth > 1, "{name} never waits");
                break;
            }

            until(|| has_effect(&a, &b)).await;
            if a.state() == NodeState::Alive {
                let next_calls = async {
                    a.join(["10.0.0.2"]).await.unwrap();
                    a.keys().install([1; 16]).await.unwrap().check().unwrap();
                    a.request("n2", "", LIMIT).await.unwrap();
                };
                timeout(Duration::from_secs(2), next_calls)
                    .await
                    .expect("nothing of the dropped call is in the way");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn dropped_force_leave_takes_effect_on_all_members() {
    for expected in [Some(Status::Left), None] {
        for nth in 1.. {
            let [a, b, gone] = cluster(&Memory::new()).await;
            gone.shutdown().await;
            until(|| [&a, &b].map(|node| status(node, "n3")) == [Some(Status::Failed); 2]).await;

            let removal = if expected.is_some() {
                call(a.force_leave("n3"))
            } else {
                call(a.force_leave_and_prune("n3"))
            };
            if !drop_at_wait(nth, removal).await {
                assert!(nth > 1);
                break;
            }
            until(|| status(&b, "n3") == expected).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn dropped_start_frees_the_address() {
    let network = Memory::new();
    let [_seed] = cluster(&network).await;
    let joining = || changed(config(&network, 2), |config| config.join.start = vec!["10.0.0.1".into()]);

    for is_serf in [true, false] {
        for nth in 1.. {
            let starting = if is_serf {
                call(Serf::start(joining()))
            } else {
                call(Membership::start(joining().into()))
            };
            let was_dropped = drop_at_wait(nth, starting).await;

            sleep(Duration::from_millis(1)).await;
            start(config(&network, 2)).await.shutdown().await;
            if !was_dropped {
                break;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn dropped_responses_arrive() {
    let [a, b] = cluster(&Memory::new()).await;
    let (mut requests, mut events) = (b.incoming_requests(), b.subscribe());

    let respond = async { drop_at_wait(1, call(requests.recv().await.unwrap().respond("yes"))).await };
    assert_eq!(tokio::join!(a.request("n2", "", LIMIT), respond), (Ok(b"yes".to_vec()), true));

    let mut replies = a.query(Query::new("q").to_nodes(["n2"])).await.unwrap();
    let Some(Event::Query(query)) = within(events.recv()).await else { panic!("no query") };
    assert!(drop_at_wait(1, call(query.respond("yes"))).await);
    assert!(replies.next().await.is_some());
}

#[tokio::test(start_paused = true)]
async fn dropped_calls_of_a_membership_take_effect() {
    let network = Memory::new();
    let (a, _) = Membership::start(config(&network, 1).into()).await.unwrap();
    let (b, _) = Membership::start(config(&network, 2).into()).await.unwrap();
    b.join(["10.0.0.1"]).await.unwrap();

    assert!(drop_at_wait(1, call(a.update_meta("new", LIMIT))).await);
    until(|| b.members().iter().any(|member| *member.meta == *b"new")).await;
    assert!(drop_at_wait(1, call(a.leave(LIMIT))).await);
    until(|| b.members().len() == 1).await;
    assert!(drop_at_wait(1, call(a.shutdown())).await);
    within(a.closed()).await;
}

#[cfg(feature = "services")]
#[tokio::test(start_paused = true)]
async fn dropped_announcement_leaves_no_service_and_dropped_reports_count() {
    use serfdom::services::Service;

    let [a, b] = cluster(&Memory::new()).await;
    let (services, watch) = (a.services(), b.services().watch("api"));
    let has = |count| {
        until({
            let watch = watch.clone();
            move || watch.latest().is_some_and(|all| all.len() == count)
        })
    };
    for nth in 1.. {
        if !drop_at_wait(nth, call(services.announce(Service::new("api", 80)))).await {
            break;
        }
        sleep(Duration::from_secs(2)).await;
        has(0).await;
    }

    let api = services.announce(Service::new("api", 80)).await.unwrap();
    has(1).await;
    assert!(drop_at_wait(1, call(api.fail("down"))).await);
    has(0).await;
    assert!(drop_at_wait(1, call(api.pass())).await);
    has(1).await;
}

#[tokio::test(start_paused = true)]
async fn open_request_finishes_during_a_leave() {
    for millis in [300, 3000] {
        let [a, b] = cluster(&Memory::new()).await;
        echo(&b, Duration::from_millis(millis));

        let leave = async {
            sleep(Duration::from_millis(100)).await;
            b.leave().await.unwrap();
            b.shutdown().await;
        };
        assert_eq!(tokio::join!(a.request("n2", "x", LIMIT), leave).0, Ok(b"x".to_vec()));
    }
}

#[tokio::test(start_paused = true)]
async fn unanswered_request_delays_a_leave_only_for_the_broadcast_timeout() {
    let [a, b] = cluster(&Memory::new()).await;
    let _unread = b.incoming_requests();

    let leave = async {
        sleep(Duration::from_millis(100)).await;
        timeout(Duration::from_secs(8), b.leave()).await
    };
    let (response, left) = tokio::join!(a.request("n2", "x", LIMIT), leave);
    assert_eq!(left, Ok(Ok(())));
    assert_eq!(response, Err(Error::Failed(Failure::Request(RequestError::NoMember("n2".into())))));
}

#[tokio::test(start_paused = true)]
async fn stuck_member_leaves_requests_for_the_others_and_a_drop_frees_its_own() {
    let network = Memory::new();
    let [a, stuck, healthy] = cluster(&network).await;
    echo(&stuck, Duration::ZERO);
    echo(&healthy, Duration::ZERO);
    network.cut(address(1), address(2));
    let send = |to: &'static str, count| -> JoinSet<_> {
        (0..count).map(|_| a.clone()).map(|a| async move { a.request(to, "", LIMIT).await }).collect()
    };

    let mut waiting = send("n2", 4200);
    assert_eq!(
        waiting.join_next().await.unwrap().unwrap(),
        Err(Error::Failed(Failure::Request(RequestError::TooManyRequests)))
    );
    assert!(send("n3", 500).join_all().await.iter().all(Result::is_ok));

    waiting.shutdown().await;
    let again = send("n2", 100);
    sleep(Duration::from_millis(10)).await;
    network.heal_all();
    assert!(again.join_all().await.iter().all(Result::is_ok));
}

#[tokio::test(start_paused = true)]
async fn dropped_shutdown_of_a_cut_off_node_completes() {
    let network = Memory::new();
    let [a, _b] = cluster(&network).await;
    within(a.caught_up()).await.unwrap();
    network.isolate(address(1));
    a.values().put("new", "1").await.unwrap();

    timeout(Duration::from_secs(1), a.shutdown()).await.expect_err("it tries to hand the value over");
    within(a.closed()).await;
}

#[tokio::test(start_paused = true)]
async fn dropped_joins_do_not_delay_the_next() {
    let network = Memory::new();
    let (a, _b) = (start(config(&network, 1)).await, start(config(&network, 2)).await);
    network.isolate(address(9));
    let silent = || timeout(Duration::from_millis(100), a.join(["10.0.0.9"]));
    assert!(matches!(tokio::join!(silent(), silent(), silent()), (Err(_), Err(_), Err(_))));

    timeout(Duration::from_millis(100), a.join(["10.0.0.2"])).await.unwrap().unwrap();
}
