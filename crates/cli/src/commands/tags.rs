//! `serf tags`: changes the tags of the agent's node.

use serde_json::json;
use serfdom_client::Text;
use serfdom_discovery::shell::shell_argument;

use crate::command::{Command, Failure, Result, failed};
use crate::connect::{block_on, connect};
use crate::flags::{Flag, Flags};
use crate::input::parse_tags;
use crate::output::{FORMAT, Output};
use crate::selector::other_member_in_arguments;

pub(crate) const COMMAND: Command = Command {
    name: "tags",
    synopsis: "Modify tags of a running Serf agent",
    usage: "[options] ...",
    about: "Set or remove tags on this node while the agent is running. The change is gossiped to all \
        members. If you both set and delete the same tag, it ends up set.\n\
        Unless the agent has a tags_file, a reload or a new start returns to the tags of its configuration.",
    flags: &[
        Flag::list("set", "KEY=VALUE").help("Set a tag."),
        Flag::list("delete", "KEY").help("Remove a tag."),
        FORMAT,
    ],
    document: r#"{"set": {"role": "web"}, "deleted": ["spare"]}"#,
    output: "Deleting a tag that does not exist is not an error.",
    failure: "The node's tags would be too long, or the agent could not be reached.",
    examples: &[("serf tags -set role=web -delete spare", "Set one tag and remove another.")],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let (set, delete) = (parse_tags(flags.list(&["set"]))?, flags.list(&["delete"]));
    if set.is_empty() && delete.is_empty() {
        return Err(Failure::Help);
    }
    let document = json!({"set": set, "deleted": delete});
    // The agent deletes tags first, so a tag in both lists is set.
    let (set, delete) = (set.into_iter().collect(), delete.into_iter().map(Text::from).collect());
    let agent = connect(flags).await?;
    if let Some(name) = other_member_in_arguments(&agent, flags).await? {
        let name = shell_argument(&name, "NODE");
        return Err(format!(
            "Error: this would change the tags of this node. Run `serf tags` on {name} instead."
        )
        .into());
    }

    agent.tags(set, delete).await.map_err(failed("Error setting tags"))?;
    out.report("Successfully updated agent tags", &document);
    Ok(())
}
