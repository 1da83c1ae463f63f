//! Invitations that outlive the gossip key, and rotations while members are down.

use std::path::Path;

use serde_json::json;

use super::{
    assert_fails, first_machine, invite, keyring, machine, new_cluster, parse, printed, run, start_member,
    stranger, succeed, trust_list, wait_value, wait_verified, web_member,
};
use crate::agents::Agent;
use crate::harness::wait::until;

const REVOKED: &str = "encryption key: the invitation is revoked";

/// A file that the release 0.2.0 has made.
fn issued(name: &str) -> String {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../compatibility/0.2.0/issued");
    std::fs::read_to_string(folder.join(name)).expect(name)
}

fn without_seeds(invitation: &str) -> String {
    let mut invitation = parse(invitation);
    invitation["retry_join"] = json!([]);
    invitation.to_string()
}

fn released_cluster(settings: serde_json::Value) -> Agent {
    let mut ops = machine("ops", &issued("ops.invitation"), settings);
    serfdom::files::replace(&ops.path("admin.key"), issued("admin.key").as_bytes()).unwrap();
    ops.start(&[]);
    succeed(&ops, "trust role web -service=web");
    ops
}

/// It exits unless its first join succeeds.
fn released_member(ops: &Agent) -> Agent {
    machine("web", &without_seeds(&issued("web.invitation")), json!({"start_join": [ops.gossip]}))
}

#[test]
fn invitation_of_0_2_0_joins_after_three_rotations_until_it_is_revoked() {
    let ops = released_cluster(json!({}));
    for _ in 0..3 {
        succeed(&ops, "keys -rotate");
    }

    let mut web = start_member(&ops, released_member(&ops));
    assert_eq!(keyring(&web), keyring(&ops));
    web.wait_log("fetched the current encryption key: from=ops");

    // The data directory belongs to the fetched key, and a damaged file of proofs is replaced.
    web.kill();
    web.write("data/keyring.rotations", "damaged");
    let web = start_member(&ops, web);
    web.wait_log("keyring.rotations: it is damaged");
    assert!(!web.log().contains("fetched") && !web.read("data/owner").contains("pending move"));
    let proofs = || std::fs::read(web.path("data/keyring.rotations")).unwrap();
    until("web has the proof again", || (proofs() != b"damaged").then_some(()));

    succeed(&ops, "revoke web");
    let mut copy = released_member(&ops);
    copy.spawn(&[]);
    assert_eq!(copy.exit_code(), Some(1));
    copy.wait_log(&format!("fetched no {REVOKED}"));
    ops.wait_log(&format!("refused the {REVOKED}"));
    assert_ne!(keyring(&web), keyring(&ops));
}

#[test]
fn old_invitation_joins_a_cluster_that_was_rebuilt_with_a_new_key() {
    let key = "MDEyMzQ1Njc4OWFiY2RlZg==";
    let ops = released_cluster(json!({"encrypt_key": key}));

    let web = start_member(&ops, released_member(&ops));

    assert_eq!(keyring(&web), [key]);
}

#[test]
fn foreign_invitation_gets_no_key() {
    let ops = new_cluster(json!({}));
    let mut foreign = first_machine(json!({}));
    foreign.start(&[]);

    assert_fails(&foreign, &format!("join {}", ops.gossip), "no installed keys could decrypt");

    for agent in [&ops, &foreign] {
        agent.wait_log("encryption key: the two invitations are not from the same admin key");
    }
    assert_ne!(keyring(&foreign), keyring(&ops));
}

#[test]
fn only_seed_that_hands_over_no_key_gets_a_hint_at_the_invitation() {
    let ops = new_cluster(json!({}));
    let seed = stranger(&ops, "stranger", json!({}));

    let mut foreign = first_machine(json!({"retry_join": [seed.gossip]}));
    foreign.start(&[]);

    foreign.wait_log("no member has handed over the encryption key");
}

