//! Serf's own messages: in gossip user messages, as the user state of a push/pull, and as payloads of
//! queries.
//!
//! As in [`swim`](crate::wire::swim), `read` and `write` handle the body after the type byte, names are byte
//! strings, IP addresses have 4 or 16 bytes, and everything is borrowed.
//!
//! ```
//! use serfdom_proto::wire::msgpack::Reader;
//! use serfdom_proto::wire::serf::{self, MessageKind, UserEvent};
//!
//! let event = UserEvent { ltime: 4, name: b"deploy", payload: Some(b"v2".into()), coalesce: false };
//! let mut message = Vec::new();
//! serf::put(&mut message, MessageKind::UserEvent, |writer| event.write(writer));
//!
//! let (kind, body) = MessageKind::split(&message)?;
//! assert_eq!(kind, MessageKind::UserEvent);
//! assert_eq!(UserEvent::read(&mut Reader::new(body))?, event);
//! # Ok::<(), serfdom_proto::wire::Malformed>(())
//! ```

use alloc::borrow::Cow;
use alloc::vec::Vec;

use crate::wire::error::Malformed;
use crate::wire::list::List;
use crate::wire::msgpack::{Dialect, Reader, Writer};
use crate::wire::value::{Value, messages};

/// The type byte of a Serf message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, derive_more::TryFrom)]
#[try_from(repr)]
#[repr(u8)]
pub enum MessageKind {
    /// [`Leave`], sent by gossip.
    Leave = 0,
    /// [`Join`], sent by gossip.
    Join = 1,
    /// [`PushPull`], sent only as the user state of a push/pull.
    PushPull = 2,
    /// [`UserEvent`], sent by gossip.
    UserEvent = 3,
    /// [`Query`], sent by gossip.
    Query = 4,
    /// [`QueryResponse`], sent as a separate datagram or inside a relay message.
    QueryResponse = 5,
    /// [`ConflictResponse`], sent only as the payload of a query response.
    ConflictResponse = 6,
    /// [`KeyRequest`], sent only as the payload of a query.
    KeyRequest = 7,
    /// [`KeyResponse`], sent only as the payload of a query response.
    KeyResponse = 8,
    /// [`RelayHeader`] and a complete message to forward, sent as a separate datagram.
    Relay = 9,
}

impl MessageKind {
    /// Splits a message into its kind and its body.
    ///
    /// # Errors
    /// [`Malformed::EmptyMessage`] if it has no bytes, and [`Malformed::UnknownSerfKind`] for an undefined
    /// type byte.
    pub fn split(message: &[u8]) -> Result<(Self, &[u8]), Malformed> {
        let (&kind, body) = message.split_first().ok_or(Malformed::EmptyMessage)?;
        Ok((Self::try_from(kind).map_err(|_| Malformed::UnknownSerfKind(kind))?, body))
    }
}

