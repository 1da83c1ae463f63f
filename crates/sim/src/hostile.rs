//! Forged messages that no correct node sends. They come from the address of a member or of a stranger.
//!
//! Each message carries one counter with a harmful value: the lowest, the highest, or one close to the value
//! that the recipient knows. The simulation reads that value from the recipient's state. In a cluster without
//! encryption, a real attacker can learn it too.

use serfdom_proto::swim::{Address, Name, Rng};
use serfdom_proto::wire::list::List;
use serfdom_proto::wire::msgpack::{Dialect, Writer};
use serfdom_proto::wire::serf::{
    Event, FLAG_ACK, Join, Leave, MessageKind, PushPull, Query, QueryResponse, UserEvent, UserEvents,
};
use serfdom_proto::wire::swim::{
    Accusation, Ack, Alive, IndirectPing, Kind, Nack, NodeState, Ping, PushPullHeader, Source,
};
use serfdom_proto::wire::{serf, swim};

use crate::network::NodeIndex;
use crate::sim::Sim;

/// Protocol versions that current nodes announce.
const VERSIONS: [u8; 6] = [1, 5, 2, 2, 5, 4];
/// Versions that are incompatible with [`VERSIONS`]: a maximum below the version in use, and a version in use
/// above the maximum of the other nodes.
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
    /// The value that the recipient knows.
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
        match rng.below(4) {
            0 => Self { base: Base::Lowest, offset },
            1 => Self { base: Base::Seen, offset },
            2 => Self { base: Base::Seen, offset: -offset },
            _ => Self { base: Base::Highest, offset: -offset },
        }
    }

    fn value(self, seen: u64, highest: u64) -> u64 {
        let base = match self.base {
            Base::Lowest => 0,
            Base::Seen => seen,
            Base::Highest => highest,
        };
        let value = i128::from(base) + self.offset;
        u64::try_from(value.clamp(0, i128::from(highest))).unwrap_or(highest)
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
    /// A full state with a member's latest intent: time of the member clock. The flag also
    /// lists the member as left.
    Intent(bool),
    /// A full state with a past user event: time of the event clock.
    PastEvent,
}

