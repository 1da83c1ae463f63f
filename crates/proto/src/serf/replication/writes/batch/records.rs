//! Adds a record of the admin key, and signs the values again that the record makes invalid.
//!
//! Peers refuse a value whose signer has lost its right, so after a revocation no new member would receive
//! what the revoked machine has written. The admin's node therefore puts its own signature on those values,
//! and it does so before it publishes the record, so that it can crash at any step without losing them.
//!
//! The write goes through stages. It compares the values with the live peers, and signs the affected ones. It
//! repeats those two steps until nothing is left to sign, but only a few times, because a member may keep
//! writing. Then it publishes the record, and finally signs the values that have arrived in the meantime.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::{Batch, check_room};
use crate::serf::context::Context;
use crate::serf::replication::accepted::Sequel;
use crate::serf::replication::set::Set;
use crate::serf::replication::sets::Sets;
use crate::serf::replication::store::SIGNED_MAX;
use crate::serf::replication::values::entries::{authorize_value, is_valid};
use crate::serf::state::entry::{Entry, is_plausible};
use crate::serf::state::error::StateError;
use crate::serf::state::limits::CEILING_FACTOR;
use crate::serf::state::record_write::{RecordStage, RecordWrite};
use crate::serf::state::write::Operation;
use crate::serf::trust::record::Content;
use crate::serf::trust::{Record, TrustError};
use crate::serf::verifier::{Verifier, check_record};

/// Most comparisons before a record. A member that keeps writing leaves something to sign after each.
const COMPARISONS_MAX: u32 = 3;

impl Batch {
    /// Takes the write's next step. Each step has its own batch, as a crash may keep only part of a batch.
    pub(super) fn continue_record(
        &mut self,
        cx: &Context,
        sets: &Sets,
        mut write: Box<RecordWrite>,
    ) -> Result<Sequel, StateError> {
        let Some(verifier) = &cx.verifier else { return Ok(Sequel::Refused(TrustError::NoCredential)) };

        match write.stage {
            _ if !write.pending.is_empty() => {
                // Another admin may have revoked this node's invitation meanwhile.
                if let Err(error) = verifier.records.invitation(verifier.id()) {
                    return Ok(Sequel::Refused(error));
                }
                self.sign_pending(cx, sets, verifier, &mut write)?;
            }
            RecordStage::Compare => return Ok(Sequel::Comparison(write)),
            RecordStage::Prepare => {
                write.pending = find_affected(verifier, sets, &write);
                let is_prepared = write.pending.is_empty() || write.comparisons >= COMPARISONS_MAX;
                write.stage = if is_prepared { RecordStage::Publish } else { RecordStage::Compare };
            }
            RecordStage::Publish => {
                if let Err(error) = self.publish(cx, sets, &write) {
                    return Ok(Sequel::Refused(error));
                }
                write.stage = RecordStage::Finish;
            }
            RecordStage::Finish => {
                write.pending = find_affected(verifier, sets, &write);
                write.stage = RecordStage::Done;
            }
            RecordStage::Done => {
                write.keys.sort();
                write.keys.dedup();
                return Ok(Sequel::Rewritten(write.keys));
            }
        }
        Ok(Sequel::Rest(Operation::Record(write)))
    }

    fn publish(&mut self, cx: &Context, sets: &Sets, write: &RecordWrite) -> Result<(), TrustError> {
        let Some(record) = write.record.as_ref().map(Entry::of_record) else { return Ok(()) };
        sets.records.authorize_record(cx, write)?;
        if self.records.iter().any(|other| other.key == record.key && *other != record) {
            return Err(TrustError::Outdated);
        }

        // Only a floor can make nodes drop values, so only a floor needs all live peers to agree.
        if let Some(peer) = write.unconfirmed.clone().filter(|_| write.is_floor() && !write.is_forced) {
            return Err(TrustError::NotAgreed(peer));
        }
        self.records.push(record);
        Ok(())
    }

    /// Signs entries until the batch is full. Each keeps its place among the writes of its key.
    fn sign_pending(
        &mut self,
        cx: &Context,
        sets: &Sets,
        verifier: &Verifier,
        write: &mut RecordWrite,
    ) -> Result<(), StateError> {
        let new_floor = if let Some(Content::Floor(floor)) = write.content() { floor.stamp } else { 0 };

        while !self.is_full(cx)
            && let Some(entry) = write.pending.pop()
        {
            let current = self.current(sets, &entry.key);
            // For a record, the entry must still be the current one. An adopted entry must not be older than
            // the current one.
            let is_replaced = match write.record {
                Some(_) => current.is_none_or(|current| !current.is_same_write(&entry)),
                None => current.is_some_and(|current| current.is_later_than(&entry)),
            };
            if is_replaced || !is_valid(&entry) || !is_plausible(cx.now(), entry.stamp) {
                continue;
            }
            check_room(self.usage, current, &entry, CEILING_FACTOR)?;

            let above =
                current.map_or(0, |current| current.stamp).max(new_floor).max(self.floor_of(cx, &entry.key));
            let signed = entry.signed_again(verifier.credential(), Set::Values as u8, above);
            write.keys.extend(signed.value.is_some().then(|| signed.key.clone()));
            self.insert(sets, signed);
        }
        Ok(())
    }

    /// Adds records as if a peer had sent them.
    pub(super) fn merge_records(&mut self, cx: &Context, sets: &Sets, mut records: Vec<Record>) -> Sequel {
        let Some(verifier) = &cx.verifier else { return Sequel::Refused(TrustError::NoCredential) };
        // This makes the batch wait for the disk, which then also has the records that were only in memory.
        self.records.push(Entry::of_record(verifier.credential().record()));

        while self.records.len() <= SIGNED_MAX
            && let Some(record) = records.pop()
        {
            let entry = Entry::of_record(&record);
            if matches!(record.content(), Some(Content::Floor(_) | Content::Collection(_)))
                || !sets.records.store().is_news(&entry)
            {
                continue;
            }
            if let Err(error) = check_record(verifier.credential(), &entry) {
                return Sequel::Refused(error);
            }
            self.records.push(entry);
        }

        if records.is_empty() {
            Sequel::Rewritten(Vec::new())
        } else {
            Sequel::Rest(Operation::Records(records))
        }
    }
}

/// The entries that need a new signature because of the record, also if an earlier attempt has published it.
fn find_affected(verifier: &Verifier, sets: &Sets, write: &RecordWrite) -> Vec<Entry> {
    let Some(content) = write.content().filter(|_| write.signs_values()) else { return Vec::new() };
    let is_floor = write.is_floor();
    let mut after = verifier.records.clone();
    let signers = after.apply(content);

    let retention = sets.values.entries().retention();
    let is_affected = |entry: &&Entry| {
        let key = entry.key.as_bytes();
        let is_refused = || authorize_value(&after, entry).is_err();
        if retention.is_collected(key) {
            false
        } else if !is_floor {
            let is_of_signer = entry.proof.as_ref().is_some_and(|proof| signers.contains(&proof.signer()));
            verifier.is_enforcing() && is_of_signer && is_refused()
        } else if retention.is_retained(key) {
            true
        } else if entry.value.is_some() {
            // Version 0.2 drops every value up to the floor, so each of those needs a new stamp.
            entry.stamp <= after.floor.stamp || is_refused()
        } else {
            !entry.is_covered_by(&after) && is_refused()
        }
    };
    sets.values.store().with_prefix(b"").filter(is_affected).cloned().collect()
}
