//! The results of `serf simulate`.

use std::process::Command;

use serde_json::Value;

use crate::agents::Program;

fn traffic_at_rest(latency: &str) -> Value {
    let mut command = Command::new(Program::Ours.path());
    command.args(["simulate", "-nodes=30", "-jitter=5ms", "-runs=1", "-format=json", "-latency", latency]);

    let output = command.output().expect("it runs");
    serde_json::from_slice::<Value>(&output.stdout).expect("JSON")["rest"].take()
}

#[test]
fn slow_link_has_the_same_push_pull_and_no_less_traffic() {
    let (near, far) = (traffic_at_rest("10ms"), traffic_at_rest("100ms"));

    let ratio =
        |field: &str| far[field].as_f64().expect("a number") / near[field].as_f64().expect("a number");

    assert!((0.9..1.1).contains(&ratio("push_pull_bytes")), "{near} {far}");
    assert!(ratio("bytes_per_second") > 0.9, "{near} {far}");
}
