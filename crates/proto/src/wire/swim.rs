//! Messages of the gossip protocol: ping, ack, alive and others, each as a borrowed struct.
//! [`packet`](crate::wire::packet) and [`stream`](crate::wire::stream) wrap them for sending.
//!
//! `read` and `write` handle the body only. The caller handles the type byte; [`put`] writes both. Names are
//! byte strings and are never converted.
//!
//! ```
//! use serfdom_proto::wire::msgpack::Reader;
//! use serfdom_proto::wire::swim::{self, Accusation, Kind};
//!
//! let suspicion = Accusation { incarnation: 3, node: b"web-1", from: b"db-1" };
//! let mut message = Vec::new();
//! swim::put(&mut message, Kind::Suspect, |writer| suspicion.write(writer));
//!
//! assert_eq!(message[0], Kind::Suspect as u8);
//! assert_eq!(Accusation::read(&mut Reader::new(&message[1..]))?, suspicion);
//! # Ok::<(), serfdom_proto::wire::Malformed>(())
//! ```

use alloc::borrow::Cow;
use alloc::vec::Vec;

use crate::wire::codecs::Codecs;
use crate::wire::msgpack::{Dialect, Writer};
pub use crate::wire::numbers::Kind;
use crate::wire::value::messages;

/// Appends a complete message in the gossip dialect: the type byte of `kind`, then the output of `body`.
pub fn put(out: &mut Vec<u8>, kind: Kind, body: impl FnOnce(&mut Writer<'_>)) {
    out.push(kind as u8);
    body(&mut Writer::new(out, Dialect::Gossip));
}

/// IP address, gossip port and name of the node that sent a ping, so that the receiver can reply without a lookup.
///
/// Unknown fields are empty or 0, and omitted on the wire. Serf versions before 0.2 never send them.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Source<'a> {
    /// IP address of the sender, 4 or 16 bytes. Empty if it is unknown.
    pub addr: Cow<'a, [u8]>,
    /// Gossip port of the sender. 0 if it is unknown.
    pub port: u16,
    /// Name of the sender. Empty if it is unknown.
    pub node: &'a [u8],
}

