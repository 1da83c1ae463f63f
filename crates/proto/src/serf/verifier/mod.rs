//! [`Verifier`]: signs the messages of a node with a credential, and checks those of its peers.
//!
//! Each check tests the records before the signature, which costs a hundred times as much.

mod budget;
mod replays;
mod stored;

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use self::budget::Budget;
use self::replays::{Replays, WINDOW};
pub(crate) use self::stored::{check_stored, has_own_records};
use crate::serf::state::Entry;
use crate::serf::trust::proof::{ADMIN_ID, Statement};
use crate::serf::trust::records::{Need, Records};
use crate::serf::trust::{Credential, Proof, Role, TrustError};
use crate::swim::{Address, Host, Instant, Name};
use crate::wire::{Dialect, Reader, Writer};

/// The number of different refusals that the status has.
const REFUSALS_MAX: usize = 8;

/// A received message with its proof.
#[derive(Clone, Copy)]
pub(crate) struct Signed<'a> {
    /// The host that has passed it to this node. `None` if the caller limits the attempts itself.
    pub(crate) source: Option<&'a Host>,
    pub(crate) proof: Option<&'a Proof>,
    pub(crate) statement: Statement<'a>,
    /// The name of the node that has made it.
    pub(crate) author: &'a [u8],
    pub(crate) need: Need<'a>,
}

#[derive(Debug)]
pub(crate) struct Verifier {
    credential: Credential,
    name: Name,
    is_enforcing: bool,
    /// Only the replica changes them.
    pub(crate) records: Records,
    /// The address and the meta data of this node, as its state has them.
    announcement: Vec<u8>,
    replays: Replays,
    budget: Budget,
    /// Since when `replays` has all calls.
    started: Instant,
    clock_step: i64,
    /// Newest first.
    refusals: VecDeque<Refusal>,
}

/// A message that has failed a check.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(crate) text: String,
    pub(crate) at: Instant,
    /// The sender, if the cause is its revocation.
    pub(crate) revoked: Option<Name>,
    pub(crate) is_for_time: bool,
}

impl Verifier {
    pub(crate) fn new(credential: Credential, name: Name, is_enforcing: bool, now: Instant) -> Self {
        Self {
            credential,
            name,
            is_enforcing,
            records: Records::default(),
            announcement: Vec::new(),
            replays: Replays::default(),
            budget: Budget::default(),
            started: now,
            clock_step: 0,
            refusals: VecDeque::new(),
        }
    }

    pub(crate) fn credential(&self) -> &Credential {
        &self.credential
    }

    pub(crate) fn id(&self) -> u64 {
        self.credential.invitation().id
    }

    /// False in the audit mode.
    pub(crate) fn is_enforcing(&self) -> bool {
        self.is_enforcing
    }

    pub(crate) fn set_clock_step(&mut self, nanos: i64) {
        self.clock_step = nanos;
    }

    /// What this node's own clock shows. Unlike the date for stamps, it is never corrected by a vote of peers.
    fn date(&self, now: Instant) -> u64 {
        now.as_nanos().saturating_add_signed(self.clock_step)
    }

    // Messages of this node

    /// Checks that the role of this node has what is needed, and returns that role.
    pub(crate) fn authorize_own(&self, need: Need<'_>) -> Result<&Role, TrustError> {
        self.records.authorize(self.id(), self.name.as_bytes(), need)
    }

    pub(crate) fn sign(&self, now: Instant, statement: Statement<'_>, attachment: &[u8]) -> Proof {
        self.credential.sign(self.date(now), statement, attachment)
    }

    pub(crate) fn sign_entry(&self, set: u8, entry: &Entry, attachment: &[u8]) -> Proof {
        self.credential.sign(entry.time, entry.statement(set), attachment)
    }

    pub(crate) fn announcement(&self) -> &[u8] {
        &self.announcement
    }

    pub(crate) fn set_announcement(&mut self, address: &Address, meta: &[u8]) {
        let host = address.host.as_bytes();
        let len = u8::try_from(host.len()).unwrap_or(u8::MAX);
        self.announcement = [&[len][..], &host[..len.into()], &address.port.to_be_bytes(), meta].concat();
    }

    // Messages of peers

    /// Checks a message that takes effect only once, and remembers it. Returns the role of its signer.
    pub(crate) fn verify_once(&mut self, now: Instant, message: Signed<'_>) -> Result<Role, TrustError> {
        let proof = message.proof.ok_or(TrustError::Unsigned)?;
        if self.replays.contains(proof) {
            return Err(TrustError::Repeated);
        }
        self.check_time(now, proof)?;
        if self.replays.may_have_forgotten(self.date(now), proof) {
            return Err(TrustError::Forgotten);
        }

        let role = self.verify(now, message)?;
        self.remember(now, proof);
        Ok(role)
    }

