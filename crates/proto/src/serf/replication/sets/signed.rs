//! The entries of a node with a credential: their proofs, and what a new record makes of the stored ones.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;
use core::{iter, mem};

use super::{Merged, Sets};
use crate::serf::context::Context;
use crate::serf::event::Event;
use crate::serf::mark;
use crate::serf::member::Member;
use crate::serf::members::table::Record;
use crate::serf::replication::parts::owner_of;
use crate::serf::replication::set::Set;
use crate::serf::state::entry::Entry;
use crate::serf::trust::record::Content;
use crate::serf::trust::records::{Need, Records};
use crate::serf::trust::{Proof, TrustError, VerifiedMember};
use crate::serf::verifier::{Verifier, check_record, read_announcement};
use crate::swim::{Host, Instant, Name, Severity};
use crate::wire::tags;

/// How long an invalid value stays readable. The node that has added the record writes it anew meanwhile, so no watcher
/// sees a change.
const GRACE: Duration = Duration::from_secs(5 * 60);

/// The version of the Serf protocol whose encoding the remaining tags of a member get.
const TAGS_VERSION: u8 = 5;

/// Signs a part of the state of this node. Part 0 also has its address and its tags.
pub(super) fn sign_part(cx: &Context, set: Set, entry: Entry) -> Entry {
    let proof = cx
        .verifier
        .as_ref()
        .map(|verifier| verifier.sign_entry(set as u8, &entry, attachment_of(verifier, set)));
    Entry { proof, ..entry }
}

fn attachment_of(verifier: &Verifier, set: Set) -> &[u8] {
    if set == Set::MemberStates { verifier.announcement() } else { &[] }
}

/// Whether a node keeps a part of a member's state whose signature, if it has one, is valid.
pub(super) fn admits_part(cx: &Context, owner: &[u8], entry: &Entry) -> bool {
    let enforcing = cx.verifier.as_ref().filter(|verifier| verifier.is_enforcing());
    enforcing.is_none_or(|verifier| authorize_part(&verifier.records, owner, entry).is_ok())
}

fn authorize_part(records: &Records, owner: &[u8], entry: &Entry) -> Result<(), TrustError> {
    let proof = entry.proof.as_ref().ok_or(TrustError::Unsigned)?;
    records.authorize(proof.signer(), owner, Need::Invitation).map(drop)
}

/// Whether a node with these records keeps a shared value whose signature, if it has one, is valid.
pub(in crate::serf::replication) fn admits_value(
    records: &Records,
    is_enforcing: bool,
    entry: &Entry,
) -> bool {
    entry.stamp > records.floor && (!is_enforcing || authorize_value(records, entry).is_ok())
}

fn authorize_value(records: &Records, entry: &Entry) -> Result<(), TrustError> {
    records.authorize_value(entry.proof.as_ref(), entry.key.as_bytes(), entry.author())
}

fn refusal_for(error: &TrustError) -> Merged {
    match error {
        TrustError::Flood => Merged::Unchecked,
        TrustError::OtherCluster => Merged::Foreign,
        _ => Merged::Refused,
    }
}

impl Sets {
    /// Checks the proof of a peer's entry. The audit mode stores one with a bad proof as unsigned.
    pub(super) fn admit(
        &self,
        cx: &mut Context,
        source: &Host,
        set: Set,
        entry: &mut Entry,
    ) -> Result<(), Merged> {
        let now = cx.now();
        let Some(verifier) = &mut cx.verifier else { return Ok(()) };

        if set == Set::Records {
            let result =
                verifier.spend_budget(now, source, |verifier| check_record(verifier.credential(), entry));
            return result
                .inspect_err(|error| cx.record_refusal("record", &[], error))
                .map_err(|error| refusal_for(&error));
        }
        if set == Set::Values && entry.stamp <= verifier.records.floor {
            return Err(Merged::Refused);
        }

        let (subject, author, authorized) = match owner_of(set, entry.key.as_bytes()) {
            Some((owner, _)) => ("state", owner, authorize_part(&verifier.records, owner, entry)),
            None => ("value", entry.author(), authorize_value(&verifier.records, entry)),
        };
        let authenticated = match &entry.proof {
            _ if authorized.is_err() && verifier.is_enforcing() => authorized.clone(),
            Some(proof) => verifier.authenticate(now, Some(source), proof, entry.statement(set as u8)),
            None => Err(TrustError::Unsigned),
        };

        let Some(error) = authenticated.as_ref().err().or_else(|| authorized.as_ref().err()) else {
            return Ok(());
        };
        cx.record_refusal(subject, author, error);
        if cx.enforces_roles() {
            return Err(refusal_for(error));
        }

        if authenticated.is_err() {
            entry.proof = None;
        }
        let is_new = self.rival(set, entry.key.as_bytes()).is_none_or(|rival| entry.supersedes(rival));
        if is_new { Ok(()) } else { Err(Merged::Known) }
    }

