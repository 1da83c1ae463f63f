//! How many signatures a node makes and verifies.

use std::cell::Cell;

use serfdom_proto::serf::Config;
use serfdom_proto::serf::state::Write;
use serfdom_proto::serf::trust::{AdminKey, Signatures};
use serfdom_proto::swim::{Address, Instant};
use serfdom_sim::{ModelSignatures, NodeIndex, Sim};

use crate::trust::{
    ADMIN_SECRET, MS, SECOND, admin, await_agreement, begin_write, credential_of, date, effects, fire,
    forgery, formed, inject_from, invited, node, put_many, signer, value_count,
};

thread_local! {
    static SIGNED: Cell<usize> = const { Cell::new(0) };
    static VERIFIED: Cell<usize> = const { Cell::new(0) };
}

struct Counting;

impl Signatures for Counting {
    fn public_key(&self, secret: &[u8; 32]) -> [u8; 32] {
        ModelSignatures.public_key(secret)
    }

    fn sign(&self, secret: &[u8; 32], message: &[u8]) -> [u8; 64] {
        SIGNED.set(SIGNED.get() + 1);
        ModelSignatures.sign(secret, message)
    }

    fn verify(&self, public: &[u8; 32], message: &[u8], signature: &[u8]) -> bool {
        VERIFIED.set(VERIFIED.get() + 1);
        ModelSignatures.verify(public, message, signature)
    }
}

fn counting(at: NodeIndex) -> Config {
    Config { credential: Some(credential_of(&AdminKey::new(&Counting, &ADMIN_SECRET), at)), ..invited(at) }
}

/// Returns the signatures that were made and verified since the last call.
fn take_counts() -> [usize; 2] {
    [SIGNED.take(), VERIFIED.take()]
}

/// The counts of each input, beginning with the last one.
fn counts_per_step(sim: &mut Sim, until: Instant) -> Vec<[usize; 2]> {
    let mut counts = vec![take_counts()];
    while sim.step(until) {
        counts.push(take_counts());
    }
    counts
}

/// A message that names the invitation of node 0, but has the signature of another key. Some calls have no signature,
/// and would get a signed rejection.
fn bad_message(sim: &Sim, number: u64) -> Vec<u8> {
    let (forger, time) = (signer(9).posing_as(signer(0).id), date(sim) + number);
    match number % 7 {
        0 => forger.sign_event(time, b"n0000", &forgery::event(number, "deploy", b"")),
        1 => forger.sign_query(time, &forgery::query(number, b"n0000", &sim.addr(0), b"restart", b"")),
        2 => forger.value(b"n0000", "config/x", time, Some(b"x")),
        3 => forger.member_state(b"n0000", time, &sim.addr(2), ["role", "lb"]),
        4 => forger.posing_as(0).record(b"n0000", "floor", time, Some(&[])),
        5 => forger.call(time, b"n0000", b"n0001", b"x"),
        _ => forgery::strip_proof(&forger.call(time, b"n0000", b"n0001", b"x")),
    }
}

#[test]
fn flood_of_bad_signatures_costs_little_and_delays_no_probe() {
    let sim = &mut formed(1, 3, |at| if at == 1 { counting(at) } else { invited(at) });
    let attacker = Address::new(&[10, 9, 9, 9], 7946);
    take_counts();

    let mut seen = Vec::new();
    for round in 0..100 {
        for number in 0..70 {
            let message = bad_message(sim, 70 * round + number);
            inject_from(sim, 1, attacker.clone(), &message);
        }
        if round == 50 {
            fire(sim, 0, "deploy", "true");
        }
        seen.extend(effects(sim, 100 * MS));

        let gauges: Vec<_> = sim.nodes().map(|node| node.gauges()).collect();
        assert!(
            gauges
                .iter()
                .all(|gauges| gauges.suspected + gauges.unreachable == 0 && gauges.health_score == 0)
        );
    }

    // The budget is 8 in each of the 10 seconds. The true event takes one more.
    assert_eq!(take_counts().iter().sum::<usize>(), 81);
    seen.sort();
    assert_eq!(seen, [0, 1, 2].map(|at| (at, "event deploy true".to_owned())));
}

#[test]
fn flood_from_many_addresses_costs_a_bounded_number_of_verifications() {
    let sim = &mut formed(1, 3, counting);
    take_counts();

    for number in 0..5000 {
        let [.., high, low] = (number / 10_u64).to_be_bytes();
        let message = bad_message(sim, number);
        inject_from(sim, 1, Address::new(&[10, 9, high, low], 7946), &message);
    }
    assert_eq!(take_counts().iter().sum::<usize>(), 128 * 8);
}

#[test]
fn newcomer_does_not_take_a_repair_that_a_flood_has_stopped_for_complete() {
    let sim = &mut formed(1, 1, invited);
    put_many(sim, 0, 500);
    sim.add(invited(1)).unwrap();
    sim.join(1, 0);
    while node(sim, 1).values_status().keys == 0 {
        assert!(sim.step(sim.now() + SECOND));
    }

    for number in 0..8 {
        let message = bad_message(sim, 7 * number);
        inject_from(sim, 1, sim.addr(0), &message);
    }
    while !node(sim, 1).values_status().is_confirmed {
        assert!(sim.step(sim.now() + 10 * SECOND));
    }
    assert_eq!(value_count(sim, 1), 500);
}

#[test]
fn newcomer_verifies_at_most_64_entries_for_each_input() {
    let sim = &mut formed(1, 1, invited);
    put_many(sim, 0, 2000);

    sim.add(counting(1)).unwrap();
    sim.join(1, 0);
    let counts = counts_per_step(sim, sim.now() + 5 * SECOND);

    assert_eq!(value_count(sim, 1), 2000);
    assert_eq!(counts.iter().map(|[_, verified]| *verified).max(), Some(64));
}

#[test]
fn large_deletion_and_collection_sign_at_most_64_entries_for_each_input() {
    for has_disk in [true, false] {
        for is_collection in [true, false] {
            let mut config = counting(0);
            config.stored_state.take_if(|_| !has_disk);
            let sim = &mut formed(1, 2, |at| if at == 0 { config.clone() } else { invited(at) });
            put_many(sim, 0, 1000);
            await_agreement(sim);

            let floor = Write::record(admin().raise_floor(date(sim)));
            take_counts();
            begin_write(sim, 0, if is_collection { floor } else { Write::delete_prefix("status/") });
            let counts = counts_per_step(sim, sim.now() + SECOND);

            let signed = || counts.iter().map(|[signed, _]| *signed);
            assert_eq!((signed().max(), signed().sum()), (Some(64), 1000), "{has_disk}, {is_collection}");
            assert_eq!(node(sim, 0).values_status().keys, if is_collection { 1000 } else { 0 });
        }
    }
}
