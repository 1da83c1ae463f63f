//! `serf render` reads and follows only what its template uses.

use std::fs;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use super::failures::serf;
use crate::agents::Program;
use crate::harness::host::Host;
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;
use crate::service_discovery::KillOnDrop;

const ADMIN: &str = "the-secret-of-rpc-auth";

fn as_admin(agent: &Host, arguments: &[&str]) -> String {
    let output = serf(agent, arguments).env("SERF_RPC_AUTH", ADMIN).output().expect("the program starts");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("UTF-8")
}

fn follow(agent: &Host, secret: &str, wait: &str) -> KillOnDrop {
    let mut render = serf(agent, &["render", "in", "-to=out", "-wait-max=1h", wait]);
    KillOnDrop(render.env("SERF_RPC_AUTH", secret).stdout(Stdio::null()).spawn().expect("the program starts"))
}

fn has_text(agent: &Host, wanted: &str) -> Option<()> {
    fs::read_to_string(agent.path("out")).ok().filter(|text| text == wanted).map(drop)
}

#[test]
fn token_needs_only_the_keys_that_the_template_reads() {
    let arguments = ["token", "app", "-format=json", "-read-value=app/*", "-read-value=colour"];
    let output = Command::new(Program::Ours.path()).args(arguments).output().expect("the program starts");
    let token: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let secret = token["secret"].as_str().expect("a secret");

    let agent = InProcess::start("node", json!({"rpc_auth": ADMIN, "tokens": [token["entry"]]}));
    agent.write("in", "{{ kv('app/' ~ kv('colour'), default='none') }} {{ kv_list('app/') | length }}");
    let _render = follow(&agent, secret, "-wait=1ms");
    for (key, value, wanted) in [
        ("colour", "blue", "none 0"),
        ("app/blue", "a", "a 1"),
        ("app/green", "b", "a 2"),
        ("colour", "green", "b 2"),
    ] {
        as_admin(&agent, &["kv", "put", key, value]);
        until(wanted, || has_text(&agent, wanted));
    }

    agent.write("other", "{{ kv('db/password', default='') }}");
    let refused =
        serf(&agent, &["render", "other"]).env("SERF_RPC_AUTH", secret).output().expect("it starts");
    let error = String::from_utf8_lossy(&refused.stderr);
    assert!(
        !refused.status.success() && error.contains("lacks the right 'read_value' for 'db/password'"),
        "{error}"
    );
}

#[test]
fn other_services_and_keys_do_not_delay_an_update() {
    let services = json!([{"name": "web", "port": 80}, {"name": "noisy", "port": 81}]);
    let agent = InProcess::start("node", json!({"rpc_auth": ADMIN, "services": services}));
    agent.write("in", "{{ services('web') | length }}{{ kv('suffix', default='') }}");
    let _render = follow(&agent, ADMIN, "-wait=2s");
    until("the first update", || has_text(&agent, "1"));

    as_admin(&agent, &["drain", "-service=web", "on"]);
    let mut count = 0;
    until("the drained instance has left", || {
        count += 1;
        as_admin(&agent, &["services", "weight", "noisy", &count.to_string()]);
        as_admin(&agent, &["kv", "put", "other", &count.to_string()]);
        has_text(&agent, "0")
    });
}

#[test]
fn answer_of_several_pages_is_complete() {
    let services =
        Vec::from_iter((1..=2100).map(|port| json!({"name": "web", "id": format!("w{port}"), "port": port})));
    let agent = InProcess::start("node", json!({"rpc_auth": ADMIN, "services": services}));
    agent.write("in", "{{ services('web') | map(attribute='port') | sum }}");

    assert_eq!(as_admin(&agent, &["render", "in"]), (1..=2100).sum::<u32>().to_string());
}
