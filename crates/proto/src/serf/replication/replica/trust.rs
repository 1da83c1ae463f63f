//! The records of a node with a credential, and what they mean for its other sets.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::mem;

use super::Replica;
use crate::serf::context::Context;
use crate::serf::extension::Header;
use crate::serf::members::table::{Record, Table};
use crate::serf::replication::messages::Digests;
use crate::serf::replication::news;
use crate::serf::replication::parts::place_of;
use crate::serf::replication::repair::Source;
use crate::serf::replication::sets::Set;
use crate::serf::state::Write;
use crate::serf::state::entry::Entry;
use crate::serf::state::write::Operation;
use crate::serf::trust::record::Content;
use crate::serf::trust::records::Need;
use crate::serf::trust::{self, Right, TrustError, VerifiedMember};
use crate::serf::verifier::{check_record, has_own_records};
use crate::swim::{Name, Peer};

/// What the replica of a node with a credential keeps beside the records.
#[derive(Debug, Default)]
pub(super) struct TrustState {
    /// Whether a record has arrived since the other parts were last informed.
    has_new_record: bool,
    was_caught_up: bool,
    /// The live members whose repairs have had the records of another admin key.
    pub(super) foreign: BTreeSet<Name>,
}

impl Replica {
    /// Continues with the records of a disk or of a predecessor, and adds the own invitation. Without such records, no node
    /// has verified the `entries` that come with them. They lose their proofs, and repairs bring the signed versions.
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

    /// Hides the restored values that the records do not allow.
    pub(super) fn review_values(&mut self, cx: &Context) {
        if cx.verifier.is_some() {
            for entry in Vec::from_iter(self.sets.store(Set::Values).with_prefix(b"").cloned()) {
                self.sets.review_value(cx, &entry);
            }
        }
    }

    /// Returns whether the record is new.
    fn add_record(&mut self, cx: &mut Context, record: Entry) -> bool {
        let is_new = self.sets.store(Set::Records).is_news(&record);
        if is_new {
            self.sets.insert_record(cx, record);
        }
        is_new
    }

    pub(super) fn add_own_record(&mut self, cx: &mut Context, record: Entry) {
        if self.add_record(cx, record.clone()) {
            self.trust.has_new_record = true;
            news::spread(cx, Set::Records, &record, None);
        }
    }

    /// Handles the record of a peer that is in effect now.
    pub(super) fn record_added(&mut self, cx: &Context) {
        self.trust.has_new_record = true;
        self.writer.mark_records(cx.now());
    }

    /// Returns true once after new records.
    pub(crate) fn take_record_news(&mut self) -> bool {
        mem::take(&mut self.trust.has_new_record)
    }

    /// The members whose verification may have changed since the last call. Only verified ones hold copies.
    pub(crate) fn take_changed_owners(&mut self, cx: &Context, table: &Table) -> Vec<Name> {
        let names = self.sets.take_changed_owners();
        for name in &names {
            let is_unverified =
                table.get(name.as_bytes()).is_some_and(|record| self.verify_member(cx, record).is_err());
            self.kinship.set_unverified(name, is_unverified);
        }
        names
    }

    /// Checks a write against the role of this node.
    pub(super) fn authorize_write(&self, cx: &mut Context, write: &Write) -> Result<(), TrustError> {
        match &write.operation {
            Operation::Value { key, .. } => {
                cx.authorize_own("value", Need::Name(Right::Value, key.as_bytes()))
            }
            Operation::DeletePrefix(prefix) => {
                cx.authorize_own("value", Need::Prefix(Right::Value, prefix.as_bytes()))
            }
            Operation::Record(write) => self.authorize_record(cx, &write.record),
            Operation::Flush | Operation::MemberState(_) | Operation::Deletions(_) => Ok(()),
        }
    }

    fn authorize_record(&self, cx: &Context, record: &trust::Record) -> Result<(), TrustError> {
        let verifier = cx.verifier.as_ref().ok_or(TrustError::NoCredential)?;
        let entry = Entry::of_record(record);
        check_record(verifier.credential(), &entry)?;
        verifier.authorize_own(Need::Admin)?;

        if record.content() == Some(Content::Revocation(verifier.id())) {
            return Err(TrustError::OwnInvitation);
        }
        match self.sets.store(Set::Records).get(entry.key.as_bytes()) {
            Some(stored) if stored.supersedes(&entry) => Err(TrustError::Outdated),
            _ => Ok(()),
        }
    }

