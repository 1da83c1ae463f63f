//! `serf token` and the setting `tokens`, on RPC, the HTTP API and Consul's API.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use serfdom_client::message::{
    AuthRequest, CALL_STATUS, DoctorRequest, EventRequest, ForceLeaveRequest, JoinRequest, KeyRequest,
    MembersFilteredRequest, MonitorRequest, QueryRequest, RespondRequest, StreamRequest, TagsRequest,
};
use serfdom_client::remote::wire::{UNKNOWN_CALL, name};
use serfdom_client::{Request, Text};
use serfdom_testing::Directory;

use crate::agents::{Agent, Program};
use crate::drains::reload;
use crate::harness::consul::index;
use crate::harness::host::{Host, free_address};
use crate::harness::http::{self, Reply, send};
use crate::harness::in_process::InProcess;
use crate::harness::rpc::{RpcClient, connect_with_handshake, read_to_end};
use crate::harness::wait::until;
use crate::rolling_queries::{deploying, has_run};
use crate::service_discovery::run;
use crate::tls::Certificate;

const ADMIN: &str = "the-secret-of-rpc-auth";
const DENIED: &str = "Permission denied: the token";

/// The names of the tokens that a request admits.
type Allowed = &'static [&'static str];
const ALL: Allowed = &["none", "service", "event", "query", "value", "read", "deploy"];
const NONE: Allowed = &[];
const SERVICE: Allowed = &["service"];
const VALUE: Allowed = &["value"];
const READ: Allowed = &["value", "read"];

/// The line of a request, its body, and the tokens that it admits.
type Route<'a> = (&'a str, &'a str, Allowed);

struct Token {
    name: &'static str,
    secret: String,
    entry: Value,
}

fn token(name: &'static str, rights: &[&str]) -> Token {
    let output =
        Command::new(Program::Ours.path()).args(["token", name, "-format=json"]).args(rights).output();
    let document: Value = serde_json::from_slice(&output.expect("it starts").stdout).expect("JSON");
    Token {
        name,
        secret: document["secret"].as_str().expect("a secret").to_owned(),
        entry: document["entry"].clone(),
    }
}

/// One token for each right, and one without any.
fn tokens() -> [Token; 7] {
    [
        token("none", &[]),
        token("service", &["-service=web"]),
        token("event", &["-event=deploy"]),
        token("query", &["-query=deploy"]),
        token("value", &["-value=app/*"]),
        token("read", &["-read-value=app/*"]),
        token("deploy", &["-deploy=web"]),
    ]
}

/// The service `db` belongs to no token.
fn settings(tokens: &[Token]) -> Value {
    let entries: Vec<&Value> = tokens.iter().map(|token| &token.entry).collect();
    let db = json!({"name": "db", "port": 5432, "checks": [{"name": "up", "ttl": "1h"}]});
    json!({"rpc_auth": ADMIN, "tokens": entries, "services": [db]})
}

fn request(address: &str, secret: &str, line: &str, body: &str) -> Reply {
    send(address, line, &[&format!("Authorization: Bearer {secret}"), "Content-Type: application/json"], body)
}

