//! The coordinator: routes inputs and timers to the parts, and passes their results on.
//!
//! The order of the calls is the order of the outputs, the notifications and the random draws. Timers with
//! equal deadlines expire in the order in which they were set.

use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::broadcast::Phase;
use crate::swim::command::{Command, CommandId, Event, Failure, KeyChange, KeyringError, Outcome};
use crate::swim::config::{Config, ConfigError, META_MAX};
use crate::swim::contacts::Surroundings;
use crate::swim::cx::Cx;
use crate::swim::delegate::{Claim, Delegate};
use crate::swim::detector::crash::CrashChecks;
use crate::swim::detector::ping::{PingOwner, Pings, StreamPing};
use crate::swim::detector::probe::{ProbeEnd, Prober, RelayChoice};
use crate::swim::detector::recovery::{AccusingPeer, Recovery, stream_ping_sender};
use crate::swim::detector::responder::{Responder, admit_ping};
use crate::swim::detector::round_trips::RoundTrips;
use crate::swim::detector::timed_ping::read_ping;
use crate::swim::dissemination::disseminator::Disseminator;
use crate::swim::dissemination::queue::Order;
use crate::swim::dissemination::selective::{SelectiveDatagram, SelectiveGossip};
use crate::swim::env::Env;
use crate::swim::exchange::join::Joins;
use crate::swim::exchange::push_pull::{self, Initiator, StateHeader};
use crate::swim::exchange::request::{Ended, IDENTIFY_SEQ, Purpose, Reply, Request};
use crate::swim::exchange::schedule::PushPullSchedule;
use crate::swim::exchange::stream_limit::StreamLimit;
use crate::swim::exchange::streams::{Connected, Streams, encode_error, report_bad_request};
use crate::swim::exchange_error::ExchangeError;
use crate::swim::finding::Evidence;
use crate::swim::identity::{Address, Name, Peer};
use crate::swim::link::codecs::{Encoding, codecs_for_reply};
use crate::swim::link::exposure::warn_of_exposure;
use crate::swim::link::keyring::Keyring;
use crate::swim::link::sealer::{Direction, Link, STREAM_MESSAGE_MAX};
use crate::swim::log::{Severity, Topic};
use crate::swim::machine::{Input, Output, StreamEvent, StreamId};
use crate::swim::member::{Member, Slot, State};
use crate::swim::members::incarnation::INCARNATION_TRUSTED;
use crate::swim::members::table::Members;
use crate::swim::members::update::{AliveOutcome, Change, Unreachable, Update};
use crate::swim::members::view::View;
use crate::swim::message::{Outgoing, Piggyback, Verdict, alive_claim, encode, read_evidence, record_claim};
use crate::swim::origin::Origin;
use crate::swim::pending::PendingCommands;
use crate::swim::reachability::inquiry::{Confirmed, Inquiries, Progress, Subject, Trigger, is_inquirer};
use crate::swim::reachability::messages::{encode_report, read_report, requests_observation};
use crate::swim::reachability::observation::{self, Observations};
use crate::swim::reachability::verdicts::Verdicts;
use crate::swim::rng::Rng;
use crate::swim::stats::Stats;
use crate::swim::time::Instant;
use crate::swim::timer::{Readers, Timer};
use crate::wire::codecs::Codecs;
use crate::wire::error::Malformed;
use crate::wire::msgpack::Reader;
use crate::wire::stream::{PushPull, StreamMessage};
use crate::wire::swim::{Accusation, Ack, Alive, IndirectPing, Kind, Nack, Ping};

/// The gossip layer of one node. See [`crate::swim::machine`] for how to run it.
///
/// The owner passes its [`Delegate`] to each call. [`Membership`](crate::swim::Membership) does that for
/// programs that need only membership.
///
/// ```
/// use serfdom_proto::swim::{Address, Command, CommandId, Config, Event, Gossip, Input, Instant};
/// use serfdom_proto::swim::{Outcome, Output, Peer};
///
/// let now = Instant::ZERO;
/// let addr_a = Address::new(&[10, 0, 0, 1], 7946);
/// let addr_b = Address::new(&[10, 0, 0, 2], 7946);
/// let mut a = Gossip::new(Config::lan("a".into(), addr_a.clone()), [1; 32], now, &mut ())?;
/// let mut b = Gossip::new(Config::lan("b".into(), addr_b.clone()), [2; 32], now, &mut ())?;
///
/// // `a` pings `b`. A driver would send the datagrams over UDP.
/// let peer = Peer { addr: addr_b.clone(), name: None };
/// a.handle(now, Input::Command(Command::Ping { id: CommandId(1), peer }), &mut ());
/// let Output::Datagram(mut ping) = a.poll() else { panic!("expected a ping") };
///
/// b.handle(now, Input::Datagram { from: addr_a, bytes: &mut ping.bytes }, &mut ());
/// let Output::Datagram(mut ack) = b.poll() else { panic!("expected an ack") };
///
/// a.handle(now, Input::Datagram { from: addr_b, bytes: &mut ack.bytes }, &mut ());
/// assert!(matches!(a.poll(), Output::Event(Event::Done { outcome: Outcome::Pong(_), .. })));
/// # Ok::<(), serfdom_proto::swim::ConfigError>(())
/// ```
#[derive(derive_more::Debug)]
#[debug("Gossip({:?}, {} members)", env.config().name, view.members().known())]
pub struct Gossip {
    env: Env,
    link: Link,
    view: View,
    disseminator: Disseminator,
    prober: Prober,
    checks: CrashChecks,
    responder: Responder,
    recovery: Recovery,
    round_trips: RoundTrips,
    inquiries: Inquiries,
    observations: Observations,
    verdicts: Verdicts,
    reports: SelectiveGossip,
    /// One for each of the [`Readers`].
    state_gossip: [SelectiveGossip; 2],
    streams: Streams,
    joins: Joins,
    push_pulls: PushPullSchedule,
    pending: PendingCommands,
}

type CommandHandler<C> = fn(&mut Gossip, &mut Cx<'_>, C);

/// How the claims of a peer were merged into the view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Merged {
    Completely,
    /// A claim was not accepted, because its node must first refute its death or leave.
    AwaitingRefutation,
}

/// # Running the machine
impl Gossip {
    /// Creates a node that lists only itself, and reports it to the delegate as joined. `seed` must be fresh
    /// randomness from the operating system. To repeat a run, pass the seed of that run.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if a setting is invalid.
    pub fn new(
        config: Config,
        seed: [u8; 32],
        now: Instant,
        delegate: &mut dyn Delegate,
    ) -> Result<Self, ConfigError> {
        Self::start(&mut Cx::new(now, delegate, None), config, seed)
    }

