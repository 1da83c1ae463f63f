//! Forged messages that no correct node sends.
//!
//! Each forged message carries one counter with a harmful value: the lowest, the highest, or one close to the value
//! that the recipient has. In a cluster without encryption, a real attacker can learn that value too.

use serfdom_proto::swim::{Address, Name, Rng};
use serfdom_proto::wire::list::List;
use serfdom_proto::wire::msgpack::{Dialect, Writer};
use serfdom_proto::wire::serf::{self, Join, Leave, MessageKind};
use serfdom_proto::wire::swim::{self, Ack, Kind, Nack, Ping};

use crate::network::NodeIndex;
use crate::sim::Sim;
use crate::testbed::recorder::RawMessage;

/// Protocol versions that current nodes announce.
const VERSIONS: [u8; 6] = [1, 5, 2, 2, 5, 4];
/// Incompatible versions: a maximum below the version in use, and a version in use above the others' maximum.
const ODD_VERSIONS: [[u8; 6]; 2] = [[1, 1, 1, 2, 5, 4], [1, 9, 9, 2, 9, 9]];

/// The value of a counter in a hostile message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Number {
    /// The base of the value.
    pub base: Base,
    /// Is added to the base. The sum is clamped to the range of the counter.
    pub offset: i128,
}

/// The value that a [`Number`] is relative to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Base {
    /// The lowest value of the counter.
    Lowest,
    /// The value that the recipient has.
    Seen,
    /// The highest value of the counter.
    Highest,
}

impl Number {
    fn draw(rng: &mut Rng) -> Self {
        // Limits in programs are mostly powers of two, counted from one of the three bases.
        let offset = match rng.below(8) {
            0..=2 => rng.below(4) as i128,
            3 | 4 => (1 << 32) + [-1, 0, 1][rng.below(3)],
            _ => (1 << rng.below(64)) + [-1, 0, 1][rng.below(3)],
        };
        let choices = [(Base::Lowest, 1), (Base::Seen, 1), (Base::Seen, -1), (Base::Highest, -1)];
        let (base, sign) = choices[rng.below(4)];
        Self { base, offset: sign * offset }
    }

    fn value(self, seen: u64, highest: u64) -> u64 {
        let base = match self.base {
            Base::Lowest => 0,
            Base::Seen => seen,
            Base::Highest => highest,
        };
        (i128::from(base) + self.offset).clamp(0, highest.into()) as u64
    }
}

/// The content of a hostile message, with the counter that the message carries. There is a Lamport clock for
/// events, one for queries, and the member clock for join and leave intents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Claim {
    /// A member is alive at its own address: incarnation.
    Alive,
    /// A member is alive at an address where nothing listens: incarnation.
    Elsewhere,
    /// A member is alive at the address of the message's sender: incarnation.
    Here,
    /// A member is alive with incompatible protocol versions: incarnation. The number selects the versions.
    OddVersions(u8),
    /// A member is suspected: incarnation.
    Suspect,
    /// A member is dead: incarnation.
    Dead,
    /// A member has left: incarnation.
    Left,
    /// A ping: sequence number.
    Ping,
    /// An indirect ping: sequence number.
    IndirectPing,
    /// An ack: sequence number.
    Ack,
    /// A nack: sequence number.
    Nack,
    /// A member joins: time of the member clock.
    Join,
    /// A member leaves: time of the member clock. The flag also prunes the member.
    Leave(bool),
    /// A user event: time of the event clock.
    Event,
    /// A query: time of the query clock.
    Query,
    /// A response to a query: time of the query clock.
    Response,
    /// A full state in which a member has this state (0 to 3): incarnation.
    StateOf(u8),
    /// A full state: time of the sender's member clock.
    MemberClock,
    /// A full state: time of the sender's event clock.
    EventClock,
    /// A full state: time of the sender's query clock.
    QueryClock,
    /// A full state with a member's latest intent: time of the member clock. The flag also lists the member as left.
    Intent(bool),
    /// A full state with a past user event: time of the event clock.
    PastEvent,
}

/// The counter that a claim carries.
pub(crate) enum Counter {
    Incarnation,
    Sequence,
    /// A Lamport clock: `EVENT`, `QUERY` or `MEMBER`.
    Clock(usize),
}

pub(crate) const EVENT: usize = 0;
pub(crate) const QUERY: usize = 1;
pub(crate) const MEMBER: usize = 2;

impl Claim {
    /// All claims.
    #[rustfmt::skip]
    pub const ALL: [Self; 28] = [
        Self::Alive, Self::Elsewhere, Self::Here, Self::OddVersions(0), Self::OddVersions(1),
        Self::Suspect, Self::Dead, Self::Left,
        Self::Ping, Self::IndirectPing, Self::Ack, Self::Nack,
        Self::Join, Self::Leave(false), Self::Leave(true), Self::Event, Self::Query, Self::Response,
        Self::StateOf(0), Self::StateOf(1), Self::StateOf(2), Self::StateOf(3),
        Self::MemberClock, Self::EventClock, Self::QueryClock, Self::Intent(false), Self::Intent(true), Self::PastEvent,
    ];

