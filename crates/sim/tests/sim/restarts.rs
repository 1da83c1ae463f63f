//! Restarts with a pause and a resumption. All times are simulated.

use std::time::Duration;

use serfdom_proto::serf::state::{Stored, Write};
use serfdom_proto::serf::{Command, Config, Event, MemberEventKind, Node, Readiness, Status};
use serfdom_sim::{Link, NodeIndex, Sim};

const SECOND: Duration = Duration::from_secs(1);
const STEP: Duration = Duration::from_millis(50);
const PAUSE: Duration = Duration::from_secs(15);

/// A cluster at rest, in which the observers have reached the stream ports of their members.
fn cluster(seed: u64, nodes: usize, config: &Config) -> Sim {
    let mut sim = Sim::converged(seed, nodes, config, Link::lan()).unwrap();
    sim.run(10 * SECOND);
    sim
}

fn in_each_size(sizes: &[usize], test: impl Fn(Sim)) {
    for nodes in sizes {
        (0..4).for_each(|seed| test(cluster(seed, *nodes, &Sim::lan(0))));
    }
}

fn announce(sim: &mut Sim, at: NodeIndex, duration: Duration) {
    sim.command(at, |id| Command::Pause { id, duration });
    sim.run(4 * STEP);
}

fn node(sim: &Sim, at: NodeIndex) -> &Node {
    sim.node(at).unwrap()
}

/// The number of other nodes that send requests to node 0.
fn users(sim: &Sim) -> usize {
    (1..sim.node_count())
        .filter(|at| sim.status(*at, 0) == Status::Alive && !sim.is_unreachable(*at, 0))
        .count()
}

/// Runs for a time, and returns the events for which a handler would run, each with its node.
fn handled(sim: &mut Sim, time: Duration) -> Vec<(NodeIndex, String)> {
    let until = sim.now() + time;
    let text = |event| match event {
        Event::Member(event) => Some(format!("{} {}", event.kind, event.members[0].name)),
        Event::User(event) => Some(event.name.to_string()),
        _ => None,
    };
    std::iter::from_fn(|| sim.advance(until)).filter_map(|(at, event)| Some((at, text(event)?))).collect()
}

fn fire(sim: &mut Sim, at: NodeIndex, name: &str) {
    sim.command(at, |id| Command::UserEvent { id, name: name.into(), payload: Vec::new(), coalesce: false });
}

#[test]
fn paused_node_stays_in_service_and_causes_no_event() {
    in_each_size(&[2, 3, 8, 60], |mut sim| {
        announce(&mut sim, 0, PAUSE);
        sim.suspend(0);
        for _ in 0..100 {
            assert_eq!(handled(&mut sim, 2 * STEP), []);
            assert_eq!(users(&sim), sim.node_count() - 1);
        }

        sim.start_with(0, |config| config.agent_version = "9.9.9".into()).unwrap();
        assert_eq!(node(&sim, 0).member_count(), sim.node_count());
        assert_eq!(node(&sim, 0).readiness(sim.now()), Readiness::HasState);
        assert_eq!(handled(&mut sim, 40 * SECOND), []);

        let member = node(&sim, 1).member(sim.name(0).as_bytes()).unwrap();
        assert_eq!(member.agent_version().as_deref(), Some("9.9.9"));
    });
}

#[test]
fn node_that_returns_first_respects_the_pause_of_another() {
    in_each_size(&[3, 8], |mut sim| {
        for at in [0, 1] {
            announce(&mut sim, at, PAUSE);
        }
        sim.suspend(0);
        sim.suspend(1);
        sim.start(1).unwrap();

        assert_eq!(handled(&mut sim, 13 * SECOND), []);
        assert_eq!(users(&sim), sim.node_count() - 1);
    });
}

#[test]
fn power_loss_during_a_pause_is_out_of_service_within_two_seconds() {
    in_each_size(&[3, 8, 60], |mut sim| {
        announce(&mut sim, 0, PAUSE);
        sim.suspend(0);
        sim.run(3 * SECOND + Duration::from_millis(sim.digest() % 1000));
        sim.power_off(0);

        assert!(sim.until(2 * SECOND, STEP, |sim| users(sim) == 0));
        assert!(sim.until(10 * SECOND, STEP, |sim| sim.status(1, 0) == Status::Failed));
    });
}

#[test]
fn only_peer_ends_a_pause_when_the_host_is_silent() {
    in_each_size(&[2], |mut sim| {
        announce(&mut sim, 0, 30 * SECOND);
        sim.power_off(0);
        assert!(sim.until(8 * SECOND, STEP, |sim| sim.status(1, 0) == Status::Failed));
    });
}

#[test]
fn node_that_does_not_return_fails_after_its_pause_or_the_bound() {
    for (announced, bound) in [(PAUSE, PAUSE), (Duration::from_secs(86_400), 30 * SECOND)] {
        in_each_size(&[2, 8], |mut sim| {
            announce(&mut sim, 0, announced);
            sim.kill(0);
            sim.run(bound - SECOND);
            assert_eq!(users(&sim), sim.node_count() - 1);

            let has_failed = |sim: &Sim| (1..sim.node_count()).all(|at| sim.status(at, 0) == Status::Failed);
            assert!(sim.until(3 * SECOND, STEP, has_failed));
        });
    }
}

