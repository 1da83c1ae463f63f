//! The sets of entries, and the rules by which the entries of peers are merged.
//!
//! Each part of the state of a member is one entry, whose value is a whole [`MemberState`].

mod signed;

use alloc::vec::Vec;
use core::fmt;

pub(super) use self::signed::admits_value;
use self::signed::sign_part;
use crate::serf::context::Context;
use crate::serf::event::Event;
use crate::serf::member::Member;
use crate::serf::members::table::Table;
use crate::serf::replication::arrivals::Arrivals;
use crate::serf::replication::parts::{PartLists, owner_of, place_of, prefix_of};
pub(crate) use crate::serf::replication::set::Set;
use crate::serf::replication::store::Store;
use crate::serf::state::History;
use crate::serf::state::entry::{Entry, is_plausible, next_stamp};
use crate::serf::state::limits::{
    CEILING_FACTOR, DELETION_BYTES_MAX, DELETIONS_MAX, KEY_MAX, MEMBER_STATES_BYTES_MAX, SHARED_BYTES_MAX,
    SHARED_KEYS_MAX, VALUE_MAX,
};
use crate::serf::state::member_state::{self, MemberState, check_key};
use crate::serf::trust::record::RECORD_MAX;
use crate::swim::{Host, LoggedName, Name, Severity, TimeMap, Topic};

/// What the entry of a peer has done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Merged {
    /// It is stored now.
    New,
    /// This node has it, or a newer one.
    Known,
    /// It is a state of a node that is not listed, or has no mark.
    UnknownOwner,
    /// It is a state of this node, which has raised the stamp of its true state above it.
    Refuted,
    /// It is invalid, or exceeds a limit.
    Refused,
    /// It may be valid, but its source has sent too many invalid signatures.
    Unchecked,
    /// It is a record of another admin key.
    Foreign,
}

/// The shared values, and the states of the members. The state of a member that is gone is hidden.
#[derive(Debug, Default)]
pub(super) struct Sets {
    stores: [Store; 4],
    part_lists: PartLists,
    history: History,
    arrivals: Arrivals,
    /// The shared values that the records do not allow, by the time of their removal. They are readable, but hidden.
    invalid: TimeMap<Name>,
    /// For a node that enforces roles: the members whose verification may have changed.
    changed_owners: Vec<Name>,
}

impl Sets {
    pub(super) fn store(&self, set: Set) -> &Store {
        &self.stores[set as usize]
    }

    fn store_mut(&mut self, set: Set) -> &mut Store {
        &mut self.stores[set as usize]
    }

    pub(super) fn arrivals(&self) -> &Arrivals {
        &self.arrivals
    }

    pub(super) fn history(&self) -> &History {
        &self.history
    }

    /// The state of a member with all its parts, also if it is hidden.
    pub(super) fn member_state(&self, name: &[u8]) -> MemberState {
        self.part_at(Set::MemberStates, name).with_parts(self.part_lists.get(name))
    }

    /// Adds the state to each of these members, which are sorted by name. One pass replaces a search for each.
    pub(super) fn with_states(&self, members: Vec<Member>) -> Vec<(Member, MemberState)> {
        let mut entries = self.store(Set::MemberStates).with_prefix(b"").peekable();
        let add_state = |member: Member| {
            while entries.next_if(|entry| entry.key < member.name).is_some() {}
            let entry = entries.next_if(|entry| entry.key == member.name);

            let state = MemberState::of(entry.and_then(|entry| entry.value.as_ref()));
            let parts = self.part_lists.get(member.name.as_bytes());
            (member, state.with_parts(parts))
        };
        members.into_iter().map(add_state).collect()
    }

    /// One part of the state of this node.
    pub(super) fn own_part(&self, cx: &Context, number: u8) -> MemberState {
        let (set, key) = place_of(cx.name(), number);
        self.part_at(set, key.as_bytes())
    }

    fn part_at(&self, set: Set, key: &[u8]) -> MemberState {
        MemberState::of(self.store(set).get(key).and_then(|entry| entry.value.as_ref()))
    }

    /// The entry that another one of this key must supersede. An invalid value loses against each valid one.
    pub(super) fn rival(&self, set: Set, key: &[u8]) -> Option<&Entry> {
        self.store(set).get(key).filter(|_| set != Set::Values || self.invalid.get(key).is_none())
    }

