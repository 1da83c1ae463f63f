//! [`Node`]: the gossip machine with the Serf layer on top, its two calls and its deadlines.

use crate::prelude::*;
use crate::serf::{
    Command, Config, ConfigError, Coordinate, Cutoff, Event, Failure, Gauges, JoinRequest, Member, NodeState,
    Outcome, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN, QueueKind, Record, Rejoin, Requester, Serf, Stats,
    Status, Tags, Tasks, Vivaldi, tags,
};
use crate::swim::{
    self, CommandId, Cx, EVENTS_KEPT, Gossip, Input, Instant, Machine, Name, Output, Reason, Rng, State,
};

/// Version of the gossip protocol. All versions of the Serf protocol use this one.
const GOSSIP_VERSION: u8 = 2;

/// A node of a Serf cluster.
///
/// A driver passes inputs to [`Machine::handle`] and takes outputs from [`Machine::poll`]. The
/// [front page](crate) shows its loop. This node fires a user event, and receives it too:
///
/// ```
/// use serfdom_proto::serf::{Command, Config, Event, Node};
/// use serfdom_proto::swim::{self, Address, CommandId, Input, Instant, Machine, Output};
///
/// let gossip = swim::Config::lan("web-1".into(), Address::new(&[10, 0, 0, 1], 7946));
/// let now = Instant::ZERO;
/// let mut node = Node::new(Config::new(gossip), [7; 32], now)?;
/// assert_eq!(node.member_count(), 1);
///
/// let deploy = Command::UserEvent {
///     id: CommandId(1),
///     name: "deploy".into(),
///     payload: b"v2".to_vec(),
///     coalesce: false,
/// };
/// node.handle(now, Input::Command(deploy));
///
/// let mut received = Vec::new();
/// loop {
///     match node.poll() {
///         Output::Event(Event::User(event)) => received.push(event.name.to_string()),
///         Output::Timeout(..) => break,
///         _ => {}
///     }
/// }
/// assert_eq!(received, ["deploy"]);
/// # Ok::<(), serfdom_proto::serf::ConfigError>(())
/// ```
#[derive(derive_more::Debug)]
#[debug("Node({gossip:?}, {})", serf.state)]
pub struct Node {
    pub(crate) gossip: Gossip,
    pub(crate) serf: Serf,
    pub(crate) tasks: Tasks,
    /// Calls to the members of the snapshot, while they last.
    pub(crate) rejoin: Option<Rejoin>,
    /// The next call to a lost member. None while there is none.
    reconnect_at: Option<Instant>,
    /// The next check of the queue lengths. None while the queues are empty.
    queue_check_at: Option<Instant>,
}

impl Node {
    /// Creates a node without other members. Its first event reports its own join.
    ///
    /// `seed` should be fresh randomness from the operating system. The same seed repeats a run.
    ///
    /// # Errors
    ///
    /// Returns the first invalid setting: one that [`Config::check`] rejects, or one of the gossip layer.
    pub fn new(mut config: Config, seed: [u8; 32], now: Instant) -> Result<Self, ConfigError> {
        config.check()?;
        let mut rng = Rng::from_seed(seed);
        let gossip_seed = rng.seed();
        config.gossip.meta = tags::encode(config.protocol_version, &config.tags)?;
        config.gossip.protocol_version = GOSSIP_VERSION;
        config.gossip.delegate_versions =
            [PROTOCOL_VERSION_MIN, PROTOCOL_VERSION_MAX, config.protocol_version];
        // The gossip layer's keyring holds the only copy of the keys.
        let keys = mem::take(&mut config.gossip.keys);
        let gossip = swim::Config { keys, ..config.gossip.clone() };
        let known = config.snapshot.as_ref().map(|snapshot| snapshot.known.clone()).unwrap_or_default();
        let mut serf = Serf::new(config, rng, now);
        let gossip = Gossip::new(gossip, gossip_seed, now, &mut serf)?;
        // One byte is the type of a user message. Encryption is never turned on or off, so the result stays valid.
        serf.queues.room = gossip.broadcast_max().saturating_sub(1);
        let tasks = Tasks::default();
        let mut node = Self { gossip, serf, tasks, rejoin: None, reconnect_at: None, queue_check_at: None };
        node.begin_rejoin(known);
        node.serf.record();
        Ok(node)
    }

