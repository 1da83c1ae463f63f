//! `serf query -results`: queries all nodes at once, and prints the result of each.

use std::time::{Duration, Instant};

use futures_util::stream::{FuturesUnordered, StreamExt};
use serfdom_client::Client;
use serfdom_client::message::QueryRequest;

use super::execution::{Addressing, Execution};
use super::targets::{live_names, member_filter};
use crate::command::Result;
use crate::output::Output;
use crate::rolling::report::{Detail, Outcome, Report};
use crate::selector::{MemberSelector, require_complete_members};

pub(super) async fn run(
    agent: &Client,
    query: &QueryRequest,
    selector: &MemberSelector,
    out: &mut Output,
) -> Result {
    if query.filter_tags.iter().flatten().next().is_some() {
        require_complete_members(agent).await?;
    }
    let nodes = live_names(agent, query, selector).await?;
    let mut dead = selector.members(agent, member_filter(query, "failed")).await?;
    dead.retain(|member| !nodes.contains(&member.name));
    let addressing = if selector.has_conditions() { Addressing::Names } else { Addressing::Filters };

    let execution = Execution::start(agent, query, &nodes, addressing).await;
    let start = Instant::now();
    let mut outcomes: FuturesUnordered<_> =
        nodes.iter().map(async |node| (node, execution.outcome(node).await)).collect();

    let mut report = Report::new(nodes.len() + dead.len(), Detail::Full);
    for member in &dead {
        report.print(&member.name, &Outcome::skipped("the member has failed"), Duration::ZERO, out);
    }
    while out.error.is_none()
        && let Some((node, outcome)) = outcomes.next().await
    {
        report.print(node, &outcome, start.elapsed(), out);
    }
    report.finish(out)
}
