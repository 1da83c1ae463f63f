//! Shared values across stops, restarts, moved data directories and bad disks.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output};

use serde_json::{Value, json};

use crate::agents::{Agent, Program};
use crate::drains::{configured, started};
use crate::harness::dns::{NOERROR, SRV, ask, outcome, query};
use crate::harness::host::{Host, form_cluster, free_address};
use crate::harness::http::{get, wait_metric};
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;
use crate::kv::kv;
use crate::service_discovery::{address, run};
use crate::service_registry::instance;

/// More than the gossip queue holds.
const MANY: usize = 3000;

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

fn succeed(agent: &Host, command: &str, arguments: &str) {
    let (has_succeeded, text) = run(agent, command, arguments);
    assert!(has_succeeded, "{command} {arguments}: {text}");
}

fn import_many(agent: &Host) {
    let values: Vec<_> = (0..MANY).map(|n| json!({"key": format!("key/{n}"), "value": "v"})).collect();
    agent.write("values.json", &json!({"values": values}).to_string());
    kv(agent, &["import", "values.json"]);
}

fn count(agent: &Host) -> usize {
    let export: Value = serde_json::from_str(&kv(agent, &["export"])).expect("JSON");
    export["values"].as_array().expect("a list").len()
}

/// Repeats a write until this many members have stored it.
fn put(agent: &Host, key: &str, value: &str, copies: usize) {
    let arguments = format!("put -copies={copies} {key} {value}");
    until("the write is confirmed", || run(agent, "kv", &arguments).0.then_some(()));
}

fn wait_value(agent: &Host, key: &str, value: &str) {
    let has_value = || run(agent, "kv", &format!("get {key}")).1.trim_end() == value;
    until(&format!("{key} is {value} on {}", agent.name), || has_value().then_some(()));
}

fn wait_not_ready(http: &str, reason: &str) {
    until(reason, || {
        let reply = get(http, "/readyz");
        (reply.status == 503 && reply.error().contains(reason)).then_some(())
    });
}

fn wait_ready(http: &str) {
    until("the agent is ready", || (get(http, "/readyz").status == 200).then_some(()));
}

fn wait_finding(agent: &Host, finding: &str) {
    until(finding, || text(&agent.cli("doctor", &[])).contains(finding).then_some(()));
}

fn with_disk(name: &str) -> Agent {
    started(name, &json!({"data_dir": "data"}))
}

fn wait_remembered(agent: &Host, peers: &[&Host]) {
    let has_all = || peers.iter().all(|peer| agent.read("data/snapshot").contains(&peer.gossip));
    until("the snapshot has the peers", || has_all().then_some(()));
}

/// The names of the files in the data directory that begin with `prefix`.
fn files(agent: &Host, prefix: &str) -> Vec<String> {
    let entries = fs::read_dir(agent.path("data")).expect("a directory");
    let names = entries.map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned());
    names.filter(|name| name.starts_with(prefix)).collect()
}

fn check_config(agent: &Host) -> (bool, String) {
    let mut command = Command::new(Program::Ours.path());
    command.args(["agent", "-check-config", "-config-file=config.json"]).current_dir(agent.path(""));
    let output = command.output().expect("the program starts");
    (output.status.success(), text(&output))
}

// Stops

#[test]
fn leave_and_signals_hand_all_values_over() {
    for (stop, code) in [("leave", 0), ("-INT", 0), ("-TERM", 1)] {
        let mut writer = started("writer", &json!({}));
        let peer = InProcess::start("peer", json!({}));
        form_cluster(&[&writer, &peer]);
        put(&writer, "key/0", "v", 2);

        import_many(&writer);
        if stop == "leave" {
            assert!(writer.cli("leave", &[]).status.success());
        } else {
            writer.signal(stop);
        }

        assert_eq!(writer.exit_code(), Some(code), "{stop}");
        assert_eq!(count(&peer), MANY, "{stop}");
    }
}

/// An agent with a value that its only peer lacks. That peer is paused, and stays listed as alive.
fn with_paused_peer() -> (Agent, Agent) {
    let config = json!({"http_addr": ":0", "broadcast_timeout": "1s", "gossip": {"probe_interval": "1h"}});
    let (writer, peer) = (started("writer", &config), started("peer", &config));
    form_cluster(&[&writer, &peer]);
    put(&writer, "first", "v", 2);

    peer.signal("-STOP");
    kv(&writer, &["put", "last", "v"]);
    (writer, peer)
}

#[test]
fn leave_without_a_hand_over_fails_and_stops_the_agent() {
    let (mut writer, _peer) = with_paused_peer();

    let output = writer.cli("leave", &[]);
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output).contains("writes to the key-value store may be lost"), "{}", text(&output));
    assert_eq!(writer.exit_code(), Some(1));
    assert!(writer.log().contains("agent: writes to the key-value store may be lost"));
}

