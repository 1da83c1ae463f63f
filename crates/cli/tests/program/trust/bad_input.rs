//! Invitations, admin keys and data directories that are damaged, or do not belong together.

use serde_json::json;

use super::{
    FILES, assert_fails, field, first_machine, machine, new_cluster, parse, printed, run, succeed, trust_list,
};
use crate::agents::Agent;

fn check_config(agent: &Agent) -> String {
    format!("agent -check-config -node={} {}", agent.name, FILES.join(" "))
}

/// Asserts that `-check-config` and the start both fail for this reason. Returns all that they have printed.
#[track_caller]
fn assert_does_not_start(agent: &mut Agent, reason: &str) -> String {
    let checked = assert_fails(agent, &check_config(agent), reason);

    agent.spawn(&[]);
    assert_eq!(agent.exit_code(), Some(1));
    assert!(agent.log().contains(reason), "{}", agent.log());
    checked + &agent.log()
}

/// A part of a secret is a leak too.
#[track_caller]
fn assert_hidden(secret: &str, text: &str) {
    let (_, encoded) = secret.trim().split_once('.').expect("a prefix");
    for part in encoded.as_bytes().as_chunks::<12>().0 {
        assert!(!text.contains(&*String::from_utf8_lossy(part)), "{text}");
    }
}

#[test]
fn damaged_invitation_names_the_cause_but_not_the_secret() {
    let mut ops = first_machine(json!({}));
    let file = ops.read("invitation.json");
    let (identity, admin_key) = (field(&parse(&file), "identity"), ops.read("admin.key"));
    let with = |text: &str| file.replace(&identity, text);
    let middle = identity.len() / 2;

    for (content, reason) in [
        (file[..file.len() - 40].to_owned(), "invitation.json"),
        (with(&identity[..middle]), "it is truncated or damaged: copy it again"),
        (with(&identity[..identity.len() - 1]), "it is truncated or damaged: copy it again"),
        (with(&format!("{}\n{}", &identity[..middle], &identity[middle..])), "invitation.json"),
        (with(&identity[20..]), "it is not an identity, which begins with 'serfdom-1.'"),
        (with(&identity.replace("serfdom-1.", "serfdom-2.")), "not an identity that this version reads"),
        (with(admin_key.trim()), "it is the admin key, which must never be given to an agent"),
    ] {
        ops.write("invitation.json", &content);
        let text = assert_does_not_start(&mut ops, reason);

        assert_hidden(&identity, &text);
        assert_hidden(&admin_key, &text);
    }
}

#[test]
fn check_config_and_the_log_never_have_the_identity() {
    let mut ops = first_machine(json!({}));
    let identity = field(&parse(&ops.read("invitation.json")), "identity");

    let output = run(&ops, &check_config(&ops));
    assert!(output.status.success() && printed(&output).contains("identity"), "{}", printed(&output));
    assert_hidden(&identity, &printed(&output));

    ops.start(&[]);
    assert_hidden(&identity, &succeed(&ops, "info"));
    assert_hidden(&identity, &ops.log());

    ops.kill();
    ops.write("config.json", &json!({"identity": [identity], "identiti": identity}).to_string());
    assert_hidden(&identity, &assert_does_not_start(&mut ops, "identit"));
}

#[test]
fn invitation_needs_its_name_and_a_data_directory() {
    let ops = first_machine(json!({}));
    let group = succeed(&ops, "trust init -new web-* -admin-key=group.key");

    let mut other = machine("ops-2", &ops.read("invitation.json"), json!({}));
    assert_does_not_start(&mut other, "the invitation is for 'ops', not for 'ops-2'");
    assert_does_not_start(&mut machine("db-1", &group, json!({})), "is for 'web-*', not for 'db-1'");

    let line = format!("agent -config-file=invitation.json -bind={} -rpc-addr={}", ops.gossip, ops.rpc);
    assert_fails(&ops, &format!("{line} -check-config"), "the agent has no data directory");
    assert_fails(&ops, &line, "the agent has no data directory");
}

#[test]
fn data_directory_with_records_needs_an_identity_of_its_cluster() {
    let mut ops = new_cluster(json!({}));
    succeed(&ops, "kv put config/x 1");
    ops.kill();
    let own = ops.read("invitation.json");

    ops.write("invitation.json", "{}");
    assert_does_not_start(&mut ops, "the data directory belongs to a cluster with invitations");

    ops.write("invitation.json", &first_machine(json!({})).read("invitation.json"));
    assert_does_not_start(
        &mut ops,
        "the invitation is for another cluster, not the one in the data directory",
    );

    ops.write("invitation.json", &own);
    ops.start(&[]);
    assert_eq!(succeed(&ops, "kv get config/x"), "1");
    assert_eq!(trust_list(&ops)["roles"]["web"]["service"], json!(["web"]));
}

#[test]
fn admin_key_and_invitation_of_another_cluster_change_nothing() {
    let ops = new_cluster(json!({}));
    let before = trust_list(&ops);
    let key = ops.read("admin.key");

    // Without -new, the other cluster has the same gossip key, and `ops` as its seed.
    let foreign = succeed(&ops, "trust init intruder -force -admin-key=other.key");
    ops.write("cut.key", &key[..key.len() / 2]);

    for (file, reason) in [
        ("missing.key", "There is no admin key in 'missing.key'"),
        ("other.key", "'other.key' is the admin key of the cluster"),
        ("cut.key", "it is truncated or damaged"),
        ("config.json", "it is not an admin key"),
    ] {
        for line in ["trust role db", "trust collect", "invite web-1 -role=web", "revoke ops"] {
            assert_hidden(&key, &assert_fails(&ops, &format!("{line} -admin-key={file}"), reason));
        }
    }
    assert_eq!(trust_list(&ops), before);

    let mut intruder = machine("intruder", &foreign, json!({}));
    intruder.start(&[]);
    ops.wait_status("intruder", "alive");
    intruder.wait_log("another cluster");

    let after = trust_list(&ops);
    assert_eq!(after["unverified"][0]["name"], "intruder");
    assert_eq!(after["invitations"], before["invitations"]);
}

#[test]
fn unsigned_values_stop_a_start_without_the_audit_mode() {
    let mut ops = first_machine(json!({}));
    let invitation = ops.read("invitation.json");

    ops.write("invitation.json", "{}");
    ops.start(&[]);
    succeed(&ops, "kv put config/x 1");
    ops.kill();

    ops.write("invitation.json", &invitation);
    assert_does_not_start(&mut ops, "the data directory has 1 unsigned value");

    ops.write("config.json", r#"{"trust_audit": true}"#);
    succeed(&ops, &check_config(&ops));
    assert_eq!(parse(&succeed(&ops, "kv export -data-dir=data"))["values"][0]["value"], "1");
}
