//! Types, header and recipients of the messages that go only to members whose mark announces replicated state.
//!
//! Such a message has a type byte, a [`Header`], and the body of its type. HashiCorp's nodes would log it.

use alloc::vec::Vec;

use crate::serf::context::Context;
pub(crate) use crate::serf::extension_header::Header;
use crate::serf::members::table::{Record, Table};
use crate::swim::Peer;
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
    AliveRequest,
    Alive,
}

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

/// The member of this name at its listed address, if it is another node and reads these messages.
pub(crate) fn reader(cx: &Context, table: &Table, name: &[u8]) -> Option<Peer> {
    let record = table.get(name)?;
    if record.reads_state() && !cx.is_me(name) { Some(record.to_peer()) } else { None }
}

/// All other members that read these messages, beginning at a random one.
pub(crate) fn readers<'t>(cx: &mut Context, table: &'t Table) -> impl Iterator<Item = &'t Record> + use<'t> {
    let start = cx.rng.below(table.len());
    let me = cx.name().clone();
    let rotated = table.iter().skip(start).chain(table.iter().take(start));
    rotated.filter(move |record| record.reads_state() && *record.name() != me)
}