#[test]
fn deleted_prefix_shows_in_the_metrics_and_its_wait_for_copies_reports_progress() {
    let (writer, _peer) = with_paused_peer();

    let output = writer.cli("kv", &["delete", "-prefix", "-copies=2", "la"]);

    assert!(!output.status.success() && text(&output).contains("(2 s)..."), "{}", text(&output));
    for line in ["serf_deleted_keys 1", "serf_deleted_bytes 4", "serf_values_confirmed 1"] {
        wait_metric(&address(&writer, "HTTP"), line);
    }
}

#[test]
fn second_signal_ends_the_hand_over() {
    let (mut writer, _peer) = with_paused_peer();

    writer.signal("-TERM");
    wait_not_ready(&address(&writer, "HTTP"), "stopping");
    writer.signal("-TERM");

    assert_eq!(writer.exit_code(), Some(1));
    assert!(writer.log().contains("exiting before another member has confirmed"));
    assert!(!writer.log().contains("may be lost"));
}

// Readiness

#[test]
fn agent_is_ready_only_with_all_values() {
    let (alone, http) =
        InProcess::with_http("alone", json!({"retry_join": [free_address()], "rpc_auth": "secret"}));
    wait_not_ready(&http, "has not reached its cluster");
    assert_eq!(get(&http, "/healthz").status, 200);
    drop(alone);

    let seed = InProcess::start("seed", json!({}));
    import_many(&seed);
    let (late, http) = InProcess::with_http("late", json!({"retry_join": [seed.gossip]}));
    wait_ready(&http);

    drop(seed);
    assert_eq!(count(&late), MANY);
    assert_eq!(get(&http, "/readyz").json(), json!({"status": "ready", "values_lag_seconds": null}));
}

#[test]
fn agent_that_exchanges_no_state_is_ready_with_its_members() {
    let (_agent, http) = InProcess::with_http("a", json!({"protocol": 2}));
    wait_ready(&http);
}

