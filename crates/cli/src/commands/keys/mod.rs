//! `serf keys`: lists and changes the encryption keys of the cluster.

pub(super) mod rotate;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use serfdom_client::message::{KeyResponse, Status};
use serfdom_client::{Client, Error, Text};

use crate::command::{Command, Failure, Result, exit_code, failed};
use crate::commands::info;
use crate::connect::{block_on, connect, connect_to_read};
use crate::flags::{Flag, Flags};
use crate::output::{FORMAT, Output, error_line, escape_control, first_of, protect_secret_output, warn};
use crate::preview::{DRY_RUN, Preview};
use crate::selector::other_member_in_arguments;
use crate::table::{Cell, Style, table};

pub(crate) const COMMAND: Command = Command {
    name: "keys",
    synopsis: "Manipulate the internal encryption keyring used by Serf",
    usage: "[options]...",
    about: "Show or change the encryption keys of all agents of a cluster. Agents decrypt with any of their keys and \
        encrypt with the primary key.\n\
        -rotate replaces the key: it generates one, installs it, makes it the primary key, and removes all others. It \
        changes nothing if a member does not respond, has no keyring file, or has failed and could not fetch the key \
        with an invitation. The agent does the work, \
        and continues if the command is interrupted. If it stops with an error, run the command again.\n\
        With -exclude, each other member receives the key directly, and the excluded ones are removed from the \
        cluster. All members that stay must be agents of Serfdom, or embedded nodes with the feature `trust`.\n\
        -install, -use and -remove are the single steps, in this order. Each can be repeated safely.\n\
        The exit code is 0 only if every node answered and none reported an error.\n\
        After a change, warnings on standard error name the members that have missed it because they have failed or \
        left, and those that lose it at a restart because they have no keyring file.",
    flags: &[
        Flag::switch("rotate").help("Replace the key of all members with a new one."),
        Flag::list("exclude", "NODE")
            .help("With -rotate: keep the new key from this member, and remove it from the cluster."),
        Flag::switch("assume-keyring-files").help(
            "With -rotate: confirm that HashiCorp's agents have a keyring file. They do not report it.",
        ),
        Flag::text("install", "KEY").help("Add this key to all keyrings, for decryption."),
        Flag::text("use", "KEY").help("Make this key the primary key. All nodes must already have it."),
        Flag::text("remove", "KEY")
            .help("Remove this key from all keyrings. It must not be the primary key."),
        Flag::switch("list").help("Show all keys, with the number of nodes that have them."),
        DRY_RUN,
        FORMAT,
    ],
    document: r#"{
  "action": "list", "error": null, "keys": {"HvY8ubRZMgafUOWvrOadwOckVa1wN3QWAo46FVKbVN8=": 2},
  "messages": {}, "nodes": 2, "responses": 2, "errors": 0
}"#,
    output: "`action` is install, use, remove or list. `keys` gives the number of nodes that have each key, and is \
        `null` except for list. `messages` has the messages of nodes, by node name. If nodes report an error, the \
        document is still printed, `error` is set, and the exit code is 1.\n\
        The document of -rotate has `action`, `error`, `rotated` (true or false), `step` (the last one that has begun), \
        `recipients` (each with `name` and `addr`) and `excluded`. It has no key.",
    failure: "A node did not answer or reported an error, or the agent was not reached.",
    examples: &[
        ("serf keys -list", "Show each key with the number of nodes that have it."),
        ("serf keys -rotate", "Replace the key."),
        ("serf keys -rotate -exclude=web-3", "Replace the key, and lock the member web-3 out."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

/// The flags that select what the command does, with their messages for the start, for success and for failure.
#[rustfmt::skip]
const ACTIONS: [[&str; 4]; 4] = [
    ["install", "Installing key on all members...", "Successfully installed key!", "Error installing key"],
    ["use", "Changing primary key on all members...", "Successfully changed primary key!",
        "Error changing primary key"],
    ["remove", "Removing key on all members...", "Successfully removed key!", "Error removing key"],
    ["list", "Asking all members for installed keys...", "Keys gathered, listing cluster keys...",
        "Failed to gather member keys"],
];

/// Maximum number of members that one warning names. It counts the others.
const NAMED_MAX: usize = 100;

async fn run(flags: &Flags, out: &mut Output) -> Result {
    // Scripts pass an empty key if a variable is unset, so it counts as missing.
    let is_wanted = |name| flags.given(name).is_some_and(|value| value != false && value != "");
    let mut wanted = ACTIONS.into_iter().filter(|[name, ..]| is_wanted(name));
    if flags.is_on("rotate") {
        if wanted.next().is_some() {
            return Err(Failure::Usage(
                "-rotate cannot be combined with -install, -use, -remove or -list.".into(),
            ));
        }
        return rotate::run(flags, out).await;
    }
    if flags.given("exclude").is_some() || flags.is_on("assume-keyring-files") {
        return Err(Failure::Usage("-exclude and -assume-keyring-files need -rotate.".into()));
    }

    let [action, start, success, failure] = wanted.next().ok_or(Failure::Help)?;
    if wanted.next().is_some() {
        return Err("Only one of -install, -use, -remove, or -list allowed".into());
    }
    let agent = if action == "list" { connect_to_read(flags).await? } else { connect(flags).await? };
    if action != "list" {
        if let Some(name) = other_member_in_arguments(&agent, flags).await? {
            let name = escape_control(name);
            return Err(format!(
                "Error: -{action} changes the keys of all members, not just {name}; remove that argument"
            )
            .into());
        }
        if flags.is_on("dry-run") {
            Preview::of_cluster(&agent, &BTreeSet::new()).await?.print(&format!("{action} the key on"), out);
            return Ok(());
        }
    }

    if action == "list" {
        protect_secret_output();
    }
    out.line_unless_json(format!("==> {start}"));
    let result = match action {
        "install" => agent.install_key(flags.text(action)).await,
        "use" => agent.use_key(flags.text(action)).await,
        "remove" => agent.remove_key(flags.text(action)).await,
        _ => agent.list_keys().await,
    };
    let mut warnings = Vec::new();
    if action != "list" {
        warnings = match info::warnings(&agent).await {
            Some(warnings) => warnings,
            None if result.is_ok() => warnings_from_members(&agent).await,
            None => Vec::new(),
        };
    }
    let printed = print(result, [action, success, failure], out);
    warnings.iter().for_each(|warning| warn(warning));
    printed
}

/// The warnings about a successful change, for an agent that reports none.
async fn warnings_from_members(agent: &Client) -> Vec<String> {
    let mut absent = Vec::new();
    for member in agent.members().await.unwrap_or_default() {
        if matches!(member.status(), Status::Failed | Status::Left) {
            absent.push(format!("{} ({})", member.name, member.status));
        }
    }
    absent.sort_unstable();

    let mut warnings = Vec::new();
    if !absent.is_empty() {
        let names = first_of(&absent, NAMED_MAX);
        let remedy = "they need the new keys before they return";
        warnings.push(format!("these members have missed the key change: {names}; {remedy}"));
    }
    let unknown = "this agent does not report which members have a keyring_file";
    warnings.push(format!("{unknown}; without one, they lose the key change at a restart"));
    warnings
}

fn print(
    result: Result<KeyResponse, Error>,
    [action, success, failure]: [&str; 3],
    out: &mut Output,
) -> Result {
    let (report, error) = match result {
        Ok(report) => (report, None),
        Err(Error::Keys { error, report }) => (*report, Some(error)),
        // Without a report from the nodes, there is no document.
        Err(error) if out.is_json => return Err(failed(failure)(error)),
        Err(error) => (KeyResponse::default(), Some(error.to_string().into())),
    };
    if out.is_json {
        out.report("", &document(action, &report, error.as_ref()));
        return exit_code(error.is_none());
    }
    let messages: BTreeSet<_> = report.messages.iter().flatten().collect();
    if let Some(error) = error {
        let row = |(node, message): &(Text, Text)| vec!["failed:".into(), node.into(), message.into()];
        if !messages.is_empty() {
            out.line(table(&[], &messages.into_iter().map(row).collect::<Vec<_>>(), out));
        }
        out.line("");
        return Err(failed(failure)(error));
    }
    out.line(format!("==> {success}"));
    if action == "list" {
        let keys: BTreeSet<_> = report.keys.iter().flatten().collect();
        let rows = keys.into_iter().map(|(key, count)| {
            // If some nodes lack a key, it should be installed again or removed.
            let style = if *count == report.num_nodes { Style::Green } else { Style::Yellow };
            vec![key.into(), Cell(format!("[{count}/{}]", report.num_nodes).into(), style)]
        });
        out.line("");
        out.line(table(&["KEY", "NODES"], &Vec::from_iter(rows), out));
    }
    for (node, message) in messages {
        error_line(&format!("Note: {}: {}", escape_control(node), escape_control(message)));
    }
    Ok(())
}

fn document(action: &str, report: &KeyResponse, error: Option<&Text>) -> Value {
    let keys = report.keys.iter().flatten().map(|(key, count)| (key.to_string(), count));
    let messages = report.messages.iter().flatten().map(|(node, text)| (node.to_string(), text.to_string()));
    json!({
        "action": action,
        "error": error.map(Text::to_string),
        "keys": (action == "list").then(|| keys.collect::<BTreeMap<_, _>>()),
        "messages": messages.collect::<BTreeMap<_, _>>(),
        "nodes": report.num_nodes,
        "responses": report.num_resp,
        "errors": report.num_err,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[test]
    fn json_matches_documented_example() {
        let keys = [("HvY8ubRZMgafUOWvrOadwOckVa1wN3QWAo46FVKbVN8=", 2)].into_iter().collect();
        let report = KeyResponse { keys: Some(keys), num_nodes: 2, num_resp: 2, ..KeyResponse::default() };
        let list = document("list", &report, None);
        assert_eq!(list, testing::example(&COMMAND));
        // Only `list` reports keys.
        let changed = document("use", &report, Some(&"x".into()));
        assert_eq!((&changed["error"], &changed["keys"]), (&json!("x"), &Value::Null));
    }
}
