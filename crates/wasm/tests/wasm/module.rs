//! The module API, tested natively: it matches the simulator, and no request can crash it.

use std::time::Duration;

use proptest::prelude::*;
use serde_json::{Value, json};
use serfdom_proto::serf::{Command, Status};
use serfdom_sim::{Link, Scenario, Sim, run_scenario};
use serfdom_wasm::Module;

fn call(module: &mut Module, request: Value) -> Value {
    module.call(request.to_string().as_bytes()).unwrap_or_else(|reason| panic!("{request}: {reason}"))
}

fn rejection(module: &mut Module, request: Value) -> String {
    module.call(request.to_string().as_bytes()).expect_err(&request.to_string()).to_string()
}

fn created(options: Value) -> Module {
    let mut module = Module::default();
    call(&mut module, create(options));
    module
}

/// A request to create a cluster with these options, and defaults for the others.
fn create(options: Value) -> Value {
    let mut request =
        json!({"do": "create", "nodes": 10, "seed": 1, "profile": "lan", "formed": true, "link": {}});
    request.as_object_mut().unwrap().extend(options.as_object().unwrap().clone());
    request
}

/// Takes all events and returns those of one kind.
fn take_events(module: &mut Module, event: &str) -> Vec<Value> {
    let all = call(module, json!({"do": "events"}));
    all.as_array().unwrap().iter().filter(|item| item["event"] == event).cloned().collect()
}

#[test]
fn module_matches_simulator() {
    let mut module = created(json!({"nodes": 12, "seed": 42, "link": {"loss": 0.1}, "formed": false}));
    call(&mut module, json!({"do": "step", "ms": 10_000}));
    call(&mut module, json!({"do": "event", "node": 3, "name": "deploy", "payload": "v1"}));
    call(&mut module, json!({"do": "partition", "parts": 2}));
    call(&mut module, json!({"do": "step", "ms": 30_000.5}));
    call(&mut module, json!({"do": "heal"}));
    call(&mut module, json!({"do": "crash", "node": 7}));
    call(&mut module, json!({"do": "step", "ms": 30_000}));

    let mut sim = Sim::new(42);
    sim.network.link = Link::lossy(0.1);
    (0..12).for_each(|at| assert_eq!(sim.add(Sim::lan(at)), Ok(at)));
    (1..12).for_each(|at| {
        sim.join(at, 0);
    });
    sim.run(Duration::from_secs(10));
    let (name, payload) = ("deploy".into(), b"v1".to_vec());
    sim.command(3, |id| Command::UserEvent { id, name, payload, coalesce: false });
    sim.network.partitions = (6..12).map(|at| (at, 1)).collect();
    sim.run(Duration::from_micros(30_000_500));
    sim.network.heal();
    sim.kill(7);
    sim.run(Duration::from_secs(30));

    assert_eq!(call(&mut module, json!({"do": "digest"})), format!("{:016x}", sim.digest()));
    assert_eq!(sim.status(0, 7), Status::Failed);
    let members = call(&mut module, json!({"do": "members", "of": 0}));
    assert_eq!(members[7], json!({"node": 7, "name": "n0007", "addr": "10.0.0.8:7946", "status": "failed"}));
}

#[test]
fn scenario_matches_simulator() {
    let played = run_scenario(&Scenario::draw(5, 7), None).unwrap();
    let scenario = call(&mut Module::default(), json!({"do": "scenario", "seed": "5", "nodes": 7}));
    assert_eq!(scenario["digest"], format!("{:016x}", played.digest));
    assert_eq!(scenario["steps"], played.steps);
}

#[test]
fn crashed_node_is_failed_until_restart() {
    let mut module = created(json!({"nodes": 8, "profile": "fast"}));
    call(&mut module, json!({"do": "crash", "node": 2}));
    call(&mut module, json!({"do": "step", "ms": 20_000}));
    let failed = take_events(&mut module, "member-failed");
    assert_eq!(failed.len(), 7);
    assert!(failed.iter().all(|item| item["members"] == json!([2]) && item["node"] != 2));
    let nodes = call(&mut module, json!({"do": "nodes"}));
    assert_eq!(
        nodes[2],
        json!({"state": "down", "knows": 0, "alive": 0, "suspect": 0, "leaving": 0, "failed": 7, "left": 0})
    );
    assert_eq!((&nodes[3]["knows"], &nodes[3]["alive"]), (&json!(7), &json!(6)));
    assert_eq!(rejection(&mut module, json!({"do": "members", "of": 2})), "node 2 is down: restart it first");
    call(&mut module, json!({"do": "restart", "node": 2}));
    call(&mut module, json!({"do": "step", "ms": 20_000}));
    let events = call(&mut module, json!({"do": "events"}));
    let joined = events.as_array().unwrap().iter().find(|item| item["event"] == "joined").unwrap();
    assert_eq!(
        (&joined["node"], &joined["contacted"], &joined["failed"]),
        (&json!(2), &json!(3), &json!([]))
    );
    let nodes = call(&mut module, json!({"do": "nodes"}));
    assert!(nodes.as_array().unwrap().iter().all(|node| node["knows"] == 8 && node["alive"] == 7));
}

