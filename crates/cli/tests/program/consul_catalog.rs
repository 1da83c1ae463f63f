//! Consul's API: blocking queries across signals, and the token in the agent's output.

use std::net::Shutdown;

use serde_json::{Value, json};

use crate::agents::{Agent, Program};
use crate::drains::reload;
use crate::harness::consul::{block, column, index, wait_column};
use crate::harness::host::converge;
use crate::harness::http::{get, read_reply, send};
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
fn change_wakes_only_the_queries_whose_result_differs() {
    let services =
        |port| json!([{"name": "web", "port": port, "tags": ["v1"]}, {"name": "db", "port": 5432}]);
    let (agent, api) = served("a", json!({"services": services(80)}));
    wait_column(&api, "/v1/catalog/service/web", "/ServicePort", &json!([80]));
    let before = ["web", "db"].map(|name| index(&get(&api, &format!("/v1/health/service/{name}"))));

    let woken = [(); 3].map(|()| block(&api, "/v1/health/service/web?"));
    let others = [
        "health/service/db?",
        "health/service/web?tag=v2",
        "health/service/none?",
        "catalog/nodes?",
        "health/service/web?filter=Service.Port==1",
    ];
    let others = others.map(|url| block(&api, &format!("/v1/{url}")));
    wait_open(&agent, 8);

    reload(&agent, &json!({"consul_addr": ":0", "services": services(81)}));
    for reply in woken.map(read_reply) {
        assert_eq!(column(&reply, "/Service/Port"), json!([81]));
        assert!(index(&reply) > before[0] && reply.has("x-consul-knownleader: true"));
    }
    assert_eq!(index(&get(&api, "/v1/health/service/db")), before[1]);
    wait_open(&agent, 5);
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
    assert_eq!(index(&get(&api, &format!("{url}index={current}&wait=10ms"))), current);
    assert!(index(&get(&api, &format!("{url}index={}", current + 1))) > current + 1);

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

    // The guard applies to what a filter selects, and a filter reads the decision of the guard.
    for (parameters, nodes) in [
        ("passing&filter=Service.Port==82", json!(["c"])),
        ("filter=not+Checks.Status==critical", json!(["a"])),
        ("filter=Checks.Status==critical", json!(["c"])),
    ] {
        assert_eq!(column(&get(&api, &format!("/v1/health/service/web?{parameters}")), "/Node/Node"), nodes);
    }

    // The silent member becomes the last instance.
    let query = block(&api, url);
    assert!(a.cli("drain", &["on"]).status.success());
    assert_eq!(column(&read_reply(query), "/Node/Node"), json!(["c"]));
    assert_eq!(column(&get(&api, "/v1/health/node/c"), "/Status"), json!(["passing"]));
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