    pub(crate) fn start(cx: &mut Cx<'_>, config: Config, seed: [u8; 32]) -> Result<Self, ConfigError> {
        config.check()?;

        let mut rng = Rng::from_seed(seed);
        let view = View::new(&config, rng.next_u64());
        let mut env = Env::new(config, rng, cx.now());
        let disseminator = Disseminator::new(&mut env);
        let link = Link::new(&mut env);
        warn_of_exposure(&mut env, link.keyring());

        let mut gossip = Self {
            env,
            link,
            view,
            disseminator,
            prober: Prober::default(),
            checks: CrashChecks::default(),
            responder: Responder::new(),
            recovery: Recovery::new(),
            round_trips: RoundTrips::default(),
            inquiries: Inquiries::new(),
            observations: Observations::new(),
            verdicts: Verdicts::default(),
            reports: SelectiveGossip::new(Timer::Reports, Order::NewestFirst),
            state_gossip: [Readers::OfState, Readers::OfParts]
                .map(|readers| SelectiveGossip::new(Timer::StateGossip(readers), Order::OldestFirst)),
            streams: Streams::default(),
            joins: Joins::default(),
            push_pulls: PushPullSchedule::default(),
            pending: PendingCommands::default(),
        };

        // If the node's own policy rejects it, it is not listed. A notice has reported this.
        if let Ok(update) = gossip.view.announce(&mut gossip.env, cx) {
            gossip.spread(cx, update);
        }
        gossip.finish_input(cx);
        Ok(gossip)
    }

    /// Processes one input. `now` must never decrease between calls.
    pub fn handle(&mut self, now: Instant, input: Input<'_, Command>, delegate: &mut dyn Delegate) {
        self.run(&mut Cx::new(now, delegate, None), input, Self::command);
    }

    /// Processes one input. `handler` runs a command, whose type may belong to the layer above.
    pub(crate) fn run<C>(&mut self, cx: &mut Cx<'_>, input: Input<'_, C>, handler: CommandHandler<C>) {
        self.env.set_time(cx.now());
        match input {
            Input::Timeout => {
                while let Some((due, timer, ())) = self.env.timers.pop_if(|due| due <= cx.now()) {
                    self.handle_timer(cx, due, timer);
                }
            }
            Input::Datagram { from, bytes } => self.receive_datagram(cx, &from, bytes),
            Input::CertifiedDatagram { from, certificate, bytes } => {
                cx.certificate = Some(certificate);
                self.receive_datagram(cx, &from, bytes);
            }
            Input::Stream { id, event } => self.handle_stream_event(cx, id, event),
            Input::Command(command) => handler(self, cx, command),
        }
        self.finish_input(cx);
    }

    /// Returns the next action for the driver. See [`crate::swim::Machine::poll`].
    pub fn poll(&mut self) -> Output<Event> {
        self.env.poll()
    }

    /// Schedules broadcasts that the delegate queued outside of [`Gossip::handle`].
    pub fn wake(&mut self, now: Instant, delegate: &mut dyn Delegate) {
        self.env.set_time(now);
        self.finish_input(&Cx::new(now, delegate, None));
    }

    /// Adds members that the owner has from another source, without gossip and without notifying the
    /// delegate. Members that this node lists already stay unchanged. Call [`Gossip::wake`] afterwards.
    pub fn add_members(&mut self, members: &[Member]) {
        self.view.add_members(self.env.config(), members);
        self.push_pulls.reset_growth(self.view.members());
    }

    /// Takes randomness for the nonces of the cipher. See [`crate::swim::Machine::add_entropy`].
    pub fn add_entropy(&mut self, random: [u8; 8]) {
        self.link.add_entropy(random);
    }

    /// Takes back the buffer of a sent datagram, to reuse its memory.
    pub fn recycle(&mut self, buffer: Vec<u8>) {
        self.link.recycle(buffer);
    }

    fn handle_timer(&mut self, cx: &mut Cx<'_>, due: Instant, timer: Timer) {
        match timer {
            Timer::ProbeTick => self.handle_probe_tick(cx),
            Timer::ProbeUnanswered => self.dial_probe_target(),
            Timer::ProbeRepeat => self.repeat_probe(cx),
            Timer::ProbeTimeout => {
                self.ping_indirectly(cx, RelayChoice::Random);
                self.inquire_into_probe_target(cx);
            }
            Timer::ProbeDeadline => {
                let end = self.prober.end_at_deadline(&mut self.env, cx, self.view.members());
                self.finish_probe(cx, end);
            }
            Timer::Relay(seq) => {
                let nack = self.responder.time_out_relay(self.view.members(), seq);
                self.send_all(cx, nack);
            }
            Timer::Check(seq) => self.time_out_check(cx, seq),
            Timer::Ping(seq) => self.pending.time_out_ping(&mut self.env, seq),
            Timer::Inquiry(slot) => self.advance_inquiry(cx, slot),
            Timer::Observation(slot) => {
                let pings = self.observations.time_out(&mut self.env, self.view.members(), slot, due);
                self.send_pings(cx, pings);
            }
            Timer::Verdict(slot) => {
                let accusation = self.verdicts.time_out(&mut self.env, cx, &self.view, slot);
                self.send_all(cx, accusation);
            }
            Timer::Reports => self.send_reports(cx),
            Timer::StateGossip(readers) => self.send_state_gossip(cx, readers),
            Timer::Suspicion(slot) => self.expire_suspicion(cx, slot, due),
            Timer::GossipTick => self.run_gossip_round(cx, Phase::Repair),
            Timer::UrgentGossip => self.run_gossip_round(cx, Phase::Urgent),
            Timer::PushPull => self.begin_periodic_push_pull(),
            Timer::Verification => self.dial_unverified(),
            Timer::Claimants => {
                let accusations = self.recovery.invite_claimants(&self.env, self.view.members());
                self.send_all(cx, accusations);
            }
            Timer::Stream(id) => {
                if let Some(ended) = self.streams.time_out(&mut self.env, id) {
                    self.finish_request(cx, ended);
                }
            }
            Timer::JoinAgain(id) => self.repeat_join(id),
            Timer::JoinRetry(id) => self.advance_join(id),
            Timer::Command(id) => {
                self.pending.end_broadcast(&mut self.env, id, Outcome::Failed(Failure::Timeout));
            }
        }
    }

    /// Finishes the commands whose broadcast is done, and sets or cancels the recurring timers.
    fn finish_input(&mut self, cx: &Cx<'_>) {
        for id in self.disseminator.take_finished() {
            self.pending.end_broadcast(&mut self.env, id, Outcome::Ok);
        }

        let members = self.view.members();
        self.prober.schedule(&mut self.env, members);
        let is_gossiping = self.disseminator.schedule(&mut self.env, cx, &self.view);
        if is_gossiping {
            self.push_pulls.advance_after_growth(&mut self.env, members, &self.disseminator);
        }
        self.push_pulls.schedule(&mut self.env, members);
    }
}

/// # Reading the state
impl Gossip {
    /// All known nodes, including those that are gone.
    pub fn members(&self) -> &Members {
        self.view.members()
    }

    /// The record of the local node.
    pub fn local(&self) -> &Member {
        self.view.local()
    }

    /// The current settings.
    pub fn config(&self) -> &Config {
        self.env.config()
    }

    /// The current keys.
    pub fn keyring(&self) -> &Keyring {
        self.link.keyring()
    }

    /// The health score of the local node (Lifeguard): 0 is healthy.
    pub fn health(&self) -> u32 {
        self.prober.health()
    }

    /// The statistics counters.
    pub fn stats(&self) -> &Stats {
        &self.env.stats
    }

    /// Number of membership messages in the broadcast queue.
    pub fn queued(&self) -> usize {
        self.disseminator.queued()
    }

    /// Length of the longest message that fits into every gossip datagram.
    pub(crate) fn broadcast_max(&self) -> usize {
        self.link.broadcast_max(self.env.config())
    }

