//! What a cluster and a restarted agent know of each other. `crates/sim/tests/sim/outages.rs` checks how soon they do.

use serde_json::{Value, json};

use crate::agents::{Agent, Program};
use crate::harness::host::converge;
use crate::harness::http::get;
use crate::harness::wait::until;

/// Without these, periodic exchanges would repair in the end what the tests expect at once.
fn without_periodic_repair() -> Value {
    json!({"retry_interval": "1h", "reconnect_interval": "1h", "gossip": {"push_pull_interval": "1h"}})
}

fn configured(name: &str, config: &Value, flags: &[&str]) -> Agent {
    let mut agent = Agent::new(Program::Ours, name, &[&["-config-file=config.json"], flags].concat());
    agent.write("config.json", &config.to_string());
    agent.write("names.j2", "{% for m in members(role='web') %}{{ m.name }};{% endfor %}");
    agent.start(&[]);
    agent
}

fn plain(name: &str, flags: &[&str]) -> Agent {
    configured(name, &without_periodic_repair(), flags)
}

fn web_servers<const N: usize>(names: [&str; N], seed: &Agent) -> [Agent; N] {
    names.map(|name| plain(name, &["-tag=role=web", &retry_join(seed)]))
}

fn retry_join(seed: &Agent) -> String {
    format!("-retry-join={}", seed.gossip)
}

/// An agent that appends each version of its file `names` to the file `history`.
fn load_balancer(flags: &[&str]) -> Agent {
    let mut config = without_periodic_repair();
    let then = "echo \"[$(cat names)]\" >>history";
    config["templates"] = json!([{"from": "names.j2", "to": "names", "then": then, "wait": "1ms"}]);
    configured("lb", &config, &[&["-http-addr=:0"], flags].concat())
}

fn wait_names(lb: &Agent, names: &str) {
    let line = format!("[{names}]\n");
    until(&format!("the file lists {names}"), || lb.read("history").ends_with(&line).then_some(()));
}

fn http_address(agent: &Agent) -> String {
    let log = agent.log();
    let (_, rest) = log.split_once("HTTP addr: '").expect("a banner");
    rest.split('\'').next().expect("an address").to_owned()
}

fn stdout(agent: &Agent, command: &str, arguments: &[&str]) -> String {
    String::from_utf8_lossy(&agent.cli(command, arguments).stdout).into_owned()
}

/// Restarts the load balancer, and changes the tags of a server. The file must go from all servers to all others.
fn assert_restart_publishes_no_short_list(lb: &mut Agent, [a, b, c]: &[Agent; 3]) {
    wait_names(lb, "a;b;c;");
    // An agent that is killed before the end of its command runs the command again at its next start.
    let runs = lb.read("history").lines().count();
    until("the update has ended", || (lb.log().matches("updated names").count() >= runs).then_some(()));
    lb.kill();
    lb.write("history", "");
    lb.start(&[]);
    assert!(a.cli("tags", &["-set=v=2"]).status.success());
    converge(&[lb, a, b, c]);
    assert!(c.cli("drain", &["on"]).status.success());
    wait_names(lb, "a;b;");
    assert_eq!(lb.read("history"), "[a;b;]\n");
}

#[test]
fn agent_that_restarts_while_its_seed_is_down_publishes_no_short_list() {
    let mut seed = plain("seed", &[]);
    let servers = web_servers(["a", "b", "c"], &seed);
    let mut lb = load_balancer(&[&retry_join(&seed)]);
    converge(&[&seed, &lb, &servers[0], &servers[1], &servers[2]]);
    seed.kill();
    lb.wait_status("seed", "failed");
    assert_restart_publishes_no_short_list(&mut lb, &servers);
}

#[test]
fn first_node_without_state_publishes_no_short_list_after_a_restart() {
    let mut lb = load_balancer(&[]);
    let servers = web_servers(["a", "b", "c"], &lb);
    converge(&[&lb, &servers[0], &servers[1], &servers[2]]);
    assert_restart_publishes_no_short_list(&mut lb, &servers);
}

#[test]
fn failed_first_node_is_called_soon() {
    let mut seed = plain("seed", &[]);
    let [a] = web_servers(["a"], &seed);
    converge(&[&seed, &a]);
    seed.kill();
    a.wait_status("seed", "failed");
    seed.start(&[]);
    converge(&[&seed, &a]);
}

