//! Consul's API: sites as datacenters.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::harness::consul::{block, column, index, put, wait_column};
use crate::harness::http::{get, read_reply, send, wait_metric};
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;

/// Starts an agent with an instance of `web`, and returns the address of Consul's API.
fn web_server(name: &str, mut settings: Value) -> (InProcess, String) {
    settings["services"] = json!([{"name": "web", "port": 80}]);
    InProcess::with_consul(name, settings)
}

fn wait_web(api: &str, parameters: &str, nodes: &Value) {
    wait_column(api, &format!("/v1/health/service/web?passing&{parameters}"), "/Node/Node", nodes);
}

fn set_maintenance(api: &str, is_enabled: bool) {
    put(api, &format!("service/maintenance/web?enable={is_enabled}"), &Value::Null);
}

/// The result of the query for `web`, as `DATACENTER FAILOVERS` and `NODE@DATACENTER` for each instance, sorted.
fn query_summary(api: &str, parameters: &str) -> Option<String> {
    let reply = get(api, &format!("/v1/query/web/execute?{parameters}"));
    if reply.status != 200 {
        return None;
    }

    let result = reply.json();
    let mut nodes = BTreeSet::new();
    for entry in result["Nodes"].as_array()? {
        let node = &entry["Node"];
        nodes.insert(format!(" {}@{}", node["Node"].as_str()?, node["Datacenter"].as_str()?));
    }
    Some(format!("{} {}{}", result["Datacenter"].as_str()?, result["Failovers"], String::from_iter(nodes)))
}

fn wait_query(api: &str, parameters: &str, wanted: &str) {
    until(&format!("the query returns {wanted}"), || {
        query_summary(api, parameters).filter(|it| it == wanted)
    });
}

#[test]
fn catalog_and_health_have_the_members_of_one_site() {
    let (a, api) = web_server("a", json!({"site": "lon"}));
    let (b, _) = web_server("b", json!({}));
    let (c, api_in_fra) = web_server("c", json!({"site": "fra"}));
    b.join(&a);
    c.join(&a);
    put(&api_in_fra, "service/register", &json!({"Name": "db", "Port": 5432}));

    wait_web(&api, "", &json!(["a", "b"]));
    wait_web(&api, "dc=FRA", &json!(["c"]));
    wait_web(&api_in_fra, "", &json!(["b", "c"]));
    wait_column(&api, "/v1/catalog/service/db?dc=fra", "/Datacenter", &json!(["fra"]));

    for (url, pointer, wanted) in [
        ("catalog/nodes", "/Datacenter", json!(["lon", "lon"])),
        ("catalog/nodes?dc=lon", "/Node", json!(["a", "b"])),
        ("catalog/nodes?dc=fra&near=_agent", "/Node", json!(["c"])),
        ("catalog/service/db", "/Node", json!([])),
        ("health/service/web?dc=fra", "/Node/Datacenter", json!(["fra"])),
        ("health/state/any", "/Node", json!(["a", "b"])),
        ("health/state/any?dc=fra", "/Node", json!(["c"])),
        ("health/node/c", "/Node", json!([])),
        ("health/node/c?dc=fra", "/Node", json!(["c"])),
        ("agent/members?dc=fra", "/Tags/dc", json!(["lon", "lon"])),
    ] {
        assert_eq!(column(&get(&api, &format!("/v1/{url}")), pointer), wanted, "{url}");
    }

    assert_eq!(get(&api, "/v1/catalog/datacenters").json(), json!(["lon", "fra"]));
    assert_eq!(get(&api, "/v1/catalog/services").json(), json!({"web": []}));
    assert_eq!(get(&api, "/v1/catalog/services?dc=fra").json(), json!({"db": [], "web": []}));
    assert_eq!(get(&api, "/v1/catalog/node/c").json(), Value::Null);
    assert_eq!(get(&api, "/v1/catalog/node/c?dc=fra").json()["Node"]["Datacenter"], "fra");
    assert_eq!(get(&api, "/v1/agent/self").json()["Config"]["Datacenter"], "lon");
}

#[test]
fn agent_without_a_site_serves_all_members_as_one_datacenter() {
    let (a, api) = web_server("a", json!({"tags": {"site": "ams"}}));
    let (b, _) = web_server("b", json!({"site": "fra"}));
    b.join(&a);
    wait_web(&api, "", &json!(["a", "b"]));

    assert_eq!(get(&api, "/v1/catalog/datacenters").json(), json!(["dc1"]));
    assert_eq!(column(&get(&api, "/v1/agent/members"), "/Tags/dc"), json!(["dc1", "dc1"]));
    assert_eq!(get(&api, "/v1/catalog/nodes?dc=fra").status, 500);
    assert_eq!(get(&api, "/v1/query/web/execute").status, 501);
}

