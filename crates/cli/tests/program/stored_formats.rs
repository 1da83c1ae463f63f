//! Files that a released agent wrote open whole. `compatibility/README.md` describes the files.

use std::net::TcpListener;
use std::path::{Path, PathBuf};

use serde_json::{Map, Value, json};
use serfdom_agent::config::{Config, HostNames, Sources, load};
use serfdom_proto::serf::snapshot::{Replay, Snapshot};
use serfdom_testing::Directory;

use crate::agents::{Agent, Program};
use crate::drains::configured;
use crate::harness::host::free_address;
use crate::harness::http::get;
use crate::harness::wait::until;
use crate::service_discovery::address;
use crate::service_registry::instance;

/// The members of the snapshot that have neither left nor failed, sorted by name. The last one wrote the file.
const MEMBERS: [(&str, &str); 4] = [
    ("Zürich", "127.11.1.4:7946"),
    ("db-1", "127.11.1.2:7946"),
    ("node with spaces", "127.11.1.3:7946"),
    ("web-1", "127.11.1.1:7946"),
];

fn fixture_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../compatibility/0.1.0-1/files").join(name)
}

fn fixture(name: &str) -> String {
    std::fs::read_to_string(fixture_path(name)).expect(name)
}

fn replay(name: &str, rejoin_after_leave: bool) -> Snapshot {
    let mut replay = Replay::new(rejoin_after_leave);
    replay.feed(fixture(name).as_bytes());
    let snapshot = replay.finish();
    assert_eq!((snapshot.skipped_lines, snapshot.torn), (0, 0), "{:?}", snapshot.skipped);
    snapshot
}

fn assert_complete(snapshot: &Snapshot) {
    let known: Vec<_> = snapshot.known.iter().map(|(name, address)| format!("{name} {address}")).collect();
    assert_eq!(known, MEMBERS.map(|(name, address)| format!("{name} {address}")));
    assert_eq!([snapshot.event_clock, snapshot.query_clock], [3, 3]);
}

fn valid_config(sources: &Sources) -> Config {
    let loaded = load(sources, HostNames::Skip);
    assert_eq!(loaded.error(), None);
    loaded.config
}

fn printed(agent: &Agent, command: &str, flags: &[&str]) -> Value {
    // On a slow machine, the agent may miss the timeout of its own query.
    let output = until(command, || {
        let output = agent.cli(command, &[&["-format=json"], flags].concat());
        output.status.success().then_some(output)
    });
    serde_json::from_slice(&output.stdout).expect("a JSON document")
}

/// An agent in a directory with the stored files.
fn agent_with_stored_files(snapshot: &str) -> Agent {
    let mut agent = Agent::new(Program::Ours, "web-1", &["-config-file=stored-files.json"]);
    for name in ["stored-files.json", "keyring.json", "tags.json"] {
        agent.write(name, &fixture(name));
    }
    agent.write("snapshot", snapshot);
    agent.start(&[]);
    agent
}

#[test]
fn snapshot_has_all_members_and_clocks() {
    let snapshot = replay("snapshot", false);
    assert_complete(&snapshot);
    assert_eq!(snapshot.member_clock, 6);
}

#[test]
fn snapshot_after_a_leave_has_members_only_for_a_rejoin() {
    assert_eq!(replay("snapshot-after-leave", false).known, []);
    let snapshot = replay("snapshot-after-leave", true);
    assert_complete(&snapshot);
    assert_eq!(snapshot.member_clock, 7);
}

#[test]
fn agent_continues_the_clocks_and_calls_each_member_of_the_snapshot() {
    // The members get free addresses of this test. They do not run.
    let mut snapshot = fixture("snapshot");
    let mut calls = Vec::new();
    for (name, stored_address) in &MEMBERS[..3] {
        let address = free_address();
        snapshot = snapshot.replace(stored_address, &address);
        calls.push(format!("Attempting re-join to previously known node: {name}: {address}"));
    }
    let agent = agent_with_stored_files(&snapshot);

    let clocks = &printed(&agent, "info", &[])["serf"];
    assert_eq!([&clocks["member_time"], &clocks["event_time"], &clocks["query_time"]], ["7", "4", "4"]);
    for call in calls {
        agent.wait_log(&call);
    }
    for gone in ["left", "failed"] {
        assert!(!agent.log().contains(&format!("previously known node: {gone}:")));
    }
}

