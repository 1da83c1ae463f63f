//! A running cluster turns roles on through `trust_audit`.

use serde_json::json;

use super::{
    RECORDER, WEB, assert_fails, field, handled, invite, machine, parse, run, stranger, succeed, trust_list,
    wait_printed, wait_value, wait_verified,
};
use crate::agents::KEYS;
use crate::harness::host::Host;

/// The doctor's findings, each as `CODE NODE`.
fn findings(agent: &Host) -> Vec<String> {
    let report = parse(&String::from_utf8_lossy(&run(agent, "doctor -format=json").stdout));
    let findings = report["findings"].as_array().expect("a list");
    findings.iter().map(|it| format!("{} {}", field(it, "code"), field(it, "node"))).collect()
}

#[track_caller]
fn assert_findings(agent: &Host, present: &[&str], absent: &[&str]) {
    let findings = findings(agent);
    let has = |finding: &&str| findings.iter().any(|it| it == finding);
    assert!(present.iter().all(has) && !absent.iter().any(has), "{findings:?}");
}

#[test]
fn audit_mode_accepts_and_reports_until_the_cluster_enforces_roles() {
    let mut settings = json!({
        "encrypt_key": KEYS[0], "keyring_file": "data/keyring", "keyring_create": true, "event_handlers": [RECORDER],
    });
    let mut ops = machine("ops", "{}", settings.clone());
    ops.start(&[]);
    let web = stranger(&ops, "web-1", json!({"tags": {"role": "lb"}}));
    succeed(&ops, "kv put config/x 1");
    assert_fails(&ops, "trust list", "The agent has no identity");

    ops.write("invitation.json", &succeed(&ops, "trust init ops"));
    settings["trust_audit"] = json!(true);
    ops.write("config.json", &settings.to_string());
    succeed(&ops, "restart");
    succeed(&ops, &format!("trust role web {WEB}"));

    // The member without an invitation still acts, and its handlers get no sender.
    succeed(&web, "event deploy");
    succeed(&web, "kv put config/y 2");
    wait_value(&ops, "config/y", "2");
    assert_eq!(handled(&ops, 1), ["user deploy"]);

    wait_printed(&ops, "doctor", "event would be refused: it is not signed");
    wait_printed(&ops, "doctor", "2 value(s) that no role allows");
    assert_findings(
        &ops,
        &["refused ops", "unsigned-values ops", "unverified web-1"],
        &["beyond-role web-1"],
    );

    web.write("invitation.json", &invite(&ops, "web-1"));
    let mut of_web = parse(&web.read("config.json"));
    of_web["trust_audit"] = json!(true);
    web.write("config.json", &of_web.to_string());
    succeed(&web, "restart");
    wait_verified(&ops, "web-1");

    wait_printed(&ops, "doctor", "run `serf trust role web -add` with -tag=role=lb");
    assert_findings(&ops, &["beyond-role web-1", "unsigned-values ops"], &["unverified web-1"]);
    assert_fails(&ops, "revoke web-1 -force", "The agent has 'trust_audit'");
    assert_eq!(trust_list(&ops)["revoked"], json!([]));

    let collected = parse(&succeed(&ops, "trust collect -format=json"));
    assert_eq!(collected, json!({"values": 2, "keys": ["config/x", "config/y"], "deletions": 0}));
    assert_findings(&ops, &[], &["unsigned-values ops"]);
    assert_findings(&web, &[], &["unsigned-values web-1"]);

    settings["trust_audit"] = json!(false);
    ops.write("config.json", &settings.to_string());
    succeed(&ops, "restart");
    assert_eq!(trust_list(&ops)["audit"], false);
    assert_eq!(succeed(&ops, "kv list"), "config/x\t1\nconfig/y\t2\n");
}
