//! The entries of the shared values, their former versions, and the rules by which they are admitted.

use alloc::vec::Vec;
use core::ptr;
use core::time::Duration;

use crate::serf::context::Context;
use crate::serf::event::Event;
use crate::serf::replication::index::Span;
use crate::serf::replication::merge::{Claim, Merged, check_limits, check_proof};
use crate::serf::replication::records::Effect;
use crate::serf::replication::set::Set;
use crate::serf::replication::store::Store;
use crate::serf::replication::values::arrivals::Arrivals;
use crate::serf::replication::values::retention::Retention;
use crate::serf::state::History;
use crate::serf::state::entry::Entry;
use crate::serf::state::limits::{
    CEILING_FACTOR, DELETION_BYTES_MAX, DELETIONS_MAX, SHARED_BYTES_MAX, SHARED_KEYS_MAX, VALUE_MAX,
};
use crate::serf::state::member_state::check_key;
use crate::serf::trust::TrustError;
use crate::serf::trust::records::Records;
use crate::swim::{Host, Instant, Name};

/// How long an entry is kept after an older release's floor for all keys has covered it. Unless its key was
/// deleted, a peer sends a valid version in that time.
const GRACE: Duration = Duration::from_secs(5 * 60);

#[derive(Debug, Default)]
pub(crate) struct Entries {
    store: Store,
    history: History,
    arrivals: Arrivals,
    retention: Retention,
}

impl Entries {
    pub(super) fn store(&self) -> &Store {
        &self.store
    }

    pub(crate) fn arrivals(&self) -> &Arrivals {
        &self.arrivals
    }

    pub(crate) fn history(&self) -> &History {
        &self.history
    }

