//! The HTTP API beside the commands, and as part of a process: its start, its end and its open files.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use serfdom_testing::skip;

use crate::agents::{Agent, Program};
use crate::harness::host::converge;
use crate::harness::http::{Stream, connect, get, post, send};
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;

/// Starts an agent with `http` as the HTTP flag. Also returns its HTTP address, which the banner shows.
pub(crate) fn served(name: &str, http: &str, flags: &[&str], files: &[(&str, &str)]) -> (Agent, String) {
    let mut agent = Agent::new(Program::Ours, name, &[&[http], flags].concat());
    files.iter().for_each(|(file, content)| agent.write(file, content));
    agent.spawn(&[]);
    let address = address_of(&agent);
    (agent, address)
}

fn address_of(agent: &Agent) -> String {
    until("the banner has the HTTP address", || {
        let log = agent.log();
        let (_, rest) = log.split_once("HTTP addr: '")?;
        Some(rest.split_once('\'')?.0.replace("0.0.0.0", "127.0.0.1"))
    })
}

pub(crate) fn local(name: &str, flags: &[&str]) -> (Agent, String) {
    served(name, "-http-addr=:0", flags, &[])
}

#[test]
fn members_match_those_of_the_command_line() {
    let (a, http) = InProcess::with_http("a", json!({"tags": {"role": "web", "dc": "east"}}));
    let b = InProcess::start("b", json!({"start_join": [a.gossip], "tags": {"role": "db"}}));
    converge(&[&a, &b]);
    let document = |args: &[&str]| -> Value {
        let out = a.cli("members", &[&["-format=json"], args].concat());
        serde_json::from_slice(&out.stdout).expect("JSON")
    };
    for (query, args) in [
        ("", &[][..]),
        ("?tag=role=w.*&tag=dc=east", &["-tag=role=w.*", "-tag=dc=east"]),
        ("?name=b&status=alive", &["-name=b", "-status=alive"]),
    ] {
        let reply = get(&http, &format!("/v1/members{query}"));
        let mut listed = reply.json();
        for member in listed["members"].as_array_mut().expect("a list") {
            let member = member.as_object_mut().expect("an object");
            assert!(member.remove("since").is_some_and(|since| since.is_string()));
            assert_eq!(member.remove("version"), Some(json!(env!("CARGO_PKG_VERSION"))));
            let condition = ["unreachable", "cause", "reporter", "reason"].map(|key| member.remove(key));
            assert_eq!(condition, [json!(false), json!("joined"), Value::Null, json!("joined")].map(Some));
        }
        assert_eq!((reply.status, listed), (200, document(args)), "{query}");
        assert!(reply.has("content-type: application/json"), "{reply:?}");
    }
    assert_eq!(get(&http, "/v1/members?name=absent").json(), json!({"members": []}));
    let head = send(&http, "HEAD /v1/members", &[], "");
    let length = format!("content-length: {}", get(&http, "/v1/members").body.len());
    assert!(head.status == 200 && head.body.is_empty() && head.has(&length), "{head:?}");

    let info = a.cli("info", &["-format=json"]).stdout;
    let info: Value = serde_json::from_slice(&info).expect("JSON");
    assert_eq!(get(&http, "/v1/info").json()["tags"], info["tags"]);
    until("each knows where the other is", || {
        let reply = get(&http, "/v1/rtt?node=b&other=a");
        (reply.status == 200 && reply.json()["rtt_ms"].as_f64()? > 0.0).then_some(())
    });
    let all = get(&http, "/v1/coordinates").json();
    assert_eq!(all["coordinates"].as_array().map(Vec::len), Some(2), "{all}");
    let one = get(&http, "/v1/coordinates?node=b").json();
    assert_eq!(one["coordinates"][0]["node"], "b");
}

#[test]
fn event_streams_deliver_matching_events_until_the_agent_ends() {
    let (mut a, http) = local("a", &[]);
    let mut all = Stream::open(&http, "GET /v1/events", "");
    let mut some = Stream::open(&http, "GET /v1/events?type=user:deploy,member-join", "");
    for body in [
        json!({"name": "other", "coalesce": false}),
        json!({"name": "deploy", "payload_base64": "/wo=", "coalesce": false}),
    ] {
        let reply = post(&http, "/v1/events", &body);
        assert!(reply.status == 204 && reply.body.is_empty(), "{reply:?}");
    }
    let other = json!({"event": "user", "name": "other", "ltime": 1, "coalesce": false,
        "payload": "", "payload_base64": ""});
    let deploy = json!({"event": "user", "name": "deploy", "ltime": 2, "coalesce": false,
        "payload": null, "payload_base64": "/wo="});
    assert_eq!(all.event(), ("user".into(), other));
    assert_eq!(all.event(), ("user".into(), deploy.clone()));
    assert_eq!(some.event(), ("user".into(), deploy));
    let _b = Agent::started(Program::Ours, "b", &[&format!("-join={}", a.gossip), "-tag", "role=db"]);
    // The agent's own join may arrive late, alone or in one event with that of b.
    loop {
        let (kind, join) = some.event();
        assert_eq!(kind, "member-join");
        let members = join["members"].as_array().expect("a list");
        if let Some(b) = members.iter().find(|member| member["name"] == "b") {
            assert_eq!(b["tags"], json!({"role": "db"}));
            break;
        }
    }

    a.signal("-INT");
    let rest = some.rest();
    assert!(rest.ends_with("0\r\n\r\n"), "it ends as it should: {rest}");
    assert_eq!(a.exit_code(), Some(0));
}

