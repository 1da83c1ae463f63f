//! `serf join`: makes the agent join a cluster.

use serde_json::json;
use serfdom::address::split_list;
use serfdom_client::Text;

use crate::command::{Command, Failure, Result, failed};
use crate::connect::{block_on, connect};
use crate::flags::{Flag, Flags};
use crate::output::{FORMAT, Output};

pub(crate) const COMMAND: Command = Command {
    name: "join",
    synopsis: "Tell Serf agent to join cluster",
    usage: "[options] ADDRESS...",
    about: "Tell the running agent to join a cluster, by giving it the address of one or more members. \
        Only one of them has to answer. If the agent is already in a cluster, the two clusters merge.\n\
        Write each address as HOST, HOST:PORT or [IPV6]:PORT. The port defaults to the agent's own gossip \
        port.",
    flags: &[FORMAT, Flag::switch("replay").help("Also deliver user events that were sent before the join.")],
    document: r#"{"addresses": ["10.0.0.7", "10.0.0.8"], "joined": 1}"#,
    output: "The command prints how many addresses answered. You can find the ones that did not in the \
        agent's log.",
    failure: "No address answered, or the agent could not be reached.",
    examples: &[
        ("serf join 10.0.0.7 10.0.0.8", "Join through either of these two members."),
        ("serf join -replay [2001:db8::7]:7946", "Join over IPv6, and receive recent user events."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

async fn run(flags: &Flags, out: &mut Output) -> Result {
    if flags.arguments.is_empty() {
        return Err(Failure::Usage("At least one address to join must be specified.".into()));
    }
    let mut addresses = Vec::new();
    for argument in &flags.arguments {
        match str::from_utf8(argument.as_bytes()) {
            Ok(text) => addresses.extend(split_list(text).into_iter().map(Text::from)),
            Err(_) => addresses.push(argument.clone()),
        }
    }
    let joined = connect(flags).await?.join(addresses.clone(), flags.is_on("replay")).await;
    let joined = joined.map_err(failed("Error joining the cluster"))?;
    let addresses: Vec<_> = addresses.iter().map(Text::to_string).collect();
    let text = format!("Successfully joined cluster by contacting {joined} nodes.");
    out.report(text, &json!({"addresses": addresses, "joined": joined}));
    Ok(())
}
