//! Consul's API: the catalog, health, blocking queries and access.

use std::net::Shutdown;

use serde_json::{Value, json};

use crate::agents::{Agent, Program};
use crate::drains::reload;
use crate::harness::consul::{block, column, index, wait_column};
use crate::harness::host::{converge, free_address};
use crate::harness::http::{get, read_reply, send};
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;
use crate::service_discovery::{address, configured, wait_metric};
use crate::unreachable::relay;

/// Starts an agent with Consul's API, and returns the address of that API.
fn served(name: &str, mut config: Value) -> (Agent, String) {
    config["consul_addr"] = json!(":0");
    let agent = configured(name, &config);
    let api = address(&agent, "Consul");
    (agent, api)
}

fn wait_open(agent: &Agent, count: usize) {
    wait_metric(agent, &format!("serf_consul_blocking_queries {count}"));
}

#[test]
fn parameters_select_announced_instances_and_those_of_tags() {
    let web = json!({"name": "web", "port": 80, "tags": ["v1", "Blue"]});
    let (a, api) = InProcess::with_consul("a", json!({"services": [web], "tags": {"rack": "r:1"}}));
    let b = InProcess::start("b", json!({"tags": {"service": "web", "port": "81"}}));
    b.join(&a);
    wait_column(&api, "/v1/health/service/WEB", "/Service/Port", &json!([80, 81]));

    for (parameters, nodes) in [
        ("tag=blue&tag=v1&unknown=1&stale", json!(["a"])),
        ("tag=blue&tag=v2", json!([])),
        ("node-meta=rack%3Ar:1&dc=dc1&consistent", json!(["a"])),
        ("passing=&cached&pretty&index=-1", json!(["a", "b"])),
    ] {
        assert_eq!(column(&get(&api, &format!("/v1/health/service/web?{parameters}")), "/Node/Node"), nodes);
        assert_eq!(column(&get(&api, &format!("/v1/catalog/service/web?{parameters}")), "/Node"), nodes);
    }
    wait_column(&api, "/v1/catalog/nodes?near=b", "/Node", &json!(["b", "a"]));
    assert_eq!(get(&api, "/v1/catalog/services").json(), json!({"web": ["Blue", "v1"]}));
    assert_eq!(get(&api, "/v1/catalog/datacenters").json(), json!(["dc1"]));
    assert_eq!(get(&api, "/v1/catalog/node/c").json(), Value::Null);

    let ids = column(&get(&api, "/v1/catalog/nodes"), "/ID");
    let by_id = get(&api, &format!("/v1/catalog/node/{}", ids[1].as_str().expect("a text")));
    assert_eq!(by_id.json()["Node"]["Node"], "b");

    b.drain();
    wait_column(&api, "/v1/health/state/critical", "/CheckID", &json!(["_node_maintenance"]));
    assert_eq!(column(&get(&api, "/v1/health/service/web?passing"), "/Node/Node"), json!(["a"]));
    assert_eq!(column(&get(&api, "/v1/health/service/web?passing=false"), "/Node/Node"), json!(["a", "b"]));

    b.request(async |client| client.leave().await).expect("it leaves");
    wait_column(&api, "/v1/health/state/any", "/Node", &json!(["a"]));
}

#[test]
fn change_wakes_only_the_queries_whose_result_differs() {
    let services =
        |port| json!([{"name": "web", "port": port, "tags": ["v1"]}, {"name": "db", "port": 5432}]);
    let (agent, api) = served("a", json!({"services": services(80)}));
    wait_column(&api, "/v1/catalog/service/web", "/ServicePort", &json!([80]));
    let before = ["web", "db"].map(|name| index(&get(&api, &format!("/v1/health/service/{name}"))));

    let woken = [(); 3].map(|()| block(&api, "/v1/health/service/web?"));
    let others =
        ["health/service/db?", "health/service/web?tag=v2", "health/service/none?", "catalog/nodes?"];
    let others = others.map(|url| block(&api, &format!("/v1/{url}")));
    wait_open(&agent, 7);

    reload(&agent, &json!({"consul_addr": ":0", "services": services(81)}));
    for reply in woken.map(read_reply) {
        assert_eq!(column(&reply, "/Service/Port"), json!([81]));
        assert!(index(&reply) > before[0] && reply.has("x-consul-knownleader: true"));
    }
    assert_eq!(index(&get(&api, "/v1/health/service/db")), before[1]);
    wait_open(&agent, 4);
    wait_metric(&agent, "serf_consul_wakeups_total 3");

    let [db, ..] = others;
    reload(&agent, &json!({"consul_addr": ":0"}));
    let removed = read_reply(db);
    assert!(removed.body == "[]" && index(&removed) > before[1]);
}

#[test]
fn query_ends_with_its_wait_its_client_or_the_agent() {
    let (agent, api) = served("a", json!({}));
    let url = "/v1/catalog/nodes?";
    wait_column(&api, url, "/Node", &json!(["a"]));
    let current = index(&get(&api, url));
    for parameters in [format!("index={current}&wait=10ms"), format!("index={}", current + 1)] {
        assert_eq!(index(&get(&api, &format!("{url}{parameters}"))), current);
    }

    let [closed, half_closed, open] = [(); 3].map(|()| block(&api, url));
    wait_open(&agent, 3);
    drop(closed);
    half_closed.shutdown(Shutdown::Write).expect("it is connected");
    assert_eq!(read_reply(half_closed).status, 200);
    wait_open(&agent, 1);

    agent.signal("-TERM");
    assert_eq!(read_reply(open).status, 500);
}