#[test]
fn metrics_are_served_for_prometheus() {
    let (agent, http) = InProcess::with_http("n", json!({"event_handlers": ["user=true --token=secret"]}));
    assert_eq!(post(&http, "/v1/events", &json!({"name": "tick \"1\""})).status, 204);
    agent.cli("members", &[]);
    connect(&agent.rpc).write_all(b"GET / HTTP/1.1\r\n\r\n").expect("written");
    until("all of it has been counted", || {
        let reply = get(&http, "/metrics");
        assert!(reply.status == 200 && reply.has("content-type: text/plain; version=0.0.4; charset=utf-8"));
        let lines: Vec<&str> = reply.body.lines().collect();
        let at_least = |name: &str, least: f64| {
            let value = lines.iter().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            value.unwrap_or_else(|| panic!("no {name}")).parse::<f64>().expect("a number") >= least
        };
        assert!(lines.contains(&"serf_members{status=\"alive\"} 1"));
        assert!(at_least("process_resident_memory_bytes", 1.0) && at_least("process_open_fds", 3.0));
        (lines.contains(&"serf_user_events_total{name=\"tick \\\"1\\\"\"} 1")
            && at_least("serf_rpc_commands_total", 1.0)
            && at_least("serf_dropped_total{queue=\"rpc_connection\",reason=\"invalid\"}", 1.0)
            && lines
                .contains(&"serf_http_requests_total{code=\"204\",method=\"POST\",handler=\"/v1/events\"} 1")
            && lines.contains(&"serf_handler_duration_seconds_count{script=\"true\"} 1"))
        .then_some(())
    });
    let page = get(&http, "/metrics").body;
    assert!(!page.contains("secret"));
    // Prometheus's own check of the format and the names.
    let promtool = Command::new("promtool")
        .args(["check", "metrics"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    if let Ok(mut promtool) = promtool {
        promtool.stdin.take().expect("piped").write_all(page.as_bytes()).expect("written");
        let output = promtool.wait_with_output().expect("it ends");
        let problems = [output.stdout, output.stderr].concat();
        assert!(output.status.success() && problems.is_empty(), "{}", String::from_utf8_lossy(&problems));
    } else {
        skip("promtool is not installed");
    }
    assert_eq!(get(&http, "/v1/info").json()["event_handlers"], json!({"user:": "true"}));
    assert!(String::from_utf8_lossy(&agent.cli("info", &[]).stdout).contains("true --token=secret"));
}

#[test]
fn unusable_http_address_is_reported_before_gossip_starts() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = taken.local_addr().expect("bound");
    for (flag, error) in [
        (
            format!("-http-addr={address}"),
            format!(
                "==> Error starting HTTP listener: listen tcp {address}: bind: address already in use\n    (set "
            ),
        ),
        (
            "-http-addr=7374".to_owned(),
            "==> Error starting HTTP listener: invalid address \"7374\": an IPv4 address has four numbers\n    \
             (-http-addr: write HOST:PORT, "
                .to_owned(),
        ),
    ] {
        let mut agent = Agent::new(Program::Ours, "late", &[&flag]);
        agent.spawn(&[]);
        assert_eq!(agent.exit_code(), Some(1));
        let log = agent.log();
        assert!(log.contains(&error) && !log.contains("EventMemberJoin"), "{log}");
    }
}

#[test]
fn hostile_http_clients_do_not_affect_others() {
    let mut agent = Agent::new(Program::Ours, "patient", &["-http-addr=:0"]);
    // The API gets a quarter of these files.
    agent.before = "ulimit -n 1024; ";
    agent.start(&[]);
    let http = address_of(&agent);
    let is_served = || assert_eq!(get(&http, "/healthz").status, 200);
    let before = agent.open_files();

    // More clients than the limit of 256. They send nothing, half a header, or less than the announced body.
    let idle: Vec<TcpStream> = (0..300)
        .map(|n| {
            let mut stream = connect(&http);
            let words: &[u8] = match n % 3 {
                0 => b"",
                1 => b"GET /v1/members HTTP/1.1\r\nHost: loc",
                _ => {
                    b"POST /v1/events HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n\
                       Content-Length: 100\r\n\r\n{"
                }
            };
            // The agent may have closed this connection to accept a newer one.
            let _ = stream.write_all(words);
            stream
        })
        .collect();
    is_served();

    // This client sends requests and never reads the responses, so the agent must stop reading.
    let mut greedy = connect(&http);
    greedy.set_nonblocking(true).expect("it can be set");
    let requests = b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n".repeat(1000);
    let mut sent = 0;
    loop {
        match greedy.write(&requests) {
            Ok(n) => sent += n,
            Err(error) => {
                assert_eq!(error.kind(), ErrorKind::WouldBlock);
                break;
            }
        }
        assert!(sent < 64 << 20, "the agent keeps reading although the client does not read its responses");
    }
    is_served();

    for garbage in
        [&b"\x16\x03\x01\x02\0\x01\0\x01\xfc\x03\x03"[..], &[0x48; 1 << 20], b"GET / HTTP/9.9\r\n\r\n"]
    {
        let mut stream = connect(&http);
        let _ = stream.write_all(garbage);
        let mut answer = Vec::new();
        match stream.read_to_end(&mut answer) {
            Ok(_) => assert!(answer.starts_with(b"HTTP/1.1 4") || answer.is_empty()),
            // Data that arrives after the agent has closed the connection causes a reset.
            Err(error) => assert_eq!(error.kind(), ErrorKind::ConnectionReset),
        }
    }
    is_served();
    until("they are counted", || {
        let page = get(&http, "/metrics").body;
        let is_some = |reason: &str| {
            let series = format!("serf_dropped_total{{queue=\"http_connection\",reason=\"{reason}\"}} ");
            page.lines().any(|it| it.starts_with(&series) && !it.ends_with(" 0"))
        };
        (is_some("invalid") && is_some("full")).then_some(())
    });
    agent.wait_log("[WARN] agent.http: 256 clients are connected: closing client 127.");

    drop((idle, greedy));
    if let Some(before) = before {
        until("all connections are closed", || (agent.open_files()? <= before).then_some(()));
    }
    is_served();
}

#[test]
fn join_and_tag_change_are_reported_as_one_join() {
    let config = r#"{"gossip": {"coalesce_period": "30s", "quiescent_period": "5s"},
                     "event_handlers": ["member-join,member-update=(echo $SERF_EVENT; cut -f1,4) >>runs"]}"#;
    let flags = ["-config-file=config.json"];
    let (a, http) = served("a", "-http-addr=:0", &flags, &[("config.json", config)]);
    until("the agent's own join is reported", || (a.read("runs") == "member-join\na\t\n").then_some(()));
    let b = Agent::started(Program::Ours, "b", &["-tag", "role=new"]);
    let (mut events, monitor) = (Stream::open(&http, "GET /v1/events", ""), a.monitor());
    monitor.wait_for("Received event: member-join");
    a.join(&b);
    assert!(b.cli("tags", &["-set", "role=db"]).status.success());
    let (kind, event) = events.event();
    assert_eq!((kind.as_str(), &event["members"][0]["tags"]), ("member-join", &json!({"role": "db"})));
    until("the handler ran", || {
        (a.read("runs") == "member-join\na\t\nmember-join\nb\trole=db\n").then_some(())
    });
    monitor.wait_for("\tEvent: \"member-join\"\n\tMembers: \"b\"");
}

