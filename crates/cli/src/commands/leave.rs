//! `serf leave`: makes the agent leave the cluster gracefully and shut down.

use super::*;

pub(crate) const COMMAND: Command = Command {
    name: "leave",
    synopsis: "Gracefully leaves the Serf cluster and shuts down",
    about: "Tell the agent to leave the cluster and exit. The other members then list it as left rather \
        than failed.\n\
        This always stops the agent that you are connected to, so do not pass a member's name. On a \
        terminal, another member's name is rejected, but in a script it is ignored.",
    flags: &[FORMAT],
    document: r#"{"left": true}"#,
    output: "The command returns once another member has all of this node's shared values and the leave \
        has been gossiped. The agent then exits.",
    failure: "The agent could not be reached or could not leave. The command also fails if no member \
        confirms the shared values within 20 seconds, although the agent still leaves and exits.",
    examples: &[("serf leave", "Remove this machine from the cluster.")],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let agent = connect(flags).await?;
    if let Some(name) = flags.arguments.first().filter(|_| out.is_terminal) {
        require_own_name(&agent, name).await?;
    }

    // A cleanup script may mean an agent on the default port that has already exited.
    let (found, default) = (connect::agent_address(flags), flags.text("rpc-addr"));
    if found != default {
        info::warn(&format!(
            "stopping the agent at {found}, because none listens at {default}; -rpc-addr selects an agent"
        ));
    }

    agent.leave().await.map_err(failed("Error leaving"))?;
    out.report("Graceful leave complete", &json!({"left": true}));
    Ok(())
}

/// `serf leave web-2` looks as if it removed that member, but would stop the agent of this node.
async fn require_own_name(agent: &Client, name: &Text) -> Result {
    if node_name(agent).await? == *name {
        return Ok(());
    }

    let name = name.to_string();
    let name = argument(&name, "NODE");
    Err(format!(
        "Error: this would stop the agent of this node, not that of {name}. Run `serf leave` on {name}, or \
         `serf force-leave {name}` if it has failed."
    )
    .into())
}
