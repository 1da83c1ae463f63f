//! `serf event`: sends a user event to all nodes.

use std::collections::BTreeSet;

use serde_json::json;
use serfdom_client::message::QueryRequest;

use crate::command::{Command, Result, failed};
use crate::connect::{block_on, connect};
use crate::flags::{Flag, Flags};
use crate::input::{PAYLOAD_FILE, name_and_payload};
use crate::older;
use crate::output::{FORMAT, Output};
use crate::preview::{DRY_RUN, Preview};

pub(crate) const COMMAND: Command = Command {
    name: "event",
    synopsis: "Send a custom event through the Serf cluster",
    usage: "[options] NAME [PAYLOAD]",
    about: "Send a user event to every node in the cluster. Event handlers get the name in SERF_USER_EVENT \
        and the payload on standard input. By default, the name and payload can be about 480 bytes together.",
    flags: &[
        Flag::switch("coalesce").or("true").help(
            "Deliver every event. Normally, when several events with the same name arrive within 3 \
             seconds, agents only deliver the latest.",
        ),
        PAYLOAD_FILE,
        DRY_RUN,
        FORMAT,
    ],
    document: r#"{"event": "deploy", "coalesce": true}"#,
    output: "The command returns as soon as the agent accepts the event. If you need to know which nodes \
        received it, use `serf query` instead.",
    failure: "The name and payload are too long, or the agent could not be reached.",
    examples: &[
        (
            "serf event deploy 1f3870be",
            "Run a handler on all nodes that are up. `serf deploy` also reaches the others.",
        ),
        ("serf event -coalesce=false tick", "Deliver this event even if another tick follows right away."),
        ("date | serf event -payload-file=- now", "Send a program's output as the payload."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let (name, payload) = name_and_payload(flags, "event", "An event name must be specified.")?;
    let (agent, coalesce) = (connect(flags).await?, flags.is_on("coalesce"));
    if flags.is_on("dry-run") {
        let planned = QueryRequest { name: name.clone(), payload, ..QueryRequest::default() };
        older::check_message(&agent, &planned, false).await.map_err(failed("Error sending event"))?;
        Preview::of_cluster(&agent, &BTreeSet::new()).await?.print(&format!("send '{name}' to"), out);
        return Ok(());
    }

    agent.event(name.clone(), payload, coalesce).await.map_err(failed("Error sending event"))?;
    let end = format!("' dispatched! Coalescing enabled: {coalesce}");
    let text = [b"Event '", &*out.escape(&name), end.as_bytes()].concat();
    out.report(text, &json!({"event": name.to_string(), "coalesce": coalesce}));
    Ok(())
}
