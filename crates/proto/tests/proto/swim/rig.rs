//! Runs one node without a network. Tests feed it datagrams, and read its decoded outputs. The time advances
//! from one deadline to the next.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serfdom_proto::swim::{
    Address, Claim, Command, CommandId, Config, Delegate, Event, Gossip, Input, Instant, Member, Name,
    Notification, Outcome, Output, Peer, Recipient, Refusal, State, StreamAction, StreamEvent, StreamId,
    Topic, Transmit,
};
use serfdom_proto::wire::checksum::Checksum;
use serfdom_proto::wire::compress::{Compression, Compressor};
use serfdom_proto::wire::encrypt::Key;
use serfdom_proto::wire::msgpack::{Dialect, Reader, Writer};
use serfdom_proto::wire::packet::{Inbound, Outbound, Unpacker, open_packet, seal_packet};
use serfdom_proto::wire::stream::{StreamMessage, StreamReader, StreamSeal, seal_stream};
use serfdom_proto::wire::swim::{
    self, Accusation, Ack, Alive, IndirectPing, Kind, Nack, NodeState, Ping, PushPullHeader, Source,
};

use crate::swim::net::address;

pub(crate) const VERSIONS: [u8; 6] = [1, 5, 2, 0, 0, 0];

/// An owned copy of a decoded message.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Decoded {
    Ping { seq: u32, node: String, source: Option<(Vec<u8>, u16, String)> },
    IndirectPing { seq: u32, node: String, target: Vec<u8>, port: u16, nack: bool },
    Ack { seq: u32, payload: Option<Vec<u8>> },
    Nack { seq: u32 },
    Suspect { inc: u32, node: String, from: String },
    Dead { inc: u32, node: String, from: String },
    Alive { inc: u32, node: String, addr: Address, meta: Vec<u8>, versions: Vec<u8> },
    User(Vec<u8>),
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

pub(crate) fn read(kind: Kind, body: &[u8]) -> Decoded {
    let r = &mut Reader::new(body);
    match kind {
        Kind::Ping => {
            let p = Ping::read(r).unwrap();
            let source = (p.source != Source::default())
                .then(|| (p.source.addr.to_vec(), p.source.port, text(p.source.node)));
            Decoded::Ping { seq: p.seq, node: text(p.node), source }
        }
        Kind::IndirectPing => {
            let p = IndirectPing::read(r).unwrap();
            Decoded::IndirectPing {
                seq: p.seq,
                node: text(p.node),
                target: p.target.to_vec(),
                port: p.port,
                nack: p.nack,
            }
        }
        Kind::Ack => {
            let a = Ack::read(r).unwrap();
            Decoded::Ack { seq: a.seq, payload: a.payload.map(|p| p.to_vec()) }
        }
        Kind::Nack => Decoded::Nack { seq: Nack::read(r).unwrap().seq },
        Kind::Suspect | Kind::Dead => {
            let a = Accusation::read(r).unwrap();
            let (inc, node, from) = (a.incarnation, text(a.node), text(a.from));
            if kind == Kind::Dead {
                Decoded::Dead { inc, node, from }
            } else {
                Decoded::Suspect { inc, node, from }
            }
        }
        Kind::Alive => {
            let a = Alive::read(r).unwrap();
            Decoded::Alive {
                inc: a.incarnation,
                node: text(a.node),
                addr: Address::new(&a.addr, a.port),
                meta: a.meta.unwrap_or_default().to_vec(),
                versions: a.vsn.unwrap_or_default().to_vec(),
            }
        }
        Kind::User => Decoded::User(body.to_vec()),
        other => panic!("no leaf: {other:?}"),
    }
}

