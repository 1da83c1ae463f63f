//! Changes a catalog one member at a time.

use std::collections::HashMap;
use std::sync::Arc;

use serfdom_proto::serf::Knowledge;
use serfdom_proto::swim::Name;

use super::Catalog;
use super::slots::Slot;
use crate::locality::Locality;
use crate::names::{Candidate, hostname_of, make_unique, stable_hash};
use crate::node::{Node, is_unchanged};

/// The latest catalog, with the bookkeeping that is needed to change it.
#[derive(Debug)]
pub struct Editor {
    catalog: Arc<Catalog>,
    free_slots: Vec<Slot>,
    /// The number of members that want each host name, by its hash.
    claims: HashMap<u64, usize>,
    /// The number of members that want a host name which another member wants too. It is almost always 0.
    conflicts: usize,
    /// Whether a change may have affected the host names of other members.
    must_rename: bool,
}

impl Editor {
    pub fn new(local: String) -> Self {
        Self {
            catalog: Arc::new(Catalog::empty(local)),
            free_slots: Vec::new(),
            claims: HashMap::new(),
            conflicts: 0,
            must_rename: false,
        }
    }

    /// The catalog with all changes so far. It is the same `Arc` until the next change.
    pub fn catalog(&mut self) -> Arc<Catalog> {
        if self.must_rename {
            self.must_rename = false;
            self.make_hostnames_unique();
        }
        self.catalog.clone()
    }

    pub fn set_knowledge(&mut self, knowledge: Knowledge) {
        if self.catalog.knowledge != knowledge {
            Arc::make_mut(&mut self.catalog).knowledge = knowledge;
        }
    }

    pub fn set_locality(&mut self, locality: Arc<Locality>) {
        if self.catalog.locality != locality {
            Arc::make_mut(&mut self.catalog).locality = locality;
        }
    }

    pub fn node(&self, id: &Name) -> Option<&Node> {
        let position = self.catalog.position(id).ok()?;
        Some(self.catalog.node(self.catalog.order[position]))
    }

    /// Adds or replaces a node.
    pub fn insert(&mut self, mut node: Node) {
        let position = match self.catalog.position(&node.id) {
            Ok(position) => position,
            Err(position) => return self.add(position, node),
        };

        let slot = self.catalog.order[position];
        let old = self.catalog.node(slot);
        node.hostname.clone_from(&old.hostname);
        let has_same_rest = (node.gossip_address(), node.is_agent, &node.remarks)
            == (old.gossip_address(), old.is_agent, &old.remarks);
        if has_same_rest && node.has_member_of(old) && node.services_since(old).all(is_unchanged) {
            return;
        }

        // A live member has the first right to its host name.
        self.must_rename |= self.conflicts > 0 && old.is_alive() != node.is_alive();
        Arc::make_mut(&mut self.catalog).slots.set(slot, Some(Arc::new(node)));
    }

    fn add(&mut self, position: usize, node: Node) {
        let claims = self.claims.entry(claim(&node.id)).or_default();
        self.conflicts += usize::from(*claims > 0);
        *claims += 1;
        self.must_rename |= self.conflicts > 0;

        let catalog = Arc::make_mut(&mut self.catalog);
        let slot = self.free_slots.pop().unwrap_or(catalog.order.len() as Slot);
        catalog.slots.set(slot, Some(Arc::new(node)));
        Arc::make_mut(&mut catalog.order).insert(position, slot);
    }

    /// Removes a node, if it exists.
    pub fn remove(&mut self, id: &Name) {
        let Ok(position) = self.catalog.position(id) else { return };

        self.must_rename |= self.conflicts > 0;
        let claim = claim(id);
        if let Some(claims) = self.claims.remove(&claim).filter(|claims| *claims > 1) {
            self.claims.insert(claim, claims - 1);
            self.conflicts -= 1;
        }

        let catalog = Arc::make_mut(&mut self.catalog);
        let slot = Arc::make_mut(&mut catalog.order).remove(position);
        catalog.slots.set(slot, None);
        self.free_slots.push(slot);
    }

    /// Assigns all host names anew. That reads every node, so it only runs while host names conflict.
    fn make_hostnames_unique(&mut self) {
        let before = self.catalog.clone();
        let mut hostnames: Vec<_> = before.nodes().map(|node| hostname_of(node.id.as_bytes())).collect();
        let candidates = before.nodes().zip(&mut hostnames);
        make_unique(
            candidates.map(|(node, hostname)| Candidate { is_alive: node.is_alive(), hostname }).collect(),
        );

        for (&slot, hostname) in before.order.iter().zip(hostnames) {
            let mut node = before.node(slot).clone();
            if node.hostname != hostname {
                node.hostname = hostname;
                Arc::make_mut(&mut self.catalog).slots.set(slot, Some(Arc::new(node)));
            }
        }
    }
}

fn claim(id: &Name) -> u64 {
    stable_hash(&[hostname_of(id.as_bytes()).to_ascii_lowercase().as_bytes()])
}
