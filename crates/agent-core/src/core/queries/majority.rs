//! The condition `majority` of an event handler, and of `serf once`.
//!
//! The member list alone is not enough. A node that is cut off detects failures one by one, and still lists most
//! members as alive when it reports the first. So the members must also answer a ping.

use std::sync::Arc;

use serfdom::{Query, QueryReply, Serf, Status};
use serfdom_discovery::catalog::{AWAITS_JOIN, Catalog};
use serfdom_support::confirmation::unlisted_absent;

use crate::core::queries::PING;

/// Why a handler or a job does not run.
#[derive(Debug, thiserror::Error)]
pub enum NoMajority {
    #[error("{AWAITS_JOIN}")]
    AwaitsJoin,
    #[error("too few members are alive: found {found}, need {needed}")]
    TooFewAlive { found: usize, needed: usize },
    #[error("too few members answered a ping: found {found}, need {needed}")]
    TooFewAnswers { found: usize, needed: usize },
    #[error(transparent)]
    Node(#[from] serfdom::Error),
}

/// Confirms that more than half of the alive and absent members answer a ping, and at least `min`.
pub async fn confirm_majority(serf: Serf, catalog: Arc<Catalog>, min: usize) -> Result<(), NoMajority> {
    if !catalog.knowledge().members.is_whole() {
        return Err(NoMajority::AwaitsJoin);
    }

    let alive: Vec<&String> = catalog.nodes().filter(|node| node.is_alive()).map(|node| &node.name).collect();
    let failed = catalog.nodes().filter(|node| node.status == Status::Failed).count();
    let needed = min.max((alive.len() + failed + unlisted_absent(&serf).len()) / 2 + 1);
    if alive.len() < needed {
        return Err(NoMajority::TooFewAlive { found: alive.len(), needed });
    }

    let mut replies = serf.query(Query::new(PING).with_acks()).await?;
    let mut found = 0;
    while let Some(reply) = replies.next().await {
        let QueryReply::Ack { from } = reply else { continue };
        if alive.binary_search(&&from.to_string()).is_ok() {
            found += 1;
        }
        if found >= needed {
            return Ok(());
        }
    }
    Err(NoMajority::TooFewAnswers { found, needed })
}
