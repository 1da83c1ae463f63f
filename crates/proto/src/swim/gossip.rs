//! The gossip state machine: its parts, its two calls and its timers. The other modules of `swim` add its methods.

use crate::prelude::*;
use crate::swim::{
    AckBatch, Address, Check, Claim, Command, CommandId, Config, ConfigError, Delegate, Departed, Event,
    Exchange, Failure, FairScheduler, INCARNATION_RAISES, Identity, Input, Instant, JoinTask, KeyChange,
    Keyring, KeyringError, META_MAX, Member, Members, Name, Notice, Notification, Origin, Outcome, Output,
    PART_OVERHEAD, Pacer, Parts, PeerCertificate, Phase, Probe, Quota, REFUTATION_REQUESTS, Reason, Recovery,
    Relay, Rng, Severity, Slot, Stats, StreamId, TimeMap, Timer, Topic, TopicLimiter, TransmitQueue,
    UNPROVEN_BYTES, Unverified, gets_gossip, retransmit_limit,
};
use crate::wire::Compressor;
use crate::wire::packet::Unpacker;

/// The gossip layer of one node. See [`crate::swim::machine`] for how to run it.
#[derive(derive_more::Debug)]
#[debug("Gossip({:?}, {} members)", config.name, members.known())]
pub struct Gossip {
    pub(crate) config: Config,
    pub(crate) rng: Rng,
    pub(crate) keyring: Keyring,
    pub(crate) members: Members,
    pub(crate) departed: Departed,
    pub(crate) me: Slot,
    /// Claims that may raise an incarnation above [`INCARNATION_TRUSTED`](crate::swim::limits::INCARNATION_TRUSTED).
    /// The second quota is for claims about this node, so that claims about others cannot prevent a refutation.
    pub(crate) incarnation_raises: [Quota; 2],
    pub(crate) seq: u32,
    pub(crate) left: bool,
    /// The local health multiplier of Lifeguard: 0 is healthy. Each point extends a probe by one interval.
    pub(crate) health: u32,
    pub(crate) queue: TransmitQueue,
    /// Divides datagrams between membership changes and messages of the layer above.
    pub(crate) fair_share: FairScheduler<2>,
    pub(crate) timers: TimeMap<Timer>,
    pub(crate) schedule: Schedule,
    pub(crate) probe: Option<Probe>,
    /// Pings on behalf of other nodes, by sequence number.
    pub(crate) relays: BTreeMap<u32, Relay>,
    /// Checks of members that this node observes, by sequence number.
    pub(crate) checks: BTreeMap<u32, Check>,
    /// Pings requested by commands, with the time they were sent, by sequence number.
    pub(crate) pings: BTreeMap<u32, (CommandId, Instant)>,
    pub(crate) streams: BTreeMap<StreamId, Exchange>,
    pub(crate) next_stream: u64,
    pub(crate) joins: BTreeMap<CommandId, JoinTask>,
    pub(crate) unverified: Unverified,
    pub(crate) recovery: Recovery,
    /// Commands that wait for their broadcast.
    broadcasting: BTreeSet<CommandId>,
    pub(crate) outputs: VecDeque<Output<Event>>,
    pub(crate) stats: Stats,
    pub(crate) limiter: TopicLimiter,
    pub(crate) nonce: NonceSource,
    pub(crate) compressor: Compressor,
    /// Limits the bytes sent to addresses without a known member, beyond the bytes received from them.
    pub(crate) unproven: Quota,
    pub(crate) refutation_requests: Quota,
    pub(crate) acks: AckBatch,
    pub(crate) unpacker: Unpacker,
    // Buffers that are kept to reuse their memory.
    pub(crate) parts: Parts,
    pub(crate) packed: Vec<u8>,
    pub(crate) buffers: Vec<Vec<u8>>,
}

/// The context of one call of the machine.
pub(crate) struct Cx<'a> {
    pub(crate) now: Instant,
    pub(crate) delegate: &'a mut dyn Delegate,
    /// The peer that sent the current message.
    pub(crate) origin: Origin,
    /// The events of a [`crate::swim::Membership`].
    events: Option<&'a mut Events>,
    /// The peer address of the current stream.
    pub(crate) connected_host: Option<Address>,
    /// The certificate of the peer that sent the current message, from transports with certificates.
    pub(crate) certificate: Option<Arc<dyn PeerCertificate>>,
    /// Set if a claim was not accepted because its node must first refute its death or leave.
    pub(crate) awaits_refutation: bool,
}

