//! Writes that ask for two disks.

use serfdom_proto::serf::state::{StateError, Write};
use serfdom_proto::serf::{Command, Config, Status};
use serfdom_proto::swim::State;
use serfdom_sim::{NodeIndex, Sim, WriteCounts, run_disks};

use crate::state::{
    MS, SECOND, cluster_with_disks, mixed_cluster, newcomer, outcome, put, status, unmarked, value,
    with_data_dir, with_disk, write,
};

/// Writes a new key. Returns the nodes whose disks have it at the moment of the acknowledgement.
#[track_caller]
fn put_on_two_disks(sim: &mut Sim, at: NodeIndex, key: &str) -> Result<Vec<NodeIndex>, StateError> {
    write(sim, at, Write::put(key, "v").with_disks(2))?;
    Ok((0..sim.node_count()).filter(|at| sim.state_disk(*at).entry(key).is_some()).collect())
}

/// Kills nodes, and runs until their peers have given up on them.
fn fail(sim: &mut Sim, nodes: &[NodeIndex]) {
    nodes.iter().for_each(|at| sim.kill(*at));
    sim.run(60 * SECOND);
}

#[test]
fn random_scenarios_break_no_rule() {
    let run = |seed: u64| match run_disks(seed, None) {
        Ok(completed) => completed.writes,
        Err(violation) => panic!("{violation}; to reproduce: serf-sim replay --disks --seed {seed}"),
    };
    let writes: WriteCounts = (0..20).map(run).sum();

    assert!(writes.acknowledged > writes.excused + 100, "{writes}");
    assert!(writes.excused > 0 && writes.refused > 0, "{writes}");
}

#[test]
fn seed_repeats_its_run() {
    assert_eq!(run_disks(1, None), run_disks(1, None));
}

#[test]
fn cluster_without_a_disk_refuses_before_writing() {
    let sim = &mut mixed_cluster(&[Sim::lan, Sim::lan, unmarked]);
    assert!(status(sim, 0).is_only_in_memory);
    assert_eq!(put_on_two_disks(sim, 0, "k"), Err(StateError::NoDisk));
    sim.run(SECOND);
    assert_eq!(value(sim, 0, "k"), None);

    assert_eq!(write(sim, 0, Write::put("k", "v").with_disks(0)), Ok(()));
}

#[test]
fn single_disk_is_enough_while_it_is_alive() {
    let sim = &mut mixed_cluster(&[with_disk, Sim::lan, unmarked]);
    assert_eq!(put_on_two_disks(sim, 0, "own"), Ok(vec![0]));
    assert_eq!(put_on_two_disks(sim, 1, "remote"), Ok(vec![0]));

    fail(sim, &[0]);
    assert_eq!(put_on_two_disks(sim, 1, "k"), Err(StateError::TooFewDisks { wanted: 1, alive: 0 }));
    assert!(!status(sim, 1).is_only_in_memory);
}

#[test]
fn healthy_pair_waits_for_its_slower_disk() {
    let sim = &mut cluster_with_disks(2);
    sim.state_disk_mut(1).write_time = 1500 * MS;

    assert_eq!(put_on_two_disks(sim, 0, "k"), Ok(vec![0, 1]));
}

#[test]
fn pair_writes_to_one_disk_while_the_other_is_down() {
    let sim = &mut mixed_cluster(&[with_data_dir, with_data_dir]);
    sim.power_off(1);
    assert_eq!(put_on_two_disks(sim, 0, "at once"), Ok(vec![0]));

    sim.run(60 * SECOND);
    assert_eq!(put_on_two_disks(sim, 0, "later"), Ok(vec![0]));

    sim.start(0).unwrap();
    sim.run(3 * SECOND);
    assert_eq!(put_on_two_disks(sim, 0, "after a reboot"), Ok(vec![0]));
}

#[test]
fn pair_writes_to_one_disk_while_the_other_is_silent() {
    let sim = &mut cluster_with_disks(2);
    sim.state_disk_mut(1).is_full = true;

    assert_eq!(put_on_two_disks(sim, 0, "k"), Ok(vec![0]));
    assert_eq!(sim.status(0, 1), Status::Alive);
}

#[test]
fn members_without_a_disk_do_not_count_after_a_power_failure() {
    let sim = &mut mixed_cluster(&[with_data_dir, with_data_dir, Sim::lan, unmarked]);
    put(sim, 0, "before", "v");
    sim.run(60 * SECOND);

    (0..4).for_each(|at| sim.power_off(at));
    sim.start(0).unwrap();
    sim.run(3 * SECOND);
    assert_eq!(put_on_two_disks(sim, 0, "k"), Ok(vec![0]));
}

#[test]
fn member_that_has_got_a_disk_in_a_quick_restart_counts_after_a_power_failure() {
    let sim = &mut mixed_cluster(&[with_data_dir, with_data_dir, Sim::lan]);
    put(sim, 0, "before", "v");
    sim.start_with(2, |config| config.stored_state = with_disk(2).stored_state).unwrap();
    sim.join(2, 0);
    sim.run(60 * SECOND);

    (0..3).for_each(|at| sim.power_off(at));
    sim.start(0).unwrap();
    sim.run(3 * SECOND);
    assert_eq!(put_on_two_disks(sim, 0, "k"), Err(StateError::TooFewDisks { wanted: 2, alive: 1 }));
}

