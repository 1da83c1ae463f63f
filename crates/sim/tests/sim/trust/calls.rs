//! Calls that are replayed, and responses that are forged.

use std::iter;

use serfdom_proto::serf::trust::Role;
use serfdom_proto::serf::{Command, Event, Outcome, Request};
use serfdom_proto::swim::CommandId;
use serfdom_sim::Sim;

use crate::trust::{
    MS, NOTHING, SECOND, await_agreement, cluster, date, effects_at, forgery, inject, node, outcome,
    overheard, restart, signer,
};

struct OpenCall {
    id: CommandId,
    request: Request,
    message: Vec<u8>,
}

/// Node 0 calls node 1.
fn call(sim: &mut Sim) -> OpenCall {
    sim.record();
    let to = sim.name(1);
    let id = sim.command(0, |id| Command::Request { id, to, body: b"drain".into(), timeout: 10 * SECOND });

    let until = sim.now() + SECOND;
    loop {
        if let (1, Event::Request(request)) = sim.advance(until).expect("the call arrives") {
            return OpenCall { id, request, message: overheard(sim, forgery::CALL).remove(0) };
        }
    }
}

fn reply(sim: &mut Sim, call: &OpenCall) {
    sim.command(1, |id| Command::Reply { id, key: call.request.key, response: Ok(b"true".into()) });
}

#[test]
fn replayed_call_is_not_delivered_and_does_not_end_the_true_one() {
    let sim = &mut cluster(2);
    let call = call(sim);
    assert!(call.request.role.as_ref().is_some_and(Role::is_admin));

    inject(sim, 1, &call.message);
    assert_eq!(effects_at(sim, 1, SECOND), NOTHING);

    reply(sim, &call);
    assert_eq!(outcome(sim, call.id), Outcome::Response(b"true".into()));
}

#[test]
fn call_is_not_delivered_again_after_a_restart() {
    for is_in_place in [false, true] {
        let sim = &mut cluster(2);
        let call = call(sim);
        if is_in_place {
            sim.suspend(1);
        }
        restart(sim, 1, 0);
        await_agreement(sim);

        inject(sim, 1, &call.message);
        assert_eq!(effects_at(sim, 1, SECOND), NOTHING);
        assert_eq!(node(sim, 1).stats().trust_refused, u64::from(!is_in_place));
    }
}

#[test]
fn restart_in_place_refuses_only_repetitions_of_a_caller_with_another_clock() {
    for lead in [-100, 100] {
        let sim = &mut cluster(2);
        sim.run(100 * SECOND);
        sim.step_clock(0, lead * 1_000_000_000);
        let first = call(sim);
        sim.suspend(1);
        restart(sim, 1, 0);
        await_agreement(sim);

        inject(sim, 1, &first.message);
        assert_eq!(effects_at(sim, 1, SECOND), NOTHING, "{lead}");

        let second = call(sim);
        reply(sim, &second);
        assert_eq!(outcome(sim, second.id), Outcome::Response(b"true".into()));
    }
}

#[test]
fn call_is_not_delivered_to_another_recipient() {
    let sim = &mut cluster(3);
    let mut message = call(sim).message;
    let name = message.windows(5).position(|bytes| bytes == b"n0001").unwrap();
    message[name + 4] = b'2';

    inject(sim, 2, &message);
    assert_eq!(effects_at(sim, 2, SECOND), NOTHING);
    assert_eq!(node(sim, 2).stats().trust_refused, 1);
}

#[test]
fn forged_response_is_refused_and_the_true_one_follows() {
    let sim = &mut cluster(3);
    let call = call(sim);
    let response =
        |at, id| signer(at).posing_as(signer(id).id).response(date(sim), &call.message, b"fake").unwrap();

    let unsigned = forgery::strip_proof(&response(1, 1));
    for forged in [response(2, 2), response(2, 1), unsigned] {
        inject(sim, 0, &forged);
    }
    assert_eq!(node(sim, 0).stats().trust_refused, 3);

    reply(sim, &call);
    assert_eq!(outcome(sim, call.id), Outcome::Response(b"true".into()));
}

#[test]
fn other_refusals_do_not_keep_a_forged_response_out_of_the_log() {
    let sim = &mut cluster(3);
    let call = call(sim);
    for number in 0..20 {
        inject(sim, 0, &signer(2).value(b"n0002", &format!("config/{number}"), date(sim), Some(b"x")));
        inject(sim, 0, &forgery::event(1, "ready", b"x"));
    }

    let forged = signer(2).posing_as(signer(1).id).response(date(sim), &call.message, b"fake").unwrap();
    inject(sim, 0, &forged);
    assert_eq!(node(sim, 0).stats().trust_refused, 41);

    let until = sim.now() + SECOND;
    let log: Vec<_> = iter::from_fn(|| sim.advance(until))
        .filter_map(|(_, event)| if let Event::Notice(notice) = event { Some(notice.text) } else { None })
        .collect();
    let count = |start: &str| log.iter().filter(|line| line.starts_with(start)).count();
    assert_eq!(count("response of 'n0001' refused: its signature is invalid"), 1, "{log:?}");
    assert_eq!((count("value of 'n0002' refused"), count("event refused")), (10, 10), "{log:?}");
}

#[test]
fn response_fits_only_its_own_call() {
    let sim = &mut cluster(2);
    let first = call(sim);
    sim.run(MS);
    let second = call(sim);

    // The header has the ID, and the body begins with the key `B`.
    let [old, new] =
        [&first, &second].map(|call| signer(1).response(date(sim), &call.message, b"true").unwrap());
    let body_of = |message: &[u8]| message.windows(3).rposition(|bytes| bytes == b"\x82\xa1B").unwrap();
    inject(sim, 0, &[&new[..body_of(&new)], &old[body_of(&old)..]].concat());
    assert_eq!(node(sim, 0).stats().trust_refused, 1);

    inject(sim, 0, &new);
    assert_eq!(outcome(sim, second.id), Outcome::Response(b"true".into()));
}