/// Appends a complete message in the current gossip dialect: the type byte of `kind`, then the output of `body`.
pub fn put(out: &mut Vec<u8>, kind: MessageKind, body: impl FnOnce(&mut Writer<'_>)) {
    out.push(kind as u8);
    body(&mut Writer::new(out, Dialect::Gossip));
}

/// Flag of queries and responses. In a query: acks are requested. In a response: it is an ack.
pub const FLAG_ACK: u32 = 1;

/// Flag of queries: do not rebroadcast.
pub const FLAG_NO_BROADCAST: u32 = 2;

messages! {
    /// A leave intent (type 0). The leaving node sends it, or another node in order to remove a failed
    /// member.
    #[derive(Copy)]
    pub struct Leave<'a> {
        /// Lamport time of the member clock. It orders the intents about one node.
        pub ltime: u64 = LTime,
        /// Name of the node that leaves or is removed.
        pub node: &'a [u8] = Node,
        /// Remove the member from the member list completely. Old peers do not send this.
        pub prune: bool = Prune,
    }

    /// A join intent (type 1). A node sends it after a join, and to refute a leave intent about itself.
    #[derive(Copy)]
    pub struct Join<'a> {
        /// Lamport time of the member clock. It orders the intents about one node.
        pub ltime: u64 = LTime,
        /// Name of the joining node.
        pub node: &'a [u8] = Node,
    }

    /// The Serf state of a node in a push/pull (type 2).
    #[derive(Copy)]
    pub struct PushPull<'a> {
        /// Lamport time of the sender's member clock.
        pub ltime: u64 = LTime,
        /// Every known member, with the Lamport time of its last intent.
        pub status_ltimes: List<'a, (&'a [u8], u64)> = StatusLTimes,
        /// Names of the members that have left.
        pub left_members: List<'a, &'a [u8]> = LeftMembers,
        /// Lamport time of the sender's event clock.
        pub event_ltime: u64 = EventLTime,
        /// Recent events: the sender's ring buffer, including empty slots. Positions have no meaning for the receiver.
        pub events: List<'a, Option<UserEvents<'a>>> = Events,
        /// Lamport time of the sender's query clock.
        pub query_ltime: u64 = QueryLTime,
    }

    /// The user events of one Lamport time, in a push/pull.
    #[derive(Copy)]
    pub struct UserEvents<'a> {
        /// Lamport time of the event clock at which the events were fired.
        pub ltime: u64 = LTime,
        /// The events with this time. Different nodes can fire events at the same Lamport time.
        pub events: List<'a, Event<'a>> = Events,
    }

    /// One event in a push/pull. Unlike [`UserEvent`], it has no `coalesce` flag.
    pub struct Event<'a> {
        /// Name of the event, as in [`UserEvent::name`].
        pub name: &'a [u8] = Name,
        /// Application data, as in [`UserEvent::payload`].
        pub payload: Option<Cow<'a, [u8]>> = Payload,
    }

    /// A user event (type 3).
    pub struct UserEvent<'a> {
        /// Lamport time of the event clock, set by the node that fires the event.
        pub ltime: u64 = LTime,
        /// Name of the event, chosen by the application. Handlers and subscribers select events by it.
        pub name: &'a [u8] = Name,
        /// Application data. `None` is nil on the wire.
        pub payload: Option<Cow<'a, [u8]>> = Payload,
        /// Whether a later event with the same name may replace this one.
        pub coalesce: bool = CC,
    }

    /// A query (type 4).
    pub struct Query<'a> {
        /// Lamport time of the query clock, set by the node that sends the query.
        pub ltime: u64 = LTime,
        /// Random, below 2³¹. Together with `ltime` it matches responses to the query.
        pub id: u32 = ID,
        /// IP address to send acks and responses to.
        pub addr: Cow<'a, [u8]> = Addr,
        /// UDP port to send acks and responses to.
        pub port: u16 = Port,
        /// Name of the node that sent the query. Empty for Serf versions before 0.9.
        pub source_node: &'a [u8] = SourceNode,
        /// Encoded [`Filter`]s. Only nodes that match all of them respond; absent means all nodes. A filter that
        /// cannot be decoded matches no node. Never send an empty filter: HashiCorp's Serf cannot handle it.
        pub filters: List<'a, Cow<'a, [u8]>> = Filters,
        /// [`FLAG_ACK`] and [`FLAG_NO_BROADCAST`]. Other bits are forwarded.
        pub flags: u32 = Flags,
        /// Number of relays that each response is also sent through.
        pub relay_factor: u8 = RelayFactor,
        /// Time after receipt during which responses are accepted, in nanoseconds. Signed on the wire.
        pub timeout: i64 = Timeout,
        /// Name of the query. Names that begin with `_serf_` are reserved for internal queries.
        pub name: &'a [u8] = Name,
        /// Application data, or the argument of an internal query. `None` is nil on the wire.
        pub payload: Option<Cow<'a, [u8]>> = Payload,
    }

    /// A response to a query, or an ack of it (type 5).
    pub struct QueryResponse<'a> {
        /// [`Query::ltime`] of the query.
        pub ltime: u64 = LTime,
        /// [`Query::id`] of the query.
        pub id: u32 = ID,
        /// Name of the responding node.
        pub from: &'a [u8] = From,
        /// [`FLAG_ACK`] for an ack, which has no payload.
        pub flags: u32 = Flags,
        /// Application data, or the result of an internal query. `None` is nil on the wire.
        pub payload: Option<Cow<'a, [u8]>> = Payload,
    }

    /// A member as the responding node has it in its member list.
    pub struct Member<'a> {
        /// Name of the member, which the conflict query asked for.
        pub name: &'a [u8] = Name,
        /// IP address that the responding node has for this name.
        pub addr: Cow<'a, [u8]> = Addr,
        /// Gossip port that the responding node has for this name.
        pub port: u16 = Port,
        /// Tags of the member, as pairs of name and value.
        pub tags: List<'a, (&'a [u8], &'a [u8])> = Tags,
        /// 0 none, 1 alive, 2 leaving, 3 left, 4 failed. Signed on the wire.
        pub status: i64 = Status,
        /// Lowest gossip protocol version that the member supports.
        pub protocol_min: u8 = ProtocolMin,
        /// Highest gossip protocol version that the member supports.
        pub protocol_max: u8 = ProtocolMax,
        /// Gossip protocol version that the member sends.
        pub protocol_cur: u8 = ProtocolCur,
        /// Lowest Serf protocol version that the member supports.
        pub delegate_min: u8 = DelegateMin,
        /// Highest Serf protocol version that the member supports.
        pub delegate_max: u8 = DelegateMax,
        /// Serf protocol version that the member sends.
        pub delegate_cur: u8 = DelegateCur,
    }

    /// A request to list or change the keyring (type 7). The name of the query selects the operation.
    pub struct KeyRequest<'a> {
        /// The raw key, not base64. Present but empty in a request to list keys.
        pub key: Option<Cow<'a, [u8]>> = Key,
    }

    /// The result of a key request (type 8).
    #[derive(Copy)]
    pub struct KeyResponse<'a> {
        /// Whether the request succeeded on the responding node. If not, `message` has the reason.
        pub result: bool = Result,
        /// An error or a remark, for humans.
        pub message: &'a [u8] = Message,
        /// All keys, in base64. Only in the response to a list request.
        pub keys: List<'a, &'a [u8]> = Keys,
        /// The primary key, likewise. Empty for Serf versions before 0.9.4.
        pub primary_key: &'a [u8] = PrimaryKey,
    }

    /// The destination of a relayed message (type 9). The message follows, including its type byte, and ends with
    /// the packet. After [`read`](Self::read) it is the [`rest`](Reader::rest).
    pub struct RelayHeader<'a> {
        /// Address to forward the message to: that of the node that sent the query.
        pub addr: UdpAddr<'a> = DestAddr,
        /// Name of the destination node. Empty for Serf versions before 0.9.
        pub dest_name: &'a [u8] = DestName,
    }

    /// The address in a [`RelayHeader`].
    pub struct UdpAddr<'a> {
        /// IP address, 4 or 16 bytes.
        pub ip: Cow<'a, [u8]> = IP,
        /// UDP port. Signed 64-bit on the wire, so the value may not be a valid port.
        pub port: i64 = Port,
        /// IPv6 zone, always empty.
        pub zone: &'a [u8] = Zone,
    }

    /// The body of [`Filter::Tag`].
    struct TagFilter<'a> {
        tag: &'a [u8] = Tag,
        expr: &'a [u8] = Expr,
    }
}

