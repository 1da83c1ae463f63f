//! The member table: a dense array of members, an index by name, and a ring.
//!
//! The ring orders the members by a hash of their names, which is the same on every node. So all nodes agree
//! on each member's neighbours, and nodes that choose a member at the same time can choose different ones.
//!
//! Members that died or left stay until they are forgotten. The rules for state changes are in `view.rs`.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::hash::BuildHasher;
use core::mem;
use core::ops::{Index, IndexMut};

use foldhash::fast::FixedState;
use hashbrown::HashTable;
use slab::Slab;

use crate::swim::identity::{Address, Identity, Name, Peer};
use crate::swim::limits::{ACCUSER_MAX, RECOUNT_MAX, USUAL_CLAIM_MAX};
use crate::swim::member::{Member, Slot, State};
use crate::swim::members::sites::{PlaceReader, SiteIndex};
use crate::swim::origin::fnv1a;
use crate::swim::rng::Rng;
use crate::swim::time::Instant;

/// The observers that a site needs to judge a member: one inquires, and one confirms.
const SITE_OBSERVERS_MIN: usize = 2;
/// 2³² divided by the golden ratio. It is odd, and moves near hashes far apart.
const RING_FACTOR: u32 = 0x9e37_79b9;

fn ring_hash(name: &[u8]) -> u32 {
    // The finalizer of SplitMix64 spreads names that differ only in their last digits over the whole ring.
    let mut hash = fnv1a(name);
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (hash >> 32) as u32
}

/// A direction in the ring.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RingDirection {
    Forwards,
    Backwards,
}

impl RingDirection {
    pub(crate) const BOTH: [Self; 2] = [Self::Forwards, Self::Backwards];
}

/// A member in the ring. The hash is stored so that a search need not read the names, which are scattered in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RingPlace {
    hash: u32,
    slot: Slot,
}

/// A member that was removed from the table.
#[derive(Debug)]
pub(crate) struct Forgotten {
    /// Its slot, which the next new member may get.
    pub(crate) slot: Slot,
    pub(crate) member: Member,
}

/// The member table: all known nodes, including the local one and those that are gone.
///
/// Indexing with a [`Slot`] panics if its member is forgotten and no other one has taken the slot.
///
/// ```
/// use serfdom_proto::swim::{Address, Config, Gossip, Instant, State};
///
/// let config = Config::lan("web-1".into(), Address::new(&[10, 0, 0, 1], 7946));
/// let gossip = Gossip::new(config, [7; 32], Instant::ZERO, &mut ())?;
///
/// let members = gossip.members();
/// assert_eq!(members.count(State::Alive), 1);
/// assert_eq!(members.get(b"web-1").unwrap().addr.port, 7946);
/// # Ok::<(), serfdom_proto::swim::ConfigError>(())
/// ```
#[derive(Debug, Default)]
pub struct Members {
    slots: Slab<Member>,
    ring: Vec<RingPlace>,
    by_name: HashTable<Slot>,
    /// Index by host. Built on first use: when a limit is reached, or when streams hold many bytes.
    by_host: Option<HashTable<Slot>>,
    hasher: FixedState,
    counts: [usize; State::Left as usize + 1],
    /// The total size of all oversized announcements, in bytes.
    oversized: usize,
    /// `None` if the local node has no site.
    sites: Option<SiteIndex>,
}

/// The size of an announcement in bytes if it exceeds [`USUAL_CLAIM_MAX`], else 0.
fn oversized(identity: &Identity) -> usize {
    let len = identity.name.as_bytes().len() + identity.meta.len() + identity.addr.host.as_bytes().len();
    if len > USUAL_CLAIM_MAX { len } else { 0 }
}

impl Members {
    pub(super) fn new(seed: u64) -> Self {
        // Untrusted peers choose the names. A secret seed prevents them from causing hash collisions.
        Self { hasher: FixedState::with_seed(seed), ..Self::default() }
    }

    /// The total size of the announcements above [`USUAL_CLAIM_MAX`], in bytes, without that of `slot`.
    pub(super) fn oversized_without(&self, slot: Option<Slot>) -> usize {
        self.oversized - slot.map_or(0, |slot| oversized(&self[slot].identity))
    }

