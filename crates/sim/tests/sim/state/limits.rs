//! Each limit of a write, and clusters that exceed the quotas.

use serfdom_proto::serf::Config;
use serfdom_proto::serf::state::{
    DELETIONS_MAX, Entry, KEY_MAX, MEMBER_STATE_KEYS_MAX, Obstacle, SHARED_BYTES_MAX, StateError, Stored,
    VALUE_MAX, Write,
};
use serfdom_sim::Sim;

use crate::state::{
    SECOND, await_agreement, begin_write, cluster, cluster_with_disks, heal, log, newcomer, node, own_key,
    put, status, write,
};

#[test]
fn keys_and_values_have_a_longest_length() {
    let sim = &mut cluster(2);
    let longest = "k".repeat(KEY_MAX);
    let keys = (0..=MEMBER_STATE_KEYS_MAX).map(|n| (format!("{n:04}"), Some(Vec::new())));
    let refused = [
        (Write::put("", "v"), StateError::KeyLength(0)),
        (Write::delete(format!("{longest}k")), StateError::KeyLength(513)),
        (Write::put("k", vec![0; VALUE_MAX + 1]), StateError::ValueTooLong(65_537)),
        (own_key(&format!("{longest}k"), "v"), StateError::KeyLength(513)),
        (own_key("k", &"v".repeat(64 << 10)), StateError::MemberStateTooLarge { keys: 1, bytes: 65_537 }),
        (Write::member_state(keys), StateError::MemberStateTooLarge { keys: 4097, bytes: 4 * 4097 }),
    ];
    for (change, error) in refused {
        assert_eq!(write(sim, 0, change), Err(error));
    }
    assert_eq!(node(sim, 0).state_digests(), [0, 0]);

    put(sim, 0, &longest, &"v".repeat(VALUE_MAX));
    await_agreement(sim, SECOND / 10);
}

#[test]
fn halves_that_have_each_filled_the_quota_of_bytes_agree() {
    let sim = &mut cluster(4);
    sim.network.partitions = [(0, 1), (1, 1)].into();
    sim.run(60 * SECOND);
    let large = "v".repeat(VALUE_MAX - 5);
    for at in [0, 2] {
        for n in 0..256 {
            put(sim, at, &format!("{at}/{n:03}"), &large);
        }
        assert_eq!(write(sim, at, Write::put("k", "")), Err(StateError::TooManyBytes(SHARED_BYTES_MAX + 1)));
    }

    heal(sim);
    assert_eq!(node(sim, 1).gauges().shared_bytes, 2 * SHARED_BYTES_MAX);
    write(sim, 1, Write::delete_prefix("")).unwrap();
    put(sim, 1, "k", "v");
}

#[test]
fn deleted_keys_have_a_room_of_their_own_and_reach_a_latecomer() {
    let mut stored = Stored::default();
    stored.is_complete = true;
    stored.values = (1..DELETIONS_MAX).map(|n| Entry::new(n.to_string().into(), 1, 0, None)).collect();
    let sim = &mut Sim::new(1);
    sim.add(Config { stored_state: Some(stored), ..Sim::lan(0) }).unwrap();
    put(sim, 0, "live", "v");
    write(sim, 0, Write::delete("0")).unwrap();

    assert_eq!(write(sim, 0, Write::put("new", "v")), Err(StateError::TooManyDeletions));
    assert_eq!(write(sim, 0, Write::put("new", "v").restoring()), Err(StateError::TooManyDeletions));
    put(sim, 0, "live", "changed");
    write(sim, 0, Write::delete("live")).unwrap();
    put(sim, 0, "7", "reused");

    sim.add(newcomer(1)).unwrap();
    put(sim, 1, "new", "v");
    sim.join(1, 0);
    await_agreement(sim, 3 * SECOND);
    assert_eq!(node(sim, 1).gauges().shared_keys, DELETIONS_MAX + 2);
}

#[test]
fn full_room_for_deletions_is_free_again_after_their_retention() {
    let mut stored = Stored::default();
    stored.is_complete = true;
    stored.values = (0..DELETIONS_MAX).map(|n| Entry::new(n.to_string().into(), 1, 0, None)).collect();
    let sim = &mut Sim::new(1);
    sim.add(Config { stored_state: Some(stored), deletion_retention: 5 * SECOND, ..Sim::lan(0) }).unwrap();
    begin_write(sim, 0, Write::put("first", "v"));
    let lines = log(sim, 0, SECOND / 2);
    assert!(lines.iter().any(|line| line.contains("deleted keys, with")), "{lines:?}");
    assert_eq!(write(sim, 0, Write::put("new", "v")), Err(StateError::TooManyDeletions));
    assert_eq!(status(sim, 0).obstacle, Some(Obstacle::TooRecent(5 * SECOND)));

    sim.run(6 * SECOND);

    put(sim, 0, "new", "v");
    assert_eq!(sim.state_disk(0).content().values.len(), 1);
}

#[test]
fn writes_that_wait_for_a_slow_disk_are_limited() {
    let sim = &mut cluster_with_disks(1);
    sim.state_disk_mut(0).write_time = 10 * SECOND;
    for _ in 0..=16_384 {
        begin_write(sim, 0, Write::put("k", "v"));
    }
    assert_eq!(write(sim, 0, Write::put("k", "v")), Err(StateError::TooManyWrites));

    sim.run(11 * SECOND);
    put(sim, 0, "k", "v");
}
