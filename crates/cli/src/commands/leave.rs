//! `serf leave`: makes the agent leave the cluster gracefully and shut down.

use serde_json::json;
use serfdom_discovery::shell::shell_argument;

use crate::command::{Command, Failure, Result, failed};
use crate::connect;
use crate::connect::{block_on, connect, node_name};
use crate::flags::Flags;
use crate::output::{FORMAT, Output, escape_control, warn};
use crate::selector::other_member_in_arguments;
use crate::slips::is_hashicorp_script;

pub(crate) const COMMAND: Command = Command {
    name: "leave",
    synopsis: "Gracefully leaves the Serf cluster and shuts down",
    about: "Tell the agent to leave the cluster and exit. The other members then list it as left rather \
        than failed.\n\
        This always stops the agent that you are connected to, so the name or address of another member is \
        rejected. Other words are only ignored in a script that uses nothing but HashiCorp's flags.",
    flags: &[FORMAT],
    document: r#"{"left": true}"#,
    output: "The command returns once another member has everything in this node's key-value store and \
        the leave has been gossiped. The agent then exits.",
    failure: "The agent could not be reached or could not leave. The command also fails if no member \
        confirms those values within 20 seconds, although the agent still leaves and exits. The last \
        member with the store keeps running if it reports `seed-moved`.",
    examples: &[("serf leave", "Remove this machine from the cluster.")],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let agent = connect(flags).await?;
    if let Some(name) = other_member_in_arguments(&agent, flags).await? {
        return Err(wrong_agent(&name));
    }
    if let Some(word) = flags.arguments.first()
        && node_name(&agent).await? != *word
    {
        if !is_hashicorp_script(flags, &[], out) {
            return Err(wrong_agent(&word.to_string()));
        }
        warn(&format!("'{}' is ignored, and the agent of this node stops", escape_control(word)));
    }

    // A cleanup script may mean an agent on the default port that has already exited.
    let (found, default) = (connect::agent_address(flags), flags.text("rpc-addr"));
    if found != default {
        warn(&format!(
            "stopping the agent at {found}, because none listens at {default}; -rpc-addr selects an agent"
        ));
    }

    agent.leave().await.map_err(failed("Error leaving"))?;
    out.report("Graceful leave complete", &json!({"left": true}));
    Ok(())
}

/// `serf leave web-2` looks as if it removed that member, but would stop the agent of this node.
fn wrong_agent(name: &str) -> Failure {
    let name = shell_argument(name, "NODE");
    format!(
        "Error: this would stop the agent of this node, not that of {name}. Run `serf leave` on {name}, or \
         `serf force-leave {name}` if it has failed."
    )
    .into()
}
