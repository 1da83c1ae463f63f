//! [`Layer`]: the coordinator of the parts, and the [`Delegate`] of the gossip layer.
//!
//! The layer routes messages, notifications, full states and deadlines to its parts. A part returns what has
//! happened, and the layer passes that on to the others.
//!
//! A delegate cannot call back into the gossip layer. So events, broadcasts and datagrams wait in the
//! [`Context`], and peers to contact are returned to the node.

mod absences;
mod delegate;
mod full_states;
mod member_changes;
mod messages;
mod restarts;
mod sites;
mod trust;

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use crate::serf::command::{Failure, Outcome};
use crate::serf::config::Config;
use crate::serf::context::Context;
use crate::serf::coordinate::tracker::CoordinateTracker;
use crate::serf::deadline::Deadline;
use crate::serf::delivery::cutoff::{Cutoff, Times};
use crate::serf::delivery::early::EarlyMessages;
use crate::serf::events::{Events, NewEvent};
use crate::serf::flapping::Flapping;
use crate::serf::joins::{JoinRequest, Joiner, Joins};
use crate::serf::keys::{KeyAnswer, KeyQueries, KeyStep};
use crate::serf::member::{NodeState, Status};
use crate::serf::members::Members;
use crate::serf::members::name_conflict::NameConflict;
use crate::serf::message::encode;
use crate::serf::output::broadcast::QueueKind;
use crate::serf::output::streams::OpenStream;
use crate::serf::patience::Patience;
use crate::serf::persistence::{Persistence, repair_clocks};
use crate::serf::queries::Queries;
use crate::serf::queries::outgoing::Requester;
use crate::serf::query::{Query, QueryKey};
use crate::serf::readiness::{Certainty, Knowledge, Readiness};
use crate::serf::recovery::Recovery;
use crate::serf::replication::replica::{Cluster, Replica, Seeds, Set, check_exchange};
use crate::serf::request::RequestKey;
use crate::serf::requests::{NewRequest, Requests};
use crate::serf::roster::Roster;
use crate::serf::sites::LostSites;
use crate::serf::snapshot::Snapshot;
use crate::serf::snapshot::record::Clock;
use crate::serf::state::{Decision, StateError, Write};
use crate::serf::stats::Gauges;
use crate::serf::verified_events::VerifiedEvents;
use crate::swim::{
    self, Address, Callee, CommandId, ExchangeError, Gossip, Instant, ListId, Name, Origin, Peer, Reason,
    Rng, SeedCommand, State, Step,
};
use crate::wire::MessageKind;
use crate::wire::serf::Leave;

/// How long after its join a renamed node waits for the failure of its former self: longer than a suspicion lasts.
const FORMER_NAME_TIME: Duration = Duration::from_secs(120);

pub(crate) struct Layer {
    cx: Context,
    members: Members,
    roster: Roster,
    /// The number of absent members in the roster. It is cached, because the gauges are read often.
    absent_count: usize,
    patience: Patience,
    flapping: Flapping,
    sites: LostSites,
    site_flapping: Flapping,
    conflict: NameConflict,
    joins: Joins,
    recovery: Recovery,
    cutoff: Cutoff,
    early: EarlyMessages,
    events: Events,
    queries: Queries,
    key_queries: KeyQueries,
    /// None if coordinates are disabled.
    coordinates: Option<CoordinateTracker>,
    persistence: Persistence,
    replica: Replica,
    requests: Requests,
    /// Unused unless the node enforces roles.
    verified_events: VerifiedEvents,
    /// The name that this node had before it was renamed. Kept until the cluster has been told to remove it.
    former_name: Option<Name>,
    is_pinging_former_name: bool,
}

