//! Seed sources: entries of a join list that return other addresses each time, such as a command of the agent.

use std::sync::Arc;

use crate::net::Boxed;
use crate::node::auto_join::joiner::{JoiningNode, Pending};
use crate::node::error::Error;
use crate::node::join::{JoinFailures, JoinTargets, Joined};
use crate::resolve::{Resolution, ResolveError};

/// A source of join addresses. The addresses that it returns go to the node's resolver, never to another source.
pub trait SeedSource: Send + Sync + 'static {
    /// The text for messages. It contains no secret.
    fn name(&self) -> &str;

    /// Returns at least one address, within a time limit of its own. The future may be dropped at any time.
    ///
    /// # Errors
    /// A node without peers repeats the call after [`ResolveError::Lookup`] as often as a failed lookup of a host.
    /// After other errors it waits for its next attempt.
    fn addresses(self: Arc<Self>) -> Boxed<Result<Vec<String>, ResolveError>>;
}

/// The sources of one join list.
pub(super) type Sources = Arc<[Arc<dyn SeedSource>]>;

/// The peers that a source lists now.
async fn resolve(node: &JoiningNode, source: &Arc<dyn SeedSource>) -> JoinTargets {
    match source.clone().addresses().await {
        Ok(addresses) => node.endpoint.resolve(addresses).await,
        Err(error) => {
            JoinTargets::new(vec![Resolution { text: source.name().to_owned(), found: Err(error) }])
        }
    }
}

/// The peers of each source, in their order. The sources run at the same time.
pub(super) fn resolve_all<'a>(
    node: &'a JoiningNode,
    sources: &'a [Arc<dyn SeedSource>],
) -> Pending<'a, Vec<JoinTargets>> {
    Box::pin(async move {
        let Some((last, others)) = sources.split_last() else { return Vec::new() };
        let (mut all, of_last) = tokio::join!(resolve_all(node, others), resolve(node, last));
        all.push(of_last);
        all
    })
}

/// Joins the peers of each source as soon as it returns them, so that a slow source delays no other.
pub(super) fn join_all<'a>(
    node: &'a JoiningNode,
    sources: &'a [Arc<dyn SeedSource>],
) -> Pending<'a, Result<Joined, Error>> {
    Box::pin(async move {
        let Some((source, others)) = sources.split_first() else { return Ok(Joined::none()) };

        let join = async { node.joiner.attempt(resolve(node, source).await).await };
        let (of_source, of_others) = tokio::join!(join, join_all(node, others));
        combine(of_source, of_others)
    })
}

/// The result that one join of the addresses of both would have.
pub(super) fn combine(first: Result<Joined, Error>, second: Result<Joined, Error>) -> Result<Joined, Error> {
    let (mut contacted, mut failed) = (Vec::new(), Vec::new());
    for result in [first, second] {
        match result {
            Ok(joined) => {
                contacted.extend(joined.contacted);
                failed.extend(joined.failed);
            }
            Err(Error::NotJoined(JoinFailures(failures))) => failed.extend(failures),
            Err(error) => return Err(error),
        }
    }

    if contacted.is_empty() && !failed.is_empty() {
        return Err(JoinFailures(failed).into());
    }
    Ok(Joined { contacted, failed })
}