    /// Merges an entry from the host `source`, which supersedes its [rival](Sets::rival).
    pub(super) fn merge(
        &mut self,
        cx: &mut Context,
        table: &Table,
        source: &Host,
        set: Set,
        mut entry: Entry,
        stored: Option<&Entry>,
    ) -> Merged {
        let owner = owner_of(set, entry.key.as_bytes()).map(|(owner, _)| Name::from(owner));
        if owner.as_ref().is_some_and(|owner| !is_owner(table, set, owner)) {
            return Merged::UnknownOwner;
        }
        if let Some(defect) = self.find_defect(cx, set, &entry, stored) {
            refuse(cx, format_args!("entry '{}' refused: {defect}", LoggedName(entry.key.as_bytes())));
            return Merged::Refused;
        }

        if let Err(refusal) = self.admit(cx, source, set, &mut entry) {
            return refusal;
        }

        match owner {
            None if set == Set::Records => self.insert_record(cx, entry),
            None => self.insert_value(cx, entry),
            Some(owner) if cx.is_me(owner.as_bytes()) => return self.refute(cx, set, entry),
            Some(owner) => self.insert_part(cx, set, &owner, entry, table.is_present(owner.as_bytes())),
        }
        Merged::New
    }

    fn find_defect(
        &self,
        cx: &Context,
        set: Set,
        entry: &Entry,
        stored: Option<&Entry>,
    ) -> Option<&'static str> {
        if !is_plausible(cx.now(), entry.stamp) {
            return Some("no clock gives its stamp");
        }
        if !is_valid(set, entry) {
            return Some("its key or its value is invalid or too long");
        }

