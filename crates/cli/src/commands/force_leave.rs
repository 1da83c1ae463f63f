//! `serf force-leave`: changes the status of a failed member to left.

use std::io::{IsTerminal, stderr};

use serde_json::json;
use serfdom::text::quote;
use serfdom_client::message::{Member, Status};
use serfdom_client::remote::send;
use serfdom_client::remote::trust::TrustStatus;
use serfdom_client::{Client, Text};
use serfdom_discovery::shell::shell_word;
use serfdom_support::text::nearest;

use crate::command::{Command, Failure, Result, failed};
use crate::connect::{block_on, connect};
use crate::flags::{Flag, Flags};
use crate::older::absent_members;
use crate::output::{FORMAT, Output, note, warn};
use crate::preview::DRY_RUN;

pub(crate) const COMMAND: Command = Command {
    name: "force-leave",
    synopsis: "Forces a member of the cluster to enter the \"left\" state",
    usage: "[options] NODE",
    about: "Tell the cluster that a failed node is gone for good, so the other members mark it as left and \
        stop trying to reach it. Otherwise they list it as failed for 24 hours by default.\n\
        A node that is still running will simply come back. To lock it out, use `serf revoke NODE` if it has an \
        invitation, or else `serf keys -rotate -exclude=NODE`.",
    flags: &[
        FORMAT,
        Flag::switch("prune").help("Also remove the node from the member list right away."),
        DRY_RUN,
    ],
    document: r#"{"node": "web-7", "prune": false}"#,
    output: "In text format, the command prints nothing on success. It warns on standard error if the node \
        is still alive. An unknown name is not an error, though you get a note on a terminal.",
    examples: &[
        ("serf force-leave web-7", "Retire a machine that is not coming back."),
        ("serf force-leave -prune web-7", "Also remove it from the list of members."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let [node] = &flags.arguments[..] else {
        return Err(Failure::Usage("A node name must be specified to force leave.".into()));
    };
    let (agent, prune) = (connect(flags).await?, flags.is_on("prune"));
    // First, because a pruned member is no longer listed. The next request reports errors.
    let members = agent.members().await;
    if flags.is_on("dry-run") {
        report_futility(&agent, node, &members.map_err(failed("Error retrieving members"))?).await;
        let end = if prune { "' as left, and remove it from the member list" } else { "' as left" };
        let document = json!({"dry_run": true, "node": node.to_string(), "prune": prune});
        out.report(out.with_name("Would mark '", node, end), &document);
        return Ok(());
    }
    // Only a terminal gets the note about an unknown name.
    let is_absent = stderr().is_terminal() && absent_members(&agent).await.contains(&node.to_string());
    agent.force_leave(node.clone(), prune).await.map_err(failed("Error force leaving"))?;
    if !is_absent && let Ok(members) = members {
        report_futility(&agent, node, &members).await;
    }
    // Text output is empty on success, as in HashiCorp's Serf.
    if out.is_json {
        out.report("", &json!({"node": node.to_string(), "prune": prune}));
    }
    Ok(())
}

/// Reports why the command has no lasting effect, if that is so.
async fn report_futility(agent: &Client, node: &Text, members: &[Member]) {
    let quoted = quote(node.as_bytes());
    match members.iter().find(|member| member.name == *node) {
        // A script gets this too: a machine that it should remove keeps its access.
        Some(member) if member.status() == Status::Alive => {
            // HashiCorp's agent disconnects at a call that it doesn't have, so this is the last one.
            let has_invitations = matches!(send::<TrustStatus>(agent, &()).await, Ok(Some(_)));
            let command = if has_invitations { "revoke " } else { "keys -rotate -exclude=" };
            warn(&format!(
                "{quoted} is still running, so it will come back by itself. Stop its agent first, or remove it \
                 for good with `serf {command}{}`",
                shell_word(node)
            ));
        }
        Some(_) => {}
        None => {
            let names: Vec<_> = members.iter().map(|member| member.name.to_string()).collect();
            let meant = nearest(&node.to_string(), names.iter().map(String::as_str));
            let hint = meant.map(|meant| format!(" Did you mean {}?", quote(meant.as_bytes())));
            note(&format!("no member is named {quoted}.{}", hint.unwrap_or_default()));
        }
    }
}
