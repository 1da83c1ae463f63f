//! Forged claims about members, which have no proofs.

use serfdom_proto::serf::Event;
use serfdom_sim::{Attack, Base, Claim, Number, Sim};

use crate::trust::{SECOND, cluster, effects_at, node};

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
