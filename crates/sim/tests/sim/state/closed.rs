//! Closed nodes, which exchange no values.

use serfdom_proto::serf::state::{Decision, StateError, Write};
use serfdom_proto::serf::{Command, Config, Readiness};
use serfdom_sim::{NodeIndex, Sim};

use crate::state::{
    MS, SECOND, cluster_with_disks, decide, mixed_cluster, newcomer, node, put, register, registered,
    restart, status, value, with_data_dir, with_disk, write,
};

fn closed(at: NodeIndex) -> Config {
    Config { exchanges_values: false, ..with_disk(at) }
}

#[test]
fn closed_node_is_ready_without_values_and_refuses_writes() {
    let sim = &mut mixed_cluster(&[with_disk, with_disk, closed]);
    put(sim, 0, "k", "v");
    sim.run(60 * SECOND);

    assert_eq!(node(sim, 2).readiness(sim.now()), Readiness::HasState);
    assert!(status(sim, 2).is_off && !node(sim, 2).awaits_values());
    assert_eq!(node(sim, 2).value("k"), Err(StateError::ValuesOff));
    assert!(status(sim, 2).lacks_withheld_values);
    assert_eq!((status(sim, 2).keys, sim.state_disk(2).entry("k")), (0, None));

    for change in [Write::put("k", "other"), Write::delete("k"), Write::delete_prefix(""), Write::flush()] {
        assert_eq!(write(sim, 2, change), Err(StateError::ValuesOff));
    }
}

#[test]
fn closed_node_exchanges_member_states() {
    let sim = &mut mixed_cluster(&[with_disk, closed]);
    register(sim, 0, "k", "open");
    register(sim, 1, "k", "closed");
    sim.run(3 * SECOND);

    assert_eq!(registered(sim, 1, 0, "k").as_deref(), Some("open"));
    assert_eq!(registered(sim, 0, 1, "k").as_deref(), Some("closed"));
}

#[test]
fn old_copy_stays_readable_as_possibly_stale_and_takes_no_change() {
    let sim = &mut cluster_with_disks(3);
    put(sim, 0, "k", "old");
    sim.run(3 * SECOND);

    sim.start_with(2, |config| config.exchanges_values = false).unwrap();
    sim.join(2, 0);
    put(sim, 0, "k", "new");
    put(sim, 0, "other", "v");
    sim.run(60 * SECOND);

    assert_eq!([value(sim, 2, "k"), value(sim, 2, "other")], [Some("old"), None]);
    assert!(status(sim, 2).is_possibly_stale && !status(sim, 2).is_confirmed);
    assert_eq!(node(sim, 2).readiness(sim.now()), Readiness::HasState);
    assert_eq!(value(sim, 1, "k"), Some("new"));
}

#[test]
fn only_an_open_node_sends_its_copy() {
    for is_open in [false, true] {
        let sim = &mut mixed_cluster(&[with_disk]);
        put(sim, 0, "k", "secret");
        sim.start_with(0, |config| config.exchanges_values = is_open).unwrap();

        let stranger = sim.add(newcomer(1)).unwrap();
        sim.join(stranger, 0);
        sim.run(60 * SECOND);

        assert_eq!(value(sim, 0, "k"), Some("secret"));
        assert_eq!(status(sim, stranger).keys, usize::from(is_open));
    }
}

#[test]
fn empty_node_waits_for_the_values_of_closed_ones_but_only_if_they_have_some() {
    for has_values in [false, true] {
        let sim = &mut cluster_with_disks(2);
        if has_values {
            put(sim, 0, "k", "v");
        }
        sim.run(3 * SECOND);
        (0..2).for_each(|at| sim.start_with(at, |config| config.exchanges_values = false).unwrap());
        sim.join(1, 0);

        let new = sim.add(Config { awaits_join: true, ..with_disk(2) }).unwrap();
        sim.join(new, 0);
        sim.run(60 * SECOND);
        assert_eq!(status(sim, new).is_confirmed, !has_values);
        assert_eq!(write(sim, new, Write::put("other", "v").with_disks(2)).is_ok(), !has_values);

        sim.start_with(0, |config| config.exchanges_values = true).unwrap();
        sim.join(0, new);
        sim.run(60 * SECOND);
        assert_eq!(value(sim, new, "k"), has_values.then_some("v"));
    }
}

