//! Sends a query, and finds the outcome on each node: from the result of its handlers, or else from its response.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::join_all;
use serfdom_agent::config::duration::GoDuration;
use serfdom_client::message::{MembersFilteredRequest, QueryRequest};
use serfdom_client::remote::queries;
use serfdom_client::remote::queries::{Availability, HandlerResult, MemberError, Progress, Watch};
use serfdom_client::{Client, Error, QueryReply, TIMEOUT, Text};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::dispatch::{DispatchError, Replies, dispatch};
use crate::command::Result;
use crate::rolling::report::Outcome;

/// Time between two requests for the members that have failed, and after a call that was lost.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Time limit for a call that the agent passes to a member. The agent has a shorter one.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

const AGENT_IS_SILENT: &str = "the result is unknown: the agent does not respond";
const MEMBER_IS_GONE: &str = "the result is unknown: the member has failed or left";

/// Why the replies to a query end before its timeout. It is the reason for all nodes without a result.
#[derive(Debug, thiserror::Error)]
enum Interruption {
    #[error("{AGENT_IS_SILENT}")]
    SilentAgent,
    #[error("cannot send the query: {0}")]
    NotSent(DispatchError),
    #[error("the result is unknown: {0}")]
    Connection(Error),
}

/// How a query selects its nodes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Addressing {
    Names,
    /// Its own filters select exactly these nodes.
    Filters,
}

/// A query that has been sent.
pub(super) struct Execution<'a> {
    agent: &'a Client,
    /// The timeout, as text for a reason.
    limit: String,
    /// The nodes that report the results of their handlers.
    watches: BTreeMap<Text, Watch>,
    calls: Semaphore,
    received: watch::Receiver<Received>,
    _receiver: JoinSet<()>,
}

/// What the agent has reported so far.
#[derive(Default)]
struct Received {
    acks: BTreeSet<Text>,
    responses: BTreeMap<Text, String>,
    /// The members that have failed or left.
    gone: BTreeSet<Text>,
    /// Set at the timeout of the query.
    end: Option<Result<(), Interruption>>,
}

impl<'a> Execution<'a> {
    pub(super) async fn start(
        agent: &'a Client,
        query: &QueryRequest,
        nodes: &[Text],
        addressing: Addressing,
    ) -> Self {
        let calls = Semaphore::new(queries::CALLS_MAX);
        let open = async |node: &Text| {
            let _permit = calls.acquire().await;
            let watch = timeout(CALL_TIMEOUT, queries::watch(agent, &node.to_string(), query)).await;
            // After any error, the node can still respond in the ordinary way.
            Some((node.clone(), watch.ok()?.ok()?.ok()?))
        };
        let mut watches: BTreeMap<_, _> =
            join_all(nodes.iter().map(open)).await.into_iter().flatten().collect();

        let query = QueryRequest { request_ack: true, ..query.clone() };
        let names = if addressing == Addressing::Names { Some(nodes) } else { None };
        let sent = timeout(TIMEOUT, dispatch(agent, &query, names)).await;
        let sent = sent.map_err(|_| Interruption::SilentAgent);
        let sent = sent.and_then(|sent| sent.map_err(Interruption::NotSent));

        let limit = GoDuration::from_nanos(query.timeout);
        let (sender, received) = watch::channel(Received::default());
        let mut receiver = JoinSet::new();
        match sent {
            Ok(replies) => _ = receiver.spawn(receive(agent.clone(), replies, limit.to_std(), sender)),
            Err(reason) => {
                watches.clear();
                sender.send_modify(|received| received.end = Some(Err(reason)));
            }
        }

        let limit = if query.timeout > 0 { limit.to_string() } else { "the default timeout".to_owned() };
        Self { agent, limit, watches, calls, received, _receiver: receiver }
    }

    /// The availability of a node before the query, if the node has reported it.
    pub(super) fn availability_before(&self, node: &Text) -> Option<&Availability> {
        self.watches.get(node).map(|watch| &watch.availability)
    }

