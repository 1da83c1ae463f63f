//! `serf services weight`. `tests/integration/guides/canary.py` counts the requests behind real proxies.

use std::process::Command;

use serde_json::{Value, json};

use crate::agents::Program;
use crate::drains::{reload, restart, started};
use crate::harness::consul::{column, put};
use crate::harness::dns::{ask, outcome, query};
use crate::harness::host::{Host, form_cluster};
use crate::harness::http::get;
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;
use crate::service_discovery::run;

fn blue_and_green() -> Value {
    json!({"services": [
        {"name": "web", "id": "blue", "port": 80, "tags": ["blue", "shop"], "weight": 3},
        {"name": "web", "id": "green", "port": 81, "tags": ["green", "shop"]},
    ]})
}

#[track_caller]
fn succeed(agent: &Host, command: &str, arguments: &str) -> String {
    let (is_success, text) = run(agent, command, arguments);
    assert!(is_success, "{arguments}: {text}");
    text
}

#[track_caller]
fn assert_fails(agent: &Host, arguments: &str, error: &str) {
    let (is_success, text) = run(agent, "services", arguments);
    assert!(!is_success && text.contains(error), "{arguments}: {text}");
}

/// Waits until the instances of `web` have these values in a field.
fn wait_field(agent: &Host, field: &str, wanted: &Value) {
    until(&format!("{field} is {wanted}"), || {
        let instances: Vec<Value> =
            serde_json::from_str(&run(agent, "services", "web -format=json").1).ok()?;
        let found: Value = instances.iter().map(|instance| instance[field].clone()).collect();
        (found == *wanted).then_some(())
    });
}

fn wait_weights(agent: &Host, weights: &[u16]) {
    wait_field(agent, "weight", &json!(weights));
}

#[test]
fn one_command_sets_the_weights_of_all_members_and_the_highest_first() {
    let (a, b) = (InProcess::start("a", blue_and_green()), InProcess::start("b", blue_and_green()));
    form_cluster(&[&a, &b]);
    wait_weights(&a, &[3, 1, 3, 1]);

    let text = succeed(&a, "services", "weight web green=0 BLUE=9");
    assert!(text.starts_with("The service 'blue' on 'a' has the weight 9\n"), "{text}");
    assert!(text.contains("will not survive a restart of the agent: set data_dir"), "{text}");
    wait_weights(&b, &[9, 0, 9, 0]);
    let table = succeed(&b, "services", "web");
    assert!(table.contains("drained  green,shop  its weight is 0"), "{table}");

    succeed(&a, "services", "weight web blue=0 green=reset");
    wait_weights(&b, &[0, 1, 0, 1]);

    let text = succeed(&a, "services", "weight -node=b blue reset -format=json");
    assert_eq!(
        serde_json::from_str::<Value>(&text).expect("JSON"),
        json!({"node": "b", "id": "blue", "weight": 3})
    );
    succeed(&b, "services", "weight -node=a web shop=65535");
    wait_weights(&a, &[65535, 65535, 3, 1]);
}

#[test]
fn weight_survives_a_reload_a_registration_and_a_crash_but_not_its_service() {
    let mut config = blue_and_green();
    config["data_dir"] = json!("data");
    let mut agent = started("a", &config);
    succeed(&agent, "services", "register -name=web -port=82");
    succeed(&agent, "services", "weight web 7");
    succeed(&agent, "services", "weight blue 0");

    config["services"][0]["weight"] = json!(5);
    reload(&agent, &config);
    agent.wait_log("service 'blue' keeps the weight 0");
    succeed(&agent, "services", "register -name=web -port=83 -weight=2");
    restart(&mut agent);
    wait_weights(&agent, &[0, 1, 7]);

    succeed(&agent, "services", "weight blue reset");
    succeed(&agent, "services", "deregister web");
    succeed(&agent, "services", "register -name=web -port=83 -weight=2");
    wait_weights(&agent, &[5, 1, 2]);
    assert!(agent.read("data/services.json").contains("\"format\": 1"));
}

#[cfg(unix)]
#[test]
fn weight_survives_a_restart_in_place_without_a_data_directory() {
    let agent = started("a", &blue_and_green());
    succeed(&agent, "services", "weight web blue=0 green=4");

    succeed(&agent, "restart", "-node=a");

    wait_weights(&agent, &[0, 4]);
}

#[test]
fn weight_0_and_a_drain_end_independently() {
    let agent = InProcess::start("a", blue_and_green());
    succeed(&agent, "services", "weight blue 0");
    let (_, findings) = run(&agent, "doctor", "-health -format=json");
    assert!(findings.contains("`serf services weight -node=a blue reset`"), "{findings}");

    succeed(&agent, "drain", "-service=blue on");

    let text = succeed(&agent, "drain", "-service=blue off");
    assert!(text.contains("`serf services weight blue reset`"), "{text}");
    wait_field(&agent, "available", &json!([false, true]));

    succeed(&agent, "drain", "-node=a -service=blue");
    succeed(&agent, "services", "weight blue 2");
    wait_weights(&agent, &[2, 1]);
    wait_field(&agent, "status", &json!(["drained", "passing"]));
    assert!(!run(&agent, "checks", "-format=json").1.contains("weight 0"));
}