#[test]
fn keyring_has_all_keys_with_the_primary_one_first() {
    let flags = vec![("keyring-file", "keyring_file", json!(fixture_path("keyring.json")))];
    let config = valid_config(&Sources { flags, ..Sources::default() });
    let keys: Vec<_> = config.node.gossip.keys.iter().map(|key| key.as_bytes()).collect();
    let stored = ["0123456789abcdefghijklmnopqrstuv", "0123456789abcdef", "0123456789abcdefghijklmn"];
    assert_eq!(keys, stored.map(str::as_bytes));
}

#[test]
fn agent_has_all_stored_keys_and_tags() {
    let agent = agent_with_stored_files("");

    let keys = json!({
        "MDEyMzQ1Njc4OWFiY2RlZg==": 1,
        "MDEyMzQ1Njc4OWFiY2RlZmdoaWprbG1u": 1,
        "MDEyMzQ1Njc4OWFiY2RlZmdoaWprbG1ub3BxcnN0dXY=": 1,
    });
    assert_eq!(printed(&agent, "keys", &["-list"])["keys"], keys);

    let note = r#"a "b" <c> & d=e,f\g"#;
    let tags = json!({"city": "Zürich", "drained": "true", "empty": "", "note": note, "role": "web"});
    assert_eq!(printed(&agent, "members", &[])["members"][0]["tags"], tags);
}

#[test]
fn services_file_of_format_1_has_all_registrations_drains_and_failures() {
    // The checks get a server of this test.
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = server.local_addr().expect("bound").to_string();
    let content = fixture("../../formats/services-1.json").replace("127.0.0.9:9000", &address);
    let mut agent = configured("a", &json!({"data_dir": ".", "services": [{"name": "db", "port": 5432}]}));
    agent.write("services.json", &content);
    agent.start(&[]);

    let api = instance(&agent, "api");
    let fields = ["id", "addr", "port", "weight", "tags", "meta", "status"].map(|key| &api[key]);
    assert_eq!(json!(fields), json!(["api-1", "127.0.0.9", 9000, 3, ["v2"], {"city": "Zürich"}, "failing"]));
    let names = [0, 1, 2].map(|index| &api["checks"][index]["name"]);
    assert_eq!(names, ["ready", "tcp", "ttl"]);
    assert_eq!(api["checks"][2]["error"], "no database");
    assert_eq!(instance(&agent, "db")["status"], "drained");
    assert_eq!(instance(&agent, "web")["available"], true);

    // The agent writes the same bytes.
    assert!(agent.cli("drain", &["-service=web", "on"]).status.success());
    assert!(agent.cli("drain", &["-service=web", "off"]).status.success());
    assert_eq!(agent.read("services.json"), content);
}

#[test]
fn services_file_of_format_1_has_all_that_consul_clients_have_registered() {
    // The checks get a server of this test.
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let target = server.local_addr().expect("bound").to_string();
    let content = fixture("../../formats/services-1-consul.json").replace("127.0.0.9:9000", &target);
    let mut agent = configured("a", &json!({"data_dir": ".", "consul_addr": ":0"}));
    agent.write("services.json", &content);
    agent.write("snapshot.drained", "");
    agent.start(&[]);
    agent.wait_log("Consul addr: '");
    let api = address(&agent, "Consul");

    let web = get(&api, "/v1/agent/service/web-1").json();
    let fields = ["Address", "Port", "Weights", "EnableTagOverride"].map(|key| &web[key]);
    assert_eq!(json!(fields), json!(["web-1.example", 80, {"Passing": 3, "Warning": 2}, true]));
    let checks = get(&api, "/v1/agent/checks").json();
    assert_eq!([&checks["alive"]["Status"], &checks["alive"]["Output"]], ["warning", "slow"]);
    assert_eq!(checks["_service_maintenance:worker"]["Notes"], "upgrade");
    assert_eq!(checks["_node_maintenance"]["Notes"], "kernel");

    // The agent writes the same bytes.
    assert!(agent.cli("drain", &["-service=web-1", "on"]).status.success());
    assert!(agent.cli("drain", &["-service=web-1", "off"]).status.success());
    assert_eq!(agent.read("services.json"), content);
}

