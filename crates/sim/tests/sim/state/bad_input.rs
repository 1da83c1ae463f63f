//! A faulty member sends state. It is always the second node.

use std::time::Duration;

use serfdom_proto::serf::state::{SHARED_BYTES_MAX, VALUE_MAX, Write};
use serfdom_sim::{NodeIndex, RawMessage, Sim, random};

use crate::state::forged::{self, Field, MEMBER_STATES, VALUES, entry, member_state};
use crate::state::{
    MS, SECOND, agrees, await_agreement, cluster, cluster_with_disks, log, node, put, register, registered,
    value, write,
};

fn send(sim: &mut Sim, to: NodeIndex, message: &[u8]) {
    let stream = message.len() > 1000;
    let bytes = if stream { forged::stream(message) } else { forged::datagram(message) };
    sim.inject(to, RawMessage { from: sim.addr(1), bytes, stream });
}

#[test]
fn invalid_entry_is_counted_and_logged_once() {
    let large_state = member_state("k", &"v".repeat(64 << 10));
    let messages = [
        entry(VALUES, b"k", u64::MAX, Some(b"largest stamp")),
        entry(VALUES, b"k", 0, Some(b"no stamp")),
        entry(VALUES, b"k", 1, Some(&vec![0; VALUE_MAX + 1])),
        entry(VALUES, &[b'k'; 513], 1, None),
        entry(VALUES, b"", 1, None),
        entry(VALUES, b"\xff\n", 1, None),
        entry(MEMBER_STATES, b"n0002", 1, Some(b"no state")),
        entry(MEMBER_STATES, b"n0002", 1, Some(&large_state)),
        entry(MEMBER_STATES, b"n0002", 1, None),
        entry(MEMBER_STATES, b"n0000", u64::MAX, Some(b"")),
    ];

    for (i, message) in messages.iter().enumerate() {
        let sim = &mut cluster(3);
        send(sim, 0, message);

        let lines = log(sim, 0, SECOND);
        assert!(
            matches!(&lines[..], [line] if line.contains("refused") && !line.contains('\n')),
            "{i}: {lines:?}"
        );
        assert_eq!((node(sim, 0).stats().state_refused, node(sim, 0).state_digests()), (1, [0, 0]), "{i}");

        put(sim, 2, "k", "honest");
        await_agreement(sim, 50 * MS);
        assert_eq!(value(sim, 0, "k"), Some("honest"));
    }
}

#[test]
fn honest_write_replaces_the_largest_accepted_stamp() {
    let sim = &mut cluster(4);
    let largest = u64::MAX / 2 + sim.now().as_nanos();
    send(sim, 0, &entry(VALUES, b"k", largest + 1, Some(b"refused")));
    send(sim, 0, &entry(VALUES, b"k", largest, Some(b"forged")));
    await_agreement(sim, SECOND);
    assert_eq!(value(sim, 3, "k"), Some("forged"));

    for (at, text) in [(2, "first"), (3, "second")] {
        put(sim, at, "k", text);
        await_agreement(sim, SECOND);
        assert_eq!(value(sim, 0, "k"), Some(text));
    }
}

#[test]
fn member_replaces_a_false_state_of_itself() {
    for own in [None, Some("true")] {
        let sim = &mut cluster(4);
        if let Some(own) = own {
            register(sim, 2, "k", own);
        }
        let largest = u64::MAX / 2 + sim.now().as_nanos();
        send(sim, 0, &entry(MEMBER_STATES, b"n0002", largest, Some(&member_state("k", "false"))));

        assert_eq!(log(sim, 2, SECOND).len(), 1);
        assert!(agrees(sim));
        assert_eq!((node(sim, 2).stats().state_refuted, registered(sim, 0, 2, "k").as_deref()), (1, own));
    }
}

#[test]
fn state_of_an_unknown_member_is_not_kept() {
    let sim = &mut cluster(2);
    for n in 0..1000 {
        send(sim, 0, &entry(MEMBER_STATES, format!("x{n}").as_bytes(), 1, Some(b"")));
    }
    sim.run(2 * SECOND);
    assert_eq!(node(sim, 0).gauges().member_states, 0);
}

#[test]
fn replayed_entry_revives_nothing() {
    let sim = &mut cluster(3);
    let old = entry(VALUES, b"k", 5, Some(b"old"));
    send(sim, 0, &old);
    write(sim, 0, Write::delete("k")).unwrap();
    sim.run(SECOND);

    let before = node(sim, 2).stats().state_outdated;
    for _ in 0..100 {
        send(sim, 2, &old);
    }
    assert_eq!((node(sim, 2).stats().state_outdated - before, value(sim, 2, "k")), (100, None));
}

