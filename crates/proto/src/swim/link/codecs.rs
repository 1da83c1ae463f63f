//! Negotiation of compression algorithms and checksums that HashiCorp's Serf lacks (`docs/internals/codecs.md`).
//!
//! A node that is configured to use any of these codecs announces them in every ping and in every push/pull
//! request. The receiver returns its own in the ack or the reply. Other peers ignore the field.
//!
//! Codecs of a member are used only if it returned them from its own address, in reply to this node. A ping
//! can be forged, so it only removes codecs.
//!
//! Pings, acks and the messages piggybacked on them always use the encoding that every member reads. So a
//! wrong list of codecs costs some gossip, but never causes a suspicion.

use crate::swim::{Address, Gossip, Slot, State};
use crate::wire::{Checksum, Codecs, Compression};

/// Peers with at least this gossip protocol version verify checksums.
const CHECKSUM_SINCE: u8 = 5;

/// The encoding of datagrams to a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Encoding {
    /// The compression, if it makes the datagram smaller.
    pub(crate) algorithm: Compression,
    pub(crate) checksum: Option<Checksum>,
}

impl Encoding {
    /// The encoding that every member reads. HashiCorp's Serf sends no checksum either if it does not have
    /// the member's record, and no receiver requires one.
    pub(crate) const COMMON: Self = Self { algorithm: Compression::Lzw, checksum: None };
}

impl Gossip {
    /// The encoding for failure detection, which does not depend on the member's codecs.
    pub(crate) fn common_encoding(&self, slot: Slot) -> Encoding {
        let checks = self.members[slot].protocol_max() >= CHECKSUM_SINCE;
        Encoding { checksum: checks.then_some(Checksum::Crc32), ..Encoding::COMMON }
    }

    /// The encoding for gossip. Members that are not alive get the common one: they must read a claim to refute it.
    pub(crate) fn encoding(&self, slot: Slot) -> Encoding {
        let member = &self.members[slot];
        let codecs = if member.state == State::Alive { member.codecs } else { Codecs::NONE };
        let preferred = self.config.checksums.iter().copied().find(|&checksum| codecs.check(checksum));
        let checksum = self.common_encoding(slot).checksum.map(|common| preferred.unwrap_or(common));
        Encoding { algorithm: self.algorithm(codecs), checksum }
    }

    /// The codecs to announce to a peer. None if the peer `announced` none.
    pub(crate) fn codecs_for(&self, announced: Codecs) -> Codecs {
        if announced.is_empty() { Codecs::NONE } else { self.config.codecs() }
    }

    pub(crate) fn algorithm(&self, codecs: Codecs) -> Compression {
        self.config.algorithms.iter().copied().find(|&a| codecs.compress(a)).unwrap_or(Compression::Lzw)
    }

    /// Stores the codecs from a member's reply. Ignores replies from other addresses.
    pub(crate) fn set_codecs(&mut self, slot: Slot, from: &Address, codecs: Codecs) {
        if self.members[slot].addr.same_socket(from) {
            self.members[slot].codecs = codecs;
        }
    }

    /// Removes the codecs of a member that its ping does not announce.
    pub(crate) fn restrict_codecs(&mut self, name: &[u8], from: &Address, codecs: Codecs) {
        if let Some(slot) = self.members.find(name) {
            self.set_codecs(slot, from, self.members[slot].codecs.and(codecs));
        }
    }
}
