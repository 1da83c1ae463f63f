//! `serf query`: sends a query and prints the responses.

mod rolling;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use serfdom_client::message::{Member, MembersFilteredRequest, QueryRequest};
use serfdom_client::{Client, Error, QueryReply, QueryResponses, Text};

use super::connect::{failed, interruptible, with_agent};
use super::{Command, FORMAT, Failure, note_if_empty, pairs, parse_tags, payload};
use crate::flags::{Flag, Flags};
use crate::output::{Format, Output, error_line, note};

pub(crate) const COMMAND: Command = Command {
    name: "query",
    synopsis: "Send a query to the Serf cluster",
    usage: "[options] NAME [PAYLOAD]",
    about: &["Send a query to the nodes of the cluster, and print their responses until the timeout. Nodes \
              respond with the output of their event handlers."],
    flags: &[
        FORMAT,
        Flag::list("node", "NODE").help("Query only the node with this name."),
        Flag::list("tag", "KEY=REGEXP").help("Query only nodes whose tag KEY matches."),
        Flag::duration("timeout", "DURATION").help(
            "Wait this long for responses. The default grows with the cluster: 3.2s for up to 9 members, \
             6.4s for up to 99 (profile lan).",
        ),
        Flag::switch("no-ack").help("Do not request acknowledgements."),
        Flag::integer("relay-factor", "N").help(
            "Send a copy of each response through N other members, at most 255, in case a datagram is lost.",
        ),
        Flag::switch("early")
            .help("Exit as soon as every queried live member has responded, instead of at the timeout."),
        Flag::integer("at-a-time", "N").help(
            "Query the nodes in batches of N, in the order of their names. A node has failed if it does not \
             respond within -timeout, which then defaults to 1m. Drained nodes are skipped unless -node names \
             them.",
        ),
        Flag::switch("stop-on-failure").help("Start no further batch of -at-a-time after a node has failed."),
        payload::FLAG,
    ],
    document: r#"{"Acks": ["n1", "n2"], "Responses": {"n1": "0.42\n"}}"#,
    output: &[
        "Text output shows each response on arrival, without the line break at its end. The JSON document \
         is printed at the end of the query. Acknowledgements are in the order of arrival, and `null` if \
         there are none.",
        "A query without responses is not an error.",
        "With -at-a-time, each node gets one line when its result arrives. In JSON, the line has `node`, \
         `status` (ok, failed or skipped), `seconds`, and `response` or `reason`.",
    ],
    failure: "The query was rejected or interrupted, or the agent was not reached. With -at-a-time, also if \
              a node has failed or none was queried.",
    examples: &[
        ("serf query load", "Query all nodes."),
        ("serf query -tag role=web -timeout=2s uptime", "Query the web servers, with a short timeout."),
        ("serf query -early -node=db-1 load", "Query one node, and exit after its response."),
("serf query -tag role=web -at-a-time=2 -stop-on-failure deploy v17", "Deploy to two web servers at a time."),
    ],
    run,
    ..Command::PLAIN
};

fn run(flags: &Flags, out: &mut Output) -> Result<(), Failure> {
    let query = request(flags)?;
    note_if_empty("query", &query.name);
    let early = flags.is_on("early");
    let format = Format::named(&flags.text("format"))
        .map_err(|_| format!("Invalid format: {}", flags.text("format")))?;
    let batch_size = rolling::batch_size(flags)?;
    with_agent(flags, async |agent| {
        if let Some(size) = batch_size {
            let interrupted = "Interrupted. The nodes of the current batch continue; no others are queried.";
            let result =
                interruptible(rolling::run(&agent, query, size, flags, format, out), interrupted.into())
                    .await;
            return result.map_err(Failure::on_stderr);
        }
        let print_replies = async {
            let (name, acks) = (query.name.clone(), query.request_ack);
            let pending = if early { Some(expected_replies(&agent, &query).await?) } else { None };
            let replies = agent.query(query).await.map_err(failed("Error sending query"))?;
            let mut replies = ReplyStream { replies, pending };
            match format {
                Format::Text => print(&name, acks, &mut replies, out).await,
                Format::Json => out.report(format, "", &collect(&mut replies).await),
            }
            Ok(())
        };
        // After an interrupt nothing more is printed, not even totals.
        interruptible(print_replies, Failure::Exit(1)).await
    })
}

fn request(flags: &Flags) -> Result<QueryRequest, Failure> {
    let tags = parse_tags(flags.list("tag"))?;
    let (name, payload) = payload::name_and_payload(flags, "A query name must be specified.")?;
    let relay_factor =
        u8::try_from(flags.integer("relay-factor")).map_err(|_| "Relay factor must be between 0 and 255")?;
    let payload = payload::payload(flags, payload)?;
    let nodes: Vec<Text> = flags.list("node").into_iter().map(Text::from).collect();
    Ok(QueryRequest {
        filter_nodes: Some(nodes).filter(|nodes| !nodes.is_empty()),
        filter_tags: Some(pairs(tags)),
        request_ack: !flags.is_on("no-ack"),
        relay_factor,
        timeout: flags.duration("timeout").as_nanos(),
        name,
        payload,
    })
}

