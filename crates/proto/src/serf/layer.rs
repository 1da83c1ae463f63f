//! The Serf layer: its state, and its [`Delegate`] for the gossip layer.
//!
//! The delegate cannot call back into the gossip layer. It puts events into `outbox` and broadcasts into `queues`.

use crate::prelude::*;
use crate::serf::{
    Config, Cutoff, Defeat, Delivery, DuplicateCache, EarlyMessages, Event, EventBuffer, FirstState,
    IntentBuffer, KeyQuery, LamportClock, MissingMembers, NameCounts, NodeState, Outbox, PendingQueries,
    QueueKind, Queues, Recall, ReceivedQueries, Recorder, SilentMembers, Stats, Table, Tuning, Vivaldi,
    Votes, check_length,
};
use crate::swim::{
    Address, Backlog, Claim, Delegate, Instant, LogLimiter, Name, Notice, Notification, Origin, Peer,
    PeerCertificate, Quota, Recipient, Refusal, Rng, Severity, Suppressed, Topic, TopicLimiter,
    retransmit_limit,
};
use crate::wire::serf::{self, Join, Leave, Query, QueryResponse, UserEvent};
use crate::wire::{Malformed, MessageKind, Reader, Value};

/// Most acks sent to members per second. The limit is far above the usual number of queries. It stops one
/// datagram with ten thousand queries from causing as many acks.
const ACK_QUOTA: u32 = 2048;
/// Most relay messages sent for this node's responses per second, enough for four queries with the highest
/// relay factor. Relays are the largest amplification that a single query can cause.
const RELAY_QUOTA: u32 = 1024;
/// Most bytes of query responses sent per second to all addresses that belong to no known member. A query
/// carries the address for its responses, so an attacker can enter the address of a third party.
const UNPROVEN_BYTES: u32 = 4 << 10;
/// Most tag expressions evaluated per second in queries of members, and as many in queries of others. This
/// node ignores queries beyond the limit. Matching is not charged: with a long tag, a flood can still fill a core.
const PATTERN_QUOTA: u32 = 256;
/// Like [`PATTERN_QUOTA`], for large expressions.
const LARGE_PATTERN_QUOTA: u32 = 16;
/// Like [`PATTERN_QUOTA`], for parsing and case folding, in code points: about 50 ms, or 256 expressions of 130 bytes.
const PATTERN_COST_QUOTA: u32 = 5_000_000;
/// Largest query or response accepted. Both are sent in datagrams, so no valid one is longer.
const DATAGRAM_MAX: usize = 64 << 10;

/// The certificate of the peer that sent a message, from transports with certificates.
pub(crate) type Certificate<'a> = Option<&'a dyn PeerCertificate>;

pub(crate) struct Serf {
    /// Time of the current input.
    pub(crate) now: Instant,
    pub(crate) config: Config,
    pub(crate) state: NodeState,
    pub(crate) table: Table,
    pub(crate) intents: IntentBuffer,
    pub(crate) member_clock: LamportClock,
    pub(crate) event_clock: LamportClock,
    pub(crate) query_clock: LamportClock,
    /// The latest user events, sent in full states.
    pub(crate) events: EventBuffer,
    pub(crate) seen_events: DuplicateCache,
    pub(crate) seen_queries: DuplicateCache,
    pub(crate) cutoff: Cutoff,
    /// Events of full states before this time are ignored.
    pub(crate) replay_start: u64,
    pub(crate) early: EarlyMessages,
    pub(crate) received_queries: ReceivedQueries,
    pub(crate) pending_queries: PendingQueries,
    /// Messages to send in their own datagrams.
    pub(crate) datagrams: Vec<(Peer, Vec<u8>)>,
    /// Requested keyring changes. The gossip layer holds the keyring, so [`crate::serf::Node`] runs them.
    pub(crate) key_queries: Vec<KeyQuery>,
    /// Votes on the owner of this node's name, while a conflict query runs.
    pub(crate) votes: Option<Votes>,
    /// A lost vote on this node's name, until this node has pinged the winner.
    pub(crate) defeat: Option<Defeat>,
    /// Whether a join or rejoin started by this node has reached a member.
    pub(crate) has_joined: bool,
    /// Another node won the conflict about this node's name: this node must shut down.
    pub(crate) lost_name: bool,
    pub(crate) acks: Quota,
    pub(crate) relays: Quota,
    pub(crate) unproven: Quota,
    /// Quotas for all tag expressions, for large ones, and for their cost: for queries of others, then of members.
    pub(crate) patterns: [[Quota; 3]; 2],
    pub(crate) rng: Rng,
    pub(crate) queues: Queues,
    /// Whether the running join of this node ignores older events. None if no join is running.
    pub(crate) join_ignores_old: Option<bool>,
    pub(crate) missing: MissingMembers,
    pub(crate) recall: Recall,
    pub(crate) first_state: FirstState,
    pub(crate) silent: SilentMembers,
    /// Some members of the snapshot. A state with one of them is from the cluster that this node was in.
    pub(crate) former_peers: Vec<Name>,
    pub(crate) last_reap: Instant,
    /// None if coordinates are disabled.
    pub(crate) vivaldi: Option<Vivaldi>,
    pub(crate) recorder: Recorder,
    pub(crate) stats: Stats,
    pub(crate) event_names: NameCounts,
    pub(crate) query_names: NameCounts,
    pub(crate) outbox: Outbox,
    pub(crate) member_lines: LogLimiter,
    limiter: TopicLimiter,
}