#[test]
fn consul_datacenter_renames_only_the_own_site() {
    let (a, api) = web_server("a", json!({"site": "ams", "consul_datacenter": "dc1"}));
    let (b, _) = web_server("b", json!({"site": "fra", "consul_datacenter": "dc2"}));
    b.join(&a);
    wait_web(&api, "dc=fra", &json!(["b"]));

    assert_eq!(get(&api, "/v1/catalog/datacenters").json(), json!(["dc1", "fra"]));
    for name in ["dc1", "ams"] {
        let nodes = get(&api, &format!("/v1/catalog/nodes?dc={name}"));
        assert_eq!(column(&nodes, "/Datacenter"), json!(["dc1"]), "{name}");
    }
    wait_query(&api, "", "dc1 0 a@dc1");
}

#[test]
fn change_wakes_only_the_blocking_queries_of_its_site() {
    let (a, api) = web_server("a", json!({"site": "ams"}));
    let (b, api_in_fra) = web_server("b", json!({"site": "fra"}));
    b.join(&a);
    wait_web(&api, "dc=fra", &json!(["b"]));

    let own_url = "/v1/health/service/web?passing";
    let own_index = index(&get(&api, own_url));
    let _own_query = block(&api, own_url);
    let other_query = block(&api, &format!("{own_url}&dc=fra"));
    wait_metric(&a.http(), "serf_consul_blocking_queries 2");

    set_maintenance(&api_in_fra, true);
    assert_eq!(read_reply(other_query).body, "[]");
    assert_eq!(index(&get(&api, own_url)), own_index);
    wait_metric(&a.http(), "serf_consul_blocking_queries 1");
}

#[test]
fn member_moves_between_datacenters_with_its_tag() {
    let (a, api) = web_server("a", json!({"site": "ams"}));
    let (b, _) = web_server("b", json!({"tags": {"site": "fra"}}));
    b.join(&a);
    wait_web(&api, "dc=fra", &json!(["b"]));

    let own_query = block(&api, "/v1/health/service/web?");
    let other_query = block(&api, "/v1/health/service/web?dc=fra");
    wait_metric(&a.http(), "serf_consul_blocking_queries 2");

    assert!(b.cli("tags", &["-set", "site=ams"]).status.success());
    assert_eq!(column(&read_reply(own_query), "/Node/Node"), json!(["a", "b"]));
    assert_eq!(read_reply(other_query).body, "[]");
    assert_eq!(get(&api, "/v1/catalog/datacenters").json(), json!(["ams"]));
}

#[test]
fn query_returns_the_local_instances() {
    let (a, api) = web_server("a", json!({"site": "ams", "site_failover": ["fra"]}));
    let (b, api_in_fra) = web_server("b", json!({"site": "fra"}));
    let (c, _) = web_server("c", json!({"site": "lon"}));
    b.join(&a);
    c.join(&a);
    wait_query(&api, "dc=fra", "fra 0 b@fra");
    wait_query(&api, "dc=lon", "lon 0 c@lon");
    wait_query(&api, "", "ams 0 a@ams");

    set_maintenance(&api, true);
    wait_query(&api, "", "fra 1 b@fra");

    set_maintenance(&api_in_fra, true);
    wait_query(&api, "dc=ams", "lon 2 c@lon");
    wait_query(&api, "dc=fra", "fra 0");

    set_maintenance(&api, false);
    wait_query(&api, "index=1", "ams 0 a@ams");
}

#[test]
fn query_with_a_limit_returns_a_random_instance_or_the_nearest() {
    let (a, api) = web_server("a", json!({"site": "ams", "local_minimum": 2}));
    let (b, _) = web_server("b", json!({"site": "fra"}));
    b.join(&a);
    wait_query(&api, "limit=0", "ams 0 a@ams b@fra");

    wait_query(&api, "limit=1", "ams 0 a@ams");
    wait_query(&api, "limit=1", "fra 1 b@fra");

    for _ in 0..20 {
        assert_eq!(query_summary(&api, "limit=1&near=_agent").as_deref(), Some("ams 0 a@ams"));
    }
}

#[test]
fn unknown_datacenter_and_writes_to_another_get_a_sentence() {
    let (a, api) = web_server("a", json!({"site": "ams"}));
    let (b, _) = web_server("b", json!({"site": "fra"}));
    b.join(&a);
    wait_web(&api, "dc=fra", &json!(["b"]));

    for (request, status, text) in [
        ("GET /v1/catalog/nodes?dc=lon", 500, "No path to datacenter 'lon'"),
        ("GET /v1/query/web/execute?dc=lon", 500, "No path to datacenter 'lon'"),
        ("GET /v1/kv/a?dc=fra", 500, "common to all sites"),
        ("PUT /v1/kv/a?dc=fra", 500, "common to all sites"),
        ("PUT /v1/agent/service/deregister/web?dc=fra", 500, "cannot write to datacenter 'fra'"),
        ("GET /v1/query/web/execute?limit=x", 400, "'limit' is 'x'"),
        ("GET /v1/query/web", 501, "prepared queries"),
        ("POST /v1/query", 501, "prepared queries"),
    ] {
        let reply = send(&api, request, &[], "");
        assert!(reply.status == status && reply.body.contains(text), "{request}: {reply:?}");
    }

    assert_eq!(get(&api, "/v1/kv/a?dc=ams").status, 404);
    wait_web(&api, "", &json!(["a"]));
}