    /// Adds live members from another source, without gossip and events. Known members stay unchanged.
    pub fn add_members(&mut self, now: Instant, members: &[swim::Member]) {
        self.serf.now = now;
        // The node counts as joined, so no push/pull decides which events are new.
        self.serf.cutoff = Cutoff::Final;
        self.gossip.add_members(members);
        self.serf.table.reserve(members.len());
        for member in members {
            if self.serf.table.find(member.name.as_bytes()).is_none() {
                self.serf.table.insert(Record::new(member.identity.clone(), Status::Alive));
            }
        }
        self.serf.state_merged(true);
        self.after_input();
    }

    /// All known members, whatever their status, sorted by name.
    pub fn members(&self) -> Vec<Member> {
        let mut members: Vec<Member> = self.serf.table.iter().map(|record| record.to_member()).collect();
        members.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        members
    }

    /// The members that failed while this node was cut off, as they were before, sorted by name. Empty unless
    /// [`Gauges::cut_off`] is set. [`Node::members`] lists them as failed, but they are probably still running.
    pub fn silent_members(&self) -> Vec<Member> {
        self.serf.silent.to_vec()
    }

    /// Changes whenever [`Node::members`] or [`Node::silent_members`] changes, and when the first state is merged.
    pub fn members_version(&self) -> u64 {
        self.serf.table.version
    }

    /// Returns the member with this name.
    pub fn member(&self, name: &[u8]) -> Option<Member> {
        self.serf.table.get(name).map(|record| record.to_member())
    }

    /// The local member. None if the node's own merge policy rejected it, or if it left and was reaped.
    pub fn local_member(&self) -> Option<Member> {
        self.member(self.name().as_bytes())
    }

    /// Timeout of queries that do not set one. It grows with the number of members.
    pub fn default_query_timeout(&self) -> Duration {
        self.serf.default_query_timeout(self.serf.table.present().max(1))
    }

    /// Network coordinate of this node. None if coordinates are disabled.
    pub fn coordinate(&self) -> Option<Coordinate> {
        self.serf.vivaldi.as_ref().map(|vivaldi| *vivaldi.coordinate())
    }

    /// The latest known network coordinate of a member, or of this node. None if the round trip to the member was not
    /// measured yet, if the member was reaped, or if coordinates are disabled.
    pub fn cached_coordinate(&self, name: &[u8]) -> Option<Coordinate> {
        let local = self.coordinate()?;
        let cached = || Some(self.serf.table.get(name)?.cached_coordinate.as_ref()?.coordinate);
        if self.serf.is_me(name) { Some(local) } else { cached() }
    }

    /// Number of known members, whatever their status.
    pub fn member_count(&self) -> usize {
        self.serf.table.len()
    }

    /// Name of this node.
    pub fn name(&self) -> &Name {
        self.serf.name()
    }

    /// Tags of this node.
    pub fn tags(&self) -> &Tags {
        &self.serf.config.tags
    }

    /// Life cycle state of this node.
    pub fn state(&self) -> NodeState {
        self.serf.state
    }

    /// The current settings. Those of the gossip layer are the initial ones, without the keys.
    pub fn config(&self) -> &Config {
        &self.serf.config
    }

    /// The gossip layer.
    pub fn gossip(&self) -> &Gossip {
        &self.gossip
    }

    /// Counters of the Serf layer.
    pub fn stats(&self) -> &Stats {
        &self.serf.stats
    }

    /// Returns how many user events of each name were received since the last call, for at most 64 frequent names.
    pub fn take_event_names(&mut self) -> Vec<(Name, u64)> {
        mem::take(&mut self.serf.event_names.0)
    }

    /// Like [`Node::take_event_names`], for queries.
    pub fn take_query_names(&mut self) -> Vec<(Name, u64)> {
        mem::take(&mut self.serf.query_names.0)
    }