    /// The time, the randomness and the members, for the contacts of a node without a Serf layer.
    pub(super) fn surroundings(&mut self) -> Surroundings<'_> {
        Surroundings { now: self.env.now(), rng: &mut self.env.rng, roster: self.view.members() }
    }

    /// When a peer or its host last answered a request of this node.
    pub(crate) fn last_answer(&self) -> Instant {
        self.recovery.last_answer()
    }
}

// Commands.
impl Gossip {
    pub(crate) fn command(&mut self, cx: &mut Cx<'_>, command: Command) {
        match command {
            Command::Join { id, peers } => {
                self.joins.insert(id, peers);
                self.advance_join(id);
            }
            Command::Leave { id, timeout } => self.leave(cx, id, timeout),
            Command::UpdateMeta { id, meta, timeout } => {
                if let Err(failure) = self.update_meta(cx, id, meta, timeout) {
                    self.env.finish_command(id, Outcome::Failed(failure));
                }
            }
            Command::SendReliable { id, ref to, .. } if self.lacks_name(to) => {
                self.env.finish_command(id, Outcome::Failed(Failure::NameRequired));
            }
            Command::Ping { id, peer } => self.ping_on_request(cx, id, peer, true),
            Command::Send { to, bytes } => self.send_user(&to, &bytes),
            Command::SendReliable { id, to, bytes } => {
                self.streams.dial_for_message(&mut self.env, id, to, &bytes)
            }
            Command::Wake | Command::Seeds(..) => {}
            Command::Keyring { id, change } => {
                let outcome = match self.change_keyring(change) {
                    Ok(()) => Outcome::Ok,
                    Err(error) => Outcome::Failed(error.into()),
                };
                self.env.finish_command(id, outcome);
            }
        }
    }

    fn leave(&mut self, cx: &mut Cx<'_>, id: CommandId, timeout: Duration) {
        if self.view.has_left() {
            return self.env.finish_command(id, Outcome::Ok);
        }
        match self.view.leave(&mut self.env, cx) {
            Some(update) => self.spread_for_command(cx, update, id, timeout),
            None => self.env.finish_command(id, Outcome::Ok),
        }
    }

    fn update_meta(
        &mut self,
        cx: &mut Cx<'_>,
        id: CommandId,
        meta: Vec<u8>,
        timeout: Duration,
    ) -> Result<(), Failure> {
        if meta.len() > META_MAX {
            return Err(Failure::MetaTooLong(meta.len()));
        }
        if self.view.has_left() {
            return Err(Failure::Left);
        }

        let old = self.env.replace_meta(meta);
        match self.view.announce(&mut self.env, cx) {
            Ok(update) => {
                self.spread_for_command(cx, update, id, timeout);
                Ok(())
            }
            Err(reason) => {
                self.env.replace_meta(old);
                Err(Failure::Refused(reason))
            }
        }
    }

    /// Spreads the update of a command. The command waits for the broadcast, unless there are no peers.
    fn spread_for_command(&mut self, cx: &mut Cx<'_>, update: Update, id: CommandId, timeout: Duration) {
        if !self.view.has_peers() {
            self.spread(cx, update);
            return self.env.finish_command(id, Outcome::Ok);
        }

        self.disseminator.enqueue(&mut self.env, &self.link, update.broadcast, Some(id));
        self.handle_change(cx, update.change);
        self.pending.await_broadcast(&mut self.env, id, timeout);
    }

    /// Runs a ping command. Without `piggyback`, a peer that is down or foreign uses up and receives no
    /// gossip.
    pub(crate) fn ping_on_request(&mut self, cx: &mut Cx<'_>, id: CommandId, peer: Peer, piggyback: bool) {
        self.env.set_time(cx.now());
        if self.lacks_name(&peer) {
            return self.env.finish_command(id, Outcome::Failed(Failure::NameRequired));
        }

        let piggyback = if piggyback { Piggyback::Broadcasts } else { Piggyback::Nothing };
        let ping = self.pending.begin_ping(&mut self.env, id, peer, piggyback);
        self.send(cx, ping);
    }

    fn lacks_name(&self, peer: &Peer) -> bool {
        self.env.config().require_node_names && peer.name().is_empty()
    }

    /// Sends a message of the layer above in a datagram of its own.
    pub(crate) fn send_user(&mut self, to: &Peer, message: &[u8]) {
        // Use the encoding that every member reads: a message that cannot be read would be lost without
        // notice.
        let encoding = self.common_encoding(to);
        let message = [&[Kind::User as u8], message].concat();
        self.link.send(&mut self.env, to, &message, encoding);
    }

    /// Sends a message of the layer above on a stream, without compression. Ends like [`Command::SendReliable`].
    pub(crate) fn send_bulk(&mut self, now: Instant, id: CommandId, to: Peer, message: &[u8]) {
        self.env.set_time(now);
        self.streams.dial_with_message(&mut self.env, Purpose::Bulk(id), to, message);
    }

    /// Gossips a message of the layer above among the members that [read state](Delegate::reads_state).
    pub(crate) fn gossip_state(
        &mut self,
        now: Instant,
        readers: Readers,
        subject: Option<Name>,
        message: &[u8],
    ) {
        self.env.set_time(now);
        let message = [&[Kind::User as u8], message].concat();
        self.state_gossip[readers as usize].push(&mut self.env, &self.link, subject, &message);
    }

    /// Declares that another member has left, as if it had announced that itself.
    pub(crate) fn declare_left(&mut self, cx: &mut Cx<'_>, name: &[u8]) {
        self.env.set_time(cx.now());
        let Some(slot) = self.view.members().find(name) else { return };

        let incarnation = self.view.members()[slot].incarnation;
        self.apply_dead(cx, &Accusation { incarnation, node: name, from: name }, Evidence::Unknown);
    }

    pub(crate) fn change_keyring(&mut self, change: KeyChange) -> Result<(), KeyringError> {
        let is_install = matches!(change, KeyChange::Install(_));
        self.link.change_keyring(change)?;

        // The first key adds overhead to datagrams.
        if is_install {
            self.disseminator.drop_oversized(&mut self.env, &self.link);
        }
        Ok(())
    }
}

// Datagrams.
impl Gossip {
    fn receive_datagram(&mut self, cx: &mut Cx<'_>, from: &Address, bytes: &mut [u8]) {
        let received = bytes.len();
        let Some(opened) = self.link.open(&mut self.env, from, bytes) else { return };
        cx.origin = Origin::at(from);
        self.responder.begin_datagram(&opened, received);

        let max_inflated = self.env.config().limits.max_inflated_packet;
        let mut unpacker = self.link.take_unpacker();
        unpacker.for_each_message(opened.payload, max_inflated, &mut |message| {
            let result = message.and_then(|(kind, body)| self.receive_message(cx, from, kind, body));
            if let Err(error) = result {
                self.env.stats.bad_messages += 1;
                let text = format_args!("message refused: {error} from={from}");
                self.env.log(Severity::Error, Topic::BadPacket, text);
            }
        });
        self.link.restore_unpacker(unpacker);

        self.send_acks(cx);
    }

