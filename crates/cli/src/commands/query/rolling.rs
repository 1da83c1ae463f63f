//! `serf query -at-a-time`: queries the nodes in batches.
//!
//! A handler that fails sends no response, so its failure shows only at the timeout. With a sliding window, the
//! other slots would reach all nodes in that time. A batch therefore waits for the whole previous one.

use std::time::{Duration, Instant};

use serde_json::json;
use serfdom_agent::catalog::DRAINED_TAG;
use serfdom_agent::config::duration::GoDuration;
use serfdom_client::message::{Member, QueryRequest};
use serfdom_client::{Client, QueryReply, TIMEOUT, Text};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::matching_members;
use crate::commands::Failure;
use crate::commands::connect::{connect, failed};
use crate::flags::Flags;
use crate::output::{Format, Output, escape_control};

/// Maximum size of a batch. An agent accepts this many pending queries from one client.
const BATCH_MAX: usize = 256;
/// Default time for the response of each node. Deploys take longer than ordinary queries.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// The result for one node.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Status {
    Ok,
    Failed,
    Skipped,
}

/// The size of the batches, or `None` for an ordinary query.
pub(super) fn batch_size(flags: &Flags) -> Result<Option<usize>, Failure> {
    match flags.given("at-a-time").map(|_| usize::try_from(flags.integer("at-a-time"))) {
        None if flags.is_on("stop-on-failure") => Err("Error: -stop-on-failure needs -at-a-time".into()),
        None => Ok(None),
        Some(Ok(size @ 1..=BATCH_MAX)) => Ok(Some(size)),
        Some(_) => Err(format!("Error: -at-a-time must be between 1 and {BATCH_MAX}").into()),
    }
}

pub(super) async fn run(
    agent: &Client,
    mut query: QueryRequest,
    batch_size: usize,
    flags: &Flags,
    format: Format,
    out: &mut Output,
) -> Result<(), Failure> {
    // Each query would end at once, so all nodes would run their handlers at the same time.
    if query.timeout < 0 {
        return Err("Error: -timeout is negative; set the time that one node may take".into());
    }
    if query.timeout == 0 {
        query.timeout = GoDuration::from(DEFAULT_TIMEOUT).as_nanos();
    }
    let mut members = matching_members(agent, &query, "(?:alive|failed)").await?;
    members.sort_by(|a, b| a.name.cmp(&b.name));
    let mut named = query.filter_nodes.iter().flatten();
    if let Some(name) = named.find(|name| !members.iter().any(|it| it.name == **name && it.status == "alive"))
    {
        return Err(format!("Error: no live member matches -node={name}; no query was sent").into());
    }
    let mut report = Report { out, format, total: members.len(), statuses: Vec::new() };
    let mut remaining = members.iter().map(|member| &member.name).peekable();
    while remaining.peek().is_some() && !(flags.is_on("stop-on-failure") && report.count(Status::Failed) > 0)
    {
        // The agent keeps each query until its timeout, or until the connection closes.
        let agent = connect(flags).await?;
        // An operator may have drained a node during the previous batch.
        let current = matching_members(&agent, &query, "alive").await?;
        let mut batch = Vec::new();
        while batch.len() < batch_size
            && let Some(name) = remaining.next()
        {
            let reason = match current.iter().find(|member| member.name == *name) {
                _ if query.filter_nodes.is_some() => None,
                None => Some("the member is not alive, or no longer matches"),
                Some(member) => is_drained(member).then_some("the member is drained"),
            };
            match reason {
                Some(reason) => report.node(name, Status::Skipped, reason, Duration::ZERO),
                None => batch.push(name.clone()),
            }
        }
        query_batch(&agent, &query, batch, &mut report).await?;
    }
    remaining
        .for_each(|name| report.node(name, Status::Skipped, "an earlier node has failed", Duration::ZERO));
    let [ok, failed, skipped] = [Status::Ok, Status::Failed, Status::Skipped].map(|it| report.count(it));
    if format == Format::Text {
        out.line(format!("{ok} ok, {failed} failed, {skipped} skipped"));
    }
    match (ok, failed) {
        (0, 0) => Err("Error: there is no member to query; see `serf members`".into()),
        (_, 0) => Ok(()),
        _ => Err(Failure::Exit(1)),
    }
}

fn is_drained(member: &Member) -> bool {
    member.tags.get(DRAINED_TAG).is_some_and(|value| *value == "true")
}

async fn query_batch(
    agent: &Client,
    query: &QueryRequest,
    batch: Vec<Text>,
    report: &mut Report<'_>,
) -> Result<(), Failure> {
    let start = Instant::now();
    let mut pending = JoinSet::new();
    for node in batch {
        let (agent, query) = (agent.clone(), query.clone());
        pending.spawn(async move { (response(&agent, query, &node).await, node) });
    }
    while let Some(done) = pending.join_next().await {
        match done.map_err(failed("Error"))? {
            (Ok(response), node) => report.node(&node, Status::Ok, &response, start.elapsed()),
            (Err(reason), node) => report.node(&node, Status::Failed, &reason, start.elapsed()),
        }
    }
    Ok(())
}

/// Queries one node. Returns its response, or why there is none.
async fn response(agent: &Client, query: QueryRequest, node: &Text) -> Result<String, String> {
    let limit = GoDuration::from_nanos(query.timeout);
    let query = QueryRequest { filter_nodes: Some(vec![node.clone()]), request_ack: true, ..query };
    let receive = async {
        let mut replies =
            agent.query(query).await.map_err(|error| format!("cannot send the query: {error}"))?;
        let mut cause = "the node did not acknowledge the query";
        while let Some(reply) = replies.next().await {
            match reply.map_err(|error| format!("the result is unknown: {error}"))? {
                QueryReply::Response { from, payload } if from == *node => {
                    return Ok(Text::from(payload).to_string());
                }
                QueryReply::Ack { from } if from == *node => {
                    cause = "the handler is missing, has failed, still runs, or printed nothing or too much";
                }
                _ => {}
            }
        }
        Err(format!("no response in {limit}: {cause}"))
    };
    timeout(limit.to_std() + TIMEOUT, receive)
        .await
        .map_err(|_| "the result is unknown: the agent does not respond")?
}

/// Prints one line for each node.
struct Report<'a> {
    out: &'a mut Output,
    format: Format,
    total: usize,
    statuses: Vec<Status>,
}

impl Report<'_> {
    fn node(&mut self, node: &Text, status: Status, detail: &str, took: Duration) {
        self.statuses.push(status);
        let seconds = took.as_millis() as f64 / 1e3;
        let (word, key, time) = match status {
            Status::Ok => ("ok", "response", format!(" in {seconds:.1}s")),
            Status::Failed => ("failed", "reason", String::new()),
            Status::Skipped => ("skipped", "reason", String::new()),
        };
        if self.format == Format::Json {
            return self
                .out
                .record(&json!({"node": node.to_string(), "status": word, "seconds": seconds, key: detail}));
        }
        let (node, detail) = (escape_control(node.as_bytes()), escape_control(detail.trim_end().as_bytes()));
        self.out.line(format!("[{}/{}] {node} {word}{time}: {detail}", self.statuses.len(), self.total));
    }

    fn count(&self, status: Status) -> usize {
        self.statuses.iter().filter(|it| **it == status).count()
    }
}