    /// Current gauges: numbers of members, clocks and queue lengths.
    pub fn gauges(&self) -> Gauges {
        let Serf { table, queues, member_clock, event_clock, query_clock, vivaldi, .. } = &self.serf;
        Gauges {
            members: table.len(),
            leaving: table.count(Status::Leaving),
            failed: table.count(Status::Failed),
            left: table.count(Status::Left),
            suspected: self.gossip.members().count(State::Suspect),
            rejoining: self.rejoin.is_some(),
            awaits_state: self.awaits_state(),
            rejoined: self.serf.first_state.has_rejoined(),
            cut_off: self.serf.silent.len() > 0,
            health_score: self.gossip.health(),
            member_time: member_clock.time(),
            event_time: event_clock.time(),
            query_time: query_clock.time(),
            intent_queue: queues.len(QueueKind::OwnIntent) + queues.len(QueueKind::Intent),
            event_queue: queues.len(QueueKind::OwnEvent) + queues.len(QueueKind::Event),
            query_queue: queues.len(QueueKind::OwnQuery) + queues.len(QueueKind::Query),
            gossip_queue: self.gossip.queued(),
            encrypted: !self.gossip.keyring().is_empty(),
            coordinate_resets: vivaldi.as_ref().map(Vivaldi::resets),
        }
    }

    /// Flushes coalesced events and requests the last write to the snapshot file. [`Machine::poll`] returns them.
    ///
    /// For drivers that end a node without [`Command::Shutdown`]. Later changes are not recorded.
    pub fn finish(&mut self) {
        self.serf.finish();
    }

    pub(crate) fn done(&mut self, id: CommandId, outcome: Outcome) {
        self.serf.outbox.push(Event::Done { id, outcome });
    }

    pub(crate) fn fail(&mut self, id: CommandId, failure: Failure) {
        self.done(id, Outcome::Failed(failure));
    }

    fn command(&mut self, command: Command) {
        match command {
            Command::Join { id, peers, ignore_old } => self.join(JoinRequest { id, peers, ignore_old }),
            Command::Leave { id } => self.leave(id),
            Command::Shutdown { id } => self.shutdown(id),
            Command::CloseQuery { id } => self.serf.close_query(id),
            Command::ForceLeave { id, .. }
            | Command::SetTags { id, .. }
            | Command::Ping { id, .. }
            | Command::UserEvent { id, .. }
            | Command::Query { id, .. }
            | Command::Respond { id, .. }
                if self.state() == NodeState::Shutdown =>
            {
                self.fail(id, Failure::Shutdown);
            }
            Command::ForceLeave { id, name, prune } => self.force_leave(id, &name, prune),
            Command::SetTags { id, tags } => self.set_tags(id, tags),
            Command::Ping { id, peer } => self.ping(id, peer),
            Command::UserEvent { id, name, payload, coalesce } => {
                let fired = self.serf.fire_event(&name, &payload, coalesce);
                self.done(id, fired.map_or_else(Outcome::Failed, |()| Outcome::Ok));
            }
            Command::Query { id, query } => {
                if let Err(err) = self.serf.start_query(Requester::Caller(id), &query) {
                    self.fail(id, err);
                }
            }
            Command::Respond { id, key, payload } => {
                let sent = self.serf.respond(key, &payload).map_err(Failure::Respond);
                self.done(id, sent.map_or_else(Outcome::Failed, |()| Outcome::Ok));
            }
            Command::KeysStored { key, result } => self.serf.respond_to_key_query(key, "store keys", result),
            Command::SnapshotWritten { done } => {
                self.serf.recorder.write_ended(self.serf.now, done, &mut self.serf.stats);
            }
        }
    }

    fn handle_deadlines(&mut self) {
        let now = self.serf.now;
        let is_due = |at: Option<Instant>| at.is_some_and(|at| at <= now);
        if is_due(self.serf.reap_at()) {
            self.serf.reap();
        }
        if self.reconnect_at.take_if(|at| *at <= now).is_some() {
            self.reconnect();
        }
        if is_due(self.recall_at()) {
            self.recall_round();
        }
        if is_due(self.serf.first_state.fetch_at()) {
            self.fetch_state();
        }
        if is_due(self.serf.silent.release_at()) {
            self.serf.release_silent();
        }
        if self.queue_check_at.take_if(|at| *at <= now).is_some() {
            self.serf.check_queues();
        }
        self.serf.outbox.flush_due(now);
        self.serf.end_due_queries();
        self.end_due_broadcasts();
        if is_due(self.rejoin.as_ref().and_then(|rejoin| rejoin.next_round)) {
            self.start_rejoin_round();
        }
    }