#[test]
fn members_that_were_down_during_a_revocation_leave_their_island() {
    let mut ops = new_cluster(json!({}));
    let mut members = ["web-1", "web-2", "web-3"].map(|name| web_member(&ops, name, json!({})));
    let old_keys = keyring(&ops);
    let current =
        machine("web-4", &without_seeds(&invite(&ops, "web-4")), json!({"retry_join": [ops.gossip]}));
    members.iter_mut().for_each(|member| member.kill_after_probe_by(&ops));
    for member in &members {
        ops.wait_status(&member.name, "failed");
    }
    let mut current = start_member(&ops, current);

    let output = run(&ops, "revoke web-1");
    let text = printed(&output);
    assert!(output.status.success() && text.contains("after 0.2.0: web-2, web-3.\n"), "{text}");
    let preview = run(&ops, "keys -rotate -dry-run");
    assert!(preview.status.success() && printed(&preview).contains("Would skip web-2"), "{preview:?}");
    succeed(&ops, "keys -rotate");
    succeed(&ops, "kv put -copies=2 greeting hello");
    ops.kill();
    current.kill();

    members.iter_mut().for_each(|member| member.start(&[]));
    let [stolen, second, third] = &members;
    for member in [second, third] {
        member.join(stolen);
        wait_verified(member, "web-1");
    }

    // No admin runs, and only the current member has the address of the other side.
    current.start(&[&format!("-retry-join={}", second.gossip)]);
    for member in [second, third] {
        wait_value(member, "greeting", "hello");
        assert_eq!(keyring(member), keyring(&ops));
        assert_eq!(trust_list(member)["revoked"].as_array().unwrap().len(), 1);
        assert_fails(stolen, &format!("join {}", member.gossip), "no installed keys could decrypt");
    }
    assert_eq!(keyring(stolen), old_keys);
}

#[test]
fn excluded_invitation_fetches_no_key_after_further_rotations() {
    let ops = new_cluster(json!({}));
    let web = web_member(&ops, "web-1", json!({}));
    let keys = keyring(&ops);

    let output = run(&ops, "keys -rotate -exclude=web-1");
    let text = printed(&output);
    assert!(output.status.success() && text.contains("only `serf revoke` shuts it out"), "{text}");
    succeed(&ops, "keys -rotate");

    assert_fails(&web, &format!("join {}", ops.gossip), "has shut the invitation out");
    assert_eq!(keyring(&web), keys);
}

#[test]
fn admin_finishes_a_rotation_that_it_has_not_seen() {
    for command in ["keys -rotate", "revoke spare"] {
        let ops = new_cluster(json!({}));
        invite(&ops, "spare");
        let mut web = web_member(&ops, "web-1", json!({}));
        let old_keys = keyring(&ops);

        web.kill();
        let exclusion = json!({"format": 1, "exclusion": {"excluded": ["gone"], "is_complete": false}});
        web.write("data/keyring.exclusion", &exclusion.to_string());
        let web = start_member(&ops, web);
        web.wait_log("the keys are locked");

        succeed(&ops, command);

        assert_ne!(keyring(&web), old_keys);
        succeed(&ops, "keys -list");
    }
}

#[test]
fn failed_member_without_an_invitation_still_stops_a_rotation() {
    let ops = new_cluster(json!({}));
    stranger(&ops, "plain", json!({})).kill_after_probe_by(&ops);
    ops.wait_status("plain", "failed");

    assert_fails(&ops, "keys -rotate", "plain: has failed, and would be locked out");
}

#[test]
fn revocation_that_a_silent_member_stops_advises_no_flag_of_another_command() {
    // With such rare probes, the member stays listed as alive.
    let ops = new_cluster(json!({"gossip": {"probe_interval": "10m"}}));
    let _witness = web_member(&ops, "web-1", json!({"gossip": {"probe_interval": "10m"}}));
    let silent = web_member(&ops, "web-2", json!({}));
    invite(&ops, "spare");
    silent.signal("-STOP");

    let text = assert_fails(&ops, "revoke spare", "when `serf members` lists it as failed");

    assert!(!text.contains("-exclude"), "{text}");
}
