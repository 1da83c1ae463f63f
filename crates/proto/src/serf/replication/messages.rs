//! The bodies of the messages about replicated state. Their keys are short, because digests travel with each probe.

use alloc::vec::Vec;

use crate::serf::context::Context;
use crate::serf::extension::{self, Header, Kind};
use crate::serf::members::table::Table;
use crate::serf::replication::index::Span;
use crate::serf::replication::set::Set;
use crate::serf::state::entry::Entry;
use crate::serf::state::limits::WRITER_MAX;
use crate::serf::state::member_state::Change;
use crate::serf::trust::Proof;
use crate::swim::Host;
use crate::swim::Origin;
use crate::wire::value::messages;
use crate::wire::{List, Value};

/// Most bytes of a message. The longest is a page: 256 KiB, one more entry, and the overhead of each entry.
pub(crate) const MESSAGE_MAX: usize = 512 << 10;

messages! {
    /// The digests of all sets.
    #[derive(Copy)]
    pub(super) struct Digests {
        pub(super) values: u64 = V if is_set,
        pub(super) member_states: u64 = M if is_set,
        pub(super) parts: u64 = X if is_set,
        pub(super) records: u64 = Y if is_set,
        /// One bit for each set with which the sender has not caught up. Such a sender always gets a reply.
        pub(super) behind: u8 = B if is_set,
        pub(super) is_reply: bool = R if is_set,
        /// What the sender's clock shows. Digests with an ID in their header always get a reply with that ID.
        pub(super) date: u64 = D if is_set,
        /// Whether the sender may lack values below its floor.
        pub(super) is_partial: bool = P if is_set,
        /// While the sender has not caught up: whether it has all values that its cluster had at some time.
        pub(super) has_copy: bool = C if is_set,
        /// Whether the sender is handing its values over, or its disk lacks some.
        pub(super) is_volatile: bool = E if is_set,
        /// While the sender has not caught up: the members and seeds that it knows of, or 0 until it has counted them.
        /// In a reply to a node that has not caught up: the size of the cluster, which version 0.2 stores.
        pub(super) size: u32 = N if is_set,
        /// For a recipient that still has the sender's former cluster ID: that ID, and the floor that goes with it.
        pub(super) former: u64 = O if is_set,
        pub(super) former_floor: u64 = L if is_set,
        // Older releases send the key `J`, so it cannot get another meaning.
    }

    /// An [`Entry`]: the body of the kinds `Entry` and `Copy`, and the element of a page.
    #[derive(Copy)]
    pub(super) struct WireEntry<'a> {
        pub(super) key: &'a [u8] = K,
        pub(super) stamp: u64 = T,
        pub(super) flags: u64 = F if is_set,
        pub(super) value: &'a [u8] = V if is_set,
        pub(super) is_deleted: bool = D if is_set,
        pub(super) writer: &'a [u8] = W if is_set,
        /// The date of the write, unless it is the stamp.
        pub(super) time: u64 = A if is_set,
        pub(super) proof: &'a [u8] = P if is_set,
    }

    /// The confirmation of a copy, with the version that the sender has stored. Version 0.1 sends `true` instead.
    #[derive(Copy)]
    pub(super) struct Copied {
        pub(super) stamp: u64 = T,
        /// For how many microseconds the sender has had that version.
        pub(super) age: u64 = A,
    }

    /// Requests the sums for a comparison. A repair sends `true` instead.
    #[derive(Copy)]
    pub(super) struct Question {
        /// The sender's digest of the values. A recipient with a different digest begins a repair at once,
        /// unless the question proposes a floor.
        pub(super) digest: u64 = V if is_set,
        /// Only the entries up to this stamp count. Without `wants_stored`, the sender proposes it as the floor.
        pub(super) until: u64 = U if is_set,
        /// Whether the sum of a bucket counts only if it is on the recipient's disk.
        pub(super) wants_stored: bool = S if is_set,
        /// Whether an operator has declared the live members to be the cluster. Only version 0.2 reads it.
        pub(super) is_forced: bool = F if is_set,
    }

    /// The changes between two versions of a part of a member state, which does not fit into a datagram.
    #[derive(Copy)]
    pub(super) struct Step<'a> {
        pub(super) key: &'a [u8] = K,
        pub(super) previous: u64 = P,
        pub(super) stamp: u64 = T,
        /// Only the key, the value and the deletion of each are used.
        pub(super) changes: List<'a, WireEntry<'a>> = C,
        /// The proof of the result.
        pub(super) proof: &'a [u8] = S if is_set,
    }

    /// The sender has an entry that does not fit into a datagram.
    #[derive(Copy)]
    pub(super) struct Notice<'a> {
        pub(super) key: &'a [u8] = K,
        pub(super) stamp: u64 = T,
    }

    /// The sum of each bucket.
    #[derive(Copy)]
    pub(super) struct Sums<'a> {
        /// See [`pack`].
        pub(super) sums: &'a [u8] = S,
        /// The stamp up to which entries count, or 0 for all. Version 0.1 counts all.
        pub(super) until: u64 = T if is_set,
        /// The buckets that the sender's disk lacks, one byte for each.
        pub(super) unstored: &'a [u8] = U if is_set,
        pub(super) is_ending: bool = E if is_set,
        /// The size of the cluster, as the sender counts it.
        pub(super) size: u32 = N if is_set,
        /// For a proposed floor: how many peers the sender has met since its start whose floor was no higher.
        pub(super) witnesses: u32 = W if is_set,
    }

    /// Requests the entries at some positions.
    #[derive(Copy)]
    pub(super) struct Pull<'a> {
        /// The first and the last position of each span, in ascending order; see [`pack`].
        pub(super) spans: &'a [u8] = S,
        /// The hashes of the entries that the sender has there; see [`pack`].
        pub(super) known: &'a [u8] = K,
    }

    /// The reply to a pull.
    #[derive(Copy)]
    pub(super) struct Page<'a> {
        pub(super) entries: List<'a, WireEntry<'a>> = E,
        /// The position at which the next page begins, or 0 after the last page.
        pub(super) next: u64 = N if is_set,
    }
}

