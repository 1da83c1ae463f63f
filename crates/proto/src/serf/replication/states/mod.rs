//! The state that each member publishes about itself, such as its services.
//!
//! A key in the key-value store can have many writers, but a member's state has only one writer: that member,
//! its *owner*. A state has one or more numbered *parts*. Each part is one entry, whose value is a whole
//! [`MemberState`], so a change to one part leaves the others alone.
//!
//! The owner is always right about itself. After a restart, its peers may still have an entry from its former
//! run, with a higher stamp than its new one. The owner doesn't take that entry. It *refutes* it, by storing
//! its current state again with a stamp above it.
//!
//! A state also needs no tombstone, because it follows the member list. While its owner is listed as gone,
//! the state is hidden but kept, so a member that was declared failed by mistake gets it back without a
//! transfer. Once the owner is no longer listed, the state is dropped, and this node takes no entry for that
//! owner from its peers.

pub(super) mod flags;
mod parts;
mod signed;

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::iter;

use crate::serf::context::Context;
use crate::serf::event::Event;
use crate::serf::member::Member;
use crate::serf::members::is_join_withheld;
use crate::serf::members::table::Table;
use crate::serf::replication::merge::{Merged, check_limits, check_proof};
use crate::serf::replication::news;
use crate::serf::replication::set::Set;
use crate::serf::replication::states::flags::Flags;
use crate::serf::replication::states::parts::{PartLists, owner_of, place_of, prefix_of};
use crate::serf::replication::states::signed::{admits_part, claim_of, sign_part};
use crate::serf::replication::store::Store;
use crate::serf::state::entry::{Entry, next_stamp};
use crate::serf::state::error::StateError;
use crate::serf::state::limits::MEMBER_STATES_BYTES_MAX;
use crate::serf::state::member_state::{self, Change, MemberState, RUN_KEY};
use crate::swim::{Host, Name, Origin, Severity, Topic};

/// The state of a member that is gone is hidden.
#[derive(Debug, Default)]
pub(super) struct MemberStates {
    /// Part 0 of each member.
    first: Store,
    further: Store,
    part_lists: PartLists,
    /// For a node that enforces roles: the members whose verification may have changed.
    changed_owners: Vec<Name>,
    own_flags: Flags,
    /// Whether part 0 of this node outlives its run.
    is_stored: bool,
}

impl MemberStates {
    pub(super) fn new(is_stored: bool) -> Self {
        Self { is_stored, ..Self::default() }
    }

    pub(super) fn store(&self, set: Set) -> &Store {
        if set == Set::Parts { &self.further } else { &self.first }
    }

    fn store_mut(&mut self, set: Set) -> &mut Store {
        if set == Set::Parts { &mut self.further } else { &mut self.first }
    }

    /// The state of a member with all its parts, also if it is hidden.
    pub(super) fn member_state(&self, name: &[u8]) -> MemberState {
        self.part_at(Set::MemberStates, name).with_parts(self.part_lists.get(name))
    }

    /// Adds the state to each of these members, which are sorted by name. One pass replaces a search for each.
    pub(super) fn with_states(&self, members: Vec<Member>) -> Vec<(Member, MemberState)> {
        let mut entries = self.first.with_prefix(b"").peekable();
        let add_state = |member: Member| {
            while entries.next_if(|entry| entry.key < member.name).is_some() {}
            let entry = entries.next_if(|entry| entry.key == member.name);

            let state = MemberState::of(entry.and_then(|entry| entry.value.as_ref()));
            let parts = self.part_lists.get(member.name.as_bytes());
            let state = state.with_parts(parts).of_run(member.run_id());
            (member, state)
        };
        members.into_iter().map(add_state).collect()
    }

    /// One part of the state of this node.
    pub(super) fn own_part(&self, cx: &Context, number: u8) -> MemberState {
        let (set, key) = place_of(cx.name(), number);
        self.part_at(set, key.as_bytes())
    }

    /// Returns a part of this node's state after changes. An embedded node adds its run ID unless it stores the part.
    pub(super) fn change_own_part(
        &self,
        cx: &Context,
        number: u8,
        part: &MemberState,
        changes: Vec<Change<'_>>,
    ) -> Result<MemberState, StateError> {
        let run = cx.config().embedded.filter(|_| number > 0 || !self.is_stored);
        let run = run.map(|(_, id)| id.to_be_bytes());
        part.changed(changes.into_iter().chain(run.as_ref().map(|id| (RUN_KEY, Some(&id[..])))))
    }

