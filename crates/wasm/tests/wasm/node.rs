//! Runs the WebAssembly module in Node.js and compares its digests with those of the native simulator for the
//! same seeds. `build.sh` builds the module and runs its own tests first. Without the target or Node.js, the
//! test reports a skip.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use serfdom_proto::swim::Config;
use serfdom_sim::{Latency, Link, Scenario, Sim, run_scenario};
use serfdom_testing::skip;

/// Exit code of `build.sh` if a required tool is missing.
const LACKING: i32 = 3;

#[test]
#[ignore = "it builds the module, which takes minutes; `.ci/wasm` runs it"]
fn module_under_node_has_the_digests_of_the_native_simulator() {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    // Use a directory next to the native build, so that both stay cached.
    let out = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).with_file_name("wasm");
    let mut build = Command::new("bash");
    build.arg(here.join("build.sh")).env("SERF_WASM_DIR", &out).env("CARGO", env!("CARGO"));
    // These flags are meant for the native target.
    build.env_remove("RUSTFLAGS").env_remove("CARGO_ENCODED_RUSTFLAGS");
    let built = done(build, "");
    if built.status.code() == Some(LACKING) {
        return skip(&String::from_utf8_lossy(&built.stderr));
    }
    assert!(built.status.success(), "build.sh: {}{}", text(&built.stdout), text(&built.stderr));

    let clusters: Vec<Value> =
        [(5, 1, "lan"), (40, 2, "lan"), (25, 3, "wan"), (16, u64::MAX, "fast"), (12, 4, "local")]
            .into_iter()
            .map(|(nodes, seed, profile)| {
                json!({
                    "nodes": nodes, "seed": seed.to_string(), "profile": profile, "formed": seed % 2 == 0,
                    "latency": 1.25, "jitter": 7.5, "loss": 0.03,
                })
            })
            .collect();
    let scenarios: Vec<Value> = (1..=12).map(|seed| json!({"seed": seed, "nodes": 9})).collect();
    let native: Vec<String> = clusters.iter().map(cluster).chain(scenarios.iter().map(scenario)).collect();

    let mut node = Command::new("node");
    node.arg(here.join("js/digests.js")).arg(out.join("site/serf.wasm"));
    let digests = done(node, &json!({"clusters": clusters, "scenarios": scenarios}).to_string());
    assert!(digests.status.success(), "node: {}", text(&digests.stderr));
    let wasm: Vec<String> = text(&digests.stdout).lines().map(str::to_owned).collect();
    for (native, wasm) in native.iter().zip(&wasm) {
        println!("native {native}, WebAssembly {wasm}");
    }
    assert_eq!(native, wasm);
}

/// Does the same as `digests.js`, directly on the simulator.
fn cluster(options: &Value) -> String {
    let nodes = options["nodes"].as_u64().unwrap() as usize;
    let profile = match options["profile"].as_str().unwrap() {
        "wan" => Config::wan,
        "fast" => Config::fast,
        "local" => Config::local,
        _ => Config::lan,
    };
    let mut sim = Sim::new(options["seed"].as_str().unwrap().parse().unwrap());
    sim.network.link = Link {
        latency: Latency::Fixed(Duration::from_micros(1250)),
        jitter: Duration::from_micros(7500),
        ..Link::lossy(0.03)
    };
    for at in 0..nodes {
        sim.add(Sim::profiled(at, profile)).unwrap();
    }
    if options["formed"] == true {
        sim.introduce_all();
    } else {
        (1..nodes).for_each(|at| {
            sim.join(at, 0);
        });
    }
    sim.run(Duration::from_secs(10));
    let (name, payload) = ("deploy".into(), b"v1".to_vec());
    sim.command(1, |id| serfdom_proto::serf::Command::UserEvent { id, name, payload, coalesce: false });
    sim.network.partitions = (0..nodes).map(|at| (at, (at * 2 / nodes) as u32)).collect();
    sim.run(Duration::from_secs(40));
    sim.network.heal();
    sim.kill(2);
    sim.run(Duration::from_secs(60));
    format!("{:016x}", sim.digest())
}

fn scenario(options: &Value) -> String {
    let scenario = Scenario::draw(options["seed"].as_u64().unwrap(), 9);
    format!("{:016x}", run_scenario(&scenario, None).expect("no rule is broken").digest)
}

fn done(mut command: Command, input: &str) -> Output {
    let command = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap_or_else(|reason| panic!("{command:?}: {reason}"));
    // The input is short enough for the pipe buffer. A process that does not read it may close the pipe.
    let _ = child.stdin.take().expect("it is piped").write_all(input.as_bytes());
    child.wait_with_output().expect("it ends")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
