//! Forged claims about members, which have no proofs.

use serfdom_proto::serf::Event;
use serfdom_sim::{Attack, Base, Claim, Number, Sim};

use crate::trust::{MS, SECOND, cluster, date, effects_at, forgery, inject_from, node, signer};

/// Sends all nodes a claim about node 1, which beats the one that node 0 has.
fn forge(sim: &mut Sim, claim: Claim) {
    let number = Number { base: Base::Seen, offset: 1 };
    let attack = Attack { to: 0, to_all: true, from: Some(3), about: Some(1), claim, number };
    let message = attack.forge(sim, 1).unwrap().message;

    for at in 0..sim.node_count() {
        sim.inject(at, message.clone());
    }
}

#[test]
fn forged_departure_or_address_causes_no_event_and_no_false_answer() {
    let attacks: [&[Claim]; 10] = [
        &[Claim::Dead],
        &[Claim::Left],
        &[Claim::Leave(false), Claim::Dead],
        &[Claim::Leave(true)],
        &[Claim::StateOf(3)],
        &[Claim::Alive],
        &[Claim::Elsewhere],
        &[Claim::Left, Claim::Elsewhere],
        &[Claim::Left, Claim::Here],
        &[Claim::Dead, Claim::Leave(true), Claim::Here],
    ];

    for claims in attacks {
        let sim = &mut cluster(4);
        claims.iter().for_each(|claim| forge(sim, *claim));

        let until = sim.now() + 40 * SECOND;
        while sim.step(until) {
            let states = node(sim, 0).member_states().unwrap();
            let shown = states.iter().find(|(member, _)| member.name == sim.name(1));
            assert!(shown.is_none_or(|(member, _)| member.addr == sim.addr(1)), "{claims:?}");

            while let Some((at, event)) = sim.take_event() {
                assert!(!matches!(event, Event::Member(_)), "{claims:?}: {at} reports {event:?}");
            }
        }
    }
}

#[test]
fn true_failure_is_reported_also_after_a_forged_one() {
    let sim = &mut cluster(4);
    forge(sim, Claim::Dead);
    sim.run(SECOND / 100);

    sim.power_off(1);
    assert_eq!(effects_at(sim, 0, 40 * SECOND), ["member-failed n0001"]);
}

#[test]
fn bad_signatures_with_the_address_of_a_member_do_not_silence_its_replies() {
    let sim = &mut cluster(4);
    let forger = signer(9).posing_as(signer(1).id);

    for round in 0..30 {
        for number in 20 * round..20 * (round + 1) {
            let message = forger.sign_event(date(sim), b"n0001", &forgery::event(number, "ready", b""));
            inject_from(sim, 0, sim.addr(1), &message);
        }
        if round == 0 {
            forge(sim, Claim::Left);
            forge(sim, Claim::Elsewhere);
        }
        assert_eq!(effects_at(sim, 0, 100 * MS), [""; 0]);
    }
}