impl Serf {
    /// Creates an empty state. Its clocks continue from the snapshot, if there is one.
    pub(crate) fn new(config: Config, mut rng: Rng, now: Instant) -> Self {
        let mut clock = LamportClock::default();
        clock.tick();
        let enabled = !config.disable_coordinates;
        let vivaldi = enabled.then(|| Vivaldi::new(Tuning::default(), Rng::from_seed(rng.seed())));
        let hash_seed = rng.next_u64();
        let mut serf = Self {
            now,
            state: NodeState::Alive,
            table: Table::new(hash_seed),
            intents: IntentBuffer::default(),
            member_clock: clock,
            event_clock: clock,
            query_clock: clock,
            events: EventBuffer::new(config.event_buffer),
            seen_events: DuplicateCache::new(config.event_buffer, hash_seed),
            seen_queries: DuplicateCache::new(config.query_buffer, hash_seed),
            cutoff: if config.replay_events { Cutoff::Final } else { Cutoff::Undecided },
            replay_start: 0,
            early: EarlyMessages::default(),
            received_queries: ReceivedQueries::default(),
            pending_queries: PendingQueries::default(),
            datagrams: Vec::new(),
            key_queries: Vec::new(),
            votes: None,
            defeat: None,
            has_joined: false,
            lost_name: false,
            acks: Quota::new(ACK_QUOTA),
            relays: Quota::new(RELAY_QUOTA),
            unproven: Quota::new(UNPROVEN_BYTES),
            patterns: [(); 2]
                .map(|()| [PATTERN_QUOTA, LARGE_PATTERN_QUOTA, PATTERN_COST_QUOTA].map(Quota::new)),
            rng,
            queues: Queues::default(),
            join_ignores_old: None,
            missing: MissingMembers::default(),
            recall: Recall::default(),
            first_state: FirstState::default(),
            silent: SilentMembers::default(),
            former_peers: Vec::new(),
            last_reap: Instant::ZERO,
            vivaldi,
            recorder: Recorder::default(),
            stats: Stats::default(),
            event_names: NameCounts::default(),
            query_names: NameCounts::default(),
            outbox: Outbox::new(&config),
            member_lines: LogLimiter::default(),
            limiter: TopicLimiter::default(),
            config,
        };
        if let Some(snapshot) = serf.config.snapshot.take() {
            serf.restore_from(snapshot);
        }
        serf
    }

    pub(crate) fn name(&self) -> &Name {
        &self.config.gossip.name
    }

    pub(crate) fn is_me(&self, name: &[u8]) -> bool {
        self.name().as_bytes() == name
    }

    /// Handles a message from a peer. Unreadable messages are counted and logged.
    pub(crate) fn receive(&mut self, from: &Address, certificate: Certificate<'_>, bytes: &[u8]) {
        if let Err(err) = self.dispatch(from, certificate, bytes) {
            self.unreadable(format_args!("message from {from}"), &err);
        }
    }

    /// Handles a message. New messages are forwarded byte for byte, which preserves fields of later versions.
    fn dispatch(&mut self, from: &Address, peer: Certificate<'_>, bytes: &[u8]) -> Result<(), Malformed> {
        let (kind, body) = MessageKind::split(bytes)?;
        let length_max = match kind {
            MessageKind::Query | MessageKind::QueryResponse | MessageKind::Relay => DATAGRAM_MAX,
            // A longer intent cannot be gossiped, so its subject could not refute it.
            MessageKind::Leave | MessageKind::Join => self.queues.room,
            _ => usize::MAX,
        };
        if bytes.len() > length_max {
            return Err(Malformed::TooLong(bytes.len()));
        }
        let via = if bytes.len() > self.queues.room { Delivery::Direct } else { Delivery::Gossiped };
        let r = &mut Reader::new(body);
        let (queue, is_news) = match kind {
            MessageKind::Leave => (QueueKind::Intent, self.leave_intent(&Leave::read(r)?, false)),
            MessageKind::Join => (QueueKind::Intent, self.join_intent(&Join::read(r)?, false)),
            MessageKind::UserEvent => {
                let event = UserEvent::read(r)?;
                check_length(&event)?;
                (QueueKind::Event, !self.hold_early(from, bytes) && self.user_event(&event, via))
            }
            MessageKind::Query => {
                let query = Query::read(r)?;
                (QueueKind::Query, !self.hold_early(from, bytes) && self.receive_query(from, &query, via))
            }
            MessageKind::QueryResponse => {
                self.receive_answer(peer, Some(from), &QueryResponse::read(r)?);
                return Ok(());
            }
            MessageKind::Relay => return self.relay(peer, body),
            // Other kinds are never sent as separate messages.
            other => return Err(Malformed::UnknownSerfKind(other as u8)),
        };
        if is_news {
            self.broadcast(queue, bytes, None, Origin::at(from));
        }
        Ok(())
    }

