//! What the admin key has signed. Only a node with a credential has these records.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::mem;

use crate::serf::context::Context;
use crate::serf::members::table::Table;
use crate::serf::replication::merge::{Merged, check_limits, refusal_for};
use crate::serf::replication::store::Store;
use crate::serf::state::Write;
use crate::serf::state::entry::Entry;
use crate::serf::state::limits::KEY_MAX;
use crate::serf::state::record_write::RecordWrite;
use crate::serf::state::write::Operation;
use crate::serf::trust::record::{COLLECTION_PREFIX, Content, RECORD_MAX};
use crate::serf::trust::records::Need;
use crate::serf::trust::{self, Right, TrustError};
use crate::serf::verifier::{Verifier, check_record};
use crate::swim::{Host, Name};

/// The records as entries. The verifier has their content.
#[derive(Debug, Default)]
pub(super) struct RecordSet {
    store: Store,
    /// Whether a record has arrived since the other parts were last informed.
    has_news: bool,
    /// The live members that have sent records of another admin key in a repair.
    foreign: BTreeSet<Name>,
}

/// What a new record means for the entries of the other sets.
pub(super) struct Effect {
    /// The invitations whose rights may have changed.
    pub(super) signers: Vec<u64>,
    /// The positions of the keys whose deletions it collects.
    pub(super) collected: Vec<u64>,
    pub(super) is_floor: bool,
    pub(super) is_invitation: bool,
    pub(super) is_own_revocation: bool,
}

impl Effect {
    pub(super) fn affects(&self, entry: &Entry) -> bool {
        entry.proof.as_ref().is_some_and(|proof| self.signers.contains(&proof.signer()))
    }
}

/// Whether this is the record of an old collection, which no longer counts because later ones need its room.
pub(super) fn is_retired(cx: &Context, record: &Entry) -> bool {
    record.key.as_bytes().starts_with(COLLECTION_PREFIX.as_bytes())
        && cx.verifier.as_ref().is_some_and(|verifier| record.stamp < verifier.records.collected.oldest())
}

impl RecordSet {
    pub(super) fn store(&self) -> &Store {
        &self.store
    }

    /// Checks the record of a peer. The set is never full, since only the admin key adds to it.
    pub(super) fn admit(cx: &mut Context, source: &Host, entry: &Entry) -> Result<(), Merged> {
        check_limits(cx, entry, entry.size() <= RECORD_MAX + KEY_MAX, false)?;
        let now = cx.now();
        let Some(verifier) = &mut cx.verifier else { return Ok(()) };
        let result =
            verifier.spend_budget(now, source, |verifier| check_record(verifier.credential(), entry));
        result
            .inspect_err(|error| cx.record_refusal("record", &[], error))
            .map_err(|error| refusal_for(&error))
    }

    /// Stores a record that is verified and new.
    pub(super) fn insert(&mut self, cx: &mut Context, entry: Entry) -> Option<Effect> {
        let content = Content::read(entry.key.as_bytes(), entry.stamp, entry.value.as_deref());
        self.store.insert(entry);
        let (content, verifier) = (content?, cx.verifier.as_mut()?);
        let collected = match &content {
            Content::Collection(collection) => collection.deletions.iter().map(|(hash, _)| *hash).collect(),
            _ => Vec::new(),
        };
        let effect = Effect {
            is_own_revocation: content == Content::Revocation(verifier.id()),
            collected,
            is_floor: matches!(content, Content::Floor(_)),
            is_invitation: matches!(content, Content::Invitation(_)),
            signers: verifier.records.apply(content),
        };

        if !effect.collected.is_empty() {
            let retired =
                self.store.with_prefix(COLLECTION_PREFIX.as_bytes()).filter(|it| is_retired(cx, it));
            for key in Vec::from_iter(retired.map(|record| record.key.clone())) {
                self.store.remove(&key);
            }
        }
        Some(effect)
    }

    pub(super) fn set_news(&mut self) {
        self.has_news = true;
    }

    pub(super) fn take_news(&mut self) -> bool {
        mem::take(&mut self.has_news)
    }

    pub(super) fn record_foreign_admin(&mut self, table: &Table, member: &[u8]) {
        self.foreign.extend(table.get(member).map(|record| record.name().clone()));
    }

    pub(super) fn forget_foreign_admin(&mut self, member: &[u8]) {
        self.foreign.remove(member);
    }

    pub(super) fn has_foreign_admin(&self, member: &[u8]) -> bool {
        self.foreign.contains(member)
    }

    /// Checks a write against the role of this node.
    pub(super) fn authorize_write(&self, cx: &mut Context, write: &Write) -> Result<(), TrustError> {
        match &write.operation {
            Operation::Value { key, .. } => cx.authorize_own("value", Need::of_value(key.as_bytes())),
            Operation::DeletePrefix(prefix) if prefix.starts_with(trust::PLAN_PREFIX) => {
                cx.authorize_own("value", Need::Admin)
            }
            Operation::DeletePrefix(prefix) => {
                cx.authorize_own("value", Need::Prefix(Right::Value, prefix.as_bytes()))
            }
            Operation::Record(write) => self.authorize_record(cx, write),
            Operation::Flush
            | Operation::MemberState(_)
            | Operation::Deletions(_)
            | Operation::Records(_) => Ok(()),
        }
    }

    pub(super) fn authorize_record(&self, cx: &Context, write: &RecordWrite) -> Result<(), TrustError> {
        let verifier = cx.verifier.as_ref().ok_or(TrustError::NoCredential)?;
        let entry = write.record.as_ref().map(Entry::of_record);
        entry.iter().try_for_each(|entry| check_record(verifier.credential(), entry))?;
        if write.signs_values() {
            verifier.authorize_own(Need::Admin)?;
        }

        let Some(entry) = entry else { return Ok(()) };
        let stored = self.store.get(entry.key.as_bytes());
        let has_changed = write.base.is_some_and(|base| base != stored.map_or(0, |stored| stored.stamp));
        match write.content() {
            Some(Content::Revocation(id)) if id == verifier.id() => Err(TrustError::OwnInvitation),
            Some(Content::Floor(floor)) if !floor.includes(&verifier.records.floor) => {
                Err(TrustError::Outdated)
            }
            _ if has_changed || stored.is_some_and(|stored| stored.supersedes(&entry)) => {
                Err(TrustError::Outdated)
            }
            _ => Ok(()),
        }
    }

    pub(super) fn status(
        &self,
        cx: &Context,
        verifier: &Verifier,
        invalid_values: usize,
        auditing: Vec<Name>,
    ) -> trust::Status {
        let records = &verifier.records;
        let roles = self.store.with_prefix(trust::record::ROLE_PREFIX.as_bytes());

        trust::Status {
            cluster: verifier.credential().cluster(),
            is_audit: !verifier.is_enforcing(),
            own: verifier.credential().invitation().clone(),
            roles: records.roles.values().cloned().collect(),
            invitations: records.invitations.values().cloned().collect(),
            revoked: records.revoked.iter().copied().collect(),
            collected_until: Some(records.collected_until()).filter(|until| *until > 0),
            auditing,
            outdated: Vec::new(),
            intents: records.intents.values().cloned().collect(),
            invalid_values,
            refusals: verifier.refusals().map(|it| (it.text.clone(), cx.now().since(it.at))).collect(),
            refused_for_time: verifier
                .refusals()
                .filter(|it| it.is_for_time)
                .map(|it| it.text.clone())
                .collect(),
            digest: self.store.index().digest(),
            role_stamp: roles.map(|record| record.stamp).max().unwrap_or_default(),
        }
    }
}
