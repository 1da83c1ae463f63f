//! Checks, drains, DNS, templates, conditions and rolling queries with running agents.
//! `tests/integration/run.py` tests them with real proxies and resolvers.

use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

use crate::agents::{Agent, Program, hashicorp_serf_is_installed};
use crate::harness::host::{Host, form_cluster};
use crate::harness::http::{self, get};
use crate::harness::in_process::{InProcess, with_writes};
use crate::harness::wait::until;
use crate::rolling_queries::{finish_query, start_query};

const NAMES: &str = "{% for m in members() %}{{ m.name }};{% endfor %}";

pub(crate) fn configured(name: &str, config: &Value) -> Agent {
    let mut agent = Agent::new(Program::Ours, name, &["-config-file=config.json", "-http-addr=:0"]);
    agent.write("config.json", &with_writes(config).to_string());
    agent.write("names.j2", NAMES);
    agent.start(&[]);
    agent
}

fn reload(agent: &Agent, config: &Value) {
    agent.write("config.json", &config.to_string());
    agent.signal("-HUP");
}

/// The address of a listener, from the banner.
pub(crate) fn address(agent: &Agent, listener: &str) -> String {
    let log = agent.log();
    let (_, rest) = log.split_once(&format!("{listener} addr: '")).expect("a banner");
    rest.split('\'').next().expect("an address").to_owned()
}

pub(crate) fn run(agent: &Host, command: &str, arguments: &str) -> (bool, String) {
    let output = agent.cli(command, &arguments.split(' ').collect::<Vec<_>>());
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into())
}

fn wait_tags(agent: &Agent, name: &str, tags: &str) {
    let member = (name.into(), "alive".into(), tags.into());
    until(&format!("{member:?}"), || agent.members().contains(&member).then_some(()));
}

pub(crate) fn wait_file(agent: &Agent, file: &str, content: &str) {
    until(&format!("{file} is {content}"), || (agent.read(file) == content).then_some(()));
}

pub(crate) fn wait_metric(agent: &Agent, line: &str) {
    http::wait_metric(&address(agent, "HTTP"), line);
}

/// HashiCorp's agent if it is installed, otherwise ours.
pub(crate) fn other_program() -> Program {
    if hashicorp_serf_is_installed() { Program::Go } else { Program::Ours }
}