    /// Replaces the identity that a member announced. The name must stay the same.
    pub(super) fn set_identity(&mut self, slot: Slot, identity: Arc<Identity>) {
        debug_assert_eq!(identity.name, self[slot].name, "a member must keep its name");
        if let Some(sites) = &mut self.sites {
            sites.set(slot, &identity.meta);
        }
        self.oversized += oversized(&identity);
        let old = mem::replace(&mut self[slot].identity, identity);
        self.oversized -= oversized(&old);

        if old.addr.host != self[slot].addr.host {
            self.by_host = None;
        }
        self.assert_consistent();
    }

    /// Builds the index for [`Members::has_host`], unless it exists.
    pub(super) fn index_hosts(&mut self) {
        if self.by_host.is_some() {
            return;
        }

        let hash = |slot: &Slot| self.hasher.hash_one(self[*slot].addr.host.ip());
        let mut by_host = HashTable::with_capacity(self.ring.len());
        for RingPlace { slot, .. } in &self.ring {
            by_host.insert_unique(hash(slot), *slot, hash);
        }
        self.by_host = Some(by_host);
    }

    /// Whether a member that is not gone has this host. Always false without [`Members::index_hosts`].
    pub(crate) fn has_host(&self, addr: &Address) -> bool {
        let hash = self.hasher.hash_one(addr.host.ip());
        let is_here = |slot: &Slot| !self[*slot].state.is_gone() && self[*slot].addr.same_host(addr);
        self.by_host.as_ref().is_some_and(|hosts| hosts.find(hash, is_here).is_some())
    }

    /// The number of known members, including those that are gone.
    pub fn known(&self) -> usize {
        self.ring.len()
    }

    /// The number of members that are alive or suspect.
    pub fn present(&self) -> usize {
        self.count(State::Alive) + self.count(State::Suspect)
    }

    /// A number that is equal on nodes that list the same members as present, with the same incarnations.
    pub(crate) fn digest(&self) -> u64 {
        let present = self.ring.iter().filter(|place| !self[place.slot].state.is_gone());
        let hash = |place: &RingPlace| u64::from(place.hash) * u64::from(self[place.slot].incarnation);
        present.map(hash).fold(0, u64::wrapping_add)
    }

    /// The number of members in this state.
    pub fn count(&self, state: State) -> usize {
        self.counts[state as usize]
    }

    /// Finds the slot of a member by its name.
    pub fn find(&self, name: &[u8]) -> Option<Slot> {
        let hash = self.hasher.hash_one(name);
        self.by_name.find(hash, |slot| self[*slot].name.as_bytes() == name).copied()
    }

    /// Finds a member by its name.
    pub fn get(&self, name: &[u8]) -> Option<&Member> {
        self.find(name).map(|slot| &self[slot])
    }

    /// The name of an accuser, to be stored. A name that no member has is cut after [`ACCUSER_MAX`] bytes.
    pub(crate) fn share_name(&self, name: &[u8]) -> Name {
        match self.get(name) {
            Some(member) => member.name.clone(),
            None => name[..name.len().min(ACCUSER_MAX)].into(),
        }
    }

    /// Finds the member with the name and the address of this peer.
    pub(crate) fn find_peer(&self, peer: &Peer) -> Option<Slot> {
        let slot = self.find(peer.name.as_ref()?.as_bytes())?;
        if self[slot].addr == peer.addr { Some(slot) } else { None }
    }

    /// Iterates over all members in ring order.
    pub fn iter(&self) -> impl Iterator<Item = &Member> {
        self.ring.iter().map(|place| &self[place.slot])
    }

    /// Adds those of `members` that are not in the table yet, until `max` are known. Sorts the ring only once.
    pub(super) fn extend(&mut self, members: &[Member], max: usize) {
        let more = members.len();
        self.slots.reserve_exact(more);
        self.ring.reserve_exact(more);
        self.by_name.reserve(more, |slot| self.hasher.hash_one(self.slots[slot.index()].name.as_bytes()));

        let mut ring = mem::take(&mut self.ring);
        for member in members {
            if ring.len() < max && self.find(member.name.as_bytes()).is_none() {
                let slot = self.store(member.clone());
                ring.push(self.ring_place(slot));
            }
        }
        ring.sort_unstable();
        self.ring = ring;
        self.assert_consistent();
    }

    /// Adds a member at its position in the ring.
    pub(super) fn insert(&mut self, member: Member) -> Slot {
        let slot = self.store(member);
        self.ring.insert(self.position(slot), self.ring_place(slot));
        self.assert_consistent();
        slot
    }

