//! [`Node`]: the gossip machine with the Serf layer on top.
//!
//! The node routes inputs and commands to the two layers. It runs the tasks that need both of them.

mod admin;
mod replicated;
mod trust;

use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use crate::serf::command::{Command, Failure, Outcome};
use crate::serf::condition::Condition;
use crate::serf::config::{Config, ConfigError, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN};
use crate::serf::context::Context;
use crate::serf::coordinate::Coordinate;
use crate::serf::coordinate::tracker::CoordinateTracker;
use crate::serf::deadline::Deadline;
use crate::serf::delivery::cutoff::OldEvents;
use crate::serf::event::Event;
use crate::serf::events::NewEvent;
use crate::serf::joins::{JoinRequest, Joiner};
use crate::serf::layer::{Layer, LeaveRequest};
use crate::serf::mark;
use crate::serf::member::{Member, NodeState, Status};
use crate::serf::members::table::{Record, Table};
use crate::serf::queries::outgoing::Requester;
use crate::serf::queries::{cluster_size, default_timeout};
use crate::serf::readiness::{Knowledge, Readiness};
use crate::serf::requests::NewRequest;
use crate::serf::resumption::Resumption;
use crate::serf::stats::{Gauges, Stats};
use crate::serf::tags::Tags;
use crate::serf::tasks::leave::PendingLeave;
use crate::serf::tasks::{Task, Tasks};
use crate::swim::{
    self, CommandId, Cx, Gossip, Input, Instant, Machine, Name, Output, Peer, Reason, Rng, Severity, Step,
    Topic,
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
#[debug("Node({gossip:?}, {})", layer.context().state())]
pub struct Node {
    // Boxed, so that a move of the node copies no kilobytes to the stack.
    gossip: Box<Gossip>,
    layer: Box<Layer>,
    tasks: Tasks,
    leave: PendingLeave,
    has_withheld_state: bool,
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
        if let Some(stored) = &config.stored_state {
            config.check_stored_state(stored)?;
        }
        // Votes on a name are unsigned, so a node with a credential holds none.
        config.enable_name_conflict_resolution &= config.credential.is_none();
        config.gossip.meta = mark::meta(&config, &config.tags, config.stored_state.is_some())?;
        config.gossip.protocol_version = GOSSIP_VERSION;
        config.gossip.delegate_versions =
            [PROTOCOL_VERSION_MIN, PROTOCOL_VERSION_MAX, config.protocol_version];

        // The gossip layer's keyring holds the only copy of the keys.
        let keys = mem::take(&mut config.gossip.keys);
        let gossip_config = swim::Config { keys, ..config.gossip.clone() };

        let resumption = config.resumption.take();
        let first_state = config.first_member_state.take();

        let mut rng = Rng::from_seed(seed);
        let gossip_seed = rng.seed();
        let installation = config.stored_state.as_ref().and_then(|stored| stored.installation.clone());
        let mut layer = Box::new(Layer::new(config, rng, now));
        let mut gossip = Box::new(Gossip::new(gossip_config, gossip_seed, now, &mut *layer)?);

        gossip.set_alias(installation);
        if let Some(site) = &layer.context().config().site {
            gossip.set_site(site.as_str().into(), mark::place);
        }
        warn_of_missing_mark(layer.context_mut(), &gossip.config().meta);

        // One byte is the type of a user message. Encryption is never turned on or off, so the result stays
        // valid.
        layer.context_mut().queues.set_room(gossip.broadcast_max().saturating_sub(1));

        let resumed = resumption.as_deref().and_then(|bytes| Resumption::of(bytes, layer.context().config()));
        if let Some(resumed) = &resumed {
            layer.resume(&mut gossip, resumed);
        } else if resumption.is_some() {
            let text = format_args!("the previous process had another name, address or label: starting anew");
            layer.context_mut().log(Severity::Warn, text);
        }
        if let Some(pairs) = first_state {
            layer.set_first_state(&pairs);
        }
        layer.announce(&gossip.local().meta);
        layer.follow_records();
        layer.follow_roster();
        layer.advance_wait();

        let mut node = Self {
            gossip,
            layer,
            tasks: Tasks::default(),
            leave: PendingLeave::default(),
            has_withheld_state: false,
        };
        node.begin_rejoin_round();
        node.layer.request_due_write();
        if resumed.is_some() {
            node.after_input();
        }
        Ok(node)
    }

    /// What the node that replaces this one needs as [`Config::resumption`], to continue without a gap. Call it after
    /// [`Command::Pause`] and [`Node::finish`].
    #[doc(hidden)]
    pub fn resumption(&self) -> Vec<u8> {
        self.layer.resumption(&self.gossip)
    }

    /// Adds live members from another source, without gossip and events. Known members stay unchanged.
    pub fn add_members(&mut self, now: Instant, members: &[swim::Member]) {
        self.cx_mut().set_now(now);
        self.gossip.add_members(members);
        self.layer.add_members(members);
        self.after_input();
    }

    /// All known members, whatever their status, sorted by name.
    pub fn members(&self) -> Vec<Member> {
        self.sorted_records().into_iter().map(Record::to_member).collect()
    }

    fn sorted_records(&self) -> Vec<&Record> {
        let mut records: Vec<&Record> = self.table().iter().collect();
        records.sort_by(|a, b| a.name().cmp(b.name()));
        records
    }

    /// The members that failed while this node was cut off, as they were before, sorted by name. Empty unless
    /// [`Gauges::cut_off`] is set. [`Node::members`] lists them as failed, but they are probably still
    /// running.
    pub fn silent_members(&self) -> Vec<Member> {
        self.layer.recovery().silent().to_vec()
    }

    /// The member with this name, if it is one of [`Node::silent_members`].
    pub fn silent_member(&self, name: &[u8]) -> Option<Member> {
        self.layer.recovery().silent().get(name).cloned()
    }

    /// The names of [`Node::members`] and [`Node::silent_members`], in no order. A name may appear twice.
    pub fn member_names(&self) -> impl Iterator<Item = Name> {
        self.table().iter().map(Record::name).chain(self.layer.recovery().silent().names()).cloned()
    }

    /// The members with any status that have one of these addresses, in no order.
    pub fn members_at(&self, addresses: &[swim::Address]) -> Vec<Member> {
        let is_wanted = |record: &&Record| addresses.iter().any(|address| record.addr().same_socket(address));
        self.table().iter().filter(is_wanted).map(Record::to_member).collect()
    }

    /// Whether [`Node::member`] returns a member.
    pub fn has_member(&self, name: &[u8]) -> bool {
        self.table().get(name).is_some()
    }

    /// Returns the names of the members that were added, changed or removed since the last call. A name may appear
    /// twice. The node records them from the first call on, so a driver that has called it must keep calling it.
    pub fn take_changed_members(&mut self) -> Vec<Name> {
        self.layer.take_changed_members()
    }

    /// Like [`Node::members`], with the condition of each member.
    pub fn conditions(&self) -> Vec<(Member, Condition)> {
        self.sorted_records().into_iter().map(|record| (record.to_member(), record.condition())).collect()
    }

    /// The condition of the member with this name.
    pub fn condition(&self, name: &[u8]) -> Option<Condition> {
        self.table().get(name).map(Record::condition)
    }

    /// Changes whenever [`Node::conditions`] or [`Node::silent_members`] changes, and when the first state is
    /// merged.
    pub fn members_version(&self) -> u64 {
        self.layer.members_version()
    }

    /// Returns the member with this name.
    pub fn member(&self, name: &[u8]) -> Option<Member> {
        self.table().get(name).map(Record::to_member)
    }

    /// The local member. None if the node's own merge policy rejected it, or if it left and was reaped.
    pub fn local_member(&self) -> Option<Member> {
        self.member(self.name().as_bytes())
    }

    /// Whether this node has waited for [`Config::stale_after`], and may still lack members or their states.
    #[doc(hidden)]
    pub fn has_partial_view(&self) -> bool {
        self.layer.has_partial_view()
    }

    /// The members that have failed, or have not answered since this node started, sorted by name.
    ///
    /// Unlike [`Node::members`], this includes what the snapshot file and the peers know. A name stays until its member
    /// returns, an operator removes it, or [`Config::reconnect_timeout`] has passed.
    pub fn absent_members(&self) -> Vec<Name> {
        self.layer.absent_members().cloned().collect()
    }

    /// The members that have been absent for longer than [`Config::reconnect_timeout`], or that an operator has stopped
    /// waiting for, sorted by name. Nothing waits for them, but a key rotation, for example, should warn about them.
    #[doc(hidden)]
    pub fn expired_members(&self) -> Vec<Name> {
        self.layer.expired_members().cloned().collect()
    }

    /// Timeout of queries that do not set one. It grows with the number of members.
    pub fn default_query_timeout(&self) -> Duration {
        default_timeout(self.config(), cluster_size(self.table()))
    }

    /// Network coordinate of this node. None if coordinates are disabled.
    pub fn coordinate(&self) -> Option<Coordinate> {
        self.layer.coordinates().map(CoordinateTracker::local)
    }

    /// The latest known network coordinate of a member, or of this node. None if the round trip to the member
    /// was not measured yet, if the member was reaped, or if coordinates are disabled.
    pub fn cached_coordinate(&self, name: &[u8]) -> Option<Coordinate> {
        let coordinates = self.layer.coordinates()?;
        if self.cx().is_me(name) { Some(coordinates.local()) } else { coordinates.peer(name) }
    }

    /// Number of known members, whatever their status.
    pub fn member_count(&self) -> usize {
        self.table().len()
    }

    /// Name of this node.
    pub fn name(&self) -> &Name {
        self.cx().name()
    }

    /// The other [sites](Config::site) that do not answer, in the order of their names. A site whose members have all
    /// failed stays in the list until one of them returns, or all are removed.
    pub fn lost_sites(&self) -> Vec<String> {
        self.layer.lost_sites().map(ToString::to_string).collect()
    }

    /// Tags of this node, without its site and its zone.
    pub fn tags(&self) -> &Tags {
        &self.config().tags
    }

    /// Life cycle state of this node.
    pub fn state(&self) -> NodeState {
        self.cx().state()
    }

    /// The current settings. Those of the gossip layer are the initial ones, without the keys.
    pub fn config(&self) -> &Config {
        self.cx().config()
    }

    /// The gossip layer.
    pub fn gossip(&self) -> &Gossip {
        &self.gossip
    }

    /// Returns some of the peers that this node has dialled since the last call, and that have another gossip key.
    #[doc(hidden)]
    pub fn take_key_mismatches(&mut self) -> Vec<Peer> {
        self.gossip.take_key_mismatches()
    }

    /// Counters of the Serf layer.
    pub fn stats(&self) -> &Stats {
        &self.cx().stats
    }

    /// Returns how many user events of each name were received since the last call, for at most 64 frequent
    /// names.
    pub fn take_event_names(&mut self) -> Vec<(Name, u64)> {
        self.layer.take_event_names()
    }

    /// Like [`Node::take_event_names`], for queries.
    pub fn take_query_names(&mut self) -> Vec<(Name, u64)> {
        self.layer.take_query_names()
    }

    /// Current gauges: numbers of members, clocks and queue lengths.
    pub fn gauges(&self) -> Gauges {
        self.layer.gauges(&self.gossip)
    }

    /// How complete the view of this node is at this time. A phase can end with time alone, without a timer.
    #[doc(hidden)]
    pub fn readiness(&self, now: Instant) -> Readiness {
        self.layer.readiness(now)
    }

    /// How far the answers of this node can be trusted at this time.
    #[doc(hidden)]
    pub fn knowledge(&self, now: Instant) -> Knowledge {
        self.layer.knowledge(now)
    }

    /// Checks the size of a user event without sending it.
    ///
    /// # Errors
    /// [`Command::UserEvent`] would fail with this error.
    #[doc(hidden)]
    pub fn check_event(&self, name: &Name, payload: &[u8]) -> Result<(), Failure> {
        self.layer.check_event(&NewEvent { name, payload, coalesce: true })
    }

    /// Checks the size of a query without sending it.
    ///
    /// # Errors
    /// [`Command::Query`] would fail with this error.
    #[doc(hidden)]
    pub fn check_query(&self, query: &crate::serf::query::Query) -> Result<(), Failure> {
        self.layer.check_query(query)
    }

    /// The time by which this phase normally ends. A client that waits until then gets a late answer instead
    /// of an error. A longer wait is usually in vain.
    #[doc(hidden)]
    pub fn expected_end(&self, phase: Readiness) -> Instant {
        let awaits_states = phase == Readiness::Settling && self.cx().enforces_roles();
        self.layer.recovery().first_state().expected_end(if awaits_states {
            Readiness::HasMembers
        } else {
            phase
        })
    }

    /// Flushes coalesced events and requests the last writes of the snapshot and the replicated state.
    /// [`Machine::poll`] returns them.
    ///
    /// For drivers that end a node without [`Command::Shutdown`]. Later changes are not recorded.
    pub fn finish(&mut self) {
        self.layer.finish();
    }

    /// Advertises another address, and tells the members. Returns false if the node is leaving, or if its policies reject
    /// the address.
    #[doc(hidden)]
    pub fn move_to(&mut self, now: Instant, address: swim::Address) -> bool {
        self.cx_mut().set_now(now);
        let has_moved =
            self.cx().is_alive() && self.gossip.move_to(&mut Cx::new(now, &mut *self.layer, None), address);
        if has_moved {
            self.layer.moved(self.gossip.local());
            self.after_input();
        }
        has_moved
    }

    fn cx(&self) -> &Context {
        self.layer.context()
    }

    fn cx_mut(&mut self) -> &mut Context {
        self.layer.context_mut()
    }

    fn table(&self) -> &Table {
        self.layer.members().table()
    }

    #[cfg(test)]
    pub(crate) fn layer(&self) -> &Layer {
        &self.layer
    }

    #[cfg(test)]
    pub(crate) fn layer_mut(&mut self) -> &mut Layer {
        &mut self.layer
    }

    // Commands

    fn run_command(&mut self, command: Command) {
        match command {
            Command::Join { id, peers, ignore_old } => {
                self.request_join(Joiner::Command(id), peers, ignore_old);
            }
            Command::Abandon(id) => {
                self.layer.abandon(id, self.tasks.of_join(id));
                self.end_abandoned_join();
            }
            Command::EndAnsweredJoins => self.end_join_early(swim::Command::EndAnsweredJoins),
            Command::Leave { id } => self.begin_leave(id),
            Command::Shutdown { id } => self.shut_down(id),
            Command::CloseQuery { id } => self.layer.close_query(id),
            Command::ForceLeave { id, .. }
            | Command::SetTags { id, .. }
            | Command::Ping { id, .. }
            | Command::UserEvent { id, .. }
            | Command::Query { id, .. }
            | Command::Respond { id, .. }
            | Command::Write { id, .. }
            | Command::Request { id, .. }
            | Command::Reply { id, .. }
            | Command::LockKeys { id, .. }
            | Command::ChangeKeys { id, .. }
            | Command::Expel { id, .. }
            | Command::Pause { id, .. }
            | Command::HandOver { id }
            | Command::Decide { id, .. }
                if self.state() == NodeState::Shutdown =>
            {
                self.cx_mut().fail(id, Failure::Shutdown);
            }
            Command::ForceLeave { id, name, prune } => self.force_leave(id, &LeaveRequest { name, prune }),
            Command::SetTags { id, tags } => self.set_tags(id, tags),
            Command::Ping { id, peer } => {
                self.start_gossip_command(Task::Ping(id), |id| swim::Command::Ping { id, peer });
            }
            Command::UserEvent { id, name, payload, coalesce } => {
                let result = self.layer.fire_event(&NewEvent { name: &name, payload: &payload, coalesce });
                self.report_result(id, result);
            }
            Command::Query { id, query } => {
                if let Err(failure) = self.layer.start_query(Requester::Caller(id), &query) {
                    self.cx_mut().fail(id, failure);
                }
            }
            Command::Respond { id, key, payload } => {
                let result = self.layer.respond(key, &payload);
                self.report_result(id, result);
            }
            Command::Write { id, write } => self.layer.write(id, write),
            Command::Request { id, to, body, timeout } => {
                if let Err(failure) = self.layer.send_request(id, NewRequest { to, body: &body, timeout }) {
                    self.cx_mut().fail(id, failure);
                }
            }
            Command::Reply { id, key, response } => {
                let result = self.layer.reply(key, response.as_deref().map_err(String::as_str));
                self.report_result(id, result);
            }
            Command::LockKeys { id, is_locked } => {
                self.layer.lock_keys(is_locked);
                self.cx_mut().complete(id, Outcome::Ok);
            }
            Command::ChangeKeys { id, change } => {
                let result = self.gossip.change_keyring(change);
                self.report_result(id, result.map_err(|error| Failure::Gossip(error.into())));
            }
            Command::Expel { id, name } => {
                self.expel(name);
                self.cx_mut().complete(id, Outcome::Ok);
            }
            Command::Pause { id, duration } => self.pause(id, duration),
            Command::HandOver { id } => self.layer.hand_over(Some(id)),
            Command::Decide { id, decision } => self.layer.decide(id, decision),
            Command::RecordRefusal { sender, error } => {
                self.cx_mut().record_refusal("call", sender.as_bytes(), &error);
            }
            Command::Seeds(list, command) => self.layer.seed_command(list, command),
            Command::AnswerForSeeds(names) => self.gossip.set_seed_aliases(&names),
            Command::StateStored { result } => self.layer.state_stored(result),
            Command::KeysStored { key, result } => self.layer.keys_stored(key, result),
            Command::SnapshotWritten { done } => self.layer.snapshot_written(done),
        }
    }

    fn request_join(&mut self, joiner: Joiner, peers: Vec<Peer>, ignore_old: bool) {
        let old_events = if ignore_old { OldEvents::Ignore } else { OldEvents::Replay };
        if let Some(join) = self.layer.request_join(JoinRequest { joiner, peers, old_events }) {
            self.start_push_pull(Task::Join(join.joiner), join.peers);
        }
        self.end_abandoned_join();
    }

    fn end_join_early(&mut self, command: swim::Command) {
        self.layer.let_join_linger();
        self.run_gossip_command(command);
    }

    fn end_abandoned_join(&mut self) {
        if let Some(task) = self.layer.take_abandoned_join() {
            self.end_join_early(swim::Command::EndJoin(task));
        }
    }

    fn report_result(&mut self, id: CommandId, result: Result<(), Failure>) {
        match result {
            Ok(()) => self.cx_mut().complete(id, Outcome::Ok),
            Err(failure) => self.cx_mut().fail(id, failure),
        }
    }

    /// Leaves in three steps. The leave intent comes first, so that other members do not treat this node as
    /// failed. The gossip layer's leave message follows, after the handover. Then this node still answers peers for
    /// `leave_propagate_delay`.
    fn begin_leave(&mut self, id: CommandId) {
        match self.state() {
            NodeState::Left => self.cx_mut().complete(id, Outcome::Ok),
            NodeState::Shutdown => self.cx_mut().fail(id, Failure::CannotLeave),
            NodeState::Leaving => self.leave.add_command(id),
            NodeState::Alive => {
                self.leave.add_command(id);
                self.leave.begin(self.layer.context());
                self.layer.begin_leave();
                if self.gossip.is_name_taken() {
                    let text = format_args!("not announcing the leave, because another member has this name");
                    self.cx_mut().log(Severity::Warn, text);
                    return self.leave.end_intent();
                }

                let request = LeaveRequest { name: self.name().clone(), prune: false };
                let intent = self.layer.declare_leave(&request);
                if self.table().has_alive_peers(self.name()) && self.fits_in_datagram(&intent) {
                    self.start_broadcast(Task::LeaveIntent, &intent);
                    self.tell_other_programs(&intent);
                } else {
                    self.leave.end_intent();
                }
            }
        }
    }

    /// Sends the leave intent directly to each member without the mark, because their gossip may miss some members.
    fn tell_other_programs(&mut self, intent: &[u8]) {
        let others = self.table().with_status(Status::Alive).filter(|record| !record.reads_state());
        let peers: Vec<Peer> = others.map(Record::to_peer).collect();
        if !peers.is_empty() {
            self.leave.await_other_programs(self.layer.context());
        }
        peers.into_iter().for_each(|peer| self.cx_mut().send(peer, intent.to_vec()));
    }

    fn end_leave_if_complete(&mut self) {
        if let Some(end) = self.leave.end(self.cx(), self.layer.persistence()) {
            let cx = self.layer.context_mut();
            cx.set_state(NodeState::Left);
            self.leave.complete(cx, end);
        }
    }

    fn force_leave(&mut self, id: CommandId, request: &LeaveRequest) {
        // The member itself is a recipient: if it is alive, it refutes the leave.
        let name = request.name.as_bytes();
        let is_present_peer = !self.cx().is_me(name) && self.table().is_present(name);
        let has_recipients = is_present_peer || self.table().has_alive_peers(self.name());

        let intent = self.layer.force_leave(request);
        if !has_recipients {
            self.cx_mut().complete(id, Outcome::Ok);
        } else if self.fits_in_datagram(&intent) {
            self.start_broadcast(Task::ForceLeave(id), &intent);
        } else {
            self.cx_mut().fail(id, Failure::NameTooLong(name.len()));
        }
    }

    fn expel(&mut self, name: Name) {
        if self.cx().is_me(name.as_bytes()) {
            return;
        }

        // A member is pruned only after it is gone in the gossip layer.
        let now = self.cx().now();
        self.gossip.declare_left(&mut Cx::new(now, &mut *self.layer, None), name.as_bytes());
        self.layer.prune(name);
    }

    fn pause(&mut self, id: CommandId, duration: Duration) {
        self.cx_mut().outbox.keep_back();
        let now = self.cx().now();
        self.gossip.pause(&mut Cx::new(now, &mut *self.layer, None), duration);
        self.cx_mut().complete(id, Outcome::Ok);
    }

    fn set_tags(&mut self, id: CommandId, tags: Tags) {
        let meta = match mark::meta(self.config(), &tags, self.layer.replica().has_disk()) {
            Ok(meta) => meta,
            Err(too_long) => return self.cx_mut().fail(id, too_long.into()),
        };

        let timeout = self.config().broadcast_timeout;
        let update = |id| swim::Command::UpdateMeta { id, meta: meta.clone(), timeout };
        self.start_gossip_command(Task::SetTags(id), update);

        // The gossip layer rejects new tags if the local policy does, or if this node has left.
        if *self.gossip.local().meta == *meta {
            self.cx_mut().set_tags(tags);
            self.layer.announce(&meta);
            warn_of_missing_mark(self.cx_mut(), &meta);
        }
    }

    fn shut_down(&mut self, id: CommandId) {
        if self.state() < NodeState::Left {
            self.cx_mut().log(Severity::Warn, format_args!("Shutdown without a Leave"));
        }

        self.stop();
        self.cx_mut().complete(id, Outcome::Ok);
    }

    /// Ignores all further input, and fails all commands that still wait.
    fn stop(&mut self) {
        self.layer.shut_down();
        self.tasks.cancel(self.layer.context_mut());
        self.layer.cancel_joins();
        self.leave.cancel(self.layer.context_mut());
    }

    // Tasks

    fn start_gossip_command(&mut self, task: Task, command: impl FnOnce(CommandId) -> swim::Command) {
        let id = self.tasks.insert(task, None);
        self.run_gossip_command(command(id));
    }

    fn run_gossip_command(&mut self, command: swim::Command) {
        let now = self.cx().now();
        self.gossip.handle(now, Input::Command(command), &mut *self.layer);
    }

    fn start_push_pull(&mut self, task: Task, peers: Vec<Peer>) {
        self.start_gossip_command(task, |id| swim::Command::Join { id, peers });
    }

    fn start_gossip_leave(&mut self) {
        let timeout = self.config().broadcast_timeout;
        self.start_gossip_command(Task::GossipLeave, |id| swim::Command::Leave { id, timeout });
    }

    /// Sends a ping that carries no gossip.
    fn start_bare_ping(&mut self, task: Task, peer: Peer) {
        let id = self.tasks.insert(task, None);
        let now = self.cx().now();
        self.gossip.ping_on_request(&mut Cx::new(now, &mut *self.layer, None), id, peer, false);
    }

    fn fits_in_datagram(&self, intent: &[u8]) -> bool {
        intent.len() <= self.cx().queues.room()
    }

    /// The intent must fit in a datagram.
    fn start_broadcast(&mut self, task: Task, intent: &[u8]) {
        let timeout = self.cx().now() + self.config().broadcast_timeout;
        let id = self.tasks.insert(task, Some(timeout));
        self.cx_mut().broadcast_awaited(intent, id);
    }

    /// Begins the calls to lost members and seeds that are due.
    fn call_contacts(&mut self) {
        self.layer.advance_contacts();
        while let Some(step) = self.layer.take_contact_step() {
            match step {
                Step::Ping(callee) => self.start_bare_ping(Task::PingContact(callee.clone()), callee.peer),
                Step::Reconnect { peer, .. } => self.start_push_pull(Task::Reconnect, vec![peer]),
                Step::JoinSeeds { list, peers, ignore_old } => {
                    self.request_join(Joiner::Seeds(list), peers, ignore_old);
                }
                Step::Report(list, event) => self.cx_mut().outbox.push(Event::Seeds(list, event)),
            }
        }
    }

    fn begin_rejoin_round(&mut self) {
        if let Some(peer) = self.layer.begin_rejoin_round() {
            self.start_push_pull(Task::Rejoin, vec![peer]);
        }
    }

    /// Handles a broadcast that was sent often enough, or was dropped.
    fn broadcast_ended(&mut self, id: CommandId) {
        match self.tasks.remove(id) {
            Some(Task::ForceLeave(id)) => self.cx_mut().complete(id, Outcome::Ok),
            Some(Task::LeaveIntent) => self.leave.end_intent(),
            _ => {}
        }
    }

    fn broadcast_timed_out(&mut self, task: &Task) {
        match task {
            Task::ForceLeave(id) => self.cx_mut().fail(*id, Failure::ForceLeaveTimeout),
            Task::LeaveIntent => {
                self.cx_mut().log(Severity::Warn, format_args!("timeout while waiting for graceful leave"));
                self.leave.end_intent();
            }
            _ => {}
        }
    }

    fn gossip_command_ended(&mut self, id: CommandId, outcome: swim::Outcome) {
        use swim::Outcome::{Failed, Joined, Pong};

        let Some(task) = self.tasks.remove(id) else { return };
        match (task, outcome) {
            (Task::Join(joiner), Joined { contacted, failed }) => {
                if let Some(next) = self.layer.end_join(joiner, contacted, failed) {
                    self.start_push_pull(Task::Join(next.joiner), next.peers);
                }
            }
            (Task::Rejoin, Joined { contacted, failed, .. }) => {
                // If a node with another name has answered, the rejoin tries other remembered names there. Names repeat
                // across clusters, so that is only safe if a gossip key proves that the node is of this cluster.
                if !self.gossip.keyring().is_empty() {
                    self.layer.rejoin_failed(&failed);
                }
                if let Some(next) = self.layer.rejoin_attempt_ended(&contacted) {
                    self.start_push_pull(Task::Rejoin, vec![next]);
                }
            }
            (Task::Reconnect, Joined { failed, .. }) => self.layer.reconnect_failed(&failed),
            (Task::PingContact(callee), Pong(_)) => self.layer.contact_answered(callee),
            (Task::Stream(stream), outcome) => self.layer.stream_ended(&stream, outcome),
            (Task::PingWinner, outcome) => self.layer.winner_ping_ended(&outcome),
            (Task::PingFormerName, outcome) => self.layer.former_name_ping_ended(&outcome),
            (Task::GossipLeave, outcome) => {
                if let Failed(err) = outcome {
                    let text = format_args!("timeout waiting for leave broadcast: {err}");
                    self.cx_mut().notice(Severity::Warn, Topic::Membership, text);
                }
                self.leave.begin_propagation(self.layer.context());
            }
            (Task::SetTags(id), Failed(swim::Failure::Timeout)) => {
                self.cx_mut().fail(id, Failure::TagsTimeout)
            }
            (Task::Ping(id), Pong(time)) => self.cx_mut().complete(id, Outcome::Pong(time)),
            (Task::SetTags(id) | Task::Ping(id), Failed(err)) => self.cx_mut().fail(id, Failure::Gossip(err)),
            (Task::SetTags(id), _) => self.cx_mut().complete(id, Outcome::Ok),
            _ => {}
        }
    }

    // Deadlines

    fn handle_deadlines(&mut self) {
        self.layer.reap_if_due();
        self.layer.end_due_delays();

        for peer in self.layer.begin_due_fetch() {
            self.start_push_pull(Task::Fetch, vec![peer]);
        }

        self.layer.handle_local_deadlines();
        while let Some(task) = self.tasks.remove_expired(self.layer.context()) {
            self.broadcast_timed_out(&task);
        }
        if self.cx().is_due(self.layer.recovery().next_rejoin_round()) {
            self.begin_rejoin_round();
        }
    }

    /// The next deadline of the Serf layer.
    fn next_deadline(&self) -> Option<Deadline> {
        let wait = self.leave.waits_until(self.cx(), self.layer.requests());
        let leave = wait.or_else(|| self.leave.next_deadline(self.cx()));
        let next_task = self.tasks.next_timeout().into_iter().chain(leave).min();
        self.layer.next_deadline(next_task)
    }

    /// Passes the messages for single peers, and the gossip of state, to the gossip layer.
    fn send_queued(&mut self) {
        let now = self.cx().now();
        for datagram in self.cx_mut().take_datagrams() {
            self.gossip.send_user(&datagram.to, &datagram.message);
        }

        // While another member has this node's name, this node's state would replace that member's, so it is withheld.
        let is_name_taken = self.gossip.is_name_taken();
        if mem::replace(&mut self.has_withheld_state, is_name_taken) && !is_name_taken {
            self.layer.name_regained();
        }
        for change in self.cx_mut().take_state_gossip() {
            if !is_name_taken {
                self.gossip.gossip_state(change.readers, change.subject, &change.message, change.origin);
            }
        }

        while let Some((message, stream)) = self.cx_mut().streams.open_next() {
            let id = self.tasks.insert(Task::Stream(stream), None);
            self.gossip.send_bulk(now, id, message.to, &message.bytes);
        }
    }

    /// Runs the work that an input has queued, updates the deadlines, and wakes the gossip layer.
    fn after_input(&mut self) {
        if self.state() == NodeState::Shutdown {
            return;
        }
        if self.layer.conflict().is_name_lost() {
            self.stop();
            return;
        }

        self.cx_mut().workload = self.gossip.workload();
        self.end_leave_if_complete();
        self.layer.begin_due_vote();
        if let Some(winner) = self.layer.begin_winner_ping() {
            self.start_bare_ping(Task::PingWinner, winner);
        }
        self.layer.restore_members(&mut self.gossip);
        self.call_contacts();
        if let Some(former) = self.layer.remove_former_self() {
            self.start_bare_ping(Task::PingFormerName, former);
        }
        self.layer.follow_roster();
        for peer in self.layer.take_roster_recipients() {
            self.start_push_pull(Task::Fetch, vec![peer]);
        }
        self.layer.run_key_queries(&mut self.gossip);
        self.layer.advance_replica();
        self.send_queued();
        for id in self.cx_mut().queues.finished() {
            self.broadcast_ended(id);
        }
        // Finish the handover and the responses first: peers neither fetch from nor wait for a member that has left.
        if !self.layer.replica().is_handing_over()
            && self.leave.waits_until(self.cx(), self.layer.requests()).is_none()
            && self.leave.take_intent_end()
        {
            self.start_gossip_leave();
        }

        self.layer.schedule_deadlines(self.gossip.last_answer());
        self.layer.request_due_write();

        let now = self.cx().now();
        self.gossip.wake(now, &mut *self.layer);
    }
}