    pub(crate) fn counter(self) -> Counter {
        match self {
            Self::Ping | Self::IndirectPing | Self::Ack | Self::Nack => Counter::Sequence,
            Self::Event | Self::EventClock | Self::PastEvent => Counter::Clock(EVENT),
            Self::Query | Self::QueryClock | Self::Response => Counter::Clock(QUERY),
            Self::Join | Self::Leave(_) | Self::MemberClock | Self::Intent(_) => Counter::Clock(MEMBER),
            _ => Counter::Incarnation,
        }
    }
}

/// A hostile message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Attack {
    /// The recipient.
    pub to: NodeIndex,
    /// Whether all other nodes receive the same message at the same time.
    pub to_all: bool,
    /// The member whose address is the sender's. `None` is an address that no node has.
    pub from: Option<NodeIndex>,
    /// The member that the message is about. `None` is an invented member.
    pub about: Option<NodeIndex>,
    /// The content of the message.
    pub claim: Claim,
    /// The value of its counter.
    pub number: Number,
}

/// An encoded [`Attack`].
#[derive(Debug)]
pub struct Forged {
    /// The message for [`Sim::inject`].
    pub message: RawMessage,
    /// The member that the message is about.
    pub(crate) name: Name,
    /// The value of its counter.
    pub(crate) value: u64,
    /// A payload that differs from those of all other messages. Only some claims send it.
    pub(crate) payload: Vec<u8>,
}

impl Attack {
    pub(crate) fn draw(rng: &mut Rng, nodes: usize) -> Self {
        Self {
            to: rng.below(nodes),
            to_all: rng.below(4) == 0,
            from: (rng.below(2) == 0).then(|| rng.below(nodes)),
            about: (rng.below(6) > 0).then(|| rng.below(nodes)),
            claim: Claim::ALL[rng.below(Claim::ALL.len())],
            number: Number::draw(rng),
        }
    }

    /// Encodes the message. `serial` must be unique: it selects the payload and the name of an invented
    /// member. Returns `None` if the recipient is down.
    ///
    /// # Panics
    ///
    /// If the attack names a node that the simulation does not have.
    pub fn forge(&self, sim: &Sim, serial: u32) -> Option<Forged> {
        let (recipient, identity) = (sim.node(self.to)?, |at| (sim.name(at), sim.addr(at)));
        let from = self.from.map_or_else(|| ("stranger".into(), unused_address(1)), identity);
        let invented = (format!("ghost{}", serial % 4).as_str().into(), unused_address(2));
        let about = self.about.map_or(invented, identity);
        let incarnation = recipient.gossip().members().get(about.0.as_bytes()).map_or(0, |m| m.incarnation);
        let gauges = recipient.gauges();
        let clocks = [gauges.event_time, gauges.query_time, gauges.member_time];
        let value = match self.claim.counter() {
            Counter::Incarnation => self.number.value(incarnation.into(), u32::MAX.into()),
            Counter::Sequence => self.number.value(0, u32::MAX.into()),
            Counter::Clock(clock) => self.number.value(clocks[clock], u64::MAX),
        };
        let payload = format!("forged {serial}").into_bytes();
        let message = encode(self.claim, &from, &about, value, &payload);
        Some(Forged { message, name: about.0, value, payload })
    }
}

type NamedAddress = (Name, Address);