    /// Adds a member to the slots and the indexes, but not to the ring.
    fn store(&mut self, member: Member) -> Slot {
        self.counts[member.state as usize] += 1;
        self.oversized += oversized(&member.identity);
        let slot = Slot::from_index(self.slots.insert(member));
        if let Some(sites) = &mut self.sites {
            sites.set(slot, &self.slots[slot.index()].meta);
        }

        let hash = |slot: &Slot| self.hasher.hash_one(self.slots[slot.index()].name.as_bytes());
        self.by_name.insert_unique(hash(&slot), slot, hash);
        if let Some(by_host) = &mut self.by_host {
            let hash = |slot: &Slot| self.hasher.hash_one(self.slots[slot.index()].addr.host.ip());
            by_host.insert_unique(hash(&slot), slot, hash);
        }
        slot
    }

    /// Sets the state of a member. If the state changes, `since` is set to `at`.
    pub(super) fn set_state(&mut self, slot: Slot, state: State, at: Instant) {
        let old = mem::replace(&mut self[slot].state, state);
        if old != state {
            self[slot].since = Some(at);
            self.counts[old as usize] -= 1;
            self.counts[state as usize] += 1;
            self.assert_consistent();
        }
    }

    /// Removes the members for which `is_obsolete` returns true. Returns them in ring order.
    pub(super) fn forget(&mut self, is_obsolete: impl Fn(Slot, &Member) -> bool) -> Vec<Forgotten> {
        let obsolete =
            self.ring.extract_if(.., |place| is_obsolete(place.slot, &self.slots[place.slot.index()]));
        let obsolete: Vec<Slot> = obsolete.map(|place| place.slot).collect();
        let forgotten =
            obsolete.into_iter().map(|slot| Forgotten { slot, member: self.remove(slot) }).collect();
        self.assert_consistent();
        forgotten
    }

    /// Removes a member from the slots and the indexes, but not from the ring.
    fn remove(&mut self, slot: Slot) -> Member {
        let member = self.slots.remove(slot.index());
        self.counts[member.state as usize] -= 1;
        self.oversized -= oversized(&member.identity);
        if let Some(sites) = &mut self.sites {
            sites.remove(slot);
        }

        let hash = self.hasher.hash_one(member.name.as_bytes());
        if let Ok(entry) = self.by_name.find_entry(hash, |other| *other == slot) {
            entry.remove();
        }
        self.by_host = None;
        member
    }

    /// The other members that are not gone, by their distance from `from` in the ring.
    pub(crate) fn neighbours(&self, from: Slot, direction: RingDirection) -> impl Iterator<Item = Slot> {
        let len = self.ring.len();
        let start = self.position(from);
        let positions = (1..len).map(move |distance| match direction {
            RingDirection::Forwards => (start + distance) % len,
            RingDirection::Backwards => (start + len - distance) % len,
        });
        positions.map(|position| self.ring[position].slot).filter(|slot| !self[*slot].state.is_gone())
    }

    /// The next member after `from` for which `fit` returns true, in one of many orders that are the same on every node.
    /// Ring 0 is that of [`Members::neighbours`], and the others are unrelated to it.
    pub(crate) fn successor(
        &self,
        from: Slot,
        ring: usize,
        direction: RingDirection,
        fit: Filter<'_>,
    ) -> Option<Slot> {
        // An odd factor permutes the hashes, so no further ring has to be stored and sorted.
        let factor = RING_FACTOR.wrapping_pow(ring as u32);
        let factor = if direction == RingDirection::Forwards { factor } else { factor.wrapping_neg() };
        let start = self.ring_place(from).hash;

        let nearest = |fit: Filter<'_>| {
            let mut nearest = None;
            let mut distance_max = u32::MAX;
            for &RingPlace { hash, slot } in &self.ring {
                let distance = hash.wrapping_sub(start).wrapping_mul(factor);
                if distance <= distance_max && slot != from && fit(slot, &self[slot]) {
                    (nearest, distance_max) = (Some(slot), distance);
                }
            }
            nearest
        };

