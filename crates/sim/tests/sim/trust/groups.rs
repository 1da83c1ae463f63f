//! Many nodes with one invitation.

use serfdom_proto::serf::Config;
use serfdom_proto::serf::trust::TrustError;
use serfdom_sim::Sim;

use crate::trust::{
    MS, SECOND, add_record, admin, await_agreement, cluster, date, effects_at, inject, node, secret, signer,
};

fn check_group(size: usize) {
    let sim = &mut cluster(1);
    let group = admin().invite("n*", "web", &secret(1)).unwrap();
    add_record(sim, 0, group.record().clone());
    let records = node(sim, 0).trust_status().unwrap().digest;

    for at in 1..=size {
        let mut config = Config { credential: Some(group.clone()), awaits_join: true, ..Sim::lan(at) };
        config.gossip.compression = false;
        sim.add(config).unwrap();
        sim.join(at, 0);
        sim.run(20 * MS);
    }
    await_agreement(sim);

    assert_eq!(sim.state_disk(0).content().records.len(), 3);
    for node in sim.nodes() {
        assert_eq!(node.trust_status().unwrap().digest, records);
        assert_eq!(node.member_states().unwrap().len(), size + 1);
    }

    // No node starts with a name outside its invitation, so the test signs for it.
    let mut outsider = Sim::lan(size + 1);
    outsider.gossip.name = "db-1".into();
    let outsider = sim.add(outsider).unwrap();
    sim.join(outsider, 0);
    sim.run(SECOND);

    let state = signer(1).member_state(b"db-1", date(sim), &sim.addr(outsider), ["role", "web"]);
    inject(sim, 0, &state);
    assert_eq!(effects_at(sim, 0, SECOND), [""; 0]);
    assert_eq!(node(sim, 0).verify_member(b"db-1"), Some(Err(TrustError::Unsigned)));
    assert!(node(sim, 0).trust_status().unwrap().refusals[0].0.ends_with("is for 'n*', not for 'db-1'"));
}

#[test]
fn group_of_60_adds_no_records_and_admits_no_other_name() {
    check_group(60);
}

#[test]
#[ignore = "takes minutes; run `cargo test -p serfdom-sim --test sim group_of_1000 -- --ignored`"]
fn group_of_1000_adds_no_records_and_admits_no_other_name() {
    check_group(1000);
}
