//! A signed reply corrects the member list.

use serfdom_proto::serf::{Command, Config, Status};
use serfdom_proto::swim::Address;
use serfdom_sim::{Attack, Base, Claim, NodeIndex, Number, Sim};

use crate::trust::{MS, NOTHING, SECOND, cluster, effects_at, invited, node, plain, restart};

/// Whether service discovery on all other invited nodes has node 1 at its true address.
fn is_served(sim: &Sim) -> bool {
    [0, 2, 3].into_iter().all(|at| {
        let verified = node(sim, at).verify_member(b"n0001").and_then(Result::ok);
        verified.is_some_and(|it| it.member.status == Status::Alive && it.member.addr == sim.addr(1))
    })
}

/// Sends claims about node 1 to all nodes but itself.
fn accuse(sim: &mut Sim, claims: &[Claim]) {
    for &claim in claims {
        let number = Number { base: Base::Seen, offset: 1 };
        let attack = Attack { to: 0, to_all: true, from: Some(3), about: Some(1), claim, number };
        let message = attack.forge(sim, 1).unwrap().message;
        for at in [0, 2, 3] {
            sim.inject(at, message.clone());
        }
    }
}

fn leave(sim: &mut Sim) {
    sim.command(1, |id| Command::Leave { id });
    assert!(sim.until(30 * SECOND, MS, |sim| sim.status(0, 1) == Status::Left));
    sim.kill(1);
}

/// Adds another node with the name of node 1.
fn add_namesake(sim: &mut Sim, mut config: Config) -> NodeIndex {
    config.gossip.name = sim.name(1);
    config.enable_name_conflict_resolution = false;
    let at = sim.add(config).unwrap();
    sim.join(at, 0);
    at
}

#[test]
fn falsely_accused_member_is_restored_at_once_and_its_true_failure_still_counts() {
    let accusations: [&[Claim]; 4] =
        [&[Claim::Dead], &[Claim::Left], &[Claim::Left, Claim::Elsewhere], &[Claim::Left, Claim::Here]];

    for claims in accusations {
        let sim = &mut cluster(4);
        accuse(sim, claims);
        assert!(!is_served(sim), "{claims:?}");
        sim.run(20 * MS);
        let listed = node(sim, 0).member(b"n0001").unwrap();
        assert_eq!((listed.status, listed.addr), (Status::Alive, sim.addr(1)), "{claims:?}");

        // The claim of an address has no mark, so it drops the state, which the next repair brings back.
        let limit = if claims.len() == 1 { MS } else { 5 * SECOND };
        assert!(sim.until(limit, MS, is_served), "{claims:?}");

        sim.power_off(1);
        assert!(sim.until(3 * SECOND, 10 * MS, |sim| sim.is_unreachable(0, 1)), "{claims:?}");
        assert_eq!(effects_at(sim, 0, 40 * SECOND), ["member-failed n0001"], "{claims:?}");
    }
}

#[test]
fn invited_member_takes_its_name_back_from_an_uninvited_one() {
    // With protocol 2, the other node has no mark, so peers drop the signed state of the name.
    for (protocol_version, moves) in [(4, false), (4, true), (2, false), (2, true)] {
        let sim = &mut cluster(4);
        leave(sim);
        sim.run(5 * SECOND);
        let namesake = add_namesake(sim, Config { protocol_version, ..plain(4) });
        sim.run(5 * SECOND);
        assert_eq!(node(sim, 0).member(b"n0001").unwrap().addr, sim.addr(namesake));

        if moves {
            sim.start_with(1, |config| config.gossip.advertise = Address::new(&[10, 8, 8, 8], 7946)).unwrap();
        }
        restart(sim, 1, 0);
        assert!(sim.until(10 * SECOND, 10 * MS, is_served), "{protocol_version} {moves}");
        assert!(!sim.until(100 * SECOND, 10 * MS, |sim| !is_served(sim)), "{protocol_version} {moves}");
        assert!(node(sim, 1).values_status().is_confirmed);
    }
}

#[test]
fn verified_member_keeps_its_name_against_a_copy_of_its_invitation() {
    let sim = &mut cluster(4);
    add_namesake(sim, Config { credential: invited(1).credential, ..plain(4) });

    let has_moved = |sim: &Sim| node(sim, 0).member(b"n0001").unwrap().addr != sim.addr(1);
    assert!(!sim.until(40 * SECOND, 10 * MS, has_moved));
}

#[test]
fn member_that_has_left_is_not_pulled_back_after_a_quick_restart() {
    let sim = &mut cluster(4);
    leave(sim);
    sim.wipe(1);
    sim.start(1).unwrap();

    assert_eq!(effects_at(sim, 0, 5 * SECOND), ["member-leave n0001"]);
    assert_eq!(effects_at(sim, 0, 40 * SECOND), NOTHING);
}
