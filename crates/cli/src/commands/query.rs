//! `serf query`: sends a query and prints the responses.

mod rolling;

use serfdom_agent::check_query_filters;
use serfdom_client::QueryResponses;

use super::*;

pub(crate) const COMMAND: Command = Command {
    name: "query",
    synopsis: "Send a query to the Serf cluster",
    usage: "[options] NAME [PAYLOAD]",
    about: "Send a query to the nodes of the cluster, and print their responses until the timeout. Nodes respond with \
        the output of their event handlers.",
    #[rustfmt::skip]
    flags: &[
        FORMAT,
        Flag::list("node", "NODE").help("Query only the node with this name."),
        Flag::list("tag", "KEY=REGEXP").help("Query only nodes whose tag KEY matches."),
        Flag::duration("timeout")
            .help("Wait this long for responses. The default grows with the cluster: 3.2s for up to 9 members, 6.4s \
                for up to 99 (profile lan)."),
        Flag::switch("no-ack").help("Do not request acknowledgements."),
        Flag::integer("relay-factor")
            .help("Send a copy of each response through N other members, at most 255, in case a datagram is lost."),
        Flag::switch("early")
            .help("Exit as soon as every queried live member has responded, instead of at the timeout."),
        Flag::integer("at-a-time")
            .help("Query the nodes in batches of N, in the order of their names. A node has failed if it does not \
                respond within -timeout, which then defaults to 1m. Drained nodes are skipped unless -node names \
                them."),
        Flag::switch("stop-on-failure").help("Start no further batch of -at-a-time after a node has failed."),
        PAYLOAD_FILE,
    ],
    document: r#"{"Acks": ["n1", "n2"], "Responses": {"n1": "0.42\n"}}"#,
    output: "Text output shows each response on arrival, without the line break at its end. The JSON document is \
        printed at the end of the query. Acknowledgements are in the order of arrival, and `null` if there are none.\n\
        A query without responses is not an error, unless a filter is invalid.\n\
        With -at-a-time, each node gets one line when its result arrives. In JSON, the line has `node`, `status` (ok, \
        failed or skipped), `seconds`, and `response` or `reason`.",
    failure: "A filter is invalid or too complex, the query was rejected or interrupted, or the agent was not \
        reached. With -at-a-time, also if a node has failed or none was queried.",
    examples: &[
        ("serf query load", "Query all nodes."),
        ("serf query -tag role=web -timeout=2s uptime", "Query the web servers, with a short timeout."),
        ("serf query -early -node=db-1 load", "Query one node, and exit after its response."),
        (
            "serf query -tag role=web -at-a-time=2 -stop-on-failure deploy v17",
            "Deploy to two web servers at a time.",
        ),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let filter_tags = Some(parse_tags(flags.list(&["tag"]))?.into_iter().collect());
    let (name, payload) = name_and_payload(flags, "query", "A query name must be specified.")?;
    let relay_factor = u8::try_from(flags.integer("relay-factor"));
    let relay_factor = relay_factor.map_err(|_| "Relay factor must be between 0 and 255")?;
    let filter_nodes =
        flags.given("node").map(|_| flags.list(&["node"]).into_iter().map(Text::from).collect());
    let (request_ack, timeout) = (!flags.is_on("no-ack"), flags.duration("timeout").as_nanos());
    let query = QueryRequest { filter_nodes, filter_tags, request_ack, relay_factor, timeout, name, payload };
    let batch_size = rolling::batch_size(flags)?;
    let agent = connect(flags).await?;
    let Some(size) = batch_size else {
        // After an interrupt nothing more is printed, not even totals.
        return interruptible(send(&agent, &query, flags.is_on("early"), out), Failure::Exit(1)).await;
    };
    let interrupted = "Interrupted. The nodes of the current batch continue; no others are queried.".into();
    let result = interruptible(rolling::run(&agent, query, size, flags, out), interrupted).await;
    result.map_err(Failure::on_stderr)
}

/// Sends the query and prints its replies. With `early`, it ends once all queried live members have replied.
async fn send(agent: &Client, query: &QueryRequest, early: bool, out: &mut Output) -> Result {
    let queried = if early { matching_members(agent, query, "alive").await? } else { Vec::new() };
    let mut pending_responses: BTreeSet<_> = queried.into_iter().map(|member| member.name).collect();
    let mut pending_acks = if query.request_ack { pending_responses.clone() } else { BTreeSet::new() };
    let mut replies = agent.query(query.clone()).await.map_err(failed("Error sending query"))?;
    // The agent sends every filter, because HashiCorp's agents may answer one that ours reject.
    let filters = check_query_filters(query);
    if let Err(error) = &filters {
        info::warn(&format!("members that run Serfdom ignore this query: {error}"));
    }
    out.line_unless_json(out.with_name("Query '", &query.name, "' dispatched"));
    // Only JSON output keeps the replies.
    let (mut acks, mut responses, mut ack_count, mut response_count) =
        (Vec::new(), BTreeMap::new(), 0_u64, 0_u64);
    while out.error.is_none() && !(early && pending_acks.is_empty() && pending_responses.is_empty()) {
        match next_reply(&mut replies).await {
            Some(QueryReply::Ack { from }) => {
                out.line_unless_json(out.with_name("Ack from '", &from, "'"));
                pending_acks.remove(&from);
                acks.extend(out.is_json.then(|| from.to_string()));
                ack_count += 1;
            }
            Some(QueryReply::Response { from, payload }) => {
                // Most commands end their output with a line break.
                let text = out.escape_block(payload.strip_suffix(b"\n").unwrap_or(&payload));
                out.line_unless_json([out.with_name("Response from '", &from, "': "), text].concat());
                pending_responses.remove(&from);
                responses.extend(out.is_json.then(|| (from.to_string(), Text::from(payload).to_string())));
                response_count += 1;
            }
            None => break,
        }
    }
    if query.request_ack {
        out.line_unless_json(format!("Total Acks: {ack_count}"));
    }
    let total = format!("Total Responses: {response_count}");
    // `null` if there are none, as in HashiCorp's Serf.
    let acks = Some(acks).filter(|acks| !acks.is_empty());
    out.report(total, &json!({"Acks": acks, "Responses": responses}));
    exit_code(filters.is_ok() || ack_count + response_count > 0)
}

/// If the agent disconnects, the query ends without an error, as in HashiCorp's Serf.
async fn next_reply(replies: &mut QueryResponses) -> Option<QueryReply> {
    while let Some(reply) = replies.next().await {
        match reply {
            Ok(reply) => return Some(reply),
            Err(Error::Closed) => {
                note("the connection to the agent was lost, so responses may be missing.");
                return None;
            }
            Err(error) => error_line(&format!("Note: invalid response: {error}")),
        }
    }
    if let lost @ 1.. = replies.lost() {
        error_line(&format!(
            "Note: {lost} responses were dropped: they arrived faster than they were printed."
        ));
    }
    None
}

/// The members that pass the filters of a query, and whose status matches an expression. Sorted by name.
async fn matching_members(agent: &Client, query: &QueryRequest, status: &str) -> Result<Vec<Member>> {
    // Agents anchor the expressions of a member filter, but those of a query match anywhere.
    let anywhere = |(tag, expression): &(Text, Text)| {
        (tag.clone(), Text::from([b"(?s).*(?:", expression.as_bytes(), b").*"].concat()))
    };
    let tags = query.filter_tags.as_ref().map(|tags| tags.iter().map(anywhere).collect());
    let filter = MembersFilteredRequest { tags, status: status.into(), name: Text::default() };
    let members = members::list(agent, filter).await.map_err(failed("Error retrieving members"))?;
    let names = query.filter_nodes.as_ref();
    Ok(members.into_iter().filter(|member| names.is_none_or(|names| names.contains(&member.name))).collect())
}
