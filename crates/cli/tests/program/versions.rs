//! Where the version of a running agent is shown.

use serde_json::{Value, json};

use crate::harness::host::form_cluster;
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;
use crate::service_discovery::run;

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[test]
fn only_detailed_json_gives_scripts_the_versions_of_members() {
    let (a, b) = (InProcess::start("a", json!({})), InProcess::start("b", json!({})));
    form_cluster(&[&a, &b]);
    let version_of_b = |arguments: &str| {
        let document: Value = serde_json::from_str(&run(&a, "members", arguments).1).expect("JSON");
        document["members"][1].get("version").cloned()
    };

    until("the version", || (version_of_b("-detailed -format=json") == Some(json!(VERSION))).then_some(()));
    assert_eq!(version_of_b("-format=json"), None);

    let (_, text) = run(&a, "members", "-detailed");
    assert!(text.split_whitespace().all(|word| word != VERSION), "{text}");
}

#[test]
fn info_has_the_version_of_the_running_agent() {
    let agent = InProcess::start("a", json!({}));
    let info: Value = serde_json::from_str(&run(&agent, "info", "-format=json").1).expect("JSON");

    let version = info["runtime"]["version"].as_str().expect("a text");
    assert!(version.starts_with("rust-") && version.ends_with(&format!(", Serfdom {VERSION}")), "{version}");
}