#[test]
fn services_log_of_format_1_has_all_changes_and_is_merged() {
    let mut agent = configured("a", &json!({"data_dir": ".", "consul_addr": ":0"}));
    agent.write("services.log", &fixture("../../formats/services-log-1.jsonl"));
    agent.write("snapshot.drained", "");

    for _ in 0..2 {
        agent.start(&[]);
        assert_eq!((&instance(&agent, "api")["weight"], instance(&agent, "gone")), (&json!(3), Value::Null));
        assert_eq!(instance(&agent, "job")["checks"][0]["error"], "slow");
        let web = instance(&agent, "web");
        assert_eq!([&web["meta"]["city"], &web["checks"][0]["error"]], ["Zürich", "no database"]);

        let stored: Value = serde_json::from_str(&agent.read("services.json")).expect("JSON");
        assert_eq!([&stored["drain_reasons"]["web"], &stored["node_drain_reason"]], ["upgrade", "kernel"]);
        assert!(!agent.path("services.log").exists());
        agent.kill();
    }
}

#[test]
fn services_files_of_format_2_have_added_checks_and_further_keys() {
    // The checks get a server of this test.
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let target = server.local_addr().expect("bound").to_string();
    let content = |name: &str| fixture(&format!("../../formats/{name}")).replace("127.0.0.9:9000", &target);

    for (file, name) in [("services.json", "services-2.json"), ("services.log", "services-log-2.jsonl")] {
        let mut agent =
            configured("a", &json!({"data_dir": ".", "services": [{"name": "db", "port": 5432}]}));
        agent.write(file, &content(name));
        agent.start(&[]);

        let checks = &instance(&agent, "db")["checks"];
        assert_eq!([&checks[0]["name"], &checks[0]["error"], &checks[1]["name"]], ["disk", "full", "lag"]);

        // The agent writes the same bytes.
        assert!(agent.cli("drain", &["-service=db", "on"]).status.success());
        assert!(agent.cli("drain", &["-service=db", "off"]).status.success());
        assert_eq!(agent.read("services.json"), content("services-2.json"));
    }
}

#[test]
fn services_files_of_format_3_have_weights() {
    let content = |name: &str| fixture(&format!("../../formats/{name}"));
    let services = json!([{"name": "db", "port": 5432}, {"name": "web", "port": 80}]);

    for (file, name) in [("services.json", "services-3.json"), ("services.log", "services-log-3.jsonl")] {
        let mut agent = configured("a", &json!({"data_dir": ".", "services": services}));
        agent.write(file, &content(name));
        agent.start(&[]);
        assert_eq!([&instance(&agent, "db")["weight"], &instance(&agent, "web")["weight"]], [0, 90]);

        // The agent writes the same bytes.
        assert!(agent.cli("drain", &["-service=db", "on"]).status.success());
        assert!(agent.cli("drain", &["-service=db", "off"]).status.success());
        assert_eq!(agent.read("services.json"), content("services-3.json"));
    }
}

#[test]
fn services_files_of_format_4_have_headers() {
    // The check gets a server of this test.
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let target = server.local_addr().expect("bound").to_string();
    let content = |name: &str| fixture(&format!("../../formats/{name}")).replace("127.0.0.9:9000", &target);

    for (file, name) in [("services.json", "services-4.json"), ("services.log", "services-log-4.jsonl")] {
        let mut agent = configured("a", &json!({"data_dir": "."}));
        agent.write(file, &content(name));
        agent.start(&[]);
        assert_eq!(instance(&agent, "web")["checks"][0]["name"], "up");

        // The agent writes the same content.
        assert!(agent.cli("drain", &["-service=web", "on"]).status.success());
        assert!(agent.cli("drain", &["-service=web", "off"]).status.success());
        let parse = |text: String| serde_json::from_str::<Value>(&text).expect("JSON");
        assert_eq!(parse(agent.read("services.json")), parse(content("services-4.json")));
    }
}