    /// The next deadline of this layer. A deadline exists only while there is work for it.
    fn next_deadline(&self) -> Option<(Instant, Reason)> {
        let serf = &self.serf;
        let deadlines = [
            (serf.reap_at(), Reason::Reap),
            (self.reconnect_at, Reason::Reconnect),
            (self.rejoin.as_ref().and_then(|rejoin| rejoin.next_round), Reason::Reconnect),
            (self.recall_at(), Reason::Reconnect),
            (serf.first_state.fetch_at(), Reason::PushPull),
            (serf.silent.release_at(), Reason::Reap),
            (self.queue_check_at, Reason::Queue),
            (serf.outbox.due(), Reason::Queue),
            (serf.pending_queries.deadlines.first().map(|(due, _)| due), Reason::Command),
            (self.tasks_due(), Reason::Command),
            (serf.recorder.due(), Reason::Record),
        ];
        deadlines.into_iter().filter_map(|(due, reason)| Some((due?, reason))).min_by_key(|(due, _)| *due)
    }

    /// Completes finished broadcasts, sends queued datagrams, updates the deadlines, and wakes the gossip layer.
    fn after_input(&mut self) {
        if self.state() == NodeState::Shutdown {
            return;
        }
        if self.serf.lost_name {
            return self.stop();
        }
        self.end_leave();
        self.ping_winner();
        self.schedule_fetch();
        self.serf.note_last_answer(self.gossip.last_answer());
        for query in mem::take(&mut self.serf.key_queries) {
            self.handle_key_query(query);
        }
        for (to, bytes) in mem::take(&mut self.serf.datagrams) {
            self.gossip.send_user(&to, &bytes);
        }
        for id in self.serf.queues.finished() {
            self.broadcast_ended(id, true);
        }
        let Self { serf, gossip, .. } = self;
        let now = serf.now;
        let has_lost = serf.table.count(Status::Failed) > 0 || !serf.missing.is_empty();
        self.reconnect_at = (has_lost && serf.state == NodeState::Alive)
            .then(|| self.reconnect_at.unwrap_or(now + serf.config.reconnect_interval));
        self.queue_check_at = (!serf.queues.is_empty())
            .then(|| self.queue_check_at.unwrap_or(now + serf.config.queue_check_interval));
        serf.record();
        gossip.wake(now, serf);
    }
}

impl Machine for Node {
    type Command = Command;
    type Event = Event;

    fn handle(&mut self, now: Instant, input: Input<'_, Command>) {
        self.serf.now = now;
        let is_timeout = matches!(input, Input::Timeout);
        match input {
            Input::Command(command) => self.command(command),
            _ if self.state() == NodeState::Shutdown => return,
            input => self.gossip.run(&mut Cx::new(now, &mut self.serf, None), input, |_, _, _| {}),
        }
        if is_timeout {
            self.handle_deadlines();
        }
        self.after_input();
    }

    fn poll(&mut self) -> Output<Event> {
        loop {
            if let Some(event) = self.serf.outbox.events.pop_front() {
                return Output::Event(event);
            }
            self.serf.outbox.events.shrink_to(EVENTS_KEPT);
            if self.state() == NodeState::Shutdown {
                return Output::Timeout(None, Reason::Idle);
            }
            match self.gossip.poll() {
                Output::Event(swim::Event::Done { id, outcome }) => {
                    self.gossip_command_ended(id, outcome);
                    self.after_input();
                }
                Output::Event(swim::Event::Notice(notice)) => return Output::Event(Event::Notice(notice)),
                Output::Event(_) => {}
                Output::Datagram(transmit) => return Output::Datagram(transmit),
                Output::Stream { id, action } => return Output::Stream { id, action },
                Output::Timeout(gossip, reason) => {
                    let earlier = self.next_deadline().filter(|(due, _)| gossip.is_none_or(|at| *due < at));
                    let (due, reason) = earlier.map_or((gossip, reason), |(due, reason)| (Some(due), reason));
                    return Output::Timeout(due, reason);
                }
            }
        }
    }

    fn add_entropy(&mut self, random: [u8; 8]) {
        self.gossip.add_entropy(random);
    }

    fn recycle(&mut self, buffer: Vec<u8>) {
        self.gossip.recycle(buffer);
    }
}