#[test]
fn stream_ends_when_its_client_disconnects() {
    let (agent, http) = local("n", &[]);
    let mut stream = Stream::open(&http, "POST /v1/queries", r#"{"name": "x", "timeout": 300}"#);
    let Some(open) = agent.open_files() else { return };
    // Unread data would turn the close into a reset.
    stream.until("date: ");
    drop(stream);

    until("the connection is closed", || (agent.open_files()? < open).then_some(()));
}

#[test]
fn problems_have_the_errors_of_checks_only_for_trusted_clients() {
    let web = json!({"name": "web", "port": 80, "checks": [{"ttl": "1h"}]});
    let (_agent, http) = InProcess::with_http("a", json!({"services": [web]}));
    let failing = || {
        let list = get(&http, "/v1/problems").json();
        list["problems"]
            .as_array()
            .expect("a list")
            .iter()
            .find(|it| it["code"] == "service-failing")
            .cloned()
    };

    assert_eq!(send(&http, "PUT /v1/local/services/web/fail?note=no-database", &[], "").status, 204);
    let problem = until("the problem", || failing().filter(|it| it.to_string().contains("no-database")));
    assert_eq!([&problem["severity"], &problem["node"], &problem["service"]], ["error", "a", "web"]);

    let public = send(&http, "GET /v1/problems", &["Host: proxy.localhost"], "").body;
    assert!(public.contains("service-failing") && !public.contains("no-database"), "{public}");
    assert_eq!(get(&http, "/v1/problems?node=a").status, 400);

    assert_eq!(send(&http, "PUT /v1/local/services/web/pass", &[], "").status, 204);
    until("the problem clears", || failing().is_none().then_some(()));
}

#[test]
fn weight_on_another_member_is_set_and_reset() {
    let (a, http) = InProcess::with_http("a", json!({}));
    let web = json!({"name": "web", "port": 80, "weight": 3});
    let b = InProcess::start("b", json!({"start_join": [a.gossip], "services": [web]}));
    converge(&[&a, &b]);

    for (method, query, weight) in
        [("PUT", "&weight=65535", 65535), ("PUT", "&weight=0", 0), ("DELETE", "", 3)]
    {
        let reply = send(&http, &format!("{method} /v1/members/b/weight?service=web{query}"), &[], "");
        assert_eq!(reply.json()["weight"], weight, "{reply:?}");
        until("the weight", || (get(&http, "/v1/services/web").json()[0]["weight"] == weight).then_some(()));
    }

    for (line, body, status) in [
        ("PUT /v1/members/b/weight?service=web", "", 400),
        ("PUT /v1/members/b/weight?service=web&weight=", "", 400),
        ("PUT /v1/members/b/weight?service=web&weight=65536", "", 400),
        ("PUT /v1/members/b/weight?service=web&weight=1&weight=2", "", 400),
        ("PUT /v1/members/b/weight?service=db&service=web&weight=1", "", 400),
        ("PUT /v1/members/b/weight?service=&weight=1", "", 400),
        ("PUT /v1/members/b/weight?service=web&weight=1", "2", 400),
        ("DELETE /v1/members/b/weight?service=web&weight=1", "", 400),
        ("PUT /v1/members/b/weight?service=db&weight=1", "", 404),
        ("PUT /v1/members/c/weight?service=web&weight=1", "", 404),
    ] {
        assert_eq!(send(&http, line, &[], body).status, status, "{line}");
    }
}

#[test]
fn only_a_dead_member_is_removed() {
    let (a, http) = InProcess::with_http("a", json!({}));
    let mut b = Agent::started(Program::Ours, "b", &[&format!("-join={}", a.gossip)]);
    a.wait_status("b", "alive");
    let remove = |target: &str| send(&http, &format!("DELETE /v1/members/{target}"), &[], "").status;

    assert_eq!(["a", "b", "b?prune", "c"].map(remove), [409, 409, 409, 404]);
    assert_eq!(a.status_of("b").as_deref(), Some("alive"));

    b.kill_after_probe_by(&a);
    a.wait_status("b", "failed");
    assert_eq!(["b?service=web", "b"].map(remove), [400, 204]);
    a.wait_status("b", "left");
    assert_eq!(remove("b?prune"), 204);
    until("b is no longer listed", || a.status_of("b").is_none().then_some(()));
}

#[test]
fn revert_restores_the_version_that_the_client_saw() {
    let (_agent, http) = InProcess::with_http("a", json!({}));
    let revert = |body: Value| post(&http, "/v1/kv-revert", &body).status;
    let time_of =
        |number: usize| get(&http, "/v1/kv-history?key=k").json()["versions"][number]["time"].clone();
    assert_eq!(send(&http, "PUT /v1/kv/k?flags=7", &[], "good").status, 200);
    assert_eq!(send(&http, "DELETE /v1/kv/k", &[], "").status, 200);

    assert_eq!(revert(json!({"key": "k", "version": 1, "time": "2020-01-01T00:00:00.000Z"})), 409);
    let earlier = "2020-01-01T00:00:00.000Z";
    assert_eq!(revert(json!({"key": "k", "version": 1, "time": time_of(1), "current_time": earlier})), 409);
    assert_eq!(revert(json!({"key": "k", "version": 2})), 404);
    assert_eq!(revert(json!({"key": "", "version": 1})), 400);
    assert_eq!(revert(json!({"key": "k"})), 422);
    assert_eq!(get(&http, "/v1/kv/k").status, 404);

    assert_eq!(
        revert(json!({"key": "k", "version": 1, "time": time_of(1), "current_time": time_of(0)})),
        200
    );
    let restored = get(&http, "/v1/kv/k");
    assert!(restored.body == "good" && restored.has("x-serf-flags: 7"), "{restored:?}");

    assert_eq!(revert(json!({"key": "k", "version": 1})), 200);
    assert_eq!(get(&http, "/v1/kv/k").status, 404);
}