#[test]
fn process_ends_after_leave() {
    let mut module = created(json!({"nodes": 5}));
    call(&mut module, json!({"do": "leave", "node": 4}));
    call(&mut module, json!({"do": "leave", "node": 4}));
    call(&mut module, json!({"do": "step", "ms": 30_000}));
    assert_eq!(take_events(&mut module, "left").len(), 1);
    let nodes = call(&mut module, json!({"do": "nodes"}));
    assert_eq!((&nodes[4]["state"], &nodes[4]["left"]), (&json!("down"), &json!(4)));
    // A node without peers leaves at once.
    let mut module = created(json!({"nodes": 1}));
    call(&mut module, json!({"do": "leave", "node": 0}));
    call(&mut module, json!({"do": "step", "ms": 30_000}));
    assert_eq!(take_events(&mut module, "left").len(), 1);
    assert_eq!(call(&mut module, json!({"do": "stats"}))["up"], 0);
}

#[test]
fn events_and_queries_reach_all_nodes() {
    let mut module = created(json!({"nodes": 20, "link": {"loss": 0.02}}));
    call(&mut module, json!({"do": "event", "node": 1, "name": "deploy", "payload": "v2"}));
    let query = call(&mut module, json!({"do": "query", "node": 5, "name": "who", "payload": ""}));
    call(&mut module, json!({"do": "step", "ms": 10_000}));
    let events = call(&mut module, json!({"do": "events"}));
    let of = |event: &str| -> Vec<&Value> {
        events.as_array().unwrap().iter().filter(|item| item["event"] == event).collect()
    };
    assert_eq!(of("user").len(), 20);
    assert!(of("user").iter().all(|item| item["name"] == "deploy" && item["payload"] == "v2"));
    assert_eq!(of("query").len(), 20);
    assert!(of("query").iter().all(|item| item["source"] == 5));
    // Each response is sent only once, straight to the querying node, so packet loss can drop some.
    assert!((15..=20).contains(&of("answer").len()), "{}", of("answer").len());
    assert!(of("answer").iter().all(|item| {
        item["query"] == query
            && item["payload"] == format!("n{:04}", item["from"].as_u64().unwrap())
            && item["node"] == 5
    }));
    assert_eq!(of("query-ended").len(), 1);
    let packets = call(&mut module, json!({"do": "packets"}));
    assert!((100..=2000).contains(&packets.as_array().unwrap().len()));
    assert_eq!(call(&mut module, json!({"do": "packets"})), json!([]));
}

#[test]
fn cut_blocks_one_or_both_directions() {
    let mut module = created(json!({"nodes": 2}));
    call(&mut module, json!({"do": "cut", "from": 0, "to": 1, "one_way": false}));
    call(&mut module, json!({"do": "step", "ms": 60_000}));
    assert_eq!(take_events(&mut module, "member-failed").len(), 2);
    call(&mut module, json!({"do": "heal"}));
    call(&mut module, json!({"do": "join", "node": 0, "to": 1}));
    call(&mut module, json!({"do": "step", "ms": 10_000}));
    assert_eq!(take_events(&mut module, "member-join").len(), 2);
    let before = call(&mut module, json!({"do": "stats"}));
    call(&mut module, json!({"do": "cut", "from": 0, "to": 1, "one_way": true}));
    call(&mut module, json!({"do": "packets"}));
    call(&mut module, json!({"do": "step", "ms": 3_000}));
    let packets = call(&mut module, json!({"do": "packets"}));
    assert!(!packets.as_array().unwrap().is_empty());
    assert!(packets.as_array().unwrap().iter().all(|packet| *packet == json!([1, 0])));
    assert!(call(&mut module, json!({"do": "stats"}))["lost"].as_u64() > before["lost"].as_u64());
    call(&mut module, json!({"do": "partition", "parts": [0, 7]}));
    call(&mut module, json!({"do": "link", "latency": 1, "loss": 1}));
    call(&mut module, json!({"do": "step", "ms": 3_000}));
    assert_eq!(call(&mut module, json!({"do": "packets"})), json!([]));
}

#[test]
fn full_event_buffer_drops_and_counts_oldest_events() {
    let mut module = created(json!({"nodes": 150}));
    call(&mut module, json!({"do": "partition", "parts": 2}));
    call(&mut module, json!({"do": "step", "ms": 120_000}));
    // Each of the 150 nodes reports 75 failed members.
    let dropped = call(&mut module, json!({"do": "stats"}))["events_dropped"].as_u64().unwrap();
    assert_eq!((dropped, take_events(&mut module, "member-failed").len()), (1_250, 10_000));
}