        // `fit` reads memory that is rarely cached, and the nearest member nearly always fits.
        nearest(&|_, _| true).filter(|slot| fit(*slot, &self[*slot])).or_else(|| nearest(fit))
    }

    /// Returns up to `k` members for which `fit` returns true. They come from a fixed sequence that has every
    /// other member once. The search starts at position `cursor` and advances it.
    ///
    /// The sequence consists of ring distances from `from`. So nodes with the same cursor choose different
    /// members, and each member is chosen by one node.
    pub(crate) fn walk(&self, from: Slot, cursor: &mut usize, k: usize, fit: Filter<'_>) -> Vec<Slot> {
        let others = self.ring.len() - 1;
        let step = walk_step(others);
        let at = self.position(from);

        let sequence = (0..others).map(|_| {
            let distance = 1 + (*cursor % others) * step % others;
            *cursor = cursor.wrapping_add(1);
            self.ring[(at + distance) % (others + 1)].slot
        });
        sequence.filter(|slot| fit(*slot, &self[*slot])).take(k).collect()
    }

    /// Returns the member at position `cursor` of a sequence like that of [`Members::walk`], but without the
    /// members that are gone. So the result is the same on nodes that have forgotten them and on nodes that
    /// have not.
    pub(crate) fn present_at(&self, from: Slot, mut cursor: usize) -> Option<Slot> {
        if self.present() == self.known() {
            return self.walk(from, &mut cursor, 1, &|_, _| true).pop();
        }

        let others = self.present() - usize::from(!self[from].state.is_gone());
        let skipped = (cursor.checked_rem(others)? * walk_step(others)) % others;
        self.neighbours(from, RingDirection::Forwards).nth(skipped)
    }

    /// Like [`Members::walk`], from a random position.
    pub(crate) fn random(&self, from: Slot, rng: &mut Rng, k: usize, fit: Filter<'_>) -> Vec<Slot> {
        let mut cursor = rng.below(self.ring.len() - 1);
        self.walk(from, &mut cursor, k, fit)
    }

    fn ring_place(&self, slot: Slot) -> RingPlace {
        RingPlace { hash: ring_hash(self[slot].name.as_bytes()), slot }
    }

    fn position(&self, slot: Slot) -> usize {
        let place = self.ring_place(slot);
        self.ring.partition_point(|other| *other < place)
    }

    /// In a debug build, checks that the counters and the indexes match the members.
    fn assert_consistent(&self) {
        let len = self.slots.len();
        debug_assert_eq!(self.ring.len(), len, "the ring must have each member once");
        debug_assert_eq!(self.by_name.len(), len, "each member must be indexed by name once");
        debug_assert!(
            self.by_host.as_ref().is_none_or(|hosts| hosts.len() == len),
            "each member must be indexed by host once"
        );
        debug_assert_eq!(self.counts.iter().sum::<usize>(), len, "each member must be counted once");
        if !cfg!(debug_assertions) || len > RECOUNT_MAX {
            return;
        }

        let mut counts = [0; State::Left as usize + 1];
        let mut oversized_bytes = 0;
        for member in self.iter() {
            counts[member.state as usize] += 1;
            oversized_bytes += oversized(&member.identity);
        }
        debug_assert_eq!(self.counts, counts, "the counts must match the states of the members");
        debug_assert_eq!(self.oversized, oversized_bytes, "the oversized bytes must match the members");
        debug_assert!(self.ring.is_sorted(), "the ring must be sorted");
    }
}

/// Sites. A node without a site treats all members as members of its own site.
impl Members {
    /// Gives the local node a site.
    pub(super) fn index_sites(&mut self, own: Name, read: PlaceReader) {
        let mut sites = SiteIndex::new(own, read);
        for RingPlace { slot, .. } in &self.ring {
            sites.set(*slot, &self[*slot].meta);
        }
        self.sites = Some(sites);
    }

    /// The site of a member, unless it is that of the local node.
    pub(crate) fn remote_site(&self, slot: Slot) -> Option<&Name> {
        self.sites.as_ref()?.place(slot).site.as_ref()
    }

    /// The other sites with a known member.
    pub(crate) fn remote_sites(&self) -> impl Iterator<Item = &Name> {
        self.sites.iter().flat_map(SiteIndex::remote_sites)
    }

    pub(crate) fn has_remote_sites(&self) -> bool {
        self.remote_sites().next().is_some()
    }

    pub(crate) fn has_remote_site(&self, site: &Name) -> bool {
        self.sites.as_ref().is_some_and(|sites| sites.contains(site))
    }

    /// The members of another site that are not gone.
    pub(crate) fn present_in(&self, site: &Name) -> impl Iterator<Item = Slot> {
        let fits = move |slot: &Slot| self.remote_site(*slot) == Some(site) && !self[*slot].state.is_gone();
        self.ring.iter().map(|place| place.slot).filter(fits)
    }