/// An encoded message, starting with its type byte.
pub(crate) fn message(kind: Kind, write: impl FnOnce(&mut Writer<'_>)) -> Vec<u8> {
    let mut out = Vec::new();
    swim::put(&mut out, kind, write);
    out
}

pub(crate) fn ping(seq: u32, node: &str, source: Option<(&Address, &str)>) -> Vec<u8> {
    let source = source.map_or_else(Source::default, |(a, node)| Source {
        addr: a.host.as_bytes().into(),
        port: a.port,
        node: node.as_bytes(),
    });
    message(Kind::Ping, |w| Ping { seq, node: node.as_bytes(), source, ..Ping::default() }.write(w))
}

pub(crate) fn indirect_ping(
    seq: u32,
    target: (&Address, &str),
    source: Option<(&Address, &str)>,
    nack: bool,
) -> Vec<u8> {
    let source = source.map_or_else(Source::default, |(a, node)| Source {
        addr: a.host.as_bytes().into(),
        port: a.port,
        node: node.as_bytes(),
    });
    let body = IndirectPing {
        seq,
        target: target.0.host.as_bytes().into(),
        port: target.0.port,
        node: target.1.as_bytes(),
        nack,
        source,
    };
    message(Kind::IndirectPing, |w| body.write(w))
}

pub(crate) fn ack(seq: u32, payload: Option<&[u8]>) -> Vec<u8> {
    message(Kind::Ack, |w| Ack { seq, payload: payload.map(Into::into), ..Ack::default() }.write(w))
}

pub(crate) fn nack(seq: u32) -> Vec<u8> {
    message(Kind::Nack, |w| Nack { seq }.write(w))
}

pub(crate) fn suspect(node: &str, incarnation: u32, from: &str) -> Vec<u8> {
    let body = Accusation { incarnation, node: node.as_bytes(), from: from.as_bytes() };
    message(Kind::Suspect, |w| body.write(w))
}

pub(crate) fn dead(node: &str, incarnation: u32, from: &str) -> Vec<u8> {
    let body = Accusation { incarnation, node: node.as_bytes(), from: from.as_bytes() };
    message(Kind::Dead, |w| body.write(w))
}

pub(crate) fn user(bytes: &[u8]) -> Vec<u8> {
    [&[Kind::User as u8], bytes].concat()
}

/// The fields of an alive message or push/pull record. The default address is [`address`] of the number.
#[derive(Debug, Clone)]
pub(crate) struct NodeClaim {
    pub(crate) name: Vec<u8>,
    pub(crate) addr: Address,
    pub(crate) incarnation: u32,
    pub(crate) meta: Vec<u8>,
    pub(crate) versions: Vec<u8>,
    pub(crate) state: i64,
}

impl NodeClaim {
    /// Node `n{i}`, the name that [`crate::swim::net::name`] returns.
    pub(crate) fn of(i: usize, incarnation: u32) -> Self {
        Self::named(&format!("n{i}"), address(i), incarnation)
    }

    pub(crate) fn named(name: &str, addr: Address, incarnation: u32) -> Self {
        let versions = VERSIONS.to_vec();
        Self { name: name.as_bytes().to_vec(), addr, incarnation, meta: Vec::new(), versions, state: 0 }
    }

    pub(crate) fn meta(mut self, meta: &[u8]) -> Self {
        self.meta = meta.to_vec();
        self
    }

    pub(crate) fn versions(mut self, versions: &[u8]) -> Self {
        self.versions = versions.to_vec();
        self
    }

    pub(crate) fn at(mut self, addr: Address) -> Self {
        self.addr = addr;
        self
    }

    pub(crate) fn state(mut self, state: State) -> Self {
        self.state = state as i64;
        self
    }

    pub(crate) fn message(&self) -> Vec<u8> {
        let body = Alive {
            incarnation: self.incarnation,
            node: &self.name,
            addr: self.addr.host.as_bytes().into(),
            port: self.addr.port,
            meta: Some(self.meta.as_slice().into()),
            vsn: Some(self.versions.as_slice().into()),
        };
        message(Kind::Alive, |w| body.write(w))
    }

    pub(crate) fn record(&self) -> NodeState<'_> {
        NodeState {
            name: &self.name,
            addr: self.addr.host.as_bytes().into(),
            port: self.addr.port,
            meta: Some(self.meta.as_slice().into()),
            incarnation: self.incarnation,
            state: self.state,
            vsn: Some(self.versions.as_slice().into()),
        }
    }
}