    /// Signs the parts of this node's state that lack a proof, or have one with other tags.
    pub(crate) fn sign_own_state(&mut self, cx: &mut Context, has_peers: bool) {
        for number in self.sets.unsigned_parts(cx) {
            let part = self.sets.own_part(cx, number);
            let previous = self.sets.write_own_part(cx, number, &part);
            // Otherwise the first join announces it.
            if has_peers {
                let (set, key) = place_of(cx.name(), number);
                self.spread_stored(cx, set, &key, previous.as_ref());
            }
        }
    }

    /// Drops the invalid values whose time has come. A node that has just caught up has received all replacements.
    pub(super) fn drop_invalid_values(&mut self, cx: &mut Context) {
        let is_caught_up = self.catch_up.is_caught_up(Set::Values);
        let has_just_caught_up = is_caught_up && !mem::replace(&mut self.trust.was_caught_up, is_caught_up);

        let keys = self.sets.take_invalid((!has_just_caught_up).then(|| cx.now()));
        if !keys.is_empty() {
            self.remove_values(cx, &keys, "no valid invitation has signed them since the last collection");
        }
    }

    /// The header of a peer as a node that enforces roles reads it. Headers are unsigned, so they must neither raise its
    /// floor nor move it to another cluster. The proofs keep foreign values out.
    pub(super) fn without_lineage<'a>(
        &mut self,
        cx: &mut Context,
        table: &Table,
        header: Header<'a>,
    ) -> Header<'a> {
        // The ID is only a label then.
        let label = Header {
            cluster: header.cluster,
            is_settled: header.is_settled,
            is_shared: true,
            ..Header::default()
        };
        if header.cluster != 0 {
            self.kinship.meet(cx, table, &label);
        }

        let own = self.kinship.lineage();
        let Header { from, id, set, wants_stream, .. } = header;
        Header {
            from,
            id,
            set,
            wants_stream,
            cluster: own.cluster,
            is_settled: own.is_settled,
            floor: own.floor,
            ..Header::default()
        }
    }

    pub(super) fn record_foreign_admin(&mut self, table: &Table, member: &[u8]) {
        self.trust.foreign.extend(table.get(member).map(|record| record.name().clone()));
    }

    /// Begins a repair of the records if they differ. Returns whether this node compares the other sets with the peer.
    pub(super) fn compare_records(
        &mut self,
        cx: &mut Context,
        table: &Table,
        peer: &Peer,
        digests: &Digests,
    ) -> bool {
        if cx.verifier.is_none() {
            return true;
        }

        let has_records = table.get(peer.name()).is_some_and(|record| Set::Records.is_kept_by(record));
        let source = Source { size: Some(0), ..Source::unproven(peer.clone()) };
        if has_records {
            self.compare(cx, Set::Records, digests.records, source.clone());
        }
        if digests.records == self.digest(Set::Records) {
            self.trust.foreign.remove(peer.name());
        }

        if cx.enforces_roles() && (!has_records || self.trust.foreign.contains(peer.name())) {
            // This node would refuse the entries of the peer, so it has all that it can get there.
            for set in Set::ALL {
                self.catch_up.record_source(set, &source);
            }
            return false;
        }

        // With other records, this node would refuse valid entries, and take the rest for all.
        let can_catch_up = !cx.enforces_roles() || digests.records == self.digest(Set::Records);
        if !can_catch_up {
            self.catch_up.record_refusal(&peer.name().into());
        }
        can_catch_up || self.catch_up.behind() == 0
    }

    pub(crate) fn verify_member(&self, cx: &Context, listed: &Record) -> Result<VerifiedMember, TrustError> {
        let verifier = cx.verifier.as_ref().ok_or(TrustError::NoCredential)?;
        self.sets.verify_member(&verifier.records, listed)
    }

    pub(crate) fn trust_status(&self, cx: &Context) -> Option<trust::Status> {
        let verifier = cx.verifier.as_ref()?;
        let records = &verifier.records;
        let roles = self.sets.store(Set::Records).with_prefix(trust::record::ROLE_PREFIX.as_bytes());

        Some(trust::Status {
            cluster: verifier.credential().cluster(),
            is_audit: !verifier.is_enforcing(),
            own: verifier.credential().invitation().clone(),
            roles: records.roles.values().cloned().collect(),
            invitations: records.invitations.values().cloned().collect(),
            revoked: records.revoked.iter().copied().collect(),
            collected_until: (records.floor > 0).then_some(records.floor),
            invalid_values: self.sets.count_invalid(records),
            refusals: verifier.refusals(cx.now()),
            digest: self.digest(Set::Records),
            role_stamp: roles.map(|record| record.stamp).max().unwrap_or_default(),
        })
    }
}