    /// The [neighbours](Members::neighbours) in the site of `from`.
    pub(crate) fn site_neighbours(&self, from: Slot, direction: RingDirection) -> impl Iterator<Item = Slot> {
        let site = self.remote_site(from);
        self.neighbours(from, direction).filter(move |slot| self.remote_site(*slot) == site)
    }

    /// Whether a member's site has enough observers, so that only members of that site observe it.
    pub(crate) fn is_judged_by_site(&self, slot: Slot) -> bool {
        if !self.has_remote_sites() {
            return false;
        }
        let neighbours = self.site_neighbours(slot, RingDirection::Forwards);
        neighbours.filter(|other| self.is_site_observer(*other)).nth(SITE_OBSERVERS_MIN - 1).is_some()
    }

    /// The members that can observe a member. The first few are its observers.
    pub(crate) fn observers(&self, of: Slot) -> impl Iterator<Item = Slot> {
        let is_judged_by_site = self.is_judged_by_site(of);
        self.neighbours(of, RingDirection::Forwards).filter(move |slot| {
            !is_judged_by_site
                || (self.remote_site(*slot) == self.remote_site(of) && self.is_site_observer(*slot))
        })
    }

    fn is_site_observer(&self, slot: Slot) -> bool {
        self.sites.as_ref().is_some_and(|sites| sites.place(slot).is_observer)
    }
}

type Filter<'f> = &'f dyn Fn(Slot, &Member) -> bool;

/// A step that visits each of `n` positions once. Near the golden ratio, it keeps successive positions far
/// apart.
fn walk_step(n: usize) -> usize {
    let first = (n as f64 * 0.618) as usize;
    (first.max(1)..=n).find(|step| gcd(*step, n) == 1).unwrap_or(1)
}

fn gcd(a: usize, b: usize) -> usize {
    if b == 0 { a } else { gcd(b, a % b) }
}

impl Index<Slot> for Members {
    type Output = Member;
    fn index(&self, slot: Slot) -> &Member {
        &self.slots[slot.index()]
    }
}