#[test]
fn weight_0_leaves_dns_and_is_a_maintenance_for_consul() {
    let (agent, api) = InProcess::with_consul("a", json!({"dns_addr": ":0"}));
    for (id, address) in [("blue", "127.0.0.2"), ("green", "127.0.0.3")] {
        let weights = json!({"Passing": 10, "Warning": 5});
        put(
            &api,
            "service/register",
            &json!({"Name": "web", "ID": id, "Address": address, "Port": 80, "Weights": weights}),
        );
    }
    succeed(&agent, "services", "weight blue 2");
    succeed(&agent, "services", "weight green 0");

    // The types are A and SRV.
    for rtype in [1, 33] {
        let answers = || outcome(&ask(agent.dns(), &query("web.service.serf", rtype, &[])));
        until("one answer", || (answers() == (0, 1)).then_some(()));
    }
    let passing = || column(&get(&api, "/v1/health/service/web?passing"), "/Service/Weights");
    until("one instance", || (passing() == json!([{"Passing": 2, "Warning": 2}])).then_some(()));
    assert_eq!(get(&api, "/v1/agent/checks").json()["_service_maintenance:green"]["Notes"], "weight 0");
}

#[test]
fn last_available_instance_gets_weight_0_only_with_allow_outage() {
    let agent = InProcess::start("a", blue_and_green());
    succeed(&agent, "services", "register -name=other -port=82");
    assert_fails(&agent, "weight web blue=0 green=0", "would have no available instance");

    succeed(&agent, "drain", "-service=green on");
    wait_field(&agent, "available", &json!([true, false]));
    assert_fails(&agent, "weight web blue=0 green=1", "add -allow-outage");
    assert_fails(&agent, "weight blue 0", "add -allow-outage");
    wait_weights(&agent, &[3, 1]);

    succeed(&agent, "services", "weight web shop=0 -allow-outage");
    wait_weights(&agent, &[0, 0]);
}

#[test]
fn rejection_stops_the_lower_weights_but_a_failed_member_does_not() {
    let mut config = blue_and_green();
    config["disable_remote_maintenance"] = json!(true);
    let (a, mut b) = (InProcess::start("a", blue_and_green()), started("b", &config));
    form_cluster(&[&a, &b]);
    wait_weights(&a, &[3, 1, 3, 1]);

    assert_fails(&a, "weight web blue=9 green=0", "disable_remote_maintenance");
    wait_weights(&a, &[9, 1, 3, 1]);

    b.kill_after_probe_by(&a);
    a.wait_status("b", "failed");
    assert_fails(&a, "weight web blue=9 green=0", "the member 'b' has failed");
    wait_weights(&a, &[9, 0, 3, 1]);
}

#[test]
fn token_sets_only_the_weights_of_its_services_on_its_node() {
    let printed =
        Command::new(Program::Ours.path()).args(["token", "ci", "-service=web", "-format=json"]).output();
    let token: Value = serde_json::from_slice(&printed.expect("it runs").stdout).expect("JSON");
    let auth = format!("-rpc-auth={}", token["secret"].as_str().expect("a text"));

    let services = json!([{"name": "web", "port": 80}, {"name": "db", "port": 81}]);
    let agent = InProcess::start(
        "a",
        json!({"rpc_auth": "secret", "tokens": [token["entry"]], "services": services}),
    );

    succeed(&agent, "services", &format!("weight web 2 {auth}"));
    assert_fails(&agent, &format!("weight db 2 {auth}"), "Permission denied");
    assert_fails(&agent, &format!("weight web 2 -node=b {auth}"), "Permission denied");
}

#[test]
fn invalid_command_changes_no_weight() {
    let agent = InProcess::start("a", blue_and_green());
    for (arguments, error) in [
        ("weight", "no member has the service 'weight'"),
        ("weight blue", "serf services weight ID WEIGHT"),
        ("weight web blue=2 green", "serf services weight ID WEIGHT"),
        ("weight blue 65536", "\"65536\"; set a number from 0 to 65535"),
        ("weight web blue=9 green=10%", "cannot be mixed"),
        ("weight blue 10%", "a percentage needs a tag"),
        ("weight web green=101%", "from 0% to 100%"),
        ("weight web green=-1%", "from 0% to 100%"),
        ("weight web green=NaN%", "from 0% to 100%"),
        ("weight web green=0.1%", "so small a share"),
        ("weight web green=60% blue=50%", "add up to 110%"),
        ("weight web green=10% blue=80%", "the remaining 10%"),
        ("weight web green=10% green=20%", "has two of these tags"),
        ("weight blue 2 -node=a -node=c", "no weight was changed"),
        ("weight web 2", "has no service with the ID 'web'"),
        ("weight blue 2 -node=c", "there is no member 'c'"),
        ("weight web blue=9 gren=1", "no selected instance has the tag 'gren'"),
        ("weight web blue=9 shop=1", "the service 'blue' on 'a' has two of these tags"),
    ] {
        assert_fails(&agent, arguments, error);
    }
    wait_weights(&agent, &[3, 1]);

    succeed(&agent, "services", "register -name=weight -port=82");
    until("the service is listed", || run(&agent, "services", "weight").1.contains(":82").then_some(()));
}

