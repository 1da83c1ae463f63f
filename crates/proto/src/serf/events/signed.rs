//! The proofs of user events.
//!
//! The events in a full state have no place for a proof. So a node with a credential adds the key `P` to the state, with
//! the whole messages of the events that are young enough to be accepted.

use alloc::borrow::Cow;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::{Events, check_length};
use crate::serf::context::Context;
use crate::serf::delivery::cutoff::Cutoff;
use crate::serf::delivery::duplicates::{Admission, Delivery};
use crate::serf::event;
use crate::serf::message::{append_proof, decode, encode, read_proof};
use crate::serf::trust::proof::Statement;
use crate::serf::trust::records::Need;
use crate::serf::trust::{Proof, Right, TrustError};
use crate::serf::verifier::Signed;
use crate::swim::{Host, Name};
use crate::wire::serf::UserEvent;
use crate::wire::value::messages;
use crate::wire::{List, MessageKind, Reader};

/// Most new events that a node takes from one full state. The next exchange brings the others.
const MERGED_MAX: usize = 128;

messages! {
    struct SignedState<'a> {
        events: List<'a, &'a [u8]> = P,
    }
}

/// Signs the encoded event of a node with a credential. The attachment is the name of the node.
pub(super) fn sign(
    cx: &mut Context,
    name: &[u8],
    message: &mut Vec<u8>,
) -> Result<Option<Proof>, TrustError> {
    cx.authorize_own("event", Need::Name(Right::Event, name))?;
    let (now, me) = (cx.now(), cx.name().clone());
    let Some(verifier) = &mut cx.verifier else { return Ok(None) };

    let proof = verifier.sign(now, Statement::Event(message), me.as_bytes());
    verifier.remember(now, &proof);
    append_proof(message, &proof.as_bytes());
    Ok(Some(proof))
}

/// Checks the proof in the message of an event, and counts an error. Returns `None` on a node without a credential.
pub(crate) fn verify(
    cx: &mut Context,
    source: &Host,
    event: &UserEvent<'_>,
    message: &[u8],
) -> Result<Option<Proof>, TrustError> {
    check(cx, source, event, message).inspect_err(|error| {
        let proof = read_proof(message);
        cx.record_refusal("event", proof.as_ref().map_or(&[], Proof::attachment), error);
    })
}

fn check(
    cx: &mut Context,
    source: &Host,
    event: &UserEvent<'_>,
    message: &[u8],
) -> Result<Option<Proof>, TrustError> {
    let now = cx.now();
    let Some(verifier) = &mut cx.verifier else { return Ok(None) };

    let proof = read_proof(message);
    let author = proof.as_ref().map_or(&[][..], Proof::attachment);
    let statement = Statement::Event(&encode(MessageKind::UserEvent, event));
    let need = Need::Name(Right::Event, event.name);
    let signed = Signed { source: Some(source), proof: proof.as_ref(), statement, author, need };
    verifier.verify_once(now, signed).map(|_| proof)
}

/// The signed events in an encoded full state, each with its message.
fn events_in(state: &[u8]) -> impl Iterator<Item = (UserEvent<'_>, &[u8])> {
    let state = SignedState::read(&mut Reader::new(state.get(1..).unwrap_or_default())).unwrap_or_default();
    state.events.iter().filter_map(|message| Some((decode(MessageKind::UserEvent, message).ok()?, message)))
}

/// The Lamport time, the name and the payload of an event.
type EventKey<'a> = (u64, &'a [u8], Cow<'a, [u8]>);

/// The proofs in the full state of this node's predecessor, which has verified them.
pub(super) fn proofs_in(state: &[u8]) -> BTreeMap<EventKey<'_>, (Proof, bool)> {
    let mut proofs = BTreeMap::new();
    for (UserEvent { ltime, name, payload, coalesce }, message) in events_in(state) {
        if let Some(proof) = read_proof(message) {
            proofs.insert((ltime, name, payload.unwrap_or_default()), (proof, coalesce));
        }
    }
    proofs
}

impl Events {
    /// Adds the signed events to the encoded full state of this node.
    pub(crate) fn append_signed(&self, cx: &Context, state: &mut Vec<u8>) {
        let Some(verifier) = &cx.verifier else { return };

        let mut messages = Vec::new();
        for (ltime, stored) in self.buffer.iter() {
            let Some((proof, coalesce)) = &stored.signed else { continue };
            if verifier.check_time(cx.now(), proof).is_ok() {
                let payload = stored.payload.as_deref().map(Cow::Borrowed);
                let event = UserEvent { ltime, name: stored.name.as_bytes(), payload, coalesce: *coalesce };
                let mut message = encode(MessageKind::UserEvent, &event);
                append_proof(&mut message, &proof.as_bytes());
                messages.push(message);
            }
        }

        let messages: Vec<&[u8]> = messages.iter().map(Vec::as_slice).collect();
        if !messages.is_empty() {
            append_proof(state, &List::of(&messages));
        }
    }

    /// Reports the new signed events in the encoded full state of a peer. `on_event` receives the decision about each.
    pub(crate) fn merge_signed(
        &mut self,
        cx: &mut Context,
        cutoff: &Cutoff,
        state: &[u8],
        mut on_event: impl FnMut(Admission),
    ) {
        // The gossip layer does not name the peer, so all full states share one budget.
        let source = Host::from_bytes(&[]);
        let start = cutoff.replay_start().max(cutoff.start().event);
        let mut merged = 0;

        for (event, message) in events_in(state) {
            if event.ltime < start || check_length(&event).is_err() {
                continue;
            }

            // A refused event is not counted, because every push/pull would bring it again.
            if let Ok(proof) = check(cx, &source, &event, message) {
                on_event(self.receive(cx, cutoff, &event, proof, Delivery::Direct));
                merged += 1;
            }
            if merged == MERGED_MAX {
                return;
            }
        }
    }

    /// The verified sender of an event that is still in the buffer.
    pub(crate) fn sender_of(&self, event: &event::UserEvent) -> Option<Name> {
        let mut candidates = self.buffer.at(event.ltime);
        let stored = candidates.find(|stored| {
            stored.name == event.name && stored.payload.as_deref().unwrap_or_default() == &*event.payload
        })?;
        stored.signed.as_ref().map(|(proof, _)| proof.attachment().into())
    }
}
