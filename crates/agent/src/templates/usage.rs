//! What templates have used of their cluster. Other changes then neither cause nor delay an update.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::instance::Instance;
use serfdom_discovery::node::Node;

use super::query::{InstanceRow, MemberRow, Query, is_named};

/// Most queries that are kept. A template that computes more keys counts as using everything.
const QUERIES_MAX: usize = 1024;

/// The queries of all renderings so far.
#[derive(Default)]
pub(crate) struct Usage {
    queries: Mutex<BTreeSet<Query>>,
    renderings: AtomicUsize,
}

/// A rendering in progress. It may still ask for something that has changed since its start.
pub(super) struct Rendering(Arc<Usage>);

impl Rendering {
    pub(super) fn begin(usage: &Arc<Usage>) -> Self {
        usage.renderings.fetch_add(1, SeqCst);
        Self(usage.clone())
    }

    pub(super) fn record(&self, query: &Query) {
        let mut queries = self.0.queries();
        if queries.len() < QUERIES_MAX {
            queries.insert(query.clone());
        }
    }
}

impl Drop for Rendering {
    fn drop(&mut self) {
        self.0.renderings.fetch_sub(1, SeqCst);
    }
}

impl Usage {
    /// Whether the change of a shared value may change a result.
    pub(crate) fn has_key(&self, changed: &str) -> bool {
        self.any(|query| match query {
            Query::Value { key } => key == changed,
            Query::Values { prefix } => changed.starts_with(prefix),
            Query::Members | Query::Instances { .. } => false,
        })
    }

    /// Whether the changes between two catalogs may change a result.
    pub(crate) fn differs_in(&self, old: &Catalog, new: &Catalog) -> bool {
        let differs_at = |slot| self.differs_on([old, new].map(|catalog| catalog.at(slot).map(Arc::as_ref)));

        (old.awaits_join(), old.is_complete()) != (new.awaits_join(), new.is_complete())
            // `serf render` may wait for a second member before it has asked for anything.
            || (old.nodes().len() > 1) != (new.nodes().len() > 1)
            || old.locality() != new.locality()
            || old.local_node().map(MemberRow::of) != new.local_node().map(MemberRow::of)
            || new.changes_since(old).into_iter().any(differs_at)
    }

    fn differs_on(&self, [old, new]: [Option<&Node>; 2]) -> bool {
        self.any(|query| match query {
            Query::Members => old.map(MemberRow::of) != new.map(MemberRow::of),
            Query::Instances { name, .. } => {
                instances(old, name.as_deref()) != instances(new, name.as_deref())
            }
            Query::Value { .. } | Query::Values { .. } => false,
        })
    }

    fn any(&self, is_affected: impl FnMut(&Query) -> bool) -> bool {
        if self.renderings.load(SeqCst) > 0 {
            return true;
        }
        let queries = self.queries();
        queries.len() >= QUERIES_MAX || queries.iter().any(is_affected)
    }

    fn queries(&self) -> MutexGuard<'_, BTreeSet<Query>> {
        self.queries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn instances(node: Option<&Node>, name: Option<&str>) -> Vec<InstanceRow> {
    let all = node.into_iter().flat_map(Instance::all_of);
    let selected = all.filter(|instance| name.is_none_or(|name| is_named(instance.service, name)));
    selected.map(|instance| InstanceRow::of(&instance)).collect()
}