/// The value of each key that the agent evaluates, and of each number, duration and switch of the node.
fn values(config: &mut Config) -> Map<String, Value> {
    let Value::Object(mut values) = json!(config.settings) else { panic!("the settings are an object") };
    for setting in serfdom::Settings::keys() {
        if let Some(value) = setting.get(&mut config.node) {
            values.insert(setting.key.to_owned(), value);
        }
    }
    values
}

#[test]
fn each_key_keeps_its_default_in_each_profile() {
    let defaults: Map<String, Value> = serde_json::from_str(&fixture("defaults.json")).expect("an object");
    assert_eq!(valid_config(&Sources::default()).settings.profile, "lan");

    for profile in ["lan", "wan", "local", "fast"] {
        let flags = vec![("profile", "profile", json!(profile))];
        let mut values = values(&mut valid_config(&Sources { flags, ..Sources::default() }));
        // This default is the name of the machine.
        values["node_name"] = json!("");
        for (key, default) in &defaults {
            assert_eq!(values.get(key), Some(default.get(profile).unwrap_or(default)), "{key} in {profile}");
        }
    }
}

/// The file names the network interface `lo`.
#[cfg(target_os = "linux")]
mod every_key {
    use std::net::SocketAddr;
    use std::time::Duration;

    use serfdom_agent::config::RpcAddress;

    use super::*;

    /// The configuration, and the values as the file has them.
    fn opened() -> (Config, Value) {
        // The working directory of a test is not that of the file.
        let template = json!(fixture_path("servers.j2")).to_string();
        let text = fixture("every-key.json").replace("\"servers.j2\"", &template);
        let directory = Directory::new();
        let files = vec![directory.write("config.json", &text)];
        let config = valid_config(&Sources { files, ..Sources::default() });
        (config, serde_json::from_str(&text).expect("a JSON document"))
    }

    /// Whether a value has all that is written. An object may also have keys with defaults.
    fn includes(value: &Value, written: &Value) -> bool {
        match (value, written) {
            (Value::Array(items), Value::Array(written)) => {
                items.len() == written.len() && items.iter().zip(written).all(|(a, b)| includes(a, b))
            }
            (_, Value::Object(written)) => written.iter().all(|(key, field)| includes(&value[key], field)),
            _ => value == written,
        }
    }

    fn texts<T: ToString>(items: &[T]) -> Vec<String> {
        items.iter().map(T::to_string).collect()
    }

    #[test]
    fn agent_has_the_value_of_each_of_its_keys() {
        let (mut config, written) = opened();
        let values = Value::Object(values(&mut config));
        for (key, written) in written.as_object().expect("an object") {
            match key.as_str() {
                // Another test checks the fields of the node.
                "gossip" => {}
                "mdns" => {
                    for (key, written) in written.as_object().expect("an object") {
                        assert_eq!(&values[format!("mdns.{key}")], written, "mdns.{key}");
                    }
                }
                _ => assert!(includes(&values[key], written), "{key} is {}, not {written}", values[key]),
            }
        }

        let check_defaults = json!({"every": "5s", "timeout": "5s", "rises": 2});
        assert_eq!(config.checks[1].falls, 3);
        assert!(includes(&values["checks"][1], &check_defaults), "{}", values["checks"]);
        let template_defaults = json!({"wait": "500ms", "wait_max": "5s", "timeout": "30s"});
        assert!(includes(&values["templates"][1], &template_defaults), "{}", values["templates"]);

        let local = |port| SocketAddr::from(([127, 0, 0, 1], port));
        assert_eq!(config.node.bind, local(1001));
        assert_eq!(config.rpc_addr, RpcAddress::Tcp(local(1003)));
        assert_eq!([config.http_addr, config.dns_addr], [Some(local(1004)), Some(local(1005))]);
        assert_eq!([config.profile.to_string(), config.log_level.to_string()], ["wan", "WARN"]);
        assert!(config.is_log_json);

        let handlers = &config.event_handlers;
        assert_eq!(handlers.list.len(), 2);
        assert_eq!(handlers.patience, Duration::from_secs(37));
        assert_eq!(handlers.timeout, Some(Duration::from_secs(38)));
        assert!(handlers.json);
    }