        let before = self.store(set).usage();
        let after = before.after(stored, Some(entry));
        let exceeds = |before: usize, after: usize, max: usize| after > before.max(CEILING_FACTOR * max);
        let is_full = match (set, &entry.value) {
            (Set::MemberStates | Set::Parts, _) => after.bytes > before.bytes.max(MEMBER_STATES_BYTES_MAX),
            // Only the admin key adds them.
            (Set::Records, _) => false,
            (Set::Values, Some(_)) => {
                exceeds(before.keys, after.keys, SHARED_KEYS_MAX)
                    || exceeds(before.bytes, after.bytes, SHARED_BYTES_MAX)
            }
            (Set::Values, None) => {
                stored.is_none()
                    && (exceeds(before.deletions, after.deletions, DELETIONS_MAX)
                        || exceeds(before.deletion_bytes, after.deletion_bytes, DELETION_BYTES_MAX))
            }
        };
        is_full.then_some("the memory for replicated state is full")
    }

    /// Peers have a state of this node from before a restart, or a false one.
    fn refute(&mut self, cx: &mut Context, set: Set, claimed: Entry) -> Merged {
        cx.stats.state_refuted += 1;
        let text = format_args!("peers have a former or false state of this node: replacing it");
        cx.notice(Severity::Info, Topic::Refute, text);

        let value = Some(self.part_at(set, claimed.key.as_bytes()).to_shared());
        let stamp = next_stamp(cx.now(), Some(&claimed));
        let entry = sign_part(cx, set, Entry::new(claimed.key, stamp, 0, value));
        self.insert_part(cx, set, &cx.name().clone(), entry, true);
        Merged::Refuted
    }

    /// Stores a shared value of this node or of its disk, unless a newer one is stored. Returns whether it is new.
    pub(super) fn write_value(&mut self, cx: &mut Context, entry: Entry) -> bool {
        let is_new = self.store(Set::Values).is_news(&entry);
        if is_new {
            self.insert_value(cx, entry);
        }
        is_new
    }

    /// Stores the shared values from the disk, without events.
    pub(super) fn restore_values(&mut self, history: Vec<Entry>, values: Vec<Entry>) {
        for entry in history.into_iter().filter(|entry| is_valid(Set::Values, entry)) {
            self.history.add(entry);
        }
        for entry in values.into_iter().filter(|entry| is_valid(Set::Values, entry)) {
            if self.store(Set::Values).is_news(&entry)
                && let Some(old) = self.store_mut(Set::Values).insert(entry)
            {
                self.history.add(old);
            }
        }
    }

    /// Removes the entries of these keys. Returns those that had a value.
    pub(super) fn remove_values(&mut self, cx: &mut Context, keys: &[Name], date: u64) -> Vec<Entry> {
        let mut dropped = Vec::new();
        for key in keys {
            let Some(entry) = self.store_mut(Set::Values).remove(key) else { continue };
            self.invalid.remove(key);
            if entry.value.is_none() {
                cx.stats.deletions_forgotten += 1;
                if self.history.of(key).next().is_some() {
                    self.history.add(entry);
                }
                continue;
            }

            cx.stats.values_dropped += 1;
            cx.outbox.push(Event::ValueChanged(key.clone()));
            self.history.add(entry.clone());
            self.history.add(Entry::new(key.clone(), date, 0, None));
            dropped.push(entry);
        }
        dropped
    }

    /// Stores the state of this node from the disk, without an event.
    pub(super) fn restore_own_state(&mut self, cx: &Context, state: &MemberState) {
        let entry = Entry::new(cx.name().clone(), next_stamp(cx.now(), None), 0, Some(state.to_shared()));
        self.store_mut(Set::MemberStates).insert(entry);
    }

    /// Stores a part of a member's state, as the predecessor of this node had it.
    pub(super) fn restore_part(&mut self, cx: &mut Context, table: &Table, set: Set, entry: Entry) {
        let Some(owner) = owner_of(set, entry.key.as_bytes()).map(|(owner, _)| Name::from(owner)) else {
            return;
        };
        let is_admitted = cx.is_me(owner.as_bytes()) || signed::admits_part(cx, owner.as_bytes(), &entry);
        if is_admitted && is_owner(table, set, &owner) && is_valid(set, &entry) {
            self.insert_part(cx, set, &owner, entry, table.is_present(owner.as_bytes()));
        }
    }

    /// Replaces a part of the state of this node. Returns the entry that it had before.
    pub(super) fn write_own_part(
        &mut self,
        cx: &mut Context,
        number: u8,
        part: &MemberState,
    ) -> Option<Entry> {
        let name = cx.name().clone();
        let (set, key) = place_of(&name, number);

        let previous = self.store(set).get(key.as_bytes()).cloned();
        let stamp = next_stamp(cx.now(), previous.as_ref());
        let entry = sign_part(cx, set, Entry::new(key, stamp, 0, Some(part.to_shared())));
        self.insert_part(cx, set, &name, entry, true);
        previous
    }

    fn insert_value(&mut self, cx: &mut Context, entry: Entry) {
        self.arrivals.record(cx.now(), &entry);
        let old = self.store_mut(Set::Values).insert(entry.clone());
        if cx.verifier.is_some() {
            self.review_value(cx, &entry);
        }
        let has_changed =
            old.as_ref().map_or_else(|| entry.value.is_some(), |old| !old.has_content_of(&entry));
        if has_changed {
            cx.outbox.push(Event::ValueChanged(entry.key));
            if let Some(old) = old {
                self.history.add(old);
            }
        }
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
    pub(super) fn part_keys(&self, name: &Name) -> Vec<Name> {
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

fn is_owner(table: &Table, set: Set, name: &Name) -> bool {
    table.get(name.as_bytes()).is_some_and(|record| set.is_kept_by(record))
}

/// Whether the key and the value of an entry are within their limits.
pub(super) fn is_valid(set: Set, entry: &Entry) -> bool {
    match set {
        Set::Values => {
            let has_valid_key = str::from_utf8(entry.key.as_bytes()).is_ok_and(|key| check_key(key).is_ok());
            let has_attachment = entry.proof.as_ref().is_some_and(|proof| !proof.attachment().is_empty());
            has_valid_key && entry.bytes().len() <= VALUE_MAX && !has_attachment
        }
        Set::Records => entry.size() <= RECORD_MAX + KEY_MAX,
        Set::MemberStates | Set::Parts => {
            owner_of(set, entry.key.as_bytes()).is_some()
                && entry.value.as_deref().is_some_and(member_state::is_valid)
        }
    }
}

/// Counts and logs invalid state of a peer.
pub(super) fn refuse(cx: &mut Context, text: fmt::Arguments<'_>) {
    cx.stats.state_refused += 1;
    cx.notice(Severity::Warn, Topic::RefusedClaim, text);
}
