//! `serf query -results`: queries all nodes at once, and prints the result of each.

use futures_util::stream::{FuturesUnordered, StreamExt};

use super::execution::{Addressing, Execution};
use super::report::{Detail, Report};
use super::*;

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
    let addressing = if selector.has_conditions() { Addressing::Names } else { Addressing::Filters };

    let execution = Execution::start(agent, query, &nodes, addressing).await;
    let start = Instant::now();
    let mut outcomes: FuturesUnordered<_> =
        nodes.iter().map(async |node| (node, execution.outcome(node).await)).collect();

    let mut report = Report::new(nodes.len(), Detail::Full);
    while out.error.is_none()
        && let Some((node, outcome)) = outcomes.next().await
    {
        report.print(node, &outcome, start.elapsed(), out);
    }
    report.finish(out)
}
