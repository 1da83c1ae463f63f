//! The commands that would lock members out, or give one name two roles.

use serde_json::json;

use super::{
    WEB, assert_fails, field, invitation, invite, keyring, machine, new_cluster, start_member, stranger,
    succeed, trust_list, wait_value, web_member,
};
use crate::harness::host::Host;

/// The log is written in the background. An event marks the point up to which it must be complete.
fn added_records(ops: &Host) -> usize {
    let mark = format!("mark-{}-end", ops.log().len());
    succeed(ops, &format!("event -coalesce=false {mark}"));
    ops.wait_log(&mark);
    ops.log().matches("added a record of the admin key").count()
}

/// Asserts that a command fails, and adds no record and no key.
#[track_caller]
fn assert_refused(ops: &Host, line: &str, reason: &str) {
    let state = || (trust_list(ops), keyring(ops), added_records(ops));
    let before = state();

    let text = assert_fails(ops, line, reason);
    assert!(!text.contains("\"identity\""), "{text}");
    assert_eq!(state(), before, "{line}");
}

#[test]
fn name_has_one_role_and_an_agent_keeps_its_own_invitation() {
    let ops = new_cluster(json!({}));
    invite(&ops, "web-*");

    for names in ["web-1", "WEB-1", "w*", "*"] {
        assert_refused(&ops, &format!("invite {names} -role=admin"), "overlaps the invitation 'web-*'");
    }
    assert_refused(&ops, "invite Ops -role=web", "overlaps the invitation 'ops'");
    assert_refused(&ops, "invite db-1 -role=db", "There is no role 'db'");

    let id = field(&invitation(&ops, "ops"), "id");
    for arguments in ["ops", "ops -force", "ops -keep-key", &id] {
        assert_refused(&ops, &format!("revoke {arguments}"), "The agent has this invitation itself");
    }
    assert_refused(&ops, "revoke web-1", "belongs to the group 'web-*'");
    assert_refused(&ops, "revoke typo", "No invitation has the name or ID 'typo'");

    assert_refused(&ops, "trust role admin -event=deploy", "cannot be changed");
    assert_refused(&ops, "trust init ops -admin-key=second.key", "has an admin key already");
    assert!(!ops.path("second.key").exists());

    // The same role may overlap.
    invite(&ops, "web-1");
    assert_eq!(invitation(&ops, "web-1")["role"], "web");
}

#[test]
fn add_keeps_the_rights_of_a_role_and_repeats_none() {
    let ops = new_cluster(json!({}));
    let mut wanted = trust_list(&ops)["roles"].clone();
    wanted["web"]["service"] = json!(["web", "worker"]);

    for _ in 0..2 {
        succeed(&ops, "trust role web -add -service=worker");
        assert_eq!(trust_list(&ops)["roles"], wanted);
    }

    assert_refused(&ops, "trust role wbe -add -service=api", "There is no role 'wbe'");
    assert_refused(&ops, "trust role admin -add -service=api", "cannot be changed");
    assert_refused(&ops, "trust list -add", "-add is only for role");
}

#[test]
fn narrowing_a_role_or_revoking_a_group_needs_force_while_it_has_members() {
    let ops = new_cluster(json!({}));
    let web = start_member(&ops, machine("web-1", &invite(&ops, "web-*"), json!({})));
    succeed(&web, "kv put status/web/1 up");
    wait_value(&ops, "status/web/1", "up");

    let narrower = format!("trust role web {}", WEB.replace("status/web/*", "status/web/2"));
    assert_refused(&ops, &narrower, "takes -value=status/web/* from: web-1.");

    let text = succeed(&ops, &format!("{narrower} -force"));
    assert!(
        text.contains("Kept 1 value that its members may no longer write:\n    status/web/1\n"),
        "{text}"
    );
    assert_eq!(trust_list(&ops)["roles"]["web"]["value"], json!(["status/web/2"]));
    assert_fails(&web, "kv put status/web/1 down", "lacks the right 'value'");
    assert_eq!(succeed(&web, "kv get status/web/1"), "up");

    for line in ["revoke web-*", "revoke web-* -keep-key"] {
        assert_refused(&ops, line, "revokes a group with live members: web-1.");
    }
    succeed(&ops, "revoke web-* -force");
    assert_eq!(ops.status_of("web-1"), None);

    succeed(&ops, "trust role web -force");
    assert_eq!(trust_list(&ops)["roles"]["web"], json!({}));
}

#[test]
fn shutting_out_an_unverified_member_needs_force_but_collecting_without_a_failed_one_does_not() {
    let ops = new_cluster(json!({}));
    let mut web = web_member(&ops, "web-1", json!({}));
    let _witness = web_member(&ops, "web-2", json!({}));
    let legacy = stranger(&ops, "legacy", json!({}));

    web.kill_after_probe_by(&ops);
    ops.wait_status("web-1", "failed");
    assert!(succeed(&ops, "trust collect").contains("Collected 0 old deletions"));

    assert_refused(&ops, "revoke web-1", "without a valid invitation: legacy.");
    succeed(&ops, "revoke web-1 -force");
    assert_ne!(keyring(&legacy), keyring(&ops));
    assert_eq!(ops.status_of("legacy"), None);
}

#[test]
fn collecting_without_the_unsigned_values_of_a_peer_needs_force() {
    let ops = new_cluster(json!({}));
    let web = web_member(&ops, "web-1", json!({"trust_audit": true}));
    succeed(&web, "kv put config/x beyond-its-role");

    assert_refused(&ops, "trust collect", "have some, or do not answer: web-1.");
    succeed(&ops, "trust collect -force");
}

#[test]
fn unverified_member_with_a_name_of_a_group_does_not_pass_for_the_group() {
    let ops = new_cluster(json!({}));
    invite(&ops, "web-*");
    let _stranger = stranger(&ops, "web-1", json!({}));

    assert_refused(&ops, "revoke web-1", "belongs to the group 'web-*'");
}