impl Layer {
    /// Creates a layer without members. It continues from the snapshot, if there is one.
    pub(crate) fn new(mut config: Config, mut rng: Rng, now: Instant) -> Self {
        let snapshot = config.snapshot.take();
        let coordinate_seed = if config.disable_coordinates { None } else { Some(rng.seed()) };
        let hash_seed = rng.next_u64();

        let stored_state = config.stored_state.take();
        let former_name = stored_state.as_ref().and_then(|stored| stored.former_name.clone());
        let mut cx = Context::new(config, rng, now);
        let replica = Replica::new(&mut cx, stored_state);
        let no_snapshot = Snapshot::default();
        let restored = snapshot.as_ref().unwrap_or(&no_snapshot);
        let roster = Roster::restore(&cx, restored, replica.cluster_size(), former_name.as_ref());
        let config = cx.config();

        let mut layer = Self {
            members: Members::new(hash_seed),
            roster,
            absent_count: 0,
            patience: Patience::default(),
            flapping: Flapping::default(),
            sites: LostSites::default(),
            site_flapping: Flapping::default(),
            conflict: NameConflict::default(),
            joins: Joins::default(),
            recovery: Recovery::new(&cx),
            cutoff: Cutoff::new(config),
            early: EarlyMessages::default(),
            events: Events::new(config, hash_seed),
            queries: Queries::new(config, hash_seed),
            key_queries: KeyQueries::new(config.keys_locked),
            coordinates: coordinate_seed.map(|seed| CoordinateTracker::new(Rng::from_seed(seed), hash_seed)),
            persistence: Persistence::default(),
            replica,
            former_name,
            is_pinging_former_name: false,
            requests: Requests::default(),
            verified_events: VerifiedEvents::default(),
            cx,
        };
        if let Some(snapshot) = snapshot {
            layer.restore(snapshot);
        }
        layer.recovery.schedule_settling(&layer.cx, layer.members.table());
        layer
    }

    fn restore(&mut self, mut snapshot: Snapshot) {
        repair_clocks(&mut snapshot);
        self.members.restore(&snapshot);
        self.events.restore(&snapshot);
        self.queries.restore(&snapshot);
        self.recovery.restore(&self.cx, &snapshot, self.former_name.as_ref());
        if let Some((me, former)) = snapshot.known.iter().find(|(name, _)| name == self.cx.name()) {
            self.conflict.disputes.record_move(self.cx.now(), me, former);
        }

        let restored = self.clocks();
        self.cutoff.restore(self.cx.name(), &snapshot, restored);
        // A closed node confirms nothing anyway, and no command could end its wait.
        if snapshot.lacks_withheld_values && self.cx.config().exchanges_values {
            self.replica.record_withheld();
        }
        self.persistence = Persistence::new(&mut self.cx, snapshot);
    }

    // State

    pub(crate) fn context(&self) -> &Context {
        &self.cx
    }

    pub(crate) fn context_mut(&mut self) -> &mut Context {
        &mut self.cx
    }

    pub(crate) fn members(&self) -> &Members {
        &self.members
    }

    pub(crate) fn conflict(&self) -> &NameConflict {
        &self.conflict
    }

    pub(crate) fn recovery(&self) -> &Recovery {
        &self.recovery
    }

    pub(crate) fn coordinates(&self) -> Option<&CoordinateTracker> {
        self.coordinates.as_ref()
    }

    pub(crate) fn persistence(&self) -> &Persistence {
        &self.persistence
    }

    pub(crate) fn replica(&self) -> &Replica {
        &self.replica
    }

    /// The replica, if it has caught up with this set.
    pub(crate) fn caught_up_replica(&self, set: Set) -> Result<&Replica, StateError> {
        self.replica.check_caught_up(&self.cx, self.members.table(), self.cluster(), set)?;
        Ok(&self.replica)
    }

    fn cluster(&self) -> Cluster {
        self.recovery.cluster(&self.cx, self.members.table(), &self.joins)
    }

    pub(crate) fn knowledge(&self, now: Instant) -> Knowledge {
        let values = match self.caught_up_replica(Set::Values) {
            _ if !self.exchanges_values() => Certainty::NotExchanged,
            _ if self.replica.is_confirmed(self.cluster()) => Certainty::Confirmed,
            _ if self.replica.is_possibly_stale() => Certainty::PossiblyStale,
            Ok(_) => Certainty::FromDisk,
            Err(_) => Certainty::Waiting,
        };
        let is_apart = self.replica.is_apart(self.members.table());
        Knowledge { values, is_apart, ..Knowledge::of_phase(self.readiness(now), self.has_partial_view()) }
    }