impl<'a> Cx<'a> {
    pub(crate) fn new(now: Instant, delegate: &'a mut dyn Delegate, events: Option<&'a mut Events>) -> Self {
        let (origin, connected_host, certificate) = (Origin::UNKNOWN, None, None);
        Self { now, delegate, origin, events, connected_host, certificate, awaits_refutation: false }
    }

    pub(crate) fn notify(&mut self, notification: Notification<'_>) {
        if let Some(events) = &mut self.events {
            events.extend(notification.to_event());
        }
        self.delegate.notify(self.now, notification);
    }

    pub(crate) fn notify_message(&mut self, from: &Address, bytes: &[u8]) {
        let certificate = self.certificate.clone();
        self.notify(Notification::Message { from, certificate: certificate.as_deref(), bytes });
    }
}

type Events = VecDeque<Event>;
type CommandHandler<C> = fn(&mut Gossip, &mut Cx<'_>, C);

/// The state of the recurring tasks.
#[derive(Debug, Default)]
pub(crate) struct Schedule {
    /// Number of known members at the last push/pull that this node began.
    pub(crate) members_at_push_pull: usize,
    /// Random offset of all ticks, so that nodes started together do not act at the same time.
    phase: Instant,
    pub(crate) pacer: Pacer,
    /// Whether the last urgent gossip round went to the previous neighbour in the ring, or to the next one.
    pub(crate) sent_backwards: bool,
    /// Position of the next gossip recipient ([`Members::walk`]).
    pub(crate) recipient: usize,
    /// Number of probes since members that are long gone were last removed.
    pub(crate) probes: usize,
    /// Whether a probe tick came while a probe was running.
    pub(crate) probe_overdue: bool,
}

/// Generates cipher nonces from eight random bytes and a counter. The bytes change with [`Gossip::add_entropy`] and
/// when the counter overflows. Fully random nonces would repeat sooner, because all nodes share one key.
#[derive(Debug)]
pub(crate) struct NonceSource {
    prefix: u64,
    count: u32,
}

impl NonceSource {
    pub(crate) fn next(&mut self, rng: &mut Rng) -> [u8; 12] {
        let mut nonce = [0; 12];
        nonce[..8].copy_from_slice(&self.prefix.to_be_bytes());
        nonce[8..].copy_from_slice(&self.count.to_be_bytes());
        self.count = self.count.wrapping_add(1);
        if self.count == 0 {
            self.prefix = rng.next_u64();
        }
        nonce
    }
}

impl Gossip {
    /// Creates a node that knows only itself, and reports it to the delegate as joined. `seed` must be fresh
    /// randomness from the operating system. To repeat a run, pass the seed of that run. Fails if a setting is invalid.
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
        let mut members = Members::new(rng.next_u64());
        let (name, addr) = (config.name.clone(), config.advertise.clone());
        let me = Identity { name, addr, meta: Arc::default(), versions: config.versions() };
        // Insert the local record first: it must exist even if the delegate rejects this node.
        let me = members.insert(Member::new(config.share(me)));
        // Random, so that attackers cannot guess the numbers and forge acks.
        let seq = rng.next_u32();
        let phase = cx.now + rng.duration(config.probe_interval.max(config.gossip_interval));
        let mut machine = Self {
            keyring: Keyring::new(config.keys.iter().cloned()),
            me,
            incarnation_raises: [INCARNATION_RAISES; 2].map(Quota::new),
            seq,
            left: false,
            health: 0,
            queue: TransmitQueue::default(),
            fair_share: FairScheduler::default(),
            timers: TimeMap::default(),
            schedule: Schedule { phase, recipient: rng.next_u32() as usize, ..Schedule::default() },
            probe: None,
            relays: BTreeMap::new(),
            checks: BTreeMap::new(),
            pings: BTreeMap::new(),
            streams: BTreeMap::new(),
            next_stream: 2,
            joins: BTreeMap::new(),
            unverified: Unverified::default(),
            recovery: Recovery::default(),
            broadcasting: BTreeSet::new(),
            outputs: VecDeque::new(),
            stats: Stats::default(),
            limiter: TopicLimiter::default(),
            nonce: NonceSource { prefix: rng.next_u64(), count: 0 },
            compressor: Compressor::default(),
            departed: Departed::default(),
            unproven: Quota::new(UNPROVEN_BYTES),
            refutation_requests: Quota::new(REFUTATION_REQUESTS),
            acks: AckBatch::default(),
            unpacker: Unpacker::default(),
            parts: Parts::default(),
            packed: Vec::new(),
            buffers: Vec::new(),
            members,
            rng,
            config,
        };
        machine.warn_of_exposure(cx.now);
        // If the node's own policy rejects it, it is not listed. A notice has reported this.
        let _ = machine.announce(cx, None);
        machine.after_input(cx);
        Ok(machine)
    }

    /// Processes one input.
    pub fn handle(&mut self, now: Instant, input: Input<'_, Command>, delegate: &mut dyn Delegate) {
        self.run(&mut Cx::new(now, delegate, None), input, Self::command);
    }

    /// Processes one input. `handler` runs a command, whose type may belong to the layer above.
    pub(crate) fn run<C>(&mut self, cx: &mut Cx<'_>, input: Input<'_, C>, handler: CommandHandler<C>) {
        match input {
            Input::Timeout => {
                while let Some((due, timer, ())) = self.timers.pop_if(|due| due <= cx.now) {
                    self.handle_timer(cx, due, timer);
                }
            }
            Input::Datagram { from, bytes } => self.datagram(cx, &from, bytes),
            Input::CertifiedDatagram { from, certificate, bytes } => {
                cx.certificate = Some(certificate);
                self.datagram(cx, &from, bytes);
            }
            Input::Stream { id, event } => self.stream_event(cx, id, event),
            Input::Command(command) => handler(self, cx, command),
        }
        self.after_input(cx);
    }

    /// See [`crate::swim::Machine::poll`].
    pub fn poll(&mut self) -> Output<Event> {
        self.outputs.pop_front().unwrap_or_else(|| match self.timers.first() {
            Some((due, timer)) => Output::Timeout(Some(due), timer.reason()),
            None => Output::Timeout(None, Reason::Idle),
        })
    }

    /// Schedules broadcasts that the delegate queued outside of [`Gossip::handle`].
    pub fn wake(&mut self, now: Instant, delegate: &mut dyn Delegate) {
        self.after_input(&mut Cx::new(now, delegate, None));
    }

    /// Adds members that the owner knows from elsewhere, without gossip and without notifying the delegate.
    /// Members that this node knows already stay unchanged. Call [`Gossip::wake`] afterwards.
    pub fn add_members(&mut self, members: &[Member]) {
        self.members.extend(members, self.config.limits.max_members);
        self.schedule.members_at_push_pull = self.members.known();
    }

    /// See [`crate::swim::Machine::add_entropy`].
    pub fn add_entropy(&mut self, random: [u8; 8]) {
        self.nonce.prefix = u64::from_be_bytes(random);
    }

    /// Takes back the buffer of a sent datagram, to reuse its memory.
    pub fn recycle(&mut self, mut buffer: Vec<u8>) {
        // One gossip round needs no more buffers than this.
        if self.buffers.len() < 8 && buffer.capacity() <= 4096 {
            buffer.clear();
            self.buffers.push(buffer);
        }
    }

    /// All known nodes, including those that are gone.
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// The record of the local node.
    pub fn local(&self) -> &Member {
        &self.members[self.me]
    }

    /// The current settings.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// The current keys.
    pub fn keyring(&self) -> &Keyring {
        &self.keyring
    }

    /// The health score of the local node (Lifeguard): 0 is healthy.
    pub fn health(&self) -> u32 {
        self.health
    }

    /// The statistics counters.
    pub fn stats(&self) -> &Stats {
        &self.stats
    }

    /// Number of membership messages in the broadcast queue.
    pub fn queued(&self) -> usize {
        self.queue.len()
    }

    pub(crate) fn my_name(&self) -> Name {
        self.config.name.clone()
    }

    /// Broadcasts the local node as alive with a new incarnation: at the start, and after a change of its
    /// meta data. Returns the reason as an error if the node's own policy rejects the claim.
    fn announce(&mut self, cx: &mut Cx<'_>, waiter: Option<CommandId>) -> Result<(), String> {
        let identity = Identity { meta: self.config.meta[..].into(), ..Identity::clone(self.local()) };
        let claim = Claim::alive(&identity, self.local().incarnation.saturating_add(1));
        let result = match cx.delegate.accept_alive(&claim) {
            Ok(()) if self.config.allows(&identity.addr.host) => Ok(()),
            Ok(()) => Err("its address is not in an allowed network".into()),
            Err(refusal) => Err(refusal.0),
        };
        match &result {
            Ok(()) => self.set_alive(cx, self.me, &claim, waiter),
            Err(reason) => self.refuse(cx, &claim, reason),
        }
        result
    }

    pub(crate) fn command(&mut self, cx: &mut Cx<'_>, command: Command) {
        match command {
            Command::Join { id, peers } => self.join(cx, id, peers),
            Command::Leave { id, .. } if self.left => self.done(id, Outcome::Ok),
            Command::Leave { id, timeout } => {
                self.left = true;
                let (name, incarnation) = (self.my_name(), self.members[self.me].incarnation);
                let wait = self.has_peers() && !self.members[self.me].state.is_gone();
                self.dead(cx, incarnation, name.as_bytes(), name.as_bytes(), wait.then_some(id));
                self.await_broadcast(cx, id, wait, timeout);
            }
            Command::UpdateMeta { id, meta, .. } if meta.len() > META_MAX => {
                self.done(id, Outcome::Failed(Failure::MetaTooLong(meta.len())));
            }
            Command::UpdateMeta { id, .. } if self.left => self.done(id, Outcome::Failed(Failure::Left)),
            Command::UpdateMeta { id, meta, timeout } => {
                let old = mem::replace(&mut self.config.meta, meta);
                let wait = self.has_peers();
                if let Err(reason) = self.announce(cx, wait.then_some(id)) {
                    self.config.meta = old;
                    return self.done(id, Outcome::Failed(Failure::Refused(reason)));
                }
                self.await_broadcast(cx, id, wait, timeout);
            }
            Command::Ping { id, ref peer } | Command::SendReliable { id, to: ref peer, .. }
                if self.config.require_node_names && peer.name().is_empty() =>
            {
                self.done(id, Outcome::Failed(Failure::NameRequired));
            }
            Command::Ping { id, peer } => self.ping_on_request(cx, id, peer, true),
            Command::Send { to, bytes } => self.send_user(&to, &bytes),
            Command::Wake => {}
            Command::SendReliable { id, to, bytes } => self.send_user_reliably(cx, id, to, &bytes),
            Command::Keyring { id, change } => {
                let result = self.change_keyring(change);
                self.done(id, result.map_or_else(|e| Outcome::Failed(e.into()), |()| Outcome::Ok));
            }
        }
    }

    pub(crate) fn change_keyring(&mut self, change: KeyChange) -> Result<(), KeyringError> {
        match change {
            KeyChange::Install(key) => self.keyring.install(key),
            KeyChange::Use(key) => return self.keyring.make_primary(&key),
            KeyChange::Remove(key) => return self.keyring.remove(&key),
        }
        // The first key adds overhead to datagrams. Messages that no longer fit would never be sent.
        self.stats.oversized += self.queue.drop_longer(self.broadcast_max()) as u64;
        Ok(())
    }

    pub(crate) fn has_peers(&self) -> bool {
        self.members.present() > usize::from(!self.local().state.is_gone())
    }

    fn await_broadcast(&mut self, cx: &Cx<'_>, id: CommandId, wait: bool, timeout: Duration) {
        if !wait {
            return self.done(id, Outcome::Ok);
        }
        if !timeout.is_zero() {
            self.timers.set(Timer::Command(id), cx.now + timeout);
        }
        self.broadcasting.insert(id);
    }

    fn end_broadcast(&mut self, id: CommandId, outcome: Outcome) {
        if self.broadcasting.remove(&id) {
            self.timers.cancel(Timer::Command(id));
            self.done(id, outcome);
        }
    }

    pub(crate) fn done(&mut self, id: CommandId, outcome: Outcome) {
        self.outputs.push_back(Output::Event(Event::Done { id, outcome }));
    }

    fn handle_timer(&mut self, cx: &mut Cx<'_>, due: Instant, timer: Timer) {
        match timer {
            Timer::ProbeTick => self.probe_tick(cx),
            Timer::ProbeUnanswered => self.probe_unanswered(cx),
            Timer::ProbeTimeout => self.ping_indirectly(cx, false),
            Timer::ProbeDeadline => self.probe_ended(cx),
            Timer::Relay(seq) => self.relay_timed_out(cx, seq),
            Timer::Check(seq) => self.check_timed_out(cx, seq),
            Timer::Ping(seq) => {
                let Some((id, _)) = self.pings.remove(&seq) else { return };
                self.done(id, Outcome::Failed(Failure::NoResponse));
            }
            Timer::Suspicion(slot) => self.suspicion_ended(cx, due, slot),
            Timer::GossipTick => self.gossip_round(cx, Phase::Repair),
            Timer::UrgentGossip => self.gossip_round(cx, Phase::Urgent),
            Timer::PushPull => self.periodic_push_pull(cx),
            Timer::Verification => self.call_unverified(cx.now),
            Timer::Claimants => self.invite_claimants(cx.now),
            Timer::Stream(id) => self.stream_timed_out(cx, id),
            Timer::JoinAgain(id) => self.join_again(cx, id),
            Timer::Command(id) => self.end_broadcast(id, Outcome::Failed(Failure::Timeout)),
        }
    }

    /// Runs after every call. Completes commands whose broadcast is finished, and sets or cancels the recurring timers.
    fn after_input(&mut self, cx: &mut Cx<'_>) {
        for id in self.queue.finished().collect::<Vec<_>>() {
            self.end_broadcast(id, Outcome::Ok);
        }
        let (now, has_others) = (cx.now, self.members.known() > 1);
        let interval = self.config.probe_interval;
        self.set_tick(now, Timer::ProbeTick, interval, has_others && !interval.is_zero());
        let has_broadcasts = !self.queue.is_empty() || cx.delegate.has_broadcasts();
        let gossips = has_broadcasts && self.can_gossip(now);
        self.set_tick(now, Timer::GossipTick, self.config.gossip_interval, gossips);
        if gossips {
            self.schedule_urgent_gossip(cx);
            self.push_pull_after_growth(now);
        } else {
            self.timers.cancel(Timer::UrgentGossip);
        }
        if !has_others {
            self.timers.cancel(Timer::PushPull);
        } else if self.timers.get(&Timer::PushPull).is_none() && !self.config.push_pull_interval.is_zero() {
            let stagger = self.rng.duration(self.config.push_pull_interval);
            self.set_push_pull(now + stagger);
        }
    }

    /// Sets a recurring timer to the next multiple of `interval`, shifted by this node's phase, or cancels it.
    fn set_tick(&mut self, now: Instant, timer: Timer, interval: Duration, has_work: bool) {
        if !has_work {
            self.timers.cancel(timer);
        } else if self.timers.get(&timer).is_none() {
            let step = interval.as_nanos().max(1);
            let mut phase = u128::from(self.schedule.phase.as_nanos()) % step;
            if timer == Timer::ProbeTick {
                phase = (step * PROBE_WINDOW.start + phase * (PROBE_WINDOW.end - PROBE_WINDOW.start)) / 100;
            }
            let rest = (u128::from(now.as_nanos()) + step - phase) % step;
            let wait = Duration::from_nanos(u64::try_from(step - rest).unwrap_or(u64::MAX));
            self.timers.set(timer, now + wait);
        }
    }

    /// Schedules the next urgent round if a message has urgent transmissions left.
    fn schedule_urgent_gossip(&mut self, cx: &Cx<'_>) {
        let changes = self.queue.backlog(PART_OVERHEAD);
        let urgent = changes.and(cx.delegate.backlog(PART_OVERHEAD)).urgent;
        if urgent == 0 {
            return self.timers.cancel(Timer::UrgentGossip);
        }
        // Membership changes do not wait for credit (`pacing.rs`). If the queue never empties, some members
        // miss a join until the next push/pull.
        let needs_credit = changes.urgent == 0 && urgent < self.config.packet_size;
        let due = self.schedule.pacer.next_round(self.config.gossip_pause, needs_credit).max(cx.now);
        if self.timers.get(&Timer::UrgentGossip).is_none_or(|(set, ())| set > due) {
            self.timers.set(Timer::UrgentGossip, due);
        }
    }

    pub(crate) fn transmissions(&self) -> u32 {
        retransmit_limit(self.config.retransmit_mult, self.members.known())
    }

    /// Moves the next push/pull to one or two gossip intervals from now if the number of members has grown by
    /// more than [`GROWTH_MIN`] and an eighth. Gossip may have missed some of them: nodes that join at the same
    /// time do not know each other while their joins spread, and many joins delay each other.
    ///
    /// Waits until the urgent transmissions are done: they may still deliver the missing members.
    fn push_pull_after_growth(&mut self, now: Instant) {
        let (before, known) = (self.schedule.members_at_push_pull, self.members.known());
        let has_grown = known > before + GROWTH_MIN + before / 8;
        if !has_grown || self.config.push_pull_interval.is_zero() || self.queue.backlog(0).urgent > 0 {
            return;
        }
        self.schedule.members_at_push_pull = known;
        let interval = self.config.gossip_interval;
        self.timers.set(Timer::PushPull, now + interval + self.rng.duration(interval));
    }

    pub(crate) fn set_push_pull(&mut self, from: Instant) {
        let wait = self.config.push_pull_interval.saturating_mul(push_pull_scale(self.members.known()));
        self.timers.set(Timer::PushPull, from + wait);
    }

    fn can_gossip(&self, now: Instant) -> bool {
        let Config { name, gossip_interval, gossip_nodes, gossip_to_the_dead, .. } = &self.config;
        let is_recipient = |m: &Member| m.name != *name && gets_gossip(now, m, *gossip_to_the_dead);
        let is_enabled = !gossip_interval.is_zero() && *gossip_nodes > 0;
        is_enabled && (self.has_peers() || self.members.iter().any(is_recipient))
    }

    /// Emits a notice, unless the rate limit of its topic is exceeded.
    pub(crate) fn notice(&mut self, now: Instant, level: Severity, topic: Topic, text: fmt::Arguments<'_>) {
        let suppressed = self.limiter.admit(now, topic);
        self.stats.notices_suppressed += u64::from(suppressed.is_none());
        let notice = suppressed.map(|suppressed| Notice::new(level, topic, text, suppressed));
        self.outputs.extend(notice.map(|notice| Output::Event(Event::Notice(notice))));
    }

    /// Warns about a public address without encryption. Encryption is off by default, as in HashiCorp's Serf.
    fn warn_of_exposure(&mut self, now: Instant) {
        let addr = self.config.advertise.clone();
        if self.keyring.is_empty() && addr.host.ip().is_some_and(crate::swim::limits::is_public) {
            let text = format_args!(
                "advertising the public address {addr} without encryption: any host can read and change \
                     the membership; set an encryption key"
            );
            self.notice(now, Severity::Warn, Topic::Config, text);
        }
    }
}

/// The part of an interval in which all nodes probe, in percent. Another node probes a member in each interval, so the
/// member waits up to 1.2 intervals for its next probe. With phases from the whole interval, it could wait for two.
const PROBE_WINDOW: core::ops::Range<u128> = 50..70;

/// See [`Gossip::push_pull_after_growth`]. Gossip reaches all members of very small clusters directly.
const GROWTH_MIN: usize = 2;

/// The factor of the time between push/pulls for `n` nodes: 1 for up to 32, and 1 more for each doubling.
pub fn push_pull_scale(n: usize) -> u32 {
    1 + n.div_ceil(32).next_power_of_two().ilog2()
}
