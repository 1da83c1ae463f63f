//! Invitations and roles: `serf trust`, `serf invite`, `serf revoke`, and the settings `identity` and `trust_audit`.

mod audit;
mod bad_input;
mod discovery;
mod embedded;
mod guards;
mod invitations;
mod key_exchange;
mod passing_states;
mod recovery;
mod revocation;
mod roles;

use std::process::{Command, Output, Stdio};

use serde_json::{Value, json};

use crate::agents::{Agent, Program};
use crate::harness::host::Host;
use crate::harness::wait::until;

/// The flags of the role `web`.
const WEB: &str = "-service=web -tag=role=web -value=status/web/* -event=hello -query=hello";

/// The flags with which a [`machine`] starts.
const FILES: [&str; 3] = ["-config-file=invitation.json", "-config-file=config.json", "-data-dir=data"];

/// Runs a command in the directory of an agent, where `serf trust init` writes the admin key.
fn run(agent: &Host, line: &str) -> Output {
    Command::new(Program::Ours.path())
        .args(line.split(' '))
        .env("SERF_RPC_ADDR", &agent.rpc)
        .env_remove("SERF_ADMIN_KEY_FILE")
        .current_dir(agent.directory.path())
        .stdin(Stdio::null())
        .output()
        .expect("the program starts")
}

/// Both streams of a command.
fn printed(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Runs a command that must succeed. Returns its standard output.
#[track_caller]
fn succeed(agent: &Host, line: &str) -> String {
    let output = run(agent, line);
    assert!(output.status.success(), "{line}: {}", printed(&output));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Runs a command that must exit with 1 and print `reason`. Returns all that it has printed.
#[track_caller]
fn assert_fails(agent: &Host, line: &str, reason: &str) -> String {
    let output = run(agent, line);
    let text = printed(&output);

    assert_eq!(output.status.code(), Some(1), "{line}: {text}");
    assert!(text.contains(reason), "{line}: {text}");
    text
}

#[track_caller]
fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// A text in a document.
#[track_caller]
fn field(document: &Value, key: &str) -> String {
    document[key].as_str().unwrap_or_else(|| panic!("no {key}: {document}")).to_owned()
}

/// An agent that has not started, with an invitation and further settings.
fn machine(name: &str, invitation: &str, settings: Value) -> Agent {
    let agent = Agent::new(Program::Ours, name, &FILES);
    agent.write("invitation.json", invitation);
    agent.write("config.json", &settings.to_string());
    agent
}

/// The machine `ops` of a new cluster, with the admin key. Its agent has not started.
fn first_machine(settings: Value) -> Agent {
    let ops = machine("ops", "", settings);
    ops.write("invitation.json", &succeed(&ops, "trust init -new ops"));
    ops
}

/// Starts `ops`, and defines the role `web`.
fn new_cluster(settings: Value) -> Agent {
    let mut ops = first_machine(settings);
    ops.start(&[]);
    succeed(&ops, &format!("trust role web {WEB}"));
    ops
}

fn invite(ops: &Host, names: &str) -> String {
    succeed(ops, &format!("invite {names} -role=web"))
}

/// Starts an agent, and waits until it and `ops` have verified each other.
fn start_member(ops: &Host, mut agent: Agent) -> Agent {
    agent.start(&[]);
    wait_verified(ops, &agent.name);
    wait_verified(&agent, &ops.name);
    agent
}

/// Invites and starts a member with the role `web`.
fn web_member(ops: &Host, name: &str, settings: Value) -> Agent {
    start_member(ops, machine(name, &invite(ops, name), settings))
}

/// Starts an agent that has the gossip key of `ops`, but no invitation.
fn stranger(ops: &Host, name: &str, mut settings: Value) -> Agent {
    settings["encrypt_key"] = json!(keyring(ops)[0]);
    settings["keyring_file"] = json!("data/keyring");
    settings["keyring_create"] = json!(true);

    let mut agent = machine(name, "{}", settings);
    agent.start(&[]);
    agent.join(ops);
    ops.wait_status(name, "alive");
    agent
}

fn keyring(agent: &Host) -> Vec<String> {
    serde_json::from_str(&agent.read("data/keyring")).expect("a list of keys")
}

fn trust_list(agent: &Host) -> Value {
    parse(&succeed(agent, "trust list -format=json"))
}

fn invitations(agent: &Host) -> Vec<Value> {
    trust_list(agent)["invitations"].as_array().expect("a list").clone()
}

/// The entry of `serf trust list` for a name or a group.
fn invitation(agent: &Host, names: &str) -> Value {
    invitations(agent).into_iter().find(|it| it["names"] == names).expect("an invitation")
}

fn wait_verified(agent: &Host, name: &str) {
    let member = json!({"name": name, "status": "alive"});
    let has_member = |it: &Value| it["members"].as_array().expect("a list").contains(&member);
    until(&format!("{} verifies {name}", agent.name), || invitations(agent).into_iter().find(has_member));
}

/// Waits until a command prints `text`, with any exit code.
fn wait_printed(agent: &Host, line: &str, text: &str) {
    let what = format!("`serf {line}` prints {text:?} on {}", agent.name);
    until(&what, || printed(&run(agent, line)).contains(text).then_some(()));
}

fn wait_value(agent: &Host, key: &str, value: &str) {
    let what = format!("{key} is {value} on {}", agent.name);
    until(&what, || (run(agent, &format!("kv get {key}")).stdout == value.as_bytes()).then_some(()));
}

/// Waits until the handlers have written this many lines to the file `handled`. Returns all lines, sorted.
fn handled(agent: &Host, count: usize) -> Vec<String> {
    until(&format!("{count} handlers have run on {}", agent.name), || {
        let mut lines: Vec<String> = agent.read("handled").lines().map(str::to_owned).collect();
        lines.sort();
        (lines.len() >= count).then_some(lines)
    })
}

/// A handler that records the kind, the name and the sender of each user event and query.
const RECORDER: &str =
    "user,query=echo $SERF_EVENT $SERF_USER_EVENT $SERF_QUERY_NAME $SERF_SENDER >> handled";
