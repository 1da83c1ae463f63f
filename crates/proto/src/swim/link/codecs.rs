//! Negotiation of compression algorithms and checksums that HashiCorp's Serf lacks. [`crate::wire::codecs`] has
//! the rules.

use crate::swim::config::Config;
use crate::swim::member::{Member, State};
use crate::wire::checksum::Checksum;
use crate::wire::codecs::Codecs;
use crate::wire::compress::Compression;

/// Peers with at least this gossip protocol version verify checksums.
const CHECKSUM_SINCE: u8 = 5;

/// The encoding of datagrams to a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Encoding {
    /// The compression, if it makes the datagram smaller.
    pub(super) algorithm: Compression,
    pub(super) checksum: Option<Checksum>,
}

impl Encoding {
    /// The encoding that every member reads. HashiCorp's Serf sends no checksum either if it does not have
    /// the member's record, and no receiver requires one.
    pub(crate) const COMMON: Self = Self { algorithm: Compression::Lzw, checksum: None };

    /// The encoding that does not depend on the codecs of the recipient. `None` stands for a recipient that
    /// is not a member.
    pub(crate) fn common_for(recipient: Option<&Member>) -> Self {
        if recipient.is_some_and(verifies_checksums) {
            Self { checksum: Some(Checksum::Crc32), ..Self::COMMON }
        } else {
            Self::COMMON
        }
    }

    /// The encoding for gossip. Members that are not alive get the common one: they must read a claim to
    /// refute it.
    pub(crate) fn for_gossip(config: &Config, member: &Member) -> Self {
        let codecs = if member.state == State::Alive { member.codecs } else { Codecs::NONE };
        let algorithm = choose_algorithm(config, codecs);
        if !verifies_checksums(member) {
            return Self { algorithm, checksum: None };
        }

        let preferred = config.checksums.iter().copied().find(|checksum| codecs.check(*checksum));
        Self { algorithm, checksum: Some(preferred.unwrap_or(Checksum::Crc32)) }
    }
}

fn verifies_checksums(member: &Member) -> bool {
    member.protocol_max() >= CHECKSUM_SINCE
}

/// The preferred compression algorithm among the `codecs` of a peer.
pub(super) fn choose_algorithm(config: &Config, codecs: Codecs) -> Compression {
    let preferred = config.algorithms.iter().copied().find(|algorithm| codecs.compress(*algorithm));
    preferred.unwrap_or(Compression::Lzw)
}

/// The codecs to announce in a reply. None if the peer `announced` none.
pub(crate) fn codecs_for_reply(config: &Config, announced: Codecs) -> Codecs {
    if announced.is_empty() { Codecs::NONE } else { config.codecs() }
}