/// The counter that a claim carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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
    pub const ALL: [Self; 28] = [
        Self::Alive,
        Self::Elsewhere,
        Self::Here,
        Self::OddVersions(0),
        Self::OddVersions(1),
        Self::Suspect,
        Self::Dead,
        Self::Left,
        Self::Ping,
        Self::IndirectPing,
        Self::Ack,
        Self::Nack,
        Self::Join,
        Self::Leave(false),
        Self::Leave(true),
        Self::Event,
        Self::Query,
        Self::Response,
        Self::StateOf(0),
        Self::StateOf(1),
        Self::StateOf(2),
        Self::StateOf(3),
        Self::MemberClock,
        Self::EventClock,
        Self::QueryClock,
        Self::Intent(false),
        Self::Intent(true),
        Self::PastEvent,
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

/// A hostile message, ready to be sent.
#[derive(Debug)]
pub struct Forged {
    /// The forged address of the sender.
    pub from: Address,
    /// The datagram, or the data sent over the stream.
    pub bytes: Vec<u8>,
    /// Whether the message is sent over a stream.
    pub stream: bool,
    /// The member that the message is about.
    pub name: Name,
    /// The value of its counter.
    pub value: u64,
    /// A payload that differs from those of all other messages. Only some claims send it.
    pub payload: Vec<u8>,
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
    #[must_use]
    pub fn forge(&self, sim: &Sim, serial: u32) -> Option<Forged> {
        let node = sim.node(self.to)?;
        let from = self.from.map_or_else(|| unused(1), |at| sim.addr(at));
        let (name, home) = match self.about {
            Some(at) => (sim.name(at), sim.addr(at)),
            None => (format!("ghost{}", serial % 4).as_str().into(), unused(2)),
        };
        let gauges = node.gauges();
        let (seen, highest) = match self.claim.counter() {
            Counter::Incarnation => {
                let known = node.gossip().members().get(name.as_bytes()).map_or(0, |m| m.incarnation);
                (u64::from(known), u64::from(u32::MAX))
            }
            Counter::Sequence => (0, u64::from(u32::MAX)),
            Counter::Clock(clock) => {
                ([gauges.event_time, gauges.query_time, gauges.member_time][clock], u64::MAX)
            }
        };
        let value = self.number.value(seen, highest);
        let payload = format!("forged {serial}").into_bytes();
        let sender = self.from.map_or_else(|| "stranger".into(), |at| sim.name(at));
        let mut forged = Forged { from, bytes: Vec::new(), stream: false, name, value, payload };
        forged.write(self.claim, &sender, &home);
        Some(forged)
    }
}

impl Forged {
    fn write(&mut self, claim: Claim, sender: &Name, home: &Address) {
        let Self { from, name, value: ltime, payload, .. } = &*self;
        let (ltime, node) = (*ltime, name.as_bytes());
        // Exact for incarnations and sequence numbers, because `forge` clamps them to 32 bits.
        let small = ltime as u32;
        let sender = sender.as_bytes();
        let source = Source { addr: from.host.as_bytes().into(), port: from.port, node: sender };
        let payload = Some(payload.as_slice().into());
        let mut out = Vec::new();
        match claim {
            Claim::Alive | Claim::Elsewhere | Claim::Here | Claim::OddVersions(_) => {
                let place = match claim {
                    Claim::Elsewhere => &unused(3),
                    Claim::Here => from,
                    _ => home,
                };
                let versions = match claim {
                    Claim::OddVersions(which) => ODD_VERSIONS[usize::from(which) % ODD_VERSIONS.len()],
                    _ => VERSIONS,
                };
                let alive = Alive {
                    incarnation: small,
                    node,
                    addr: place.host.as_bytes().into(),
                    port: place.port,
                    meta: None,
                    vsn: Some((&versions[..]).into()),
                };
                swim::put(&mut out, Kind::Alive, |w| alive.write(w));
            }
            Claim::Suspect | Claim::Dead | Claim::Left => {
                let kind = if claim == Claim::Suspect { Kind::Suspect } else { Kind::Dead };
                let from = if claim == Claim::Left { node } else { sender };
                let accusation = Accusation { incarnation: small, node, from };
                swim::put(&mut out, kind, |w| accusation.write(w));
            }
            Claim::Ping => {
                let ping = Ping { seq: small, node, source, ..Ping::default() };
                swim::put(&mut out, Kind::Ping, |w| ping.write(w));
            }
            Claim::IndirectPing => {
                let (target, port) = (home.host.as_bytes().into(), home.port);
                let ping = IndirectPing { seq: small, target, port, node, nack: true, source };
                swim::put(&mut out, Kind::IndirectPing, |w| ping.write(w));
            }
            Claim::Ack => swim::put(&mut out, Kind::Ack, |w| Ack { seq: small, ..Ack::default() }.write(w)),
            Claim::Nack => swim::put(&mut out, Kind::Nack, |w| Nack { seq: small }.write(w)),
            Claim::Join => gossip(&mut out, MessageKind::Join, |w| Join { ltime, node }.write(w)),
            Claim::Leave(prune) => {
                gossip(&mut out, MessageKind::Leave, |w| Leave { ltime, node, prune }.write(w));
            }
            Claim::Event => {
                let event = UserEvent { ltime, name: b"deploy", payload, coalesce: false };
                gossip(&mut out, MessageKind::UserEvent, |w| event.write(w));
            }
            Claim::Query => {
                let query = Query {
                    ltime,
                    id: small,
                    addr: from.host.as_bytes().into(),
                    port: from.port,
                    source_node: sender,
                    flags: FLAG_ACK,
                    relay_factor: 2,
                    timeout: 3_000_000_000,
                    name: b"who",
                    payload,
                    ..Query::default()
                };
                gossip(&mut out, MessageKind::Query, |w| query.write(w));
            }
            Claim::Response => {
                let response = QueryResponse { ltime, id: small, from: node, flags: 0, payload };
                gossip(&mut out, MessageKind::QueryResponse, |w| response.write(w));
            }
            Claim::StateOf(_)
            | Claim::MemberClock
            | Claim::EventClock
            | Claim::QueryClock
            | Claim::Intent(_)
            | Claim::PastEvent => {
                self.stream = true;
                self.write_state(claim, home, &mut out);
            }
        }
        self.bytes = out;
    }

    /// Encodes a full state that names at most one member. All counters except one are 0.
    fn write_state(&self, claim: Claim, home: &Address, out: &mut Vec<u8>) {
        let Self { name, value: ltime, payload, .. } = self;
        let only = |of: Claim| if claim == of { *ltime } else { 0 };
        let (intents, left) = ([(name.as_bytes(), *ltime)], [name.as_bytes()]);
        let events = [Event { name: b"deploy", payload: Some(payload.as_slice().into()) }];
        let moments = [Some(UserEvents { ltime: *ltime, events: List::of(&events) })];
        let state = PushPull {
            ltime: only(Claim::MemberClock),
            status_ltimes: List::of(if matches!(claim, Claim::Intent(_)) { &intents } else { &[] }),
            left_members: List::of(if claim == Claim::Intent(true) { &left } else { &[] }),
            event_ltime: only(Claim::EventClock),
            events: List::of(if claim == Claim::PastEvent { &moments } else { &[] }),
            query_ltime: only(Claim::QueryClock),
        };
        let mut user = Vec::new();
        serf::put(&mut user, MessageKind::PushPull, |w| state.write(w));
        let nodes = i64::from(matches!(claim, Claim::StateOf(_)));
        let header = PushPullHeader { nodes, user_state_len: user.len() as i64, ..PushPullHeader::default() };
        swim::put(out, Kind::PushPull, |w| header.write(w));
        if let Claim::StateOf(state) = claim {
            let node = NodeState {
                name: name.as_bytes(),
                addr: home.host.as_bytes().into(),
                port: home.port,
                meta: None,
                incarnation: *ltime as u32,
                state: i64::from(state),
                vsn: Some((&VERSIONS[..]).into()),
            };
            node.write(&mut Writer::new(out, Dialect::Gossip));
        }
        out.extend_from_slice(&user);
    }
}

/// Appends a Serf message, wrapped in a user message of the gossip layer.
fn gossip(out: &mut Vec<u8>, kind: MessageKind, body: impl FnOnce(&mut Writer<'_>)) {
    out.push(Kind::User as u8);
    serf::put(out, kind, body);
}

/// An address that no node has.
fn unused(number: u8) -> Address {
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
