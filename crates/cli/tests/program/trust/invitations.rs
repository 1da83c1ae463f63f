//! `serf trust init`, `serf invite`, and the start of an invited machine.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use serde_json::json;

use super::{
    assert_fails, field, first_machine, invitation, invite, keyring, machine, new_cluster, parse,
    start_member, succeed, trust_list, wait_value,
};
use crate::agents::{Agent, Program};

#[test]
fn member_starts_from_only_its_invitation_and_a_data_directory() {
    let ops = new_cluster(json!({"gossip": {"label": "blue"}}));
    succeed(&ops, "kv put config/x 1");

    let file = invite(&ops, "web-1");
    let install = |gossip: Option<&str>| {
        let mut web = Agent::new(Program::Ours, "web-1", &["-config-file=web-1.json", "-data-dir=data"]);
        web.has_name_flag = false;
        if let Some(address) = gossip {
            web.gossip = address.to_owned();
        }
        web.write("web-1.json", &file);
        start_member(&ops, web)
    };

    let mut web = install(None);
    wait_value(&web, "config/x", "1");
    assert_eq!(keyring(&web), [field(&parse(&file), "encrypt_key")]);
    assert_eq!(keyring(&web), keyring(&ops));
    assert_eq!(trust_list(&web), trust_list(&ops));
    assert_eq!(invitation(&ops, "web-1")["role"], "web");

    // A reinstalled machine has only the file again.
    web.kill();
    let reinstalled = install(Some(&web.gossip));
    succeed(&reinstalled, "kv put status/web/1 back");
    wait_value(&ops, "status/web/1", "back");
}

#[test]
fn invitation_has_the_given_addresses() {
    let ops = new_cluster(json!({}));
    assert_eq!(parse(&invite(&ops, "web-1")).get("bind"), None);

    let file = parse(&succeed(&ops, "invite web-2 -role=web -bind=127.0.0.2 -join=127.0.0.3:7946"));
    assert_eq!((&file["bind"], &file["retry_join"]), (&json!("127.0.0.2"), &json!(["127.0.0.3:7946"])));
}

/// Editors on Windows add a byte order mark and CRLF, and the `>` of PowerShell writes UTF-16.
#[test]
fn one_invitation_serves_a_group_also_when_it_is_saved_on_windows() {
    let ops = new_cluster(json!({}));
    let on_windows = |text: &str| format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let in_utf16 = |text: &str| Vec::from_iter(on_windows(text).encode_utf16().flat_map(u16::to_le_bytes));

    ops.directory.write("admin.key", &in_utf16(&ops.read("admin.key")));
    let file = invite(&ops, "web-*");
    assert!(parse(&file).get("node_name").is_none(), "{file}");

    let forms =
        [("web-1", file.clone().into()), ("web-2", on_windows(&file).into()), ("web-3", in_utf16(&file))];
    let members = forms.map(|(name, bytes)| {
        let agent = machine(name, "", json!({}));
        agent.directory.write("invitation.json", &bytes);
        start_member(&ops, agent)
    });

    assert_eq!(invitation(&ops, "web-*")["members"].as_array().map(Vec::len), Some(members.len()));
    assert_eq!(trust_list(&ops)["invitations"].as_array().map(Vec::len), Some(2));
}

#[test]
fn admin_key_is_private_and_is_never_overwritten() {
    let ops = first_machine(json!({}));
    let key = ops.read("admin.key");

    let mode = fs::metadata(ops.path("admin.key")).expect("a file").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    assert!(!ops.read("invitation.json").contains(key.trim()));

    for line in ["trust init -new ops", "trust init -new -force ops"] {
        let text = assert_fails(&ops, line, "'admin.key' exists already");
        assert!(!text.contains("identity"), "{text}");
        assert_eq!(ops.read("admin.key"), key);
    }
}

#[test]
fn failed_init_leaves_no_admin_key() {
    let ops = machine("ops", "", json!({}));

    assert_fails(&ops, "trust init ops", "To begin a new cluster, add -new.");
    assert_fails(&ops, "trust init -new o*ps", "invalid name 'o*ps'");
    assert!(!ops.path("admin.key").exists());
}
