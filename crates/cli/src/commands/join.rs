//! `serf join`: makes the agent join a cluster.

use serfdom::address::split_list;

use super::*;

pub(crate) const COMMAND: Command = Command {
    name: "join",
    synopsis: "Tell Serf agent to join cluster",
    usage: "[options] ADDRESS...",
    about: "Make the running agent join the cluster of the nodes at these addresses. One node that answers is enough. \
        If the agent is already in a cluster, the two clusters merge.\n\
        An address is HOST, HOST:PORT or [IPV6]:PORT. The default port is the agent's own.",
    flags: &[FORMAT, Flag::switch("replay").help("Also deliver user events that were sent before the join.")],
    document: r#"{"addresses": ["10.0.0.7", "10.0.0.8"], "joined": 1}"#,
    output: "The result is the number of addresses that answered. It is not an error if some did not; the agent's log \
        lists them.",
    failure: "No address answered, or the agent was not reached.",
    examples: &[
        ("serf join 10.0.0.7 10.0.0.8", "Join the cluster of these two nodes."),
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
