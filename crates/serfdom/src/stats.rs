//! Statistics of a node, and a callback that receives them as they change, without waking the node.

use std::sync::Arc;

use serfdom_proto::serf::{Gauges, Node};
use serfdom_proto::swim::Name;

use crate::driver::diagnostics::DriverStats;

/// Statistics of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// The current state: members by status, clocks, queues.
    pub gauges: Gauges,
    /// Counters of the Serf layer.
    pub serf: serfdom_proto::serf::Stats,
    /// Counters of the gossip layer.
    pub gossip: serfdom_proto::swim::Stats,
    /// Counters of the driver.
    pub driver: DriverStats,
    /// Claims, queries and query responses whose name or address is invalid for this node's [types](crate::Identity).
    pub rejected_by_type: u64,
}

impl Stats {
    pub(crate) fn of(node: &Node, driver: DriverStats, rejected_by_type: u64) -> Self {
        Self {
            gauges: node.gauges(),
            serf: *node.stats(),
            gossip: *node.gossip().stats(),
            driver,
            rejected_by_type,
        }
    }
}

/// Called after every iteration of the driver loop, the only time at which statistics change. Runs on the driver task:
/// do not block, and do not read the state of the node.
///
/// ```
/// use serfdom::{Config, MetricsObserver};
///
/// let (sender, stalls) = tokio::sync::watch::channel(0);
/// let mut config = Config::lan("web-1");
/// config.metrics = Some(MetricsObserver::new(move |snapshot| {
///     sender.send_replace(snapshot.stats.driver.stalls);
/// }));
/// ```
#[derive(Clone, derive_more::Debug)]
#[debug("MetricsObserver(..)")]
pub struct MetricsObserver(Arc<dyn Fn(&MetricsSnapshot<'_>) + Send + Sync>);

impl MetricsObserver {
    /// An observer that calls this function.
    pub fn new(observe: impl Fn(&MetricsSnapshot<'_>) + Send + Sync + 'static) -> Self {
        Self(Arc::new(observe))
    }

    pub(crate) fn observe(&self, snapshot: &MetricsSnapshot<'_>) {
        (self.0)(snapshot);
    }
}

/// The argument of a [`MetricsObserver`].
#[derive(Debug)]
#[non_exhaustive]
pub struct MetricsSnapshot<'a> {
    /// All statistics since the start of the node.
    pub stats: &'a Stats,
    /// User events received in this iteration, by name. Counts at most 64 names; a new name replaces the rarest one.
    pub events: &'a [(Name, u64)],
    /// Queries received in this iteration, counted in the same way.
    pub queries: &'a [(Name, u64)],
}
