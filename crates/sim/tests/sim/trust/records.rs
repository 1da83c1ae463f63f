//! Revocations, changes of roles and collections, and what they do to values.

use serfdom_proto::serf::state::{Lineage, Write};
use serfdom_proto::serf::trust::{Record, Right, Role};
use serfdom_proto::serf::{Config, Outcome};
use serfdom_sim::{NodeIndex, Sim, random};

use crate::trust::forgery::Field::{Bytes, Number};
use crate::trust::{
    MS, SECOND, SIX_MINUTES, add_newcomer, add_record, admin, await_agreement, begin_write, cluster, date,
    effects, forgery, formed, inject, invited, node, outcome, plain, put_many, restart, secret, signer,
    value, value_count, web, write,
};

fn revocation(of: NodeIndex) -> Record {
    admin().revoke(signer(of).id)
}

#[test]
fn revocation_changes_no_value_and_ends_all_writes() {
    let sim = &mut cluster(4);
    put_many(sim, 1, 1100);
    for number in 1000..1100 {
        begin_write(sim, 1, Write::delete(format!("status/{number}")));
    }
    sim.run(SECOND);
    await_agreement(sim);

    sim.kill(1);
    sim.network.partitions.insert(3, 1);
    begin_write(sim, 0, Write::record(revocation(1)));
    let mut seen = effects(sim, 60 * SECOND);
    sim.network.heal();
    seen.extend(effects(sim, 60 * SECOND + SIX_MINUTES));

    for stamp in [1, date(sim), date(sim) + (1 << 50), u64::MAX / 2] {
        for at in [0, 2, 3] {
            inject(sim, at, &signer(1).value(b"n0001", "status/1", stamp, Some(b"late")));
            inject(sim, at, &signer(1).value(b"n0001", "status/2", stamp, None));
            inject(sim, at, &signer(1).value(b"n0001", "status/new", stamp, Some(b"late")));
        }
        seen.extend(effects(sim, SECOND));
    }

    seen.retain(|(_, effect)| !effect.starts_with("member-"));
    assert_eq!(seen, []);
    await_agreement(sim);
    for at in [0, 2, 3] {
        let status = node(sim, at).values_status();
        assert_eq!((status.keys, status.deletions, status.dropped), (1000, 100, 0));
    }
}

#[test]
fn crash_during_a_record_loses_no_value() {
    for seed in 0..8 {
        for is_floor in [false, true] {
            let sim = &mut formed(seed, 3, invited);
            put_many(sim, 1, 10);
            await_agreement(sim);
            sim.kill(1);

            // The disk keeps a random first part of the running write, which takes 2 ms.
            let record = if is_floor { admin().raise_floor(date(sim)) } else { revocation(1) };
            begin_write(sim, 0, Write::record(record));
            sim.run(MS + 2 * MS * (seed as u32 % 2));
            restart(sim, 0, 2);

            await_agreement(sim);
            assert_eq!(value_count(sim, 0), 10, "seed {seed}, floor: {is_floor}");
        }
    }
}

#[test]
fn records_of_both_sides_of_a_partition_hold_after_the_heal() {
    // Nodes 0 and 1 are admins. Nodes 2 and 3 are revoked.
    let config = |at| match at {
        1 => Config { credential: admin().invite("n0001", Role::ADMIN, &secret(1)).ok(), ..plain(1) },
        _ => invited(at),
    };

    for seed in 0..8 {
        let (sim, rng) = (&mut formed(seed, 6, config), &mut random(seed, 0, 0));
        for at in 0..6 {
            write(sim, at, Write::put(format!("status/{at}"), "before"));
        }
        await_agreement(sim);

        sim.network.partitions =
            (0..6).map(|at| (at, if at < 2 { at } else { rng.below(2) } as u32)).collect();
        let mut steps: Vec<_> = (0..2).flat_map(|side| (0..3).map(move |step| (side, step))).collect();
        rng.shuffle(&mut steps);

        for (side, step) in steps {
            let writer = rng.below(6);
            begin_write(sim, writer, Write::put(format!("status/late/{writer}"), "during"));
            sim.run(rng.duration(10 * SECOND));

            let narrow = Role::new("web").with(Right::Value, format!("status/{}", 4 + side));
            let record = match step {
                0 => revocation(2 + side),
                1 => admin().define_role(&narrow, date(sim)).unwrap(),
                _ => admin().raise_floor(date(sim)),
            };
            let id = begin_write(sim, side, Write::record_with(record, None, true));
            assert!(matches!(outcome(sim, id), Outcome::Rewritten(_)));
        }

        sim.kill(2);
        sim.kill(3);
        sim.network.heal();
        await_agreement(sim);

        for at in [0, 1, 4, 5] {
            let revoked = node(sim, at).trust_status().unwrap().revoked;
            assert!(revoked.contains(&signer(2).id) && revoked.contains(&signer(3).id), "seed {seed}");
            assert!(
                (0..6).all(|of| value(sim, at, &format!("status/{of}")) == Some("before")),
                "seed {seed}"
            );
        }
    }
}

