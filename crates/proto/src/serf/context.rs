//! What every part of the layer needs: time, settings, randomness, counters and outputs.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;
use core::{fmt, mem};

use crate::serf::command::{Failure, Outcome};
use crate::serf::config::Config;
use crate::serf::event::Event;
use crate::serf::extension_header::Header;
use crate::serf::member::NodeState;
use crate::serf::output::broadcast::{QueueKind, Queues, depth_max};
use crate::serf::output::outbox::Outbox;
use crate::serf::output::streams::{StreamMessage, Streams};
use crate::serf::state::entry::position;
use crate::serf::stats::Stats;
use crate::serf::tags::Tags;
use crate::serf::trust::TrustError;
use crate::serf::trust::records::Need;
use crate::serf::verifier::{Refusal, Verifier};
use crate::swim::{
    Address, CommandId, Instant, LOG_BURST, LogLimiter, LoggedName, Name, Notice, Origin, Peer, Readers, Rng,
    Severity, Suppressed, Topic, TopicLimiter, Workload, usual_room,
};
use crate::wire::Malformed;

/// A message that is sent in a datagram of its own.
#[derive(Debug)]
pub(crate) struct Datagram {
    pub(crate) to: Peer,
    pub(crate) message: Vec<u8>,
}

/// A change of the replicated state, for gossip.
#[derive(Debug)]
pub(crate) struct StateGossip {
    pub(crate) readers: Readers,
    /// The message replaces a queued one with the same subject.
    pub(crate) subject: Option<Name>,
    pub(crate) message: Vec<u8>,
    pub(crate) origin: Origin,
}

/// The surroundings of a part. It holds no state of any part.
///
/// Parts read the time, the settings and the state of the node. Only the coordinators set them.
pub(crate) struct Context {
    /// Time of the current input.
    now: Instant,
    config: Config,
    state: NodeState,
    pub(crate) rng: Rng,
    pub(crate) stats: Stats,
    pub(crate) outbox: Outbox,
    pub(crate) queues: Queues,
    pub(crate) streams: Streams,
    /// The header of each message about shared values, with the cluster ID. Only the replica sets it.
    pub(crate) values_header: Header<'static>,
    /// The workload of the gossip layer. Only the node sets it.
    pub(crate) workload: Workload,
    /// `None` without a credential.
    pub(crate) verifier: Option<Box<Verifier>>,
    datagrams: Vec<Datagram>,
    state_gossip: Vec<StateGossip>,
    limiter: TopicLimiter,
    /// One for each kind of message, because every repair logs a refused state again, and would hide rarer refusals.
    refusal_limiters: BTreeMap<&'static str, LogLimiter>,
}

impl Context {
    pub(crate) fn new(config: Config, rng: Rng, now: Instant) -> Self {
        let outbox = Outbox::new(&config);
        let verifier = config.credential.clone().map(|credential| {
            let mut verifier =
                Verifier::new(credential, config.gossip.name.clone(), !config.trust_audit, now);
            verifier.set_announcement(&config.gossip.advertise, &config.gossip.meta);
            Box::new(verifier)
        });
        Self {
            now,
            config,
            state: NodeState::Alive,
            rng,
            stats: Stats::default(),
            outbox,
            queues: Queues::default(),
            streams: Streams::default(),
            values_header: Header::default(),
            workload: Workload::default(),
            verifier,
            datagrams: Vec::new(),
            state_gossip: Vec::new(),
            limiter: TopicLimiter::default(),
            refusal_limiters: BTreeMap::new(),
        }
    }

    pub(crate) fn now(&self) -> Instant {
        self.now
    }

    pub(crate) fn set_now(&mut self, now: Instant) {
        self.now = now;
    }

    pub(crate) fn is_due(&self, deadline: Option<Instant>) -> bool {
        deadline.is_some_and(|at| at <= self.now)
    }

    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    pub(crate) fn set_tags(&mut self, tags: Tags) {
        self.config.tags = tags;
    }

    pub(crate) fn set_address(&mut self, address: Address) {
        self.config.gossip.advertise = address;
    }

    pub(crate) fn state(&self) -> NodeState {
        self.state
    }

    pub(crate) fn set_state(&mut self, state: NodeState) {
        self.state = state;
    }

    /// Whether this node has neither begun to leave nor been shut down.
    pub(crate) fn is_alive(&self) -> bool {
        self.state == NodeState::Alive
    }