#[test]
fn check_and_drain_tags_reach_hashicorp_agents_and_survive_a_reload() {
    let checks = json!([{"name": "web", "run": "test -e ready", "every": "100ms"}]);
    let agent = configured("a", &json!({"checks": checks}));
    let peer = Agent::started(other_program(), "b", &[]);
    form_cluster(&[&agent, &peer]);
    assert!(run(&agent, "drain", "on -format=json").0);
    reload(&agent, &json!({"checks": checks, "tags": {"v": "2"}}));
    wait_tags(&peer, "a", "drained=true,failing=web,v=2");
    wait_metric(&agent, r#"serf_check_failing{check="web"} 1"#);
    agent.write("ready", "");
    assert!(run(&agent, "drain", "off").0);
    wait_tags(&peer, "a", "v=2");
    let (is_set, error) = run(&agent, "tags", &format!("-set=x={}", "x".repeat(495)));
    assert!(!is_set && error.contains("reserved for the names of failing checks"), "{error}");
}

#[test]
fn hung_check_is_killed_and_its_tag_is_not_saved() {
    let check =
        json!({"name": "slow", "run": "sleep 1000 & echo $! >pid; wait", "timeout": "1s", "every": "1h"});
    let agent = configured("a", &json!({"checks": [check], "tags_file": "tags"}));
    agent.wait_log("check 'slow' is failing: timed out after 1s");
    let process = format!("/proc/{}/exe", agent.read("pid").trim());
    until("the command has ended", || std::fs::read_link(&process).err());
    assert!(run(&agent, "drain", "on").0);
    assert_eq!(agent.read("tags"), "{\n  \"drained\": \"true\"\n}");
    reload(&agent, &json!({"tags_file": "tags"}));
    wait_tags(&agent, "a", "drained=true");
}

#[test]
fn file_is_kept_through_a_broken_template_and_a_restart() {
    let config =
        json!({"snapshot_path": "snap", "templates": [{"name": "n", "from": "names.j2", "to": "out"}]});
    let (mut agent, mut peer) = (configured("a", &config), configured("b", &json!({})));
    form_cluster(&[&agent, &peer]);
    wait_file(&agent, "out", "a;b;");
    assert_eq!(get(&address(&agent, "HTTP"), "/v1/render/n").body, "a;b;");
    agent.write("names.j2", "{% if");
    reload(&agent, &config);
    agent.wait_log("did not update out: names.j2:1: syntax error");
    wait_metric(&agent, r#"serf_template_failing{file="out"} 1"#);

    until("the snapshot has the peer", || agent.read("snap").contains("alive: b").then_some(()));
    agent.kill();
    peer.kill();
    agent.write("names.j2", NAMES);
    agent.start(&[]);
    agent.wait_log("did not update out: the agent has found no other member yet");
    assert_eq!(agent.read("out"), "a;b;");
    let services = ["/v1/services", "/v1/services/web", "/v1/sd/prometheus?service=*"];
    for path in ["/v1/render/n", "/v1/sd/prometheus", "/v1/sd/traefik"].into_iter().chain(services) {
        let reply = get(&address(&agent, "HTTP"), path);
        assert!(reply.status == 503 && reply.has("retry-after: 1"), "{path}: {reply:?}");
    }
    let (is_listed, error) = run(&agent, "services", "list");
    assert!(!is_listed && error.contains("the agent has found no other member yet"), "{error}");
}

#[test]
fn file_is_kept_if_it_cannot_be_written_completely() {
    let mut agent = Agent::new(Program::Ours, "a", &["-config-file=config.json"]);
    agent.write("config.json", r#"{"templates": [{"from": "in", "to": "out"}]}"#);
    agent.write("in", "{{ 'x' * 999999 }}");
    agent.write("out", "old");
    agent.before = "ulimit -f 200; ";
    agent.start(&[]);
    agent.wait_log("did not update out: cannot write");
    assert_eq!(agent.read("out"), "old");
}

#[test]
fn agent_survives_templates_that_crash_the_engine() {
    let agent = configured("a", &json!({}));
    agent.write("stack", "{% set n = namespace() %}{% set n.a = n %}{{ n }}");
    agent.write("memory", "{{ [['x' * 999] * 99999] * 99999 }}");
    let templates =
        ["stack", "memory", "names.j2"].map(|from| json!({"from": from, "to": format!("{from}.out")}));
    reload(&agent, &json!({"templates": templates}));
    agent.wait_log("did not update stack.out");
    agent.wait_log("did not update memory.out");
    wait_file(&agent, "names.j2.out", "a;");
}

#[test]
fn hung_command_does_not_delay_other_templates_after_a_reload() {
    let then = "echo >started; while test -e started; do sleep 0.1; done";
    let hung = json!({"from": "names.j2", "to": "first", "then": then, "timeout": "1h"});
    let agent = configured("a", &json!({"templates": [hung]}));
    wait_file(&agent, "started", "\n");
    reload(&agent, &json!({"templates": [hung, {"from": "names.j2", "to": "second"}]}));
    wait_file(&agent, "second", "a;");
}

#[test]
fn template_that_is_removed_during_an_update_has_no_metrics() {
    let then = "echo >started; while test -s started; do sleep 0.1; done; false";
    let agent = configured("a", &json!({"templates": [{"from": "names.j2", "to": "removed", "then": then}]}));
    wait_file(&agent, "started", "\n");
    reload(&agent, &json!({"templates": [{"from": "names.j2", "to": "second"}]}));
    wait_file(&agent, "second", "a;");
    agent.write("started", "");
    agent.wait_log("[ERR] agent.template:");
    assert!(!get(&address(&agent, "HTTP"), "/metrics").body.contains("file=\"removed\""));
}

#[test]
fn first_update_waits_for_the_first_results_of_local_checks() {
    let checks = json!([{"name": "slow", "run": "sleep 1", "timeout": "90s"}]);
    let templates = json!([{"from": "names.j2", "to": "out", "then": "(cat out; echo) >>history"}]);
    wait_file(&configured("a", &json!({"checks": checks, "templates": templates})), "history", "a;\n");
}

#[test]
fn reload_does_not_repeat_a_configured_drain() {
    let agent = configured("a", &json!({"tags": {"drained": "true"}}));
    assert!(run(&agent, "drain", "off").0);
    reload(&agent, &json!({"tags": {"drained": "true", "v": "2"}}));
    wait_tags(&agent, "a", "v=2");
}

#[test]
fn rolling_query_skips_a_node_that_is_drained_meanwhile() {
    let b = InProcess::start("b", json!({}));
    let drain = format!("query={} drain on -rpc-addr={}", Program::Ours.path(), b.rpc);
    let a = InProcess::start("a", json!({"event_handlers": [drain]}));
    form_cluster(&[&a, &b]);
    let (is_ok, text) = run(&b, "query", "-at-a-time=1 deploy");
    assert!(is_ok && text.contains("[2/2] b skipped: the member is drained"), "{text}");
}

#[test]
fn rolling_query_stops_if_its_results_cannot_be_written() {
    let [a, b] = ["a", "b"]
        .map(|name| InProcess::start(name, json!({"event_handlers": ["query=echo 1 | tee $DIR/ran"]})));
    form_cluster(&[&a, &b]);
    let full = std::fs::File::create("/dev/full").expect("a device");
    let arguments = ["query", &format!("-rpc-addr={}", a.rpc), "-at-a-time=1", "deploy"];
    let output = Command::new(Program::Ours.path()).args(arguments).stdout(full).output().expect("it runs");
    assert_eq!((output.status.code(), a.read("ran"), b.read("ran")), (Some(1), "1\n".into(), String::new()));
    assert!(String::from_utf8_lossy(&output.stderr).contains("1 of 2 nodes"), "{output:?}");
}

pub(crate) struct KillOnDrop(pub(crate) Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn render_command_follows_a_hashicorp_agent_through_its_restart() {
    let mut agent = Agent::started(other_program(), "a", &[]);
    let mut peer = configured("b", &json!({}));
    form_cluster(&[&agent, &peer]);
    agent.write("in", &NAMES.replace("members()", "nearest(members())"));
    let files = format!("{} -to={}", agent.path("in").display(), agent.path("out").display());
    assert_eq!(run(&agent, "render", &format!("{files} -dry")), (true, "a;b;".into()));
    let (is_written, error) = run(&agent, "render", &format!("{files} -once -needs=*:3"));
    assert!(!is_written && error.contains("found 2") && !agent.path("out").exists(), "{error}");

    let mut render = Command::new(Program::Ours.path());
    render.args(["render", "in", "-to=out", "-rpc-addr", &agent.rpc]).current_dir(agent.path(""));
    let errors = std::fs::File::create(agent.path("errors")).unwrap();
    let _render = KillOnDrop(render.stdout(Stdio::null()).stderr(errors).spawn().unwrap());
    wait_file(&agent, "out", "a;b;");
    assert!(run(&agent, "drain", "on").0);
    wait_file(&agent, "out", "b;");
    agent.kill();
    peer.kill();
    agent.start(&[]);
    until("the update is refused", || agent.read("errors").contains("no other member").then_some(()));
    assert_eq!(agent.read("out"), "b;");
    peer.start(&[]);
    peer.join(&agent);
    wait_file(&agent, "out", "a;b;");
}

#[test]
fn documents_list_available_members() {
    let (agent, http) =
        InProcess::with_http("all", json!({"tags": {"role": "web", "port": "80", "port_my-app": "81"}}));
    let ip = agent.gossip.split(':').next().unwrap();
    let targets = |parameters: &str| get(&http, &format!("/v1/sd/prometheus?{parameters}")).json();
    let servers =
        || get(&http, "/v1/sd/traefik").json()["http"]["services"]["web"]["loadBalancer"]["servers"].clone();
    let inventory = |flag| serde_json::from_str::<Value>(&run(&agent, "inventory", flag).1).unwrap();
    assert_eq!(targets("where=role=web&port=my-app")[0]["targets"], json!([format!("{ip}:81")]));
    assert_eq!(targets("")[0]["labels"]["__meta_serf_tag_port_my_app"], "81");
    assert_eq!(targets("where=role=db"), json!([]));
    assert!(targets("port=0")["error"].is_string() && targets("where=web")["error"].is_string());
    assert_eq!(servers(), json!([{"url": format!("http://{ip}:80")}]));
    // A host with the name `all` would replace Ansible's group of that name.
    assert_eq!(inventory("--list")["tag_role_web"]["hosts"], json!(["all.node"]));
    assert_eq!(inventory("--host=all.node")["ansible_host"], ip);

    assert!(run(&agent, "drain", "on").0);
    assert_eq!(
        [targets(""), servers(), inventory("--list")["serf"]["hosts"].clone()],
        [(); 3].map(|()| json!([]))
    );
    assert_eq!(targets("all=true")[0]["labels"]["__meta_serf_available"], "false");
    assert_eq!(inventory("-all")["serf"]["hosts"], json!(["all.node"]));
}

#[test]
fn exactly_one_candidate_handles_each_selected_event() {
    let handler =
        |on, role, run| json!({"on": on, "where": {"role": role}, "one_of": {"role": "lb"}, "run": run});
    let handlers = json!([
        handler("member-failed", "web", "cut -f1 >>handled"),
        handler("user:job", "lb", "cat >>handled"),
        "member-failed,user=cut -f1 >>seen",
    ]);
    let config = |role| json!({"tags": {"role": role}, "event_handlers": handlers});
    let [a, b, mut web, mut db] = [("a", "lb"), ("b", "lb"), ("web", "web"), ("db", "db")]
        .map(|(name, role)| configured(name, &config(role)));
    form_cluster(&[&a, &b, &web, &db]);
    (0..8).for_each(|n| assert!(run(&a, "event", &format!("-coalesce=false job {n}")).0));
    web.kill();
    db.kill();
    until("all events have arrived", || {
        [&a, &b].iter().all(|it| it.read("seen").lines().count() >= 10).then_some(())
    });
    let handled = [&a, &b, &web, &db].map(|agent| agent.read("handled"));
    assert_eq!(handled.each_ref().map(String::is_empty), [false, false, true, true]);
    let mut all: Vec<_> = handled.iter().flat_map(|it| it.lines()).collect();
    all.sort_unstable();
    assert_eq!(all.concat(), "01234567web");
}

#[test]
fn majority_handler_is_skipped_before_unreachable_members_are_declared_failed() {
    let handler = |on, majority: Value| json!({"on": on, "majority": majority, "run": "cat >>handled"});
    let handlers = [handler("user:job", true.into()), handler("user:strict", 3.into())];
    let agent = configured("a", &json!({"event_handlers": handlers, "gossip": {"probe_interval": "1h"}}));
    let peer = Agent::started(other_program(), "b", &[]);
    form_cluster(&[&agent, &peer]);
    run(&agent, "event", "-coalesce=false job 1");
    run(&agent, "event", "-coalesce=false strict 2");
    agent.wait_log("are alive: found 2, need 3");
    peer.signal("-STOP");
    run(&agent, "event", "-coalesce=false job 3");
    agent.wait_log("answered a ping: found 1, need 2");
    assert_eq!(agent.read("handled"), "1\n");
}

#[test]
fn rolling_query_stops_after_the_batch_with_a_failure() {
    let flags = ["-event-handler=query:deploy=cat >>deployed && echo done"];
    let a = Agent::started(other_program(), "a", &flags);
    let [b, d] = ["b", "d"].map(|name| Agent::started(Program::Ours, name, &flags));
    // A failure is printed at once, so it waits for the line of the other node in its batch.
    let wait = format!("until grep -q '] a ' '{}'; do sleep 0.1; done", b.path("out").display());
    let failing = format!("-event-handler=query:deploy=cat >>deployed; {wait}; exit 1");
    let c = Agent::started(Program::Ours, "c", &[&failing]);
    form_cluster(&[&a, &b, &c, &d]);
    assert!(run(&b, "drain", "on").0);
    let query = start_query(&b, "-at-a-time=2 -stop-on-failure -timeout=5s deploy 1");
    let (is_ok, text) = finish_query(&b, query);
    let wanted = [
        "[1/4] b skipped",
        "[2/4] a ok in",
        "[3/4] c failed",
        "[4/4] d skipped",
        "1 ok, 1 failed, 2 skipped",
    ];
    assert!(!is_ok && text.lines().count() == 5, "{text}");
    assert!(text.lines().zip(wanted).all(|(line, start)| line.starts_with(start)), "{text}");
    let (is_ok, text) = run(&a, "query", "-at-a-time=1 -node=b -node=d -allow-outage -format=json deploy 2");
    assert!(is_ok && text.matches(r#""response":"done\n""#).count() == 2, "{text}");
    assert!(!run(&b, "query", "-at-a-time=1 -node=a -node=typo deploy 3").0);
    assert!(run(&b, "query", "-at-a-time=1 -timeout=-1s deploy 4").1.contains("-timeout is negative"));
    assert_eq!([&a, &b, &c, &d].map(|it| it.read("deployed")), ["1\n", "2\n", "1\n", "2\n"]);
}