    /// Stores a record that is verified and new. It hides or shows the entries whose validity it changes.
    pub(in crate::serf::replication) fn insert_record(&mut self, cx: &mut Context, entry: Entry) {
        let content = Content::read(entry.key.as_bytes(), entry.stamp, entry.value.as_deref());
        self.store_mut(Set::Records).insert(entry);
        let (Some(content), Some(verifier)) = (content, &mut cx.verifier) else { return };

        let is_own_revocation = content == Content::Revocation(verifier.id());
        let is_floor = matches!(content, Content::Floor(_));
        let is_invitation = matches!(content, Content::Invitation(_));
        let signers = verifier.records.apply(content);
        let is_affected =
            |entry: &&Entry| entry.proof.as_ref().is_some_and(|proof| signers.contains(&proof.signer()));

        // No valid value has a signer that was unknown.
        if is_floor || !(signers.is_empty() || (is_invitation && self.invalid.len() == 0)) {
            let values =
                self.store(Set::Values).with_prefix(b"").filter(|entry| is_floor || is_affected(entry));
            for entry in Vec::from_iter(values.cloned()) {
                self.review_value(cx, &entry);
            }
        }
        if cx.enforces_roles() {
            for set in [Set::MemberStates, Set::Parts] {
                for entry in Vec::from_iter(self.store(set).with_prefix(b"").filter(is_affected).cloned()) {
                    self.review_part(cx, set, &entry);
                }
            }
        }
        if is_own_revocation {
            let text = format_args!(
                "the invitation of this node is revoked, so its peers ignore it: invite it anew"
            );
            cx.log(Severity::Error, text);
        }
    }

    /// Hides a stored value that the records do not allow, or shows one that they do.
    pub(in crate::serf::replication) fn review_value(&mut self, cx: &Context, entry: &Entry) {
        let Some(verifier) = &cx.verifier else { return };

        if admits_value(&verifier.records, verifier.is_enforcing(), entry) {
            if self.invalid.remove(&entry.key).is_some() {
                self.store_mut(Set::Values).set_visible(&entry.key, true);
            }
        } else if self.store_mut(Set::Values).set_visible(&entry.key, false) {
            // No node writes a collected deletion anew.
            let is_collected = entry.value.is_none() && entry.stamp <= verifier.records.floor;
            let grace = if is_collected { Duration::ZERO } else { GRACE };
            self.invalid.insert(entry.key.clone(), cx.now() + grace, ());
        }
    }

    /// Handles a part of a member's state whose signer has other rights now. That of a revoked one is dropped.
    fn review_part(&mut self, cx: &mut Context, set: Set, entry: &Entry) {
        let Some((owner, number)) = owner_of(set, entry.key.as_bytes()) else { return };
        let owner = Name::from(owner);

        if !cx.is_me(owner.as_bytes()) && !admits_part(cx, owner.as_bytes(), entry) {
            self.store_mut(set).remove(&entry.key);
            self.part_lists.set(&owner, number, Default::default());
        }
        self.report_verification(cx, owner);
    }