fn assert_routes(address: &str, tokens: &[Token], routes: &[Route<'_>]) {
    assert_routes_through(tokens, routes, |secret, line, body| request(address, secret, line, body));
}

/// `request` takes the secret, the line and the body.
fn assert_routes_through(
    tokens: &[Token],
    routes: &[Route<'_>],
    request: impl Fn(&str, &str, &str) -> Reply,
) {
    for (line, body, allowed) in routes {
        for token in tokens {
            let reply = request(&token.secret, line, body);
            if allowed.contains(&token.name) {
                assert!(reply.status < 300, "{}: {line}: {reply:?}", token.name);
            } else {
                assert!(
                    reply.status == 403 && reply.body.contains(DENIED),
                    "{}: {line}: {reply:?}",
                    token.name
                );
            }
        }
    }
}

fn auth(secret: &str) -> Request {
    Request::Auth(AuthRequest { auth_key: secret.into() })
}

fn connect(agent: &Host, secret: &str) -> RpcClient {
    let mut client = RpcClient::new(connect_with_handshake(agent));
    assert_eq!(error_of(&mut client, 2, &auth(secret)), "");
    client
}

/// Sends a request, and returns the error of its response.
fn error_of(client: &mut RpcClient, seq: u64, request: &Request) -> String {
    client.send(seq, request);
    loop {
        let message = client.next();
        if message.seq == seq {
            return message.error;
        }
    }
}

fn call(name: &str, body: Value) -> Request {
    let body = body.to_string();
    let tags = Some([(body.as_str(), "")].into_iter().collect());
    let status = Text::from(format!("{CALL_STATUS}{name}"));
    Request::MembersFiltered(MembersFilteredRequest { tags, status, name: "".into() })
}

fn run_as(agent: &Host, secret: &str, command: &str, arguments: &str) -> (bool, String) {
    run(agent, command, format!("-rpc-auth={secret} {arguments}").trim_end())
}

fn http_routes() -> Vec<Route<'static>> {
    let (web, deploy) =
        (r#"{"name": "web", "port": 80, "checks": [{"name": "up", "ttl": "1h"}]}"#, r#"{"name": "deploy"}"#);
    let query = r#"{"name": "deploy", "timeout": 0.01}"#;

    vec![
        ("GET /metrics", "", ALL),
        ("GET /v1/members", "", ALL),
        ("GET /v1/summary", "", ALL),
        ("GET /v1/info", "", ALL),
        ("GET /v1/rights", "", ALL),
        ("GET /v1/history", "", ALL),
        ("GET /v1/problems", "", ALL),
        ("GET /v1/services/db", "", ALL),
        ("GET /v1/sd/prometheus", "", ALL),
        ("GET /v1/local/tags", "", ALL),
        ("PUT /v1/local/services/web-1", web, SERVICE),
        ("PUT /v1/local/services/web-1/pass", "", SERVICE),
        ("PUT /v1/local/services/web-1/fail", "", SERVICE),
        ("PUT /v1/local/services/web-1/drain", "", SERVICE),
        ("DELETE /v1/members/a/drain?service=web-1", "", SERVICE),
        ("PUT /v1/members/a/weight?service=web-1&weight=5", "", SERVICE),
        ("DELETE /v1/members/a/weight?service=web-1", "", SERVICE),
        ("PUT /v1/members/b/weight?service=web-1&weight=5", "", NONE),
        ("PUT /v1/members/a/weight?service=db&weight=5", "", NONE),
        ("DELETE /v1/members/a/weight?service=db", "", NONE),
        ("DELETE /v1/members/b", "", NONE),
        ("PUT /v1/members/b/drain?service=web-1", "", NONE),
        ("PUT /v1/local/services/web-1", r#"{"name": "db", "port": 80}"#, NONE),
        ("DELETE /v1/local/services/web-1", "", SERVICE),
        ("PUT /v1/local/services/db", web, NONE),
        ("DELETE /v1/local/services/db", "", NONE),
        ("PUT /v1/local/services/db/fail", "", NONE),
        ("PUT /v1/local/services/db/drain", "", NONE),
        ("PUT /v1/members/a/drain?service=db", "", NONE),
        ("PUT /v1/members/a/drain", "", NONE),
        ("PUT /v1/local/drain", "", NONE),
        ("PATCH /v1/local/tags", r#"{"role": "lb"}"#, NONE),
        ("POST /v1/events", deploy, &["event"]),
        ("POST /v1/event", deploy, &["event"]),
        ("POST /v1/events", r#"{"name": "reboot"}"#, NONE),
        ("POST /v1/event", r#"{"name": "reboot"}"#, NONE),
        ("POST /v1/queries", query, &["query"]),
        ("POST /v1/query", query, &["query"]),
        ("POST /v1/queries", r#"{"name": "reboot"}"#, NONE),
        ("POST /v1/query", r#"{"name": "_serf_ping"}"#, NONE),
        ("GET /v1/events", "", NONE),
        ("GET /v1/render/list", "", NONE),
        ("PUT /v1/kv/app/x", "1", VALUE),
        ("GET /v1/kv/app/x", "", READ),
        ("GET /v1/kv?prefix=app/", "", READ),
        ("GET /v1/kv-history?key=app/x", "", READ),
        ("POST /v1/kv-revert", r#"{"key": "app/x", "version": 0}"#, VALUE),
        ("POST /v1/kv-revert", r#"{"key": "db/x", "version": 0}"#, NONE),
        ("DELETE /v1/kv/app/x", "", VALUE),
        ("PUT /v1/kv/db/x", "1", NONE),
        ("GET /v1/kv/db/x", "", NONE),
        ("GET /v1/kv", "", NONE),
        ("GET /v1/kv?prefix=app", "", NONE),
        ("GET /v1/kv-history?key=db/x", "", NONE),
        ("GET /v1/kv-changes", "", NONE),
        ("GET /v1/kv-changes?prefix=app", "", NONE),
        ("GET /v1/kv-changes?key=db/x", "", NONE),
        ("PUT /v1/kv/-?full_key=app/y", "1", VALUE),
        ("PUT /v1/kv/-?full_key=db/x", "1", NONE),
        ("GET /v1/kv/-?full_key=db/x", "", NONE),
        ("DELETE /v1/kv/db/x", "", NONE),
    ]
}

#[test]
fn http_routes_admit_only_their_rights() {
    let tokens = tokens();
    let (_agent, address) = InProcess::with_http("a", settings(&tokens));
    assert_routes(&address, &tokens, &http_routes());

    assert_eq!(request(&address, ADMIN, "PUT /v1/kv/db/x", "1").status, 200);
    assert_eq!(
        request(&address, &tokens[5].secret, "GET /v1/kv/db/x", "").error(),
        "Permission denied: the token 'read' lacks the right 'read_value' for 'db/x'; to grant it, run \
         `serf token add read -extend -read-value=db/x` as root on the agent's machine"
    );
}

fn consul_routes() -> Vec<Route<'static>> {
    let web = r#"{"ID": "web-1", "Name": "web", "Check": {"CheckID": "own", "TTL": "1h"}}"#;

    vec![
        ("GET /v1/agent/self", "", ALL),
        ("GET /v1/catalog/services", "", ALL),
        ("GET /v1/health/service/db", "", ALL),
        ("GET /v1/status/leader", "", ALL),
        ("PUT /v1/agent/service/register", web, SERVICE),
        ("PUT /v1/agent/check/register", r#"{"Name": "more", "ServiceID": "web-1", "TTL": "1h"}"#, SERVICE),
        ("PUT /v1/agent/check/pass/own", "", SERVICE),
        ("PUT /v1/agent/check/update/own", r#"{"Status": "warning"}"#, SERVICE),
        ("PUT /v1/agent/check/deregister/own", "", SERVICE),
        ("PUT /v1/agent/service/maintenance/web-1?enable=true", "", SERVICE),
        ("PUT /v1/agent/service/deregister/web-1", "", SERVICE),
        ("PUT /v1/agent/service/deregister/unknown", "", SERVICE),
        ("PUT /v1/agent/service/register", r#"{"ID": "db-2", "Name": "db"}"#, NONE),
        ("PUT /v1/agent/service/register", r#"{"ID": "db", "Name": "web"}"#, NONE),
        ("PUT /v1/agent/check/register", r#"{"Name": "more", "ServiceID": "db", "TTL": "1h"}"#, NONE),
        ("PUT /v1/agent/check/fail/service:db", "", NONE),
        ("PUT /v1/agent/check/update/service:db", r#"{"Status": "critical"}"#, NONE),
        ("PUT /v1/agent/check/deregister/service:db", "", NONE),
        ("PUT /v1/agent/service/maintenance/db?enable=true", "", NONE),
        ("PUT /v1/agent/service/deregister/db", "", NONE),
        ("PUT /v1/agent/maintenance?enable=true", "", NONE),
        ("PUT /v1/agent/check/deregister/_node_maintenance", "", NONE),
        ("PUT /v1/agent/check/deregister/_service_maintenance:db", "", NONE),
        ("PUT /v1/agent/reload", "", NONE),
        ("GET /v1/agent/health/service/id/db", "", ALL),
        ("PUT /v1/kv/app/x", "1", VALUE),
        ("GET /v1/kv/app/x?raw", "", READ),
        ("GET /v1/kv/app/?recurse", "", READ),
        ("GET /v1/kv/app/?keys", "", READ),
        ("DELETE /v1/kv/app/x", "", VALUE),
        ("DELETE /v1/kv/app/?recurse", "", VALUE),
        ("PUT /v1/kv/db/x", "1", NONE),
        ("GET /v1/kv/db/x", "", NONE),
        ("GET /v1/kv/?keys", "", NONE),
        ("GET /v1/kv/app?recurse", "", NONE),
        ("DELETE /v1/kv/db/x", "", NONE),
        ("DELETE /v1/kv?recurse", "", NONE),
    ]
}

#[test]
fn consul_routes_admit_only_their_rights() {
    let tokens = tokens();
    let (_agent, address) = InProcess::with_consul("a", settings(&tokens));
    assert_routes(&address, &tokens, &consul_routes());

    for (path, status) in [("status/leader", 200), ("status/peers", 200), ("catalog/services", 403)] {
        assert_eq!(http::get(&address, &format!("/v1/{path}")).status, status, "{path}");
    }

    let secret = &tokens[4].secret;
    assert_eq!(send(&address, "PUT /v1/kv/app/x", &[&format!("X-Consul-Token: {secret}")], "1").status, 200);
    assert_eq!(http::get(&address, &format!("/v1/kv/app/x?raw&token={secret}")).body, "1");
    assert_eq!(request(&address, secret, "PUT /v1/txn", "[]").status, 501);
}

#[test]
fn routes_admit_the_same_tokens_over_tls() {
    let (tokens, certificate, directory) = (tokens(), Certificate::new(), Directory::new());
    let mut settings = settings(&tokens);
    certificate.add_to(&mut settings, &directory);
    let (agent, consul) = InProcess::with_consul("a", settings);

    for (address, routes) in [(agent.http(), http_routes()), (consul, consul_routes())] {
        assert_routes_through(&tokens, &routes, |secret, line, body| {
            let authorization = format!("Authorization: Bearer {secret}");
            certificate.send(&address, line, &[&authorization, "Content-Type: application/json"], body)
        });
    }
}

#[test]
fn token_cannot_change_or_move_a_check_of_the_node_or_of_another_service() {
    let tokens = [token("service", &["-service=web"]), token("every", &["-service=*"])];
    let (_agent, address) = InProcess::with_consul("a", settings(&tokens));
    let disk = r#"{"Name": "disk", "TTL": "1h"}"#;
    for check in [disk, r#"{"Name": "lag", "ServiceID": "db", "TTL": "1h"}"#] {
        assert_eq!(request(&address, ADMIN, "PUT /v1/agent/check/register", check).status, 200);
    }

    let web = |id| json!({"Name": "web", "Check": {"CheckID": id, "TTL": "1h"}}).to_string();
    let routes: [Route<'_>; 5] = [
        ("PUT /v1/agent/check/register", disk, NONE),
        ("PUT /v1/agent/check/fail/disk", "", NONE),
        ("PUT /v1/agent/check/deregister/disk", "", NONE),
        ("PUT /v1/agent/service/register", &web("disk"), NONE),
        ("PUT /v1/agent/service/register", &web("lag"), &["every"]),
    ];
    assert_routes(&address, &tokens, &routes);
}

#[test]
fn token_cannot_take_the_check_id_of_another_service() {
    let tokens = [token("service", &["-service=web"])];
    let (_agent, address) = InProcess::with_consul("a", settings(&tokens));

    for (id, allowed) in [
        ("service:web", SERVICE),
        ("service:web:2", SERVICE),
        ("service:cache", NONE),
        ("service:cache:1", NONE),
        ("service:web-2", NONE),
    ] {
        let service = json!({"Name": "web", "Check": {"CheckID": id, "TTL": "1h"}}).to_string();
        let check = json!({"ID": id, "Name": "up", "ServiceID": "web", "TTL": "1h"}).to_string();
        let routes = [
            ("PUT /v1/agent/service/register", service.as_str(), allowed),
            ("PUT /v1/agent/check/register", check.as_str(), allowed),
        ];
        assert_routes(&address, &tokens, &routes);
    }
}

#[test]
fn commands_and_calls_admit_only_their_rights() {
    let tokens = tokens();
    let agent = InProcess::start("a", settings(&tokens));

    let event = |name: &str| Request::Event(EventRequest { name: name.into(), ..EventRequest::default() });
    let query = |name: &str| Request::Query(QueryRequest { name: name.into(), ..QueryRequest::default() });
    let to_member = |body: Value| json!({"member": "a", "timeout": {"secs": 1, "nanos": 0}, "body": body});
    let watch = |query: &str| call(name::QUERIES_WATCH, to_member(json!({"name": query, "payload": ""})));
    let ask = |query: Value| call(name::TEMPLATES_ASK, json!({"Rows": {"query": query, "skip": 0}}));
    let open = |prefix: &str| call(name::VALUES_OPEN, json!({"prefix": prefix, "is_watch": true}));
    let revert =
        |prefix: &str| call(name::VALUES_REVERT_PREFIX, json!({"prefix": prefix, "is_dry_run": true}));
    let drain = |member: &str, service: Value| {
        let body = json!({"service": service, "drained": true, "reason": ""});
        call(name::MAINTENANCE_DRAIN, json!({"member": member, "body": body}))
    };
    let weight = |member: &str, service: &str| {
        call(name::MAINTENANCE_WEIGHT, json!({"member": member, "body": {"service": service, "weight": 2}}))
    };

    let intent =
        |service: &str| json!([service, {"version": "v1", "order": 1, "kind": "forward", "force": false}]);
    let release = |service: &str| json!({"service": service, "release": {"version": "v1", "order": 1}});
    let planned_event = json!({
        "is_query": false, "name": "deploy", "payload_bytes": 0, "nodes": [], "tags": {}, "timeout": {"secs": 0, "nanos": 0},
    });

    let selection = json!({"name": "db", "tags": []});
    let write = |call_name: &str, keys: &[&str]| {
        let changes = Vec::from_iter(keys.iter().map(|key| json!({"key": key, "value": "1"})));
        call(call_name, json!({"changes": changes, "copies": 1}))
    };

    let requests: &[(Request, Allowed)] = &[
        (Request::Members, ALL),
        (Request::Stats, ALL),
        (event("deploy"), &["event"]),
        (event("reboot"), NONE),
        (query("deploy"), &["query"]),
        (query("reboot"), NONE),
        (Request::Join(JoinRequest::default()), NONE),
        (Request::Leave, NONE),
        (Request::ForceLeave(ForceLeaveRequest::default()), NONE),
        (Request::Tags(TagsRequest::default()), NONE),
        (Request::Stream(StreamRequest { kind: "*".into() }), NONE),
        (Request::Respond(RespondRequest::default()), NONE),
        (Request::Monitor(MonitorRequest::default()), NONE),
        (Request::Doctor(DoctorRequest::default()), NONE),
        (Request::InstallKey(KeyRequest::default()), NONE),
        (Request::UseKey(KeyRequest::default()), NONE),
        (Request::RemoveKey(KeyRequest::default()), NONE),
        (Request::ListKeys, NONE),
        (call(name::AGENT_RELOAD, json!(0)), NONE),
        (call(name::PROBLEMS_LIST, json!(null)), ALL),
        (call(name::PROBLEMS_REPORT_CONTAINERS, json!({})), SERVICE),
        (call(name::HEALTH_PROBLEMS, json!(null)), ALL),
        (call(name::HEALTH_COMPLETE_PROBLEMS, json!(null)), ALL),
        (call(name::HEALTH_MEMBER, json!("a")), ALL),
        (call(name::MAINTENANCE_STATUS, json!({"body": null})), ALL),
        (call(name::MAINTENANCE_VERSIONS, json!(null)), ALL),
        (call(name::QUERIES_AVAILABILITY, json!(["a"])), ALL),
        (call(name::SERVICES_LIST, selection.clone()), ALL),
        (call(name::SERVICES_INSTANCES, selection.clone()), ALL),
        (call(name::SERVICES_FIND, selection.clone()), ALL),
        (call(name::SERVICES_GROUPS, selection.clone()), ALL),
        (call(name::SERVICES_OPEN, selection), ALL),
        (call(name::TEMPLATES_BEGIN, json!({"may_use_values": true})), ALL),
        (call(name::TEMPLATES_WAIT, json!(null)), ALL),
        (ask(json!("Members")), ALL),
        (ask(json!({"Value": {"key": "app/x"}})), READ),
        (ask(json!({"Values": {"prefix": "app/"}})), READ),
        (ask(json!({"Value": {"key": "db/x"}})), NONE),
        (ask(json!({"Values": {"prefix": "app"}})), NONE),
        (call(name::SERVICES_IN_ROTATION, json!(["web", null])), ALL),
        (call(name::SERVICES_CANDIDATES, json!(["web", null])), ALL),
        (call(name::TEMPLATES_COMMAND, json!(null)), ALL),
        (call(name::SERVICES_ANNOUNCED, json!(null)), ALL),
        (call(name::SNAPSHOT_SERVICES, json!(null)), ALL),
        (call(name::SNAPSHOT_LOCALITY, json!(null)), ALL),
        (call(name::TEMPLATES_REPORT, json!({"file": "/a", "failure": null})), ALL),
        (call(name::TEMPLATES_FORGET, json!("/a")), ALL),
        (call(name::JOBS_CHOOSE, json!({"name": "backup", "tags": {}, "majority": 0})), ALL),
        (call(name::VALUES_STATUS, json!(null)), ALL),
        (call(name::SERVICES_REGISTER, json!({"name": "web", "port": 80})), SERVICE),
        (call(name::SERVICES_DRAIN, json!({"id": "web", "drained": true})), SERVICE),
        (drain("a", json!("web")), SERVICE),
        (weight("a", "web"), SERVICE),
        (weight("a", "db"), NONE),
        (weight("b", "web"), NONE),
        (drain("b", json!("web")), NONE),
        (drain("a", json!(null)), NONE),
        (call(name::SERVICES_DEREGISTER, json!("web")), SERVICE),
        (call(name::SERVICES_REGISTER, json!({"id": "db", "name": "web", "port": 80})), NONE),
        (call(name::SERVICES_DEREGISTER, json!("db")), NONE),
        (call(name::SERVICES_FORGET, json!("web")), SERVICE),
        (call(name::SERVICES_FORGET, json!("db")), NONE),
        (call(name::SERVICES_DRAIN, json!({"id": "db", "drained": true})), NONE),
        (call(name::SERVICES_REPORT, json!({"id": "db", "result": {"Ok": null}})), NONE),
        (call(name::MAINTENANCE_RESTART, json!({"body": {"run_id": 0}})), NONE),
        (call(name::MAINTENANCE_RELOAD, json!({"body": null})), NONE),
        (call(name::MESSAGES_CHECK, planned_event), &["event"]),
        (call(name::DEPLOYS_PLAN, json!("db")), ALL),
        (call(name::DEPLOYS_LIST, json!("db")), ALL),
        (call(name::DEPLOYS_BEGIN, intent("web")), &["deploy"]),
        (call(name::DEPLOYS_BEGIN, intent("db")), NONE),
        (call(name::DEPLOYS_REINSTALL, to_member(release("web"))), &["deploy"]),
        (call(name::DEPLOYS_REINSTALL, to_member(release("db"))), NONE),
        (call(name::DEPLOYS_REJECT, to_member(json!([release("web"), "it has died"]))), &["deploy"]),
        (call(name::DEPLOYS_REJECT, to_member(json!([release("db"), "it has died"]))), NONE),
        (call(name::DEPLOYS_CHECK, json!("Web")), &["deploy"]),
        (call(name::DEPLOYS_CHECK, json!("db")), NONE),
        (call(name::DEPLOYS_INSTALL, to_member(release("web"))), &["deploy"]),
        (call(name::DEPLOYS_INSTALL, to_member(release("db"))), NONE),
        (call(name::DEPLOYS_FINISH, json!([release("web"), false])), &["deploy"]),
        (call(name::DEPLOYS_FINISH, json!([release("db"), false])), NONE),
        (call(name::DEPLOYS_MINIMUM, json!(["web", 0])), &["deploy"]),
        (call(name::DEPLOYS_MINIMUM, json!(["db", 0])), NONE),
        (call(name::DEPLOYS_RECORD, json!({"query": "deploy", "member": "a"})), &["query"]),
        (call(name::KEYS_WAIT, json!({"id": 0, "steps": 0})), NONE),
        (call(name::KEYS_ROTATE, json!({"excluded": [], "assume_keyring_files": false})), NONE),
        (call(name::TRUST_STATUS, json!(null)), NONE),
        (call(name::TRUST_ACCESS, json!(null)), NONE),
        (call(name::TRUST_UNSIGNED, json!(null)), NONE),
        (call(name::TRUST_ADD, json!("")), NONE),
        (call(name::TRUST_ADMIN, json!("export")), NONE),
        (watch("deploy"), &["query"]),
        (watch("reboot"), NONE),
        (call(name::QUERIES_PROGRESS, to_member(json!(0))), &["query"]),
        (call(name::QUERIES_TEST, to_member(json!(null))), &["query", "deploy"]),
        (write(name::VALUES_WRITE, &["app/x"]), VALUE),
        (write(name::VALUES_WRITE, &["app/x", "db/x"]), NONE),
        (write(name::VALUES_RESTORE, &["app/x"]), VALUE),
        (write(name::VALUES_RESTORE, &["app/x", "db/x"]), NONE),
        (call(name::VALUES_GET, json!({"key": "app/x"})), READ),
        (call(name::VALUES_GET_VERSION, json!({"key": "app/x"})), READ),
        (call(name::VALUES_HISTORY, json!({"key": "app/x"})), READ),
        (call(name::VALUES_OPEN_VERSIONS, json!({"prefix": "app/", "is_watch": false})), READ),
        (call(name::VALUES_GET, json!({"key": "db/x"})), NONE),
        (call(name::VALUES_GET_VERSION, json!({"key": "db/x"})), NONE),
        (call(name::VALUES_HISTORY, json!({"key": "db/x"})), NONE),
        (call(name::VALUES_BEGIN_REVERT, json!({"key": "app/x", "is_dry_run": true})), READ),
        (call(name::VALUES_BEGIN_REVERT, json!({"key": "app/x", "is_dry_run": false})), VALUE),
        (call(name::VALUES_BEGIN_REVERT, json!({"key": "db/x", "is_dry_run": true})), NONE),
        (open("app/"), READ),
        (open("app"), NONE),
        (call(name::VALUES_OPEN_VERSIONS, json!({"prefix": "", "is_watch": false})), NONE),
        (call(name::VALUES_DELETE_PREFIX, json!({"prefix": "app/"})), VALUE),
        (call(name::VALUES_DELETE_PREFIX, json!({"prefix": ""})), NONE),
        (revert("app/"), VALUE),
        (revert(""), NONE),
        (call(name::VALUES_REVERT_PREFIX, json!({"prefix": "app/", "is_dry_run": false})), VALUE),
        (call(name::VALUES_REVERT_PREFIX, json!({"prefix": "", "is_dry_run": false})), NONE),
        (call(name::VALUES_CHECK_COPIES, json!({"copies": 1})), VALUE),
        (call(name::VALUES_FLUSH, json!({"copies": 1})), VALUE),
        (call(name::VALUES_ACCEPT, json!(null)), NONE),
        (call(name::VALUES_MERGE, json!(null)), NONE),
        (call(name::VALUES_DISCARD, json!(null)), NONE),
        (call(name::VALUES_FORCE_DISCARD, json!(null)), NONE),
        (call(name::VALUES_FORGET, json!(null)), NONE),
    ];

    for token in &tokens {
        let mut client = connect(&agent, &token.secret);
        for (seq, (request, allowed)) in (10..).zip(requests) {
            let error = error_of(&mut client, seq, request);
            let is_expected =
                if allowed.contains(&token.name) { error.is_empty() } else { error.starts_with(DENIED) };
            assert!(is_expected, "{}: {request:?}: {error}", token.name);
        }
    }

    let mut client =
        connect(&agent, &tokens.iter().find(|it| it.name == "deploy").expect("it exists").secret);
    let invalid = json!({"version": "$(id)", "order": 2, "kind": "rollback", "force": false});
    for (seq, request) in (10..).zip([
        call(name::DEPLOYS_BEGIN, json!(["web", invalid])),
        call(name::DEPLOYS_FINISH, json!([{"service": "web", "release": invalid}, false])),
    ]) {
        assert!(error_of(&mut client, seq, &request).contains("not a valid version"), "{request:?}");
    }

    // These calls have no right: a reader belongs to its connection, and only members make the others.
    let foreign = [
        (call(name::VALUES_NEXT, json!({"reader": 1})), "the list or watch has ended"),
        (call(name::TRUST_DIGEST, json!(null)), UNKNOWN_CALL),
        (call(name::TRUST_RETAINED, json!("")), UNKNOWN_CALL),
    ];
    let mut client = connect(&agent, &tokens[0].secret);
    for (seq, (request, reason)) in (10..).zip(&foreign) {
        let error = error_of(&mut client, seq, request);
        assert!(error.contains(reason), "{request:?}: {error}");
    }

    let tried = requests.iter().map(|(request, _)| request).chain(foreign.iter().map(|(request, _)| request));
    assert_has_each_call(tried);
}

/// Fails for a new call until a test states its rights.
fn assert_has_each_call<'a>(requests: impl Iterator<Item = &'a Request>) {
    let source = include_str!("../../../client/src/remote/wire.rs");
    let (_, module) = source.split_once("pub mod name {").expect("the module of the names");
    let (module, _) = module.split_once("\n}").expect("its end");

    let mut missing: Vec<&str> = module.lines().filter_map(|line| line.split('"').nth(1)).collect();
    assert!(missing.contains(&name::VALUES_GET));

    for request in requests {
        if let Request::MembersFiltered(call) = request {
            missing.retain(|name| call.status.to_string() != format!("{CALL_STATUS}{name}"));
        }
    }
    assert!(missing.is_empty(), "no test states the rights of {missing:?}");
}

#[test]
fn connection_keeps_its_first_token() {
    let tokens = [token("none", &[])];
    let agent = InProcess::start("a", settings(&tokens));
    let mut client = connect(&agent, &tokens[0].secret);

    assert_eq!(error_of(&mut client, 3, &auth(ADMIN)), "Invalid authentication token");
    assert!(error_of(&mut client, 4, &Request::ListKeys).starts_with(DENIED));
}

#[test]
fn token_for_a_query_can_deploy() {
    let tokens = [token("ci", &["-query=deploy"])];
    let agent = deploying("a", "echo installed", json!({"rpc_auth": ADMIN, "tokens": [&tokens[0].entry]}));

    let (is_ok, text) = run_as(&agent, &tokens[0].secret, "query", "-at-a-time=1 -results deploy");
    assert!(is_ok && text.contains("1 ok, 0 failed") && has_run(&agent), "{text}");

    let (is_ok, text) = run_as(&agent, &tokens[0].secret, "info", "");
    assert!(is_ok && !text.contains("echo installed"), "{text}");
}

#[test]
fn token_reads_no_output_of_checks() {
    let tokens = [token("none", &[])];
    let mut settings = settings(&tokens);
    settings["checks"] = json!([{"name": "disk", "run": "echo hidden-output; false", "falls": 1}]);
    let agent = InProcess::start("a", settings);
    until("the output", || run_as(&agent, ADMIN, "checks", "").1.contains("hidden-output").then_some(()));

    for command in ["checks", "history"] {
        let (_, text) = run_as(&agent, &tokens[0].secret, command, "");
        assert!(!text.contains("hidden-output") && !text.contains(DENIED), "{text}");
    }
}

#[test]
fn log_and_history_name_the_token_of_a_write() {
    let tokens = [token("ci", &["-service=web", "-value=app/*"])];
    let (agent, address) = InProcess::with_http("a", settings(&tokens));
    let secret = &tokens[0].secret;

    assert!(run_as(&agent, secret, "kv", "put app/x 1").0);
    agent.wait_log("allowed a write: token=ci action=write-value name=app/x");

    let (is_ok, text) = run_as(&agent, secret, "kv", "put db/x 1");
    assert!(!is_ok && text.contains("lacks the right 'value' for 'db/x'"), "{text}");

    assert_eq!(
        request(&address, secret, "PUT /v1/local/services/web", r#"{"name": "web", "port": 80}"#).status,
        200
    );
    until("the entry", || {
        request(&address, secret, "GET /v1/history", "").body.contains("token 'ci'").then_some(())
    });
}

#[test]
fn writer_of_a_value_names_the_token() {
    let tokens = [token("ci", &["-value=app/*"])];
    let (agent, consul) = InProcess::with_consul("a", settings(&tokens));
    let (http, secret) = (agent.http(), &tokens[0].secret);
    let writer = || {
        let history = request(&http, ADMIN, "GET /v1/kv-history?key=app/x", "").json();
        history["versions"][0]["writer"].clone()
    };

    for address in [&http, &consul] {
        for (line, body) in [("PUT /v1/kv/app/x", "1"), ("DELETE /v1/kv/app/x", "")] {
            assert!(request(address, ADMIN, "PUT /v1/kv/app/x", "0").status < 300);
            assert_eq!(writer(), "a");

            assert!(request(address, secret, line, body).status < 300);
            assert_eq!(writer(), "a token=ci", "{line}");
        }
    }

    for arguments in ["put app/x 1", "delete app/x", "delete -prefix app/"] {
        assert!(run_as(&agent, ADMIN, "kv", "put app/x 0").0);
        assert!(run_as(&agent, secret, "kv", arguments).0);
        assert_eq!(writer(), "a token=ci", "{arguments}");
    }
}

#[test]
fn import_of_a_token_stays_within_the_quota() {
    let tokens = [token("ci", &["-value=app/*"])];
    let (agent, address) = InProcess::with_http("a", settings(&tokens));

    // One more value of this size exceeds the quota of 16 MiB.
    let largest = "x".repeat(64 << 10);
    for number in 0..255 {
        assert_eq!(request(&address, ADMIN, &format!("PUT /v1/kv/app/{number}"), &largest).status, 200);
    }
    agent.write("values.json", &json!({"values": [{"key": "app/more", "value": largest}]}).to_string());
    let import = format!("import {} app/", agent.path("values.json").display());

    let (is_ok, text) = run_as(&agent, &tokens[0].secret, "kv", &import);
    assert!(!is_ok && text.contains("16777216"), "{text}");
    assert_eq!(request(&address, ADMIN, "GET /v1/kv/app/more", "").status, 404);

    let (is_ok, text) = run_as(&agent, ADMIN, "kv", &import);
    assert!(is_ok && text.contains("Imported 1 value"), "{text}");
}

/// Opens a stream or a blocking query.
fn open(address: &str, secret: &str, url: &str) -> TcpStream {
    let mut stream = http::connect(address);
    write!(stream, "GET {url} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {secret}\r\n\r\n")
        .expect("written");
    stream
}

#[test]
fn reload_closes_only_the_connections_of_a_removed_token() {
    let tokens = [token("kept", &[]), token("removed", &["-read-value=app/*"])];
    let (address, consul) = (free_address(), free_address());
    let config = |tokens: &[Token]| {
        let mut config = settings(tokens);
        config["http_addr"] = json!(address);
        config["consul_addr"] = json!(consul);
        config
    };
    let mut agent = Agent::new(Program::Ours, "a", &["-config-file=config.json"]);
    agent.write("config.json", &config(&tokens).to_string());
    agent.spawn(&[]);
    for listener in [&agent.rpc, &address, &consul] {
        until("the agent listens", || TcpStream::connect(listener).ok());
    }
    let secret = &tokens[1].secret;

    let mut kept = connect(&agent, &tokens[0].secret);
    let mut watch = connect(&agent, secret);
    assert_eq!(
        error_of(&mut watch, 3, &call(name::VALUES_OPEN, json!({"prefix": "app/", "is_watch": true}))),
        ""
    );

    let streams =
        ["/v1/service-changes", "/v1/kv-changes?prefix=app/", "/v1/kv-changes?key=app/x"].map(|url| {
            let mut stream = open(&address, secret, url);
            let mut status = [0; 12];
            stream.read_exact(&mut status).expect("a response");
            assert_eq!(&status, b"HTTP/1.1 200", "{url}");
            stream
        });

    let index = index(&request(&consul, secret, "GET /v1/kv/app/x", ""));
    let blocked = open(&consul, secret, &format!("/v1/kv/app/x?index={index}&wait=10m"));
    let is_blocked =
        || request(&address, ADMIN, "GET /metrics", "").body.contains("serf_consul_blocking_queries 1");
    until("the query blocks", || is_blocked().then_some(()));

    reload(&agent, &config(&tokens[..1]));

    read_to_end(watch.stream);
    for stream in streams {
        read_to_end(stream);
    }
    assert!(read_to_end(blocked).is_empty());
    assert_eq!(request(&address, secret, "GET /v1/members", "").status, 401);
    assert_eq!(error_of(&mut kept, 3, &Request::Members), "");
}

#[test]
fn token_without_rights_runs_jobs_at_a_limited_rate() {
    let tokens = [token("none", &[])];
    let mut agent = Agent::new(Program::Ours, "a", &["-config-file=agent.json"]);
    agent.write("agent.json", &settings(&tokens).to_string());
    agent.spawn(&[]);
    until("the agent listens", || TcpStream::connect(&agent.rpc).ok());

    let line = format!("-rpc-auth={} job -- echo ran", tokens[0].secret);
    let run_job = || assert_eq!(run(&agent, "once", &line), (true, "ran\n".to_owned()));
    // The first job waits for the start of the agent.
    run_job();

    let began = Instant::now();
    thread::scope(|scope| {
        for _ in 0..10 {
            scope.spawn(run_job);
        }
    });
    assert!(began.elapsed() >= Duration::from_secs(2));
}
