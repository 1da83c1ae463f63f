//! Consul's API: keys and values, the agent's own description, and the refusals.

use std::io::Write;
use std::net::TcpStream;

use serde_json::json;

use crate::agents::{Agent, Program};
use crate::http::{Reply, connect, get, read_reply, send};
use crate::kv::kv;
use crate::service_discovery::{address, wait_metric};

fn served(name: &str, flags: &[&str]) -> (Agent, String) {
    let agent = Agent::started(Program::Ours, name, &[&["-consul-addr=127.0.0.1:0"], flags].concat());
    agent.wait_log("Consul addr: '");
    let api = address(&agent, "Consul");
    (agent, api)
}

#[track_caller]
fn write(api: &str, request: &str, body: &str) {
    let reply = send(api, request, &[], body);
    assert_eq!((reply.status, reply.body.trim()), (200, "true"), "{request}");
}

pub(crate) fn index(reply: &Reply) -> u64 {
    let index = reply.header.lines().find_map(|line| line.strip_prefix("x-consul-index: "));
    index.and_then(|index| index.parse().ok()).expect("an index")
}

/// Opens a query that waits for a change of the current result. `url` has a parameter.
fn block(api: &str, url: &str) -> TcpStream {
    let index = index(&get(api, url));
    let mut stream = connect(api);
    let request = format!("GET {url}&index={index} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("written");
    stream
}

#[test]
fn values_are_read_as_pairs_bytes_and_keys() {
    let (agent, api) = served("n", &[]);
    for (key, value) in [("a?flags=7", "<html>"), ("a/b", ""), ("a/c/d", "1"), ("a/c/e", "2"), ("ab", "3")] {
        write(&api, &format!("PUT /v1/kv/{key}"), value);
    }
    agent.wait_log("keeps the shared values only in memory");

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
fn index_rises_only_with_the_result() {
    let (_agent, api) = served("n", &[]);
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
    let (agent, api) = served("a", &[]);
    let peer = Agent::started(Program::Ours, "b", &[]);
    peer.join(&agent);
    crate::agents::until("the agent has caught up", || (get(&api, "/v1/kv/x").status == 404).then_some(()));
    let (first, second) = (block(&api, "/v1/kv/app/?keys"), block(&api, "/v1/kv/other?raw"));

    kv(&peer, &["put", "app/color", "blue"]);
    assert_eq!(read_reply(first).json(), json!(["app/color"]));
    kv(&peer, &["put", "other", "later"]);
    assert_eq!(read_reply(second).body, "later");
}

#[test]
fn values_fail_until_the_agent_has_caught_up() {
    let mut absent = Agent::started(Program::Ours, "absent", &[]);
    absent.kill();
    let (_agent, api) = served("n", &[&format!("-retry-join={}", absent.gossip)]);

    assert_eq!(get(&api, "/v1/kv/a").status, 500);
    assert_eq!(get(&api, "/v1/kv/?keys").status, 500);
}

#[test]
fn refused_requests_get_a_sentence_and_change_nothing() {
    let (_agent, api) = served("n", &[]);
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
    ] {
        let reply = send(&api, request, &[], body);
        assert!(reply.status == status && reply.body.contains(reason), "{request}: {reply:?}");
    }
    assert_eq!(get(&api, "/v1/kv/?keys").json(), json!(["a"]));
    assert_eq!(get(&api, "/v1/kv/a?raw").body, "kept");
}

#[test]
fn agent_describes_itself_as_a_consul_client() {
    let (agent, api) = served("n", &["-tag=role=web"]);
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
    let (agent, api) = served("a", &["-http-addr=:0"]);
    write(&api, "PUT /v1/kv/key", "one");
    let modify_index = get(&api, "/v1/kv/key").json()[0]["ModifyIndex"].clone();

    let mut query = connect(&api);
    let request = format!("GET /v1/kv/key?index={modify_index} HTTP/1.1\r\nHost: localhost\r\n\r\n");
    query.write_all(request.as_bytes()).unwrap();

    wait_metric(&agent, "serf_consul_blocking_queries 1");
}
