//! Files and DNS answers that follow the services and the shared values of running agents.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use crate::agents::{Agent, Program, hashicorp_serf_is_installed};
use crate::harness::dns::{A, SERVFAIL, ask, outcome, query};
use crate::harness::host::converge;
use crate::harness::in_process::{InProcess, with_writes};
use crate::harness::wait::until;
use crate::service_discovery::{KillOnDrop, address, run, wait_file};

const SERVICES: &str = "{% for s in services() %}{{ s.node.name }}:{{ s.name }} {% endfor %}";

fn configured(name: &str, config: &Value, template: &str, flags: &[&str]) -> Agent {
    let mut agent = Agent::new(Program::Ours, name, &[&["-config-file=config.json"], flags].concat());
    agent.write("config.json", &with_writes(config).to_string());
    agent.write("in", template);
    agent.start(&[]);
    agent
}

/// An agent that writes the template to `out`, and each version of that file to `history`.
fn reader(name: &str, template: &str, flags: &[&str]) -> Agent {
    let file = json!({"from": "in", "to": "out", "wait": "10ms", "then": "echo \"[$(cat out)]\" >>history"});
    configured(name, &json!({"dns_addr": ":0", "templates": [file]}), template, flags)
}

/// An agent whose service `api` fails while the file `broken` exists.
fn server(name: &str, flags: &[&str]) -> Agent {
    let check = json!({"run": "test ! -e broken", "every": "100ms", "falls": 1, "rises": 1});
    let services = json!([{"name": "web", "port": 80}, {"name": "api", "port": 9000, "checks": [check]}]);
    configured(name, &json!({"services": services}), "", flags)
}

fn join(agent: &Agent) -> String {
    format!("-retry-join={}", agent.gossip)
}

/// The response code and the number of addresses.
fn resolve(agent: &Agent, name: &str) -> (u8, u8) {
    outcome(&ask(address(agent, "DNS").parse().unwrap(), &query(name, A, &[])))
}

#[test]
fn failing_service_leaves_files_and_dns_and_its_neighbour_stays() {
    let a = server("a", &[]);
    let (b, lb) = (server("b", &[&join(&a)]), reader("lb", SERVICES, &[&join(&a)]));
    wait_file(&lb, "out", "a:api a:web b:api b:web ");

    b.write("broken", "");

    wait_file(&lb, "out", "a:api a:web b:web ");
    assert_eq!([resolve(&lb, "api.service.serf"), resolve(&lb, "web.service.serf")], [(0, 1), (0, 2)]);
    let template = lb.path("in").display().to_string();
    assert_eq!(run(&lb, "render", &template), (true, "a:api a:web b:web ".into()));
}

#[test]
fn agent_that_is_cut_off_keeps_the_services_of_its_peers() {
    let a = server("a", &[]);
    let (b, lb) = (server("b", &[&join(&a)]), reader("lb", "", &[&join(&a)]));
    converge(&[&a, &b, &lb]);
    until("both are in DNS", || (resolve(&lb, "web.service.serf") == (0, 2)).then_some(()));

    a.signal("-STOP");
    b.signal("-STOP");
    lb.wait_status("a", "failed");
    lb.wait_status("b", "failed");
    assert_eq!(resolve(&lb, "web.service.serf"), (0, 2));

    b.signal("-CONT");
    until("only b is in DNS", || (resolve(&lb, "web.service.serf") == (0, 1)).then_some(()));
}

#[test]
fn restarted_agent_never_publishes_a_short_list_of_services() {
    let a = server("a", &[]);
    let mut lb = reader("lb", SERVICES, &[&join(&a)]);
    wait_file(&lb, "out", "a:api a:web ");
    until("the command has run", || lb.read("history").contains("a:web").then_some(()));
    lb.kill();
    lb.write("history", "");

    lb.start(&[]);

    let first_answer =
        until("an answer", || Some(resolve(&lb, "web.service.serf")).filter(|it| it.0 != SERVFAIL));
    assert_eq!(first_answer, (0, 1));
    a.write("broken", "");
    until("the change", || lb.read("history").contains("[a:web ]").then_some(()));
    assert!(!lb.read("history").contains("[]"), "{}", lb.read("history"));
}

#[test]
fn file_follows_a_value_and_stays_when_its_key_is_deleted() {
    let writer = Agent::started(Program::Ours, "writer", &["-data-dir=data"]);
    let lb = reader("lb", "dark={{ kv('flags/dark') }}", &[&join(&writer)]);
    lb.wait_log("the key 'flags/dark' does not exist");
    assert!(!lb.path("out").exists());

    let mut render = Command::new(Program::Ours.path());
    render.args(["render", "in", "-to=copy", "-wait=10ms", "-rpc-addr", &lb.rpc]).current_dir(lb.path(""));
    let errors = std::fs::File::create(lb.path("errors")).unwrap();
    let _render = KillOnDrop(render.stdout(Stdio::null()).stderr(errors).spawn().unwrap());

    for value in ["on", "off"] {
        assert!(run(&writer, "kv", &format!("put flags/dark {value}")).0);
        wait_file(&lb, "out", &format!("dark={value}"));
        wait_file(&lb, "copy", &format!("dark={value}"));
    }

    let refusals = || [lb.log(), lb.read("errors")].map(|text| text.matches("does not exist").count());
    let [agent, command] = refusals();
    assert!(run(&writer, "kv", "delete flags/dark").0);
    until("both have refused", || (refusals()[0] > agent && refusals()[1] > command).then_some(()));
    assert_eq!([lb.read("out"), lb.read("copy")], ["dark=off"; 2]);
}

