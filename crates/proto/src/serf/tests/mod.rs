//! Unit tests of a single node. They deliver messages as peers would send them, and inspect internal state.
//! Tests of whole clusters are in `tests/proto/serf`. The tests of the parts use the helper functions here too.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::{Address, CommandId, Delegate, Identity, Input, Instant, Machine, Output, Recipient, Rng};
use crate::wire::Reader;
use crate::wire::serf::{self, Join, Leave, MessageKind, Query, UserEvent};
use crate::wire::swim::{self, Accusation, Alive, Kind};

use crate::serf::context::Context;
use crate::serf::members::Members;
use crate::serf::message::Exchange;
use crate::serf::{Command, Config, Event, MemberEventKind, Node, Outcome, Status};

mod before_join;
mod coalescing;
mod coordinates;
mod events;
mod intents;
mod keys;
mod members;
mod messages;
mod name_conflicts;
mod push_pull;
mod queries;
mod random;
mod relays;
mod snapshot;

/// Drives a single node. The node is called `me`.
pub(crate) struct Bench {
    pub(crate) node: Node,
    pub(crate) now: Instant,
    incarnation: u32,
    sent: usize,
    posted: Vec<(Address, Vec<u8>)>,
    /// Whether every ping of the node receives an ack.
    pub(crate) acks_pings: bool,
}

pub(crate) fn config() -> Config {
    let mut gossip = crate::swim::Config::lan("me".into(), Address::new(&[10, 0, 0, 1], 7946));
    gossip.probe_interval = Duration::ZERO;
    gossip.push_pull_interval = Duration::ZERO;
    gossip.retransmit_mult = 1;
    gossip.compression = false;
    Config { replay_events: true, ..Config::new(gossip) }
}

/// The address of this host in the test network. The local node is host 1.
pub(crate) fn address(host: u8) -> Address {
    Address::new(&[10, 0, 0, host], 7946)
}

pub(crate) fn identity(name: &str, host: u8) -> Arc<Identity> {
    let meta = b"\xff\x80"[..].into();
    Arc::new(Identity { name: name.into(), addr: address(host), meta, versions: [1, 5, 2, 2, 5, 4] })
}

/// A context for the tests of a single part.
pub(crate) fn context() -> Context {
    context_with(config())
}

pub(crate) fn context_with(config: Config) -> Context {
    let mut cx = Context::new(config, Rng::from_seed([7; 32]), Instant::from_nanos(1_000_000_000_000));
    cx.queues.set_room(1300);
    cx
}

/// The local node and these live peers, which are on the hosts from 2 on.
pub(crate) fn members(peers: &[&str]) -> Members {
    let cx = &mut context();
    let mut members = Members::new(1);
    for (name, host) in ["me"].iter().chain(peers).zip(1..) {
        let _ = members.mark_joined(cx, &identity(name, host));
    }
    members
}

/// Removes all events of a context, and returns the outcomes of commands among them.
pub(crate) fn take_outcomes(cx: &mut Context) -> Vec<(u64, Outcome)> {
    outcomes(core::iter::from_fn(|| cx.outbox.pop()))
}

fn outcomes(events: impl IntoIterator<Item = Event>) -> Vec<(u64, Outcome)> {
    let outcome = |event| match event {
        Event::Done { id: CommandId(id), outcome } => Some((id, outcome)),
        _ => None,
    };
    events.into_iter().filter_map(outcome).collect()
}

impl Bench {
    pub(crate) fn new() -> Self {
        Self::with(config())
    }

    pub(crate) fn with(config: Config) -> Self {
        let now = Instant::from_nanos(1_000_000_000_000);
        Self {
            node: Node::new(config, [7; 32], now).unwrap(),
            now,
            incarnation: 0,
            sent: 0,
            posted: Vec::new(),
            acks_pings: true,
        }
    }

    pub(crate) fn datagram(&mut self, bytes: &[u8]) {
        self.datagram_from([10, 9, 9, 9], bytes);
    }

    pub(crate) fn datagram_from(&mut self, host: [u8; 4], bytes: &[u8]) {
        let from = Address::new(&host, 7946);
        self.node.handle(self.now, Input::Datagram { from, bytes: &mut bytes.to_vec() });
    }

    pub(crate) fn alive(&mut self, name: &str) {
        self.alive_with(name, b"\xff\x80", 7946);
    }

    pub(crate) fn alive_with(&mut self, name: &str, meta: &[u8], port: u16) {
        self.incarnation += 1;
        let alive = Alive {
            incarnation: self.incarnation,
            node: name.as_bytes(),
            addr: (&[10, 0, 0, 2][..]).into(),
            port,
            meta: Some(meta.into()),
            vsn: Some((&[1, 5, 2, 2, 5, 4][..]).into()),
        };
        let mut bytes = Vec::new();
        swim::put(&mut bytes, Kind::Alive, |w| alive.write(w));
        self.datagram(&bytes);
    }

    /// Delivers a `dead` message about `name`. If `from` is `name` itself, the member has left by its own choice.
    pub(crate) fn dead(&mut self, name: &str, from: &str) {
        let dead = Accusation { incarnation: self.incarnation, node: name.as_bytes(), from: from.as_bytes() };
        let mut bytes = Vec::new();
        swim::put(&mut bytes, Kind::Dead, |w| dead.write(w));
        self.datagram(&bytes);
    }

    /// Delivers a Serf message. Returns whether the node rebroadcasts it.
    pub(crate) fn message(&mut self, message: &[u8]) -> bool {
        self.broadcasts();
        let mut bytes = Vec::from([Kind::User as u8]);
        bytes.extend_from_slice(message);
        self.datagram(&bytes);
        self.broadcasts().iter().any(|sent| sent == message)
    }

