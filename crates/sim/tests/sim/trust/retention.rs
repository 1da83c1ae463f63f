//! Taking a right away takes no data away, whatever the admin has missed.

use serfdom_proto::serf::state::{StateError, Write};
use serfdom_proto::serf::trust::{Role, Room, TrustError};
use serfdom_proto::serf::{Failure, Outcome};
use serfdom_sim::{NodeIndex, Sim, Stall, run_admins, run_year};

use crate::trust::{
    SECOND, SIX_MINUTES, add_newcomer, add_record, admin, await_agreement, begin_write, cluster, date,
    inject, node, outcome, put_many, restart, signer, value, write,
};

fn collect(sim: &mut Sim, names_keys: bool, is_forced: bool) -> Outcome {
    let (stamp, keys) = node(sim, 0).plan_collection(date(sim)).unwrap();
    let record = if names_keys { admin().collect(stamp, &keys) } else { admin().raise_floor(date(sim)) };
    let id = begin_write(sim, 0, Write::record_with(record, None, is_forced));
    outcome(sim, id)
}

fn adopt(sim: &mut Sim, of: NodeIndex) {
    let entries = node(sim, of).retained_values("").collect();
    let id = begin_write(sim, 0, Write::adopt(entries));
    assert!(matches!(outcome(sim, id), Outcome::Rewritten(_)));
    await_agreement(sim);
}

/// Node 1 has accepted a value of node 2 with this stamp, which the admin had not when it revoked node 2.
fn cluster_with_a_retained_value(stamp: fn(&Sim) -> u64) -> Sim {
    let mut sim = cluster(3);
    write(&mut sim, 0, Write::put("status/x", "old").with_copies(3));
    sim.kill(2);
    sim.network.partitions.insert(0, 1);
    let message = signer(2).value(b"n0002", "status/x", stamp(&sim), Some(b"new"));
    inject(&mut sim, 1, &message);

    add_record(&mut sim, 0, admin().revoke(signer(2).id));
    sim.network.heal();
    await_agreement(&mut sim);
    sim
}

#[test]
fn value_that_the_admin_has_missed_stays_and_is_reported_until_it_is_adopted() {
    let sim = &mut cluster_with_a_retained_value(date);
    restart(sim, 1, 0);
    let new = add_newcomer(sim);
    sim.run(SIX_MINUTES);
    assert_eq!((value(sim, 1, "status/x"), node(sim, 1).values_status().retained), (Some("new"), 1));
    assert_eq!(node(sim, new).values_status().retained_elsewhere, ["n0001"]);

    adopt(sim, 1);
    assert_eq!(value(sim, new, "status/x"), Some("new"));
    assert!(sim.nodes().all(|node| node.values_status().retained_elsewhere.is_empty()));
}

#[test]
fn new_write_replaces_a_retained_value_with_any_stamp() {
    let sim = &mut cluster_with_a_retained_value(|_| u64::MAX / 4);
    write(sim, 0, Write::delete("status/x"));
    sim.run(SECOND);
    restart(sim, 1, 0);
    await_agreement(sim);
    assert_eq!((value(sim, 1, "status/x"), node(sim, 1).values_status().retained), (None, 0));
}

#[test]
fn forced_collection_undoes_no_write_of_a_member_that_was_away() {
    for names_keys in [true, false] {
        let sim = &mut cluster(3);
        // An earlier collection of a key says nothing about its later writes.
        write(sim, 0, Write::delete("status/deleted"));
        assert!(matches!(collect(sim, names_keys, false), Outcome::Rewritten(_)));
        for key in ["status/changed", "status/deleted"] {
            write(sim, 0, Write::put(key, "old").with_copies(3));
        }
        sim.network.partitions.insert(2, 1);
        write(sim, 2, Write::put("status/changed", "new"));
        write(sim, 2, Write::delete("status/deleted"));
        write(sim, 0, Write::delete("status/other"));

        let refusal = Outcome::Failed(Failure::Trust(TrustError::NotAgreed("n0002".into())));
        assert_eq!(collect(sim, names_keys, false), refusal);
        sim.run(30 * SECOND);
        assert_eq!(collect(sim, names_keys, false), refusal);
        assert!(matches!(collect(sim, names_keys, true), Outcome::Rewritten(_)));

        sim.network.heal();
        sim.run(SIX_MINUTES);
        if !names_keys {
            adopt(sim, 2);
        }
        for at in 0..3 {
            assert_eq!(
                (value(sim, at, "status/changed"), value(sim, at, "status/deleted")),
                (Some("new"), None)
            );
        }
    }
}

