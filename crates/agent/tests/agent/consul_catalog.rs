//! Consul's API: the catalog, health and access.

use serde_json::{Value, json};

use crate::harness::consul::{column, wait_column};
use crate::harness::host::free_address;
use crate::harness::http::{get, send};
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;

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

    wait_column(&api, "/v1/coordinate/nodes", "/Node", &json!(["a", "b"]));
    wait_column(&api, "/v1/coordinate/node/b", "/Node", &json!(["b"]));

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
fn wrong_request_gets_a_sentence() {
    let (_agent, api) = InProcess::with_consul("a", json!({"consul_datacenter": "east"}));
    for (request, status, text) in [
        ("GET /v1/catalog/nodes?index=x", 400, "'index' is 'x'"),
        ("GET /v1/catalog/nodes?index=1&wait=10", 400, "'wait' is '10'"),
        ("GET /v1/health/service/web?passing=maybe", 400, "'passing' is 'maybe'"),
        ("GET /v1/catalog/service/none?filter=a==1", 400, "position 1: unknown selector 'a'"),
        ("GET /v1/catalog/nodes?ns=a", 400, "'ns' is 'a'"),
        ("GET /v1/catalog/nodes?stale&consistent", 400, "cannot be used together"),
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