    /// Whether this node is alive, and probes its peers.
    pub(crate) fn is_probing(&self) -> bool {
        self.is_alive() && !self.config.gossip.probe_interval.is_zero()
    }

    pub(crate) fn name(&self) -> &Name {
        &self.config.gossip.name
    }

    pub(crate) fn is_me(&self, name: &[u8]) -> bool {
        self.name().as_bytes() == name
    }

    pub(crate) fn is_our_address(&self, addr: &Address) -> bool {
        addr.same_socket(&self.config.gossip.advertise)
    }

    pub(crate) fn complete(&mut self, id: CommandId, outcome: Outcome) {
        self.outbox.push(Event::Done { id, outcome });
    }

    pub(crate) fn fail(&mut self, id: CommandId, failure: Failure) {
        self.complete(id, Outcome::Failed(failure));
    }

    /// Logs a line under [`Topic::Serf`] or [`Topic::Values`], unless it exceeds the rate limit of the topic `about`.
    pub(crate) fn notice(&mut self, severity: Severity, about: Topic, text: fmt::Arguments<'_>) {
        if let Some(suppressed) = self.limiter.admit(self.now, about) {
            let topic = if about == Topic::Values { about } else { Topic::Serf };
            self.outbox.push(Event::Notice(Notice::new(severity, topic, text, suppressed)));
        }
    }

    /// Logs a line without a rate limit. Only for events that peers cannot trigger at will.
    pub(crate) fn log(&mut self, severity: Severity, text: fmt::Arguments<'_>) {
        self.outbox.push(Event::Notice(Notice::new(severity, Topic::Serf, text, Suppressed::default())));
    }

    /// Counts and logs a message that cannot be read.
    pub(crate) fn reject_malformed(&mut self, subject: fmt::Arguments<'_>, err: &Malformed) {
        self.stats.bad_messages += 1;
        self.notice(Severity::Warn, Topic::BadPacket, format_args!("{subject} refused: {err}"));
    }

    /// Whether this node refuses what the role of a sender does not allow.
    pub(crate) fn enforces_roles(&self) -> bool {
        self.verifier.as_ref().is_some_and(|verifier| verifier.is_enforcing())
    }

    /// Whether this node enforces roles, but lacks the record of its own role.
    pub(crate) fn lacks_own_role(&self) -> bool {
        let own = self
            .verifier
            .as_ref()
            .filter(|it| it.is_enforcing())
            .map(|it| it.authorize_own(Need::Invitation));
        matches!(own, Some(Err(TrustError::UnknownRole(_))))
    }

    /// The stamp that a new write of this key must exceed, because a collection may cover the older writes.
    pub(crate) fn collected_floor(&self, key: &Name) -> u64 {
        self.verifier.as_ref().map_or(0, |verifier| verifier.records.floor_of(position(key.as_bytes())))
    }

    /// Checks that peers accept a message of this node. The audit mode only counts an error. `subject` is its kind.
    pub(crate) fn authorize_own(&mut self, subject: &'static str, need: Need<'_>) -> Result<(), TrustError> {
        let Some(Err(error)) = self.verifier.as_ref().map(|verifier| verifier.authorize_own(need)) else {
            return Ok(());
        };
        if self.enforces_roles() {
            return Err(error);
        }

        let me = self.name().clone();
        self.record_refusal(subject, me.as_bytes(), &error);
        Ok(())
    }

    /// Counts and logs a message of `sender` that fails a check, unless it is a repetition or has overtaken its record.
    pub(crate) fn record_refusal(&mut self, subject: &'static str, sender: &[u8], error: &TrustError) {
        let Some(verifier) = &mut self.verifier else { return };
        if error.is_early() || *error == TrustError::Repeated {
            return;
        }

        let verb = if verifier.is_enforcing() { "refused" } else { "would be refused" };
        let of = if sender.is_empty() { "".into() } else { format!(" of '{}'", LoggedName(sender)) };
        let text = format!("{subject}{of} {verb}: {error}");
        let revoked = matches!(error, TrustError::Revoked(_)).then(|| sender.into());
        let is_for_time =
            matches!(error, TrustError::WrongTime(_) | TrustError::BeforeStart | TrustError::Forgotten);
        verifier.record_refusal(Refusal { text: text.clone(), at: self.now, revoked, is_for_time });
        self.stats.trust_refused += 1;

        let limiter = self.refusal_limiters.entry(subject).or_default();
        if let Some(suppressed) = limiter.admit(self.now, LOG_BURST) {
            self.outbox.push(Event::Notice(Notice::new(Severity::Warn, Topic::Serf, text, suppressed)));
        }
    }