/// A push/pull without encryption and compression.
pub(crate) fn push_pull(join: bool, nodes: &[NodeClaim], user_state: &[u8]) -> Vec<u8> {
    let header = PushPullHeader {
        nodes: nodes.len() as i64,
        user_state_len: user_state.len() as i64,
        join,
        ..PushPullHeader::default()
    };
    let mut out = message(Kind::PushPull, |w| header.write(w));
    for node in nodes {
        node.record().write(&mut Writer::new(&mut out, Dialect::Gossip));
    }
    out.extend_from_slice(user_state);
    out
}

/// A notification that the delegate received.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Notified {
    Joined(String),
    Left(String, State),
    Updated(String, Vec<u8>),
    Conflict(String, Address, Address, Vec<u8>),
    Message(Vec<u8>),
    RemoteState(Vec<u8>, bool),
    Pong(String, Duration, Vec<u8>),
}

/// What the delegate received, and how it answers.
#[derive(Default)]
pub(crate) struct Layer {
    pub(crate) notifications: Vec<Notified>,
    pub(crate) broadcasts: VecDeque<Vec<u8>>,
    pub(crate) state: Vec<u8>,
    pub(crate) payload: Option<Vec<u8>>,
    pub(crate) refuse_alive: Option<String>,
    pub(crate) refuse_merge: Option<String>,
    pub(crate) alive_checks: usize,
    pub(crate) merge_checks: Vec<usize>,
}

/// A delegate that records notifications. Clones share one [`Layer`].
#[derive(Clone, Default)]
pub(crate) struct Above(Arc<Mutex<Layer>>);

impl Above {
    pub(crate) fn layer(&self) -> std::sync::MutexGuard<'_, Layer> {
        self.0.lock().unwrap()
    }

    pub(crate) fn notifications(&self) -> Vec<Notified> {
        std::mem::take(&mut self.layer().notifications)
    }
}

fn text_of(m: &Member) -> String {
    m.name.to_string()
}

impl Delegate for Above {
    fn notify(&mut self, _: Instant, what: Notification<'_>) {
        let notifications = match what {
            Notification::Joined(m) => Notified::Joined(text_of(m)),
            Notification::Left(m) => Notified::Left(text_of(m), m.state),
            Notification::Updated(m) => Notified::Updated(text_of(m), m.meta.to_vec()),
            Notification::Conflict { existing, other, meta } => {
                Notified::Conflict(text_of(existing), existing.addr.clone(), other.clone(), meta.to_vec())
            }
            Notification::Message { bytes, .. } => Notified::Message(bytes.to_vec()),
            Notification::RemoteState { bytes, join, .. } => Notified::RemoteState(bytes.to_vec(), join),
            Notification::PingCompleted { member, rtt, payload } => {
                Notified::Pong(text_of(member), rtt, payload.to_vec())
            }
            _ => return,
        };
        self.layer().notifications.push(notifications);
    }

    fn broadcasts(&mut self, _: Recipient, overhead: usize, mut limit: usize, put: &mut dyn FnMut(&[u8])) {
        let mut layer = self.layer();
        while let Some(m) = layer.broadcasts.pop_front_if(|m| m.len() + overhead <= limit) {
            limit -= m.len() + overhead;
            put(&m);
        }
    }

    fn has_broadcasts(&self) -> bool {
        !self.layer().broadcasts.is_empty()
    }