#[test]
fn contradictory_entries_end_as_one() {
    let sim = &mut cluster(4);
    for at in 0..4 {
        send(sim, at, &entry(VALUES, b"k", 5, Some(at.to_string().as_bytes())));
        // These are too large for gossip, and their notices have the same stamp.
        send(sim, at, &entry(VALUES, b"large", 5, Some(&[b'0' + at as u8; 5000])));
    }
    await_agreement(sim, 5 * SECOND);
    assert_eq!(value(sim, 0, "k"), Some("3"));
}

#[test]
fn endless_entries_stop_at_four_times_the_quota() {
    let sim = &mut cluster(2);
    put(sim, 0, "k", "before");
    let large = vec![0; VALUE_MAX];
    for n in 0..1100 {
        send(sim, 0, &entry(VALUES, format!("flood/{n}").as_bytes(), 1, Some(&large)));
    }

    assert!(node(sim, 0).gauges().shared_bytes <= 4 * SHARED_BYTES_MAX);
    assert_eq!(node(sim, 0).stats().state_refused, 1100 - 1023);
    let (refusals, others): (Vec<_>, Vec<_>) =
        log(sim, 0, Duration::ZERO).into_iter().partition(|line| line.contains("refused"));
    assert_eq!(refusals.len(), 10, "the rate limit of the log");
    assert!(matches!(&others[..], [line] if line.starts_with("the key-value store uses")), "{others:?}");

    put(sim, 0, "k", "honest");
    write(sim, 0, Write::delete_prefix("flood/")).unwrap();
    put(sim, 0, "new", "honest");
    await_agreement(sim, 5 * SECOND);
    assert_eq!((value(sim, 1, "k"), value(sim, 1, "new")), (Some("honest"), Some("honest")));
}

#[test]
fn damaged_messages_of_all_kinds_leave_the_cluster_working() {
    let sim = &mut cluster(3);
    let rng = &mut random(1, 0, 0);
    for (set, key) in [(VALUES, "k"), (MEMBER_STATES, "n0000"), (MEMBER_STATES, "n0002"), (2, "k")] {
        for message in [1, u64::MAX / 2, u64::MAX]
            .into_iter()
            .flat_map(|stamp| forged::all_kinds(set, key.as_bytes(), stamp))
        {
            send(sim, 0, &message);
            for _ in 0..20 {
                let mut damaged = message.clone();
                damaged[rng.below(message.len())] = rng.next_u32() as u8;
                send(sim, 0, &damaged);
                send(sim, 0, &message[..rng.below(message.len())]);
            }
            sim.run(10 * MS);
        }
    }
    await_agreement(sim, 10 * SECOND);

    put(sim, 2, "k", "honest");
    await_agreement(sim, SECOND);
    assert_eq!((value(sim, 0, "k"), registered(sim, 0, 2, "k")), (Some("honest"), None));
}

#[test]
fn merging_gives_one_result_in_any_order() {
    for seed in 0..100 {
        let rng = &mut random(seed, 0, 0);
        let states = [Vec::new(), member_state("a", "1"), member_state("a", "2"), member_state("b", "")];
        let mut messages = Vec::new();
        for _ in 0..20 {
            let stamp = 1 + rng.below(3) as u64;
            let value = states.get(rng.below(5)).map(Vec::as_slice);
            messages.push(entry(VALUES, &[b'a' + rng.below(4) as u8], stamp, value));
            messages.push(entry(MEMBER_STATES, b"n0001", stamp, Some(&states[rng.below(4)])));
        }

        let results = [(); 4].map(|()| {
            // Each order also repeats some messages.
            let mut order: Vec<_> = messages.iter().chain(&messages[..rng.below(messages.len())]).collect();
            let sim = &mut cluster(2);
            while !order.is_empty() {
                send(sim, 0, order.swap_remove(rng.below(order.len())));
            }

            let node = node(sim, 0);
            let values: Vec<_> = node.values("").unwrap().cloned().collect();
            (values, node.member_state(b"n0001"), node.state_digests(), node.gauges().shared_bytes)
        });
        assert!(results[0].2[0] != 0 && results.iter().all(|result| *result == results[0]), "seed {seed}");
    }
}

#[test]
fn false_size_of_the_cluster_does_not_reach_the_disk() {
    let sim = &mut cluster_with_disks(2);
    put(sim, 0, "k", "v");
    sim.run(3 * SECOND);
    let lineage = sim.state_disk(0).content().lineage;

    send(sim, 0, &forged::message(0x80, VALUES, &[("N", Field::Number(u32::MAX.into()))]));
    sim.run(SECOND);

    assert!(lineage.is_some());
    assert_eq!(sim.state_disk(0).content().lineage, lineage);
}
