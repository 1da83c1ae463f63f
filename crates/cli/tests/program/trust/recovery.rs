//! The commands of the admin after a failure, or after a member has exceeded its role.

use serde_json::json;

use super::{
    WEB, assert_fails, field, invitation, invite, keyring, machine, new_cluster, start_member, succeed,
    wait_printed, wait_verified, web_member,
};
use crate::agents::Agent;

fn member_that_stops_rotations(ops: &Agent) -> Agent {
    web_member(ops, "web-1", json!({"gossip": {"gossip_verify_incoming": false}}))
}

#[test]
fn command_that_a_failed_revocation_prints_completes_it() {
    let ops = new_cluster(json!({}));
    let mut honest = member_that_stops_rotations(&ops);
    let stolen = web_member(&ops, "web-2", json!({}));
    let text = assert_fails(&ops, "revoke web-2", "can still read");
    let (_, again) = text.rsplit_once("run `serf ").expect("a command");
    let (again, _) = again.split_once('`').expect("its end");

    wait_printed(&honest, "doctor", "The revocation of 'web-2' is not finished");
    honest.kill();
    honest.write("config.json", "{}");
    honest.start(&[]);
    wait_verified(&honest, "ops");
    wait_verified(&ops, "web-1");
    succeed(&ops, again);
    assert_ne!(keyring(&ops), keyring(&stolen));
    assert_eq!(keyring(&honest), keyring(&ops));
    assert!(!succeed(&honest, "trust list").contains("not finished"));
}

#[test]
fn peer_with_a_refused_value_confirms_a_record() {
    let ops = new_cluster(json!({}));
    succeed(&ops, "kv put config/x intended");
    let web = web_member(&ops, "web-1", json!({"trust_audit": true}));

    succeed(&web, "kv put config/x forged");
    wait_printed(&ops, "doctor", "value of 'web-1' refused");

    succeed(&ops, &format!("trust role web {WEB} -maintain=ops"));
}

#[test]
fn failed_revocation_does_not_advise_revoking_another_invitation_of_the_name() {
    let ops = new_cluster(json!({}));
    let _honest = member_that_stops_rotations(&ops);
    let mut stolen = web_member(&ops, "web-2", json!({}));
    let id = field(&invitation(&ops, "web-2"), "id");
    let replacement = invite(&ops, "web-2");
    assert_fails(&ops, &format!("revoke {id}"), &format!("run `serf revoke {id}`"));

    // Nor does the name finish the old revocation, and leave the machine that has it now.
    stolen.kill();
    let _second = start_member(&ops, machine("web-2", &replacement, json!({})));
    assert_fails(&ops, "revoke web-2", "Name the one you mean by its ID");
}