    fn receive_message(
        &mut self,
        cx: &mut Cx<'_>,
        from: &Address,
        kind: Kind,
        body: &[u8],
    ) -> Result<(), Malformed> {
        let reader = &mut Reader::new(body);
        match kind {
            Kind::Ping => {
                let (ping, probe_time) = read_ping(body)?;
                self.receive_ping(cx, from, &ping, probe_time);
            }
            Kind::IndirectPing => {
                let request = IndirectPing::read(reader)?;
                let is_observed = requests_observation(body) && self.observe(cx, &request);
                if !is_observed {
                    self.receive_indirect_ping(cx, from, &request);
                }
            }
            Kind::Ack => self.receive_ack(cx, from, &Ack::read(reader)?),
            Kind::Nack => match read_report(body) {
                Some(verdict) => self.receive_report(cx, from, verdict),
                None => self.receive_nack(cx, from, Nack::read(reader)?),
            },
            Kind::Alive => self.receive_alive(cx, from, &Alive::read(reader)?),
            Kind::Suspect => self.receive_suspect(cx, from, &Accusation::read(reader)?),
            Kind::Dead => self.receive_dead(cx, from, &Accusation::read(reader)?, read_evidence(body)),
            Kind::User => cx.notify_message(from, body),
            _ => return Err(Malformed::UnexpectedKind(kind)),
        }
        Ok(())
    }

    fn send(&mut self, cx: &mut Cx<'_>, outgoing: Outgoing) {
        let Outgoing { to, message, piggyback } = outgoing;
        match piggyback {
            Piggyback::Nothing => self.link.send(&mut self.env, &to, &message, Encoding::COMMON),
            Piggyback::Broadcasts => {
                let parts =
                    self.disseminator.piggyback(&self.env, cx, &self.view, &self.link, &to, [&message[..]]);
                self.link.send_parts(&mut self.env, &to, parts, Encoding::COMMON);
            }
            Piggyback::Accusation(accusation) => {
                let encoding = self.common_encoding(&to);
                self.link.send_all(&mut self.env, &to, &[&message, &accusation], encoding);
            }
        }
    }

    fn send_all(&mut self, cx: &mut Cx<'_>, messages: impl IntoIterator<Item = Outgoing>) {
        for outgoing in messages {
            self.send(cx, outgoing);
        }
    }

    fn send_acks(&mut self, cx: &mut Cx<'_>) {
        let Some(acks) = self.responder.acks() else { return };
        let parts = if acks.takes_broadcasts {
            self.disseminator.piggyback(&self.env, cx, &self.view, &self.link, acks.to, acks.parts.iter())
        } else {
            acks.parts
        };
        self.link.send_parts(&mut self.env, acks.to, parts, Encoding::COMMON);
    }

    fn run_gossip_round(&mut self, cx: &mut Cx<'_>, phase: Phase) {
        let mut round = self.disseminator.begin_round(&self.env, cx, &self.view, phase);
        while let Some(datagram) =
            self.disseminator.next_datagram(&self.env, cx, &self.view, &self.link, &mut round)
        {
            self.link.send_parts(&mut self.env, &datagram.to, datagram.parts, datagram.encoding);
        }
        self.disseminator.end_round(&self.env, round);
    }

    fn send_state_gossip(&mut self, cx: &Cx<'_>, readers: Readers) {
        let reads = |member: &Member| match readers {
            Readers::OfState => cx.delegate.reads_state(member),
            Readers::OfParts => cx.delegate.reads_parts(member),
        };
        let is_reader = |slot, member: &Member| reads(member) && !self.verdicts.contains(slot);

        let gossip = &mut self.state_gossip[readers as usize];
        let datagrams = gossip.run_round(&mut self.env, &self.view, &self.link, is_reader);
        self.send_selective(&datagrams);
    }

    fn send_selective(&mut self, datagrams: &[SelectiveDatagram]) {
        for datagram in datagrams {
            self.link.send_parts(&mut self.env, &datagram.to, &datagram.parts, Encoding::COMMON);
        }
    }

    fn common_encoding(&self, to: &Peer) -> Encoding {
        let members = self.view.members();
        Encoding::common_for(members.find_peer(to).map(|slot| &members[slot]))
    }
}

// Claims about members.
impl Gossip {
    fn receive_alive(&mut self, cx: &mut Cx<'_>, from: &Address, alive: &Alive<'_>) {
        if self.env.config().allows(&from.host) {
            self.apply_alive(cx, &alive_claim(self.env.config(), alive));
        } else {
            self.env.stats.refused_claims += 1;
        }
    }

    fn receive_suspect(&mut self, cx: &mut Cx<'_>, from: &Address, accusation: &Accusation<'_>) {
        // Outdated suspicions are usual. But a peer follows a very high incarnation only in steps.
        let own = self.view.local().incarnation;
        let has_missed_refutation = accusation.incarnation < own && own > INCARNATION_TRUSTED;
        self.apply_suspect(cx, accusation);
        self.answer_accusation(cx, accusation, AccusingPeer { addr: from, has_missed_refutation });
    }

    fn receive_dead(
        &mut self,
        cx: &mut Cx<'_>,
        from: &Address,
        accusation: &Accusation<'_>,
        evidence: Evidence,
    ) {
        let own = self.view.local().incarnation;
        let has_missed_refutation = accusation.incarnation < own;
        self.apply_dead(cx, accusation, evidence);
        self.announce_return(cx, own);
        self.answer_accusation(cx, accusation, AccusingPeer { addr: from, has_missed_refutation });
    }

    /// Tells the members directly if this node has refuted a claim since it had the incarnation `before`.
    fn announce_return(&mut self, cx: &mut Cx<'_>, before: u32) {
        if self.view.local().incarnation > before {
            let refutations = self.recovery.announce_return(&self.env, &self.view);
            self.send_all(cx, refutations);
        }
    }

    fn answer_accusation(&mut self, cx: &mut Cx<'_>, accusation: &Accusation<'_>, peer: AccusingPeer<'_>) {
        if let Some(refutation) =
            self.recovery.answer_accusation(&self.env, &self.view, accusation.node, peer)
        {
            self.send(cx, refutation);
        }
    }

    fn apply_alive(&mut self, cx: &mut Cx<'_>, claim: &Claim<'_>) -> Merged {
        match self.view.apply_alive(&mut self.env, cx, claim) {
            AliveOutcome::Ignored => {}
            AliveOutcome::Applied(update) => self.spread(cx, update),
            AliveOutcome::Unverified => self.dial_unverified(),
            AliveOutcome::NeedsRoom(claim) => {
                // At the limit, members that are gone are forgotten early.
                self.forget_gone(Duration::ZERO);
                if let Some(update) = self.view.add_member(&mut self.env, cx, &claim) {
                    self.spread(cx, update);
                }
            }
            AliveOutcome::Conflict { slot, claimant } => {
                let needs_check = self.recovery.record_claimant(&self.env, &self.view, slot, claimant);
                if needs_check {
                    self.begin_check(cx, slot);
                }
            }
            AliveOutcome::Outdated { known } => self.request_refutation(cx, claim, known),
            AliveOutcome::Departed { last } => {
                self.request_refutation(cx, claim, last);
                return Merged::AwaitingRefutation;
            }
        }
        Merged::Completely
    }

    fn apply_suspect(&mut self, cx: &mut Cx<'_>, accusation: &Accusation<'_>) {
        if let Some(update) = self.view.apply_suspect(&mut self.env, cx, accusation) {
            self.spread(cx, update);
        }
    }

    fn apply_dead(&mut self, cx: &mut Cx<'_>, accusation: &Accusation<'_>, evidence: Evidence) {
        if let Some(update) = self.view.apply_dead(&mut self.env, cx, accusation, evidence) {
            self.spread(cx, update);
        }
    }