#[test]
fn replayed_announcement_extends_no_pause() {
    let mut sim = cluster(1, 5, &Sim::lan(0));
    sim.record();
    announce(&mut sim, 0, PAUSE);
    let recorded = sim.recorded()[0].to_vec();
    assert!(recorded.iter().any(|message| format!("{message:?}").contains("80, 97, 117, 115, 101")));
    sim.kill(0);

    for _ in 0..17 {
        for at in 1..5 {
            recorded.iter().for_each(|message| sim.inject(at, message.clone()));
        }
        sim.run(SECOND);
    }
    assert_eq!(users(&sim), 0);
}

#[test]
fn crash_after_a_restart_is_detected_at_once() {
    in_each_size(&[8], |mut sim| {
        announce(&mut sim, 0, PAUSE);
        sim.suspend(0);
        sim.start(0).unwrap();
        sim.run(SECOND);

        sim.kill(0);
        assert!(sim.until(2 * SECOND, STEP, |sim| users(sim) == 0));
    });
}

#[test]
fn crash_right_after_a_restart_of_all_nodes_fails_within_two_seconds() {
    in_each_size(&[2, 3, 5], |mut sim| {
        for at in 0..sim.node_count() {
            sim.command(at, |id| Command::Pause { id, duration: PAUSE });
            sim.run(STEP / 5);
            sim.suspend(at);
            sim.start(at).unwrap();
            sim.run(STEP / 5);
        }

        sim.kill(0);

        assert!(sim.until(2 * SECOND, STEP, |sim| sim.status(1, 0) == Status::Failed));
    });
}

#[test]
fn events_around_a_restart_are_reported_once() {
    let mut sim = cluster(1, 4, &Sim::lan(0));
    fire(&mut sim, 1, "before");
    let mut events = handled(&mut sim, SECOND);

    sim.command(0, |id| Command::Pause { id, duration: PAUSE });
    fire(&mut sim, 1, "announced");
    sim.kill(3);
    events.extend(handled(&mut sim, 3 * SECOND));
    sim.suspend(0);
    fire(&mut sim, 1, "paused");
    events.extend(handled(&mut sim, 5 * SECOND));
    sim.start(0).unwrap();
    events.extend(handled(&mut sim, 60 * SECOND));

    let own: Vec<_> = events.iter().filter(|(at, _)| *at == 0).map(|(_, text)| text.as_str()).collect();
    assert_eq!(own, ["before", "announced", "member-failed n0003", "paused"]);
}

#[test]
fn successor_has_the_conditions_states_and_values() {
    for (had_disk, has_disk) in [(false, false), (false, true), (true, true)] {
        let config = Config { stored_state: had_disk.then(Stored::default), ..Sim::lan(0) };
        let mut sim = cluster(1, 5, &config);
        let state = Write::member_state_parts([(7, "web".to_owned(), Some(b"80".to_vec()))]);
        for write in [Write::put("a", "1"), Write::put("a", "2"), state] {
            sim.command(1, |id| Command::Write { id, write });
            sim.run(SECOND);
        }
        sim.command(3, |id| Command::Leave { id });
        sim.run(5 * SECOND);
        sim.power_off(4);
        sim.run(2 * SECOND);
        assert!(sim.is_unreachable(0, 4));

        let view = |node: &Node| {
            let versions: Vec<_> = node.value_versions("a").cloned().collect();
            // The mark in a member's tags says whether it has a disk.
            let conditions: Vec<_> = node
                .conditions()
                .into_iter()
                .map(|(member, condition)| (member.name, member.status, condition))
                .collect();
            let states: Vec<_> = node
                .member_states()
                .unwrap()
                .into_iter()
                .map(|(member, state)| (member.name, state))
                .collect();
            (conditions, states, node.value("a").unwrap().cloned(), versions)
        };
        announce(&mut sim, 0, PAUSE);
        let before = view(node(&sim, 0));
        sim.suspend(0);
        sim.start_with(0, |config| config.stored_state = has_disk.then(Stored::default)).unwrap();

        assert_eq!(view(node(&sim, 0)), before);
        assert!(!node(&sim, 0).awaits_values());
        sim.run(SECOND);
        assert_eq!(sim.state_disk(0).content().values.is_empty(), !has_disk);
    }
}

#[test]
fn new_tags_are_an_update_on_each_node() {
    let mut sim = cluster(1, 3, &Sim::lan(0));
    announce(&mut sim, 0, PAUSE);
    sim.suspend(0);
    sim.start_with(0, |config| config.tags = [("role".into(), "web".into())].into()).unwrap();

    let mut events = handled(&mut sim, 5 * SECOND);
    events.sort();
    assert_eq!(events, [0, 1, 2].map(|at| (at, format!("{} n0000", MemberEventKind::Update))));
}

#[test]
fn resumption_of_another_node_is_ignored() {
    let mut sim = cluster(1, 3, &Sim::lan(0));
    announce(&mut sim, 0, PAUSE);
    sim.suspend(0);
    sim.start_with(0, |config| config.gossip.name = "other".into()).unwrap();

    assert_eq!(node(&sim, 0).member_count(), 1);
}

#[test]
fn peers_never_see_a_restarted_node_without_its_state() {
    let config = Config { first_member_state: Some(vec![(0, "web".into(), b"80".to_vec())]), ..Sim::lan(0) };
    let mut sim = cluster(1, 3, &config);
    sim.kill(0);
    sim.start(0).unwrap();
    sim.join(0, 1);

    let until = sim.now() + 5 * SECOND;
    while sim.step(until) {
        assert_eq!(node(&sim, 1).last_member_state(b"n0000").text("web"), Some("80"));
    }
}
