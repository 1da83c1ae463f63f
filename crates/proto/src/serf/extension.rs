//! The messages that only members with the mark for state read: their types, their header, and their recipients.
//!
//! Such a message has a type byte, a [`Header`], and the body of its type. HashiCorp's nodes would log it.

use alloc::vec::Vec;

use crate::serf::context::Context;
use crate::serf::mark;
use crate::serf::members::table::{Record, Table};
use crate::swim::Peer;
use crate::wire::value::messages;
use crate::wire::{Dialect, Value, Writer};

/// The type byte. HashiCorp's Serf uses 0 to 9.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::TryFrom)]
#[try_from(repr)]
#[repr(u8)]
pub(crate) enum Kind {
    Digests = 0x80,
    Entry,
    Step,
    Notice,
    SumsRequest,
    Sums,
    Pull,
    Page,
    Copy,
    Copied,
    Request,
    Response,
}

messages! {
    /// What all these messages begin with.
    #[derive(Copy)]
    pub(crate) struct Header<'a> {
        /// The name of the sender. A node that passes a message on writes its own.
        pub(crate) from: &'a [u8] = F,
        /// Chosen by the sender of a request, and repeated in the reply.
        pub(crate) id: u64 = I if is_set,
        /// The number of the set of entries that the message is about.
        pub(crate) set: u8 = S if is_set,
        /// The cluster ID of the sender's values.
        pub(crate) cluster: u64 = C if is_set,
        pub(crate) is_settled: bool = E if is_set,
        /// Whether the sender has caught up with other nodes that have its ID.
        pub(crate) is_shared: bool = H if is_set,
        /// Whether a third of the members or more have another ID than the sender.
        pub(crate) is_contested: bool = A if is_set,
        /// Whether two thirds or more have.
        pub(crate) is_outnumbered: bool = O if is_set,
        /// The stamp up to which the sender has forgotten deletions.
        pub(crate) floor: u64 = L if is_set,
        /// Whether a reply must use a stream, because datagrams are lost.
        pub(crate) wants_stream: bool = T if is_set,
    }
}

/// Encodes a message of this node.
pub(crate) fn encode<'a>(cx: &Context, kind: Kind, id: u64, set: u8, body: &impl Value<'a>) -> Vec<u8> {
    encode_with(cx, kind, Header { id, set, ..Header::default() }, body)
}

/// Encodes a message with further fields in its header. It adds the name of this node.
pub(crate) fn encode_with<'a>(
    cx: &Context,
    kind: Kind,
    header: Header<'_>,
    body: &impl Value<'a>,
) -> Vec<u8> {
    let mut message = alloc::vec![kind as u8];
    let mut writer = Writer::new(&mut message, Dialect::Gossip);
    Header { from: cx.name().as_bytes(), ..header }.write(&mut writer);
    body.write(&mut writer);
    message
}

/// Whether a member is present, and reads these messages.
pub(crate) fn is_reader(record: &Record) -> bool {
    record.status().is_present() && mark::has_state(&record.identity().meta)
}

/// The member of this name at its listed address, if it is another node and reads these messages.
pub(crate) fn reader(cx: &Context, table: &Table, name: &[u8]) -> Option<Peer> {
    let record = table.get(name)?;
    if is_reader(record) && !cx.is_me(name) { Some(record.to_peer()) } else { None }
}

/// All other members that read these messages, beginning at a random one.
pub(crate) fn readers<'t>(cx: &mut Context, table: &'t Table) -> impl Iterator<Item = &'t Record> + use<'t> {
    let start = cx.rng.below(table.len());
    let me = cx.name().clone();
    let rotated = table.iter().skip(start).chain(table.iter().take(start));
    rotated.filter(move |record| is_reader(record) && *record.name() != me)
}
