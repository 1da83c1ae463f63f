//! The site of each member. Only a node with a site of its own has this index.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::swim::identity::Name;
use crate::swim::member::Slot;

/// What the meta data of a member announces about its site.
#[derive(Debug, Clone, Default)]
pub(crate) struct Place {
    pub(crate) site: Option<Name>,
    /// Whether the member observes the other members of its site.
    pub(crate) is_observer: bool,
}

/// Reads the meta data of a member. Its format belongs to the layer above.
pub(crate) type PlaceReader = fn(&[u8]) -> Place;

#[derive(Debug)]
pub(super) struct SiteIndex {
    own: Name,
    read: PlaceReader,
    /// By slot. `site` is `None` for members of this node's own site, and for members that announce no site.
    places: Vec<Place>,
    /// The number of known members in each other site.
    remote: BTreeMap<Name, usize>,
}

impl SiteIndex {
    pub(super) fn new(own: Name, read: PlaceReader) -> Self {
        Self { own, read, places: Vec::new(), remote: BTreeMap::new() }
    }

    /// Stores the place of a member that is new, or has new meta data.
    pub(super) fn set(&mut self, slot: Slot, meta: &[u8]) {
        self.remove(slot);

        let mut place = (self.read)(meta);
        place.site.take_if(|site| *site == self.own);
        if let Some(site) = &mut place.site {
            let entry = self.remote.entry(site.clone());
            // All members of a site share the memory of its name.
            *site = entry.key().clone();
            *entry.or_default() += 1;
        }

        if self.places.len() <= slot.index() {
            self.places.resize(slot.index() + 1, Place::default());
        }
        self.places[slot.index()] = place;
    }

    pub(super) fn remove(&mut self, slot: Slot) {
        let Some(site) = self.places.get_mut(slot.index()).and_then(|place| place.site.take()) else {
            return;
        };
        if let Some(count) = self.remote.get_mut(&site) {
            *count -= 1;
            if *count == 0 {
                self.remote.remove(&site);
            }
        }
    }

    pub(super) fn place(&self, slot: Slot) -> &Place {
        &self.places[slot.index()]
    }

    pub(super) fn remote_sites(&self) -> impl Iterator<Item = &Name> {
        self.remote.keys()
    }

    pub(super) fn contains(&self, site: &Name) -> bool {
        self.remote.contains_key(site)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn site_is_listed_while_it_has_a_member() {
        let read: PlaceReader = |meta| Place { site: Some(meta.into()), is_observer: true };
        let mut index = SiteIndex::new("ams".into(), read);
        let [a, b, c] = [0, 1, 2].map(Slot::from_index);

        for (slot, site) in [(a, "ams"), (b, "fra"), (c, "fra"), (b, "lon")] {
            index.set(slot, site.as_bytes());
        }
        assert_eq!(index.place(a).site, None);
        assert!(index.remote_sites().eq(&["fra".into(), "lon".into()] as &[Name; 2]));

        index.remove(c);
        assert!(!index.contains(&"fra".into()) && index.contains(&"lon".into()));
    }
}
