//! The results of `serf simulate`.

use std::process::Command;

use serde_json::Value;

use crate::agents::Program;

fn simulate(flags: &[&str]) -> Value {
    let mut command = Command::new(Program::Ours.path());
    command.args(["simulate", "-runs=1", "-format=json"]).args(flags);

    let output = command.output().expect("it runs");
    serde_json::from_slice(&output.stdout).expect("JSON")
}

fn number(result: &Value, pointer: &str) -> f64 {
    result.pointer(pointer).and_then(Value::as_f64).expect(pointer)
}

fn traffic_at_rest(latency: &str) -> Value {
    simulate(&["-nodes=30", "-jitter=5ms", "-latency", latency])["rest"].take()
}

#[test]
fn dead_machine_is_out_of_rotation_long_before_it_has_failed() {
    for cluster in ["-nodes=30", "-sites=20,10"] {
        let result = simulate(&[cluster, "-rest=5s"]);

        assert!(number(&result, "/out_of_rotation/first/min") > 0.2, "{result}");
        assert!(number(&result, "/out_of_rotation/all/max") < 2.0, "{result}");
        assert!(number(&result, "/crash/first/min") > 4.0, "{result}");
        assert_eq!(number(&result, "/rest/false_outages"), 0.0, "{result}");
    }
}

#[test]
fn peer_of_two_nodes_stays_in_rotation_until_it_has_failed() {
    let result = simulate(&["-nodes=2", "-rest=5s"]);

    assert!(number(&result, "/crash/all/max") > 4.0, "{result}");
    assert_eq!(result["out_of_rotation"]["all"]["max"], result["crash"]["all"]["max"]);
}

#[test]
fn false_outages_are_counted_on_a_very_lossy_network() {
    let result = simulate(&["-nodes=10", "-loss=60%", "-rest=2m"]);

    assert!(number(&result, "/rest/false_outages") > 0.0, "{result}");
    assert!((0.001..1200.0).contains(&number(&result, "/rest/false_outage_seconds")), "{result}");
}

#[test]
fn slow_link_has_the_same_push_pull_and_no_less_traffic() {
    let (near, far) = (traffic_at_rest("10ms"), traffic_at_rest("100ms"));

    let ratio =
        |field: &str| far[field].as_f64().expect("a number") / near[field].as_f64().expect("a number");

    assert!((0.9..1.1).contains(&ratio("push_pull_bytes")), "{near} {far}");
    assert!(ratio("bytes_per_second") > 0.9, "{near} {far}");
}
