//! Chooses the stream to close at a limit, so that new peers are served even if an attacker keeps many
//! streams open.

use alloc::collections::BTreeMap;
use core::cmp::Reverse;

use crate::swim::identity::{Address, Host};
use crate::swim::machine::StreamId;

/// A limit for a resource of the streams.
#[derive(Debug, Clone, Copy)]
pub(crate) enum StreamLimit {
    /// The number of streams that peers have opened.
    Streams,
    /// The number of replies that are being written.
    Replies,
    /// The buffered bytes, including `more` bytes that the stream `receiver` is about to add.
    Bytes { receiver: StreamId, more: usize },
}

impl StreamLimit {
    /// The reason for closing a stream, for the log.
    pub(super) fn reason(self) -> &'static str {
        match self {
            Self::Streams => "too many streams are open",
            Self::Replies => "too many push/pull replies are being written",
            Self::Bytes { .. } => "streams buffer too many bytes",
        }
    }
}

/// How much an accepted stream uses of a limited resource.
#[derive(Debug, Clone, Copy)]
pub(super) struct Usage<'a> {
    pub(super) id: StreamId,
    pub(super) peer: &'a Address,
    pub(super) amount: usize,
}

/// The streams from one network. Those from hosts of members form a group of their own.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Group {
    network: Host,
    is_unknown: bool,
}

/// The load of a group. The fields are compared from first to last, and the greatest load loses a stream.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Load {
    /// Streams from hosts of members are closed last.
    is_unknown: bool,
    total: usize,
    largest: Candidate,
}

/// A stream that may be closed. The greatest one uses most, and is the oldest among equals.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    amount: usize,
    /// Older streams have lower numbers.
    id: Reverse<StreamId>,
}

/// Returns the stream that uses most in the network that uses most; the oldest among equals. Streams from
/// hosts of members come last.
pub(super) fn stream_to_close<'a>(
    streams: impl Iterator<Item = Usage<'a>>,
    is_member: impl Fn(&Address) -> bool,
) -> Option<StreamId> {
    let mut loads = BTreeMap::new();
    for stream in streams.filter(|stream| stream.amount > 0) {
        let is_unknown = !is_member(stream.peer);
        let group = Group { network: stream.peer.host.network(), is_unknown };
        let candidate = Candidate { amount: stream.amount, id: Reverse(stream.id) };

        let load = loads.entry(group).or_insert(Load { is_unknown, total: 0, largest: candidate });
        load.total += stream.amount;
        load.largest = load.largest.max(candidate);
    }

    let Reverse(id) = loads.into_values().max()?.largest.id;
    Some(id)
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    fn host(last: u8) -> Address {
        Address::new(&[10, 0, 0, last], 1)
    }

    fn closed(streams: &[(Address, usize)], members: &[Address]) -> Option<usize> {
        let streams = streams.iter().enumerate();
        let streams =
            streams.map(|(at, (peer, amount))| Usage { id: StreamId(at as u64), peer, amount: *amount });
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
