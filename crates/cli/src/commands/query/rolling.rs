//! `serf query -at-a-time`: queries the nodes in batches.
//!
//! A handler that fails sends no response, so its failure shows only at the timeout. With a sliding window, the
//! other slots would reach all nodes in that time. A batch therefore waits for the whole previous one.

use serfdom_agent::catalog::DRAINED_TAG;
use tokio::task::JoinSet;

use super::*;

/// Maximum size of a batch. An agent accepts this many pending queries from one client.
const BATCH_MAX: usize = 256;
/// Default time for the response of each node. Deploys take longer than ordinary queries.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// The size of the batches, or `None` for an ordinary query.
pub(super) fn batch_size(flags: &Flags) -> Result<Option<usize>> {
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
    size: usize,
    flags: &Flags,
    out: &mut Output,
) -> Result {
    match query.timeout {
        // Each query would end at once, so all nodes would run their handlers at the same time.
        ..0 => return Err("Error: -timeout is negative; set the time that one node may take".into()),
        0 => query.timeout = GoDuration::from(DEFAULT_TIMEOUT).as_nanos(),
        _ => {}
    }
    let members = matching_members(agent, &query, "(?:alive|failed)").await?;
    let is_alive = |name: &Text| members.iter().any(|it| it.name == *name && it.status == "alive");
    if let Some(name) = query.filter_nodes.iter().flatten().find(|name| !is_alive(name)) {
        return Err(format!("Error: no live member matches -node={name}; no query was sent").into());
    }
    let mut report = Report { total: members.len(), ..Report::default() };
    let mut remaining = members.into_iter().map(|member| member.name);
    while remaining.len() > 0 && !(flags.is_on("stop-on-failure") && report.failed > 0) {
        if out.error.is_some() {
            let (count, total) = (remaining.len(), report.total);
            return Err(format!(
                "Error: results cannot be printed; {count} of {total} nodes were not queried"
            )
            .into());
        }
        // The agent keeps each query until its timeout, or until the connection closes.
        let agent = reconnect(flags).await?;
        // An operator may have drained a node during the previous batch.
        let current = matching_members(&agent, &query, "alive").await?;
        let mut batch = JoinSet::new();
        while batch.len() < size
            && let Some(node) = remaining.next()
        {
            let is_drained = |member: &Member| member.tags.get(DRAINED_TAG).is_some_and(|it| *it == "true");
            let reason = match current.iter().find(|member| member.name == node) {
                _ if query.filter_nodes.is_some() => None,
                None => Some("the member is not alive, or no longer matches"),
                Some(member) => is_drained(member).then_some("the member is drained"),
            };
            if let Some(reason) = reason {
                report.print(&node, Outcome::Skipped(reason), Duration::ZERO, out);
                continue;
            }
            let (agent, query) = (agent.clone(), query.clone());
            batch.spawn(async move { (response(&agent, query, &node).await, node) });
        }
        let start = Instant::now();
        while let Some(done) = batch.join_next().await {
            let (result, node) = done.map_err(failed("Error"))?;
            report.print(&node, result.map_or_else(Outcome::Failed, Outcome::Ok), start.elapsed(), out);
        }
    }
    for node in remaining {
        report.print(&node, Outcome::Skipped("an earlier node has failed"), Duration::ZERO, out);
    }
    let Report { ok, failed, skipped, .. } = report;
    out.line_unless_json(format!("{ok} ok, {failed} failed, {skipped} skipped"));
    if ok + failed == 0 {
        return Err("Error: there is no member to query; see `serf members`".into());
    }
    exit_code(failed == 0)
}

/// Queries one node. Returns its response, or why there is none.
async fn response(agent: &Client, query: QueryRequest, node: &Text) -> Result<String, String> {
    let limit = GoDuration::from_nanos(query.timeout);
    let query = QueryRequest { filter_nodes: Some(vec![node.clone()]), request_ack: true, ..query };
    let receive = async {
        let mut replies = agent.query(query).await.map_err(|it| format!("cannot send the query: {it}"))?;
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
    let result = timeout(limit.to_std() + TIMEOUT, receive).await;
    result.map_err(|_| "the result is unknown: the agent does not respond")?
}

/// The response of a node, or the reason why there is none.
enum Outcome {
    Ok(String),
    Failed(String),
    Skipped(&'static str),
}

/// Numbers of nodes.
#[derive(Default)]
struct Report {
    total: usize,
    ok: usize,
    failed: usize,
    skipped: usize,
}

impl Report {
    /// Counts a node and prints its line.
    fn print(&mut self, node: &Text, outcome: Outcome, took: Duration, out: &mut Output) {
        let seconds = took.as_millis() as f64 / 1e3;
        let (count, status, time, key, detail) = match &outcome {
            Outcome::Ok(text) => (&mut self.ok, "ok", &*format!(" in {seconds:.1}s"), "response", &**text),
            Outcome::Failed(reason) => (&mut self.failed, "failed", "", "reason", &**reason),
            Outcome::Skipped(reason) => (&mut self.skipped, "skipped", "", "reason", *reason),
        };
        *count += 1;
        let progress = format!("[{}/{}]", self.ok + self.failed + self.skipped, self.total);
        let text = escape_control(format!("{progress} {node} {status}{time}: {}", detail.trim_end()));
        out.record(
            text,
            &json!({"node": node.to_string(), "status": status, "seconds": seconds, key: detail}),
        );
    }
}
