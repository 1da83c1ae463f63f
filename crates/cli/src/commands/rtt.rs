//! `serf rtt`: estimates the round trip time between two nodes.

use serfdom_agent::members::RoundTrip;
use serfdom_agent::text::quote;
use serfdom_client::message::Coordinate;
use serfdom_client::{Client, Text};

use super::connect::{arguments, failed, node_name, with_agent};
use super::{Command, FORMAT, Failure, format};
use crate::flags::Flags;
use crate::output::Output;

pub(crate) const COMMAND: Command = Command {
    name: "rtt",
    synopsis: "Estimates network round trip time between nodes",
    usage: "[options] NODE [NODE]",
    about: &["Estimate the round trip time between two nodes from their network coordinates, without \
              sending them anything. With one name, the other node is the agent's own. Use the names \
              that `serf members` shows."],
    flags: &[FORMAT],
    usage_error: Some(USAGE),
    document: r#"{"node": "web-1", "other": "db-1", "rtt_ms": 0.428}"#,
    output: &["`rtt_ms` is in milliseconds."],
    failure: "A node is unknown or has no coordinate, or the agent was not reached.",
    examples: &[("serf rtt web-1 db-1", "Estimate the round trip time between two nodes.")],
    run,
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

fn run(flags: &Flags, out: &mut Output) -> Result<(), Failure> {
    let mut names = arguments(flags).into_iter();
    let (Some(one), other, None) = (names.next(), names.next(), names.next()) else {
        return Err(Failure::Usage("One or two node names must be specified".to_owned()));
    };
    let format = format(flags)?;
    let (other, rtt) = with_agent(flags, async |agent| {
        let other = match other {
            Some(name) => name,
            None => node_name(&agent).await?,
        };
        let ours = coordinate(&agent, &one).await?;
        let theirs = coordinate(&agent, &other).await?;
        let rtt = ours.distance_to(&theirs).ok_or_else(|| {
            let (one, other) = (quote(one.as_bytes()), quote(other.as_bytes()));
            format!("The coordinates of {one} and {other} are incompatible")
        })?;
        Ok((other, rtt))
    })?;
    let escaping = out.escaping();
    let rtt_ms = rtt.as_secs_f64() * 1000.0;
    let document = RoundTrip { node: one.to_string(), other: other.to_string(), rtt_ms };
    let (one, other) = (escaping.text(one.as_bytes()), escaping.text(other.as_bytes()));
    let rtt = format!(" rtt: {rtt_ms:.3} ms");
    out.report(format, [b"Estimated ", &*one, b" <-> ", &*other, rtt.as_bytes()].concat(), &document);
    Ok(())
}

async fn coordinate(agent: &Client, node: &Text) -> Result<Coordinate, Failure> {
    let found = agent.coordinate(node.clone()).await.map_err(failed("Error getting coordinates"))?;
    found.ok_or_else(|| format!("Could not find a coordinate for node {}", quote(node.as_bytes())).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::example;

    #[test]
    fn json_matches_documented_example() {
        let document = RoundTrip { node: "web-1".into(), other: "db-1".into(), rtt_ms: 0.428 };
        assert_eq!(serde_json::json!(document), example(&COMMAND));
    }
}
