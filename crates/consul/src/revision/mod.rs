//! Computes the index of a result, which Consul's clients send back to wait for a change.
//!
//! In Consul, the index is a position in the servers' shared log, so it rises with every change and means the
//! same on every agent. Serfdom has no such log. A local counter would rise, but mean nothing to the next
//! agent behind a load balancer. A hash of the result would be the same everywhere, but wouldn't rise.
//!
//! So an index is both: a counter whose low 12 bits are a *fingerprint* of the result. When the result
//! changes, the index moves up to the next number with the new fingerprint. An agent can then tell from
//! another agent's index whether the client already has its result, and raises its own index to match, so
//! that the client never sees it fall.
//!
//! If two agents have different results, a client that alternates between them makes each one outbid the
//! other without a pause. These *conflicts* are counted, and after a few of them the client has to wait
//! briefly for its answer. `crates/agent/src/README.md` lists what each kind of client needs from an index.

use std::sync::Arc;

/// The highest index of a result: that of a signed 32-bit integer.
const INDEX_MAX: u64 = i32::MAX as u64;
/// The remainder of an index by this number is the fingerprint of its result. A change adds half of it on average.
/// With a higher number, fewer results share a fingerprint, and a result reaches [`INDEX_MAX`] sooner.
pub(crate) const FINGERPRINTS: u64 = 1 << 12;
/// A client's index from here on does not raise that of a result, so about 32,000 changes always remain.
const RAISE_MAX: u64 = INDEX_MAX - (1 << 26);
/// After more conflicts, the agents of a client evidently have different results.
const CONFLICTS_MAX: u8 = 2;

/// What identifies a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hashes {
    /// The same on all agents that have this result.
    pub(crate) content: u64,
    /// Differs after writes that have restored the content. It may differ between agents.
    pub(crate) writes: u64,
}

/// The index of one state of a result.
#[derive(Clone, Debug)]
pub(crate) struct Revision {
    pub(crate) hashes: Hashes,
    index: u64,
    /// Indexes up to this one belong to earlier states, whatever their fingerprint is.
    outdated_through: u64,
    /// How often a client has brought a higher index of another result.
    conflicts: u8,
    /// Sorted by ID.
    items: Arc<[Item]>,
}

/// A version of a key with its `ModifyIndex`.
#[derive(Clone, Copy, Debug)]
struct Item {
    id: u64,
    index: u64,
}

/// What the index of a request means for a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Comparison {
    /// The client has this result.
    Current,
    /// The client needs this result.
    Outdated,
    /// The client alternates between agents that have different results.
    Conflicting,
}

/// What the next revision of a result follows.
pub(crate) struct Basis {
    pub(crate) previous: Option<Revision>,
    /// A new state gets a higher index than this.
    pub(crate) floor: u64,
    /// The index of the request, or 0.
    pub(crate) known: u64,
}

impl Basis {
    /// The revision of the result with these hashes.
    pub(crate) fn revise(self, hashes: Hashes) -> Revision {
        let known = if self.known < RAISE_MAX { self.known } else { 0 };

        let mut revision = match self.previous {
            Some(previous) if previous.hashes == hashes => previous.raised_to(self.known),
            previous => {
                // Another agent may have read its clock a little earlier.
                let before_floor = self.floor.saturating_sub(FINGERPRINTS);
                let outdated_through = previous.as_ref().map_or(before_floor, |it| it.index);
                let index = next_index(outdated_through.max(self.floor).max(known), hashes);

                let items = previous.filter(|it| known <= it.index).map(|it| it.items).unwrap_or_default();
                Revision { hashes, index, outdated_through, conflicts: 0, items }
            }
        };

        if revision.index > INDEX_MAX {
            revision.index = next_index(self.floor, hashes);
            revision.outdated_through = self.floor;
            revision.items = Arc::default();
        }
        revision
    }
}

impl Revision {
    pub(crate) fn index(&self) -> u64 {
        self.index
    }

    /// The memory of the items, in bytes.
    pub(crate) fn items_size(&self) -> usize {
        size_of_val(&*self.items)
    }

    /// Whether a request with this index needs a new revision, although the result is unchanged.
    pub(crate) fn is_behind(&self, known: u64) -> bool {
        if known < RAISE_MAX {
            return self.index < known;
        }
        // The client's index is too high to continue from, so the result keeps its own. But if the client has
        // another result with a higher index, `raised_to` must still count the conflict. Otherwise a client
        // between two agents that disagree would never be slowed down.
        self.index < known & INDEX_MAX && !self.has_fingerprint_of(known) && self.conflicts <= CONFLICTS_MAX
    }

    pub(crate) fn compare(&self, known: u64) -> Comparison {
        let known = known & INDEX_MAX;
        if known <= self.outdated_through {
            Comparison::Outdated
        } else if self.has_fingerprint_of(known) {
            Comparison::Current
        } else if self.conflicts > CONFLICTS_MAX {
            Comparison::Conflicting
        } else {
            Comparison::Outdated
        }
    }

    /// `X-Consul-Index` for a request with this index. The bits above [`INDEX_MAX`] keep it from falling.
    pub(crate) fn header(&self, known: u64) -> u64 {
        let distance = self.index.wrapping_sub(known) & INDEX_MAX;
        let header = known.saturating_add(distance);
        if i64::try_from(header).is_ok() { header } else { self.index }
    }

    /// Returns the `ModifyIndex` for each of these versions of keys. An unchanged one keeps its index. But the
    /// highest is always that of the result, so the key at the position `newest` stands in for a deleted one.
    pub(crate) fn number_items(&mut self, ids: &[u64], newest: usize) -> Vec<u64> {
        let index_of = |id| match self.items.binary_search_by_key(id, |item| item.id) {
            Ok(at) => self.items[at].index,
            Err(_) => self.index,
        };
        let mut indexes: Vec<_> = ids.iter().map(index_of).collect();
        if !indexes.contains(&self.index) {
            indexes[newest] = self.index;
        }

        let mut items: Vec<_> = ids.iter().zip(&indexes).map(|(&id, &index)| Item { id, index }).collect();
        items.sort_by_key(|item| item.id);
        self.items = items.into();
        indexes
    }

    fn has_fingerprint_of(&self, index: u64) -> bool {
        index % FINGERPRINTS == self.hashes.content % FINGERPRINTS
    }

    /// Continues from the index that a client has from another agent, or from an earlier run.
    fn raised_to(mut self, known: u64) -> Self {
        if !self.is_behind(known) {
            return self;
        }

        if known >= RAISE_MAX {
            self.conflicts += 1;
        } else if self.has_fingerprint_of(known) {
            self.index = known;
        } else {
            self.index = next_index(known, self.hashes);
            self.conflicts = self.conflicts.saturating_add(1);
            // Any key may be new to this client.
            self.items = Arc::default();
        }
        self
    }
}

/// The first number above `index` that has the fingerprint of a result.
fn next_index(index: u64, hashes: Hashes) -> u64 {
    let first = index + 1;
    first + hashes.content.wrapping_sub(first) % FINGERPRINTS
}

#[cfg(test)]
mod tests;
