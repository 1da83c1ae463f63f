//! Applies the changes of a node's members to a catalog. The watches of the library and the agent both use it.

use std::sync::Arc;

use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::locality::Locality;
use serfdom_discovery::node::Node;
use serfdom_discovery::outages::Outage;
use serfdom_discovery::service::announcement::AnnouncedState;
use serfdom_discovery::view::View;
use serfdom_proto::swim::Name;

use crate::condition::Condition;
use crate::node::serf::Serf;
use crate::node::serf::member_updates::{MemberUpdate, MemberUpdates};

/// The members of one step. With 20 services each, it takes about a millisecond.
const STEP: usize = 16;

/// A catalog, and its position in the changes of the node.
#[derive(Debug)]
#[non_exhaustive]
pub struct CatalogFollower {
    /// Only for the wait for a change.
    pub updates: MemberUpdates,
    /// It has the catalog.
    pub view: View,
}

impl CatalogFollower {
    /// Begins with an empty catalog.
    pub fn new(serf: &Serf, locality: Arc<Locality>) -> Self {
        let mut view = View::new(serf.name().to_string());
        view.set_locality(locality);
        Self { updates: serf.member_updates(), view }
    }

    /// Applies some changes, and calls `on_change` after each. Returns the catalog if no more are waiting. Otherwise the
    /// caller should let the node run before the next step.
    pub fn step(&mut self, serf: &Serf, mut on_change: impl FnMut(&Name, &View)) -> Option<Arc<Catalog>> {
        // This is read first, so that it never promises more than the members have.
        self.view.set_knowledge(serf.knowledge());
        let updates = self.updates.take(STEP);
        let is_last = updates.len() < STEP;

        for update in updates {
            let name = update.name.clone();
            apply_update(&mut self.view, update);
            on_change(&name, &self.view);
        }
        is_last.then(|| self.view.catalog())
    }
}

/// Applies the change of one member.
pub fn apply_update(view: &mut View, update: MemberUpdate) {
    let Some(mut node) = update.member.as_ref().and_then(Node::of) else { return view.remove(&update.name) };

    if let Some(Condition { is_unreachable: true, since, cause, .. }) = update.condition
        && !update.is_silent
    {
        node.outage = Some(Box::new(Outage::new(since, cause.as_str(), cause.to_string())));
    }
    view.insert(node, AnnouncedState::new(update.state, update.role));
}