    fn suspect_unreachable(&mut self, cx: &mut Cx<'_>, unreachable: Unreachable) {
        if let Some(update) = self.view.suspect_unreachable(&mut self.env, cx, unreachable) {
            self.spread(cx, update);
        }
    }

    fn expire_suspicion(&mut self, cx: &mut Cx<'_>, slot: Slot, due: Instant) {
        let last_answer = self.recovery.last_answer();
        let Some(expiry) = self.view.expire_suspicion(&mut self.env, cx, slot, due, last_answer) else {
            return;
        };

        self.spread(cx, expiry.update);
        if let Some(accusation) = expiry.direct_accusation {
            self.disseminator.withdraw(&self.view.members()[slot].name);
            self.send(cx, accusation);
        }
    }

    fn request_refutation(&mut self, cx: &mut Cx<'_>, claim: &Claim<'_>, known: u32) {
        let accusation = self.recovery.request_refutation(&self.env, cx, claim, known);
        self.send_all(cx, accusation);
    }

    /// Queues the broadcast of an update, and passes its change to the other parts.
    fn spread(&mut self, cx: &mut Cx<'_>, update: Update) {
        self.disseminator.enqueue(&mut self.env, &self.link, update.broadcast, None);
        self.handle_change(cx, update.change);
    }

    fn handle_change(&mut self, cx: &mut Cx<'_>, change: Change) {
        match change {
            Change::SuspectedLocally | Change::Confirmed => {}
            Change::Alive(slot) => self.end_verdict(cx, slot),
            Change::Moved(slot) => {
                self.checks.forget_port(slot);
                self.round_trips.forget(slot);
                self.end_verdict(cx, slot);
            }
            Change::SuspectedByPeer(slot) => {
                self.begin_check(cx, slot);
                if self.detects_unreachable(cx) && is_inquirer(cx, &self.view, slot) {
                    self.inquire(cx, slot, Trigger::Peer);
                }
            }
            Change::Gone(slot) => {
                self.recovery.schedule_invitation(&mut self.env, &self.view.members()[slot]);
                self.end_verdict(cx, slot);
            }
            Change::Refuted => self.prober.change_health(self.env.config(), 1),
        }
    }

    /// Forgets the members that have been gone for longer than `keep`, in all parts.
    fn forget_gone(&mut self, keep: Duration) {
        for forgotten in self.view.forget_gone(self.env.now(), keep, self.prober.target()) {
            // Without recipients, the broadcasts about forgotten members would accumulate.
            self.disseminator.withdraw(&forgotten.member.name);
            self.checks.forget_port(forgotten.slot);
            self.round_trips.forget(forgotten.slot);
        }
    }

    fn dial_unverified(&mut self) {
        while let Some(peer) = self.view.start_verification(&mut self.env) {
            self.streams.dial_for_verification(&mut self.env, peer);
        }
    }
}

// Failure detection.
impl Gossip {
    fn handle_probe_tick(&mut self, cx: &mut Cx<'_>) {
        for ping in self.checks.test_ports(&mut self.env, &self.view) {
            self.dial_ping(ping);
        }

        let may_begin = self.prober.record_tick();
        if may_begin {
            self.begin_probe(cx);
        } else {
            let ping = self.prober.ping_again(&mut self.env, self.view.members());
            self.send_all(cx, ping);
        }
    }

    fn begin_probe(&mut self, cx: &mut Cx<'_>) {
        let is_cycle_complete = self.prober.advance_cycle(self.view.members());
        if is_cycle_complete {
            self.forget_gone(self.env.config().gossip_to_the_dead);
        }

        let Some(ping) = self.prober.begin(&mut self.env, cx, &self.view, &self.round_trips) else { return };
        let attachment = match self.prober.target() {
            Some(target) if ping.piggyback == Piggyback::Broadcasts => {
                cx.delegate.probe_attachment(&self.view.members()[target])
            }
            _ => None,
        };
        let Some(attachment) = attachment else { return self.send(cx, ping) };

        let attachment = [&[Kind::User as u8], &attachment[..]].concat();
        let messages = [&ping.message[..], &attachment];
        let parts = self.disseminator.piggyback(&self.env, cx, &self.view, &self.link, &ping.to, messages);
        self.link.send_parts(&mut self.env, &ping.to, parts, Encoding::COMMON);
    }

    fn repeat_probe(&mut self, cx: &mut Cx<'_>) {
        let Some(repeat) = self.prober.repeat(&mut self.env, self.view.members()) else { return };
        self.send(cx, repeat.ping);
        if repeat.is_inquiry_due {
            self.inquire_into_probe_target(cx);
        }
    }

    fn dial_probe_target(&mut self) {
        if let Some(ping) = self.prober.stream_ping(self.view.members()) {
            let stream = self.dial_ping(ping);
            self.prober.attach_stream(stream);
        }
    }

    fn ping_indirectly(&mut self, cx: &mut Cx<'_>, choice: RelayChoice) {
        let requests = self.prober.ask_relays(&mut self.env, &self.view, choice);
        self.send_all(cx, requests);
    }

    fn finish_probe(&mut self, cx: &mut Cx<'_>, end: ProbeEnd) {
        // The next probe may have the same target, so the suspicion must begin first.
        if let Some(unreachable) = end.unreachable {
            self.suspect_unreachable(cx, unreachable);
        }
        if let Some(stream) = end.stream {
            self.streams.abort(&mut self.env, stream);
        }
        if end.is_next_due {
            self.begin_probe(cx);
        }
    }

    /// Checks a member that a peer cannot reach, if this node observes it.
    fn begin_check(&mut self, cx: &mut Cx<'_>, slot: Slot) {
        let Some((seq, pings)) = self.checks.prepare(&mut self.env, &self.view, slot) else { return };
        let stream = self.send_pings(cx, pings);
        self.checks.begin(&mut self.env, &self.view.members()[slot], seq, stream);
    }

    fn end_check(&mut self, seq: u32) {
        if let Some(stream) = self.checks.end_with_ack(&mut self.env, self.view.members(), seq) {
            self.streams.abort(&mut self.env, stream);
        }
    }

    fn time_out_check(&mut self, cx: &mut Cx<'_>, seq: u32) {
        let health = self.prober.health();
        if let Some(unreachable) = self.checks.time_out(&mut self.env, self.view.members(), seq, health) {
            self.suspect_unreachable(cx, unreachable);
        }
    }

    fn dial_ping(&mut self, ping: StreamPing) -> StreamId {
        self.streams.dial_ping(&mut self.env, ping.to, Purpose::Ping(ping.seq), ping.due)
    }

    /// Pings and dials a member. Returns the stream, if there is one.
    fn send_pings(&mut self, cx: &mut Cx<'_>, pings: Pings) -> Option<StreamId> {
        self.send_all(cx, pings.datagrams);
        pings.stream.map(|ping| self.dial_ping(ping))
    }