    pub(crate) fn readiness(&self, now: Instant) -> Readiness {
        let table = self.members.table();
        let lacks = |set| self.caught_up_replica(set).is_err_and(|error| error == StateError::NotCaughtUp);

        // A node that saw all its peers go stops joining after its wait, and serves as it did before it stopped.
        let was_last = || self.patience.is_over() && table.len() == 1 && self.roster.has_seen_all_go();

        if self.recovery.awaits_state(&self.cx, table) && !was_last() {
            Readiness::Joining
        } else if self.recovery.first_state().is_settling(now) {
            Readiness::Settling
        } else if table.len() > 1 && lacks(Set::MemberStates) {
            // A node that enforces roles can't verify any member until it has the member states.
            if self.cx.enforces_roles() { Readiness::Settling } else { Readiness::HasMembers }
        } else if !self.serves_values() {
            Readiness::HasMemberStates
        } else {
            Readiness::HasState
        }
    }

    /// Whether this node exchanges values, and does not have those of its cluster yet.
    pub(crate) fn awaits_values(&self) -> bool {
        self.exchanges_values() && !self.replica.is_confirmed(self.cluster())
    }

    fn exchanges_values(&self) -> bool {
        check_exchange(&self.cx, self.members.table()).is_ok()
    }

    /// Increases whenever the members change, or how far they can be trusted.
    pub(crate) fn members_version(&self) -> u64 {
        self.members.table().version() + self.recovery.version() + self.patience.version()
    }

    fn seeds(&self) -> Option<Seeds> {
        self.recovery.seeds(&self.cx, self.members.table(), &self.roster)
    }

    #[cfg(test)]
    pub(crate) fn queries(&self) -> &Queries {
        &self.queries
    }

    #[cfg(test)]
    pub(crate) fn joins_mut(&mut self) -> &mut Joins {
        &mut self.joins
    }

    pub(crate) fn take_changed_members(&mut self) -> Vec<Name> {
        self.members.take_changed()
    }

    pub(crate) fn take_event_names(&mut self) -> Vec<(Name, u64)> {
        self.events.take_names()
    }

    pub(crate) fn take_query_names(&mut self) -> Vec<(Name, u64)> {
        self.queries.take_names()
    }

    pub(crate) fn gauges(&self, gossip: &Gossip) -> Gauges {
        let table = self.members.table();
        let queues = &self.cx.queues;
        let gauges = Gauges {
            members: table.len(),
            leaving: table.count(Status::Leaving),
            failed: table.count(Status::Failed),
            left: table.count(Status::Left),
            suspected: gossip.members().count(State::Suspect),
            unreachable: table.unreachable(),
            rejoining: self.recovery.is_rejoining(),
            awaits_state: self.recovery.awaits_state(&self.cx, table),
            rejoined: self.recovery.first_state().has_rejoined(),
            cut_off: !self.recovery.silent().is_empty(),
            absent: self.absent_count,
            possibly_stale: self.patience.is_over(),
            disputed_names: self.conflict.disputes.count(self.cx.now()),
            health_score: gossip.health(),
            stream_only_probes: gossip.stream_only_probes(),
            member_time: self.members.time(),
            event_time: self.events.time(),
            query_time: self.queries.time(),
            intent_queue: queues.len(QueueKind::OwnIntent) + queues.len(QueueKind::Intent),
            event_queue: queues.len(QueueKind::OwnEvent) + queues.len(QueueKind::Event),
            query_queue: queues.len(QueueKind::OwnQuery) + queues.len(QueueKind::Query),
            gossip_queue: gossip.queued(),
            encrypted: !gossip.keyring().is_empty(),
            coordinate_resets: self.coordinates().map(CoordinateTracker::resets),
            ..Gauges::default()
        };
        self.replica.add_gauges(&self.cx, table, self.cluster(), gauges)
    }

    fn clocks(&self) -> Times {
        Times { event: self.events.time(), query: self.queries.time() }
    }

    // Commands

    /// Returns the request if it runs at once.
    pub(crate) fn request_join(&mut self, request: JoinRequest) -> Option<JoinRequest> {
        self.replica.record_join_request(&mut self.cx);
        self.joins.request(&mut self.cx, request)
    }

