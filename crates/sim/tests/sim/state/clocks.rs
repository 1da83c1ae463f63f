//! Which write is the last one, also with wrong clocks.

use std::time::Duration;

use serfdom_proto::serf::state::Write;
use serfdom_sim::Sim;

use crate::state::{
    MS, SECOND, YEAR, await_agreement, begin_write, cluster, heal, node, put, state_result, status, value,
    write,
};

fn nanos(time: Duration) -> i64 {
    time.as_nanos() as i64
}

/// Node 0 writes apart from the others, and a second later node 1 does.
fn write_on_both_sides(sim: &mut Sim, first: Write, second: Write) {
    sim.network.partitions.insert(0, 1);
    write(sim, 0, first).unwrap();
    sim.run(SECOND);
    write(sim, 1, second).unwrap();
    sim.run(10 * SECOND);
    heal(sim);
}

#[test]
fn last_write_wins_also_if_it_repeats_what_its_node_has() {
    let sim = &mut cluster(3);
    put(sim, 0, "k", "on");
    await_agreement(sim, SECOND);
    write_on_both_sides(sim, Write::put("k", "off"), Write::put("k", "on"));
    assert_eq!(value(sim, 0, "k"), Some("on"));

    for deletion in [Write::delete("k"), Write::delete_prefix("k")] {
        write(sim, 1, deletion.clone()).unwrap();
        await_agreement(sim, SECOND);
        write_on_both_sides(sim, Write::put("k", "back"), deletion);
        assert_eq!(value(sim, 0, "k"), None);
    }
}

#[test]
fn write_with_copies_is_in_effect_after_a_missed_write_of_a_fast_clock() {
    let sim = &mut cluster(3);
    sim.network.partitions.insert(2, 1);
    sim.step_clock(0, nanos(60 * SECOND));
    put(sim, 0, "k", "fast");
    sim.run(300 * MS);
    sim.network.heal();
    assert_eq!((value(sim, 1, "k"), value(sim, 2, "k")), (Some("fast"), None));

    write(sim, 2, Write::put("k", "confirmed").with_copies(3)).unwrap();

    assert_eq!([0, 1, 2].map(|at| value(sim, at, "k")), [Some("confirmed"); 3]);
}

#[test]
fn writes_follow_a_clock_that_is_corrected() {
    let sim = &mut cluster(2);
    // Node 1 has started an hour behind.
    sim.step_clock(0, nanos(3600 * SECOND));
    sim.step_clock(1, nanos(3600 * SECOND));

    write_on_both_sides(sim, Write::put("k", "first"), Write::put("k", "second"));

    assert_eq!(value(sim, 0, "k"), Some("second"));
    assert_eq!(status(sim, 0).wrong_clocks, []);
}

#[test]
fn wrong_clock_is_named_and_outvoted() {
    let sim = &mut cluster(3);
    sim.step_clock(0, nanos(YEAR));
    sim.run(2 * SECOND);

    for at in 0..3 {
        assert_eq!(status(sim, at).wrong_clocks, [(sim.name(0), YEAR.as_secs() as i64)], "{at}");
    }
    write_on_both_sides(sim, Write::put("k", "first"), Write::put("k", "second"));
    assert_eq!(value(sim, 0, "k"), Some("second"));

    sim.step_clock(0, 0);
    assert!(sim.until(10 * SECOND, SECOND, |sim| sim.nodes().all(|node| node.gauges().wrong_clocks == 0)));
}

/// A cluster whose members have seen each other's clocks. Those are a year ahead, so there is room to set them back.
fn cluster_with_agreed_date(size: usize) -> Sim {
    let mut sim = cluster(size);
    for at in 0..size {
        sim.step_clock(at, nanos(YEAR));
    }
    put(&mut sim, 0, "k", "old");
    sim.run(10 * SECOND);
    sim
}

#[test]
fn write_wins_right_after_its_clock_was_set_back() {
    let sim = &mut cluster_with_agreed_date(5);
    sim.network.partitions.insert(0, 1);
    put(sim, 0, "k", "first");
    sim.run(SECOND);

    sim.step_clock(1, nanos(YEAR - 3600 * SECOND));
    put(sim, 1, "k", "second");
    assert!(sim.until(5 * SECOND, 100 * MS, |sim| status(sim, 1).wrong_clocks == [(sim.name(1), -3600)]));
    heal(sim);

    assert_eq!(value(sim, 0, "k"), Some("second"));
}

