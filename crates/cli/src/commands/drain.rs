//! `serf drain`: takes a member or one of its services out of service without a leave.

use serfdom_client::remote::maintenance::{drain, undrain};
use serfdom_client::remote::members::DRAINED_TAG;
use serfdom_client::remote::services::{Selection, instances, set_drained};
use serfdom_client::remote::wire::DRAIN_TIMEOUT;

use super::*;

pub(crate) const COMMAND: Command = Command {
    name: "drain",
    synopsis: "Take a member out of rotation, or put it back",
    usage: "[options] [on|off]",
    about: "Take this node out of rotation before you work on it, or put it back afterwards. It stays in \
        the cluster, but DNS, templates, service discovery, rolling deploys and one_of handlers leave it \
        out.\n\
        A drain sets the tag drained=true, which survives a reload. It also survives a restart if the \
        agent has a data directory, a snapshot or a tags file, and you get a warning if not.\n\
        Use -service to drain just one service. Node drains and service drains are independent, so a \
        service only returns when neither is in place.\n\
        Use -node to drain another member, which records the reason and who asked. Draining again without \
        -reason keeps the earlier reason. With -node or -reason, you can leave out `on`.",
    flags: &[
        FORMAT,
        Flag::text("service", "ID").help("Only act on the service with this ID."),
        Flag::text("node", "NODE").help("Act on this member instead of the local node."),
        Flag::text("reason", "TEXT").help("Say why, in up to 200 bytes. All members show the reason."),
    ],
    has_trailing_flags: true,
    document: r#"{"drained": true}"#,
    output: "The command returns once the change has been gossiped, and load balancers follow a moment \
        later.\n\
        On a terminal, it warns you if you have drained the last available instance of a service.",
    failure: "The node's tags would be too long, it has no such service, or the agent could not be \
        reached. With -node, the command also fails if the member is unknown, does not answer, or does not \
        allow remote drains.",
    examples: &[
        ("serf drain on", "Take this node out of rotation."),
        ("serf drain off", "Put it back."),
        ("serf drain -service=api on", "Take only this node's api service out of rotation."),
        ("serf drain -node=web-2 -reason='new disk'", "Take another member out of rotation."),
        ("serf drain -node=web-2 off", "Put that member back."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let has_node_or_reason = flags.given("node").is_some() || flags.given("reason").is_some();
    let drained = match flags.arguments.as_slice() {
        [] if has_node_or_reason => true,
        [word] if *word == "on" => true,
        [word] if *word == "off" => false,
        words => {
            if !words.is_empty() {
                note(
                    "the command acts on the agent's own node. -node=NAME selects another, and -service=ID a service.",
                );
            }
            return Err(Failure::Usage("Write `serf drain on` or `serf drain off`.".into()));
        }
    };

    // Earlier agents have only the last two requests.
    if has_node_or_reason {
        drain_member(drained, flags, out).await?;
    } else if let Some(id) = flags.given_text("service") {
        drain_service(&id, drained, flags, out).await?;
    } else {
        drain_node(drained, flags, out).await?;
    }

    // The drain has succeeded, also if the agent cannot list services.
    if drained
        && out.is_terminal
        && let Ok(Some(names)) = timeout(TIMEOUT, unavailable_services(flags)).await
    {
        for name in names {
            info::warn(&format!("the service '{name}' has no other available instance"));
        }
    }
    Ok(())
}

/// The services of the drained instances that have no other available one. The agent need not list the drain yet.
async fn unavailable_services(flags: &Flags) -> Option<Vec<String>> {
    let agent = reconnect(flags).await.ok()?;
    let id = flags.given_text("service");
    let node = match flags.given_text("node") {
        Some(node) => node,
        None => node_name(&agent).await.ok()?.to_string(),
    };

    let all = instances(&agent, &Selection::default()).await.ok()?;
    let (drained, others): (Vec<_>, Vec<_>) =
        all.iter().partition(|it| it.node == node && id.as_ref().is_none_or(|id| *id == it.id));

    let mut names = Vec::new();
    for name in drained.iter().map(|instance| &instance.name) {
        let has_other = others.iter().any(|other| other.available && other.name.eq_ignore_ascii_case(name));
        if !has_other && !names.contains(name) {
            names.push(name.clone());
        }
    }
    Some(names)
}

async fn drain_node(drained: bool, flags: &Flags, out: &mut Output) -> Result {
    let set = drained.then_some((DRAINED_TAG, "true")).into_iter().collect();
    let agent = connect(flags).await?;
    agent.tags(set, vec![DRAINED_TAG.into()]).await.map_err(failed("Error setting tags"))?;
    out.report(format!("This node {}", state(drained)), &json!({"drained": drained}));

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

    let text = out.with_name("The service '", id, &format!("' {}", state(drained)));
    out.report(text, &json!({"drained": drained, "service": id}));
    if let Some(warning) = applied.warning {
        info::warn(&warning);
    }
    Ok(())
}

async fn drain_member(drained: bool, flags: &Flags, out: &mut Output) -> Result {
    let (node, service) = (flags.given_text("node"), flags.given_text("service"));
    let (node, service) = (node.as_deref(), service.as_deref());
    let reason = flags.text("reason");
    if !drained && !reason.is_empty() {
        return Err("Error: -reason only applies when you start a drain; remove -reason".into());
    }

    let agent = connect(flags).await?;
    let call = async {
        if drained {
            drain(&agent, node, service, &reason).await
        } else {
            undrain(&agent, node, service).await
        }
    };
    let remedy = "upgrade it, or run `serf drain on` or `serf drain off` on the member";
    let result = maintenance::request(call, DRAIN_TIMEOUT, remedy).await;
    let warning =
        result.map_err(|error| format!("Error changing the drain: {}", escape_control(error.message)))?;

    let subject = match (node, service) {
        (Some(node), Some(id)) => format!("The service '{id}' on '{node}'"),
        (Some(node), None) => format!("The member '{node}'"),
        (None, Some(id)) => format!("The service '{id}'"),
        (None, None) => "This node".to_owned(),
    };
    let mut document = json!({"drained": drained});
    if let Some(node) = node {
        document["node"] = json!(node);
    }
    if let Some(id) = service {
        document["service"] = json!(id);
    }
    out.report(format!("{} {}", escape_control(subject), state(drained)), &document);

    if let Some(warning) = warning {
        info::warn(&warning);
    }
    Ok(())
}

fn state(drained: bool) -> &'static str {
    if drained { "is drained" } else { "is no longer drained" }
}