    /// Completes the running join. Returns the one that runs next.
    pub(crate) fn end_join(
        &mut self,
        joiner: Joiner,
        contacted: Vec<Address>,
        failed: Vec<(Address, ExchangeError)>,
    ) -> Option<JoinRequest> {
        if !contacted.is_empty() {
            self.joins.mark_joined();
            self.replica.record_seeds(&contacted);
            // A join intent would cancel a leave that has begun in the meantime.
            if self.cx.is_alive() {
                self.members.announce_join(&mut self.cx);
            }
        }

        match joiner {
            Joiner::Command(id) => self.cx.complete(id, Outcome::Joined { contacted, failed }),
            Joiner::Seeds(list) => {
                self.recovery.seeds_called(&mut self.cx, self.members.table(), list, contacted, failed);
            }
        }
        self.joins.advance(&mut self.cx)
    }

    /// `join` is the task of the command, if it is a running join.
    pub(crate) fn abandon(&mut self, id: CommandId, join: Option<CommandId>) {
        self.joins.abandon(&mut self.cx, id, join);
        self.requests.abandon(&mut self.cx, id);
    }

    pub(crate) fn let_join_linger(&mut self) {
        self.joins.linger(&self.cx);
    }

    pub(crate) fn take_abandoned_join(&mut self) -> Option<CommandId> {
        self.joins.take_obstacle()
    }

    pub(crate) fn requests(&self) -> &Requests {
        &self.requests
    }

    pub(crate) fn cancel_joins(&mut self) {
        self.joins.cancel(&mut self.cx);
    }

    /// Follows the gossip layer to a new address of this node.
    pub(crate) fn moved(&mut self, local: &swim::Member) {
        self.cx.set_address(local.addr.clone());
        self.persistence.record_own_address(&self.cx);
        self.announce(&local.meta);
        self.gossip_own_state();
    }

    /// Gossips the state of this node again, for peers that have dropped it or never had it.
    pub(crate) fn gossip_own_state(&mut self) {
        self.replica.joined(&mut self.cx);
    }

    pub(crate) fn begin_leave(&mut self) {
        self.cx.set_state(NodeState::Leaving);
        self.recovery.cancel_rejoin();
        self.persistence.record_leave(&self.members);
        self.hand_over(None);
    }

    /// Applies a new leave intent on this node. Returns the message for the other members.
    pub(crate) fn declare_leave(&mut self, request: &LeaveRequest) -> Vec<u8> {
        let ltime = self.members.next_intent_time();
        let leave = Leave { ltime, node: request.name.as_bytes(), prune: request.prune };
        self.apply_leave(&leave);
        encode(MessageKind::Leave, &leave)
    }

    /// Like [`Layer::declare_leave`], for the command of an operator.
    pub(crate) fn force_leave(&mut self, request: &LeaveRequest) -> Vec<u8> {
        if self.members.table().get(request.name.as_bytes()).is_none() {
            self.remove_unlisted(&request.name);
        }
        self.declare_leave(request)
    }

    /// Removes the member that this node was before it got another name. While that member is listed at another address,
    /// it is returned as the target of a ping instead.
    pub(crate) fn remove_former_self(&mut self) -> Option<Peer> {
        let name = self.former_name.as_ref()?;
        let merged_at = self.recovery.first_state().merged_at()?;
        if self.cx.now().since(merged_at) > FORMER_NAME_TIME || name == self.cx.name() {
            self.former_name = None;
            return None;
        }

        if let Some(record) = self.members.table().get(name.as_bytes())
            && record.status().is_present()
            && !self.cx.is_our_address(record.addr())
        {
            return (!mem::replace(&mut self.is_pinging_former_name, true)).then(|| record.to_peer());
        }

        let intent = self.declare_leave(&LeaveRequest { name: name.clone(), prune: true });
        self.cx.broadcast(QueueKind::OwnIntent, &intent, None, Origin::UNKNOWN);
        self.former_name = None;
        None
    }

    /// If the former name answers, this node runs on a clone of that member's disk. That member is then not removed, so
    /// that its later failure stays visible.
    pub(crate) fn former_name_ping_ended(&mut self, outcome: &swim::Outcome) {
        self.is_pinging_former_name = false;
        if let swim::Outcome::Pong(_) = outcome {
            self.former_name = None;
        }
    }