    /// The part that waits for the ping with this number. It receives the ack, the nack or the refusal.
    fn owner_of(&self, seq: u32) -> Option<PingOwner> {
        let observation = |(member, sent)| PingOwner::Observation { member, sent };

        (self.prober.target_of(seq).map(PingOwner::Probe))
            .or_else(|| self.checks.contains(seq).then_some(PingOwner::Check))
            .or_else(|| self.inquiries.member_of(seq).map(PingOwner::Inquiry))
            .or_else(|| self.observations.ping_of(seq).map(observation))
            .or_else(|| self.pending.has_ping(seq).then_some(PingOwner::Command))
            .or_else(|| self.responder.has_relay(seq).then_some(PingOwner::Relay))
            .or_else(|| self.verdicts.member_of(seq).map(PingOwner::Verdict))
    }

    /// Handles a refused connection for a stream ping.
    fn handle_refused_ping(&mut self, cx: &mut Cx<'_>, seq: u32) {
        match self.owner_of(seq) {
            Some(PingOwner::Probe(target)) => {
                self.ping_indirectly(cx, RelayChoice::Observers);
                self.begin_check(cx, target);
            }
            Some(PingOwner::Inquiry(slot)) => self.inquiries.record_refusal(slot),
            Some(PingOwner::Check) => {
                if let Some(unreachable) = self.checks.record_refusal(&mut self.env, self.view.members(), seq)
                {
                    self.suspect_unreachable(cx, unreachable);
                }
            }
            _ => {}
        }
    }

    fn receive_ping(&mut self, cx: &mut Cx<'_>, from: &Address, ping: &Ping<'_>, probe_time: Instant) {
        if !admit_ping(&mut self.env, from, ping) {
            return;
        }

        self.env.follow_probe_time(probe_time);
        self.view.restrict_codecs(cx.trusted_source(&ping.source).node, from, ping.codecs);
        if let Some(sender) = self.responder.answer_ping(&mut self.env, cx, self.view.members(), from, ping) {
            self.handle_named_ping(cx, from, sender);
        }
    }

    fn handle_named_ping(&mut self, cx: &mut Cx<'_>, from: &Address, sender: Peer) {
        let accusation = self.recovery.handle_named_ping(&self.env, cx, &self.view, from, sender);
        self.send_all(cx, accusation);
    }

    fn receive_indirect_ping(&mut self, cx: &mut Cx<'_>, from: &Address, request: &IndirectPing<'_>) {
        let members = self.view.members();
        let Some(relayed) = self.responder.begin_relay(&mut self.env, cx, members, from, request) else {
            return;
        };

        self.send(cx, relayed.ping);
        let Some(slot) = relayed.unreachable_member else { return };
        self.begin_check(cx, slot);

        let requester = self.view.members().get(request.source.node);
        if requester.is_some_and(|requester| !cx.detects_unreachable(requester)) {
            self.inquire(cx, slot, Trigger::Peer);
        }
    }

    fn receive_ack(&mut self, cx: &mut Cx<'_>, from: &Address, ack: &Ack<'_>) {
        let Some(owner) = self.owner_of(ack.seq) else { return };
        match owner {
            PingOwner::Probe(target) => self.receive_probe_ack(cx, from, ack, target),
            PingOwner::Check => {
                self.record_answer(cx);
                self.end_check(ack.seq);
            }
            PingOwner::Inquiry(slot) => self.inquiries.end(&mut self.env, slot),
            PingOwner::Observation { member, sent } => {
                self.record_contact(cx, member, Some(self.env.now().since(sent)));
            }
            PingOwner::Verdict(slot) => self.verdicts.record_ack(&mut self.env, slot),
            PingOwner::Command => self.pending.end_ping(&mut self.env, ack.seq),
            PingOwner::Relay => {
                let relayed = self.responder.end_relay(&mut self.env, self.view.members(), ack.seq);
                self.send_all(cx, relayed);
            }
        }
    }

    fn receive_probe_ack(&mut self, cx: &mut Cx<'_>, from: &Address, ack: &Ack<'_>, target: Slot) {
        if !cx.may_claim_for(self.view.members()[target].name.as_bytes()) {
            self.prober.record_relayed_ack(from);
            return self.record_answer(cx);
        }

        self.view.learn_codecs(target, from, ack.codecs);
        let end = self.prober.end_with_ack(&mut self.env, cx, self.view.members(), ack);
        if let Some(seq) = self.checks.seq_of(&self.view.members()[target]) {
            self.end_check(seq);
        }
        self.record_contact(cx, target, end.round_trip);
        self.verdicts.record_ack(&mut self.env, target);
        self.record_answer(cx);
        self.finish_probe(cx, end);
    }

    fn receive_nack(&mut self, cx: &mut Cx<'_>, from: &Address, nack: Nack) {
        match self.owner_of(nack.seq) {
            Some(PingOwner::Probe(_)) => {
                self.prober.record_nack(from);
                self.record_answer(cx);
            }
            Some(PingOwner::Inquiry(slot)) => {
                if let Some(confirmed) = self.inquiries.record_nack(&mut self.env, &self.verdicts, slot, from)
                {
                    self.declare_unreachable(cx, confirmed);
                }
            }
            _ => {}
        }
    }

    fn record_answer(&mut self, cx: &mut Cx<'_>) {
        let accusations = self.recovery.record_answer(&self.env, &self.view);
        self.send_all(cx, accusations);
    }
}

// Unreachable members.
impl Gossip {
    fn detects_unreachable(&self, cx: &Cx<'_>) -> bool {
        cx.detects_unreachable(self.view.local())
    }

    fn inquire_into_probe_target(&mut self, cx: &mut Cx<'_>) {
        if let Some(target) = self.prober.take_inquiry() {
            self.inquire(cx, target, Trigger::Probe);
        }
    }

    fn inquire(&mut self, cx: &mut Cx<'_>, slot: Slot, trigger: Trigger) {
        if !self.detects_unreachable(cx) || self.verdicts.contains(slot) {
            return;
        }

        let subject = Subject { slot, trigger, ack_wait: self.round_trips.ack_wait(self.env.config(), slot) };
        let pings = self.inquiries.begin(&mut self.env, cx, &self.view, subject);
        self.send_pings(cx, pings);
    }

    fn advance_inquiry(&mut self, cx: &mut Cx<'_>, slot: Slot) {
        match self.inquiries.time_out(&mut self.env, self.view.members(), &self.verdicts, slot) {
            Some(Progress::Pings(pings)) => {
                self.send_pings(cx, pings);
            }
            Some(Progress::Confirmed(confirmed)) => self.declare_unreachable(cx, confirmed),
            None => {}
        }
    }

    /// Observes a member for the inquiry of a peer. Returns false if this node is not one of its observers.
    fn observe(&mut self, cx: &mut Cx<'_>, request: &IndirectPing<'_>) -> bool {
        let Some(request) = observation::Request::new(self.env.config(), cx, &self.view, request) else {
            return false;
        };

        let round_trip = self.round_trips.get(request.target);
        let pings = self.observations.request(&mut self.env, self.view.members(), request, round_trip);
        self.send_pings(cx, pings);
        true
    }

    /// Records that a member has sent an ack, or that its host has accepted a connection.
    fn record_contact(&mut self, cx: &mut Cx<'_>, slot: Slot, round_trip: Option<Duration>) {
        if let Some(time) = round_trip {
            self.round_trips.record(self.env.config(), slot, time);
        }

        self.inquiries.end(&mut self.env, slot);
        let acks = self.observations.end_with_answer(&mut self.env, slot);
        self.send_all(cx, acks);
    }

