//! Passes the records of a node with a credential to its other sets and to its disk.

use alloc::vec::Vec;

use super::Replica;
use crate::serf::context::Context;
use crate::serf::members::table::{Record, Table};
use crate::serf::replication::merge::Merged;
use crate::serf::replication::news;
use crate::serf::replication::records::{RecordSet, is_retired};
use crate::serf::replication::set::Set;
use crate::serf::state::entry::Entry;
use crate::serf::trust::{self, TrustError, VerifiedMember};
use crate::serf::verifier::has_own_records;
use crate::swim::Origin;
use crate::swim::{Host, Name, Severity};

impl Replica {
    /// Restores the records of a disk or a predecessor, and adds this node's invitation. If no records of this admin key
    /// are given, nobody has verified `entries`. They then lose their proofs, and repairs bring the signed versions.
    pub(super) fn restore_records(&mut self, cx: &mut Context, records: Vec<Entry>, entries: &mut [Entry]) {
        let Some(credential) = cx.config().credential.clone() else { return };

        if has_own_records(&credential, &records) {
            for record in records {
                self.add_record(cx, record);
            }
        } else {
            let mut has_changed = !records.is_empty();
            for entry in entries {
                has_changed |= entry.proof.take().is_some();
            }
            if has_changed {
                self.writer.record_removal(cx.now(), Vec::new());
            }
        }

        if self.add_record(cx, Entry::of_record(credential.record())) {
            self.writer.mark_records(cx.now());
        }
    }

    /// Returns whether the record is new. It hides or shows the entries whose validity it changes.
    fn add_record(&mut self, cx: &mut Context, record: Entry) -> bool {
        let is_new = self.sets.store(Set::Records).is_news(&record);
        if is_new && let Some(effect) = self.sets.records.insert(cx, record) {
            self.sets.values.follow_record(cx, &effect);
            self.sets.states.follow_record(cx, &effect);
            if effect.is_own_revocation {
                let text = format_args!(
                    "the invitation of this node is revoked, so its peers ignore it: give it a new invitation"
                );
                cx.log(Severity::Error, text);
            }
        }
        is_new
    }

    pub(super) fn add_own_record(&mut self, cx: &mut Context, record: Entry) {
        if self.add_record(cx, record.clone()) {
            self.sets.records.set_news();
            news::spread(cx, Set::Records, &record, None, Origin::UNKNOWN);
        }
    }

    /// Merges the record of a peer, which supersedes the stored one.
    pub(super) fn merge_record(
        &mut self,
        cx: &mut Context,
        source: &Host,
        record: &Entry,
    ) -> Result<(), Merged> {
        if is_retired(cx, record) {
            return Err(Merged::Known);
        }
        RecordSet::admit(cx, source, record)?;
        self.add_record(cx, record.clone());
        self.sets.records.set_news();
        self.writer.mark_records(cx.now());
        Ok(())
    }

    /// Returns true once after new records.
    pub(crate) fn take_record_news(&mut self) -> bool {
        self.sets.records.take_news()
    }

    /// The members whose verification may have changed since the last call. Only verified members count as copies.
    pub(crate) fn take_changed_owners(&mut self, cx: &Context, table: &Table) -> Vec<Name> {
        let names = self.sets.states.take_changed_owners();
        for name in &names {
            let is_unverified =
                table.get(name.as_bytes()).is_some_and(|record| self.verify_member(cx, record).is_err());
            self.sets.values.set_unverified(name, is_unverified);
        }
        names
    }

    /// Signs the parts of this node's state that lack a proof, or have one with other tags.
    pub(crate) fn sign_own_state(&mut self, cx: &mut Context, has_peers: bool) {
        self.announce_flags(cx, false, has_peers);
        self.sets.states.sign_own_state(cx, has_peers);
    }

    /// The proof of part 0 of a member's state, also if that is hidden.
    pub(crate) fn state_proof(&self, name: &[u8]) -> Option<&trust::Proof> {
        self.sets.store(Set::MemberStates).get(name)?.proof.as_ref()
    }

    pub(crate) fn verify_member(&self, cx: &Context, listed: &Record) -> Result<VerifiedMember, TrustError> {
        let verifier = cx.verifier.as_ref().ok_or(TrustError::NoCredential)?;
        self.sets.states.verify_member(&verifier.records, listed)
    }

    pub(crate) fn trust_status(&self, cx: &Context, table: &Table) -> Option<trust::Status> {
        let verifier = cx.verifier.as_ref()?;
        let invalid_values = self.sets.values.entries().count_invalid(&verifier.records);
        let auditing =
            self.sets.states.flags().filter(|(_, flags)| flags.is_audit()).map(|(name, _)| name.clone());
        let mut status = self.sets.records.status(cx, verifier, invalid_values, auditing.collect());
        if verifier.records.collected.latest_stamp() > 0 {
            status.outdated = self.older_members(cx, table);
        }
        Some(status)
    }
}
