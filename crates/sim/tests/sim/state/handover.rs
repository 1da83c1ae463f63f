//! Nodes that end right after their writes.

use serfdom_proto::serf::state::{StateError, Write};
use serfdom_proto::serf::{Command, Event, Outcome};
use serfdom_sim::{NodeIndex, Sim};

use crate::state::{
    MS, SECOND, await_agreement, begin_write, cluster, cluster_with_disks, outcome, put, state_result,
    status, write,
};

fn import(sim: &mut Sim, at: NodeIndex, keys: usize) {
    let ids: Vec<_> = (0..keys).map(|n| begin_write(sim, at, Write::put(format!("k{n}"), "v"))).collect();
    state_result(sim, ids[keys - 1]).unwrap();
}

fn hand_over(sim: &mut Sim, at: NodeIndex) -> Result<(), StateError> {
    let id = sim.command(at, |id| Command::HandOver { id });
    state_result(sim, id)
}

#[test]
fn leave_after_an_import_loses_no_key() {
    let sim = &mut cluster(3);
    import(sim, 0, 5000);

    let leave = sim.command(0, |id| Command::Leave { id });
    outcome(sim, leave);
    sim.kill(0);

    await_agreement(sim, 5 * SECOND);
    assert_eq!((status(sim, 1).keys, status(sim, 2).keys), (5000, 5000));
}

#[test]
fn handover_ends_when_a_peer_has_stored_all_values_and_refuses_further_writes() {
    let sim = &mut cluster_with_disks(2);
    sim.state_disk_mut(1).write_time = 2 * SECOND;
    import(sim, 0, 100);

    assert_eq!(hand_over(sim, 0), Ok(()));

    assert_eq!(sim.state_disk(1).content().values.len(), 100);
    assert_eq!(write(sim, 0, Write::put("late", "v")), Err(StateError::Left));
}

#[test]
fn handover_passes_over_peers_that_are_dead_or_ending_too() {
    let sim = &mut cluster(4);
    sim.power_off(1);
    import(sim, 0, 2000);
    sim.command(2, |id| Command::HandOver { id });

    assert_eq!(hand_over(sim, 0), Ok(()));
    assert_eq!(status(sim, 3).keys, 2000);
}

#[test]
fn node_that_is_cut_off_says_that_its_write_stays_behind() {
    for pause in [MS, 60 * SECOND] {
        let sim = &mut cluster(3);
        sim.network.partitions.insert(0, 1);
        sim.run(pause);
        put(sim, 0, "k", "v");

        assert_eq!(hand_over(sim, 0), Err(StateError::NotHandedOver), "{pause:?}");
        assert_eq!(hand_over(sim, 0), Err(StateError::NotHandedOver));
    }
}

#[test]
fn last_members_have_nothing_to_hand_over() {
    let sim = &mut cluster(2);
    put(sim, 0, "k", "v");
    sim.command(1, |id| Command::HandOver { id });
    let start = sim.now();

    assert_eq!(hand_over(sim, 0), Ok(()));
    assert!(sim.now().since(start) < SECOND);
}

#[test]
fn flush_waits_for_the_disks_of_its_copies_while_others_write() {
    let sim = &mut cluster_with_disks(4);
    import(sim, 0, 3000);
    let flush = begin_write(sim, 0, Write::flush().with_copies(3));
    (0..100).for_each(|n| _ = begin_write(sim, 3, Write::put(format!("other{n}"), "v")));

    assert_eq!(state_result(sim, flush), Ok(()));
    let has_all = |at: &NodeIndex| (0..3000).all(|n| sim.state_disk(*at).entry(&format!("k{n}")).is_some());
    assert!((1..4).filter(has_all).count() >= 2);

    (1..3).for_each(|at| sim.state_disk_mut(at).is_full = true);
    put(sim, 0, "k0", "new");
    let result = write(sim, 0, Write::flush().with_copies(3));
    assert_eq!(result, Err(StateError::TooFewCopies { wanted: 3, confirmed: 2 }));
}

#[test]
fn restart_does_not_make_a_write_look_handed_over() {
    let sim = &mut cluster_with_disks(3);
    put(sim, 0, "first", "v");
    sim.run(2 * SECOND);
    sim.network.partitions.insert(0, 1);
    put(sim, 0, "k", "v");

    sim.start_with(0, |config| config.awaits_join = true).unwrap();

    assert_eq!(hand_over(sim, 0), Err(StateError::NotHandedOver));
}

#[test]
fn key_that_a_peer_rewrites_all_the_time_blocks_no_handover() {
    let sim = &mut cluster_with_disks(3);
    import(sim, 0, 100);
    put(sim, 1, "hot", "0");
    let id = sim.command(0, |id| Command::HandOver { id });

    for round in 1..200 {
        begin_write(sim, 1, Write::put("hot", format!("{round}")));
        let until = sim.now() + 5 * MS;
        while let Some((_, event)) = sim.advance(until) {
            if matches!(event, Event::Done { id: done, outcome: Outcome::Ok } if done == id) {
                return;
            }
        }
    }
    panic!("the handover has not ended within a second");
}

#[test]
fn last_node_of_a_smaller_side_says_that_the_values_of_a_former_peer_stay_behind() {
    let sim = &mut cluster(5);
    sim.network.partitions.extend([(0, 1), (1, 1)]);
    sim.run(60 * SECOND);
    put(sim, 0, "k", "v");
    sim.run(5 * SECOND);
    let leave = sim.command(0, |id| Command::Leave { id });
    outcome(sim, leave);

    assert_eq!(hand_over(sim, 1), Err(StateError::NotHandedOver));
}