    fn declare_unreachable(&mut self, cx: &mut Cx<'_>, confirmed: Confirmed) {
        let member = self.view.members()[confirmed.slot].clone();
        let me = self.view.local().name.clone();
        let accusation =
            Accusation { incarnation: member.incarnation, node: member.name.as_bytes(), from: me.as_bytes() };
        self.apply_verdict(cx, Verdict::new(&accusation, confirmed.evidence));
    }

    fn receive_report(&mut self, cx: &mut Cx<'_>, from: &Address, verdict: Verdict<'_>) {
        if verdict.node == self.env.config().name.as_bytes() {
            self.receive_suspect(cx, from, &verdict.accusation());
        } else if self.detects_unreachable(cx) {
            self.apply_verdict(cx, verdict);
        }
    }

    fn apply_verdict(&mut self, cx: &mut Cx<'_>, verdict: Verdict<'_>) {
        let Some(slot) = self.verdicts.apply(&mut self.env, cx, &self.view, &verdict) else { return };
        self.inquiries.end(&mut self.env, slot);

        let subject = self.view.members()[slot].name.clone();
        self.reports.push(&mut self.env, &self.link, Some(subject), &encode_report(verdict));

        for other in self.inquiries.begin_sweep(&self.env, &self.view, &self.verdicts) {
            self.inquire(cx, other, Trigger::Sweep);
        }
    }

    /// Ends all work on the reachability of a member that has a new incarnation, or is gone.
    fn end_verdict(&mut self, cx: &mut Cx<'_>, slot: Slot) {
        self.inquiries.end(&mut self.env, slot);
        self.observations.cancel(&mut self.env, slot);
        self.verdicts.end(&mut self.env, cx, &self.view, slot);
        self.reports.withdraw(&self.view.members()[slot].name);
    }

    fn send_reports(&mut self, cx: &Cx<'_>) {
        let is_reader =
            |slot, member: &Member| cx.detects_unreachable(member) && !self.verdicts.contains(slot);
        let datagrams = self.reports.run_round(&mut self.env, &self.view, &self.link, is_reader);
        self.send_selective(&datagrams);
    }
}

// Streams.
impl Gossip {
    fn handle_stream_event(&mut self, cx: &mut Cx<'_>, id: StreamId, event: StreamEvent<'_>) {
        cx.certificate = self.streams.certificate(id);
        let mut refused_ping = None;

        let ended = match event {
            StreamEvent::Accepted { from } => {
                self.streams.accept(&mut self.env, id, from);
                return self.enforce_stream_limit(StreamLimit::Streams);
            }
            StreamEvent::Certificate(certificate) => return self.streams.set_certificate(id, certificate),
            StreamEvent::Connected => self.send_request(cx, id),
            StreamEvent::Data(bytes) => self.receive_stream_data(cx, id, bytes),
            StreamEvent::Written => self.streams.handle_written(&mut self.env, id),
            StreamEvent::Ended => self.streams.handle_end(&mut self.env, id),
            StreamEvent::Failed(error) => self.streams.fail(&mut self.env, id, ExchangeError::Io(error)),
            StreamEvent::Refused(error) => {
                refused_ping = self.streams.dialled_ping(id);
                self.streams.fail(&mut self.env, id, ExchangeError::ConnectionRefused(error))
            }
        };

        if let Some(ended) = ended {
            self.finish_request(cx, ended);
        }
        if let Some(seq) = refused_ping {
            self.handle_refused_ping(cx, seq);
        }
    }

    fn enforce_stream_limit(&mut self, limit: StreamLimit) {
        if self.streams.may_exceed(self.env.config(), limit) {
            self.view.index_hosts();
            self.streams.enforce(&mut self.env, self.view.members(), limit);
        }
    }

    /// Writes the request of a stream that has connected.
    fn send_request(&mut self, cx: &mut Cx<'_>, id: StreamId) -> Option<Ended> {
        let Connected { purpose, peer, mut message, began } =
            self.streams.mark_connected(&mut self.env, id)?;
        let member = self.view.members().find_peer(&peer);

        if let Some(slot) = member {
            self.checks.record_open_port(slot);
            self.prober.record_connection(slot);
            // The streams of a join share their start. A longer time shows that TCP has repeated a packet.
            let time = self.env.now().since(began);
            let is_round_trip = !purpose.is_push_pull() && time <= self.env.config().probe_timeout;
            let round_trip = if is_round_trip { Some(time) } else { None };
            self.record_contact(cx, slot, round_trip);
        }
        if let Purpose::Ping(seq) = purpose {
            self.checks.end_with_connection(&mut self.env, seq);
        }

        let members = self.view.members();
        if purpose.is_push_pull() {
            let header = StateHeader { join: purpose != Purpose::Sync, codecs: self.env.config().codecs() };
            message = push_pull::encode_state(&mut self.env, cx, members, header);
        }
        if message.len() > STREAM_MESSAGE_MAX {
            return self.streams.abort_with(&mut self.env, id, ExchangeError::StateTooLarge);
        }

        // Only a periodic push/pull uses the codecs that the member reported. The peer of a join may be
        // another node than before, and a request without a reply would fail unnoticed.
        let codecs = match member {
            Some(slot) if purpose == Purpose::Sync => members[slot].codecs,
            _ => Codecs::NONE,
        };
        let sealed = match purpose {
            Purpose::Bulk(_) => self.link.seal_uncompressed(&mut self.env, &message),
            _ => self.link.seal_for_stream(&mut self.env, &message, Direction::Request, codecs),
        };
        self.streams.write_request(&mut self.env, id, sealed);
        None
    }

    fn receive_stream_data(&mut self, cx: &mut Cx<'_>, id: StreamId, bytes: &[u8]) -> Option<Ended> {
        if !self.streams.is_reading(id) {
            return None;
        }

        // The limit may close this stream, too.
        self.enforce_stream_limit(StreamLimit::Bytes { receiver: id, more: bytes.len() });
        let mut reader = self.streams.take_reader(id)?;

        let result = self.link.read_stream(&mut self.env, &mut reader, bytes);
        match (result, self.streams.client(id)) {
            (Ok(None), _) => self.streams.restore_reader(id, reader),
            (Ok(Some(request)), Some(from)) => self.serve(cx, id, &from, request),
            (Ok(Some(reply)), None) => return self.receive_reply(cx, id, reply),
            (Err(error), Some(from)) if error.reply => {
                report_bad_request(&mut self.env, &from, error.reason);
                self.send_reply(id, &encode_error(error.reason), Codecs::NONE);
            }
            (Err(error), _) => return self.streams.abort_with(&mut self.env, id, error.reason.into()),
        }
        None
    }

    /// Handles the request of a peer, and writes the reply if there is one.
    fn serve(&mut self, cx: &mut Cx<'_>, id: StreamId, from: &Address, request: StreamMessage<'_>) {
        match request {
            StreamMessage::PushPull(state) => return self.serve_push_pull(cx, id, from, &state),
            StreamMessage::Ping(ping) => {
                if admit_ping(&mut self.env, from, &ping) {
                    return self.serve_ping(cx, id, from, &ping);
                }
            }
            StreamMessage::User([]) => {}
            StreamMessage::User(bytes) => cx.notify_message(from, bytes),
            StreamMessage::Ack(_) | StreamMessage::Err(_) => {
                self.env.stats.bad_streams += 1;
                report_bad_request(&mut self.env, from, "expected a request, got a reply");
            }
        }
        self.streams.close(&mut self.env, id);
    }