fn encode(claim: Claim, from: &NamedAddress, about: &NamedAddress, ltime: u64, payload: &[u8]) -> RawMessage {
    let (sender, node, home) = (from.0.as_bytes(), about.0.as_bytes(), &about.1);
    let source = swim::Source { addr: from.1.host.as_bytes().into(), port: from.1.port, node: sender };
    // Exact for incarnations and sequence numbers, because `forge` clamps them to 32 bits.
    let (incarnation, seq) = (ltime as u32, ltime as u32);
    let alive = |at: &Address, versions: &[u8]| {
        let (addr, port, vsn) = (at.host.as_bytes().into(), at.port, Some(versions.into()));
        let alive = swim::Alive { incarnation, node, addr, port, meta: None, vsn };
        swim_bytes(Kind::Alive, |w| alive.write(w))
    };
    let accuse = |kind, from| swim_bytes(kind, |w| swim::Accusation { incarnation, node, from }.write(w));
    let event = serf::Event { name: b"deploy", payload: Some(payload.into()) };
    let payload = Some(payload.into());
    let bytes = match claim {
        Claim::Alive => alive(home, &VERSIONS),
        Claim::Elsewhere => alive(&unused_address(3), &VERSIONS),
        Claim::Here => alive(&from.1, &VERSIONS),
        Claim::OddVersions(which) => alive(home, &ODD_VERSIONS[usize::from(which) % ODD_VERSIONS.len()]),
        Claim::Suspect => accuse(Kind::Suspect, sender),
        Claim::Dead => accuse(Kind::Dead, sender),
        Claim::Left => accuse(Kind::Dead, node),
        Claim::Ping => swim_bytes(Kind::Ping, |w| Ping { seq, node, source, ..Ping::default() }.write(w)),
        Claim::IndirectPing => {
            let (target, port) = (home.host.as_bytes().into(), home.port);
            let ping = swim::IndirectPing { seq, target, port, node, nack: true, source };
            swim_bytes(Kind::IndirectPing, |w| ping.write(w))
        }
        Claim::Ack => swim_bytes(Kind::Ack, |w| Ack { seq, ..Ack::default() }.write(w)),
        Claim::Nack => swim_bytes(Kind::Nack, |w| Nack { seq }.write(w)),
        Claim::Join => serf_bytes(MessageKind::Join, |w| Join { ltime, node }.write(w)),
        Claim::Leave(prune) => serf_bytes(MessageKind::Leave, |w| Leave { ltime, node, prune }.write(w)),
        Claim::Event => {
            let event = serf::UserEvent { ltime, name: event.name, payload, coalesce: false };
            serf_bytes(MessageKind::UserEvent, |w| event.write(w))
        }
        Claim::Query => {
            let mut query = serf::Query { ltime, id: seq, name: b"who", payload, ..Default::default() };
            (query.addr, query.port, query.source_node) = (source.addr, source.port, sender);
            (query.flags, query.relay_factor, query.timeout) = (serf::FLAG_ACK, 2, 3_000_000_000);
            serf_bytes(MessageKind::Query, |w| query.write(w))
        }
        Claim::Response => {
            let response = serf::QueryResponse { ltime, id: seq, from: node, flags: 0, payload };
            serf_bytes(MessageKind::QueryResponse, |w| response.write(w))
        }
        _ => encode_state(claim, about, ltime, event),
    };
    RawMessage { from: from.1.clone(), stream: bytes[0] == Kind::PushPull as u8, bytes }
}

/// Encodes a full state that names at most one member. All counters except one are 0.
fn encode_state(claim: Claim, (name, home): &NamedAddress, ltime: u64, event: serf::Event<'_>) -> Vec<u8> {
    let only = |of: Claim| if claim == of { ltime } else { 0 };
    let (intents, left, events) = ([(name.as_bytes(), ltime)], [name.as_bytes()], [event]);
    let events = [Some(serf::UserEvents { ltime, events: List::of(&events) })];
    let state = serf::PushPull {
        ltime: only(Claim::MemberClock),
        status_ltimes: List::of(if matches!(claim, Claim::Intent(_)) { &intents } else { &[] }),
        left_members: List::of(if claim == Claim::Intent(true) { &left } else { &[] }),
        event_ltime: only(Claim::EventClock),
        events: List::of(if claim == Claim::PastEvent { &events } else { &[] }),
        query_ltime: only(Claim::QueryClock),
    };
    let mut user = Vec::new();
    serf::put(&mut user, MessageKind::PushPull, |w| state.write(w));
    let nodes = i64::from(matches!(claim, Claim::StateOf(_)));
    let header = swim::PushPullHeader { nodes, user_state_len: user.len() as i64, ..Default::default() };
    let mut bytes = swim_bytes(Kind::PushPull, |w| header.write(w));
    if let Claim::StateOf(state) = claim {
        let (name, addr, port) = (name.as_bytes(), home.host.as_bytes().into(), home.port);
        let (incarnation, state, vsn) = (ltime as u32, state.into(), Some(VERSIONS[..].into()));
        let member = swim::NodeState { name, addr, port, meta: None, incarnation, state, vsn };
        member.write(&mut Writer::new(&mut bytes, Dialect::Gossip));
    }
    [bytes, user].concat()
}

fn swim_bytes(kind: Kind, body: impl FnOnce(&mut Writer<'_>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    swim::put(&mut bytes, kind, body);
    bytes
}

/// Encodes a Serf message, wrapped in a user message of the gossip layer.
fn serf_bytes(kind: MessageKind, body: impl FnOnce(&mut Writer<'_>)) -> Vec<u8> {
    let mut bytes = vec![Kind::User as u8];
    serf::put(&mut bytes, kind, body);
    bytes
}

fn unused_address(number: u8) -> Address {
    Address::new(&[10, 255, 255, number], 7946)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_stay_within_the_range_of_their_counter() {
        let number = |base, offset| Number { base, offset };
        for (number, value) in [
            (number(Base::Lowest, 0), 0),
            (number(Base::Seen, -8), 0),
            (number(Base::Seen, 1), 8),
            (number(Base::Highest, -1), 254),
            (number(Base::Highest, 1), 255),
            (number(Base::Lowest, 1 << 63), 255),
        ] {
            assert_eq!(number.value(7, 255), value, "{number:?}");
        }
        assert_eq!(number(Base::Highest, -(1 << 32)).value(0, u64::MAX), u64::MAX - (1 << 32));
    }
}
