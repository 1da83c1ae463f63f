//! Writes right after a start, and right before a stop.

use serfdom_proto::serf::Command;
use serfdom_proto::serf::state::{StateError, Write};
use serfdom_sim::Sim;

use crate::state::{
    MS, SECOND, await_agreement, cluster, cluster_with_disks, outcome, put, register, value, with_disk, write,
};

#[test]
fn write_of_the_value_on_an_old_disk_wins() {
    let sim = &mut cluster_with_disks(3);
    put(sim, 0, "flag", "on");
    sim.run(SECOND);
    sim.kill(0);
    put(sim, 1, "flag", "off");
    sim.run(10 * SECOND);

    sim.start_with(0, |config| config.awaits_join = true).unwrap();
    put(sim, 0, "flag", "on");
    sim.join(0, 1);

    await_agreement(sim, 5 * SECOND);
    assert_eq!(value(sim, 1, "flag"), Some("on"));
}

#[test]
fn write_with_copies_wins_against_an_entry_that_has_not_arrived() {
    let sim = &mut cluster(3);
    put(sim, 0, "flag", "on");
    sim.run(SECOND);

    put(sim, 1, "flag", "off");
    sim.run(MS / 100);
    write(sim, 0, Write::put("flag", "on").with_copies(3)).unwrap();

    await_agreement(sim, 5 * SECOND);
    assert_eq!(value(sim, 1, "flag"), Some("on"));
}

#[test]
fn disk_with_only_a_member_state_is_not_complete() {
    let sim = &mut Sim::new(1);
    sim.add(with_disk(0)).unwrap();
    register(sim, 0, "k", "v");
    assert!(!sim.state_disk(0).is_complete(), "a later join could end after its first page");

    put(sim, 0, "k", "v");
    assert!(sim.state_disk(0).is_complete());
}

#[test]
fn node_that_has_left_refuses_writes() {
    let sim = &mut cluster(2);
    let leave = sim.command(0, |id| Command::Leave { id });
    outcome(sim, leave);

    assert_eq!(write(sim, 0, Write::put("k", "v")), Err(StateError::Left));
}