#[test]
fn year_of_absences_and_collections_breaks_no_rule() {
    assert_eq!(run_year(1, None).err(), None);
}

#[test]
fn random_admin_commands_break_no_rule() {
    for seed in (0..10).chain([4006, 4612, 5063, 1_799_706_141]) {
        assert_eq!(run_admins(seed, None).err(), None, "seed {seed}");
    }
}

#[test]
fn collection_does_not_skip_a_member_that_returns_during_its_comparison() {
    let sim = &mut cluster(3);
    sim.kill(2);
    sim.run(15 * SECOND);
    sim.stall_for(1, Stall::Frozen, SECOND);

    let id = begin_write(sim, 0, Write::record_with(admin().raise_floor(1), None, false));
    restart(sim, 2, 0);
    assert_eq!(outcome(sim, id), Outcome::Failed(Failure::Trust(TrustError::NotAgreed("n0002".into()))));
}

#[test]
fn revocation_after_a_blackout_takes_effect_and_loses_no_value() {
    let sim = &mut cluster(4);
    write(sim, 3, Write::put("status/known", "old").with_copies(4));
    write(sim, 3, Write::put("status/changed", "old").with_copies(4));
    (0..2).for_each(|at| sim.power_off(at));
    write(sim, 2, Write::put("status/changed", "new").with_copies(2));
    write(sim, 3, Write::put("status/missed", "new").with_copies(2));
    (2..4).for_each(|at| sim.power_off(at));
    restart(sim, 0, 1);
    restart(sim, 1, 0);
    sim.run(5 * SECOND);

    let id = begin_write(sim, 0, Write::record(admin().define_role(&Role::new("web"), 2).unwrap()));
    assert_eq!(outcome(sim, id), Outcome::Failed(Failure::State(StateError::NotCaughtUp)));
    add_record(sim, 0, admin().revoke(signer(3).id));
    let forged = signer(3).value(b"n0003", "status/known", date(sim), Some(b"stolen"));
    sim.run(SECOND);
    inject(sim, 1, &forged);

    restart(sim, 2, 0);
    await_agreement(sim);
    adopt(sim, 2);
    for at in 0..3 {
        let values = ["status/known", "status/changed", "status/missed"].map(|key| value(sim, at, key));
        assert_eq!(values, [Some("old"), Some("new"), Some("new")], "node {at}");
    }
}

/// Deletes all keys, and collects them with a record for every ten.
fn collect_in_many_records(sim: &mut Sim) {
    write(sim, 0, Write::delete_prefix("status/"));
    await_agreement(sim);

    let mut room = Room::default();
    room.record = 10;
    while let Some((number, deletions)) = node(sim, 0).plan_forgetting(date(sim), room).unwrap() {
        add_record(sim, 0, admin().forget(number, &deletions));
    }
    sim.run(SECOND);
}

#[test]
fn collection_rewrites_each_disk_only_after_its_last_record() {
    let sim = &mut cluster(2);
    let on_disk = |sim: &Sim| [0, 1].map(|at| sim.state_disk(at).content().values.len());

    put_many(sim, 0, 100);
    collect_in_many_records(sim);
    assert_eq!((on_disk(sim), node(sim, 1).values_status().deletions), ([100; 2], 0));

    // A crash before the rewrite brings nothing back.
    restart(sim, 1, 0);
    sim.run(5 * SECOND);
    assert_eq!((on_disk(sim), node(sim, 1).values_status().deletions), ([0; 2], 0));
}

/// An export from the data directory doesn't read the records, so it would list the deleted keys.
#[test]
fn returning_member_removes_collected_values_from_its_disk_at_once() {
    let sim = &mut cluster(3);
    put_many(sim, 0, 100);
    await_agreement(sim);
    sim.run(SECOND);
    sim.kill(2);
    sim.run(15 * SECOND);
    collect_in_many_records(sim);
    assert_eq!(sim.state_disk(2).content().values.len(), 100);

    restart(sim, 2, 0);
    assert!(sim.until(60 * SECOND, SECOND / 100, |sim| node(sim, 2).values_status().keys == 0));
    sim.run(SECOND / 10);

    assert_eq!(sim.state_disk(2).content().values, []);
}
