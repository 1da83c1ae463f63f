//! Limits for false claims and for traffic to unknown addresses, which HashiCorp's Serf lacks.

use core::net::IpAddr;

use crate::prelude::*;
use crate::swim::{Instant, Name, TimeMap};

/// Incarnations up to this value are accepted as claimed. Members exceed it only through false claims.
pub(crate) const INCARNATION_TRUSTED: u32 = 1 << 31;

/// Above [`INCARNATION_TRUSTED`], one claim raises an incarnation by at most this much. Otherwise one message
/// could use up the incarnations that a member needs to refute false claims and to announce new tags.
pub(crate) const INCARNATION_STEP: u32 = 16;

/// Number of claims per second that may raise an incarnation above [`INCARNATION_TRUSTED`]. With this limit and
/// [`INCARNATION_STEP`], a flood of false claims needs more than a year to reach the last incarnation.
pub(crate) const INCARNATION_RAISES: u32 = 4;

/// Maximum length of the name, of the meta data and of the host in a claim, in bytes. A ping and an
/// accusation, which both contain the name, must fit into one datagram.
pub(crate) const CLAIM_MAX: usize = 16 << 10;

/// Members that releases of Serf can announce have fewer bytes than this in name, meta data and address together.
pub(crate) const USUAL_CLAIM_MAX: usize = 1 << 10;

/// Maximum total size of the members above [`USUAL_CLAIM_MAX`], in bytes. HashiCorp's Serf accepts such members, so
/// this node accepts a few. More would fill the memory, and make states larger than peers accept.
pub(crate) const OVERSIZED_MAX: usize = 64 << 10;

/// Maximum length of an accuser's name, in bytes. A suspicion stores the names of its accusers.
pub(crate) const ACCUSER_MAX: usize = 512;

/// How long the incarnation of a member that left or died is stored. Serf lists such members for the same time.
const DEPARTED_FOR: Duration = Duration::from_secs(24 * 3600);

/// Maximum number of stored members that left or died. The oldest entry is dropped first.
const DEPARTED_MAX: usize = 1 << 16;

/// Bytes per second that all addresses without a known member get beyond the bytes they sent. The source address of a
/// datagram is easily forged: without this limit, an attacker could amplify traffic to a third party.
pub(crate) const UNPROVEN_BYTES: u32 = 256;

/// Maximum number of requests per second to refute a stored state, for nodes whose address is not proven.
pub(crate) const REFUTATION_REQUESTS: u32 = 16;

/// Hosts without a known member share one 64th of [`crate::swim::Limits::max_stream_bytes`]: 2 MiB by default.
pub(crate) const UNKNOWN_HOSTS_PART: usize = 64;

/// The last incarnations of members that left or died and are no longer in the table. Without them an old claim would
/// bring such a member back: a replayed message, or a claim from a virtual machine that was suspended.
#[derive(Debug, Default)]
pub(crate) struct Departed(TimeMap<Name, u32>);

impl Departed {
    /// Ignores names longer than [`ACCUSER_MAX`]: they come from false claims and would only fill the memory.
    pub(crate) fn insert(&mut self, now: Instant, name: Name, incarnation: u32) {
        if name.as_bytes().len() <= ACCUSER_MAX {
            self.0.insert(name, now, incarnation);
            let is_full = self.0.len() > DEPARTED_MAX;
            self.0.pop_if(|_| is_full);
            while self.0.pop_if(|since| now.since(since) > DEPARTED_FOR).is_some() {}
        }
    }

    /// Returns the last incarnation of a member that left or died within [`DEPARTED_FOR`].
    pub(crate) fn get(&self, now: Instant, name: &[u8]) -> Option<u32> {
        self.0.get(name).filter(|(since, _)| now.since(*since) <= DEPARTED_FOR).map(|(_, last)| *last)
    }

    pub(crate) fn remove(&mut self, name: &[u8]) {
        self.0.remove(name);
    }
}

/// Whether an address is publicly reachable: outside of the special ranges of RFC 6890.
pub(crate) fn is_public(ip: IpAddr) -> bool {
    let is_special = match ip {
        IpAddr::V4(ip) => {
            let is_unrouted = ip.is_private() || ip.is_link_local() || ip.is_documentation();
            is_unrouted || matches!(ip.octets(), [100, 64..128, ..] | [198, 18 | 19, ..] | [240..=255, ..])
        }
        IpAddr::V6(ip) => {
            ip.is_unique_local() || ip.is_unicast_link_local() || matches!(ip.segments(), [0x2001, 0xdb8, ..])
        }
    };
    !(is_special || ip.is_loopback() || ip.is_unspecified() || ip.is_multicast())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn departed_member_is_remembered_for_a_day_unless_its_name_is_oversized() {
        let mut departed = Departed::default();
        let long = [b'n'; ACCUSER_MAX + 1];
        departed.insert(Instant::ZERO, Name::from(&b"web-1"[..]), 7);
        departed.insert(Instant::ZERO, Name::from(&long[..]), 7);
        assert_eq!(departed.get(Instant::ZERO + DEPARTED_FOR, b"web-1"), Some(7));
        assert_eq!(departed.get(Instant::ZERO + DEPARTED_FOR + Duration::from_secs(1), b"web-1"), None);
        assert_eq!(departed.get(Instant::ZERO, &long), None);
    }

    #[test]
    fn special_addresses_are_not_public() {
        for ip in
            ["10.1.2.3", "127.0.0.1", "100.64.0.1", "192.168.0.1", "198.19.0.1", "::1", "fd00::1", "fe80::1"]
        {
            assert!(!is_public(ip.parse().unwrap()), "{ip}");
        }
        for ip in ["8.8.8.8", "100.128.0.1", "2a00::1"] {
            assert!(is_public(ip.parse().unwrap()), "{ip}");
        }
    }
}