fn warn_of_missing_mark(cx: &mut Context, meta: &[u8]) {
    if let Some(text) = mark::warning(cx.config(), meta) {
        cx.notice(Severity::Warn, Topic::Config, format_args!("{text}"));
    }
}

impl Machine for Node {
    type Command = Command;
    type Event = Event;

    fn handle(&mut self, now: Instant, input: Input<'_, Command>) {
        self.cx_mut().set_now(now);

        let is_timeout = matches!(input, Input::Timeout);
        match input {
            Input::Command(command) => self.run_command(command),
            _ if self.state() == NodeState::Shutdown => return,
            input => self.gossip.run(&mut Cx::new(now, &mut *self.layer, None), input, |_, _, _| {}),
        }

        if is_timeout {
            self.handle_deadlines();
        }
        self.after_input();
    }

    fn poll(&mut self) -> Output<Event> {
        loop {
            if let Some(event) = self.cx_mut().outbox.pop() {
                return Output::Event(event);
            }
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
                Output::Timeout(gossip_due, gossip_reason) => {
                    return match self.next_deadline() {
                        Some(own) if gossip_due.is_none_or(|at| own.at < at) => {
                            Output::Timeout(Some(own.at), own.reason)
                        }
                        _ => Output::Timeout(gossip_due, gossip_reason),
                    };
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
