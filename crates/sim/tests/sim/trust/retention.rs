//! Taking a right away takes no data away, whatever the admin has missed.

use serfdom_proto::serf::state::Write;
use serfdom_proto::serf::trust::TrustError;
use serfdom_proto::serf::{Failure, Outcome};
use serfdom_sim::{NodeIndex, Sim, Stall, run_admins, run_year};

use crate::trust::{
    SECOND, SIX_MINUTES, add_newcomer, add_record, admin, await_agreement, begin_write, cluster, date,
    inject, node, outcome, restart, signer, value, write,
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