    /// Remembers a proof, so that another message with it is refused as a replay.
    pub(crate) fn remember(&mut self, now: Instant, proof: &Proof) {
        self.replays.insert(self.date(now), proof);
    }

    pub(crate) fn check_time(&self, now: Instant, proof: &Proof) -> Result<(), TrustError> {
        let date = self.date(now);
        if Duration::from_nanos(date.abs_diff(proof.time())) <= WINDOW {
            return Ok(());
        }
        Err(TrustError::WrongTime(((i128::from(proof.time()) - i128::from(date)) / 1_000_000_000) as i64))
    }

    /// Refuses a call signed before this node started. An earlier process may have accepted it, and the replay
    /// cache isn't stored on disk.
    pub(crate) fn check_after_start(&self, proof: &Proof) -> Result<(), TrustError> {
        if proof.time() >= self.date(self.started) { Ok(()) } else { Err(TrustError::BeforeStart) }
    }

    /// The state that this node's successor needs to detect replayed messages.
    pub(crate) fn resumption(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        Writer::new(&mut bytes, Dialect::Gossip).uint(self.date(self.started));
        self.replays.write(&mut bytes);
        bytes
    }

    /// Continues from the result of [`Verifier::resumption`]. A predecessor without a credential has none.
    pub(crate) fn resume(&mut self, bytes: &[u8]) {
        let mut reader = Reader::new(bytes);
        if let (Ok(started), Ok(replays)) = (reader.uint(), Replays::read(&mut reader)) {
            (self.started, self.replays) = (Instant::from_nanos(started), replays);
        }
    }

    /// Checks the rights and the signature of a message. Returns the role of its signer.
    pub(crate) fn verify(&mut self, now: Instant, message: Signed<'_>) -> Result<Role, TrustError> {
        let proof = message.proof.ok_or(TrustError::Unsigned)?;
        let role = self.records.authorize(proof.signer(), message.author, message.need)?.clone();

        self.authenticate(now, message.source, proof, message.statement)?;
        Ok(role)
    }

    /// Checks the signature of an invitation, whatever its rights are.
    pub(crate) fn authenticate(
        &mut self,
        now: Instant,
        source: Option<&Host>,
        proof: &Proof,
        statement: Statement<'_>,
    ) -> Result<(), TrustError> {
        let key = self.records.invitation(proof.signer())?.key;
        let check = |verifier: &Self| {
            let is_valid = verifier.credential.scheme().verify(&key, proof, statement);
            if is_valid { Ok(()) } else { Err(TrustError::BadSignature) }
        };

        match source {
            Some(source) => self.spend_budget(now, source, check),
            None => check(self),
        }
    }

    /// Runs a costly step, unless the source has caused too many failures. An error counts as one.
    pub(crate) fn spend_budget(
        &mut self,
        now: Instant,
        source: &Host,
        step: impl FnOnce(&Self) -> Result<(), TrustError>,
    ) -> Result<(), TrustError> {
        if !self.budget.admits(now, source) {
            return Err(TrustError::Flood);
        }
        step(self).inspect_err(|_| self.budget.record_failure(source))
    }

    // Refusals

    pub(crate) fn record_refusal(&mut self, refusal: Refusal) {
        self.refusals.retain(|other| other.text != refusal.text);
        self.refusals.truncate(REFUSALS_MAX - 1);
        self.refusals.push_front(refusal);
    }

    /// Forgets the refusals of a revoked member that is gone, because they leave nothing for an operator to do.
    pub(crate) fn member_gone(&mut self, name: &Name) {
        self.refusals.retain(|refusal| refusal.revoked.as_ref() != Some(name));
    }

    pub(crate) fn refusals(&self) -> impl Iterator<Item = &Refusal> {
        self.refusals.iter()
    }
}

/// Checks that the admin key of a credential has signed the entry of a record.
pub(crate) fn check_record(credential: &Credential, entry: &Entry) -> Result<(), TrustError> {
    let proof = entry.proof.as_ref().ok_or(TrustError::Unsigned)?;
    let scheme = credential.scheme();

    let is_valid =
        proof.signer() == ADMIN_ID && scheme.verify(&scheme.admin, proof, entry.record_statement());
    if is_valid { Ok(()) } else { Err(TrustError::OtherCluster) }
}

/// The address and the meta data in the proof of a member state, or of a reply "alive".
pub(crate) fn read_announcement(proof: &Proof) -> Option<(Address, &[u8])> {
    let (len, rest) = proof.attachment().split_first()?;
    let (host, rest) = rest.split_at_checked(usize::from(*len))?;
    let (port, meta) = rest.split_first_chunk()?;
    Some((Address::new(host, u16::from_be_bytes(*port)), meta))
}
