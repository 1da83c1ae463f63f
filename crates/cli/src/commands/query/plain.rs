//! `serf query` without `-results` and `-at-a-time`: prints acknowledgements and responses, as HashiCorp's Serf does.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use serfdom_agent::check_query_filters;
use serfdom_client::message::QueryRequest;
use serfdom_client::{Client, Error, QueryReply, Text};

use super::dispatch::{Replies, dispatch};
use super::targets::{live_names, member_filter};
use crate::command::{Result, exit_code, failed};
use crate::output::{Output, error_line, escape_control, note, warn};
use crate::selector::MemberSelector;

/// Sends the query and prints its replies. With `early`, it ends once all queried live members have replied.
pub(super) async fn run(
    agent: &Client,
    query: &QueryRequest,
    selector: &MemberSelector,
    early: bool,
    out: &mut Output,
) -> Result {
    let nodes =
        if selector.has_conditions() { Some(live_names(agent, query, selector).await?) } else { None };
    let mut pending_responses = BTreeSet::new();
    match &nodes {
        Some(nodes) => pending_responses.extend(nodes.iter().cloned()),
        None if early => {
            let members = selector.members(agent, member_filter(query, "alive")).await?;
            pending_responses.extend(members.into_iter().map(|member| member.name));
        }
        None => {}
    }
    let mut pending_acks = if query.request_ack { pending_responses.clone() } else { BTreeSet::new() };

    let mut replies =
        dispatch(agent, query, nodes.as_deref()).await.map_err(failed("Error sending query"))?;
    // The agent sends every filter, because HashiCorp's agents may answer one that ours reject.
    let filters = check_query_filters(query);
    if let Err(error) = &filters {
        warn(&format!("members that run Serfdom ignore this query: {error}"));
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

    if response_count == 0 && filters.is_ok() && out.error.is_none() {
        note(&silence_hint(query, ack_count));
    }
    exit_code(filters.is_ok() || ack_count + response_count > 0)
}

/// The likely reason why no node has responded.
fn silence_hint(query: &QueryRequest, acks: u64) -> String {
    if query.request_ack && acks == 0 {
        return "no node has acknowledged the query. Compare its filters with `serf members`.".into();
    }
    let name = escape_control(&query.name);
    format!(
        "no node has responded. A node needs a handler for 'query:{name}' that exits with 0 and prints a short \
         text. With -results, each node reports why."
    )
}

/// If the agent disconnects, the query ends without an error, as in HashiCorp's Serf.
async fn next_reply(replies: &mut Replies) -> Option<QueryReply> {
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
    if let lost @ 1.. = replies.lost {
        error_line(&format!(
            "Note: {lost} responses were dropped: they arrived faster than they were printed."
        ));
    }
    None
}
