//! Metrics: a callback that receives a node's statistics as they change, without waking the node.

use std::fmt;
use std::sync::Arc;

use serfdom_proto::serf::Node;

use crate::identity::RejectedByType;
use crate::{DriverStats, Name, Stats};

/// Called after every iteration of the driver loop with the current statistics. Runs on the driver task: do
/// not block, and do not read the state of the node. Statistics only change during an iteration, so all changes since the last call have just
/// happened.
///
/// ```
/// use std::sync::Arc;
/// use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
/// use serfdom::{Config, MetricsObserver, Serf};
///
/// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
/// let joins = Arc::new(AtomicU64::new(0));
/// let shown = joins.clone();
/// let metrics = MetricsObserver::new(move |reading| shown.store(reading.stats.serf.joins, Relaxed));
/// let bind = "127.0.0.1:0".parse()?;
/// let (serf, _) = Serf::start(Config { bind, metrics: Some(metrics), ..Config::lan("web-1") }).await?;
/// serf.shutdown().await;
/// assert_eq!(joins.load(Relaxed), 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone)]
pub struct MetricsObserver(Arc<dyn Fn(&MetricsSnapshot<'_>) + Send + Sync>);

/// The argument of a [`MetricsObserver`].
#[derive(Debug)]
#[non_exhaustive]
pub struct MetricsSnapshot<'a> {
    /// All statistics since the start of the node.
    pub stats: &'a Stats,
    /// User events received in this iteration, by name. Counts at most 64 names; a new name replaces the
    /// rarest one.
    pub events: &'a [(Name, u64)],
    /// Queries received in this iteration, counted in the same way.
    pub queries: &'a [(Name, u64)],
}

impl MetricsObserver {
    /// An observer that calls this function.
    pub fn new(show: impl Fn(&MetricsSnapshot<'_>) + Send + Sync + 'static) -> Self {
        Self(Arc::new(show))
    }

    pub(crate) fn read(&self, node: &mut Node, driver: DriverStats, rejected: &RejectedByType) {
        let stats = Stats::of(node, driver, rejected);
        let (events, queries) = (node.take_event_names(), node.take_query_names());
        (self.0)(&MetricsSnapshot { stats: &stats, events: &events, queries: &queries });
    }
}

impl fmt::Debug for MetricsObserver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MetricsObserver(..)")
    }
}

impl Stats {
    pub(crate) fn of(node: &Node, driver: DriverStats, rejected: &RejectedByType) -> Self {
        let (serf, gossip) = (*node.stats(), *node.gossip().stats());
        Self { gauges: node.gauges(), serf, gossip, driver, rejected_by_type: rejected.total() }
    }
}