    pub(crate) fn join(&mut self, node: &str, ltime: u64) -> bool {
        self.message(&join(node, ltime))
    }

    pub(crate) fn leave(&mut self, node: &str, ltime: u64) -> bool {
        self.message(&leave(node, ltime, false))
    }

    pub(crate) fn prune(&mut self, node: &str, ltime: u64) -> bool {
        self.message(&leave(node, ltime, true))
    }

    /// Merges an encoded full state. `initiated`: the node began the exchange.
    pub(crate) fn merge_bytes(&mut self, bytes: &[u8], join: bool, initiated: bool) {
        self.node.layer_mut().merge_state(bytes, Exchange { is_join: join, is_initiated: initiated });
    }

    /// Drains the broadcast queues.
    pub(crate) fn broadcasts(&mut self) -> Vec<Vec<u8>> {
        let mut all = Vec::new();
        while self.node.layer().has_broadcasts() {
            self.node.layer_mut().broadcasts(Recipient::ANY, 3, 1 << 20, &mut |m| all.push(m.to_vec()));
        }
        self.sent += all.len();
        all
    }

    /// Advances the clock, and handles every deadline on the way.
    pub(crate) fn wait(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            match self.next_due() {
                Some(due) if due <= end => {
                    self.now = due.max(self.now);
                    self.node.handle(self.now, Input::Timeout);
                }
                _ => break,
            }
        }
        self.now = end;
    }

    /// Returns the next deadline. Events stay queued.
    pub(crate) fn next_due(&mut self) -> Option<Instant> {
        let (events, due) = self.poll();
        for event in events {
            self.node.layer_mut().context_mut().outbox.push(event);
        }
        due
    }

    /// Returns the events since the last call.
    pub(crate) fn events(&mut self) -> Vec<Event> {
        self.poll().0
    }

    fn poll(&mut self) -> (Vec<Event>, Option<Instant>) {
        let mut events = Vec::new();
        loop {
            match self.node.poll() {
                Output::Event(event) => events.push(event),
                Output::Datagram(sent) => {
                    // Datagrams to peers that support checksums begin with a checksum of five bytes.
                    let skip = if sent.bytes[0] == Kind::HasCrc as u8 { 5 } else { 0 };
                    if let Some((8, message)) = sent.bytes[skip..].split_first() {
                        self.posted.push((sent.to, message.to_vec()));
                    } else if self.acks_pings && sent.bytes[skip] == Kind::Ping as u8 {
                        let seq = swim::Ping::read(&mut Reader::new(&sent.bytes[skip + 1..])).unwrap().seq;
                        let mut ack = Vec::new();
                        swim::put(&mut ack, Kind::Ack, |w| swim::Ack { seq, ..Default::default() }.write(w));
                        self.datagram(&ack);
                    }
                }
                Output::Timeout(due, _) => return (events, due),
                Output::Stream { .. } => {}
            }
        }
    }

    /// Returns the Serf messages that were sent in their own datagrams since the last call.
    pub(crate) fn posts(&mut self) -> Vec<(Address, Vec<u8>)> {
        self.next_due();
        core::mem::take(&mut self.posted)
    }

    /// Returns the member events since the last call.
    pub(crate) fn member_events(&mut self) -> Vec<(MemberEventKind, String)> {
        let events = self.events();
        let members = events.into_iter().filter_map(|event| match event {
            Event::Member(event) => Some((event.kind, alloc::format!("{}", event.members[0].name))),
            _ => None,
        });
        members.collect()
    }

    pub(crate) fn notices(&mut self) -> Vec<String> {
        let events = self.events();
        events
            .into_iter()
            .filter_map(|event| match event {
                Event::Notice(notice) => Some(notice.text),
                _ => None,
            })
            .collect()
    }

    pub(crate) fn command(&mut self, command: Command) {
        self.node.handle(self.now, Input::Command(command));
    }

    pub(crate) fn outcomes(&mut self) -> Vec<(u64, Outcome)> {
        outcomes(self.events())
    }

    pub(crate) fn status(&self, name: &str) -> Status {
        self.node.member(name.as_bytes()).map_or(Status::None, |member| member.status)
    }

    pub(crate) fn status_time(&self, name: &str) -> u64 {
        self.node.layer().members().table().get(name.as_bytes()).unwrap().status_ltime()
    }

    pub(crate) fn member_time(&self) -> u64 {
        self.node.gauges().member_time
    }
}

pub(crate) fn message(
    kind: MessageKind,
    body: impl FnOnce(&mut crate::wire::msgpack::Writer<'_>),
) -> Vec<u8> {
    let mut bytes = Vec::new();
    serf::put(&mut bytes, kind, body);
    bytes
}

pub(crate) fn join(node: &str, ltime: u64) -> Vec<u8> {
    message(MessageKind::Join, |w| Join { ltime, node: node.as_bytes() }.write(w))
}

pub(crate) fn leave(node: &str, ltime: u64, prune: bool) -> Vec<u8> {
    message(MessageKind::Leave, |w| Leave { ltime, node: node.as_bytes(), prune }.write(w))
}

pub(crate) fn event(ltime: u64, name: &str, payload: Option<&[u8]>) -> Vec<u8> {
    let event = UserEvent { ltime, name: name.as_bytes(), payload: payload.map(Into::into), coalesce: false };
    message(MessageKind::UserEvent, |w| event.write(w))
}

pub(crate) fn query(ltime: u64, id: u32, flags: u32) -> Vec<u8> {
    let query = Query { ltime, id, flags, name: b"load", ..Query::default() };
    message(MessageKind::Query, |w| query.write(w))
}