/// Prints each reply on arrival, then the totals.
async fn print(name: &Text, acks_wanted: bool, replies: &mut ReplyStream, out: &mut Output) {
    let escaping = out.escaping();
    let quoted = |before: &str, name: &Text, after: &[u8]| {
        [before.as_bytes(), b" '", &*escaping.name(name.as_bytes()), b"'", after].concat()
    };
    out.line(quoted("Query", name, b" dispatched"));
    let (mut acks, mut responses) = (0_u64, 0_u64);
    while !out.has_failed()
        && let Some(reply) = replies.next().await
    {
        match reply {
            QueryReply::Ack { from } => {
                acks += 1;
                out.line(quoted("Ack from", &from, b""));
            }
            QueryReply::Response { from, payload } => {
                responses += 1;
                // Most commands end their output with a line break.
                let payload = payload.strip_suffix(b"\n").unwrap_or(&payload);
                out.line(quoted("Response from", &from, &[b": ", &*escaping.block(payload)].concat()));
            }
        }
    }
    if acks_wanted {
        out.line(format!("Total Acks: {acks}"));
    }
    out.line(format!("Total Responses: {responses}"));
}

/// All replies, until the query ends.
async fn collect(replies: &mut ReplyStream) -> Value {
    // `null` if there are none, as in HashiCorp's Serf.
    let mut acks: Option<Vec<String>> = None;
    let mut responses = BTreeMap::new();
    while let Some(reply) = replies.next().await {
        match reply {
            QueryReply::Ack { from } => {
                acks.get_or_insert_default().push(from.to_string());
            }
            QueryReply::Response { from, payload } => {
                responses.insert(from.to_string(), Text::from(payload).to_string());
            }
        }
    }
    json!({"Acks": acks, "Responses": responses})
}

/// The members that pass the filters of a query, and whose status matches an expression.
async fn matching_members(
    agent: &Client,
    query: &QueryRequest,
    status: &str,
) -> Result<Vec<Member>, Failure> {
    // Agents anchor the expressions of a member filter, but those of a query match anywhere.
    let anywhere = |(tag, expression): &(Text, Text)| {
        (tag.clone(), Text::from([b"(?s).*(?:", expression.as_bytes(), b").*"].concat()))
    };
    let tags = query.filter_tags.as_ref().map(|tags| tags.iter().map(anywhere).collect());
    let filter = MembersFilteredRequest { tags, status: status.into(), name: Text::default() };
    let members = agent.members_filtered(filter).await.map_err(failed("Error retrieving members"))?;
    let names = query.filter_nodes.as_ref();
    Ok(members.into_iter().filter(|member| names.is_none_or(|names| names.contains(&member.name))).collect())
}

/// The replies to expect from live members: names of nodes, and whether the reply is an acknowledgement.
async fn expected_replies(agent: &Client, query: &QueryRequest) -> Result<BTreeSet<(Text, bool)>, Failure> {
    let queried = matching_members(agent, query, "alive").await?.into_iter().map(|member| member.name);
    let replies = queried.flat_map(|name| [(name.clone(), true), (name, false)]);
    Ok(replies.filter(|(_, is_ack)| query.request_ack || !is_ack).collect())
}

/// Replies to a query. They end at its timeout or, if `pending` is set, once all of these have arrived.
struct ReplyStream {
    replies: QueryResponses,
    pending: Option<BTreeSet<(Text, bool)>>,
}

impl ReplyStream {
    /// The next reply. If the agent disconnects, the query ends without an error, as in HashiCorp's Serf.
    async fn next(&mut self) -> Option<QueryReply> {
        if self.pending.as_ref().is_some_and(BTreeSet::is_empty) {
            return None;
        }
        loop {
            match self.replies.next().await {
                Some(Ok(reply)) => {
                    if let Some(pending) = &mut self.pending {
                        let (QueryReply::Ack { from } | QueryReply::Response { from, .. }) = &reply;
                        pending.remove(&(from.clone(), matches!(reply, QueryReply::Ack { .. })));
                    }
                    return Some(reply);
                }
                None if self.replies.lost() > 0 => {
                    let lost = self.replies.lost();
                    error_line(&format!(
                        "Note: {lost} responses were dropped: they arrived faster than they were printed."
                    ));
                    return None;
                }
                None => return None,
                Some(Err(Error::Closed)) => {
                    note("the connection to the agent was lost, so responses may be missing.");
                    return None;
                }
                Some(Err(error)) => error_line(&format!("Note: invalid response: {error}")),
            }
        }
    }
}
