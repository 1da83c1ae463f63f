//! Chooses the stream to close at a limit, so that new peers are served even if an attacker keeps many streams open.

use core::cmp::Reverse;

use crate::prelude::*;
use crate::swim::{Address, StreamId};

/// Returns the stream that uses most in the network that uses most; the oldest among equals. Streams from hosts of
/// members come last. `streams` are the accepted streams, their peers, and how much each uses of a limited resource.
pub(crate) fn stream_to_close<'a>(
    streams: impl Iterator<Item = (StreamId, &'a Address, usize)>,
    is_member: impl Fn(&Address) -> bool,
) -> Option<StreamId> {
    let mut networks = BTreeMap::new();
    for (id, peer, amount) in streams.filter(|(_, _, amount)| *amount > 0) {
        let stream = (amount, Reverse(id));
        let (total, largest) = networks.entry((!is_member(peer), peer.host.network())).or_insert((0, stream));
        *total += amount;
        *largest = stream.max(*largest);
    }
    let ranks = networks.into_iter().map(|((is_unknown, _), (total, largest))| (is_unknown, total, largest));
    ranks.max().map(|(_, _, (_, Reverse(id)))| id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    fn host(last: u8) -> Address {
        Address::new(&[10, 0, 0, last], 1)
    }

    fn closed(streams: &[(Address, usize)], members: &[Address]) -> Option<usize> {
        let streams = streams.iter().enumerate();
        let streams = streams.map(|(at, (peer, amount))| (StreamId(at as u64), peer, *amount));
        stream_to_close(streams, |peer| members.contains(peer)).map(|id| id.0 as usize)
    }

    #[test]
    fn oldest_stream_of_the_host_with_most_streams_is_closed() {
        let streams: Vec<_> = [1, 2, 3, 2, 3, 2].map(|last| (host(last), 1)).into();
        assert_eq!(closed(&streams, &[]), Some(1));
        assert_eq!(closed(&streams[..3], &[]), Some(0), "one each: the oldest of all");
        assert_eq!(closed(&[], &[]), None);
    }

    #[test]
    fn largest_stream_of_the_host_with_most_bytes_is_closed() {
        let streams = [(host(1), 50), (host(2), 20), (host(2), 40), (host(3), 0)];
        assert_eq!(closed(&streams, &[]), Some(2));
    }

    #[test]
    fn streams_of_members_are_closed_last() {
        let streams = [(host(1), 9), (host(1), 9), (host(2), 1)];
        assert_eq!(closed(&streams, &[host(1)]), Some(2));
        assert_eq!(closed(&streams, &[host(1), host(2)]), Some(0));
    }

    #[test]
    fn addresses_of_one_ipv6_network_count_as_one() {
        let v6 = |net: u8, last: u8| {
            let mut host = [0x20; 16];
            (host[7], host[15]) = (net, last);
            Address::new(&host, 1)
        };
        let streams = [(v6(1, 1), 1), (v6(2, 1), 1), (v6(2, 2), 1), (v6(2, 3), 1)];
        assert_eq!(closed(&streams, &[]), Some(1));
    }
}