    #[test]
    fn node_has_each_value_in_its_field() {
        let node = opened().0.node;
        let (ms, seconds) = (Duration::from_millis, Duration::from_secs);

        assert_eq!(node.gossip.name.to_string(), "web-1");
        assert_eq!(json!(node.tags), json!({"city": "Zürich", "port": "8080", "role": "web"}));
        assert_eq!((node.advertise, node.advertise_port), (Some([192, 0, 2, 1].into()), Some(1002)));
        assert_eq!(node.keyring_file, Some("new-keyring.json".into()));
        assert_eq!(node.snapshot_path, Some("new-snapshot".into()));
        assert_eq!(node.protocol_version, 4);
        assert!(node.rejoin_after_leave && node.replay_events);
        assert!(node.disable_coordinates && node.validate_node_names);
        assert!(!node.enable_name_conflict_resolution);
        assert_eq!(node.broadcast_timeout, seconds(6));
        assert_eq!(node.reconnect_interval, seconds(39));
        assert_eq!(node.reconnect_timeout, seconds(25 * 3600));
        assert_eq!(node.tombstone_timeout, seconds(26 * 3600));
        assert_eq!(node.query_size_limit, 1100);
        assert_eq!(node.query_response_size_limit, 1200);
        assert_eq!(node.user_event_size_limit, 600);

        assert_eq!(node.leave_propagate_delay, ms(1200));
        assert_eq!(node.reap_interval, seconds(16));
        assert_eq!(node.flap_timeout, seconds(61));
        assert_eq!(node.recent_intent_timeout, seconds(360));
        assert_eq!(node.queue_check_interval, seconds(34));
        assert_eq!([node.queue_depth_warning, node.max_queue_depth, node.min_queue_depth], [130, 4100, 40]);
        assert_eq!([node.event_buffer, node.query_buffer, node.event_queue], [520, 530, 2100]);
        assert_eq!(node.query_timeout_mult, 17);
        assert_eq!([node.coalesce_period, node.quiescent_period], [ms(3100), ms(1300)]);
        assert_eq!([node.user_coalesce_period, node.user_quiescent_period], [ms(3200), ms(1400)]);

        let gossip = &node.gossip;
        let keys: Vec<_> = gossip.keys.iter().map(|key| key.as_bytes()).collect();
        assert_eq!(keys, [b"0123456789abcdef"]);
        assert_eq!([gossip.probe_interval, gossip.probe_timeout], [ms(1100), ms(410)]);
        assert_eq!([gossip.indirect_checks, gossip.observers, gossip.gossip_nodes], [5, 7, 12]);
        assert_eq!(texts(&gossip.stream_ping_exempt), ["db-1", "db-2"]);
        assert_eq!([gossip.suspicion_mult, gossip.suspicion_max_timeout_mult], [9, 10]);
        assert_eq!([gossip.awareness_max_multiplier, gossip.retransmit_mult], [11, 13]);
        assert_eq!([gossip.gossip_interval, gossip.gossip_pause], [ms(210), ms(4)]);
        assert_eq!(gossip.gossip_to_the_dead, seconds(31));
        assert_eq!(gossip.push_pull_interval, seconds(32));
        assert_eq!(gossip.dead_node_reclaim, seconds(33));
        assert_eq!(gossip.stream_timeout, seconds(11));
        assert_eq!(gossip.packet_size, 1300);
        assert_eq!(texts(&gossip.algorithms), ["lzw"]);
        assert_eq!(texts(&gossip.checksums), ["crc32"]);
        assert_eq!(gossip.label, b"east");
        assert_eq!(texts(&gossip.allowed_networks), ["127.0.0.0/8", "192.0.2.0/24"]);
        assert!(gossip.disable_stream_pings && gossip.require_node_names);
        assert!(!gossip.buddy && !gossip.compression);
        assert!(!gossip.verify_incoming && !gossip.verify_outgoing);

        let limits = &gossip.limits;
        assert_eq!([limits.max_members, limits.max_streams, limits.max_relays], [5000, 300, 900]);
        assert_eq!([limits.max_stream_bytes, limits.max_inflated_packet], [70_000_000, 2_000_000]);
    }
}