    /// Removes a member that is gone in the gossip layer, and ends all attempts to contact it.
    pub(crate) fn prune(&mut self, name: Name) {
        self.recovery.stop_waiting_for(&mut self.cx, name.as_bytes());

        // An unlisted name gets no intent: it would be buffered, and show the next node of this name as leaving.
        if self.members.table().get(name.as_bytes()).is_some() {
            self.declare_leave(&LeaveRequest { name, prune: true });
        } else {
            self.roster.apply_leave(self.cx.now(), name.as_bytes(), self.members.time());
        }
    }

    pub(crate) fn fire_event(&mut self, event: &NewEvent<'_>) -> Result<(), Failure> {
        let admission = self.events.fire(&mut self.cx, &self.cutoff, event)?;
        self.persistence.record_message(Clock::Event, admission);
        Ok(())
    }

    pub(crate) fn check_event(&self, event: &NewEvent<'_>) -> Result<(), Failure> {
        self.events.encode(&self.cx, event).map(drop)
    }

    pub(crate) fn check_query(&self, query: &Query) -> Result<(), Failure> {
        self.queries.check(&self.cx, self.members.table(), query)
    }

    pub(crate) fn start_query(&mut self, requester: Requester, query: &Query) -> Result<(), Failure> {
        let started =
            self.queries.start(&mut self.cx, self.members.table(), &self.cutoff, requester, query)?;
        self.report_receipt(started.receipt);
        self.queries.end_if_complete(&mut self.cx, started.id);
        Ok(())
    }

    pub(crate) fn close_query(&mut self, id: CommandId) {
        self.queries.close(&mut self.cx, id);
    }

    pub(crate) fn respond(&mut self, key: QueryKey, payload: &[u8]) -> Result<(), Failure> {
        self.queries.respond(&mut self.cx, self.members.table(), key, payload).map_err(Failure::Respond)
    }

    pub(crate) fn write(&mut self, id: CommandId, write: Write) {
        let cluster = self.cluster();
        self.replica.write(&mut self.cx, self.members.table(), cluster, id, write);
    }

    /// Replaces the whole member state of this node with these pairs.
    pub(crate) fn set_first_state(&mut self, pairs: &[(u8, String, Vec<u8>)]) {
        self.replica.set_first_state(&mut self.cx, pairs, self.recovery.first_state().is_merged());
    }

    /// Begins the handover of the shared values, unless it has begun. Its end completes the command.
    pub(crate) fn hand_over(&mut self, command: Option<CommandId>) {
        let cluster = self.cluster();
        self.replica.hand_over(&mut self.cx, self.members.table(), cluster, command);
    }

    pub(crate) fn decide(&mut self, id: CommandId, decision: Decision) {
        let cluster = self.cluster();
        self.replica.decide(&mut self.cx, self.members.table(), cluster, id, decision);
        if decision == Decision::Accept {
            self.recovery.accept(&mut self.cx);
            self.roster.dismiss_all(self.cx.now(), self.members.time());
        }
    }

    pub(crate) fn set_clock_step(&mut self, nanos: i64) {
        self.replica.set_clock_step(nanos);
        self.persistence.set_clock_step(nanos);
        if let Some(verifier) = &mut self.cx.verifier {
            verifier.set_clock_step(nanos);
        }
    }

    pub(crate) fn state_stored(&mut self, result: Result<(), String>) {
        self.replica.stored(&mut self.cx, result);
    }

    pub(crate) fn send_request(&mut self, id: CommandId, request: NewRequest<'_>) -> Result<(), Failure> {
        self.check_recipient(&request.to)?;
        self.requests.send(&mut self.cx, self.members.table(), id, request).map_err(Failure::Request)
    }

    pub(crate) fn reply(&mut self, key: RequestKey, response: Result<&[u8], &str>) -> Result<(), Failure> {
        self.requests.respond(&mut self.cx, key, response).map_err(Failure::Request)
    }

    pub(crate) fn stream_ended(&mut self, stream: &OpenStream, outcome: swim::Outcome) {
        self.cx.streams.close(stream);
        if let swim::Outcome::Failed(swim::Failure::Stream(error)) = outcome {
            self.replica.request_failed(&mut self.cx, stream.request);
            self.requests.request_failed(&mut self.cx, stream.request, error);
        }
    }