#[test]
fn old_disk_and_a_new_node_start_no_handler_and_no_template_with_values() {
    let [mut a, mut b, mut old] = ["a", "b", "old"].map(with_disk);
    form_cluster(&[&a, &b, &old]);
    put(&a, "deleted", "v", 3);
    put(&a, "kept", "v", 3);
    wait_remembered(&old, &[&a, &b]);

    old.kill();
    succeed(&a, "kv", "delete deleted");
    until("both have the deletion", || (count(&b) == 1).then_some(()));
    put(&a, "kept", "new", 2);
    a.kill();
    b.kill();

    old.write("keys.j2", r#"{% for key in kv_list("") %}{{ key }} {% endfor %}"#);
    old.write("plain.j2", "plain");
    let templates = json!([{"from": "keys.j2", "to": "keys"}, {"from": "plain.j2", "to": "plain"}]);
    let config = json!({"data_dir": "data", "templates": templates, "event_handlers": ["kv=cat >>runs"]});
    old.write("config.json", &config.to_string());
    old.start(&[]);
    let new = started("new", &json!({"retry_join": [old.gossip], "event_handlers": ["kv=cat >>runs"]}));

    for agent in [&old, &new] {
        agent.wait_log("script 'cat >>runs' has not run");
        assert!(agent.log().contains("`serf force-leave NAME`") && agent.log().contains("`serf kv accept`"));
    }
    until("the template without values is written", || old.read("plain").contains("plain").then_some(()));
    let (has_rendered, error) = run(&old, "render", &old.path("keys.j2").display().to_string());
    assert!(!has_rendered && error.contains("serf kv accept"), "{error}");
    wait_finding(&old, "values-unconfirmed");
    assert!(!old.path("keys").exists() && !old.path("runs").exists() && !new.path("runs").exists());

    a.start(&[]);
    b.start(&[]);
    until("the template is written", || old.read("keys").contains("kept").then_some(()));
    assert!(!old.read("keys").contains("deleted"));
    for agent in [&old, &new] {
        until("the handler runs", || agent.read("runs").contains("kept").then_some(()));
        assert!(!agent.read("runs").contains("deleted"), "{}", agent.read("runs"));
    }
}

#[test]
fn two_new_nodes_wait_for_their_other_seeds_until_an_operator_accepts() {
    let seeds = [(); 5].map(|()| free_address());
    let start = |name: &str, bind: &String| {
        let settings = json!({"bind": bind, "retry_join": seeds, "event_handlers": ["kv=touch $DIR/ran"]});
        InProcess::with_http(name, settings)
    };
    let (a, http) = start("a", &seeds[0]);
    let (b, _) = start("b", &seeds[1]);
    form_cluster(&[&a, &b]);

    a.wait_log("has not run");
    wait_not_ready(&http, "has not caught up with the key-value store");
    assert!(!run(&a, "kv", "export").0);
    assert!(text(&a.cli("info", &[])).contains(&seeds[2]));
    assert!(!a.path("ran").exists() && !b.path("ran").exists());

    kv(&a, &["accept"]);
    wait_ready(&http);
    until("both handlers run", || (a.path("ran").exists() && b.path("ran").exists()).then_some(()));
}

fn last_of_three_serves_after_the_others_are_removed(names_them: bool) {
    let [mut a, mut b] = ["a", "b"].map(with_disk);
    let seeds = if names_them { vec![a.gossip.clone(), b.gossip.clone()] } else { Vec::new() };
    let services = json!([{"name": "web", "port": 80}]);
    let config = json!({"data_dir": "data", "dns_addr": ":0", "retry_join": seeds, "services": services});
    let mut last = started("last", &config);
    form_cluster(&[&a, &b, &last]);
    wait_remembered(&last, &[&a, &b]);

    [&mut last, &mut a, &mut b].into_iter().for_each(Agent::kill);
    last.start(&[]);
    succeed(&last, "force-leave", "-prune a");
    succeed(&last, "force-leave", "-prune b");

    let dns = address(&last, "DNS").parse().expect("an address");
    let question = query("web.service.serf", SRV, &[]);
    until("DNS answers", || (outcome(&ask(dns, &question)) == (NOERROR, 1)).then_some(()));
}

#[test]
fn forced_leave_ends_the_wait_for_remembered_members() {
    last_of_three_serves_after_the_others_are_removed(false);
}

#[test]
fn forced_leave_ends_the_wait_for_members_that_are_seeds() {
    last_of_three_serves_after_the_others_are_removed(true);
}

// Data directories that move

#[test]
fn staging_machine_does_not_change_the_values_of_production() {
    let mut config = json!({"data_dir": "data", "http_addr": ":0", "gossip": {"label": "production"}});
    let (a, b) = (started("a", &config), started("b", &config));
    form_cluster(&[&a, &b]);
    put(&a, "mode", "production", 2);
    put(&a, "secret", "kept", 2);

    let mut moved = with_disk("moved");
    put(&moved, "mode", "staging", 1);
    put(&moved, "secret", "staging", 1);
    succeed(&moved, "kv", "delete secret");
    moved.kill();
    config["retry_join"] = json!([a.gossip, b.gossip]);
    moved.write("config.json", &config.to_string());
    moved.start(&[]);

    let http = address(&moved, "HTTP");
    wait_not_ready(&http, "belongs to another cluster");
    moved.wait_log("serf kv discard");
    wait_finding(&a, "foreign-values: moved");
    for agent in [&a, &b] {
        wait_value(agent, "mode", "production");
        wait_value(agent, "secret", "kept");
    }

    kv(&moved, &["discard"]);
    wait_ready(&http);
    wait_value(&moved, "mode", "production");
}

#[test]
fn copy_of_a_data_directory_stays_apart_and_announces_nothing_of_the_original() {
    let (original, peer) = (with_disk("original"), with_disk("peer"));
    form_cluster(&[&original, &peer]);
    put(&original, "key", "backup", 2);
    succeed(&original, "services", "register -name=web -port=80");
    succeed(&original, "drain", "on");
    wait_remembered(&original, &[&peer]);

    let mut rescue = configured("rescue", &json!({"data_dir": "data"}));
    fs::create_dir(rescue.path("data")).expect("a new directory");
    for name in files(&original, "") {
        let file = format!("data/{name}");
        fs::copy(original.path(&file), rescue.path(&file)).expect("copied");
    }
    put(&original, "key", "later", 2);
    rescue.start(&[]);

    wait_value(&rescue, "key", "backup");
    assert_eq!(rescue.members(), [("rescue".to_owned(), "alive".to_owned(), "drained=true".to_owned())]);
    assert!(instance(&rescue, "web").is_null());
    assert_eq!(peer.status_of("rescue"), None);
    assert_eq!(files(&rescue, "services.json.copied-").len(), 1);
    assert!(rescue.path("data/snapshot.drained").exists());
    rescue.wait_log("belongs to the node whose data directory was copied");
}

#[test]
fn renamed_machine_has_one_instance() {
    let (mut machine, peer) = (with_disk("before"), with_disk("peer"));
    form_cluster(&[&machine, &peer]);
    succeed(&machine, "services", "register -name=web -port=80");
    until("the peer has the service", || (!instance(&peer, "web").is_null()).then_some(()));
    wait_remembered(&machine, &[&peer]);

    machine.kill();
    machine.name = "after".into();
    machine.start(&[]);

    peer.wait_status("after", "alive");
    until("the former name is gone", || peer.status_of("before").is_none_or(|it| it == "left").then_some(()));
    until("one instance remains", || {
        let list = peer.cli("services", &["-format=json", "list", "web"]).stdout;
        let list: Vec<Value> = serde_json::from_slice(&list).ok()?;
        (list.len() == 1 && list[0]["node"] == "after").then_some(())
    });
}

// Bad disks

#[test]
fn damaged_files_are_kept_aside_and_the_agent_catches_up() {
    let peer = InProcess::start("peer", json!({}));
    let services = json!([{"name": "web", "port": 80}]);
    let config = json!({"data_dir": "data", "tags_file": "data/tags", "retry_join": [peer.gossip], "services": services});
    let mut agent = started("a", &config);
    for n in 0..20 {
        put(&agent, &format!("key/{n}"), "value", 2);
    }
    agent.kill();

    let mut state = fs::read(agent.path("data/state.log")).expect("a file");
    let middle = state.len() / 2;
    state[middle] ^= 1;
    fs::write(agent.path("data/state.log"), state).expect("written");
    agent.write("data/services.json", "");
    agent.write("data/tags", "{");

    let (is_valid, report) = check_config(&agent);
    assert!(is_valid && report.matches("will keep the file aside").count() == 3, "{report}");
    assert!(files(&agent, "services.json.").is_empty());

    agent.start(&[]);
    wait_value(&agent, "key/19", "value");
    until("the service is available", || (instance(&agent, "web")["available"] == true).then_some(()));
    for name in ["state.log", "services.json", "tags"] {
        let prefix = format!("{name}.damaged-");
        assert_eq!(files(&agent, &prefix).len(), 1, "{name}");
        wait_finding(&agent, &prefix);
    }
}

#[test]
fn lone_agent_with_damage_has_its_services_and_waits_for_accept() {
    let mut agent = started("a", &json!({"data_dir": "data", "services": [{"name": "web", "port": 80}]}));
    for value in ["first", "second", "damaged"] {
        put(&agent, "k", value, 1);
    }
    agent.kill();

    let mut state = fs::read(agent.path("data/state.log")).expect("a file");
    let at = state.windows(7).position(|window| window == b"damaged").expect("the value is stored");
    state[at] ^= 1;
    fs::write(agent.path("data/state.log"), state).expect("written");

    agent.start(&[]);
    until("the service is available", || (instance(&agent, "web")["available"] == true).then_some(()));
    wait_value(&agent, "k", "second");
    for arguments in ["revert k", "revert -all"] {
        let (has_succeeded, text) = run(&agent, "kv", arguments);
        assert!(!has_succeeded && text.contains("`serf kv accept`"), "{text}");
    }

    let mut export = Command::new(Program::Ours.path());
    export.args(["kv", "export", "-data-dir=data"]).current_dir(agent.path(""));
    let output = export.output().expect("the program starts");
    assert!(
        output.status.code() == Some(1) && text(&output).contains("may lack values"),
        "{}",
        text(&output)
    );

    kv(&agent, &["accept"]);
    kv(&agent, &["revert", "k"]);
}

/// Not even root can read a directory as a file.
#[test]
fn file_that_cannot_be_read_stops_the_start_and_stays() {
    for name in ["services.json", "tags"] {
        let mut agent = configured("a", &json!({"data_dir": "data", "tags_file": "data/tags"}));
        fs::create_dir_all(agent.path("data").join(name)).expect("a directory");
        assert!(!check_config(&agent).0, "{name}");

        agent.spawn(&[]);
        assert_eq!(agent.exit_code(), Some(1), "{name}");
        assert_eq!(files(&agent, name), [name]);
    }
}

#[test]
fn check_of_the_configuration_rejects_a_newer_format() {
    let agent = configured("a", &json!({"data_dir": "."}));
    agent.write("services.json", r#"{"format": 5}"#);

    let (is_valid, report) = check_config(&agent);
    assert!(!is_valid && report.contains("has format 5"), "{report}");
}

/// Root can write there all the same.
#[test]
fn read_only_data_directory_does_not_stop_the_start() {
    let mut agent = with_disk("a");
    succeed(&agent, "services", "register -name=web -port=80");
    agent.kill();

    let set_mode = |agent: &Host, path: &str, mode: u32| {
        fs::set_permissions(agent.path(path), Permissions::from_mode(mode)).expect("permissions are set");
    };
    for name in files(&agent, "") {
        set_mode(&agent, &format!("data/{name}"), 0o400);
    }
    set_mode(&agent, "data", 0o500);

    agent.start(&[]);
    until("the service is available", || (instance(&agent, "web")["available"] == true).then_some(()));
    set_mode(&agent, "data", 0o700);
}
