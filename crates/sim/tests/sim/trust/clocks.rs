//! Signed messages after a clock was set.

use serfdom_sim::Sim;

use crate::trust::{
    MS, NOTHING, SECOND, SIX_MINUTES, cluster, date, effects_at, fire, forgery, inject, node, signer,
};

const MINUTE: i64 = 60_000_000_000;

fn step_clocks(sim: &mut Sim, nanos: i64) {
    for at in 0..sim.node_count() {
        sim.step_clock(at, nanos);
    }
}

/// Node 1 sends more events than its peers remember for good, and one more after their time is up.
fn send_and_expire(sim: &mut Sim) {
    for number in 0..100 {
        fire(sim, 1, "ready", &number.to_string());
        sim.run(20 * MS);
    }
    sim.run(SIX_MINUTES);
    fire(sim, 1, "ready", "late");
    sim.run(5 * SECOND);
}

fn signed_event(time: u64) -> Vec<u8> {
    signer(1).sign_event(time, b"n0001", &forgery::event(200, "ready", b"old"))
}

#[test]
fn corrected_clocks_silence_no_sender() {
    for (minutes, restarts) in [(7, false), (120, false), (120, true)] {
        let sim = &mut cluster(2);
        step_clocks(sim, minutes * MINUTE);
        send_and_expire(sim);

        step_clocks(sim, 0);
        if restarts {
            sim.suspend(0);
            sim.start(0).unwrap();
        }
        fire(sim, 1, "ready", "corrected");
        assert_eq!(effects_at(sim, 0, SECOND), ["event ready corrected"], "{minutes} {restarts}");
    }
}

#[test]
fn message_from_a_forgotten_time_is_refused_with_a_reason() {
    let sim = &mut cluster(2);
    let old = signed_event(date(sim));
    send_and_expire(sim);

    inject(sim, 0, &old);
    assert_eq!(effects_at(sim, 0, SECOND), NOTHING);
    step_clocks(sim, -3 * MINUTE);
    inject(sim, 0, &old);
    assert_eq!(effects_at(sim, 0, SECOND), NOTHING);

    let refusals = node(sim, 0).trust_status().unwrap().refusals;
    for reason in ["its time differs by", "older than the messages that the receiver remembers"] {
        assert!(refusals.iter().any(|(text, _)| text.contains(reason)), "{refusals:?}");
    }
}

#[test]
fn clock_that_is_set_back_repeats_no_call() {
    let sim = &mut cluster(2);
    step_clocks(sim, 120 * MINUTE);
    let call = signer(1).call(date(sim).saturating_add_signed(120 * MINUTE), b"n0001", b"n0000", b"drain");
    inject(sim, 0, &call);
    assert_eq!(effects_at(sim, 0, SIX_MINUTES), ["call drain from n0001"]);
    fire(sim, 1, "ready", "late");
    sim.run(5 * SECOND);

    step_clocks(sim, 112 * MINUTE);
    inject(sim, 0, &call);
    assert_eq!(effects_at(sim, 0, SECOND), NOTHING);
}