impl IndexMut<Slot> for Members {
    fn index_mut(&mut self, slot: Slot) -> &mut Member {
        &mut self.slots[slot.index()]
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;
    use core::time::Duration;

    use super::*;
    use crate::swim::identity::Name;
    use crate::wire::codecs::Codecs;

    fn member(i: usize, state: State) -> Member {
        let identity = Identity {
            name: format!("n{i}").as_str().into(),
            addr: Address::new(&[10, 0, 0, i as u8], 1),
            meta: Arc::from(&[][..]),
            versions: [1, 5, 2, 0, 0, 0],
        };
        Member { identity: Arc::new(identity), incarnation: 1, state, codecs: Codecs::NONE, since: None }
    }

    fn table(n: usize) -> (Members, Rng) {
        let rng = Rng::from_seed([5; 32]);
        let mut members = Members::new(1);
        (0..n).for_each(|i| {
            members.insert(member(i, State::Alive));
        });
        (members, rng)
    }

    fn names(members: &Members) -> Vec<Name> {
        members.iter().map(|m| m.name.clone()).collect()
    }

    #[test]
    fn forget_keeps_ring_order_and_frees_slots() {
        let (mut members, _) = table(20);
        let now = Instant::from_nanos(1);
        for i in [3, 7, 11] {
            let slot = members.find(format!("n{i}").as_bytes()).unwrap();
            members.set_state(slot, if i == 7 { State::Left } else { State::Dead }, now);
        }
        assert_eq!((members.known(), members.present()), (20, 17));
        let stay: Vec<Name> = members.iter().filter(|m| !m.state.is_gone()).map(|m| m.name.clone()).collect();
        members.forget(|_, m| m.state.is_gone());
        assert_eq!(names(&members), stay);
        assert_eq!((members.known(), members.present()), (17, 17));
        assert!(members.find(b"n7").is_none() && members.find(b"n8").is_some());
        for i in 30..33 {
            let slot = members.insert(member(i, State::Dead));
            assert!(slot.index() < 20, "a used slot");
            assert_eq!(members.find(format!("n{i}").as_bytes()), Some(slot));
        }
        assert_eq!((members.known(), members.present()), (20, 17));
        members.forget(|_, _| true);
        assert_eq!((members.known(), members.present(), members.iter().count()), (0, 0, 0));
    }

    #[test]
    fn since_is_updated_only_when_state_changes() {
        let (mut members, _) = table(1);
        let slot = members.find(b"n0").unwrap();
        let at = |s| Instant::ZERO + Duration::from_secs(s);
        members.set_state(slot, State::Alive, at(1));
        assert_eq!(members[slot].since, None);
        members.set_state(slot, State::Suspect, at(2));
        members.set_state(slot, State::Suspect, at(3));
        assert_eq!((members[slot].since, members.present()), (Some(at(2)), 1));
        assert_eq!((members.count(State::Alive), members.count(State::Suspect)), (0, 1));
    }

    /// Every node has a record of every other node, so the size matters.
    #[test]
    fn member_record_is_at_most_32_bytes() {
        assert!(size_of::<Member>() <= 32, "{} bytes", size_of::<Member>());
    }

    #[test]
    fn ring_order_is_independent_of_insertion_order() {
        let (members, _) = table(20);
        let mut reversed = Members::new(2);
        reversed.extend(&(0..20).rev().map(|i| member(i, State::Alive)).collect::<Vec<_>>(), 20);
        assert_eq!(names(&members), names(&reversed));
    }

    #[test]
    fn walk_visits_every_other_member_once_before_repeating() {
        for n in 2..40 {
            let (members, _) = table(n);
            let me = members.find(b"n0").unwrap();
            let mut cursor = usize::MAX - 3 * n;
            for _ in 0..3 {
                let mut visited = members.walk(me, &mut cursor, n - 1, &|_, _| true);
                visited.sort_unstable();
                visited.dedup();
                assert_eq!(visited.len(), n - 1, "{n} members");
                assert!(!visited.contains(&me));
            }
        }
    }

    #[test]
    fn nodes_with_same_cursor_choose_different_members() {
        for n in 2..40 {
            let (members, _) = table(n);
            for round in 0..n {
                let mut chosen: Vec<Slot> = (0..n)
                    .flat_map(|i| {
                        let from = members.find(format!("n{i}").as_bytes()).unwrap();
                        members.walk(from, &mut round.clone(), 1, &|_, _| true)
                    })
                    .collect();
                chosen.sort_unstable();
                chosen.dedup();
                assert_eq!(chosen.len(), n);
            }
        }
    }

    #[test]
    fn neighbours_wrap_around_the_ring_in_both_directions() {
        let (members, _) = table(9);
        let ring: Vec<Slot> = members.iter().map(|m| members.find(m.name.as_bytes()).unwrap()).collect();
        assert!(
            members
                .neighbours(ring[7], RingDirection::Forwards)
                .eq([8, 0, 1, 2, 3, 4, 5, 6].map(|i| ring[i]))
        );
        assert!(
            members
                .neighbours(ring[1], RingDirection::Backwards)
                .eq([0, 8, 7, 6, 5, 4, 3, 2].map(|i| ring[i]))
        );
    }

    #[test]
    fn random_members_are_distinct_match_the_filter_and_vary() {
        let (mut members, mut rng) = table(90);
        for i in 0..90 {
            let slot = members.find(format!("n{i}").as_bytes()).unwrap();
            let state = [State::Alive, State::Suspect, State::Dead][i % 3];
            members.set_state(slot, state, Instant::ZERO);
        }
        let me = members.find(b"n0").unwrap();
        let mut drawn = Vec::new();
        for _ in 0..100 {
            let mut three = members.random(me, &mut rng, 3, &|_, m| m.state == State::Alive);
            assert!(three.iter().all(|slot| *slot != me && members[*slot].state == State::Alive));
            three.sort_unstable();
            three.dedup();
            assert_eq!(three.len(), 3);
            drawn.extend(three);
        }
        drawn.sort_unstable();
        drawn.dedup();
        assert_eq!(drawn.len(), 29, "every one of them");
        assert_eq!(members.random(me, &mut rng, 99, &|_, m| m.state == State::Alive).len(), 29);
    }

    #[test]
    fn each_other_member_is_drawn_equally_often() {
        let (members, mut rng) = table(3);
        let me = members.find(b"n0").unwrap();
        let other = members.find(b"n1").unwrap();
        let count = (0..1000).filter(|_| members.random(me, &mut rng, 1, &|_, _| true) == [other]).count();
        assert!((400..600).contains(&count), "{count}");
    }

    #[test]
    fn random_indices_do_not_repeat_within_100_draws() {
        let mut rng = Rng::from_seed([1; 32]);
        let mut drawn: Vec<usize> = (0..100).map(|_| rng.below(1 << 31)).collect();
        drawn.sort_unstable();
        drawn.dedup();
        assert_eq!((drawn.len(), rng.below(0), rng.below(1)), (100, 0, 0));
    }
}