#[test]
fn seed_that_starts_late_or_has_left_is_joined_before_the_retry_interval_ends() {
    let mut seed = Agent::new(Program::Ours, "seed", &[]);
    let [a] = web_servers(["a"], &seed);
    a.wait_log("Join failed: ");
    seed.start(&[]);
    converge(&[&seed, &a]);

    seed.signal("-INT");
    assert_eq!(seed.exit_code(), Some(0));
    a.wait_status("seed", "left");
    seed.start(&[]);
    converge(&[&seed, &a]);
}

#[test]
fn member_returns_under_its_name_at_a_new_address() {
    let mut config = without_periodic_repair();
    config["gossip"]["gossip_to_the_dead_time"] = json!("1h");
    let seed = configured("seed", &config, &[]);
    let [mut old] = web_servers(["a"], &seed);
    converge(&[&seed, &old]);
    old.kill();
    let [new] = web_servers(["a"], &seed);
    until("the seed lists the new address", || {
        stdout(&seed, "members", &["-status=alive"]).contains(&new.gossip).then_some(())
    });
    converge(&[&seed, &new]);
}

#[test]
fn agent_that_loses_all_peers_by_silence_keeps_its_list_and_reports_it() {
    let lb = load_balancer(&[]);
    let [mut a, b] = web_servers(["a", "b"], &lb);
    converge(&[&lb, &a, &b]);
    wait_names(&lb, "a;b;");
    lb.write("history", "");
    a.signal("-STOP");
    b.signal("-STOP");
    lb.wait_status("a", "failed");
    lb.wait_status("b", "failed");

    let template = lb.path("names.j2").display().to_string();
    assert_eq!(stdout(&lb, "render", &[&template]), "a;b;");
    assert!(get(&http_address(&lb), "/metrics").body.contains("\nserf_cut_off 1\n"));
    assert!(stdout(&lb, "doctor", &["-format=json"]).contains("\"cut-off\""));
    lb.wait_log("this node is cut off");

    a.kill();
    b.signal("-CONT");
    wait_names(&lb, "b;");
    assert_eq!(lb.read("history"), "[b;]\n");
    assert!(get(&http_address(&lb), "/metrics").body.contains("\nserf_cut_off 0\n"));
}

#[test]
fn agent_whose_peers_are_all_killed_empties_its_list() {
    let lb = load_balancer(&[]);
    let mut servers = web_servers(["a", "b"], &lb);
    converge(&[&lb, &servers[0], &servers[1]]);
    wait_names(&lb, "a;b;");
    servers.iter_mut().for_each(Agent::kill);
    wait_names(&lb, "");
}

#[test]
fn commands_write_no_list_of_an_agent_that_has_not_joined() {
    let seed = Agent::new(Program::Ours, "seed", &[]);
    let lb = plain("lb", &[&retry_join(&seed)]);
    lb.write("names", "a;b;");
    let (template, to) = (lb.path("names.j2"), format!("-to={}", lb.path("names").display()));
    let render = lb.cli("render", &[&to, "-once", &template.display().to_string()]);
    assert_eq!((render.status.code(), lb.read("names").as_str()), (Some(1), "a;b;"));
    assert_eq!(lb.cli("inventory", &[]).status.code(), Some(1));
}

#[test]
fn doctor_names_a_failed_member_that_answers() {
    let mut config = without_periodic_repair();
    config["gossip"]["cidrs_allowed"] = json!(["127.64.0.0/10", "127.128.0.0/10"]);
    let seed = configured("seed", &config, &[]);
    let mut member = plain("a", &[]);
    member.join(&seed);
    member.kill();
    seed.wait_status("a", "failed");
    // The seed rejects the new address, so the member stays failed.
    member.start(&["-advertise=127.1.2.3:7946"]);
    assert!(stdout(&seed, "doctor", &["-format=json"]).contains("\"failed-but-answers\""));
}

#[test]
fn restart_reports_a_changed_token_without_its_timeout() {
    let agent = configured("a", &json!({}), &[]);

    for (old, config) in
        [("", json!({"rpc_auth": "one"})), ("one", json!({"rpc_auth": "two"})), ("two", json!({}))]
    {
        agent.write("config.json", &config.to_string());
        let output = stdout(&agent, "restart", &[&format!("-rpc-auth={old}")]);
        assert!(output.contains("its 'rpc_auth' has changed"), "{old}: {output}");
    }
}

#[test]
fn refused_restart_has_its_reason_and_the_remedy_on_one_line() {
    let agent = configured("a", &json!({}), &[]);
    agent.write("config.json", r#"{"log_levle": "debug"}"#);

    let output = agent.cli("restart", &[]);

    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let line = text.lines().find(|line| line.contains("the new agent would not start")).expect(&text);
    assert!(line.contains("log_level") && !line.contains("\\n"), "{text}");
}