    /// The current entry of a key and its former versions, newest first.
    pub(crate) fn versions(&self, key: &Name) -> impl Iterator<Item = &Entry> + use<'_> {
        let current = self.store.get(key.as_bytes());
        // The history from a disk can include versions with the same content as the current one, so skip those.
        let former =
            self.history.of(key).skip_while(move |entry| current.is_some_and(|it| it.has_content_of(entry)));
        current.into_iter().chain(former)
    }

    /// The deleted keys with a prefix whose last value is known: each deletion with that value.
    pub(crate) fn deleted<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a Entry, &'a Entry)> {
        self.history.keys(prefix.as_bytes()).filter_map(|key| {
            let mut versions = self.versions(key);
            let deletion = versions.next().filter(|entry| entry.value.is_none())?;
            Some((deletion, versions.find(|entry| entry.value.is_some())?))
        })
    }

    pub(crate) fn retention(&self) -> &Retention {
        &self.retention
    }

    /// The retained entries after a key, sorted by key.
    pub(crate) fn retained(&self, after: &[u8]) -> impl Iterator<Item = &Entry> + use<'_> {
        self.retention.keys_after(after).filter_map(|key| self.store.get(key.as_bytes()))
    }

    /// The valid entry of a key, which a peer's entry must supersede.
    pub(crate) fn rival(&self, key: &[u8]) -> Option<&Entry> {
        if self.retention.contains(key) { self.store.stand_in(key) } else { self.store.get(key) }
    }

    /// Merges an entry from the host `source`, which supersedes its [rival](Self::rival).
    pub(super) fn merge(
        &mut self,
        cx: &mut Context,
        source: &Host,
        entry: &Entry,
        stored: Option<&Entry>,
    ) -> Result<(), Merged> {
        check_limits(cx, entry, is_valid(entry), self.is_full(entry, stored))?;
        let records = cx.verifier.as_ref().map(|verifier| &verifier.records);
        if records.is_some_and(|records| entry.is_covered_by(records)) {
            return Err(Merged::Refused);
        }

        let authorized = records.map(|records| authorize_value(records, entry));
        let author = entry.author();
        let claim =
            authorized.map(|authorized| Claim { set: Set::Values, subject: "value", author, authorized });
        let entry = check_proof(cx, source, entry.clone(), claim, self.rival(entry.key.as_bytes()))?;

        // A valid but older write only stands in for an invalid entry. A write made since the entry became
        // retained replaces it, whatever stamp a thief has chosen.
        match stored.filter(|stored| stored.is_later_than(&entry) && !self.retention.is_later_write(&entry)) {
            Some(invalid) => {
                self.retention.retain(cx.now(), invalid);
                self.store.set_stand_in(entry);
            }
            None => self.insert_value(cx, entry),
        }
        Ok(())
    }

    fn is_full(&self, entry: &Entry, stored: Option<&Entry>) -> bool {
        let before = self.store.usage();
        let after = before.after(stored, Some(entry));
        let exceeds = |before: usize, after: usize, max: usize| after > before.max(CEILING_FACTOR * max);
        if entry.value.is_some() {
            exceeds(before.keys, after.keys, SHARED_KEYS_MAX)
                || exceeds(before.bytes, after.bytes, SHARED_BYTES_MAX)
        } else {
            stored.is_none()
                && (exceeds(before.deletions, after.deletions, DELETIONS_MAX)
                    || exceeds(before.deletion_bytes, after.deletion_bytes, DELETION_BYTES_MAX))
        }
    }

    pub(super) fn insert_value(&mut self, cx: &mut Context, entry: Entry) {
        self.arrivals.record(cx.now(), &entry);
        let old = self.store.insert(entry.clone());
        if cx.verifier.is_some() {
            self.retention.remove(&entry.key);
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

    /// Gives an unsigned entry another stamp. Readers see no change.
    pub(super) fn set_stamp(&mut self, key: &Name, stamp: u64) {
        if let Some(entry) = self.store.remove(key) {
            self.store.insert(Entry { stamp, ..entry });
        }
    }

    /// Stores the shared values from the disk, without events. It hides those that the records do not allow.
    pub(super) fn restore_values(&mut self, cx: &Context, history: Vec<Entry>, values: Vec<Entry>) {
        for entry in history.into_iter().filter(is_valid) {
            self.history.add(entry);
        }
        for entry in values.into_iter().filter(is_valid) {
            if self.store.is_news(&entry)
                && let Some(old) = self.store.insert(entry)
            {
                self.history.add(old);
            }
        }
        if cx.verifier.is_some() {
            self.review_values(cx, |_| true);
        }
    }

    /// Drops the versions that were replaced up to a stamp, if there are more than `tolerated`. Returns whether it did.
    pub(super) fn drop_versions_replaced_until(&mut self, until: u64, tolerated: usize) -> bool {
        let is_kept = |version: &&Entry| {
            let former = self.history.of(&version.key).take_while(|newer| !ptr::eq(*newer, *version));
            let successor = former.last().or_else(|| self.store.get(version.key.as_bytes()));
            successor.unwrap_or(version).stamp > until
        };
        let kept: Vec<&Entry> = self.history.iter().filter(is_kept).collect();
        if self.history.len() - kept.len() <= tolerated {
            return false;
        }

        let mut history = History::default();
        kept.into_iter().for_each(|version| history.add(version.clone()));
        self.history = history;
        true
    }

    /// Removes the entries of these keys. Returns the values among them that are not known to be deleted.
    pub(super) fn remove_values(&mut self, cx: &mut Context, keys: &[Name], date: u64) -> Vec<Entry> {
        let mut dropped = Vec::new();
        for key in keys {
            let Some(entry) = self.store.remove(key) else { continue };
            self.retention.remove(key);
            if entry.value.is_none() {
                cx.stats.deletions_forgotten += 1;
                if self.history.of(key).next().is_some() {
                    self.history.add(entry);
                }
                continue;
            }

            cx.outbox.push(Event::ValueChanged(key.clone()));
            self.history.add(entry.clone());
            self.history.add(Entry::new(key.clone(), date, 0, None));
            if !cx.verifier.as_ref().is_some_and(|verifier| entry.is_deleted_by(&verifier.records)) {
                cx.stats.values_dropped += 1;
                dropped.push(entry);
            }
        }
        dropped
    }

    pub(super) fn follow_record(&mut self, cx: &Context, effect: &Effect) {
        let Some(verifier) = &cx.verifier else { return };
        // A new invitation can only make retained values valid, since no valid value has an unknown signer.
        let is_harmless = effect.signers.is_empty() || (effect.is_invitation && self.retention.count() == 0);
        if effect.is_floor {
            self.review_values(cx, |entry| entry.is_covered_by(&verifier.records));
        } else if !effect.collected.is_empty() {
            self.review_positions(cx, &effect.collected);
        } else if !is_harmless {
            self.review_values(cx, |entry| effect.affects(entry));
        }
    }

    fn review_values(&mut self, cx: &Context, is_affected: impl Fn(&Entry) -> bool) {
        // The signer of a stand-in may be affected too.
        let is_affected =
            |entry: &&Entry| is_affected(entry) || self.retention.contains(entry.key.as_bytes());
        for entry in self.store.with_prefix(b"").filter(is_affected).cloned().collect::<Vec<_>>() {
            self.review_value(cx, &entry);
        }
    }

    /// Reviews only the keys that a record names, and retained keys. A collection has too many records for full scans.
    fn review_positions(&mut self, cx: &Context, positions: &[u64]) {
        let named = positions.iter().flat_map(|&at| self.store.index().within(Span { first: at, last: at }));
        let named = named.filter_map(|indexed| self.store.get(indexed.key.as_bytes()));
        for entry in named.chain(self.retained(b"")).cloned().collect::<Vec<_>>() {
            self.review_value(cx, &entry);
        }
    }

    /// Hides a stored value that the records do not allow, or shows one that they do.
    fn review_value(&mut self, cx: &Context, entry: &Entry) {
        let Some(verifier) = &cx.verifier else { return };

        let admits = |entry| admits_value(&verifier.records, verifier.is_enforcing(), entry);
        let key = entry.key.as_bytes();

        if admits(entry) {
            if self.retention.contains(key) {
                self.retention.remove(&entry.key);
                self.store.set_visible(&entry.key, true);
            }
        } else if !self.store.stand_in(key).is_some_and(admits) {
            self.store.set_visible(&entry.key, false);
            if entry.is_deleted_by(&verifier.records) {
                self.retention.collect(cx.now(), entry);
            } else if entry.is_covered_by(&verifier.records) {
                self.retention.collect(cx.now() + GRACE, entry);
            } else {
                self.retention.retain(cx.now(), entry);
            }
        }
    }

    /// Takes the collected keys that are due by this time, or else all.
    pub(super) fn take_collected(&mut self, until: Option<Instant>) -> Vec<Name> {
        self.retention.take_collected(until)
    }

    /// The live values that a peer with these records refuses if it enforces roles.
    pub(crate) fn count_invalid(&self, records: &Records) -> usize {
        let live = self.store.with_prefix(b"").filter(|entry| entry.value.is_some());
        live.filter(|entry| !admits_value(records, true, entry)).count()
    }
}

/// Whether the key and the value of an entry are within their limits.
pub(crate) fn is_valid(entry: &Entry) -> bool {
    let has_valid_key = str::from_utf8(entry.key.as_bytes()).is_ok_and(|key| check_key(key).is_ok());
    let has_attachment = entry.proof.as_ref().is_some_and(|proof| !proof.attachment().is_empty());
    has_valid_key && entry.bytes().len() <= VALUE_MAX && !has_attachment
}

/// Whether a node with these records accepts a shared value whose signature, if it has one, is valid.
fn admits_value(records: &Records, is_enforcing: bool, entry: &Entry) -> bool {
    !entry.is_covered_by(records) && (!is_enforcing || authorize_value(records, entry).is_ok())
}

pub(crate) fn authorize_value(records: &Records, entry: &Entry) -> Result<(), TrustError> {
    records.authorize_value(entry.proof.as_ref(), entry.key.as_bytes(), entry.author())
}
