//! Services on the command line, over HTTP, and in the documents for Prometheus, Traefik and Ansible.

mod weights;

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::agents::{Agent, Program, hashicorp_serf_is_installed};
use crate::harness::host::{Host, converge, free_address};
use crate::harness::http::{Stream, get, send, write};
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;
use crate::http::local;
use crate::service_discovery::{address, configured, other_program, run};

fn register(http: &str, id: &str, service: &Value) {
    let reply = write(http, &format!("PUT /v1/local/services/{id}"), &service.to_string());
    assert_eq!((reply.status, &reply.json()["id"]), (200, &json!(id)), "{reply:?}");
}

/// The standard output of a command that succeeds.
fn output(agent: &Host, command: &str, arguments: &[&str]) -> String {
    let output = agent.cli(command, arguments);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

fn document(agent: &Host, command: &str, arguments: &[&str]) -> Value {
    serde_json::from_str(&output(agent, command, arguments)).expect("JSON")
}

/// Waits until `serf services` prints this text.
fn wait_listed(agent: &Host, arguments: &str, text: &str) {
    until(text, || run(agent, "services", arguments).1.contains(text).then_some(()));
}

fn host(agent: &Host) -> &str {
    agent.gossip.split(':').next().expect("a host")
}

#[test]
fn other_members_show_why_an_instance_is_missing() {
    let web = json!({"name": "web", "port": 80, "tags": ["v2"]});
    let a = configured("a", &json!({"services": [web]}));
    let b = configured("b", &json!({}));
    let c = Agent::started(other_program(), "c", &["-tag", "service=web", "-tag", "port=82"]);
    b.join(&a);
    c.join(&a);
    converge(&[&a, &b]);

    output(&b, "services", &["register", "-name=web", "-port=81", "-id=web-b", "-ttl=1h", "-meta=team=shop"]);
    output(&b, "services", &["fail", "web-b", "-note=no database"]);
    wait_listed(&a, "list", "web  2 of 3  v2\n");
    wait_listed(&a, "WEB", "check 'ttl': no database\n");

    let listed = document(&a, "services", &["web", "-format=json"]);
    let http = address(&a, "HTTP");
    assert_eq!(get(&http, "/v1/services/web").json(), listed);
    assert_eq!(get(&http, "/v1/services").json(), document(&a, "services", &["-format=json"]));
    assert_eq!(get(&http, "/v1/services/web?available=false").json(), json!([listed[1]]));
    assert_eq!(get(&http, "/v1/services/web?tag=v2&available=true").json(), json!([listed[0]]));
    assert_eq!(get(&http, "/v1/services/web?tag=v3").json(), json!([]));
    assert_eq!(listed[1]["meta"], json!({"team": "shop"}));

    output(&b, "services", &["pass", "web-b"]);
    wait_listed(&a, "list", "3 of 3");
    assert_eq!(output(&b, "drain", &["-service=web-b", "on"]), "The service 'web-b' is drained\n");
    wait_listed(&a, "web", "the service is drained");
    output(&b, "drain", &["-service=web-b", "off"]);
    output(&b, "drain", &["on"]);
    wait_listed(&a, "web", "its member is drained");
    output(&b, "services", &["deregister", "web-b"]);
    wait_listed(&a, "list", "2 of 2");

    let hint = "no member has the service 'wbe'; did you mean 'web'?";
    assert_eq!(run(&a, "services", "wbe"), (false, format!("Error retrieving services: {hint}\n")));
    let reply = get(&http, "/v1/services/wbe");
    assert_eq!((reply.status, reply.error().as_str()), (404, hint));
}

#[test]
fn file_is_registered_only_if_all_its_services_are_valid() {
    let agent = InProcess::start("a", json!({}));
    let path = agent.path("services.json").display().to_string();
    let register = |content: &str| {
        agent.write("services.json", content);
        run(&agent, "services", &format!("register {path}"))
    };

    let web = r#"{"name": "web", "port": 80}"#;
    for (second, error) in [
        (r#"{"name": "a b", "port": 1}"#, "'name' is 'a b'"),
        (r#"{"name": "api", "port": 70000}"#, "70000"),
        (r#"{"name": "api", "prot": 1}"#, "prot"),
        (r#"{"name": "api", "port": 1, "checks": [{"run": "true"}]}"#, "runs a command"),
        (r#"{"name": "api", "port": 1,}"#, "comma"),
        (web, "the service in line 2 also has the ID 'web'"),
    ] {
        let (is_registered, text) = register(&format!("{{\"services\": [\n{web},\n{second}]}}"));
        assert!(!is_registered && text.contains("services.json:3: ") && text.contains(error), "{text}");
    }
    assert_eq!(output(&agent, "services", &[]), "");
    assert!(run(&agent, "services", "list").1.starts_with("No member has a service."));
    assert_eq!(document(&agent, "services", &["-format=json"]), json!([]));

    assert!(register(&format!("\u{feff}{web}\r\n")).0);
    assert!(register(r#"[{"name": "api", "port": 1}, {"name": "api", "id": "api-2", "port": 2}]"#).0);
    assert_eq!(output(&agent, "services", &[]), "api  2 of 2\nweb  1 of 1\n");
}

#[test]
fn flags_set_the_timing_of_the_checks_that_make_attempts() {
    let server = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let target = server.local_addr().expect("bound");
    let agent = Agent::started(Program::Ours, "a", &["-data-dir=."]);

    let timing = "-every=1s -timeout=2s -falls=4 -rises=1";
    let (is_success, text) =
        run(&agent, "services", &format!("register -name=web -port=1 -ttl=1h -tcp={target} {timing}"));
    assert!(is_success, "{text}");

    let stored: Value = serde_json::from_str(&agent.read("services.json")).expect("JSON");
    let check = &stored["registered"][0]["checks"][0];
    assert_eq!(
        json!(["every", "timeout", "falls", "rises"].map(|key| &check[key])),
        json!(["1s", "2s", 4, 1])
    );
}

#[test]
fn invalid_command_line_is_rejected_before_the_agent_is_contacted() {
    let stopped = Agent::new(Program::Ours, "a", &[]).at_socket();
    for (arguments, error) in [
        ("regster web.json", "There is no subcommand 'regster'. Did you mean 'register'?"),
        ("-name=web", "-name is only for register, not for list."),
        ("pass", "Write `serf services pass ID`."),
        ("register web.json -port=1", "Write `serf services register FILE`, or"),
        ("register -name=web", "A service needs -name and -port."),
        ("register -name=web -port=http", "Error: -port is \"http\"; set a number from 1 to 65535"),
        ("register -name=web -port=0", "Error registering the service: 'port' is 0"),
        ("register -name=web -port=1 -meta=x", "Error: -meta is \"x\"; write KEY=VALUE"),
        ("register -name=web -port=1 -remove-after=1m", "-remove-after needs a check"),
        ("register -name=web -port=1 -ttl=1m -every=1s", "-every needs -http, -tcp or -grpc."),
    ] {
        let (is_success, text) = run(&stopped, "services", arguments);
        assert!(!is_success && text.starts_with(error), "{arguments}: {text}");
    }
}

#[test]
fn hashicorp_agent_has_no_services_but_an_inventory() {
    if !hashicorp_serf_is_installed() {
        return;
    }
    let agent = Agent::started(Program::Go, "a", &["-tag", "service=web", "-tag", "port=80"]);

    for (command, arguments) in [
        ("services", "list"),
        ("services", "watch"),
        ("services", "register -name=web -port=80"),
        ("drain", "-service=web on"),
    ] {
        let (is_success, text) = run(&agent, command, arguments);
        assert!(!is_success && text.lines().count() == 1 && text.contains("upgrade it"), "{text}");
    }
    assert_eq!(document(&agent, "inventory", &[])["serf"]["hosts"], json!(["a"]));
}

#[test]
fn clients_without_access_cannot_write_or_read_the_errors_of_checks() {
    let (agent, public) = InProcess::with_http("a", json!({"http_addr": "0.0.0.0:0"}));
    let (_other, loopback) = InProcess::with_http("b", json!({}));

    for request in [
        "PUT services/web",
        "DELETE services/web",
        "PUT services/web/pass",
        "PUT services/web/fail",
        "PUT services/web/drain",
        "DELETE services/web/drain",
        "PUT drain",
        "DELETE drain",
        "PATCH tags",
    ] {
        let request = request.replace(' ', " /v1/local/");
        assert_eq!(write(&public, &request, "{}").status, 403, "{request}");
        assert_eq!(
            send(&loopback, &request, &["Origin: https://other.example"], "{}").status,
            403,
            "{request}"
        );
    }

    output(&agent, "services", &["register", "-name=web", "-port=80", "-ttl=1h"]);
    output(&agent, "services", &["fail", "web", "-note=secret"]);
    wait_listed(&agent, "web", "secret");
    let checks = json!([{"name": "ttl", "scope": "service", "status": "failing"}]);
    assert_eq!(get(&public, "/v1/services/web").json()[0]["checks"], checks);
    assert_eq!(Stream::open(&public, "GET /v1/service-changes", "").event().1["instance"]["checks"], checks);
}

#[test]
fn stream_of_an_agent_without_its_cluster_is_open_and_is_synced_after_the_join() {
    let (peer, peer_http) = local("b", &[]);
    register(&peer_http, "web-1", &json!({"name": "web", "port": 80}));
    let agent = configured("a", &json!({"retry_join": [free_address()]}));
    let http = address(&agent, "HTTP");

    let mut stream = Stream::open(&http, "GET /v1/service-changes", "");
    assert_eq!(get(&http, "/v1/services").status, 503);

    agent.join(&peer);
    assert_eq!([stream.event().0, stream.event().0], ["added", "synced"]);
}

#[test]
fn stream_has_the_current_instances_and_each_change_until_the_agent_ends() {
    let (mut agent, http) = local("a", &[]);
    register(&http, "web-1", &json!({"name": "web", "port": 80}));

    let mut stream = Stream::open(&http, "GET /v1/service-changes?name=web", "");
    let mut next = || {
        let (event, data) = stream.event();
        assert_eq!(data["event"], event);
        let text = |key| data["instance"][key].as_str().unwrap_or("-");
        format!("{event} {} {}", text("id"), text("status"))
    };
    assert_eq!([next(), next()], ["added web-1 passing", "synced - -"]);

    register(&http, "api", &json!({"name": "api", "port": 90}));
    register(&http, "web-2", &json!({"name": "web", "port": 81, "checks": [{"ttl": "1h"}]}));
    assert!(next().starts_with("added web-2"));
    for (request, change) in [
        ("PUT /v1/local/services/web-2/fail?note=down", "changed web-2 failing"),
        ("PUT /v1/local/services/web-2/pass?check=ttl", "changed web-2 passing"),
        ("PUT /v1/local/services/web-1/drain", "changed web-1 drained"),
        ("DELETE /v1/local/services/web-1/drain", "changed web-1 passing"),
        ("DELETE /v1/local/services/web-2", "removed web-2 passing"),
    ] {
        assert!(write(&http, request, "").status < 300, "{request}");
        assert_eq!(next(), change);
    }

    agent.signal("-INT");
    assert!(stream.rest().ends_with("0\r\n\r\n"), "the response is complete");
    assert_eq!(agent.exit_code(), Some(0));
}

#[test]
fn watch_prints_each_change_and_ends_with_the_agent() {
    let (mut agent, http) = local("a", &[]);
    register(&http, "web", &json!({"name": "web", "port": 80}));

    let mut watch = Command::new(Program::Ours.path());
    watch.args(["services", "watch", "-format=json", &format!("-rpc-addr={}", agent.rpc)]);
    let mut watch = watch.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("the program starts");
    let lines = BufReader::new(watch.stdout.take().expect("a pipe")).lines();
    let mut events = lines.map(|line| {
        let change: Value = serde_json::from_str(&line.expect("text")).expect("JSON");
        change["event"].as_str().expect("an event").to_owned()
    });

    assert_eq!(Vec::from_iter(events.by_ref().take(2)), ["added", "synced"]);
    output(&agent, "services", &["deregister", "web"]);
    assert_eq!(events.next().as_deref(), Some("removed"));

    agent.kill();
    assert_eq!(events.next(), None);
    assert_eq!(watch.wait().expect("it ends").code(), Some(1));
}

#[test]
fn documents_for_other_programs_follow_services() {
    let (agent, http) =
        InProcess::with_http("service_web", json!({"tags": {"service": "old", "port": "70"}}));
    let ip = host(&agent);
    let traefik = |query: &str| get(&http, &format!("/v1/sd/traefik{query}")).json();
    let prometheus = |query: &str| get(&http, &format!("/v1/sd/prometheus{query}")).json();

    let of_members = prometheus("");
    assert_eq!(traefik(""), json!({}), "tags alone add no service");
    let inventory = output(&agent, "inventory", &[]);
    assert!(
        !["\"service_old", "serf_services", ".node"].iter().any(|it| inventory.contains(it)),
        "{inventory}"
    );

    let meta = json!({"the team": "{{ 1 + 1 }}", "__ansible_vault": "x"});
    register(
        &http,
        "web",
        &json!({"name": "Web", "port": 80, "weight": 3, "tags": ["http", "v2"], "meta": meta}),
    );
    register(&http, "db", &json!({"name": "db", "port": 5432, "address": "10.0.0.9"}));
    assert_eq!(write(&http, "PUT /v1/local/services/db/drain", "").status, 200);

    let web = json!({"loadBalancer": {"servers": [{"url": format!("http://{ip}:80"), "weight": 3}]}});
    assert_eq!(traefik("")["http"]["services"], json!({"web": web, "db": {"loadBalancer": {"servers": []}}}));
    assert_eq!(traefik("?tag=http")["http"]["services"], json!({"web": web}));
    assert_eq!(traefik("?where=role=none"), json!({}));

    assert_eq!(prometheus(""), of_members);
    assert_eq!(prometheus("?service=db"), json!([]));
    assert_eq!(prometheus("?service=db&all=true")[0]["targets"], json!(["10.0.0.9:5432"]));
    assert_eq!(prometheus("?service=*").as_array().map(Vec::len), Some(2));
    let labels = &prometheus("?service=web&tag=v2")[0]["labels"];
    for (label, value) in [
        ("name", "service_web"),
        ("service", "web"),
        ("service_tags", ",http,v2,"),
        ("service_status", "passing"),
        ("service_meta_the_team", "{{ 1 + 1 }}"),
    ] {
        assert_eq!(labels[format!("__meta_serf_{label}")], value);
    }
    for query in
        ["prometheus?service=", "prometheus?service=web&port=1", "traefik?tag=", "traefik?tag=a&by=b"]
    {
        assert_eq!(get(&http, &format!("/v1/sd/{query}")).status, 400, "{query}");
    }

    let inventory = document(&agent, "inventory", &[]);
    assert_eq!(inventory["service_web"]["hosts"], json!(["service_web.node"]));
    assert_eq!(inventory["service_db"]["hosts"], json!([]));
    assert_eq!(document(&agent, "inventory", &["-all"])["service_db"]["hosts"], json!(["service_web.node"]));
    let services = &inventory["_meta"]["hostvars"]["service_web.node"]["serf_services"];
    assert_eq!(services[1]["meta"], json!({"the_team": {"__ansible_unsafe": "{{ 1 + 1 }}"}}));
}
