//! `serf rtt`: estimates the round trip time between two nodes.

use serfdom::text::quote;
use serfdom_agent::members::RoundTrip;
use serfdom_client::Text;

use crate::command::{Command, Failure, Result, failed};
use crate::connect::{block_on, connect_to_read, node_name};
use crate::flags::Flags;
use crate::output::{FORMAT, Output};

pub(crate) const COMMAND: Command = Command {
    name: "rtt",
    synopsis: "Estimates network round trip time between nodes",
    usage: "[options] NODE [NODE]",
    about: "Estimate the round trip time between two nodes from their network coordinates, without sending \
        them anything. If you name only one node, the estimate is from this one. Use the names that `serf \
        members` shows.",
    flags: &[FORMAT],
    document: r#"{"node": "web-1", "other": "db-1", "rtt_ms": 0.428}"#,
    output: "`rtt_ms` is in milliseconds.",
    failure: "A node is unknown or has no coordinate, or the agent could not be reached.",
    examples: &[("serf rtt web-1 db-1", "Estimate the round trip time between two nodes.")],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

/// What HashiCorp's Serf prints after invalid arguments. The conformance suite compares every byte of it, for
/// this command only. `serf rtt -h` prints this program's own help.
const USAGE: &str = r#"Usage: serf rtt [options] node1 [node2]

  Estimates the round trip time between two nodes using Serf's network
  coordinate model of the cluster.

  At least one node name is required. If the second node name isn't given, it
  is set to the agent's node name. Note that these are node names as known to
  Serf as "serf members" would show, not IP addresses.

Options:

  -rpc-addr=127.0.0.1:7373  RPC address of the Serf agent.

  -rpc-auth=""              RPC auth token of the Serf agent."#;

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let ([one] | [one, _]) = &flags.arguments[..] else {
        let message = "One or two node names must be specified";
        return Err(if out.is_terminal {
            Failure::Usage(message.into())
        } else {
            format!("{message}\n\n{USAGE}").into()
        });
    };
    let agent = connect_to_read(flags).await?;
    let other = if let Some(name) = flags.arguments.get(1) { name } else { &node_name(&agent).await? };
    let quoted = |name: &Text| quote(name.as_bytes());
    let coordinate = async |node: &Text| -> Result<_> {
        let found = agent.coordinate(node.clone()).await.map_err(failed("Error getting coordinates"))?;
        found.ok_or_else(|| format!("Could not find a coordinate for node {}", quoted(node)).into())
    };
    let incompatible =
        || format!("The coordinates of {} and {} are incompatible", quoted(one), quoted(other));
    let rtt = coordinate(one).await?.distance_to(&coordinate(other).await?).ok_or_else(incompatible)?;
    let rtt_ms = rtt.as_secs_f64() * 1000.0;
    let end = format!(" rtt: {rtt_ms:.3} ms");
    let text = [b"Estimated ", &*out.escape(one), b" <-> ", &out.escape(other), end.as_bytes()].concat();
    out.report(text, &RoundTrip { node: one.to_string(), other: other.to_string(), rtt_ms });
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing;

    #[test]
    fn json_matches_documented_example() {
        let document = RoundTrip { node: "web-1".into(), other: "db-1".into(), rtt_ms: 0.428 };
        assert_eq!(json!(document), testing::example(&COMMAND));
    }
}
