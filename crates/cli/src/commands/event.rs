//! `serf event`: sends a user event to all nodes.

use super::*;

pub(crate) const COMMAND: Command = Command {
    name: "event",
    synopsis: "Send a custom event through the Serf cluster",
    usage: "[options] NAME [PAYLOAD]",
    about: "Send a user event to all nodes of the cluster. Event handlers receive the name in SERF_USER_EVENT and the \
        payload on standard input. Name and payload together have at most 512 bytes by default.",
    flags: &[
        Flag::switch("coalesce").or("true").help(
            "Deliver every event. By default, agents deliver only the latest of several events that have \
             the same name and arrive within 3 seconds.",
        ),
        PAYLOAD_FILE,
        FORMAT,
    ],
    document: r#"{"event": "deploy", "coalesce": true}"#,
    output: "The command returns when the agent has accepted the event. It does not report which nodes received the \
        event; use `serf query` for that.",
    failure: "Name and payload together are too long, or the agent was not reached.",
    examples: &[
        ("serf event deploy 1f3870be", "Trigger a deployment on all nodes."),
        ("serf event -coalesce=false tick", "Deliver each of these events."),
        ("date | serf event -payload-file=- now", "Send the output of a program as payload."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let (name, payload) = name_and_payload(flags, "event", "An event name must be specified.")?;
    let (agent, coalesce) = (connect(flags).await?, flags.is_on("coalesce"));
    agent.event(name.clone(), payload, coalesce).await.map_err(failed("Error sending event"))?;
    let end = format!("' dispatched! Coalescing enabled: {coalesce}");
    let text = [b"Event '", &*out.escape(&name), end.as_bytes()].concat();
    out.report(text, &json!({"event": name.to_string(), "coalesce": coalesce}));
    Ok(())
}