messages! {
    /// A direct probe (type 0), sent as a datagram, or on a stream as fallback.
    pub struct Ping<'a> {
        /// Sequence number chosen by the sender. The ack repeats it.
        pub seq: u32 = SeqNo,
        /// Name of the intended target. A receiver with another name does not reply. Empty matches every receiver.
        pub node: &'a [u8] = Node,
        /// The node that sent the ping and receives the ack.
        pub source: Source<'a> =
            SourceAddr(addr) if is_set | SourcePort(port) if is_set | SourceNode(node) if is_set,
        /// Codecs of the sender. HashiCorp's memberlist ignores this key, like all unknown keys.
        pub codecs: Codecs = Codecs if is_set,
    }

    /// A request to probe another node (type 1).
    pub struct IndirectPing<'a> {
        /// Sequence number chosen by the requester. The ack or nack repeats it.
        pub seq: u32 = SeqNo,
        /// IP address of `node`, the node to probe: 4 or 16 bytes.
        pub target: Cow<'a, [u8]> = Target,
        /// Gossip port of that node. 0 means the gossip port of the receiver of this request.
        pub port: u16 = Port,
        /// Name of the node to probe. The receiver copies it into its [`Ping`].
        pub node: &'a [u8] = Node,
        /// Whether the requester wants a [`Nack`] if the probe fails.
        pub nack: bool = Nack,
        /// The node that sent the request and receives the ack or nack.
        pub source: Source<'a> =
            SourceAddr(addr) if is_set | SourcePort(port) if is_set | SourceNode(node) if is_set,
    }

    /// The reply to a ping (type 2).
    pub struct Ack<'a> {
        /// Sequence number of the [`Ping`] or [`IndirectPing`].
        pub seq: u32 = SeqNo,
        /// Application data; Serf sends a network coordinate. Only the ack to a direct ping on a datagram carries it.
        pub payload: Option<Cow<'a, [u8]>> = Payload,
        /// Codecs of the replying node. Sent only if the ping had codecs.
        pub codecs: Codecs = Codecs if is_set,
    }

    /// The reply to an indirect ping whose target did not respond (type 11).
    #[derive(Copy)]
    pub struct Nack {
        /// Sequence number of the [`IndirectPing`].
        pub seq: u32 = SeqNo,
    }

    /// The reply to a stream message that could not be decrypted or decompressed (type 13).
    #[derive(Copy)]
    pub struct ErrReply<'a> {
        /// A description of the error, for the log of the receiver.
        pub error: &'a [u8] = Error,
    }

    /// The body of a suspect (type 3) or dead (type 5) message: `from` accuses this incarnation of `node`.
    ///
    /// A dead message that a node sends about itself means that it has left.
    #[derive(Copy)]
    pub struct Accusation<'a> {
        /// The accused incarnation. The node refutes the accusation with a higher one.
        pub incarnation: u32 = Incarnation,
        /// Name of the accused node.
        pub node: &'a [u8] = Node,
        /// Name of the node that made the accusation. Nodes that forward it keep this name.
        pub from: &'a [u8] = From,
    }

    /// Announces a node or refutes a suspicion (type 4).
    pub struct Alive<'a> {
        /// Incarnation of the node. The node increments it to refute a suspicion.
        pub incarnation: u32 = Incarnation,
        /// Name of the announced node, unique in the cluster.
        pub node: &'a [u8] = Node,
        /// IP address, 4 or 16 bytes. It is compared and forwarded unchanged.
        pub addr: Cow<'a, [u8]> = Addr,
        /// Gossip port of the node, for UDP and TCP.
        pub port: u16 = Port,
        /// Application metadata, up to 512 bytes. Serf stores the tags here.
        pub meta: Option<Cow<'a, [u8]>> = Meta,
        /// Six version numbers: gossip min, max, current; delegate min, max, current. Always send all six,
        /// because old peers cannot handle fewer.
        pub vsn: Option<Cow<'a, [u8]>> = Vsn,
    }

    /// The header of a push/pull (type 6). The sizes of what follows it are signed on the wire and not validated here.
    #[derive(Copy)]
    pub struct PushPullHeader {
        /// Number of [`NodeState`]s that follow.
        pub nodes: i64 = Nodes,
        /// Number of bytes of user state after the nodes.
        pub user_state_len: i64 = UserStateLen,
        /// Whether this exchange is part of a join. False for the periodic exchange.
        pub join: bool = Join,
        /// Codecs of the sender. A reply has them only if the request had them.
        pub codecs: Codecs = Codecs if is_set,
    }

    /// The state of one node in a push/pull, as the sender has it in its member list.
    pub struct NodeState<'a> {
        /// Name of the node, unique in the cluster.
        pub name: &'a [u8] = Name,
        /// IP address, 4 or 16 bytes.
        pub addr: Cow<'a, [u8]> = Addr,
        /// Gossip port. 0 means the gossip port of the receiver.
        pub port: u16 = Port,
        /// Application metadata, as in [`Alive::meta`].
        pub meta: Option<Cow<'a, [u8]>> = Meta,
        /// The incarnation of the node that `state` refers to.
        pub incarnation: u32 = Incarnation,
        /// 0 alive, 1 suspect, 2 dead, 3 left. HashiCorp's memberlist ignores entries with other values.
        pub state: i64 = State,
        /// Six version numbers, as in [`Alive::vsn`].
        pub vsn: Option<Cow<'a, [u8]>> = Vsn,
    }

    /// The header of a user message on a stream (type 8).
    #[derive(Copy)]
    pub struct UserHeader {
        /// Number of bytes that follow. Signed on the wire and not validated here.
        pub len: i64 = UserMsgLen,
    }
}
