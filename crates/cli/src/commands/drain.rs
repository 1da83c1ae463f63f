//! `serf drain`: takes the agent's node out of service without a leave.

use serfdom_client::remote::members::DRAINED_TAG;
use serfdom_client::remote::services::set_drained;

use super::*;

pub(crate) const COMMAND: Command = Command {
    name: "drain",
    synopsis: "Take this node out of service, or put it back",
    usage: "[options] on|off",
    about: "Take the agent's node out of DNS, templates, service discovery, rolling queries and one_of handlers, or \
        put it back. The node stays a member of the cluster.\n\
        A drained node has the tag drained=true. The tag survives a reload. It survives a restart if the agent \
        has a snapshot or a tags file. Otherwise the command prints a warning to standard error.\n\
        With -service, the command changes only that service of the node. Its drain and the node's are independent: \
        the service is available when both have ended.",
    flags: &[
        FORMAT,
        Flag::text("service", "ID").help("Drain only the service with this ID, or put it back."),
    ],
    has_trailing_flags: true,
    document: r#"{"drained": true}"#,
    output: "The command ends when the tag has been gossiped. Proxies follow a moment later.",
    failure: "The tags together are too long, the node has no such service, or the agent was not reached.",
    examples: &[
        ("serf drain on", "Take this node out of service."),
        ("serf drain off", "Put it back."),
        ("serf drain -service=api on", "Take only the service api of this node out of service."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let (drained, text) = match flags.arguments.as_slice() {
        [word] if *word == "on" => (true, "This node is drained"),
        [word] if *word == "off" => (false, "This node is no longer drained"),
        words => {
            if !words.is_empty() {
                note("the command acts on the agent's own node. -service=ID selects one of its services.");
            }
            return Err(Failure::Usage("Write `serf drain on` or `serf drain off`.".into()));
        }
    };
    if let Some(id) = flags.given_text("service") {
        return drain_service(&id, drained, flags, out).await;
    }

    let set = drained.then_some((DRAINED_TAG, "true")).into_iter().collect();
    let agent = connect(flags).await?;
    agent.tags(set, vec![DRAINED_TAG.into()]).await.map_err(failed("Error setting tags"))?;
    out.report(text, &json!({"drained": drained}));

    match info::warnings(&agent).await {
        Some(warnings) => warnings.iter().for_each(|warning| info::warn(warning)),
        None if drained => {
            info::warn("this agent keeps the drain across a restart only if it has a tags_file")
        }
        None => {}
    }
    Ok(())
}

async fn drain_service(id: &str, drained: bool, flags: &Flags, out: &mut Output) -> Result {
    let agent = connect(flags).await?;
    let applied = services::request("Error changing the drain", set_drained(&agent, id, drained)).await?;

    let state = if drained { "' is drained" } else { "' is no longer drained" };
    out.report(out.with_name("The service '", id, state), &json!({"drained": drained, "service": id}));
    if let Some(warning) = applied.warning {
        info::warn(&warning);
    }
    Ok(())
}
