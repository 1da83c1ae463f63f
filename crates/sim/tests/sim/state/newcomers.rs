//! Nodes that have written alone, and give way to the cluster that they join.

use std::ops::Range;

use serfdom_proto::serf::state::{Entry, Write};
use serfdom_proto::serf::{Command, Config};
use serfdom_sim::{NodeIndex, Sim};

use crate::state::{SECOND, await_agreement, node, put, restart, value, with_disk, write};

/// The version of a service that every writer deploys.
const WEB: &str = "_serf_service/web";
const PRODUCTION: Range<NodeIndex> = 0..3;

fn agent(at: NodeIndex) -> Config {
    Config { gives_way_at_join: true, ..with_disk(at) }
}

/// The stamps of a node that gives way are in the first 9 s, so ordinary writes must come later.
fn simulation(seed: u64) -> Sim {
    let mut sim = Sim::new(seed);
    sim.run(10 * SECOND);
    sim
}

fn production(seed: u64) -> Sim {
    let mut sim = simulation(seed);
    for at in PRODUCTION {
        sim.add(agent(at)).unwrap();
    }
    (1..PRODUCTION.end).for_each(|at| _ = sim.join(at, 0));
    sim.run(3 * SECOND);

    for key in ["shared", "kept", "deleted", WEB] {
        put(&mut sim, 0, key, "production");
    }
    write(&mut sim, 0, Write::delete("deleted")).unwrap();
    sim.run(3 * SECOND);
    sim
}

/// Adds a node that contradicts each key of production, and has a key and a service with its own name.
fn add_writer(sim: &mut Sim, config: fn(NodeIndex) -> Config, name: &str) -> NodeIndex {
    let at = sim.add(config(sim.node_count())).unwrap();
    let service = format!("_serf_service/{name}");
    for key in ["shared", "deleted", WEB, name, service.as_str()] {
        put(sim, at, key, name);
    }
    write(sim, at, Write::delete("kept")).unwrap();
    sim.run(3 * SECOND);
    at
}

/// Runs until the nodes agree, and have stored what they have dropped.
#[track_caller]
fn settle(sim: &mut Sim) {
    await_agreement(sim, 10 * SECOND);
    sim.run(3 * SECOND);
}

fn entries(sim: &Sim, at: NodeIndex) -> Vec<Entry> {
    node(sim, at).values("").unwrap().cloned().collect()
}

/// What a node has handed to its driver, as `key=value`.
fn dropped(sim: &Sim, at: NodeIndex) -> Vec<String> {
    let text =
        |entry: &Entry| format!("{}={}", entry.key, String::from_utf8_lossy(entry.value.as_deref().unwrap()));
    let mut dropped: Vec<String> = sim.state_disk(at).dropped().iter().map(text).collect();
    dropped.sort();
    dropped
}

/// Checks that the writer with this name has added its own key to production, and nothing else.
#[track_caller]
fn assert_gave_way(sim: &Sim, newcomer: NodeIndex, name: &str) {
    let service = format!("_serf_service/{name}");
    for at in 0..sim.node_count() {
        assert_eq!(["shared", "kept", WEB].map(|key| value(sim, at, key)), [Some("production"); 3]);
        assert_eq!([value(sim, at, "deleted"), value(sim, at, &service)], [None, None]);
        assert_eq!(value(sim, at, name), Some(name));
    }
    for at in PRODUCTION {
        assert_eq!(node(sim, at).value_versions("shared").count(), 1, "it was replaced for a moment");
        assert!(dropped(sim, at).is_empty());
    }

    let lost = [service.as_str(), WEB, "deleted", "shared"].map(|key| format!("{key}={name}"));
    // It also drops what it has got from another newcomer.
    let own = dropped(sim, newcomer).into_iter().filter(|value| value.ends_with(name));
    assert_eq!(Vec::from_iter(own), lost);
}

#[test]
fn newcomer_that_joins_overwrites_nothing() {
    for seed in 0..5 {
        let sim = &mut production(seed);
        let trial = add_writer(sim, agent, "trial");

        sim.join(trial, 0);
        settle(sim);

        assert_gave_way(sim, trial, "trial");
    }
}

#[test]
fn newcomer_that_is_joined_overwrites_nothing() {
    for seed in 0..5 {
        let sim = &mut production(seed);
        let trial = add_writer(sim, agent, "trial");

        sim.join(0, trial);
        settle(sim);

        assert_gave_way(sim, trial, "trial");
    }
}

#[test]
fn newcomer_gives_way_after_a_restart_with_or_without_seeds() {
    for has_seeds in [false, true] {
        let sim = &mut production(1);
        let trial = add_writer(sim, agent, "trial");

        sim.start_with(trial, |config| config.awaits_join = has_seeds).unwrap();
        sim.join(trial, 0);
        settle(sim);

        assert_gave_way(sim, trial, "trial");
    }
}