    fn part_at(&self, set: Set, key: &[u8]) -> MemberState {
        MemberState::of(self.store(set).get(key).and_then(|entry| entry.value.as_ref()))
    }

    /// Whether to leave this entry to repairs, because it is the first of a member whose join this node doesn't gossip.
    pub(super) fn is_withheld(&self, cx: &Context, table: &Table, set: Set, key: &[u8]) -> bool {
        owner_of(set, key).is_some_and(|(owner, _)| is_join_withheld(cx, table, owner))
            && self.store(set).get(key).is_none()
    }

    /// Merges an entry from the host `source`, which supersedes the stored one.
    pub(super) fn merge(
        &mut self,
        cx: &mut Context,
        table: &Table,
        source: &Host,
        set: Set,
        entry: &Entry,
        stored: Option<&Entry>,
    ) -> Result<(), Merged> {
        let owner = owner_of(set, entry.key.as_bytes()).map(|(owner, _)| Name::from(owner));
        if owner.as_ref().is_some_and(|owner| !is_owner(table, set, owner)) {
            return Err(Merged::UnknownOwner);
        }
        let usage = self.store(set).usage();
        let is_full = usage.after(stored, Some(entry)).bytes > usage.bytes.max(MEMBER_STATES_BYTES_MAX);
        check_limits(cx, entry, is_valid(set, entry), is_full)?;
        let owner = owner.ok_or(Merged::Refused)?;
        let entry =
            check_proof(cx, source, entry.clone(), claim_of(cx, set, owner.as_bytes(), entry), stored)?;

        if cx.is_me(owner.as_bytes()) {
            return Err(self.refute(cx, set, entry));
        }
        self.insert_part(cx, set, &owner, entry, table.is_present(owner.as_bytes()));
        Ok(())
    }

    /// Answers an old or false state of this node, by storing the true state again with a higher stamp.
    fn refute(&mut self, cx: &mut Context, set: Set, claimed: Entry) -> Merged {
        cx.stats.state_refuted += 1;
        let text = format_args!("peers have outdated or wrong state for this node: replacing it");
        cx.notice(Severity::Info, Topic::Refute, text);

        let value = Some(self.part_at(set, claimed.key.as_bytes()).to_shared());
        let stamp = next_stamp(cx.now(), Some(&claimed));
        let entry = sign_part(cx, set, Entry::new(claimed.key, stamp, self.flags_for(set), value));
        self.insert_part(cx, set, &cx.name().clone(), entry, true);
        Merged::Refuted
    }

    /// Stores the state of this node from the disk, without an event.
    pub(super) fn restore_own_state(&mut self, cx: &Context, state: &MemberState) {
        let entry = Entry::new(cx.name().clone(), next_stamp(cx.now(), None), 0, Some(state.to_shared()));
        self.first.insert(entry);
    }

    /// Stores a part of a member's state, as the predecessor of this node had it.
    pub(super) fn restore_part(&mut self, cx: &mut Context, table: &Table, set: Set, entry: Entry) {
        let Some(owner) = owner_of(set, entry.key.as_bytes()).map(|(owner, _)| Name::from(owner)) else {
            return;
        };
        let is_admitted = cx.is_me(owner.as_bytes()) || admits_part(cx, owner.as_bytes(), &entry);
        if is_admitted && is_owner(table, set, &owner) && is_valid(set, &entry) {
            self.insert_part(cx, set, &owner, entry, table.is_present(owner.as_bytes()));
        }
    }

    /// Makes these pairs the whole state of this node. Parts that do not change keep their stamps.
    pub(super) fn set_first_state(
        &mut self,
        cx: &mut Context,
        pairs: &[(u8, String, Vec<u8>)],
        has_peers: bool,
    ) {
        let before = self.member_state(cx.name().as_bytes());
        let numbers = before.further_parts().map(|(number, _)| number).chain([0]);
        let mut parts: BTreeMap<u8, Vec<Change<'_>>> = numbers.map(|number| (number, Vec::new())).collect();
        for (number, key, value) in pairs {
            parts.entry(*number).or_default().push((key, Some(value)));
        }

        let empty = MemberState::default();
        for (number, pairs) in parts {
            match self.change_own_part(cx, number, &empty, pairs) {
                Ok(part) if part == self.own_part(cx, number) => {}
                Ok(part) => self.write_own_part(cx, number, &part, has_peers),
                Err(error) => cx.log(Severity::Warn, format_args!("the first state is incomplete: {error}")),
            }
        }
    }