#[test]
fn invalid_request_is_rejected_without_effect() {
    let mut module = Module::default();
    assert_eq!(
        rejection(&mut module, json!({"do": "step", "ms": 1})),
        "there is no cluster: create one first"
    );
    call(&mut module, create(json!({"nodes": 3})));
    call(&mut module, json!({"do": "step", "ms": 1_000}));
    let digest = call(&mut module, json!({"do": "digest"}));
    for (request, reason) in [
        (create(json!({"nodes": 1_000_000_000})), "nodes must be 1 to 1000, not 1000000000"),
        (create(json!({"nodes": 0})), "nodes must be 1 to 1000, not 0"),
        (
            create(json!({"nodes": 2.5})),
            "invalid request: invalid type: floating point `2.5`, expected usize",
        ),
        (
            create(json!({"seed": -1})),
            "invalid request: seed must be a whole number from 0 to 18446744073709551615, not -1",
        ),
        (create(json!({"profile": "x"})), "profile must be lan, wan, local or fast"),
        (create(json!({"link": {"loss": 1.5}})), "loss must be 0 to 1, not 1.5"),
        (create(json!({"link": {"latency": -1}})), "latency must be 0 to 60000, not -1"),
        (
            create(json!({"colour": 1})),
            "invalid request: unknown field `colour`, expected one of `nodes`, `seed`, `profile`, `formed`, `link`",
        ),
        (json!({"do": "step"}), "invalid request: missing field `ms`"),
        (json!({"do": "step", "ms": 1e300}), &format!("ms must be 0 to 3600000, not 1{}", "0".repeat(300))),
        (json!({"do": "crash", "node": 3}), "node must be 0 to 2, not 3"),
        (json!({"do": "cut", "from": 0, "to": 3, "one_way": false}), "to must be 0 to 2, not 3"),
        (json!({"do": "partition", "parts": 4}), "parts must be 1 to 3, not 4"),
        (json!({"do": "partition", "parts": [1, 2]}), "the length of parts must be 3 to 3, not 2"),
        (
            json!({"do": "partition", "parts": "x"}),
            "invalid request: parts must be a whole number or a list of whole numbers",
        ),
        (json!({"do": "link", "loss": 2}), "loss must be 0 to 1, not 2"),
        (json!({"do": "scenario", "seed": 1, "nodes": 33}), "nodes must be 3 to 32, not 33"),
        (json!({"do": "heal", "all": 1}), "invalid request: unknown field `all`, there are no fields"),
    ] {
        assert_eq!(rejection(&mut module, request.clone()), reason, "{request}");
    }
    // Nested too deeply, a list, truncated, empty, and invalid UTF-8.
    for request in ["[".repeat(60_000).as_bytes(), b"[\"crash\",9]", b"{\"do\":", b"", b"\xff\xfe"] {
        assert!(module.call(request).unwrap_err().to_string().starts_with("invalid request: "));
    }
    assert_eq!(call(&mut module, json!({"do": "digest"})), digest);
    // Requests that the nodes reject.
    for (request, reason) in [
        (
            json!({"do": "event", "node": 0, "name": "x", "payload": "y".repeat(600)}),
            "user event exceeds configured limit of 512 bytes before encoding",
        ),
        (
            json!({"do": "query", "node": 0, "name": "q".repeat(2000), "payload": ""}),
            "query exceeds limit of 1024 bytes",
        ),
    ] {
        assert_eq!(rejection(&mut module, request.clone()), reason, "{request}");
    }
    assert_eq!(call(&mut module, json!({"do": "events"})), json!([]));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    /// Any request is carried out or rejected, and the cluster remains usable.
    #[test]
    fn arbitrary_requests_do_not_panic(requests in prop::collection::vec(request(), 1..20)) {
        let mut module = created(json!({"nodes": 4, "profile": "fast"}));
        for request in requests {
            let _ = module.call(&request);
        }
        let stats = call(&mut module, json!({"do": "stats"}));
        prop_assert_eq!(&stats["nodes"], 4);
    }
}

fn request() -> impl Strategy<Value = Vec<u8>> {
    let verb = prop::sample::select(vec![
        "step",
        "link",
        "cut",
        "partition",
        "heal",
        "crash",
        "restart",
        "join",
        "leave",
        "event",
        "query",
        "members",
        "nodes",
        "events",
        "packets",
        "digest",
        "stats",
    ]);
    let field = prop::sample::select(vec![
        "ms", "latency", "jitter", "loss", "from", "to", "one_way", "parts", "node", "name", "payload", "of",
    ]);
    let value = prop_oneof![
        4 => (0_u64..6).prop_map(Value::from),
        1 => any::<i64>().prop_map(Value::from),
        1 => (0.0..2000.0).prop_map(Value::from),
        1 => any::<bool>().prop_map(Value::from),
        1 => ".{0,8}".prop_map(Value::from),
        1 => Just(json!([0, 1, 0, 1])),
        1 => Just(Value::Null),
    ];
    let known = (verb, prop::collection::btree_map(field, value, 0..4)).prop_map(|(verb, fields)| {
        let mut request = json!({"do": verb});
        fields.into_iter().for_each(|(name, value)| request[name] = value);
        request.to_string().into_bytes()
    });
    prop_oneof![9 => known, 1 => prop::collection::vec(any::<u8>(), 0..40)]
}
