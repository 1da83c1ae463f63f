//! `serf leave`: makes the agent leave the cluster gracefully and shut down.

use super::*;

pub(crate) const COMMAND: Command = Command {
    name: "leave",
    synopsis: "Gracefully leaves the Serf cluster and shuts down",
    about: "Make the agent leave the cluster and exit. Other members list the node as left, not as failed.",
    flags: &[FORMAT],
    document: r#"{"left": true}"#,
    output: "The command returns when the leave has reached other members. The agent then exits.",
    examples: &[("serf leave", "Remove this machine from the cluster.")],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

async fn run(flags: &Flags, out: &mut Output) -> Result {
    connect(flags).await?.leave().await.map_err(failed("Error leaving"))?;
    out.report("Graceful leave complete", &json!({"left": true}));
    Ok(())
}