    /// Does the work on the replicated state that an input has caused, or that is due.
    pub(crate) fn advance_replica(&mut self) {
        let cluster = self.cluster();
        let table = self.members.table();
        // Silent seeds expire like absent members, but not while this node has nothing to serve.
        let ignores_seeds = self.roster.is_accepted()
            || (self.replica.is_possibly_stale() && self.patience.has_outlasted_roster(&self.cx));
        let seeds = |cx: &Context| match ignores_seeds {
            true => Some(Seeds::default()),
            false => self.recovery.seeds(cx, table, &self.roster),
        };

        self.replica.advance(&mut self.cx, table, cluster, seeds);
        self.follow_records();
        self.advance_wait();
    }

    pub(crate) fn lock_keys(&mut self, is_locked: bool) {
        self.key_queries.set_locked(is_locked);
    }

    /// Runs the received key queries on the keyring of the gossip layer.
    pub(crate) fn run_key_queries(&mut self, gossip: &mut Gossip) {
        for query in self.key_queries.take() {
            let mut step = query.begin(&mut self.cx, &self.queries, gossip.keyring());
            if let KeyStep::Change(change) = step {
                let result = gossip.change_keyring(change).map_err(|err| err.to_string());
                step = query.end_change(&mut self.cx, &self.queries, gossip.keyring(), result);
            }
            if let KeyStep::Answer(answer) = step {
                self.send_key_answer(answer);
            }
        }
    }

    pub(crate) fn keys_stored(&mut self, key: QueryKey, result: Result<(), String>) {
        let answer = KeyAnswer::after_storing(&mut self.cx, &self.queries, key, result);
        self.send_key_answer(answer);
    }

    fn send_key_answer(&mut self, answer: KeyAnswer) {
        let sent = self.queries.respond(&mut self.cx, self.members.table(), answer.key, &answer.payload);
        answer.log_result(&mut self.cx, sent);
    }

    /// Handles [`crate::serf::Command::SnapshotWritten`].
    pub(crate) fn snapshot_written(&mut self, done: bool) {
        self.persistence.write_ended(&mut self.cx, done);
    }

    pub(crate) fn request_due_write(&mut self) {
        // A closed node keeps the wait of an earlier run for the run that opens it.
        let is_withheld = self.replica.lacks_withheld_values();
        if is_withheld || self.cx.config().exchanges_values {
            self.persistence.record_withheld(is_withheld);
        }
        self.persistence.request_due_write(&mut self.cx, &self.members);
    }

    /// Reports the coalesced events, and requests the last writes of the snapshot and the replicated state.
    pub(crate) fn finish(&mut self) {
        self.cx.outbox.flush();
        let cluster = self.cluster();
        self.replica.request_last_write(&mut self.cx, cluster);
        self.persistence.request_last_write(&mut self.cx, &self.members);
    }

    pub(crate) fn shut_down(&mut self) {
        self.cx.set_state(NodeState::Shutdown);
        self.finish();
        self.queries.close_all(&mut self.cx);
        self.replica.cancel(&mut self.cx);
        self.requests.cancel(&mut self.cx);
    }

    // Peers that the node contacts for a part, and the results

    pub(crate) fn advance_contacts(&mut self) {
        self.recovery.advance_contacts(&mut self.cx, self.members.table());
    }

    pub(crate) fn take_contact_step(&mut self) -> Option<Step> {
        self.recovery.take_step(&mut self.cx)
    }

    pub(crate) fn contact_answered(&mut self, callee: Callee) {
        self.recovery.contact_answered(&self.cx, callee);
    }

    pub(crate) fn reconnect_failed(&mut self, failures: &[(Address, ExchangeError)]) {
        self.recovery.reconnect_failed(failures);
    }

    pub(crate) fn seed_command(&mut self, list: ListId, command: SeedCommand) {
        self.recovery.seed_command(&mut self.cx, self.members.table(), list, command);
    }

    pub(crate) fn begin_due_fetch(&mut self) -> Vec<Peer> {
        self.recovery.begin_due_fetch(&mut self.cx, self.members.table())
    }

    pub(crate) fn begin_rejoin_round(&mut self) -> Option<Peer> {
        self.recovery.begin_rejoin_round(&mut self.cx, self.members.table())
    }