    fn local_state(&mut self, _: bool, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.layer().state);
    }

    fn accept_alive(&mut self, _: &Claim<'_>) -> Result<(), Refusal> {
        let mut layer = self.layer();
        layer.alive_checks += 1;
        layer.refuse_alive.clone().map_or(Ok(()), |reason| Err(Refusal(reason)))
    }

    fn accept_merge(&mut self, claims: &[Claim<'_>]) -> Result<(), Refusal> {
        let mut layer = self.layer();
        layer.merge_checks.push(claims.len());
        layer.refuse_merge.clone().map_or(Ok(()), |reason| Err(Refusal(reason)))
    }

    fn filters_merges(&self) -> bool {
        true
    }

    fn ack_payload(&mut self, out: &mut Vec<u8>) -> bool {
        let layer = self.layer();
        out.extend_from_slice(layer.payload.as_deref().unwrap_or_default());
        layer.payload.is_some()
    }
}

pub(crate) struct Rig {
    pub(crate) gossip: Gossip,
    pub(crate) above: Above,
    pub(crate) now: Instant,
    /// Sent datagrams, decoded.
    pub(crate) sent: Vec<(Address, Vec<Decoded>)>,
    /// The same datagrams as they were sent.
    pub(crate) raw: Vec<Transmit>,
    pub(crate) events: Vec<Event>,
    pub(crate) actions: Vec<(StreamId, StreamAction)>,
    due: Option<Instant>,
    /// Number of wake-ups by a deadline.
    pub(crate) wakes: usize,
    next_accepted: u64,
    next_command: u64,
    pings_sent: u32,
}

/// The node under test is `me` at [`address`] 1. Other nodes are `n2` and up.
pub(crate) fn rig_config() -> Config {
    // Only the tests of observers expect pings from observers.
    Config { compression: false, observers: 0, ..Config::lan("me".into(), address(1)) }
}

/// An address that belongs to no member.
pub(crate) fn unknown_peer() -> Address {
    Address::new(&[10, 9, 9, 9], 4000)
}

impl Rig {
    pub(crate) fn new() -> Self {
        Self::with(rig_config())
    }

    pub(crate) fn with(config: Config) -> Self {
        Self::begin(config, Above::default())
    }

    pub(crate) fn seeded(config: Config, seed: u8) -> Self {
        Self::with_seed(config, Above::default(), seed)
    }

    pub(crate) fn begin(config: Config, above: Above) -> Self {
        Self::with_seed(config, above, 7)
    }

    fn with_seed(config: Config, mut above: Above, seed: u8) -> Self {
        let now = Instant::from_nanos(1_000_000_000);
        let gossip = Gossip::new(config, [seed; 32], now, &mut above).unwrap();
        let mut rig = Self {
            gossip,
            above,
            now,
            sent: Vec::new(),
            raw: Vec::new(),
            events: Vec::new(),
            actions: Vec::new(),
            due: None,
            wakes: 0,
            next_accepted: 1,
            next_command: 1,
            pings_sent: 0,
        };
        rig.drain();
        rig
    }

    /// Creates a node with `n - 1` other members, alive at incarnation 1, and with an empty queue.
    pub(crate) fn among(n: usize, config: Config) -> Self {
        let mut rig = Self::with(config);
        (2..=n).for_each(|i| rig.receive(&NodeClaim::of(i, 1).message()));
        rig.quiet();
        rig
    }

    pub(crate) fn feed(&mut self, input: Input<'_, Command>) {
        self.gossip.handle(self.now, input, &mut self.above);
        self.drain();
    }

    fn drain(&mut self) {
        loop {
            match self.gossip.poll() {
                Output::Timeout(due, _) => {
                    self.due = due;
                    return;
                }
                Output::Event(event) => self.events.push(event),
                Output::Datagram(transmit) => {
                    let decoded = self.open(&transmit.bytes);
                    self.sent.push((transmit.to.clone(), decoded));
                    self.raw.push(transmit);
                }
                Output::Stream { id, action } => self.actions.push((id, action)),
            }
        }
    }

