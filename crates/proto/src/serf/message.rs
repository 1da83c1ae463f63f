//! Whole messages of the Serf layer, with their type byte, and facts about their arrival.

use alloc::vec::Vec;

use crate::serf::trust::Proof;
use crate::swim::PeerCertificate;
use crate::wire::value::messages;
use crate::wire::{Dialect, Malformed, MessageKind, Reader, Value, Writer, serf};

/// The certificate of the peer that sent a message, from transports with certificates.
pub(crate) type Certificate<'a> = Option<&'a dyn PeerCertificate>;

/// The push/pull in which a full state arrived.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Exchange {
    /// Whether the exchange is a join of either side. A reconnect to a failed member is one too.
    pub(crate) is_join: bool,
    /// Whether this node began the exchange.
    pub(crate) is_initiated: bool,
}

/// Encodes a message with its type byte.
pub(crate) fn encode<'a>(kind: MessageKind, body: &impl Value<'a>) -> Vec<u8> {
    let mut message = Vec::new();
    serf::put(&mut message, kind, |writer| body.write(writer));
    message
}

/// Decodes a message, which must be of this kind.
pub(crate) fn decode<'a, T: Value<'a>>(kind: MessageKind, message: &'a [u8]) -> Result<T, Malformed> {
    let (found, body) = MessageKind::split(message)?;
    if found != kind {
        return Err(Malformed::UnknownSerfKind(found as u8));
    }

    T::read(&mut Reader::new(body))
}

messages! {
    /// The extra map key that holds the proof of a signed event or query. HashiCorp's Serf doesn't have it.
    struct WithProof<'a> {
        proof: &'a [u8] = P,
    }
}

/// Adds a key to an encoded message whose map has fewer than 15 keys. HashiCorp's agents ignore and forward it.
pub(crate) fn append_key<'a>(message: &mut Vec<u8>, key: &'static str, value: &impl Value<'a>) {
    message[1] += 1;

    let mut writer = Writer::new(message, Dialect::Gossip);
    writer.key(key);
    value.write(&mut writer);
}

pub(crate) fn append_proof<'a>(message: &mut Vec<u8>, proof: &impl Value<'a>) {
    append_key(message, "P", proof);
}

/// The proof in an event or a query with its type byte.
pub(crate) fn read_proof(message: &[u8]) -> Option<Proof> {
    Proof::from_bytes(WithProof::read(&mut Reader::new(message.get(1..)?)).ok()?.proof)
}