    fn serve_ping(&mut self, cx: &mut Cx<'_>, id: StreamId, from: &Address, ping: &Ping<'_>) {
        // A peer that only verifies the name exchanges states next.
        if ping.seq != IDENTIFY_SEQ
            && let Some(sender) = stream_ping_sender(cx, ping)
        {
            self.handle_named_ping(cx, from, sender);
        }

        let ack = encode(Kind::Ack, &Ack { seq: ping.seq, ..Ack::default() });
        self.send_reply(id, &ack, Codecs::NONE);
    }

    fn serve_push_pull(&mut self, cx: &mut Cx<'_>, id: StreamId, from: &Address, state: &PushPull<'_>) {
        self.enforce_stream_limit(StreamLimit::Replies);
        cx.connected_host = Some(from.clone());

        // Build the reply before the merge, so that it does not repeat the peer's own state.
        let header =
            StateHeader { join: state.join, codecs: codecs_for_reply(self.env.config(), state.codecs) };
        let local_state = push_pull::encode_state(&mut self.env, cx, self.view.members(), header);

        if let Err(error) = self.merge(cx, state, Initiator::Peer)
            && let Some(reason) = push_pull::report_rejected_request(&mut self.env, cx, from, &error)
        {
            return self.send_reply(id, &reason, Codecs::NONE);
        }
        self.send_reply(id, &local_state, state.codecs);
    }

    /// Writes a reply, compressed with one of the peer's `codecs`. A reply that is too long is not sent.
    fn send_reply(&mut self, id: StreamId, reply: &[u8], codecs: Codecs) {
        if reply.len() > STREAM_MESSAGE_MAX {
            self.streams.close(&mut self.env, id);
            return;
        }
        let sealed = self.link.seal_for_stream(&mut self.env, reply, Direction::Reply, codecs);
        self.streams.write_reply(&mut self.env, id, sealed);
    }

    /// Handles the reply to a request of this node. Returns `None` if another stream continues the exchange.
    fn receive_reply(&mut self, cx: &mut Cx<'_>, id: StreamId, reply: StreamMessage<'_>) -> Option<Ended> {
        let request = self.streams.close(&mut self.env, id)?;
        match request.interpret(reply) {
            Reply::Identified(join) => {
                self.streams.dial_push_pull(&mut self.env, request.peer, Purpose::Join(join), request.began);
                None
            }
            Reply::State(state) => self.receive_state(cx, request, &state),
            Reply::Final(result) => Some(request.end(&mut self.env, result)),
        }
    }

    fn receive_state(&mut self, cx: &mut Cx<'_>, request: Request, state: &PushPull<'_>) -> Option<Ended> {
        // The peer listens on a dialled address. The address of an accepted stream has a temporary port.
        cx.origin = Origin::at(&request.peer.addr);
        cx.connected_host = Some(request.peer.addr.clone());
        let merged = self.merge(cx, state, Initiator::Local);
        if merged.is_ok() {
            let accusation = self.recovery.handle_reply(&self.env, self.view.members(), &request.peer);
            self.send_all(cx, accusation);
        }

        if request.purpose == Purpose::Sync {
            self.view.set_codecs(&request.peer, state.codecs);
        }
        if let Purpose::Join(join) = request.purpose
            && merged == Ok(Merged::AwaitingRefutation)
            && self.joins.schedule_repetition(&mut self.env, join, &request)
        {
            return None;
        }
        Some(request.end(&mut self.env, merged.map(|_| ())))
    }

    /// Merges the state of a peer. An error changes nothing.
    fn merge(
        &mut self,
        cx: &mut Cx<'_>,
        state: &PushPull<'_>,
        initiator: Initiator,
    ) -> Result<Merged, ExchangeError> {
        push_pull::check_state(&self.env, cx, self.view.members(), state)?;

        let me = self.env.config().name.clone();
        let known_before = self.view.members().known();
        let own = self.view.local().incarnation;
        let mut merged = Merged::Completely;
        for node in state.nodes() {
            let Some(claim) = record_claim(self.env.config(), &node) else { continue };
            let accusation_by = |from| Accusation { incarnation: claim.incarnation, node: claim.name, from };
            match claim.state {
                State::Alive => {
                    if self.apply_alive(cx, &claim) == Merged::AwaitingRefutation {
                        merged = Merged::AwaitingRefutation;
                    }
                }
                // Dead members become suspect first, so that they can refute.
                State::Suspect | State::Dead => self.apply_suspect(cx, &accusation_by(me.as_bytes())),
                State::Left => self.apply_dead(cx, &accusation_by(claim.name), Evidence::Unknown),
            }
        }

        self.announce_return(cx, own);
        if push_pull::has_joined_larger_cluster(known_before, self.view.members()) {
            // The members of the joined cluster list each other already, so broadcasts about them are not
            // urgent.
            self.disseminator.end_urgent_phase(&self.env, &self.view);
        }
        push_pull::finish_merge(&mut self.env, cx, state, initiator);
        Ok(merged)
    }

    /// Passes the result of a request to the part or the command that started it.
    fn finish_request(&mut self, cx: &mut Cx<'_>, ended: Ended) {
        if ended.is_answer_of_remote_host(self.env.config()) {
            self.recovery.record_host_answer(self.env.now());
        }

        let Ended { request, result } = ended;
        match (request.purpose, result) {
            (Purpose::Ping(_), result) => self.prober.record_stream_result(request.stream, &result),
            (Purpose::Verify, result) => {
                if let Some(verified) = self.view.end_verification(&mut self.env, cx, &request.peer, &result)
                {
                    cx.origin = verified.origin;
                    self.apply_alive(cx, &Claim::alive(&verified.identity, verified.incarnation));
                }
                self.dial_unverified();
            }
            (Purpose::User(id) | Purpose::Bulk(id), Ok(())) => self.env.finish_command(id, Outcome::Ok),
            (Purpose::User(id) | Purpose::Bulk(id), Err(error)) => {
                self.env.finish_command(id, Outcome::Failed(Failure::Stream(error)));
            }
            (Purpose::Sync, Ok(())) => {}
            (Purpose::Sync, Err(error)) => {
                // The member may have failed to read the state. Do not use its codecs until it reports them
                // again.
                self.view.set_codecs(&request.peer, Codecs::NONE);
                push_pull::report_failed_sync(&mut self.env, &request.peer.addr, &error);
            }
            (Purpose::Identify(id) | Purpose::Join(id), result) => {
                self.joins.record_result(id, request, result);
                self.advance_join(id);
            }
        }
    }

    fn advance_join(&mut self, id: CommandId) {
        for peer in self.joins.advance(&mut self.env, id) {
            self.streams.dial_for_join(&mut self.env, id, peer);
        }
    }

    fn repeat_join(&mut self, id: CommandId) {
        if let Some(first) = self.joins.repetition(id) {
            self.streams.dial_push_pull(&mut self.env, first.peer.clone(), Purpose::Join(id), first.began);
        }
    }

    fn begin_periodic_push_pull(&mut self) {
        if let Some(peer) = self.push_pulls.choose_peer(&mut self.env, &self.view) {
            let now = self.env.now();
            self.streams.dial_push_pull(&mut self.env, peer, Purpose::Sync, now);
        }
        self.push_pulls.schedule_next(&mut self.env, self.view.members());
    }
}