    /// Decodes a datagram with the keys and the label of this node.
    pub(crate) fn open(&self, bytes: &[u8]) -> Vec<Decoded> {
        let config = self.gossip.config();
        open(bytes, &config.label, self.gossip.keyring().keys())
    }

    pub(crate) fn receive_from(&mut self, from: &Address, bytes: &[u8]) {
        let mut bytes = bytes.to_vec();
        self.feed(Input::Datagram { from: from.clone(), bytes: &mut bytes });
    }

    pub(crate) fn receive(&mut self, bytes: &[u8]) {
        self.receive_from(&unknown_peer(), bytes);
    }

    /// Returns the queued messages, which an ack carries. This counts as one transmission of each.
    pub(crate) fn queued(&mut self) -> Vec<Decoded> {
        self.sent.clear();
        self.ping_for_gossip();
        let (_, mut decoded) = self.sent.pop().expect("an answer to a ping");
        assert!(matches!(decoded[0], Decoded::Ack { seq: 4711, .. }), "{decoded:?}");
        decoded.remove(0);
        decoded
    }

    /// Sends a ping with the name and the host of a member, so that the ack carries gossip. The port was not
    /// used before, so that no queued message is held back from it.
    fn ping_for_gossip(&mut self) {
        self.pings_sent += 1;
        let is_present = |m: &&Member| !m.state.is_gone();
        let me = Some(self.gossip.local()).filter(is_present);
        let member = me.or_else(|| self.gossip.members().iter().find(is_present));
        let member = member.expect("a member that is not gone").clone();
        let from = Address { port: 10_000 + self.pings_sent as u16 % 50_000, ..member.addr.clone() };
        let name = String::from_utf8_lossy(member.name.as_bytes()).into_owned();
        self.receive_from(&from, &ping(4711, "", Some((&from, &name))));
    }

    /// Sends pings until the queue is empty, then discards all recorded outputs.
    pub(crate) fn quiet(&mut self) {
        for _ in 0..10_000 {
            if self.gossip.queued() == 0 {
                break;
            }
            self.ping_for_gossip();
        }
        assert_eq!(self.gossip.queued(), 0, "the queue never gets empty");
        self.forget();
    }

    /// Discards all recorded outputs.
    pub(crate) fn forget(&mut self) {
        self.sent.clear();
        self.raw.clear();
        self.events.clear();
        self.actions.clear();
        self.above.notifications();
    }

