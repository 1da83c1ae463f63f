//! The member states of a node with a credential: their proofs, and how a new record affects stored states.

use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use super::MemberStates;
use crate::serf::context::Context;
use crate::serf::event::Event;
use crate::serf::mark;
use crate::serf::member::Member;
use crate::serf::members::table::Record;
use crate::serf::replication::merge::Claim;
use crate::serf::replication::records::Effect;
use crate::serf::replication::set::Set;
use crate::serf::replication::states::parts::owner_of;
use crate::serf::state::entry::Entry;
use crate::serf::trust::records::{Need, Records};
use crate::serf::trust::{Proof, TrustError, VerifiedMember};
use crate::serf::verifier::{Verifier, read_announcement};
use crate::swim::Name;
use crate::wire::tags;

/// The version of the Serf protocol that is used to encode the tags that a member's role allows.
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

pub(super) fn claim_of<'a>(cx: &Context, set: Set, owner: &'a [u8], entry: &Entry) -> Option<Claim<'a>> {
    let authorized = authorize_part(&cx.verifier.as_ref()?.records, owner, entry);
    Some(Claim { set, subject: "state", author: owner, authorized })
}

impl MemberStates {
    pub(crate) fn follow_record(&mut self, cx: &mut Context, effect: &Effect) {
        let is_affected = |entry: &&Entry| effect.affects(entry);
        if cx.enforces_roles() {
            for set in [Set::MemberStates, Set::Parts] {
                for entry in self.store(set).with_prefix(b"").filter(is_affected).cloned().collect::<Vec<_>>()
                {
                    self.review_part(cx, set, &entry);
                }
            }
        }
    }

    /// Handles a part of a member's state whose signer's rights have changed. A revoked signer's part is dropped.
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
        let stored = self.first.get(entry.key.as_bytes());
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

    pub(crate) fn take_changed_owners(&mut self) -> Vec<Name> {
        mem::take(&mut self.changed_owners)
    }

    /// Signs the parts of this node's state that lack a proof, or have one with other tags.
    pub(crate) fn sign_own_state(&mut self, cx: &mut Context, has_peers: bool) {
        for number in self.unsigned_parts(cx) {
            let part = self.own_part(cx, number);
            self.write_own_part(cx, number, &part, has_peers);
        }
    }

    /// The numbers of the parts of this node's state that lack its current proof. Part 0 exists even if it is empty.
    fn unsigned_parts(&self, cx: &Context) -> Vec<u8> {
        let Some(verifier) = &cx.verifier else { return Vec::new() };

        let mut numbers = Vec::new();
        for (set, key) in self.own_places(cx) {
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

    /// Compares a listed member with its signed state.
    pub(crate) fn verify_member(
        &self,
        records: &Records,
        listed: &Record,
    ) -> Result<VerifiedMember, TrustError> {
        let name = listed.name().as_bytes();
        let state = self.first.get(name);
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

        // Encode the tags again, so that no reader finds an unchecked tag in bytes that this node couldn't decode.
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