    /// Handles the end of a push/pull with a member of the snapshot. Returns the next one to contact.
    pub(crate) fn rejoin_attempt_ended(&mut self, contacted: &[Address]) -> Option<Peer> {
        if !self.recovery.is_rejoining() {
            return None;
        }
        if contacted.is_empty() {
            return self.recovery.continue_rejoin(&mut self.cx, self.members.table());
        }

        self.joins.mark_joined();
        self.recovery.complete_rejoin(&mut self.cx);
        None
    }

    pub(crate) fn rejoin_failed(&mut self, failed: &[(Address, ExchangeError)]) {
        self.recovery.rejoin_failed(&mut self.cx, failed);
    }

    pub(crate) fn begin_winner_ping(&mut self) -> Option<Peer> {
        self.conflict.begin_ping(self.cx.name())
    }

    pub(crate) fn winner_ping_ended(&mut self, outcome: &swim::Outcome) {
        match outcome {
            swim::Outcome::Pong(_) => self.conflict.winner_answered(&mut self.cx),
            _ => self.conflict.ping_failed(&mut self.cx),
        }
    }

    // Deadlines

    /// The earliest deadline of all parts. `next_task` is that of the node's own tasks.
    pub(crate) fn next_deadline(&self, next_task: Option<Instant>) -> Option<Deadline> {
        Deadline::earliest([
            Deadline::of(self.members.next_reap(self.cx.config()), Reason::Reap),
            Deadline::of(self.roster.next_expiry(&self.cx), Reason::Reap),
            Deadline::of(self.patience.deadline(&self.cx), Reason::State),
            Deadline::of(self.members.next_doubt(), Reason::Suspicion),
            Deadline::of(self.verified_events.next_deadline(), Reason::Suspicion),
            Deadline::of(self.flapping.next_return(), Reason::Suspicion),
            Deadline::of(self.site_flapping.next_return(), Reason::Suspicion),
            self.recovery.next_deadline(&self.cx),
            Deadline::of(self.cx.queues.next_check(), Reason::Queue),
            Deadline::of(self.cx.outbox.due(), Reason::Queue),
            Deadline::of(self.queries.next_timeout(), Reason::Command),
            Deadline::of(self.requests.next_timeout(), Reason::Command),
            Deadline::of(self.replica.next_deadline(self.cx.now()), Reason::State),
            Deadline::of(next_task, Reason::Command),
            Deadline::of(self.persistence.next_write(), Reason::Record),
        ])
    }

    pub(crate) fn reap_if_due(&mut self) {
        if self.cx.is_due(self.members.next_reap(self.cx.config())) {
            for removal in self.members.reap(&self.cx) {
                self.report_change(&removal);
            }
        }
    }

    /// Puts flapping members and sites back into service once their delay has ended.
    pub(crate) fn end_due_delays(&mut self) {
        while let Some(name) = self.flapping.take_due_return(self.cx.now()) {
            self.return_to_service(&name);
        }
        while let Some(site) = self.site_flapping.take_due_return(self.cx.now()) {
            self.return_site(&site);
        }
    }

    /// Handles the deadlines that neither change the member table nor contact a peer.
    pub(crate) fn handle_local_deadlines(&mut self) {
        let cx = &mut self.cx;
        self.members.send_doubted_leaves(cx);
        let table = self.members.table();

        self.recovery.release_silent_if_due(cx);
        if cx.queues.begin_check(cx.now()) {
            cx.prune_queues(table.len());
        }
        cx.outbox.flush_due(cx.now());
        self.requests.remove_expired(cx);

        while let Some(requester) = self.queries.end_next_expired(cx) {
            if requester == Requester::NameConflict {
                self.conflict.end_vote(cx, table, &self.joins);
            }
        }
    }

    /// Sets or cancels the deadlines that depend on the state after an input. `last_answer` is the time at
    /// which a peer last answered this node.
    pub(crate) fn schedule_deadlines(&mut self, last_answer: Instant) {
        let cx = &mut self.cx;
        let table = self.members.table();

        self.recovery.schedule_fetch(cx, table, &self.cutoff, &self.joins);
        self.recovery.schedule_release(cx, last_answer);
        self.recovery.schedule_settling(cx, table);
        cx.queues.schedule_check(cx.now() + cx.config().queue_check_interval);
    }
}

/// A leave intent that this node is asked to declare.
#[derive(Debug)]
pub(crate) struct LeaveRequest {
    pub(crate) name: Name,
    pub(crate) prune: bool,
}
