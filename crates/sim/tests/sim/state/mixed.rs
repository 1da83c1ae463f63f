//! Clusters with members that take no part, and clusters that use no state.

use std::time::Duration;

use serfdom_proto::serf::state::{StateError, Write};
use serfdom_proto::serf::{Command, Config, Status};
use serfdom_sim::Sim;

use crate::state::{
    SECOND, await_agreement, cluster, formed, newcomer, node, put, register, registered, unmarked, value,
    write,
};

fn state_messages(sim: &Sim) -> u64 {
    sim.nodes().map(|node| node.stats().state_messages).sum()
}

#[test]
fn nodes_that_join_through_unmarked_members_find_each_other() {
    let sim = &mut formed(20, &unmarked(0));
    let first = sim.add(newcomer(20)).unwrap();
    sim.join(first, 0);
    await_agreement(sim, SECOND);
    put(sim, first, "early", "v");
    register(sim, first, "k", "v");
    sim.run(5 * SECOND);

    let second = sim.add(newcomer(21)).unwrap();
    sim.join(second, 1);
    await_agreement(sim, SECOND);
    assert_eq!(
        (value(sim, second, "early"), registered(sim, second, first, "k").as_deref()),
        (Some("v"), Some("v"))
    );

    write(sim, second, Write::put("large", vec![0; 5000]).with_copies(2)).unwrap();
    sim.network.cuts.insert((first, second));
    put(sim, first, "lost", "v");
    sim.run(SECOND / 2);
    sim.network.heal();
    await_agreement(sim, 3 * SECOND);

    sim.run(60 * SECOND);
    assert!((0..20).all(|at| node(sim, at).stats().state_messages == 0));
}

#[test]
fn unmarked_member_that_takes_over_a_name_has_no_state_and_receives_none() {
    for pause in [Duration::ZERO, 60 * SECOND] {
        let sim = &mut cluster(4);
        register(sim, 3, "k", "v");
        put(sim, 0, "k", "before");
        sim.run(SECOND);
        sim.kill(3);
        sim.run(pause);

        sim.start_with(3, |config| config.protocol_version = 2).unwrap();
        sim.join(3, 0);
        sim.run(SECOND);
        assert_eq!((sim.status(1, 3), registered(sim, 1, 3, "k")), (Status::Alive, None));

        let before = node(sim, 3).stats().state_messages;
        put(sim, 0, "k", "after");
        sim.run(30 * SECOND);
        assert_eq!((node(sim, 3).stats().state_messages, node(sim, 1).gauges().member_states), (before, 0));
    }
}

#[test]
fn node_without_room_for_the_mark_reports_that_and_catches_up_later() {
    let sim = &mut cluster(3);
    let tags = [("k".to_owned(), "v".repeat(504))].into();
    sim.command(0, |id| Command::SetTags { id, tags });
    sim.run(SECOND);
    assert_eq!(node(sim, 0).value("k"), Err(StateError::Unmarked));
    assert_eq!(write(sim, 0, Write::put("k", "v")), Err(StateError::Unmarked));
    put(sim, 1, "k", "v");
    sim.run(SECOND);

    sim.command(0, |id| Command::SetTags { id, tags: [].into() });
    await_agreement(sim, 3 * SECOND);
}

#[test]
fn unused_state_costs_no_datagram_and_no_wake_up() {
    // Without observers, the mark for state is the only difference.
    let [without, with] = [unmarked(0), Sim::lan(0)].map(|mut config: Config| {
        config.gossip.observers = 0;
        let sim = &mut formed(10, &config);
        sim.run(120 * SECOND);
        assert_eq!(state_messages(sim), 0);
        (sim.traffic.datagrams, sim.traffic.steps)
    });
    assert_eq!(with, without);
}

#[test]
fn cluster_without_state_asks_for_it_only_at_a_join() {
    let sim = &mut cluster(10);
    sim.add(newcomer(10)).unwrap();
    sim.join(10, 0);
    await_agreement(sim, SECOND);

    let after_join = state_messages(sim);
    sim.run(120 * SECOND);
    assert!(after_join <= 6 && state_messages(sim) == after_join, "{after_join}");
}

#[test]
fn state_at_rest_costs_no_datagram() {
    let [without, with] = [false, true].map(|has_state| {
        let sim = &mut cluster(10);
        if has_state {
            put(sim, 0, "k", "v");
            register(sim, 1, "k", "v");
        }
        sim.run(10 * SECOND);

        let before = sim.traffic.datagrams;
        sim.run(60 * SECOND);
        sim.traffic.datagrams - before
    });
    assert!(with <= without + without / 100, "{with}, {without}");
}
