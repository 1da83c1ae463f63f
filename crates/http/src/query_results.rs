//! The exit codes and the output of a query's handlers. A member keeps them only for a watch from before the query.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use serde::Serialize;
use serfdom_agent_core::core::member_filter::Filter;
use serfdom_client::remote::queries::{CALLS_MAX, HandlerStatus, Progress, QueryProgress, WatchQuery};
use serfdom_client::remote::wire::{MemberCall, PROGRESS_WAIT, WatchRequest};
use serfdom_support::text::lossy;
use utoipa::ToSchema;

use crate::connection::Context;
use crate::error::{ApiResult, bad_request};

/// Time for a call to reach a member, and for the response to return. A silent member delays the query by this much.
const TRANSIT: Duration = Duration::from_secs(3);

/// What the handlers of one member have made of a query.
#[derive(Default, Serialize, ToSchema)]
pub(crate) struct HandlerResult {
    /// Name of the member.
    from: String,
    /// `ok`, `failed`, `skipped`, or `running` if the handler has not ended at the timeout.
    status: &'static str,
    /// Why the handler has failed or was skipped, such as `exit status 3`. Otherwise it is empty.
    reason: String,
    /// `null` if the handler has not run, has not ended, or was ended by a signal.
    exit_code: Option<i32>,
    /// The last 64 KiB of standard output and standard error. Invalid UTF-8 is replaced by U+FFFD.
    pub(crate) output: String,
    /// Number of bytes before `output` that are left out.
    omitted_bytes: u64,
}

/// A member's promise to keep the result of a query.
pub(crate) struct Watch {
    cx: Context,
    member: String,
    id: u64,
}

/// Opens a watch on the first [`CALLS_MAX`] recipients by name. Those that report no results are left out.
pub(crate) async fn watch_recipients(cx: &Context, query: &serfdom::Query) -> ApiResult<Vec<Watch>> {
    let mut filter = Filter::new(b"", b"alive");
    for (key, expression) in &query.tags {
        // A filter matches whole values, but the expressions of a query match anywhere.
        filter.require_tag(key.as_bytes(), format!("(?s).*(?:{expression}).*").as_bytes());
    }
    let members = cx.core().conditions(&filter).await.map_err(bad_request)?;

    let mut calls = Vec::new();
    for (member, _) in members {
        if calls.len() < CALLS_MAX && (query.nodes.is_empty() || query.nodes.contains(&member.name)) {
            let body = WatchRequest { name: lossy(query.name.as_bytes()), payload: lossy(&query.payload) };
            calls.push(Watch::open(cx.clone(), member.name.to_string(), body));
        }
    }
    Ok(join_all(calls).await.into_iter().flatten().collect())
}

impl Watch {
    async fn open(cx: Context, member: String, body: WatchRequest) -> Option<Self> {
        let call = MemberCall { member: member.clone(), timeout: TRANSIT, body };
        let id = cx.access().run::<WatchQuery>(call).await.ok()?.ok()?.id;
        Some(Self { cx, member, id })
    }

    /// Waits for the handlers until `deadline`. `None` if the result is lost, or if an RPC client may respond instead.
    pub(crate) async fn result(self, deadline: Instant) -> Option<HandlerResult> {
        let Self { cx, member, id } = self;
        let result = loop {
            let call = MemberCall { member: member.clone(), timeout: PROGRESS_WAIT + TRANSIT, body: id };
            let progress = cx.access().run::<QueryProgress>(call).await.ok()?.ok()?;
            match progress {
                Progress::Ended(result) if !result.may_respond => break result,
                Progress::Waiting | Progress::Running if Instant::now() < deadline => {}
                Progress::Running => {
                    return Some(HandlerResult {
                        from: member,
                        status: "running",
                        ..HandlerResult::default()
                    });
                }
                _ => return None,
            }
        };

        let status = match result.status {
            HandlerStatus::Ok => "ok",
            HandlerStatus::Skipped => "skipped",
            _ => "failed",
        };
        Some(HandlerResult {
            from: member,
            status,
            reason: result.reason,
            exit_code: result.exit_code,
            output: result.output,
            omitted_bytes: result.omitted_bytes,
        })
    }
}