    pub(crate) fn unreadable(&mut self, subject: fmt::Arguments<'_>, err: &Malformed) {
        self.stats.bad_messages += 1;
        self.notice(Severity::Warn, Topic::BadPacket, format_args!("{subject} refused: {err}"));
    }

    /// Logs a line under [`Topic::Serf`], unless it exceeds the rate limit of the topic `about`.
    pub(crate) fn notice(&mut self, severity: Severity, about: Topic, text: fmt::Arguments<'_>) {
        if let Some(suppressed) = self.limiter.admit(self.now, about) {
            self.outbox.push(Event::Notice(Notice::new(severity, Topic::Serf, text, suppressed)));
        }
    }

    /// Logs a line without a rate limit. Only for events that peers cannot trigger at will.
    pub(crate) fn log(&mut self, severity: Severity, text: fmt::Arguments<'_>) {
        self.outbox.push(Event::Notice(Notice::new(severity, Topic::Serf, text, Suppressed::default())));
    }
}

/// Encodes a message with its type byte.
pub(crate) fn encode<'a>(kind: MessageKind, body: &impl Value<'a>) -> Vec<u8> {
    let mut message = Vec::new();
    serf::put(&mut message, kind, |w| body.write(w));
    message
}

/// Decodes a message, which must be of this kind.
pub(crate) fn decode<'a, T: Value<'a>>(kind: MessageKind, message: &'a [u8]) -> Result<T, Malformed> {
    match MessageKind::split(message)? {
        (found, body) if found == kind => T::read(&mut Reader::new(body)),
        (other, _) => Err(Malformed::UnknownSerfKind(other as u8)),
    }
}

impl Delegate for Serf {
    fn notify(&mut self, now: Instant, notification: Notification<'_>) {
        self.now = now;
        match notification {
            Notification::Joined(member) => self.member_joined(member),
            Notification::Left(member) => self.member_gone(member),
            Notification::Updated(member) => self.member_updated(member),
            Notification::Conflict { existing, other, .. } => self.conflict(existing, other),
            Notification::Message { bytes: [], .. } => {}
            Notification::Message { bytes, from, certificate } => {
                self.stats.messages_received += 1;
                self.stats.bytes_received += bytes.len() as u64;
                self.receive(from, certificate, bytes);
            }
            Notification::RemoteState { bytes: [], .. } => self.joined_without_state(),
            Notification::RemoteState { bytes, join, initiated } => {
                self.merge_remote_state(bytes, join, initiated);
            }
            Notification::PingCompleted { member, rtt, payload } => self.ping_completed(member, rtt, payload),
            Notification::LostInSilence(member) => self.lost_in_silence(member),
            Notification::UnknownPeer(peer) => self.unknown_peer(peer),
        }
    }

    fn broadcasts(&mut self, to: Recipient, overhead: usize, limit: usize, put: &mut dyn FnMut(&[u8])) {
        let transmissions = retransmit_limit(self.config.gossip.retransmit_mult, self.table.len());
        self.queues.take(to, overhead, limit, transmissions, &mut |message| {
            self.stats.messages_sent += 1;
            self.stats.bytes_sent += message.len() as u64;
            put(message);
        });
    }

    fn has_broadcasts(&self) -> bool {
        !self.queues.is_empty()
    }

    fn backlog(&self, overhead: usize) -> Backlog {
        self.queues.backlog(overhead)
    }

    fn local_state(&mut self, _join: bool, out: &mut Vec<u8>) {
        self.write_local_state(out);
    }

    fn accept_alive(&mut self, claim: &Claim<'_>) -> Result<(), Refusal> {
        self.check_alive(claim).inspect_err(|_| self.stats.refused_claims += 1)
    }

    fn accept_merge(&mut self, claims: &[Claim<'_>]) -> Result<(), Refusal> {
        self.check_merge(claims).inspect_err(|_| self.stats.refused_claims += 1)
    }

    fn filters_merges(&self) -> bool {
        self.config.policies.identity.is_some() || self.config.policies.merge.is_some()
    }

    /// A peer that the identity policy rejects gets the reason, so that it does not count the join as successful.
    fn explains_refusals(&self) -> bool {
        self.config.policies.identity.is_some()
    }

    /// A container or a virtual machine often restarts under its name at another address.
    fn releases_dead_names(&self) -> bool {
        true
    }

    fn ack_payload(&mut self, out: &mut Vec<u8>) -> bool {
        self.write_ack(out)
    }
}
