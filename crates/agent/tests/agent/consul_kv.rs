//! Consul's API: keys and values, the agent's own description, and the refusals.

use std::io::Write;

use serde_json::json;

use crate::harness::consul::{block, index};
use crate::harness::host::free_address;
use crate::harness::http::{connect, get, read_reply, send, wait_metric};
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;

#[track_caller]
fn write(api: &str, request: &str, body: &str) {
    let reply = send(api, request, &[], body);
    assert_eq!((reply.status, reply.body.trim()), (200, "true"), "{request}");
}

#[test]
fn values_are_read_as_pairs_bytes_and_keys() {
    let (_agent, api) = InProcess::with_consul("n", json!({}));
    for (key, value) in [("a?flags=7", "<html>"), ("a/b", ""), ("a/c/d", "1"), ("a/c/e", "2"), ("ab", "3")] {
        write(&api, &format!("PUT /v1/kv/{key}"), value);
    }

    let pair = &get(&api, "/v1/kv/a").json()[0];
    assert_eq!((&pair["Key"], &pair["Value"], &pair["Flags"]), (&json!("a"), &json!("PGh0bWw+"), &json!(7)));
    assert_eq!(get(&api, "/v1/kv/a/?recurse").json()[0]["Value"], json!(null));
    assert_eq!(get(&api, "/v1/kv/a/?keys&separator=/").json(), json!(["a/b", "a/c/"]));

    let raw = get(&api, "/v1/kv/a?raw");
    assert!(raw.body == "<html>" && raw.has("content-type: application/octet-stream"), "{raw:?}");

    write(&api, "DELETE /v1/kv/a/?recurse", "");
    write(&api, "DELETE /v1/kv/a", "");
    assert_eq!(get(&api, "/v1/kv/?keys").json(), json!(["ab"]));

    let missing = get(&api, "/v1/kv/a");
    assert!(missing.status == 404 && missing.body.is_empty() && index(&missing) > 0, "{missing:?}");
}

#[test]
fn folder_is_listed_once_and_only_while_it_has_a_value() {
    let (_agent, api) = InProcess::with_consul("n", json!({}));
    for key in ["a", "a--", "a--1", "a--%F0%9F%98%80", "a-.", "b--gone", "b--kept--x", "c--gone", "d"] {
        write(&api, &format!("PUT /v1/kv/{key}"), "1");
    }
    write(&api, "DELETE /v1/kv/b--gone", "");
    write(&api, "DELETE /v1/kv/c--gone", "");

    assert_eq!(get(&api, "/v1/kv/?keys&separator=--").json(), json!(["a", "a--", "a-.", "b--", "d"]));
    assert_eq!(get(&api, "/v1/kv/b--?keys&separator=--").json(), json!(["b--kept--"]));
    assert_eq!(get(&api, "/v1/kv/c?keys&separator=--").status, 404);
}

#[test]
fn path_with_two_slashes_is_cleaned_unless_it_names_a_stored_key() {
    let (_agent, api) = InProcess::with_consul("n", json!({}));
    assert_eq!(get(&api, "/v1/kv/a//b").status, 404);
    write(&api, "PUT /v1/kv/a%2F%2Fb", "old");

    write(&api, "PUT /v1/kv/a//b", "new");

    assert_eq!(get(&api, "/v1/kv/a//b?raw").body, "new");
    assert_eq!(get(&api, "/v1/kv/a//?keys").json(), json!(["a//b"]));
}

