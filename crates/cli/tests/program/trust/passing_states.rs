//! A state that passes by itself does not look like a lasting error.

use serde_json::json;

use super::{
    invite, machine, new_cluster, parse, printed, run, succeed, wait_printed, wait_verified, web_member,
};
use crate::harness::host::free_address;
use crate::harness::http::send;
use crate::harness::wait::until;

#[test]
fn role_that_has_not_arrived_gives_503() {
    let ops = new_cluster(json!({}));
    let mut invitation = parse(&invite(&ops, "web-1"));
    invitation["retry_join"] = json!([]);
    let (http, consul) = (free_address(), free_address());
    let mut web =
        machine("web-1", &invitation.to_string(), json!({"http_addr": http, "consul_addr": consul}));
    web.start(&[]);

    let requests = [
        (&http, "PUT /v1/kv/status/web/1"),
        (&http, "DELETE /v1/kv/status/web/1"),
        (&http, "POST /v1/events"),
        (&http, "POST /v1/queries"),
        (&consul, "PUT /v1/kv/status/web/1"),
        (&consul, "DELETE /v1/kv/status/web/1"),
    ];
    let request = |address: &str, line: &str| {
        let body = if line.starts_with("POST") { r#"{"name": "hello"}"# } else { "" };
        send(address, line, &["Content-Type: application/json"], body)
    };
    for (address, line) in requests {
        let reply = request(address, line);
        assert!(reply.status == 503 && reply.body.contains("has not arrived yet"), "{line}: {reply:?}");
    }

    web.join(&ops);
    wait_verified(&web, "web-1");
    for (address, line) in requests {
        until(line, || (request(address, line).status < 300).then_some(()));
    }
}

#[test]
fn new_address_leaves_no_finding() {
    let ops = new_cluster(json!({}));
    let invitation = invite(&ops, "web-1");
    let [mut old, mut new] = [(); 2].map(|()| machine("web-1", &invitation, json!({})));
    old.start(&[]);
    wait_verified(&ops, "web-1");

    new.start(&[]);
    ops.wait_log("Name conflict");
    old.kill();

    wait_printed(&ops, "members", &new.gossip);
    let report = printed(&run(&ops, "doctor"));
    assert!(!report.contains("duplicate-name"), "{report}");
}

#[test]
fn refusals_of_a_revoked_member_end_when_it_is_gone() {
    let ops = new_cluster(json!({}));
    let mut web = web_member(&ops, "web-1", json!({"trust_audit": true}));
    run(&ops, "revoke web-1 -keep-key");
    succeed(&web, "event hello");
    wait_printed(&ops, "doctor", "event of 'web-1' refused");

    web.kill();
    ops.wait_status("web-1", "failed");
    let report = printed(&run(&ops, "doctor"));
    assert!(!report.contains("'web-1' refused"), "{report}");
}
