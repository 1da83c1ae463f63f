//! Messages that several parts encode or read, and the form in which a part returns a message to send.

use alloc::vec::Vec;

use crate::swim::config::Config;
use crate::swim::delegate::Claim;
use crate::swim::finding::Evidence;
use crate::swim::identity::{Name, Peer};
use crate::swim::member::State;
use crate::swim::origin::Origin;
use crate::wire::msgpack::Reader;
use crate::wire::swim::{self, Accusation, Alive, Kind, NodeState, Ping, Source};
use crate::wire::value::{Value, messages};

/// A message for one peer.
#[derive(Debug)]
pub(crate) struct Outgoing {
    pub(crate) to: Peer,
    pub(crate) message: Vec<u8>,
    pub(crate) piggyback: Piggyback,
}

/// What a datagram carries after its message.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Piggyback {
    Nothing,
    /// Queued broadcasts, as many as fit.
    Broadcasts,
    /// This accusation of the recipient, which is a member.
    Accusation(Vec<u8>),
}

/// A message about a node, for all members.
#[derive(Debug)]
pub(crate) struct Broadcast {
    pub(crate) subject: Name,
    pub(crate) message: Vec<u8>,
    /// The peer that does not need the message.
    pub(crate) origin: Origin,
}

messages! {
    /// An [`Accusation`] with its [`Evidence`]. HashiCorp's Serf ignores the further key.
    #[derive(Copy)]
    pub(crate) struct Verdict<'a> {
        pub(crate) incarnation: u32 = Incarnation,
        pub(crate) node: &'a [u8] = Node,
        pub(crate) from: &'a [u8] = From,
        pub(crate) evidence: u8 = Evidence if is_set,
    }
}

impl<'a> Verdict<'a> {
    pub(crate) fn new(accusation: &Accusation<'a>, evidence: Evidence) -> Self {
        let Accusation { incarnation, node, from } = *accusation;
        Self { incarnation, node, from, evidence: evidence as u8 }
    }

    pub(crate) fn accusation(&self) -> Accusation<'a> {
        Accusation { incarnation: self.incarnation, node: self.node, from: self.from }
    }
}

/// The evidence in the body of a dead message. A malformed value counts as unknown, and is no error.
pub(crate) fn read_evidence(body: &[u8]) -> Evidence {
    Evidence::from_wire(Verdict::read(&mut Reader::new(body)).map_or(0, |verdict| verdict.evidence))
}

pub(crate) fn encode<'a>(kind: Kind, message: &impl Value<'a>) -> Vec<u8> {
    let mut out = Vec::with_capacity(128);
    swim::put(&mut out, kind, |writer| message.write(writer));
    out
}

/// The local node as the source of a ping.
pub(crate) fn local_source(config: &Config) -> Source<'_> {
    let addr = &config.advertise;
    Source { addr: addr.host.as_bytes().into(), port: addr.port, node: config.name.as_bytes() }
}

/// Encodes the ping for a datagram.
pub(crate) fn encode_ping(config: &Config, seq: u32, node: &[u8]) -> Vec<u8> {
    encode(Kind::Ping, &Ping { seq, node, source: local_source(config), codecs: config.codecs() })
}

pub(crate) fn encode_alive(claim: &Claim<'_>) -> Vec<u8> {
    let alive = Alive {
        incarnation: claim.incarnation,
        node: claim.name,
        addr: claim.host.into(),
        port: claim.port,
        meta: Some(claim.meta.into()),
        vsn: Some(claim.versions.into()),
    };
    encode(Kind::Alive, &alive)
}

/// An accusation by the local node that is sent directly to the accused node, so that it can refute.
pub(crate) fn direct_accusation(config: &Config, kind: Kind, incarnation: u32, accused: Peer) -> Outgoing {
    let accusation = Accusation { incarnation, node: accused.name(), from: config.name.as_bytes() };
    let message = encode(kind, &accusation);
    Outgoing { to: accused, message, piggyback: Piggyback::Nothing }
}

pub(crate) fn alive_claim<'a>(config: &Config, alive: &'a Alive<'_>) -> Claim<'a> {
    Claim {
        name: alive.node,
        host: &alive.addr,
        port: claimed_port(config, alive.port),
        meta: alive.meta.as_deref().unwrap_or_default(),
        versions: alive.vsn.as_deref().unwrap_or_default(),
        state: State::Alive,
        incarnation: alive.incarnation,
    }
}

/// The claim in a record of a full state, or `None` if its state is unknown.
pub(crate) fn record_claim<'a>(config: &Config, node: &'a NodeState<'_>) -> Option<Claim<'a>> {
    Some(Claim {
        name: node.name,
        host: &node.addr,
        port: claimed_port(config, node.port),
        meta: node.meta.as_deref().unwrap_or_default(),
        versions: node.vsn.as_deref().unwrap_or_default(),
        state: State::from_wire(node.state)?,
        incarnation: node.incarnation,
    })
}

fn claimed_port(config: &Config, port: u16) -> u16 {
    if port == 0 || config.protocol_version < 2 { config.bind_port } else { port }
}
