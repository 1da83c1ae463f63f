//! `serf reachability`: tests whether all live members acknowledge a query.

use std::collections::BTreeSet;
use std::time::Instant;

use serde_json::{Value, json};
use serfdom_client::message::{QueryRequest, Status};
use serfdom_client::{Client, Error, QueryReply, Text};

use crate::command::{Command, Result, exit_code, failed};
use crate::connect::{block_on, connect_to_read, interruptible};
use crate::flags::{Flag, Flags};
use crate::output::{FORMAT, Output};

pub(crate) const COMMAND: Command = Command {
    name: "reachability",
    synopsis: "Test network reachability",
    about: "Test whether gossip reaches the whole cluster. The command sends a query that every live \
        member should acknowledge, and lists the ones that did not.",
    flags: &[Flag::switch("verbose").help("Show each acknowledgement and the response times."), FORMAT],
    document: r#"{
  "reachable": false, "members": 3, "live": 2, "acks": ["n1"], "missing": ["n2"], "strangers": [],
  "duplicates": [], "query_seconds": 3.2, "last_ack_seconds": 0.19
}"#,
    output: "`missing` lists live members that did not acknowledge. `strangers` lists nodes that \
        acknowledged but are not live members. `duplicates` lists names that acknowledged more than once, \
        which means that two nodes may have the same name. You get the JSON even if the test fails, and \
        -verbose does not change it.",
    failure: "A live member did not acknowledge, an acknowledgement was unexpected, or the agent could not \
        be reached.",
    examples: &[
        ("serf reachability -verbose", "Show each acknowledgement."),
        (
            "serf reachability -format=json | jq -r '.missing[]'",
            "Print the members that did not acknowledge.",
        ),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

/// Every node acknowledges this query without passing it to event handlers.
const PING: &str = "_serf_ping";
const TIPS: &str = "
Troubleshooting tips:
* Ensure that the bind addr:port is accessible by all other nodes
* If an advertise address is set, ensure it routes to the bind address
* Check that no nodes are behind a NAT
* If nodes are behind firewalls or iptables, check that Serf traffic is permitted (UDP and TCP)
* Verify networking equipment is functional";

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let agent = connect_to_read(flags).await?;
    interruptible(test(&agent, flags.is_on("verbose"), out), "Test interrupted".into()).await
}

async fn test(agent: &Client, verbose: bool, out: &mut Output) -> Result {
    let members = agent.members().await.map_err(failed("Error getting members"))?;
    let live = members.iter().filter(|it| it.status() == Status::Alive).map(|it| it.name.clone()).collect();
    let mut result = TestResult { members: members.len(), live, ..TestResult::default() };
    out.line_unless_json(format!("Total members: {}, live members: {}", members.len(), result.live.len()));

    let start = Instant::now();
    let query = QueryRequest { name: PING.into(), request_ack: true, ..QueryRequest::default() };
    let mut replies = agent.query(query).await.map_err(failed("Error sending query"))?;
    out.line_unless_json("Starting reachability test...");
    while let Some(reply) = replies.next().await {
        let from = match reply {
            Ok(QueryReply::Ack { from }) => from,
            Ok(QueryReply::Response { .. }) | Err(Error::BadResponse(_)) => continue,
            // After an error, missing acks do not indicate unreachable nodes.
            Err(error) => return Err(failed("Test interrupted")(error)),
        };
        result.last_ack_seconds = start.elapsed().as_secs_f64();
        if verbose {
            out.line_unless_json(out.with_name("\tAck from '", &from, "'"));
        }
        if let Some(from) = result.acks.replace(from) {
            out.line_unless_json(out.with_name("Duplicate response from '", &from, "'"));
            result.duplicates.insert(from);
        }
    }
    if replies.lost() > 0 {
        return Err("Test interrupted: acknowledgements arrived too fast".into());
    }
    result.query_seconds = start.elapsed().as_secs_f64();
    if verbose {
        let (total, last) = (result.query_seconds, result.last_ack_seconds);
        out.line_unless_json(format!("Query time: {total:.2} sec, time to last response: {last:.2} sec"));
    }
    if !result.duplicates.is_empty() {
        out.line_unless_json(
            "Duplicate responses means there is a misconfiguration. Verify that node names are unique.",
        );
    }
    out.report(result.text(out), &result.document());
    exit_code(result.is_good())
}

#[derive(Default)]
struct TestResult {
    members: usize,
    live: BTreeSet<Text>,
    acks: BTreeSet<Text>,
    /// Nodes that acknowledged more than once.
    duplicates: BTreeSet<Text>,
    query_seconds: f64,
    last_ack_seconds: f64,
}

impl TestResult {
    /// Live members that did not acknowledge.
    fn missing(&self) -> BTreeSet<Text> {
        &self.live - &self.acks
    }

    /// Nodes that acknowledged but are not live members.
    fn strangers(&self) -> BTreeSet<Text> {
        &self.acks - &self.live
    }

    fn is_good(&self) -> bool {
        self.acks == self.live && self.duplicates.is_empty()
    }

    fn text(&self, out: &Output) -> Vec<u8> {
        let (missing, strangers) = (self.missing(), self.strangers());
        let (finding, names, meaning) = if !missing.is_empty() {
            (
                "Received less acks than live nodes! Missing acks from:",
                missing,
                "This could mean Serf gossip packets are being lost due to a misconfiguration or network issue.",
            )
        } else if !strangers.is_empty() {
            (
                "Received more acks than live nodes! Acks from non-live nodes:",
                strangers,
                "This could mean Serf is detecting false-failures due to a misconfiguration or network issue.",
            )
        } else {
            return "Successfully contacted all live nodes".into();
        };
        let names = names.iter().flat_map(|name| out.with_name("\t", name, "\n"));
        let end = format!("{meaning}\n{TIPS}");
        format!("{finding}\n").bytes().chain(names).chain(end.bytes()).collect()
    }

    fn document(&self) -> Value {
        let texts = |names: &BTreeSet<Text>| names.iter().map(Text::to_string).collect::<Value>();
        json!({
            "reachable": self.is_good(),
            "members": self.members,
            "live": self.live.len(),
            "acks": texts(&self.acks),
            "missing": texts(&self.missing()),
            "strangers": texts(&self.strangers()),
            "duplicates": texts(&self.duplicates),
            "query_seconds": self.query_seconds,
            "last_ack_seconds": self.last_ack_seconds,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[test]
    fn json_matches_documented_example() {
        let result = TestResult {
            members: 3,
            live: ["n1", "n2"].map(Text::from).into(),
            acks: ["n1".into()].into(),
            duplicates: BTreeSet::new(),
            query_seconds: 3.2,
            last_ack_seconds: 0.19,
        };
        assert_eq!(result.document(), testing::example(&COMMAND));
    }
}