#[test]
fn nothing_returns_and_nothing_vanishes_after_a_collection() {
    let sim = &mut cluster(3);
    write(sim, 1, Write::put("status/kept", "1"));
    write(sim, 1, Write::put("status/deleted", "1"));
    await_agreement(sim);
    let old = sim.state_disk(1).content();
    assert_eq!((old.values.len(), old.records.len()), (2, 4));

    write(sim, 1, Write::delete("status/deleted"));
    sim.kill(2);
    sim.run(SECOND);
    add_record(sim, 0, revocation(2));
    add_record(sim, 0, admin().define_role(&web().with(Right::Event, "new"), 2).unwrap());
    assert_eq!(add_record(sim, 0, admin().raise_floor(date(sim))), ["status/kept"]);

    let newcomer = add_newcomer(sim);
    await_agreement(sim);
    let records = node(sim, 0).trust_status().unwrap().digest;

    let other_admin = signer(99).posing_as(0);
    let values = old.values.iter().map(|entry| forgery::entry_message(b"n0002", forgery::VALUES, entry));
    let mut messages: Vec<_> = values.collect();
    messages
        .extend(old.records.iter().map(|entry| forgery::entry_message(b"n0002", forgery::RECORDS, entry)));
    for signer in [signer(0), signer(0).posing_as(0), other_admin] {
        messages.push(signer.record(b"n0000", "floor", date(sim), Some(&[])));
    }
    for at in [0, 1, newcomer] {
        messages.iter().for_each(|message| inject(sim, at, message));
    }

    assert!(effects(sim, SIX_MINUTES).iter().all(|(_, effect)| !effect.starts_with("value")));
    for at in [0, 1, newcomer] {
        assert_eq!((value(sim, at, "status/kept"), value(sim, at, "status/deleted")), (Some("1"), None));
        assert_eq!(node(sim, at).values_status().deletions, 0);
        assert_eq!(node(sim, at).trust_status().unwrap().digest, records);
    }
}

#[test]
fn peer_with_false_digests_does_not_keep_repairs_from_others() {
    let sim = &mut cluster(4);
    sim.kill(3);

    // Only a repair from node 0 can bring the changes to node 1.
    sim.network.partitions.insert(0, 1);
    write(sim, 0, Write::put("config/x", "1"));
    add_record(sim, 0, revocation(3));
    sim.run(3 * SECOND);
    sim.network.heal();
    sim.network.cuts.extend([(0, 2), (2, 0)]);

    let digests = [("V", Number(1)), ("Y", Number(1))];
    let digests = forgery::extension(forgery::DIGESTS, &[("F", Bytes(b"n0002"))], &digests);
    for _ in 0..20_000 {
        inject(sim, 1, &digests);
        sim.run(MS);
    }

    assert_eq!(node(sim, 1).trust_status().unwrap().revoked, [signer(3).id]);
    assert_eq!(value(sim, 1, "config/x"), Some("1"));
}

#[test]
fn revoked_member_is_reported_as_left() {
    let sim = &mut cluster(3);
    begin_write(sim, 0, Write::record(revocation(2)));

    let mut seen = effects(sim, 30 * SECOND);
    seen.retain(|(at, _)| *at != 2);
    seen.sort();
    assert_eq!(seen, [0, 1].map(|at| (at, "member-leave n0002".to_owned())));
    assert!(node(sim, 1).verify_member(b"n0002").unwrap().is_err());
}

/// Sends node 0 digests and empty replies under the names of its peers. Returns how many values it has then.
fn values_after_false_lineage(mut sim: Sim, has_other_id: bool) -> usize {
    put_many(&mut sim, 1, 5);
    sim.run(5 * SECOND);
    let cluster = node(&sim, 0).values_status().cluster.unwrap();
    let (id, former) = if has_other_id { (cluster ^ 1, cluster) } else { (cluster, 0) };

    // No peer may bring the values back.
    sim.network.partitions.insert(0, 1);
    for from in [b"n0001", b"n0002"] {
        let message = forgery::false_lineage(from, id, date(&sim), former);
        inject(&mut sim, 0, &message);
    }
    sim.run(2 * SECOND);

    let status = node(&sim, 0).values_status();
    if node(&sim, 0).config().credential.is_some() {
        assert_eq!((status.forgotten_until, status.dropped, status.is_confirmed), (None, 0, true));
        sim.network.heal();
        write(&mut sim, 0, Write::put("status/0", "later"));
        await_agreement(&mut sim);
    }
    status.keys
}

#[test]
fn forged_header_erases_nothing_on_an_enforcing_node() {
    assert_eq!(values_after_false_lineage(cluster(3), false), 5);
    assert_eq!(values_after_false_lineage(cluster(3), true), 5);

    let mut without_roles = Sim::new(1);
    for at in 0..3 {
        without_roles.add(plain(at)).unwrap();
        without_roles.join(at, 0);
    }
    await_agreement(&mut without_roles);
    assert_eq!(values_after_false_lineage(without_roles, true), 0, "the forgery works");
}

#[test]
fn floor_of_a_stolen_peer_erases_nothing_in_a_repair() {
    let sim = &mut cluster(3);
    put_many(sim, 1, 5);
    sim.run(5 * SECOND);

    // The thief starts with a disk that has the ID of the cluster, a high floor, and no values.
    sim.kill(2);
    let mut disk = sim.state_disk(2).content();
    disk.values.clear();
    let mut lineage = disk.lineage.unwrap().to_bytes();
    lineage[8..16].copy_from_slice(&date(sim).to_le_bytes());
    disk.lineage = Lineage::from_bytes(&lineage);
    sim.state_disk_mut(2).restore(disk);
    sim.start_with(2, |config| config.trust_audit = true).unwrap();
    sim.join(2, 0);

    sim.run(30 * SECOND);
    assert!(node(sim, 2).values_status().forgotten_until.is_some());
    for at in 0..2 {
        assert_eq!((value_count(sim, at), node(sim, at).values_status().forgotten_until), (5, None));
    }
}
