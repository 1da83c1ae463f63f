//! What templates have used of their cluster. Other changes then neither cause nor delay an update.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serfdom::proto::vec_map::VecSet;
use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::instance::Instance;
use serfdom_discovery::node::Node;

use crate::query::{InstanceRow, MemberRow, Query, is_named};

/// Most bytes of queries that are kept, about 2,000 keys. A template that computes more counts as using everything.
const BYTES_MAX: usize = 256 << 10;

/// The queries of all renderings so far.
#[derive(Default)]
pub struct Usage {
    queries: Mutex<VecSet<Query>>,
    renderings: AtomicUsize,
    bytes: AtomicUsize,
    /// The catalog of the last rendering, until the next comparison.
    rendered: Mutex<Option<Arc<Catalog>>>,
}

/// A rendering in progress. It may still ask for something that has changed since its start.
pub(crate) struct Rendering(Arc<Usage>);

impl Rendering {
    pub(crate) fn begin(usage: &Arc<Usage>, catalog: &Arc<Catalog>) -> Self {
        *usage.rendered.lock().unwrap_or_else(PoisonError::into_inner) = Some(catalog.clone());
        usage.renderings.fetch_add(1, SeqCst);
        Self(usage.clone())
    }

    pub(crate) fn record(&self, query: &Query) {
        let mut queries = self.0.queries();
        if self.0.bytes.load(SeqCst) < BYTES_MAX && queries.insert(query.clone()) {
            self.0.bytes.fetch_add(query.size(), SeqCst);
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
    pub fn has_key(&self, changed: &str) -> bool {
        self.any(|query| match query {
            Query::Value { key } => key == changed,
            Query::Values { prefix } => changed.starts_with(prefix),
            Query::Members | Query::Instances { .. } => false,
        })
    }

    /// Whether the changes between two catalogs may change a result.
    pub fn differs_in(&self, old: &Catalog, new: &Catalog) -> bool {
        let differs_at = |slot| self.differs_on([old, new].map(|catalog| catalog.at(slot).map(Arc::as_ref)));

        (old.awaits_join(), old.is_complete()) != (new.awaits_join(), new.is_complete())
            // `serf render` may wait for a second member before it has asked for anything.
            || (old.nodes().len() > 1) != (new.nodes().len() > 1)
            || old.locality() != new.locality()
            || old.local_node().map(MemberRow::of) != new.local_node().map(MemberRow::of)
            || new.changes_since(old).into_iter().any(differs_at)
    }

    /// Like [`Self::differs_in`], for two samples. A rendering may have seen a change that was undone between them.
    pub fn is_outdated(&self, old: &Catalog, new: &Catalog) -> bool {
        let rendered = self.rendered.lock().unwrap_or_else(PoisonError::into_inner).take();
        self.differs_in(old, new) || rendered.is_some_and(|rendered| self.differs_in(&rendered, new))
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
        self.bytes.load(SeqCst) >= BYTES_MAX || queries.iter().any(is_affected)
    }

    fn queries(&self) -> MutexGuard<'_, VecSet<Query>> {
        self.queries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn instances(node: Option<&Node>, name: Option<&str>) -> Vec<InstanceRow> {
    let all = node.into_iter().flat_map(Instance::all_of);
    let selected = all.filter(|instance| name.is_none_or(|name| is_named(instance.service, name)));
    selected.map(|instance| InstanceRow::of(&instance)).collect()
}

#[cfg(test)]
mod tests {
    use serfdom::{Status, Tags};

    use super::*;

    fn catalog(status: Status) -> Arc<Catalog> {
        Catalog::of_nodes(
            "a".into(),
            [Node::new("b".into(), [10, 0, 0, 2].into(), status, Tags::new())],
            false,
        )
    }

    #[test]
    fn change_that_only_a_rendering_has_seen_counts_once() {
        let (usage, alive) = (Arc::default(), catalog(Status::Alive));
        Rendering::begin(&usage, &catalog(Status::Failed)).record(&Query::Members);

        assert_eq!([(); 2].map(|()| usage.is_outdated(&alive, &alive)), [true, false]);
    }

    #[test]
    fn long_queries_take_bounded_memory_and_miss_no_change() {
        let usage = Arc::default();
        for letter in ["a", "b", "c"] {
            Rendering::begin(&usage, &catalog(Status::Alive))
                .record(&Query::Value { key: letter.repeat(BYTES_MAX / 2) });
        }

        assert_eq!(usage.queries().len(), 2);
        assert!(usage.has_key("other"));
    }
}