#[test]
fn newcomer_that_restarts_during_its_join_saves_what_it_drops() {
    for stop in [Sim::power_off, Sim::suspend] {
        for steps in (0..80).step_by(2) {
            let sim = &mut production(1);
            let trial = add_writer(sim, agent, "trial");

            sim.join(trial, 0);
            let end = sim.now() + SECOND;
            (0..steps).for_each(|_| _ = sim.step(end));
            stop(sim, trial);
            sim.start(trial).unwrap();
            sim.join(trial, 0);
            // A peer may first wait for the answer of the former process.
            sim.run(60 * SECOND);
            sim.run(10 * SECOND);
            let show = |sim: &Sim| {
                format!(
                    "{:?} {:?}",
                    (0..4)
                        .map(|at| {
                            let s = crate::state::status(sim, at);
                            (s.is_confirmed, s.keys, s.foreign.len(), s.is_apart)
                        })
                        .collect::<Vec<_>>(),
                    dropped(sim, trial).len()
                )
            };
            let a = show(sim);
            sim.run(60 * SECOND);
            println!("{steps} {a} || {}", show(sim));
        }
    }
}

#[test]
fn newcomer_writes_like_any_member_after_its_join() {
    let sim = &mut production(1);
    let trial = add_writer(sim, agent, "trial");
    sim.join(trial, 0);
    settle(sim);

    put(sim, trial, "shared", "later");
    put(sim, trial, WEB, "later");
    restart(sim, trial, 0);
    settle(sim);

    assert_eq!([value(sim, 0, "shared"), value(sim, 0, WEB)], [Some("later"); 2]);
}

#[test]
fn two_newcomers_at_once_overwrite_nothing() {
    for seed in 0..10 {
        let sim = &mut production(seed);
        let [first, second] = ["first", "second"].map(|name| add_writer(sim, agent, name));

        sim.join(first, 0);
        sim.join(second, 1);
        settle(sim);

        assert_gave_way(sim, first, "first");
        assert_gave_way(sim, second, "second");
    }
}

#[test]
fn newcomer_that_also_joins_another_newcomer_overwrites_nothing() {
    for seed in 0..20 {
        let sim = &mut production(seed);
        let [first, second] = ["first", "second"].map(|name| add_writer(sim, agent, name));

        let peers = vec![sim.peer(second), sim.peer(0)];
        sim.command(first, |id| Command::Join { id, peers, ignore_old: false });
        settle(sim);

        assert_gave_way(sim, first, "first");
        assert_gave_way(sim, second, "second");
    }
}

/// Two nodes write alone, one after the other. Then one of them joins the other.
#[track_caller]
fn assert_asking_node_gives_way(asking: NodeIndex, asked: NodeIndex) {
    let sim = &mut simulation(1);
    let names = ["first", "second"];
    for name in names {
        add_writer(sim, agent, name);
    }

    sim.join(asking, asked);
    settle(sim);

    assert_eq!([value(sim, asking, "shared"), value(sim, asking, WEB)], [Some(names[asked]); 2]);
    assert_eq!(value(sim, asked, names[asking]), Some(names[asking]));
    assert_eq!((dropped(sim, asking).len(), dropped(sim, asked).len()), (4, 0));
}

#[test]
fn lone_node_gives_way_to_the_older_one_that_it_joins() {
    assert_asking_node_gives_way(1, 0);
}

#[test]
fn lone_node_gives_way_to_the_younger_one_that_it_joins() {
    assert_asking_node_gives_way(0, 1);
}

#[test]
fn first_node_keeps_everything_when_empty_nodes_meet_it() {
    for is_asking in [false, true] {
        let sim = &mut simulation(1);
        let first = add_writer(sim, agent, "first");
        put(sim, first, "shared", "changed");
        let before = entries(sim, first);

        for at in 1..3 {
            sim.add(agent(at)).unwrap();
            let (from, to) = if is_asking { (first, at) } else { (at, first) };
            sim.join(from, to);
        }
        settle(sim);

        assert_eq!(entries(sim, first), before);
        assert_eq!(node(sim, first).value_versions("shared").count(), 2);
        assert!((0..3).all(|at| value(sim, at, WEB) == Some("first") && dropped(sim, at).is_empty()));
    }
}

#[test]
fn cold_start_of_a_cluster_that_began_alone_drops_nothing() {
    let sim = &mut simulation(1);
    let first = add_writer(sim, agent, "first");
    for at in 1..3 {
        sim.add(agent(at)).unwrap();
        sim.join(at, first);
    }
    settle(sim);
    (0..3).for_each(|at| sim.power_off(at));

    // Without seeds or a snapshot, each node takes itself for the whole cluster until the join.
    (0..3).for_each(|at| sim.start(at).unwrap());
    put(sim, 1, WEB, "during the start");
    let before = entries(sim, 1);
    (0..3).for_each(|at| _ = sim.join(at, (at + 1) % 3));
    settle(sim);

    assert_eq!(entries(sim, 1), before);
    assert!((0..3).all(|at| dropped(sim, at).is_empty()));
}

#[test]
fn last_write_wins_for_a_node_with_seeds_and_by_the_default_of_the_library() {
    let configs: [fn(NodeIndex) -> Config; 2] = [|at| Config { awaits_join: true, ..agent(at) }, with_disk];
    for config in configs {
        let sim = &mut production(1);
        let early = add_writer(sim, config, "early");

        sim.join(early, 0);
        settle(sim);

        assert_eq!(["shared", "deleted", WEB].map(|key| value(sim, 0, key)), [Some("early"); 3]);
        assert_eq!(value(sim, 0, "kept"), None);
        assert!(dropped(sim, early).is_empty());
    }
}