    /// Queues a message for a single peer.
    pub(crate) fn send(&mut self, to: Peer, message: Vec<u8>) {
        self.datagrams.push(Datagram { to, message });
    }

    pub(crate) fn take_datagrams(&mut self) -> Vec<Datagram> {
        mem::take(&mut self.datagrams)
    }

    /// Queues a message for a stream. A failure is reported with the ID `request`, unless that is 0. Returns false if
    /// too many messages wait.
    pub(crate) fn send_reliably(&mut self, to: Peer, bytes: Vec<u8>, request: u64) -> bool {
        let is_queued = self.streams.push(StreamMessage { to, bytes, request });
        if !is_queued {
            self.stats.dropped_stream_messages += 1;
            self.notice(
                Severity::Warn,
                Topic::Limit,
                format_args!("message dropped: too many wait for a stream"),
            );
        }
        is_queued
    }

    /// Size of the longest message that fits in a datagram of the usual size, which also passes tunnels.
    pub(crate) fn usual_room(&self) -> usize {
        usual_room(&self.config.gossip, self.queues.room(), 0)
    }

    /// Queues a message for a datagram if it fits and wants no stream, and else for a stream. Its loss is not reported.
    pub(crate) fn send_any_size(&mut self, to: Peer, message: Vec<u8>, wants_stream: bool) {
        if !wants_stream && message.len() <= self.usual_room() {
            self.send(to, message);
        } else {
            self.send_reliably(to, message, 0);
        }
    }

    /// Queues a message for gossip among the members that exchange state.
    pub(crate) fn gossip_state(&mut self, gossip: StateGossip) {
        self.state_gossip.push(gossip);
    }

    pub(crate) fn take_state_gossip(&mut self) -> Vec<StateGossip> {
        mem::take(&mut self.state_gossip)
    }

    /// Queues a message for gossip. One that does not fit in a datagram is dropped: it would stay queued
    /// forever.
    pub(crate) fn broadcast(&mut self, queue: QueueKind, bytes: &[u8], subject: Option<Name>, from: Origin) {
        let len = bytes.len();
        if len > self.queues.room() {
            self.stats.dropped_broadcasts += 1;
            let text = format_args!("{queue} of {len} bytes does not fit in a datagram and is not forwarded");
            self.notice(Severity::Warn, Topic::Limit, text);
            return;
        }

        let dropped = self.queues.push(queue, bytes, subject, from, None);
        self.count_dropped(queue, dropped);
    }

    /// Queues an intent of this node, which must fit in a datagram. [`Queues::finished`] returns `waiter`
    /// when the broadcast has ended.
    pub(crate) fn broadcast_awaited(&mut self, intent: &[u8], waiter: CommandId) {
        let dropped = self.queues.push(QueueKind::OwnIntent, intent, None, Origin::UNKNOWN, Some(waiter));
        self.count_dropped(QueueKind::OwnIntent, dropped);
    }

    /// Logs a warning for long queues, and prunes those above the limit for this number of members.
    pub(crate) fn prune_queues(&mut self, members: usize) {
        use QueueKind::{Event, Intent, OwnEvent, OwnQuery, Query};

        let max = depth_max(members, self.config.max_queue_depth, self.config.min_queue_depth);
        for queue in [Intent, OwnQuery, Query, OwnEvent, Event] {
            let depth = self.queues.len(queue);
            if depth >= self.config.queue_depth_warning {
                self.log(Severity::Warn, format_args!("{queue} queue depth: {depth}"));
            }

            let dropped = self.queues.prune(queue, max);
            self.count_dropped(queue, dropped);
        }
    }

    fn count_dropped(&mut self, queue: QueueKind, dropped: usize) {
        if dropped > 0 {
            self.stats.dropped_broadcasts += dropped as u64;
            let text = format_args!("{queue} queue is full, dropped messages: {dropped}");
            self.notice(Severity::Warn, Topic::Limit, text);
        }
    }
}