/// Instances of `web` with these tags and weights. Each ID is the tag and a position, such as `blue-0`.
fn pool(instances: &[(&str, u16)]) -> Value {
    let service = |(at, (tag, weight)): (usize, &(&str, u16))| json!({"name": "web", "id": format!("{tag}-{at}"), "port": 80 + at, "tags": [tag], "weight": weight});
    json!({"services": Value::from_iter(instances.iter().enumerate().map(service))})
}

#[test]
fn percentage_sets_the_weights_and_prints_the_shares() {
    let agent = InProcess::start("a", pool(&[("blue", 1), ("blue", 1), ("blue", 2), ("green", 1)]));
    for (arguments, weights, share) in [
        ("green=10% -dry-run", [1, 1, 2, 1], "green 10% (1 of 1 available), others 90% (3 of 3 available)"),
        ("green=10%", [9, 9, 18, 4], "green 10% "),
        ("green=50%", [1, 1, 2, 4], "green 50% "),
        ("green=2.5% blue=97.5%", [13, 13, 13, 1], "green 2.5% "),
        ("green=100%", [0, 0, 0, 1], "green 100% "),
        ("green=0%", [1, 1, 1, 0], "green 0% "),
        ("green=256 blue=256", [256; 4], "green 25% "),
        ("green=10%", [768, 768, 768, 256], "green 10% "),
    ] {
        let text = succeed(&agent, "services", &format!("weight web {arguments}"));
        assert!(text.contains(&format!("Shares: {share}")), "{arguments}: {text}");
        wait_weights(&agent, &weights);
    }
}

#[test]
fn percentage_counts_only_the_instances_that_take_traffic() {
    let agent =
        InProcess::start("a", pool(&[("blue", 1), ("blue", 1), ("green", 1), ("green", 1), ("red", 1)]));
    for id in ["blue-1", "green-3"] {
        succeed(&agent, "drain", &format!("-service={id} on"));
    }
    succeed(&agent, "services", "weight web green=0 red=0");

    let text = succeed(&agent, "services", "weight web green=10%");
    assert!(text.contains("green 10% (1 of 2 available), others 90% (1 of 3 available)"), "{text}");
    wait_weights(&agent, &[9, 9, 1, 1, 0]);

    succeed(&agent, "services", "weight web green=100%");
    assert_fails(&agent, "weight web green=0%", "add TAG=100%");

    succeed(&agent, "services", "weight web blue=90% green=10%");
    succeed(&agent, "drain", "-service=green-2 on");
    wait_field(&agent, "available", &json!([true, false, false, false, false]));
    assert_fails(&agent, "weight web green=100%", "no instance with the tag 'green' is available");
    wait_weights(&agent, &[9, 9, 1, 1, 0]);
}

#[test]
fn percentage_is_for_the_cluster_or_for_whole_sites() {
    let [a, b, c] =
        [("a", "ams", "blue"), ("b", "ams", "green"), ("c", "fra", "blue")].map(|(name, site, tag)| {
            let mut config = pool(&[(tag, 1)]);
            config["site"] = json!(site);
            InProcess::start(name, config)
        });
    form_cluster(&[&a, &b, &c]);
    wait_weights(&a, &[1, 1, 1]);
    assert_fails(&a, "weight web green=10% -node=b -node=c", "on 'a' is not selected");

    let text = succeed(&a, "services", "weight web green=20%");
    for line in ["Shares: green 20% ", "Shares in ams: green 33.33% ", "Shares in fra: green 0% "] {
        assert!(text.contains(line), "{text}");
    }

    succeed(&a, "services", "weight web green=10% -where site=ams");
    wait_weights(&a, &[9, 1, 2]);
}

#[test]
fn percentage_leaves_out_an_instance_that_was_set_to_0() {
    let agent = InProcess::start("a", pool(&[("blue", 1), ("blue", 1), ("green", 1)]));
    succeed(&agent, "services", "weight blue-1 0");
    succeed(&agent, "services", "weight web blue=90% green=10%");
    wait_weights(&agent, &[9, 0, 1]);
}