    /// Reports a member whose new state has another signer, another address or other tags.
    pub(super) fn record_announcement(&mut self, cx: &mut Context, entry: &Entry) {
        let stored = self.store(Set::MemberStates).get(entry.key.as_bytes());
        let [before, after] = [stored, Some(entry)].map(|entry| {
            let proof = entry?.proof.as_ref()?;
            Some((proof.signer(), proof.attachment()))
        });

        if before != after {
            self.report_verification(cx, entry.key.clone());
        }
    }

    fn report_verification(&mut self, cx: &mut Context, owner: Name) {
        cx.outbox.push(Event::MemberStateChanged(owner.clone()));
        self.changed_owners.push(owner);
    }

    pub(in crate::serf::replication) fn take_changed_owners(&mut self) -> Vec<Name> {
        mem::take(&mut self.changed_owners)
    }

    /// The numbers of the parts of this node's state that lack its current proof. Part 0 exists even if it is empty.
    pub(in crate::serf::replication) fn unsigned_parts(&self, cx: &Context) -> Vec<u8> {
        let Some(verifier) = &cx.verifier else { return Vec::new() };
        let further = self.part_keys(cx.name()).into_iter().map(|key| (Set::Parts, key));

        let mut numbers = Vec::new();
        for (set, key) in iter::once((Set::MemberStates, cx.name().clone())).chain(further) {
            let is_current = |proof: &Proof| {
                (proof.signer(), proof.attachment()) == (verifier.id(), attachment_of(verifier, set))
            };
            let proof = self.store(set).get(key.as_bytes()).and_then(|entry| entry.proof.as_ref());
            if !proof.is_some_and(is_current) {
                numbers.extend(owner_of(set, key.as_bytes()).map(|(_, number)| number));
            }
        }
        numbers
    }

    /// When the next invalid value is dropped.
    pub(in crate::serf::replication) fn next_drop(&self) -> Option<Instant> {
        self.invalid.first().map(|(due, _)| due)
    }

    /// The keys of the invalid values that are dropped until this time.
    pub(in crate::serf::replication) fn take_invalid(&mut self, until: Option<Instant>) -> Vec<Name> {
        let due = iter::from_fn(|| self.invalid.pop_if(|due| until.is_none_or(|until| due <= until)));
        due.map(|(_, key, ())| key).collect()
    }

    /// The live values that a node with these records drops if it enforces roles.
    pub(in crate::serf::replication) fn count_invalid(&self, records: &Records) -> usize {
        let live = self.store(Set::Values).with_prefix(b"").filter(|entry| entry.value.is_some());
        live.filter(|entry| !admits_value(records, true, entry)).count()
    }

    /// Compares a listed member with its signed state.
    pub(in crate::serf::replication) fn verify_member(
        &self,
        records: &Records,
        listed: &Record,
    ) -> Result<VerifiedMember, TrustError> {
        let name = listed.name().as_bytes();
        let state = self.store(Set::MemberStates).get(name);
        let proof = state.and_then(|entry| entry.proof.as_ref()).ok_or(TrustError::Unsigned)?;
        let role = records.authorize(proof.signer(), name, Need::Invitation)?.clone();
        let (address, meta) = read_announcement(proof).ok_or(TrustError::Unsigned)?;
        if !address.same_socket(listed.addr()) {
            return Err(TrustError::WrongAddress);
        }

        let (mut allowed, _) = tags::decode(meta);
        let omitted = allowed.extract_if(.., |key, value| !role.allows_tag(key, value));
        let omitted_tags: Vec<String> = omitted
            .map(|(key, value)| String::from_utf8_lossy(&[&key[..], b"=", &value].concat()).into())
            .collect();

        // The tags are encoded anew, so that no reader finds one in bytes that this node could not decode.
        let mut signed = tags::encode_pairs(TAGS_VERSION, allowed.iter());
        signed.extend(&meta[mark::encoded_tags(meta).len()..]);
        let listed = listed.to_member();
        let meta = if *listed.meta == *signed { listed.meta.clone() } else { signed.into() };
        Ok(VerifiedMember {
            member: Member { meta, ..listed },
            invitation: proof.signer(),
            role,
            omitted_tags,
        })
    }
}
