//! Starts with a disk that does not fit the credential, and after a long stop.

use std::time::Duration;

use serfdom_proto::serf::state::Write;
use serfdom_proto::serf::trust::{AdminKey, Credential, TrustError};
use serfdom_proto::serf::{Config, ConfigError, Readiness};
use serfdom_sim::{Fault, ModelSignatures, NodeIndex, Sim};

use crate::trust::{
    SECOND, add_newcomer, add_record, admin, await_agreement, begin_write, cluster, credential_of,
    effects_at, fire, node, plain, restart, signer, value, write,
};

#[track_caller]
fn start(
    sim: &mut Sim,
    at: NodeIndex,
    credential: Option<Credential>,
    is_audit: bool,
) -> Result<(), TrustError> {
    let result =
        sim.start_with(at, |config| (config.credential, config.trust_audit) = (credential, is_audit));
    result.map_err(|error| match error {
        ConfigError::Trust(error) => error,
        other => panic!("{other}"),
    })
}

#[test]
fn disk_with_records_needs_a_credential_of_its_cluster() {
    let sim = &mut cluster(2);
    let foreign = credential_of(&AdminKey::new(&ModelSignatures, &[99; 32]), 1);

    assert_eq!(start(sim, 1, None, false), Err(TrustError::StoredRecords));
    assert_eq!(start(sim, 1, Some(foreign.clone()), false), Err(TrustError::StoredForOtherCluster));
    assert_eq!(start(sim, 1, Some(credential_of(&admin(), 1)), false), Ok(()));

    // The audit mode changes the admin key.
    assert_eq!(start(sim, 1, Some(foreign.clone()), true), Ok(()));
    sim.run(SECOND);
    assert_eq!(start(sim, 1, Some(foreign), false), Ok(()));
}

#[test]
fn invitation_for_another_name_does_not_start() {
    let sim = &mut cluster(2);
    let result = start(sim, 1, Some(credential_of(&admin(), 0)), false);
    assert!(matches!(result, Err(TrustError::WrongName { .. })), "{result:?}");
}

#[test]
fn node_that_has_stored_its_revocation_does_not_start() {
    let sim = &mut cluster(2);
    add_record(sim, 0, admin().revoke(signer(1).id));
    sim.run(SECOND);

    for is_audit in [false, true] {
        let result = start(sim, 1, Some(credential_of(&admin(), 1)), is_audit);
        assert_eq!(result, Err(TrustError::Revoked(signer(1).id)));
    }
    assert_eq!(start(sim, 1, admin().invite("n0001", "web", &[50; 32]).ok(), false), Ok(()));
}

#[test]
fn unsigned_values_need_a_collection_before_roles_are_enforced() {
    let sim = &mut Sim::new(1);
    sim.add(plain(0)).unwrap();
    for change in [Write::put("a", "1"), Write::put("b", "1"), Write::delete("c")] {
        write(sim, 0, change);
    }

    let credential = || Some(credential_of(&admin(), 0));
    for _ in 0..2 {
        assert_eq!(start(sim, 0, credential(), false), Err(TrustError::UnsignedValues(2)));
        assert_eq!(start(sim, 0, credential(), true), Ok(()));
        sim.run(SECOND);
    }

    assert_eq!(add_record(sim, 0, admin().raise_floor(1)).len(), 2);
    assert_eq!(start(sim, 0, credential(), false), Ok(()));
    assert_eq!(value(sim, 0, "a"), Some("1"));
}

#[test]
fn cluster_works_after_a_year_with_a_reinstalled_node() {
    let sim = &mut cluster(4);
    write(sim, 3, Write::put("status/3", "old"));
    sim.run(60 * SECOND);

    (0..4).for_each(|at| sim.power_off(at));
    sim.run(Duration::from_secs(365 * 24 * 3600));
    sim.wipe(3);
    (0..4).for_each(|at| restart(sim, at, (at + 3) % 4));
    await_agreement(sim);

    for at in 0..4 {
        assert_eq!(value(sim, at, "status/3"), Some("old"));
        assert_eq!(node(sim, at).member_states().unwrap().len(), 4);
    }

    fire(sim, 3, "ready", "new");
    begin_write(sim, 3, Write::put("status/3", "new"));
    let mut seen = effects_at(sim, 1, SECOND);
    seen.sort();
    assert_eq!(seen, ["event ready new", "value status/3"]);
    assert!(sim.nodes().all(|node| node.stats().trust_refused == 0));
}

#[test]
fn newcomer_has_no_members_until_it_can_verify_them() {
    let sim = &mut cluster(3);
    let at = add_newcomer(sim);

    while node(sim, at).readiness(sim.now()) < Readiness::HasMembers {
        assert!(sim.step(sim.now() + 10 * SECOND));
    }
    assert!((0..3).all(|peer| node(sim, at).verify_member(sim.name(peer).as_bytes()).unwrap().is_ok()));
}

#[test]
fn member_of_another_admin_key_does_not_keep_a_node_from_catching_up() {
    let sim = &mut cluster(1);
    let credential = Some(credential_of(&AdminKey::new(&ModelSignatures, &[99; 32]), 1));
    sim.add(Config { credential, ..plain(1) }).unwrap();
    sim.join(1, 0);
    sim.run(SECOND);

    restart(sim, 0, 1);
    assert!(sim.until(10 * SECOND, SECOND, |sim| node(sim, 0).values_status().is_confirmed));
    write(sim, 0, Write::put("config/x", "1"));
}

#[test]
fn member_that_withholds_its_values_does_not_keep_a_majority_from_catching_up() {
    let sim = &mut cluster(4);
    (0..3).for_each(|at| sim.power_off(at));
    write(sim, 3, Write::put("status/3", vec![0; 3000]));
    sim.network.faults.insert(3, Fault { refuses_streams: true, ..Fault::default() });
    (0..3).for_each(|at| restart(sim, at, 0));
    let confirmed = |sim: &Sim| (0..3).filter(|at| node(sim, *at).values_status().is_confirmed).count();
    sim.join(3, 0);

    sim.run(30 * SECOND);
    assert_eq!(confirmed(sim), 0);

    assert!(sim.until(60 * SECOND, SECOND, |sim| confirmed(sim) == 3));
}
