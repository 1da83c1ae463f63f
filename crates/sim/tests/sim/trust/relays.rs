//! A relay strips, changes and repeats the messages of an admin.

use serfdom_proto::wire::serf::MessageKind;
use serfdom_sim::Sim;

use crate::trust::{
    FULL_STATES, MS, NOTHING, SECOND, SIX_MINUTES, add_newcomer, await_agreement, cluster, date, effects,
    effects_at, fire, forgery, inject, node, overheard, restart, signer,
};

/// Sends a new message for each of its bytes: first stripped, then with that byte changed, then twice as it is.
/// `create` returns the message with a number, and its effect. The numbers have equal lengths.
fn check_each_byte(create: impl Fn(&Sim, u64) -> (Vec<u8>, String)) -> Sim {
    let mut sim = cluster(2);
    sim.run(10 * SECOND);

    let len = create(&sim, 1000).0.len();
    for position in 0..len {
        let (message, effect) = create(&sim, 1000 + position as u64);
        inject(&mut sim, 1, &forgery::strip_proof(&message));
        assert_eq!(effects_at(&mut sim, 1, 150 * MS), NOTHING);

        let mut changed = message.clone();
        changed[position] ^= 1;
        for message in [&changed, &message, &message] {
            inject(&mut sim, 1, message);
        }
        assert_eq!(effects_at(&mut sim, 1, 150 * MS), [effect], "byte {position}");
    }

    assert!(node(&sim, 1).stats().trust_refused > len as u64 + 64);
    sim
}

#[test]
fn changed_event_has_no_effect_and_the_true_one_has_one() {
    check_each_byte(|sim, number| {
        let event = forgery::event(number, "deploy", number.to_string().as_bytes());
        (signer(0).sign_event(date(sim), b"n0000", &event), format!("event deploy {number}"))
    });
}

#[test]
fn changed_query_has_no_effect_and_the_true_one_has_one() {
    check_each_byte(|sim, number| {
        let query = forgery::query(number, b"n0000", &sim.addr(0), b"restart", number.to_string().as_bytes());
        (signer(0).sign_query(date(sim), &query), format!("query restart {number} from n0000"))
    });
}

#[test]
fn changed_call_has_no_effect_and_the_true_one_has_one() {
    check_each_byte(|sim, number| {
        let call = signer(0).call(date(sim), b"n0000", b"n0001", number.to_string().as_bytes());
        (call, format!("call {number} from n0000"))
    });
}

#[test]
fn changed_value_has_no_effect_and_the_true_one_has_one() {
    let sim = check_each_byte(|sim, number| {
        let key = format!("config/{number}");
        (signer(0).value(b"n0000", &key, date(sim), Some(b"true")), format!("value {key}"))
    });

    for entry in node(&sim, 1).values("").unwrap() {
        assert_eq!((entry.value.as_deref(), entry.flags, entry.time), (Some(&b"true"[..]), 0, entry.stamp));
        assert_eq!(entry.writer, *"n0000");
    }
}

#[test]
fn unsigned_ping_with_the_id_of_a_query_does_not_displace_it() {
    let sim = &mut cluster(2);
    let [ping, query] = ["_serf_ping", "restart"]
        .map(|name| forgery::query(1, b"n0000", &sim.addr(0), name.as_bytes(), b"x"));

    inject(sim, 1, &ping);
    assert_eq!(node(sim, 1).stats().queries, 1);

    inject(sim, 1, &signer(0).sign_query(date(sim), &query));
    assert_eq!(effects_at(sim, 1, SECOND), ["query restart x from n0000"]);
}

/// A cluster in which node 1 has received an event, with the message of that event.
fn cluster_with_event() -> (Sim, Vec<u8>) {
    let mut sim = cluster(2);
    sim.record();
    fire(&mut sim, 0, "deploy", "v1");
    assert_eq!(effects_at(&mut sim, 1, 2 * SECOND), ["event deploy v1"]);

    let message = overheard(&sim, MessageKind::UserEvent as u8).remove(0);
    (sim, message)
}

#[test]
fn event_is_not_repeated_after_20_000_others() {
    let (mut sim, message) = cluster_with_event();
    let now = date(&sim);

    for number in 2..20_002 {
        inject(
            &mut sim,
            1,
            &signer(0).sign_event(now + number, b"n0000", &forgery::event(number, "other", b"")),
        );
    }
    inject(&mut sim, 1, &message);

    let effects = effects_at(&mut sim, 1, MS);
    assert_eq!(effects.len(), 20_000);
    assert!(effects.iter().all(|effect| effect == "event other "));
}

#[test]
fn event_is_not_repeated_after_a_restart() {
    let (mut sim, message) = cluster_with_event();
    restart(&mut sim, 1, 0);

    let mut seen = Vec::new();
    for pause in [SECOND, FULL_STATES] {
        inject(&mut sim, 1, &message);
        seen.extend(effects_at(&mut sim, 1, pause));
    }
    seen.sort();
    assert_eq!(seen, ["member-join n0000", "member-join n0001"]);
}

#[test]
fn event_is_not_delivered_to_a_newcomer_six_minutes_later() {
    let (mut sim, message) = cluster_with_event();
    sim.run(SIX_MINUTES);

    let newcomer = add_newcomer(&mut sim);
    inject(&mut sim, newcomer, &message);
    assert!(effects(&mut sim, FULL_STATES).iter().all(|(_, effect)| effect.starts_with("member-join")));

    await_agreement(&mut sim);
    inject(&mut sim, newcomer, &message);
    assert_eq!(effects_at(&mut sim, newcomer, SECOND), NOTHING);
    let refusals = node(&sim, newcomer).trust_status().unwrap().refusals;
    assert!(refusals[0].0.contains("synchronize the clocks"), "{refusals:?}");
}