#[test]
fn deleted_prefix_and_id_of_a_check_keep_two_slashes() {
    let (_agent, api) = InProcess::with_consul("n", json!({}));
    write(&api, "PUT /v1/kv/app/x", "1");
    write(&api, "DELETE /v1/kv/app//?recurse", "");
    assert_eq!(get(&api, "/v1/kv/app/x?raw").body, "1");

    send(&api, "PUT /v1/agent/check/register", &[], r#"{"Name": "http://h/x", "TTL": "1h"}"#);
    assert_eq!(send(&api, "PUT /v1/agent/check/pass/http://h/x", &[], "").status, 200);
}

#[test]
fn index_rises_only_with_the_result() {
    let (_agent, api) = InProcess::with_consul("n", json!({}));
    let indexes =
        || ["k/1", "k/2", "k?recurse", "k?keys"].map(|it| index(&get(&api, &format!("/v1/kv/{it}"))));

    for (request, body, wanted) in [
        ("PUT /v1/kv/k/1", "one", [true, false, true, true]),
        ("PUT /v1/kv/k/1", "one", [false; 4]),
        ("PUT /v1/kv/k/1", "two", [true, false, true, false]),
        ("PUT /v1/kv/other", "one", [false; 4]),
        ("DELETE /v1/kv/k/1", "", [true, false, true, true]),
    ] {
        let before = indexes();
        write(&api, request, body);
        let after = indexes();
        assert_eq!([0, 1, 2, 3].map(|at| after[at] > before[at]), wanted, "{request} {body}");
    }
}

#[test]
fn write_of_a_peer_ends_only_the_queries_for_its_key() {
    let (agent, api) = InProcess::with_consul("a", json!({}));
    let (peer, peer_api) = InProcess::with_consul("b", json!({}));
    peer.join(&agent);
    until("the agent has caught up", || (get(&api, "/v1/kv/x").status == 404).then_some(()));
    let (first, second) = (block(&api, "/v1/kv/app/?keys"), block(&api, "/v1/kv/other?raw"));

    write(&peer_api, "PUT /v1/kv/app/color", "blue");
    assert_eq!(read_reply(first).json(), json!(["app/color"]));
    write(&peer_api, "PUT /v1/kv/other", "later");
    assert_eq!(read_reply(second).body, "later");
}

#[test]
fn values_fail_until_the_agent_has_caught_up() {
    let (_agent, api) = InProcess::with_consul("n", json!({"retry_join": [free_address()]}));

    assert_eq!(get(&api, "/v1/kv/a").status, 500);
    assert_eq!(get(&api, "/v1/kv/?keys").status, 500);
}

#[test]
fn refused_requests_get_a_sentence_and_change_nothing() {
    let (_agent, api) = InProcess::with_consul("n", json!({}));
    write(&api, "PUT /v1/kv/a", "kept");
    let (long_key, long_value) = (format!("PUT /v1/kv/{}", "k".repeat(513)), "v".repeat((64 << 10) + 1));

    for (request, body, status, reason) in [
        ("PUT /v1/kv/a?cas=0", "x", 501, "compare-and-set"),
        ("DELETE /v1/kv/a?cas=1", "", 501, "compare-and-set"),
        ("PUT /v1/kv/a?acquire=1", "x", 501, "no locks"),
        ("PUT /v1/kv/a?release=1", "x", 501, "no locks"),
        ("PUT /v1/session/create", "{}", 501, "no locks"),
        ("PUT /v1/txn", "[]", 501, "no transactions"),
        ("GET /v1/acl/tokens", "", 501, "rpc_auth"),
        ("GET /v1/agent/connect/ca/roots", "", 501, "mesh"),
        ("POST /v1/query", "{}", 501, "prepared queries"),
        ("PUT /v1/catalog/register", "{}", 501, "/v1/agent/service/register"),
        ("GET /v1/event/list", "", 501, "serf event"),
        ("PUT /v1/agent/leave", "", 501, "serf leave"),
        ("GET /v1/internal/ui/nodes", "", 501, "/v1/internal/ui/nodes"),
        ("GET /v1/sessions", "", 404, "no route"),
        ("PUT /v1/kv/a?flags=-1", "x", 400, "'flags'"),
        ("DELETE /v1/kv/", "", 400, "1 to 512 bytes"),
        (&long_key, "x", 400, "1 to 512 bytes"),
        ("PUT /v1/kv/a", &long_value, 413, "65536 bytes"),
        ("PUT /v1/kv/a", &long_value.repeat(5), 413, "65536 bytes"),
    ] {
        let reply = send(&api, request, &[], body);
        assert!(reply.status == status && reply.body.contains(reason), "{request}: {reply:?}");
    }
    assert_eq!(get(&api, "/v1/kv/?keys").json(), json!(["a"]));
    assert_eq!(get(&api, "/v1/kv/a?raw").body, "kept");
}

#[test]
fn agent_describes_itself_as_a_consul_client() {
    let (agent, api) = InProcess::with_consul("n", json!({"tags": {"role": "web"}}));
    let own = get(&api, "/v1/agent/self").json();
    assert_eq!((&own["Config"]["NodeName"], &own["Config"]["Version"]), (&json!("n"), &json!("1.8.0")));
    assert_eq!((&own["Meta"], &own["Member"]["Tags"]["role"]), (&json!({"role": "web"}), &json!("node")));
    assert_eq!(get(&api, "/v1/agent/members").json(), json!([own["Member"]]));

    let leader = format!("{}:8300", agent.gossip.split(':').next().expect("an address"));
    assert_eq!(get(&api, "/v1/status/leader").json(), json!(leader));
    assert_eq!(get(&api, "/v1/status/peers").json(), json!([leader]));
}

#[test]
fn query_with_the_modify_index_of_its_value_waits() {
    let (agent, api) = InProcess::with_consul("a", json!({}));
    write(&api, "PUT /v1/kv/key", "one");
    let modify_index = get(&api, "/v1/kv/key").json()[0]["ModifyIndex"].clone();

    let mut query = connect(&api);
    let request = format!("GET /v1/kv/key?index={modify_index} HTTP/1.1\r\nHost: localhost\r\n\r\n");
    query.write_all(request.as_bytes()).unwrap();

    wait_metric(&agent.http(), "serf_consul_blocking_queries 1");
}