    /// Advances the time, with a stop at each deadline.
    pub(crate) fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(due) = self.due.filter(|due| *due <= end) {
            self.now = self.now.max(due);
            self.wakes += 1;
            self.feed(Input::Timeout);
        }
        self.now = end;
    }

    /// Advances the time in one step, so that the deadlines in between are handled late.
    pub(crate) fn jump(&mut self, time: Duration) {
        self.now += time;
        self.feed(Input::Timeout);
    }

    pub(crate) fn millis(&mut self, ms: u64) {
        self.pass(Duration::from_millis(ms));
    }

    pub(crate) fn due(&self) -> Option<Instant> {
        self.due
    }

    pub(crate) fn member(&self, name: &str) -> &Member {
        self.gossip.members().get(name.as_bytes()).unwrap_or_else(|| panic!("{name} is not known"))
    }

    pub(crate) fn has_member(&self, name: &str) -> bool {
        self.gossip.members().get(name.as_bytes()).is_some()
    }

    pub(crate) fn state(&self, name: &str) -> State {
        self.member(name).state
    }

    pub(crate) fn command(&mut self, make: impl FnOnce(CommandId) -> Command) -> CommandId {
        let id = CommandId(self.next_command);
        self.next_command += 1;
        self.feed(Input::Command(make(id)));
        id
    }

    /// Returns the outcome of a command. Panics if there is more than one.
    pub(crate) fn outcome(&self, id: CommandId) -> Option<Outcome> {
        let mut all = self.events.iter().filter_map(|e| match e {
            Event::Done { id: done, outcome } if *done == id => Some(outcome.clone()),
            _ => None,
        });
        let first = all.next();
        assert_eq!(all.next(), None, "answered twice");
        first
    }

    pub(crate) fn notices(&self, topic: Topic) -> Vec<String> {
        let text = |e: &Event| match e {
            Event::Notice(n) if n.topic == topic => Some(n.text.clone()),
            _ => None,
        };
        self.events.iter().filter_map(text).collect()
    }

    /// A peer without a name, as operators pass it to a join.
    pub(crate) fn unnamed_peer(&self, i: usize) -> Peer {
        Peer { addr: address(i), name: None }
    }

    pub(crate) fn peer(&self, i: usize) -> Peer {
        Peer { addr: address(i), name: Some(Name::from(format!("n{i}").as_str())) }
    }

    pub(crate) fn accept(&mut self) -> StreamId {
        self.accept_from(unknown_peer())
    }

    pub(crate) fn accept_from(&mut self, from: Address) -> StreamId {
        let id = StreamId(self.next_accepted);
        self.next_accepted += 2;
        self.feed(Input::Stream { id, event: StreamEvent::Accepted { from } });
        id
    }

    /// Reports an event of a stream. A full state of a client then gets its turn at once.
    pub(crate) fn stream(&mut self, id: StreamId, event: StreamEvent<'_>) {
        let states = self.gossip.stats().states_received;
        self.feed(Input::Stream { id, event });
        if id.0 % 2 == 1 && self.gossip.stats().states_received > states {
            self.feed(Input::Timeout);
        }
    }

    /// Sends a plaintext request and returns the decoded reply, if any. Panics if the stream stays open.
    pub(crate) fn request(&mut self, plain: &[u8]) -> Option<Reply> {
        let id = self.accept();
        self.stream(id, StreamEvent::Data(plain));
        // A large state takes several steps.
        if self.written(id).is_none() && !self.is_closed(id) {
            self.pass(Duration::from_millis(100));
        }
        let written = self.written(id);
        if written.is_some() {
            self.stream(id, StreamEvent::Written);
        }
        assert!(self.is_closed(id), "not closed after the request");
        written.map(|bytes| self.reply(&bytes))
    }

    /// The bytes written to a stream so far.
    pub(crate) fn written(&self, id: StreamId) -> Option<Vec<u8>> {
        let mut all = Vec::new();
        let mut any = false;
        for (i, action) in &self.actions {
            if let (true, StreamAction::Write(bytes)) = (*i == id, action) {
                all.extend_from_slice(bytes);
                any = true;
            }
        }
        any.then_some(all)
    }

    pub(crate) fn is_closed(&self, id: StreamId) -> bool {
        let ends = |(i, action): &&(StreamId, StreamAction)| {
            *i == id && matches!(action, StreamAction::Close | StreamAction::Abort)
        };
        let ends = self.actions.iter().filter(ends).count();
        assert!(ends <= 1, "closed twice");
        ends == 1
    }

    /// All streams that the node opened, with their destinations.
    pub(crate) fn dialled(&self) -> Vec<(StreamId, Address)> {
        let dial = |(id, action): &(StreamId, StreamAction)| match action {
            StreamAction::Dial { to, .. } => Some((*id, to.clone())),
            _ => None,
        };
        self.actions.iter().filter_map(dial).collect()
    }

    pub(crate) fn reply(&self, bytes: &[u8]) -> Reply {
        let config = self.gossip.config();
        read_stream(bytes, &config.label, self.gossip.keyring().keys(), false)
    }
}

/// Name, address, incarnation, state, meta data and versions of a node in a push/pull.
pub(crate) type Record = (String, Address, u32, i64, Vec<u8>, Vec<u8>);