/// The response to a name conflict query (type 6): the member that the responding node has under that name, if any.
pub type ConflictResponse<'a> = Option<Member<'a>>;

/// A condition that a node must match to respond to a query.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Filter<'a> {
    /// The name of the node must be in this list.
    Nodes(List<'a, &'a [u8]>),
    /// The value of a tag must match a regular expression. A missing tag has an empty value.
    Tag {
        /// Name of the tag.
        tag: &'a [u8],
        /// Regular expression in Go's syntax. The match is not anchored.
        expr: &'a [u8],
    },
}

impl<'a> Filter<'a> {
    const NODES: u8 = 0;
    const TAG: u8 = 1;

    /// Reads a complete filter, including its type byte.
    ///
    /// # Errors
    /// [`Malformed::EmptyMessage`] if it has no bytes, [`Malformed::UnknownFilter`] for an undefined type
    /// byte, and those of the [`Reader`] for an invalid body. Such a filter matches no node.
    pub fn read(filter: &'a [u8]) -> Result<Self, Malformed> {
        let (&kind, body) = filter.split_first().ok_or(Malformed::EmptyMessage)?;
        let r = &mut Reader::new(body);
        match kind {
            Self::NODES => Value::read(r).map(Self::Nodes),
            Self::TAG => TagFilter::read(r).map(|TagFilter { tag, expr }| Self::Tag { tag, expr }),
            kind => Err(Malformed::UnknownFilter(kind)),
        }
    }

    /// Appends the complete filter, including its type byte.
    pub fn write(&self, out: &mut Vec<u8>) {
        out.push(if matches!(self, Self::Nodes(_)) { Self::NODES } else { Self::TAG });
        let w = &mut Writer::new(out, Dialect::Gossip);
        match *self {
            Self::Nodes(nodes) => nodes.write(w),
            Self::Tag { tag, expr } => TagFilter { tag, expr }.write(w),
        }
    }
}
