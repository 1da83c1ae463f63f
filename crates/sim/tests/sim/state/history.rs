//! Who has written a value, and what it was before.

use std::time::Duration;

use serfdom_proto::serf::state::Write;
use serfdom_sim::{NodeIndex, Sim};

use crate::state::{
    MS, SECOND, await_agreement, begin_write, cluster_with_disks, node, put, restart, status, write,
};

const HOUR: Duration = Duration::from_secs(3600);

fn versions(sim: &Sim, at: NodeIndex) -> Vec<String> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (node(sim, at).value_versions("k"))
        .map(|entry| {
            format!("{} by {}", entry.value.as_deref().map_or_else(|| "deleted".into(), text), entry.writer)
        })
        .collect()
}

#[test]
fn quick_changes_are_in_the_history_of_a_peer_after_its_restart() {
    let sim = &mut cluster_with_disks(3);
    for (at, value) in [(0, "a"), (1, "b"), (1, "b")] {
        put(sim, at, "k", value);
        sim.run(10 * MS);
    }
    write(sim, 0, Write::delete("k")).unwrap();
    sim.run(SECOND);

    let expected = ["deleted by n0000", "b by n0001", "a by n0000"];
    assert_eq!(versions(sim, 2), expected);
    sim.start(2).unwrap();
    assert_eq!(versions(sim, 2), expected);
}

#[test]
fn key_is_only_new_to_its_writer_until_the_next_write() {
    let sim = &mut cluster_with_disks(3);
    sim.kill(2);
    for (at, key) in [(0, "once"), (0, "twice"), (0, "twice"), (0, "shared"), (1, "shared")] {
        put(sim, at, key, "a");
        sim.run(SECOND);
    }
    restart(sim, 2, 0);
    await_agreement(sim, 10 * SECOND);

    let new_keys = |at| ["once", "twice", "shared", "missing"].map(|key| node(sim, at).is_new_key(key));
    assert_eq!([0, 1, 2].map(new_keys), [[true, false, false, false], [false; 4], [false; 4]]);
}

#[test]
fn keys_of_a_deleted_prefix_have_one_time_and_their_last_values() {
    let sim = &mut cluster_with_disks(2);
    for key in ["a/1", "a/2", "a/3", "b"] {
        put(sim, 0, key, key);
    }
    write(sim, 0, Write::delete("a/1")).unwrap();
    write(sim, 0, Write::delete_prefix("a/")).unwrap();
    write(sim, 0, Write::delete("a/1")).unwrap();
    await_agreement(sim, SECOND);

    let deleted: Vec<_> = node(sim, 0).deleted_values("").unwrap().collect();
    let [first, second, third] = deleted[..] else { panic!("{deleted:?}") };
    assert!(first.0.time < second.0.time && second.0.time == third.0.time);
    assert_eq!(third.1.value.as_deref(), Some(&b"a/3"[..]));
}

/// Two nodes that have written and deleted this many keys, and have the old key `k`.
fn after_deletion_of(keys: usize) -> Sim {
    let mut sim = cluster_with_disks(2);
    put(&mut sim, 0, "k", "first");
    for n in 0..keys {
        begin_write(&mut sim, 0, Write::put(format!("job/{n}"), "done"));
    }
    put(&mut sim, 0, "job/last", "done");
    await_agreement(&mut sim, 10 * SECOND);
    write(&mut sim, 0, Write::delete_prefix("job/")).unwrap();
    await_agreement(&mut sim, 10 * SECOND);
    sim
}

/// Sets the clocks to this many days after the start.
fn set_day(sim: &mut Sim, days: u32) {
    for at in 0..sim.node_count() {
        sim.step_clock(at, (days * 24 * HOUR).as_nanos() as i64);
    }
    sim.run(10 * SECOND);
}

/// The number of tombstones of each node, and of the deleted keys that it can bring back.
fn leftovers(sim: &Sim) -> [(usize, usize); 2] {
    [0, 1].map(|at| (status(sim, at).deletions, node(sim, at).deleted_values("").unwrap().count()))
}

#[test]
fn large_deletion_can_be_undone_for_a_week_and_then_takes_no_room() {
    let sim = &mut after_deletion_of(10_000);
    set_day(sim, 6);
    put(sim, 0, "k", "second");
    sim.run(HOUR);
    assert_eq!(leftovers(sim), [(10_001, 10_001); 2]);

    set_day(sim, 8);
    sim.run(HOUR);

    assert_eq!(leftovers(sim), [(0, 0); 2]);
    for at in 0..2 {
        assert_eq!(versions(sim, at), ["second by n0000", "first by n0000"]);
        let disk = sim.state_disk(at).content();
        assert_eq!(disk.values.len() + disk.history.len(), 2);
    }
}

#[test]
fn small_deletion_can_be_undone_after_a_year() {
    let sim = &mut after_deletion_of(100);

    set_day(sim, 365);
    sim.run(2 * HOUR);

    assert_eq!(leftovers(sim), [(101, 101); 2]);
}
