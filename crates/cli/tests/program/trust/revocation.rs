//! `serf revoke`.

use serde_json::json;

use super::{
    RECORDER, assert_fails, field, handled, invitation, invite, keyring, machine, new_cluster, parse,
    printed, run, start_member, stranger, succeed, trust_list, wait_printed, wait_value, wait_verified,
    web_member,
};

#[test]
fn revoked_machine_loses_the_key_under_each_name_and_its_values_stay() {
    let ops = new_cluster(json!({}));
    let honest = web_member(&ops, "web-1", json!({}));
    let old_keys = keyring(&ops);

    // The audit mode would accept any key. The second agent takes the name of an unused invitation.
    let stolen = web_member(&ops, "web-2", json!({"trust_audit": true}));
    invite(&ops, "spare");
    let second = stranger(&stolen, "spare", json!({}));
    ops.wait_status("spare", "alive");

    succeed(&stolen, "kv put status/web/2 up");
    wait_value(&ops, "status/web/2", "up");

    let text = succeed(&ops, "revoke web-2 -force");
    assert!(text.contains("Kept 1 value that it has written; check them:\n    status/web/2\n"), "{text}");
    assert!(text.contains("replaced the key on 2 members") && !text.contains("has the old key"), "{text}");

    let new_keys = keyring(&ops);
    assert!(new_keys.len() == 1 && new_keys != old_keys);
    assert_eq!(keyring(&honest), new_keys);

    for agent in [&stolen, &second] {
        assert_fails(agent, &format!("join {}", ops.gossip), "no installed keys could decrypt");
        assert_eq!(keyring(agent), old_keys);
        assert_eq!(ops.status_of(&agent.name), None);
    }

    // A newcomer receives only values with a valid signature.
    let newcomer = web_member(&ops, "web-3", json!({}));
    for agent in [&ops, &honest, &newcomer] {
        assert_eq!(succeed(agent, "kv get status/web/2"), "up");
    }
}

#[test]
fn revocation_finishes_while_a_member_is_down_and_can_be_repeated() {
    let ops = new_cluster(json!({}));
    let mut honest = web_member(&ops, "web-1", json!({}));
    let stolen = web_member(&ops, "web-2", json!({}));
    let id = field(&invitation(&ops, "web-2"), "id");
    let old_keys = keyring(&ops);

    honest.kill_after_probe_by(&ops);
    ops.wait_status("web-1", "failed");
    let output = run(&ops, "revoke web-2");
    let text = printed(&output);
    assert!(output.status.success() && text.contains("until they are back: web-1"), "{text}");
    assert_eq!(trust_list(&ops)["revoked"], json!([id]));
    assert_ne!(keyring(&ops), old_keys);

    honest.start(&[]);
    wait_verified(&honest, "ops");
    wait_verified(&ops, "web-1");
    let result = parse(&succeed(&ops, "revoke web-2 -format=json"));

    assert_eq!(result["rotated"], true);
    assert_ne!(keyring(&ops), old_keys);
    assert_eq!(keyring(&honest), keyring(&ops));
    assert_eq!(keyring(&stolen), old_keys);
}

#[test]
fn keep_key_ends_only_the_rights_and_the_invitation_does_not_start_again() {
    let ops = new_cluster(json!({"event_handlers": [RECORDER]}));
    let mut web = web_member(&ops, "web-1", json!({"trust_audit": true}));
    let id = field(&invitation(&ops, "web-1"), "id");
    let revoked = format!("the invitation {id} is revoked");
    let keys = keyring(&ops);

    succeed(&web, "kv put status/web/1 up");
    wait_value(&ops, "status/web/1", "up");

    let result = parse(&succeed(&ops, "revoke web-1 -keep-key -format=json"));
    let expected = json!({
        "invitation": id, "values": 1, "keys": ["status/web/1"], "rotated": false, "stale_invitations": [], "error": null,
    });
    assert_eq!(result, expected);
    assert_eq!(keyring(&ops), keys);

    succeed(&web, "event hello");
    succeed(&web, "kv put status/web/1 forged");
    wait_printed(&ops, "doctor", &format!("event of 'web-1' refused: {revoked}"));
    wait_printed(&ops, "doctor", &format!("value of 'web-1' refused: {revoked}"));

    succeed(&ops, "event later");
    assert_eq!(handled(&ops, 1), ["user later ops"]);
    assert_eq!(succeed(&ops, "kv get status/web/1"), "up");

    wait_printed(&web, "trust list", "has 1 revoked invitation");

    // A write returns when the data directory has it, and the earlier revocation too.
    succeed(&web, "kv put status/web/1 flushed");
    web.kill();
    web.spawn(&[]);
    assert_eq!(web.exit_code(), Some(1));
    assert!(web.log().contains(&revoked), "{}", web.log());
}

#[test]
fn unused_invitation_is_useless_after_its_revocation() {
    let ops = new_cluster(json!({}));
    let [mut first, mut second] =
        ["web-1", "web-2"].map(|name| machine(name, &invite(&ops, name), json!({})));
    let revoked = format!("the invitation {} is revoked", field(&invitation(&ops, "web-1"), "id"));
    let old_keys = keyring(&ops);

    // With the gossip key, the machine joins and receives its own revocation.
    succeed(&ops, "revoke web-1 -keep-key");
    first.start(&[]);
    wait_printed(&first, "trust list", "has 1 revoked invitation");
    assert_fails(&first, "event hello", &revoked);
    first.wait_log("the invitation of this node is revoked");
    assert_eq!(trust_list(&ops)["unverified"][0]["name"], "web-1");

    succeed(&ops, "revoke web-2 -force");
    assert_ne!(keyring(&ops), old_keys);

    second.start(&[]);
    second.wait_log("no installed keys could decrypt");
    assert_eq!(ops.members().len(), 1);
}

#[test]
fn dry_runs_leave_the_invitation_the_role_and_the_key_alone() {
    let ops = new_cluster(json!({}));
    let _web = web_member(&ops, "web-1", json!({}));
    let before = (trust_list(&ops), keyring(&ops));

    let text = succeed(&ops, "revoke web-1 -dry-run");
    assert!(text.ends_with("Would shut out web-1\nWould replace the encryption key\n"), "{text}");
    assert_fails(&ops, "revoke ops -dry-run", "has this invitation itself");

    let text = succeed(&ops, "trust role web -add -service=api -dry");
    assert!(text.contains("-service=web") && text.contains("-service=api"), "{text}");
    assert_eq!((trust_list(&ops), keyring(&ops)), before);
}

#[test]
fn revocation_after_a_blackout_does_not_wait_for_the_stolen_machine() {
    let mut ops = new_cluster(json!({}));
    let [mut honest, mut absent, mut stolen] =
        ["web-1", "web-2", "web-3"].map(|name| web_member(&ops, name, json!({})));
    succeed(&stolen, "kv put -copies=4 status/web/3 up");
    let old_keys = keyring(&ops);

    for agent in [&mut ops, &mut honest, &mut absent, &mut stolen] {
        agent.kill();
    }
    ops.start(&[]);
    let honest = start_member(&ops, honest);
    succeed(&ops, "revoke web-3");

    assert!(keyring(&ops) != old_keys && keyring(&honest) == keyring(&ops));
    let absent = start_member(&ops, absent);
    for agent in [&ops, &honest, &absent] {
        wait_value(agent, "status/web/3", "up");
    }
}
