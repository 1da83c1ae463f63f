//! The nodes of a catalog by number. Copies share their memory, so a reader keeps its copy while the catalog changes.

use std::sync::Arc;

use crate::node::Node;

/// The number of a node. It stays the same while the node is in the catalog. Then another node may get it.
pub type Slot = u32;

/// The number of slots in a page. A change copies one page and the list of pages, and with 10,000 nodes both
/// have about the same length.
const PAGE: usize = 64;

type Page = [Option<Arc<Node>>; PAGE];

#[derive(Clone, Debug, Default)]
pub(super) struct Slots {
    pages: Vec<Arc<Page>>,
}

impl Slots {
    pub(super) fn get(&self, slot: Slot) -> Option<&Arc<Node>> {
        let slot = slot as usize;
        self.pages.get(slot / PAGE)?[slot % PAGE].as_ref()
    }

    pub(super) fn set(&mut self, slot: Slot, node: Option<Arc<Node>>) {
        let slot = slot as usize;
        while self.pages.len() <= slot / PAGE {
            self.pages.push(Arc::new([const { None }; PAGE]));
        }
        Arc::make_mut(&mut self.pages[slot / PAGE])[slot % PAGE] = node;
    }

    /// The slots whose node differs from that in `other`, in ascending order. Shared pages are skipped.
    pub(super) fn differences(&self, other: &Self) -> Vec<Slot> {
        let mut slots = Vec::new();
        for page in 0..self.pages.len().max(other.pages.len()) {
            if self.pages.get(page).map(Arc::as_ptr) == other.pages.get(page).map(Arc::as_ptr) {
                continue;
            }

            let differs = |slot: &Slot| self.get(*slot).map(Arc::as_ptr) != other.get(*slot).map(Arc::as_ptr);
            slots.extend((page * PAGE..(page + 1) * PAGE).map(|slot| slot as Slot).filter(differs));
        }
        slots
    }
}