#[test]
fn silent_member_is_critical_only_while_the_guard_lets_it_leave() {
    // The suspicion outlasts the test, so that the member does not fail.
    let gossip = json!({"suspicion_mult": 100, "probe_interval": "300ms", "probe_timeout": "150ms"});
    let (a, api) = served("a", json!({"gossip": gossip, "services": [{"name": "web", "port": 80}]}));
    let b = configured("b", &json!({"gossip": gossip}));
    let mut c = Agent::new(Program::Ours, "c", &["-tag=service=web", "-tag=port=82"]);
    c.start(&[&format!("-advertise={}", relay(c.gossip.clone()))]);
    b.join(&a);
    c.join(&a);
    converge(&[&a, &b, &c]);

    let url = "/v1/health/service/web?passing";
    wait_column(&api, url, "/Node/Node", &json!(["a", "c"]));
    let query = block(&api, url);
    c.signal("-STOP");
    assert_eq!(column(&read_reply(query), "/Node/Node"), json!(["a"]));
    assert_eq!(column(&get(&api, "/v1/health/node/c"), "/Status"), json!(["critical"]));

    // The silent member becomes the last instance.
    let query = block(&api, url);
    assert!(a.cli("drain", &["on"]).status.success());
    assert_eq!(column(&read_reply(query), "/Node/Node"), json!(["c"]));
    assert_eq!(column(&get(&api, "/v1/health/node/c"), "/Status"), json!(["passing"]));
}

#[test]
fn wrong_request_gets_a_sentence() {
    let (_agent, api) = InProcess::with_consul("a", json!({"consul_datacenter": "east"}));
    for (request, status, text) in [
        ("GET /v1/catalog/nodes?index=x", 400, "'index' is 'x'"),
        ("GET /v1/catalog/nodes?index=1&wait=10", 400, "'wait' is '10'"),
        ("GET /v1/health/service/web?passing=maybe", 400, "'passing' is 'maybe'"),
        ("GET /v1/catalog/datacenters?filter=a", 400, "'filter'"),
        ("GET /v1/catalog/nodes?ns=a", 400, "'ns' is 'a'"),
        ("GET /v1/catalog/nodes?stale&consistent", 400, "exclude each other"),
        ("GET /v1/catalog/nodes?dc=dc1", 500, "only 'east'"),
        ("GET /v1/health/service/", 400, "incomplete"),
        ("GET /v1/none", 404, "has no route /v1/none"),
        ("POST /v1/catalog/nodes", 405, "method not allowed"),
    ] {
        let reply = send(&api, request, &[], "");
        assert!(reply.status == status && reply.body.contains(text), "{request}: {reply:?}");
    }
    assert_eq!(send(&api, "PUT /v1/kv/a", &[], &"x".repeat(200_000)).status, 413);

    for header in ["Host: example.com", "Origin: http://example.com", "Sec-Fetch-Site: cross-site"] {
        assert_eq!(send(&api, "GET /v1/catalog/nodes", &[header], "").status, 403, "{header}");
    }
}

#[test]
fn token_is_accepted_in_three_places_and_is_not_logged() {
    let mut agent = Agent::new(Program::Ours, "a", &["-config-file=config.json", "-log-level=debug"]);
    agent.write("config.json", r#"{"consul_addr": ":0", "rpc_auth": "s3cret"}"#);
    agent.spawn(&[]);
    agent.wait_log("Consul addr");
    let api = address(&agent, "Consul");

    let status =
        |url: &str, headers: &[&str]| send(&api, &format!("GET /v1/catalog/{url}"), headers, "").status;
    assert_eq!(status("datacenters?token=s3cret", &[]), 200);
    assert_eq!(status("datacenters", &["X-Consul-Token: s3cret"]), 200);
    assert_eq!(status("datacenters", &["Authorization: Bearer s3cret"]), 200);
    assert_eq!(status("datacenters", &[]), 403);
    assert_eq!(status("nodes?token=s3cret2", &[]), 403);

    agent.wait_log("/v1/catalog/nodes 403");
    assert!(!agent.log().contains("s3cret"));
}

#[test]
fn client_without_a_token_off_loopback_reads_no_output_and_changes_nothing() {
    let checks = json!([{"run": "echo private; exit 1", "every": "100ms"}]);
    let services = json!([{"name": "web", "port": 80, "checks": checks}]);
    let (_open, api) = InProcess::with_consul("a", json!({"consul_addr": "0.0.0.0:0", "services": services}));
    let (_local, local_api) = InProcess::with_consul("b", json!({"services": services}));

    until("the output is there", || {
        get(&local_api, "/v1/health/checks/web").body.contains("private").then_some(())
    });
    wait_column(&api, "/v1/health/checks/web", "/Output", &json!([""]));
    assert_eq!(send(&api, "PUT /v1/kv/a", &[], "1").status, 403);
}

#[test]
fn agent_that_has_not_joined_answers_500_instead_of_an_empty_list() {
    let (_agent, api) = InProcess::with_consul("a", json!({"retry_join": [free_address()]}));
    let reply = get(&api, "/v1/health/service/web");
    assert!(reply.status == 500 && reply.body.contains("no other member"), "{reply:?}");
}