#[test]
fn changes_that_a_template_does_not_use_do_not_delay_its_file() {
    let file = json!({"from": "in", "to": "out", "wait": "1s", "wait_max": "1h"});
    let services = json!([{"name": "web", "port": 80}, {"name": "api", "port": 9000}]);
    let template = "{{ kv('flag', default='off') }} {{ services('web') | length }} {{ members() | length }}";
    let agent = configured("a", &json!({"templates": [file], "services": services}), template, &[]);

    let mut round = 0;
    let mut wait_during_other_changes = |content: &str| {
        until(content, || {
            round += 1;
            assert!(run(&agent, "kv", &format!("put other {round}")).0);
            assert!(run(&agent, "drain", &format!("-service=api {}", ["on", "off"][round % 2])).0);
            (agent.read("out") == content).then_some(())
        });
    };

    wait_during_other_changes("off 1 1");
    assert!(run(&agent, "kv", "put flag on").0);
    wait_during_other_changes("on 1 1");
    assert!(run(&agent, "drain", "-service=web on").0);
    wait_during_other_changes("on 0 1");
    assert!(run(&agent, "drain", "on").0);
    wait_during_other_changes("on 0 0");
}

#[test]
fn single_agent_keeps_its_services_while_a_join_is_pending() {
    let services = json!([{"name": "web", "port": 80}]);
    let config = json!({"dns_addr": ":0", "services": services, "gossip": {"tcp_timeout": "1m"}});
    let agent = InProcess::start("a", config);
    let resolve_web = || outcome(&ask(agent.dns(), &query("web.service.serf", A, &[])));
    assert_eq!(resolve_web(), (0, 1));
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();

    let mut join = Command::new(Program::Ours.path());
    join.args(["join", "-rpc-addr", &agent.rpc, &silent.local_addr().unwrap().to_string()]);
    let _join = KillOnDrop(join.stdout(Stdio::null()).spawn().unwrap());
    let _connection = silent.accept().unwrap();

    assert_eq!(resolve_web(), (0, 1));
}

#[test]
fn render_command_works_beside_values_that_exceed_one_response() {
    let agent = InProcess::start("a", json!({}));
    agent.write("in", "{{ kv_list('').flag }}");
    // In JSON, each of these bytes takes six.
    let zeros = "A".repeat(87_000);
    let values: Vec<_> =
        (0..180).map(|n| json!({"key": format!("zeros/{n}"), "value_base64": zeros})).collect();
    agent.write("values.json", &json!({"values": values}).to_string());
    assert!(run(&agent, "kv", &format!("import {}", agent.path("values.json").display())).0);
    assert!(run(&agent, "kv", "put flag on").0);

    assert_eq!(run(&agent, "render", &agent.path("in").display().to_string()), (true, "on".into()));
}

/// Forwards one connection to an agent, and its responses at 320 KiB a second at most. Returns its own address.
fn slow_link(rpc: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let mut agent = TcpStream::connect(rpc).unwrap();

    thread::spawn(move || {
        let (mut client, _) = listener.accept().unwrap();
        let (mut from, mut to) = (client.try_clone().unwrap(), agent.try_clone().unwrap());
        thread::spawn(move || io::copy(&mut from, &mut to));

        let mut buffer = vec![0; 32 << 10];
        while let Ok(len @ 1..) = agent.read(&mut buffer)
            && client.write_all(&buffer[..len]).is_ok()
        {
            thread::sleep(Duration::from_millis(100)); // the speed of the link, not a wait for a condition
        }
    });
    address
}

#[test]
fn render_command_waits_for_values_that_take_longer_than_one_request_may() {
    let agent = InProcess::start("a", json!({}));
    agent.write("in", "{{ kv_list('text/')['49'] | length }}");
    let text = "a".repeat(65_536);
    let values: Vec<_> = (0..64).map(|n| json!({"key": format!("text/{n}"), "value": text})).collect();
    agent.write("values.json", &json!({"values": values}).to_string());
    assert!(run(&agent, "kv", &format!("import {}", agent.path("values.json").display())).0);

    let mut render = Command::new(Program::Ours.path());
    let output = render.args(["render", "-rpc-addr", &slow_link(&agent.rpc)]).arg(agent.path("in")).output();
    let output = output.unwrap();
    assert_eq!(output.stdout, b"65536", "{output:?}");
}

#[test]
fn render_command_names_an_agent_without_services_and_values() {
    if !hashicorp_serf_is_installed() {
        return;
    }
    let agent = Agent::started(Program::Go, "a", &[]);

    for template in [SERVICES, "{{ kv('key', default='') }}"] {
        agent.write("in", template);
        let (is_rendered, error) = run(&agent, "render", &agent.path("in").display().to_string());
        assert!(
            !is_rendered && error.contains("the agent does not support services or the key-value store"),
            "{error}"
        );
    }

    agent.write("in", "# no services, no kv: {{ node.name }}");
    assert_eq!(run(&agent, "render", &agent.path("in").display().to_string()).1, "# no services, no kv: a");
}
