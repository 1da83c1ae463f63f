//! State on disks that are old, full or slow, and crashes during writes.

use serfdom_proto::serf::state::{StateError, Write};
use serfdom_proto::serf::{Event, Outcome, Status};
use serfdom_sim::{Sim, random};

use crate::state::{
    MS, SECOND, await_agreement, begin_write, cluster_with_disks, node, put, register, registered, restart,
    value, with_disk, write,
};

#[test]
fn deleted_key_stays_deleted_when_a_node_returns_with_its_old_disk() {
    let sim = &mut cluster_with_disks(3);
    write(sim, 0, Write::put("k", "old").with_copies(3)).unwrap();
    sim.kill(2);
    write(sim, 0, Write::delete("k").with_copies(2)).unwrap();
    sim.run(600 * SECOND);
    sim.start(0).unwrap();
    restart(sim, 1, 0);

    restart(sim, 2, 0);
    assert_eq!(value(sim, 2, "k"), Some("old"));
    await_agreement(sim, 3 * SECOND);
    assert!((0..3).all(|at| value(sim, at, "k").is_none()));
}

#[test]
fn cluster_keeps_its_state_through_a_power_loss_of_all_nodes() {
    let sim = &mut cluster_with_disks(3);
    put(sim, 0, "k", "v");
    register(sim, 1, "k", "v");
    sim.run(SECOND);
    (0..3).for_each(|at| sim.power_off(at));

    sim.start(2).unwrap();
    assert_eq!(value(sim, 2, "k"), Some("v"));
    restart(sim, 0, 2);
    restart(sim, 1, 2);
    await_agreement(sim, 3 * SECOND);
    assert_eq!(registered(sim, 0, 1, "k").as_deref(), Some("v"));
}

#[test]
fn restored_member_state_causes_no_event_before_the_join() {
    let sim = &mut cluster_with_disks(1);
    register(sim, 0, "k", "v");
    sim.run(SECOND);

    sim.start(0).unwrap();
    assert!(!matches!(sim.take_event(), Some((_, Event::MemberStateChanged(_)))));
    assert_eq!(node(sim, 0).local_state().get("k"), Some(&b"v"[..]));
}

#[test]
fn disk_with_only_own_writes_does_not_count_as_caught_up() {
    let sim = &mut Sim::new(1);
    sim.add(with_disk(0)).unwrap();
    sim.start_with(0, |config| config.awaits_join = true).unwrap();
    put(sim, 0, "k", "v");

    sim.start(0).unwrap();
    assert_eq!(node(sim, 0).value("k"), Err(StateError::NotCaughtUp));
}

#[test]
fn full_disk_refuses_writes_and_the_node_stays_a_member() {
    let sim = &mut cluster_with_disks(3);
    sim.state_disk_mut(0).is_full = true;
    assert!(matches!(write(sim, 0, Write::put("k", "v")), Err(StateError::Storage(_))));
    let copied = write(sim, 1, Write::put("other", "v").with_copies(3));
    assert_eq!(copied, Err(StateError::TooFewCopies { wanted: 3, confirmed: 2 }));

    sim.run(30 * SECOND);
    assert_eq!(
        (value(sim, 0, "k"), value(sim, 0, "other"), sim.status(1, 0)),
        (None, Some("v"), Status::Alive)
    );
    assert!(node(sim, 0).stats().state_store_failures < 30);

    sim.state_disk_mut(0).is_full = false;
    sim.run(6 * SECOND);
    assert!(sim.state_disk(0).entry("other").is_some());
    put(sim, 0, "k", "v");
}

#[test]
fn confirmed_copy_is_on_a_slow_disk_and_outlives_its_writer() {
    let sim = &mut cluster_with_disks(2);
    sim.state_disk_mut(1).write_time = 1500 * MS;
    write(sim, 0, Write::put("k", "v").with_copies(2)).unwrap();
    sim.power_off(0);
    sim.power_off(1);
    sim.wipe(0);

    sim.start(1).unwrap();
    restart(sim, 0, 1);
    await_agreement(sim, 3 * SECOND);
    assert_eq!(value(sim, 0, "k"), Some("v"));
}

#[test]
fn crash_during_writes_loses_no_confirmed_one() {
    let sim = &mut cluster_with_disks(1);
    let rng = &mut random(1, 0, 0);
    let mut confirmed = Vec::new();
    for round in 0..50 {
        let keys = (0..5).map(|n| format!("{round}/{n}"));
        let writes: Vec<_> = keys.map(|key| (begin_write(sim, 0, Write::put(&key, "v")), key)).collect();
        let until = sim.now() + rng.duration(5 * MS);
        while let Some((_, event)) = sim.advance(until) {
            if let Event::Done { id, outcome: Outcome::Ok } = event {
                confirmed.extend(writes.iter().filter(|(other, _)| *other == id).map(|(_, key)| key.clone()));
            }
        }

        sim.power_off(0);
        sim.start(0).unwrap();
        assert!(confirmed.iter().all(|key| value(sim, 0, key).is_some()));
    }
    assert!((10..200).contains(&confirmed.len()), "{}", confirmed.len());
}

#[test]
fn confirmed_deletion_of_a_prefix_survives_a_crash() {
    let sim = &mut cluster_with_disks(2);
    write(sim, 0, Write::put("a/k", "v").with_copies(2)).unwrap();
    write(sim, 0, Write::delete("a/k")).unwrap();
    sim.run(10 * MS);

    // The second node shows the deletion of its peer, but has not stored it yet.
    write(sim, 1, Write::delete_prefix("a/")).unwrap();
    sim.power_off(0);
    sim.start(1).unwrap();
    assert_eq!(value(sim, 1, "a/k"), None);
}