    /// Waits for the outcome on one node.
    pub(super) async fn outcome(&self, node: &Text) -> Outcome {
        let Some(watch) = self.watches.get(node) else {
            return self.response(node).await.unwrap_or_else(|| self.silence(node));
        };

        loop {
            let has_ended = self.received.borrow().end.is_some();
            let progress = {
                let _permit = self.calls.acquire().await;
                timeout(CALL_TIMEOUT, queries::progress(self.agent, &node.to_string(), watch)).await
            };
            let Ok(Ok(progress)) = progress else {
                // The handler may have restarted this agent after its response.
                return self.response(node).await.unwrap_or_else(|| Outcome::unknown(AGENT_IS_SILENT));
            };

            let limit = &self.limit;
            match progress {
                Ok(Progress::Ended(result)) => return self.with_result(node, result).await,
                Ok(Progress::Running) if has_ended => {
                    return Outcome::failed(format!("the handler still runs after {limit}; raise -timeout"));
                }
                Ok(Progress::Waiting) if has_ended => {
                    let reason = format!("the node has not received the query within {limit}");
                    return self.response_or(node, Outcome::failed(reason));
                }
                Ok(Progress::Running | Progress::Waiting) => {}
                Err(MemberError::Unanswered(error)) if has_ended => {
                    return self.lost(node, &format!("the result is unknown: {error}"));
                }
                Err(MemberError::Unanswered(_)) => sleep(POLL_INTERVAL).await,
                Err(MemberError::Gone) => return self.lost(node, MEMBER_IS_GONE),
                _ => {
                    return self.lost(
                        node,
                        "the result is unknown: the agent of the member has restarted, or has dropped it",
                    );
                }
            }
        }
    }

    /// Whether the handlers of a node still run, or wait for their turn. The call takes up to a second.
    pub(super) async fn is_running(&self, node: &Text) -> bool {
        let Some(watch) = self.watches.get(node) else { return false };

        let _permit = self.calls.acquire().await;
        let progress = queries::progress(self.agent, &node.to_string(), watch).await;
        matches!(progress, Ok(Ok(Progress::Running) | Err(MemberError::Unanswered(_))))
    }

    async fn with_result(&self, node: &Text, mut result: HandlerResult) -> Outcome {
        if result.may_respond {
            if let Some(outcome) = self.response(node).await {
                return outcome;
            }
            result.reason += &format!(", and none of its clients has responded within {}", self.limit);
        }
        Outcome::of(result)
    }

    /// The outcome on a node whose result is lost. Its response may have arrived before.
    fn lost(&self, node: &Text, reason: &str) -> Outcome {
        self.response_or(node, Outcome::unknown(reason))
    }

    fn response_or(&self, node: &Text, failure: Outcome) -> Outcome {
        match self.received.borrow().responses.get(node) {
            Some(response) => Outcome::response(response),
            None => failure,
        }
    }

    /// Waits for the ordinary response. `None` at the timeout.
    async fn response(&self, node: &Text) -> Option<Outcome> {
        let mut received = self.received.clone();
        let is_decided =
            |it: &Received| it.responses.contains_key(node) || it.gone.contains(node) || it.end.is_some();
        let received = received.wait_for(is_decided).await.ok()?;

        match (received.responses.get(node), &received.end) {
            (Some(response), _) => Some(Outcome::response(response)),
            (None, Some(Err(reason @ Interruption::NotSent(_)))) => Some(Outcome::failed(reason.to_string())),
            (None, Some(Err(reason))) => Some(Outcome::unknown(reason.to_string())),
            (None, _) if received.gone.contains(node) => Some(Outcome::unknown(MEMBER_IS_GONE)),
            (None, _) => None,
        }
    }

    /// The outcome on a node that reports no results, and has not responded.
    fn silence(&self, node: &Text) -> Outcome {
        let start = format!("no response in {}", self.limit);
        if !self.received.borrow().acks.contains(node) {
            return Outcome::failed(format!("{start}: the node did not acknowledge the query"));
        }

        let cause = "the handler is missing, has failed, still runs, or printed nothing or too much";
        Outcome::unknown(format!("{start}: {cause}"))
    }
}

/// Runs until the query has ended. `limit` is its timeout, or zero for the default of the agent.
async fn receive(agent: Client, replies: Replies, limit: Duration, received: watch::Sender<Received>) {
    let end = tokio::select! {
        end = receive_replies(replies, &received) => end,
        () = sleep(limit + TIMEOUT), if !limit.is_zero() => Err(Interruption::SilentAgent),
        never = follow_failures(&agent, &received) => match never {},
    };
    received.send_modify(|received| received.end = Some(end));
}

async fn receive_replies(
    mut replies: Replies,
    received: &watch::Sender<Received>,
) -> Result<(), Interruption> {
    while let Some(reply) = replies.next().await {
        match reply.map_err(Interruption::Connection)? {
            QueryReply::Ack { from } => received.send_modify(|received| _ = received.acks.insert(from)),
            QueryReply::Response { from, payload } => {
                let response = Text::from(payload).to_string();
                received.send_modify(|received| _ = received.responses.insert(from, response));
            }
        }
    }
    Ok(())
}

/// It polls, because member events arrive seconds late.
async fn follow_failures(agent: &Client, received: &watch::Sender<Received>) -> Infallible {
    loop {
        sleep(POLL_INTERVAL).await;

        let filter = MembersFilteredRequest { status: "(?:failed|left)".into(), ..Default::default() };
        if let Ok(members) = agent.members_filtered(filter).await {
            received.send_modify(|received| received.gone = members.into_iter().map(|it| it.name).collect());
        }
    }
}