#[test]
fn members_that_were_closed_count_after_a_restart_of_all() {
    let closed = |at| Config { exchanges_values: false, ..with_data_dir(at) };
    let sim = &mut mixed_cluster(&[with_data_dir, closed, closed]);
    put(sim, 0, "before", "v");
    sim.run(3 * SECOND);

    (0..3).for_each(|at| sim.kill(at));
    sim.start(0).unwrap();
    sim.run(3 * SECOND);
    assert_eq!(put_on_two_disks(sim, 0, "k"), Err(StateError::TooFewDisks { wanted: 2, alive: 1 }));
}

#[test]
fn new_node_does_not_take_itself_for_the_only_disk_before_its_join() {
    let sim = &mut cluster_with_disks(1);
    let new = sim.add(Config { awaits_join: true, ..with_disk(1) }).unwrap();
    sim.run(120 * SECOND);
    assert_eq!(put_on_two_disks(sim, new, "k"), Err(StateError::NotCaughtUp));

    sim.join(new, 0);
    sim.run(SECOND);
    assert_eq!(put_on_two_disks(sim, new, "k"), Ok(vec![0, new]));
}

#[test]
fn three_disks_write_to_two_while_one_is_down() {
    let sim = &mut cluster_with_disks(3);
    sim.power_off(1);

    assert_eq!(put_on_two_disks(sim, 0, "k"), Ok(vec![0, 2]));
}

#[test]
fn three_disks_refuse_before_writing_while_two_are_down() {
    let sim = &mut cluster_with_disks(3);
    fail(sim, &[1, 2]);

    assert_eq!(put_on_two_disks(sim, 0, "k"), Err(StateError::TooFewDisks { wanted: 2, alive: 1 }));
    sim.run(SECOND);
    assert_eq!((value(sim, 0, "k"), sim.state_disk(0).entry("k")), (None, None));
}

#[test]
fn three_disks_do_not_acknowledge_while_two_are_silent() {
    let sim = &mut cluster_with_disks(3);
    (1..3).for_each(|at| sim.state_disk_mut(at).is_full = true);

    assert_eq!(put_on_two_disks(sim, 0, "k"), Err(StateError::TooFewCopies { wanted: 2, confirmed: 1 }));
}

#[test]
fn node_without_a_disk_writes_through_two_others() {
    let sim = &mut mixed_cluster(&[Sim::lan, Sim::lan, with_disk, with_disk, with_disk]);
    sim.state_disk_mut(3).write_time = SECOND;
    sim.state_disk_mut(4).is_full = true;

    assert_eq!(put_on_two_disks(sim, 0, "k"), Ok(vec![2, 3]));
}

#[test]
fn member_that_has_left_does_not_count() {
    let sim = &mut cluster_with_disks(3);
    let leave = sim.command(2, |id| Command::Leave { id });
    outcome(sim, leave);
    fail(sim, &[1, 2]);

    assert_eq!(put_on_two_disks(sim, 0, "k"), Ok(vec![0]));
}

#[test]
fn absent_members_count_after_a_reboot_and_on_a_new_node() {
    let sim = &mut mixed_cluster(&[with_data_dir, with_data_dir, with_data_dir]);
    fail(sim, &[1, 2]);
    let refusal = Err(StateError::TooFewDisks { wanted: 2, alive: 1 });

    sim.start(0).unwrap();
    sim.run(3 * SECOND);
    assert_eq!(put_on_two_disks(sim, 0, "k"), refusal);

    let new = sim.add(newcomer(3)).unwrap();
    sim.join(new, 0);
    sim.run(3 * SECOND);
    assert_eq!(put_on_two_disks(sim, new, "k"), refusal);
}

#[test]
fn members_that_were_suspect_at_its_join_count_on_a_new_node() {
    let sim = &mut cluster_with_disks(3);
    put(sim, 0, "before", "v");
    sim.run(3 * SECOND);

    (1..3).for_each(|at| sim.power_off(at));
    let is_doubted = |sim: &Sim, of: NodeIndex| sim.gossip_member(0, of).unwrap().state != State::Alive;
    assert!(sim.until(30 * SECOND, 10 * MS, |sim| is_doubted(sim, 1) && is_doubted(sim, 2)));
    let new = sim.add(newcomer(3)).unwrap();
    sim.join(new, 0);
    sim.run(2 * SECOND);

    let result = put_on_two_disks(sim, new, "k");
    assert!(result.is_err(), "{result:?}");
}

#[test]
fn explicit_copies_replace_the_rule() {
    let sim = &mut mixed_cluster(&[with_disk, with_disk, with_disk, Sim::lan]);
    fail(sim, &[1, 2]);
    assert_eq!(put_on_two_disks(sim, 0, "k"), Err(StateError::TooFewDisks { wanted: 2, alive: 1 }));

    let with_copies = |copies: usize| Write::put("k", "v").with_disks(2).with_copies(copies);
    assert_eq!(write(sim, 0, with_copies(1)), Ok(()));
    assert_eq!(write(sim, 0, with_copies(2)), Ok(()));
    assert_eq!(write(sim, 0, with_copies(3)), Err(StateError::TooFewMembers { wanted: 3, members: 2 }));
}
