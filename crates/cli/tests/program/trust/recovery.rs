//! The commands of the admin after a failure, or after a member has exceeded its role.

use serde_json::json;

use super::{
    WEB, assert_fails, field, invitation, invite, keyring, new_cluster, succeed, wait_printed, wait_verified,
    web_member,
};

#[test]
fn command_that_a_failed_revocation_prints_completes_it() {
    let ops = new_cluster(json!({}));
    let mut honest = web_member(&ops, "web-1", json!({}));
    let stolen = web_member(&ops, "web-2", json!({}));

    honest.kill_after_probe_by(&ops);
    ops.wait_status("web-1", "failed");
    let text = assert_fails(&ops, "revoke web-2", "can still read");
    let (_, again) = text.rsplit_once("run `serf ").expect("a command");
    let (again, _) = again.split_once('`').expect("its end");

    honest.start(&[]);
    wait_verified(&honest, "ops");
    wait_verified(&ops, "web-1");
    succeed(&ops, again);
    assert_ne!(keyring(&ops), keyring(&stolen));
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
    let mut honest = web_member(&ops, "web-1", json!({}));
    let _stolen = web_member(&ops, "web-2", json!({}));
    let id = field(&invitation(&ops, "web-2"), "id");
    invite(&ops, "web-2");

    honest.kill_after_probe_by(&ops);
    ops.wait_status("web-1", "failed");
    assert_fails(&ops, &format!("revoke {id}"), &format!("run `serf revoke {id}`"));
}