    /// Replaces a part of the state of this node. Unless it `is_gossiped`, the first join announces it.
    pub(super) fn write_own_part(
        &mut self,
        cx: &mut Context,
        number: u8,
        part: &MemberState,
        is_gossiped: bool,
    ) {
        let name = cx.name().clone();
        let (set, key) = place_of(&name, number);

        let previous = self.store(set).get(key.as_bytes()).cloned();
        let stamp = next_stamp(cx.now(), previous.as_ref());
        let entry = sign_part(cx, set, Entry::new(key, stamp, self.flags_for(set), Some(part.to_shared())));
        self.insert_part(cx, set, &name, entry.clone(), true);
        if is_gossiped {
            news::spread(cx, set, &entry, previous.as_ref(), Origin::UNKNOWN);
        }
    }

    fn flags_for(&self, set: Set) -> u64 {
        if set == Set::MemberStates { self.own_flags.0 } else { 0 }
    }

    /// Gossips all parts of the state of this node.
    pub(super) fn announce(&self, cx: &mut Context) {
        for (set, key) in self.own_places(cx) {
            if let Some(entry) = self.store(set).get(key.as_bytes()) {
                news::spread(cx, set, entry, None, Origin::UNKNOWN);
            }
        }
    }

    fn own_places(&self, cx: &Context) -> impl Iterator<Item = (Set, Name)> + use<> {
        let further = self.part_keys(cx.name()).into_iter().map(|key| (Set::Parts, key));
        iter::once((Set::MemberStates, cx.name().clone())).chain(further)
    }

    fn insert_part(&mut self, cx: &mut Context, set: Set, owner: &Name, entry: Entry, is_visible: bool) {
        let key = entry.key.clone();
        let has_changed = self.part_at(set, key.as_bytes()).as_bytes() != entry.bytes();
        if set == Set::MemberStates && cx.enforces_roles() {
            self.record_announcement(cx, &entry);
        }
        if let Some((_, number @ 1..)) = owner_of(set, key.as_bytes()) {
            self.part_lists.set(owner, number, MemberState::of(entry.value.as_ref()));
        }

        let store = self.store_mut(set);
        store.insert(entry);
        store.set_visible(&key, is_visible);
        if has_changed && is_visible {
            cx.outbox.push(Event::MemberStateChanged(owner.clone()));
        }
    }

    /// The keys of the further parts of a member, also of those that have become empty.
    fn part_keys(&self, name: &Name) -> Vec<Name> {
        let store = self.store(Set::Parts);
        if store.len() == 0 {
            return Vec::new();
        }
        store.with_prefix(&prefix_of(name.as_bytes())).map(|entry| entry.key.clone()).collect()
    }

    /// Shows, hides or drops the state of a member after a change of the table. A member that was declared failed
    /// by mistake gets its state back without a transfer.
    pub(super) fn follow_member(&mut self, cx: &mut Context, table: &Table, name: &Name) {
        if cx.is_me(name.as_bytes()) {
            return;
        }

        let mut has_changed = self.follow_owner(table, Set::MemberStates, name, name);
        for key in self.part_keys(name) {
            has_changed |= self.follow_owner(table, Set::Parts, name, &key);
        }
        if !is_owner(table, Set::Parts, name) {
            self.part_lists.remove(name);
        }
        if has_changed {
            cx.outbox.push(Event::MemberStateChanged(name.clone()));
        }
        if cx.enforces_roles() {
            self.changed_owners.push(name.clone());
        }
    }

    /// Returns whether the entry of this key has appeared or disappeared.
    fn follow_owner(&mut self, table: &Table, set: Set, owner: &Name, key: &Name) -> bool {
        let store = self.store_mut(set);
        if store.get(key.as_bytes()).is_none() {
            return false;
        }
        if is_owner(table, set, owner) {
            return store.set_visible(key, table.is_present(owner.as_bytes()));
        }

        let was_visible = store.index().contains(key);
        store.remove(key);
        was_visible
    }
}

/// Whether this is the key of a state whose member is not present.
pub(super) fn lacks_owner(table: &Table, set: Set, key: &[u8]) -> bool {
    owner_of(set, key).is_some_and(|(owner, _)| !table.is_present(owner))
}

fn is_owner(table: &Table, set: Set, name: &Name) -> bool {
    table.get(name.as_bytes()).is_some_and(|record| set.is_kept_by(record))
}

fn is_valid(set: Set, entry: &Entry) -> bool {
    owner_of(set, entry.key.as_bytes()).is_some()
        && entry.value.as_deref().is_some_and(member_state::is_valid)
}