/// Writes the key at node 1.
fn is_stamped_a_year_ahead(sim: &mut Sim, key: &str) -> bool {
    put(sim, 1, key, "v");
    node(sim, 1).value(key).unwrap().unwrap().time > YEAR.as_nanos() as u64
}

#[test]
fn date_from_before_a_setback_breaks_a_tie_until_the_peer_fails() {
    let sim = &mut cluster_with_agreed_date(2);
    sim.step_clock(1, 0);
    sim.run(20 * SECOND);
    assert!(is_stamped_a_year_ahead(sim, "tie"));

    sim.kill(0);
    sim.run(60 * SECOND);
    assert!(!is_stamped_a_year_ahead(sim, "alone"));
}

#[test]
fn date_from_before_a_setback_breaks_a_tie_until_the_peer_is_set_back_too() {
    let sim = &mut cluster_with_agreed_date(3);
    sim.network.partitions.insert(0, 1);

    sim.step_clock(1, 0);
    sim.run(20 * SECOND);
    assert!(is_stamped_a_year_ahead(sim, "tie"));

    sim.step_clock(2, 0);
    sim.run(20 * SECOND);
    assert!(!is_stamped_a_year_ahead(sim, "agreed"));
}

#[test]
fn writes_follow_clocks_that_are_all_set_back() {
    let sim = &mut cluster_with_agreed_date(4);
    sim.network.partitions.insert(3, 1);
    for at in 0..4 {
        sim.step_clock(at, 0);
        assert_eq!(status(sim, at).wrong_clocks, []);
    }
    sim.run(5 * SECOND);

    // Node 3 has got no answer from its peers.
    for (at, key) in [(0, "answered"), (3, "alone")] {
        put(sim, at, key, "v");
        assert!(node(sim, at).value(key).unwrap().unwrap().time <= sim.now().as_nanos(), "{key}");
    }
}

#[test]
fn stamp_from_a_wrong_clock_does_not_decide_between_later_writes() {
    let sim = &mut cluster(2);
    sim.step_clock(0, nanos(YEAR));
    put(sim, 0, "k", "future");
    sim.step_clock(0, 0);
    await_agreement(sim, SECOND);

    write_on_both_sides(sim, Write::put("k", "z is first"), Write::put("k", "a is second"));

    assert_eq!(value(sim, 0, "k"), Some("a is second"));
    assert!(node(sim, 0).value("k").unwrap().unwrap().time < sim.now().as_nanos());
}

#[test]
fn stalled_node_blames_no_clock() {
    let sim = &mut cluster(3);
    put(sim, 0, "k", "v");
    sim.stall_for(1, serfdom_sim::Stall::Frozen, 3 * SECOND);

    for _ in 0..100 {
        sim.run(100 * MS);
        assert!(sim.nodes().all(|node| node.gauges().wrong_clocks == 0));
    }
}

#[test]
fn repetition_does_not_undo_a_later_write_of_its_node() {
    let sim = &mut cluster(2);
    sim.network.partitions.insert(0, 1);
    sim.step_clock(1, nanos(60 * SECOND));
    put(sim, 1, "k", "fast");
    sim.run(100 * MS);
    let first = begin_write(sim, 0, Write::put("k", "first").with_copies(2));
    put(sim, 0, "k", "second");

    sim.network.heal();

    assert_eq!(state_result(sim, first), Ok(()));
    assert_eq!([0, 1].map(|at| value(sim, at, "k")), [Some("second"); 2]);
}

#[test]
fn write_that_waits_for_copies_can_take_effect_after_one_that_has_replaced_it() {
    let sim = &mut cluster(3);
    sim.network.partitions.insert(0, 1);
    sim.step_clock(0, nanos(YEAR));
    put(sim, 0, "k", "fast");
    sim.run(5 * MS);
    let waiting = begin_write(sim, 1, Write::put("k", "waiting").with_copies(3));
    sim.run(2 * MS);
    assert_eq!(value(sim, 2, "k"), Some("waiting"));
    put(sim, 2, "k", "reaction");

    // The fast clock defeats both writes before the first one is repeated.
    sim.network.heal();
    assert!(sim.until(400 * MS, MS, |sim| (0..3).all(|at| value(sim, at, "k") == Some("fast"))));

    assert_eq!(state_result(sim, waiting), Ok(()));
    assert_eq!([0, 1, 2].map(|at| value(sim, at, "k")), [Some("waiting"); 3]);
}
