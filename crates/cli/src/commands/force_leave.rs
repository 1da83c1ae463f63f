//! `serf force-leave`: changes the status of a failed member to left.

use super::*;

pub(crate) const COMMAND: Command = Command {
    name: "force-leave",
    synopsis: "Forces a member of the cluster to enter the \"left\" state",
    usage: "[options] NODE",
    about: "Mark a failed node as left, so that the other members stop trying to reach it. Without this command, they \
        list it as failed for 24 hours by default.\n\
        A node that is still alive becomes a member again by itself.",
    flags: &[
        FORMAT,
        Flag::switch("prune").help("Also remove the node from the list of members immediately."),
    ],
    document: r#"{"node": "web-7", "prune": false}"#,
    output: "Text output is empty. An unknown name is not an error; on a terminal, a note reports it.",
    examples: &[
        ("serf force-leave web-7", "Mark a machine that will not return as left."),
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
    agent.force_leave(node.clone(), prune).await.map_err(failed("Error force leaving"))?;
    if members.is_ok_and(|all| all.iter().all(|member| member.name != *node)) {
        note(&format!("no member is named {}.", quote(node.as_bytes())));
    }
    // Text output is empty on success, as in HashiCorp's Serf.
    if out.is_json {
        out.report("", &json!({"node": node.to_string(), "prune": prune}));
    }
    Ok(())
}