#[test]
fn several_empty_nodes_wait_for_the_values_of_a_closed_one_and_accept_only_once_it_is_down() {
    let sim = &mut cluster_with_disks(1);
    put(sim, 0, "k", "v");
    sim.start_with(0, |config| config.exchanges_values = false).unwrap();

    for at in 1..=6 {
        sim.add(Config { awaits_join: true, ..with_disk(at) }).unwrap();
        sim.join(at, at - 1);
        sim.run(5 * SECOND);
    }
    for at in 1..=6 {
        assert_eq!(node(sim, at).value("k"), Err(StateError::NotCaughtUp), "{at}");
    }
    let change = || Write::put("k", "other");
    for change in [change(), change().with_copies(2), change().with_disks(2)] {
        assert_eq!(write(sim, 1, change), Err(StateError::Withheld));
    }
    assert_eq!(decide(sim, 1, Decision::Accept), Err(StateError::Withheld));

    sim.kill(0);
    sim.run(60 * SECOND);
    assert_eq!(decide(sim, 1, Decision::Accept), Ok(()));
    assert!(sim.until(10 * SECOND, SECOND, |sim| status(sim, 1).is_confirmed));
}

#[test]
fn closed_node_without_values_still_waits_for_them_after_a_handover_has_opened_it() {
    let sim = &mut cluster_with_disks(1);
    put(sim, 0, "k", "v");
    sim.start_with(0, |config| config.exchanges_values = false).unwrap();
    let empty = sim.add(Config { awaits_join: true, ..closed(1) }).unwrap();
    sim.join(empty, 0);
    sim.run(5 * SECOND);

    sim.suspend(empty);
    sim.start_with(empty, |config| config.exchanges_values = true).unwrap();
    sim.run(60 * SECOND);

    assert_eq!(node(sim, empty).value("k"), Err(StateError::NotCaughtUp));
}

/// The node 0 is closed and has a value, which the empty nodes 1 and 2 wait for.
fn closed_holder_and_two_empty_nodes() -> Sim {
    let mut sim = cluster_with_disks(1);
    put(&mut sim, 0, "k", "v");
    sim.start_with(0, |config| config.exchanges_values = false).unwrap();
    for at in 1..=2 {
        sim.add(Config { awaits_join: true, ..with_data_dir(at) }).unwrap();
        sim.join(at, 0);
    }
    sim.run(60 * SECOND);
    sim
}

fn leave(sim: &mut Sim, at: NodeIndex) {
    sim.command(at, |id| Command::Leave { id });
    sim.run(30 * SECOND);
    sim.kill(at);
}

fn run_closed(sim: &mut Sim, at: NodeIndex) {
    sim.start_with(at, |config| config.exchanges_values = false).unwrap();
    sim.run(SECOND);
}

#[test]
fn empty_nodes_still_wait_after_a_restart_while_the_closed_one_with_the_values_is_down() {
    for stop in [Sim::kill, leave, run_closed] {
        let sim = &mut closed_holder_and_two_empty_nodes();
        sim.kill(0);
        (1..=2).for_each(|at| stop(sim, at));

        (1..=2).for_each(|at| sim.start_with(at, |config| config.exchanges_values = true).unwrap());
        sim.join(1, 2);
        sim.run(60 * SECOND);
        for at in 1..=2 {
            assert_eq!(node(sim, at).value("k"), Err(StateError::NotCaughtUp), "{at}");
        }

        assert_eq!(decide(sim, 1, Decision::Accept), Ok(()));
        assert!(sim.until(10 * SECOND, SECOND, |sim| status(sim, 2).is_confirmed));
        assert_eq!(write(sim, 2, Write::put("k", "new").with_disks(2)), Ok(()));
    }
}

#[test]
fn node_that_goes_on_alone_no_longer_waits_for_withheld_values() {
    let sim = &mut closed_holder_and_two_empty_nodes();
    leave(sim, 1);

    sim.start_with(1, |config| config.awaits_join = false).unwrap();
    sim.run(SECOND);

    assert_eq!(write(sim, 1, Write::put("k", "new").with_disks(2)), Ok(()));
}

