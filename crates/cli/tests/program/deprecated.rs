//! Flags and keys of `serf simulate` that are deprecated keep working.

use std::process::{Command, Output};

use serde_json::Value;
use serfdom_testing::Directory;

use crate::agents::Program;

fn simulate(flag: &str) -> Output {
    let arguments = ["simulate", "-nodes=8", "-runs=2", "-rest=1s", "-format=json", flag];
    Command::new(Program::Ours.path()).args(arguments).output().expect("the program starts")
}

#[test]
fn simulation_writes_its_plot() {
    let directory = Directory::new();
    let output = simulate(&format!("-svg={}", directory.path().join("plot.svg").display()));
    assert!(output.status.success() && output.stdout == simulate("-svg=").stdout, "{output:?}");

    let plot = std::fs::read_to_string(directory.path().join("plot.svg")).expect("a plot");
    assert!(plot.starts_with("<svg ") && plot.ends_with("</svg>\n") && plot.contains("8 nodes, profile lan"));
    let ends: Vec<f64> = plot.split("<polyline points=\"").skip(1).map(last_x).collect();
    assert!(ends.len() == 3 && ends.is_sorted_by(|a, b| a < b), "event, out of rotation, failure: {plot}");

    let output = simulate(&format!("-svg={}", directory.path().join("absent/plot.svg").display()));
    assert_eq!(output.status.code(), Some(1));
    assert!(
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).contains("Error writing -svg=")
    );
}

/// The position of the last point, in a text that begins with the points of a curve.
fn last_x(curve: &str) -> f64 {
    let last = curve.split('"').next().and_then(|points| points.rsplit([' ', ',']).nth(1));
    last.and_then(|x| x.parse().ok()).expect("a point")
}

#[test]
fn simulation_document_has_the_deprecated_keys() {
    let document: Value = serde_json::from_slice(&simulate("-seed=1").stdout).expect("a document");
    let value = |pointer: &str| document.pointer(pointer).and_then(Value::as_f64).expect(pointer);
    for (deprecated, current) in [
        ("/crash/most/least", "/crash/p99/min"),
        ("/event/all/most", "/event/all/max"),
        ("/rest/probe_bytes_per_second", "/rest/bytes_per_second"),
        ("/rest/state_exchange_bytes", "/rest/push_pull_bytes"),
        ("/rest/state_exchange_interval_seconds", "/rest/push_pull_interval_seconds"),
        ("/rest/told_failed", "/rest/false_failure_reports"),
        ("/rest/members_told_failed", "/rest/members_reported_failed"),
    ] {
        assert_eq!(value(deprecated), value(current), "{deprecated}");
    }

    let bytes = value("/rest/state_bytes_per_second") * value("/rest/push_pull_interval_seconds");
    assert_eq!(bytes.round(), value("/rest/push_pull_bytes").round());
}
