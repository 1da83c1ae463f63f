//! Origins of messages. A message is not sent back to the peer it came from.

use crate::swim::identity::{Address, Host};

/// The peer that a message came from: a hash of its address, stored with each queued message. If two peers
/// have the same hash, one of them misses a transmission now and then. Push/pull makes up for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Origin(pub(crate) u32);

impl Origin {
    /// The local node, or a peer whose gossip address is unknown.
    pub const UNKNOWN: Self = Self(0);

    /// The origin for an address. An IPv4 address and its IPv4-mapped IPv6 form have the same origin.
    pub fn at(addr: &Address) -> Self {
        let mapped = match &addr.host {
            Host::V6([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 255, 255, v4 @ ..]) => &v4[..],
            host => host.as_bytes(),
        };
        let hash = fnv1a(mapped.iter().chain(&addr.port.to_be_bytes()));
        Self(((hash >> 32) as u32 ^ hash as u32).max(1))
    }
}

/// FNV-1a: gives the same result on every platform, and is fast for short input.
pub(crate) fn fnv1a<'a>(bytes: impl IntoIterator<Item = &'a u8>) -> u64 {
    let start = 0xcbf2_9ce4_8422_2325_u64;
    bytes.into_iter().fold(start, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeSet;

    #[test]
    fn origin_is_distinct_and_equal_for_both_ipv4_forms() {
        let mut seen = BTreeSet::new();
        for host in 0..=255 {
            for port in 7946..7950 {
                let four = Address::new(&[10, 0, 0, host], port);
                let mapped = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 255, 255, 10, 0, 0, host];
                assert_eq!(Origin::at(&four), Origin::at(&Address::new(&mapped, port)));
                assert_ne!(Origin::at(&four), Origin::UNKNOWN);
                assert!(seen.insert(Origin::at(&four).0), "{four}");
            }
        }
        assert_ne!(Origin::at(&Address::new(&[], 0)), Origin::UNKNOWN);
        assert_ne!(Origin::at(&Address::new(&[1; 16], 1)), Origin::at(&Address::new(&[1; 16], 2)));
    }
}