impl Digests {
    pub(super) fn of(&self, set: Set) -> u64 {
        match set {
            Set::Values => self.values,
            Set::MemberStates => self.member_states,
            Set::Parts => self.parts,
            Set::Records => self.records,
        }
    }

    pub(super) fn is_behind(&self, set: Set) -> bool {
        self.behind & (1 << set as u8) != 0
    }
}

impl<'a> WireEntry<'a> {
    pub(super) fn of(entry: &'a Entry) -> Self {
        let Entry { key, stamp, flags, value, writer, time, proof } = entry;
        Self {
            key: key.as_bytes(),
            stamp: *stamp,
            flags: *flags,
            value: entry.bytes(),
            is_deleted: value.is_none(),
            writer: writer.as_bytes(),
            time: if time == stamp { 0 } else { *time },
            proof: proof.as_ref().map_or(&[], Proof::as_bytes),
        }
    }

    /// Whether this is the stored entry, or an older one. Gossip repeats each entry, so this doesn't allocate.
    pub(super) fn is_repetition(&self, stored: &Entry) -> bool {
        let has_content = (self.flags, self.is_deleted, self.value)
            == (stored.flags, stored.value.is_none(), stored.bytes());
        let has_proof =
            self.proof.is_empty() || Some(self.proof) == stored.proof.as_ref().map(Proof::as_bytes);
        self.stamp < stored.written_at() || (self.stamp == stored.stamp && has_content && has_proof)
    }

    /// The result shares the allocation of its writer's name with the member list.
    pub(super) fn to_entry(self, table: &Table) -> Entry {
        let value = if self.is_deleted { None } else { Some(self.value.into()) };
        let writer = &self.writer[..self.writer.len().min(WRITER_MAX)];
        let writer = table.get(writer).map_or_else(|| writer.into(), |record| record.name().clone());
        let time = if self.time == 0 { self.stamp } else { self.time };
        let entry = Entry::new(self.key.into(), self.stamp, self.flags, value).with_origin(writer, time);
        Entry { proof: Proof::from_bytes(self.proof), ..entry }
    }

    pub(super) fn of_change((key, value): Change<'a>) -> Self {
        Self {
            key: key.as_bytes(),
            value: value.unwrap_or_default(),
            is_deleted: value.is_none(),
            ..Self::default()
        }
    }

    /// `None` if the key is not UTF-8.
    pub(super) fn to_change(self) -> Option<Change<'a>> {
        let key = str::from_utf8(self.key).ok()?;
        Some((key, if self.is_deleted { None } else { Some(self.value) }))
    }
}

/// Encodes a message about a set.
pub(super) fn encode<'a>(cx: &Context, kind: Kind, id: u64, set: Set, body: &impl Value<'a>) -> Vec<u8> {
    match set {
        Set::Values => encode_for_path(cx, kind, id, false, body),
        Set::MemberStates | Set::Parts | Set::Records => extension::encode(cx, kind, id, set as u8, body),
    }
}

/// Encodes a message about shared values, whose reply may have to use a stream.
pub(super) fn encode_for_path<'a>(
    cx: &Context,
    kind: Kind,
    id: u64,
    wants_stream: bool,
    body: &impl Value<'a>,
) -> Vec<u8> {
    extension::encode_with(cx, kind, Header { id, wants_stream, ..cx.values_header }, body)
}

pub(super) fn encode_pull(cx: &Context, id: u64, set: Set, spans: &[Span], known: &[u64]) -> Vec<u8> {
    let spans = pack(spans.iter().flat_map(|span| [span.first, span.last]));
    let known = pack(known.iter().copied());
    encode(cx, Kind::Pull, id, set, &Pull { spans: &spans, known: &known })
}

/// Writes numbers as 8 bytes each, in big-endian order.
pub(super) fn pack(numbers: impl Iterator<Item = u64>) -> Vec<u8> {
    numbers.flat_map(u64::to_be_bytes).collect()
}

/// Reads the result of [`pack`]. Returns `None` if a number is incomplete, or if there are more than `max`.
pub(super) fn unpack(bytes: &[u8], max: usize) -> Option<Vec<u64>> {
    let (numbers, []) = bytes.as_chunks() else { return None };
    if numbers.len() > max {
        return None;
    }
    Some(numbers.iter().map(|number| u64::from_be_bytes(*number)).collect())
}

/// A received message whose header is read.
#[derive(Clone, Copy)]
pub(super) struct Message<'a> {
    pub(super) source: &'a Host,
    pub(super) kind: Kind,
    pub(super) set: Set,
    pub(super) header: Header<'a>,
}

impl Message<'_> {
    /// The member that has sent the message.
    pub(super) fn origin(&self, table: &Table) -> Origin {
        table.get(self.header.from).map_or(Origin::UNKNOWN, |sender| Origin::at(sender.addr()))
    }
}