#[test]
fn wait_for_withheld_values_only_ends_when_they_are_confirmed() {
    let sim = &mut cluster_with_disks(3);
    put(sim, 0, "k", "v");
    sim.run(3 * SECOND);
    (0..3).for_each(|at| sim.start_with(at, |config| config.exchanges_values = false).unwrap());
    let empty = sim.add(Config { awaits_join: true, ..with_disk(3) }).unwrap();
    (1..=3).for_each(|at| _ = sim.join(at, 0));
    sim.run(10 * SECOND);

    // The agent is only ready in these two states, and a rolling restart stops at any other.
    let is_in_between =
        |sim: &Sim| !status(sim, empty).lacks_withheld_values && !status(sim, empty).is_confirmed;
    for at in 0..3 {
        sim.start_with(at, |config| config.exchanges_values = true).unwrap();
        sim.join(at, empty);
        assert!(!sim.until(10 * SECOND, MS, is_in_between), "{at}");
    }
    assert!(status(sim, empty).is_confirmed);
}

#[test]
fn node_that_has_written_alone_waits_for_a_closed_cluster_and_then_gives_way() {
    let sim = &mut cluster_with_disks(2);
    sim.run(10 * SECOND);
    put(sim, 0, "k", "cluster");
    sim.run(3 * SECOND);
    (0..2).for_each(|at| sim.start_with(at, |config| config.exchanges_values = false).unwrap());
    sim.join(1, 0);

    let new = sim.add(Config { gives_way_at_join: true, ..with_disk(2) }).unwrap();
    put(sim, new, "k", "trial");
    put(sim, new, "own", "trial");
    sim.join(new, 0);
    sim.run(60 * SECOND);
    assert!(status(sim, new).lacks_withheld_values && !status(sim, new).is_confirmed);

    for at in 0..2 {
        sim.start_with(at, |config| config.exchanges_values = true).unwrap();
        sim.join(at, new);
        sim.run(10 * SECOND);
    }
    for at in 0..3 {
        assert!(status(sim, at).is_confirmed, "{at}");
        assert_eq!([value(sim, at, "k"), value(sim, at, "own")], [Some("cluster"), Some("trial")], "{at}");
    }
}

#[test]
fn first_node_does_not_wait_for_a_closed_one_that_has_only_written_alone() {
    let sim = &mut cluster_with_disks(1);
    put(sim, 0, "k", "first");
    let other = sim.add(with_disk(1)).unwrap();
    put(sim, other, "k", "trial");
    sim.start_with(other, |config| config.exchanges_values = false).unwrap();

    sim.join(other, 0);
    sim.run(10 * SECOND);

    assert!(status(sim, 0).is_confirmed);
    assert_eq!(write(sim, 0, Write::put("k", "second").with_disks(2)), Ok(()));
}

#[test]
fn empty_copy_of_the_cluster_stays_readable() {
    let sim = &mut cluster_with_disks(2);
    sim.run(3 * SECOND);

    sim.start_with(1, |config| config.exchanges_values = false).unwrap();

    assert_eq!(node(sim, 1).value("k"), Ok(None));
}

#[test]
fn peers_do_not_wait_for_closed_nodes_whether_alive_or_absent() {
    let sim = &mut mixed_cluster(&[with_disk, closed, closed, closed]);
    put(sim, 0, "k", "v");
    (2..4).for_each(|at| sim.kill(at));
    sim.run(60 * SECOND);

    restart(sim, 0, 1);
    assert!(sim.until(10 * SECOND, SECOND, |sim| status(sim, 0).is_confirmed));
    assert_eq!(value(sim, 0, "k"), Some("v"));
}

#[test]
fn peers_count_a_closed_node_neither_as_a_copy_nor_as_a_disk() {
    let sim = &mut mixed_cluster(&[with_disk, with_disk, closed, closed]);
    let copied = write(sim, 0, Write::put("k", "v").with_copies(3));
    assert_eq!(copied, Err(StateError::TooFewMembers { wanted: 3, members: 2 }));

    // With a third disk, the survivor of the pair would refuse.
    (1..3).for_each(|at| sim.kill(at));
    sim.run(60 * SECOND);
    assert_eq!(write(sim, 0, Write::put("k", "v").with_disks(2)), Ok(()));
}