/// An owned copy of a message on a stream.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Reply {
    Ping(Decoded),
    Ack { seq: u32, payload: Option<Vec<u8>> },
    Error(String),
    User(Vec<u8>),
    State { join: bool, nodes: Vec<Record>, user: Vec<u8> },
}

pub(crate) fn read_stream(bytes: &[u8], label: &[u8], keys: &[Key], request: bool) -> Reply {
    let rules = Inbound { label, keys, verify_incoming: !keys.is_empty() };
    let mut reader = StreamReader::new(request);
    let mut compressor = Compressor::default();
    match reader.push(bytes, &rules, &mut compressor).unwrap().expect("a whole message") {
        StreamMessage::Ping(p) => Reply::Ping(read(Kind::Ping, &message(Kind::Ping, |w| p.write(w))[1..])),
        StreamMessage::Ack(a) => Reply::Ack { seq: a.seq, payload: a.payload.map(|p| p.to_vec()) },
        StreamMessage::Err(e) => Reply::Error(text(e.error)),
        StreamMessage::User(bytes) => Reply::User(bytes.to_vec()),
        StreamMessage::PushPull(p) => Reply::State {
            join: p.join,
            nodes: p
                .nodes()
                .map(|n| {
                    let addr = Address::new(&n.addr, n.port);
                    let meta = n.meta.unwrap_or_default().to_vec();
                    (text(n.name), addr, n.incarnation, n.state, meta, n.vsn.unwrap_or_default().to_vec())
                })
                .collect(),
            user: p.user_state.to_vec(),
        },
    }
}

pub(crate) fn open(bytes: &[u8], label: &[u8], keys: &[Key]) -> Vec<Decoded> {
    let mut bytes = bytes.to_vec();
    let rules = Inbound { label, keys, verify_incoming: false };
    let opened = open_packet(&mut bytes, &rules).unwrap();
    let mut decoded = Vec::new();
    Unpacker::default().for_each_message(opened.payload, 1 << 24, &mut |leaf| match leaf {
        Ok((kind, body)) => decoded.push(read(kind, body)),
        Err(what) => panic!("we sent something unreadable: {what}"),
    });
    // The unpacker returns the last message first.
    decoded.reverse();
    decoded
}

/// Wraps a message in the layers of a datagram.
pub(crate) fn seal(
    payload: &[u8],
    label: &[u8],
    key: Option<&Key>,
    compress: bool,
    checksum: bool,
) -> Vec<u8> {
    use std::sync::atomic::{AtomicU64, Ordering};
    static COUNT: AtomicU64 = AtomicU64::new(1);
    let mut nonce = [0; 12];
    nonce[..8].copy_from_slice(&COUNT.fetch_add(1, Ordering::Relaxed).to_be_bytes());
    let rules = Outbound {
        label,
        key,
        compress: compress.then_some(Compression::Lzw),
        checksum: checksum.then_some(Checksum::Crc32),
    };
    let mut out = Vec::new();
    seal_packet(payload, &rules, &nonce, &mut Compressor::default(), &mut out);
    out
}

/// Wraps a message in the layers of a stream.
pub(crate) fn seal_request(payload: &[u8], label: &[u8], key: Option<&Key>, compress: bool) -> Vec<u8> {
    let rules =
        StreamSeal { label, send_label_header: true, key, compress: compress.then_some(Compression::Lzw) };
    let mut out = Vec::new();
    seal_stream(payload, &rules, &[9; 12], &mut Compressor::default(), &mut out);
    out
}

pub(crate) fn compound(parts: &[Vec<u8>]) -> Vec<u8> {
    let mut out = vec![Kind::Compound as u8, u8::try_from(parts.len()).unwrap()];
    parts.iter().for_each(|p| out.extend_from_slice(&(p.len() as u16).to_be_bytes()));
    parts.iter().for_each(|p| out.extend_from_slice(p));
    out
}
