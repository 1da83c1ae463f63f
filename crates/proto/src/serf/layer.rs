//! [`Layer`]: the coordinator of the parts, and the [`Delegate`] of the gossip layer.
//!
//! The layer routes messages, notifications, full states and deadlines to its parts. A part returns what has
//! happened, and the layer passes that on to the others.
//!
//! A delegate cannot call back into the gossip layer. So events, broadcasts and datagrams wait in the
//! [`Context`], and peers to contact are returned to the node.

use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use crate::serf::command::{Failure, Outcome};
use crate::serf::condition::{Cause, Transition, TransitionKind};
use crate::serf::config::Config;
use crate::serf::context::Context;
use crate::serf::coordinate::tracker::CoordinateTracker;
use crate::serf::deadline::Deadline;
use crate::serf::delivery::cutoff::{Cutoff, Listing, PeerHistory, Times};
use crate::serf::delivery::duplicates::Delivery;
use crate::serf::delivery::early::EarlyMessages;
use crate::serf::event::{Event, MemberChange, MemberEventKind};
use crate::serf::events::{Events, NewEvent, check_length};
use crate::serf::extension::{self, Header};
use crate::serf::flapping::Flapping;
use crate::serf::joins::{JoinRequest, Joiner, Joins};
use crate::serf::keys::operation::KeyOperation;
use crate::serf::keys::{KeyAnswer, KeyQueries, KeyStep};
use crate::serf::mark;
use crate::serf::member::{Member, NodeState, Status};
use crate::serf::members::intents::IntentSource;
use crate::serf::members::name_conflict::{self, NameConflict};
use crate::serf::members::table::Record;
use crate::serf::members::{LeaveOutcome, Members, admission, left_members};
use crate::serf::message::{Certificate, Exchange, decode, encode};
use crate::serf::output::broadcast::QueueKind;
use crate::serf::output::streams::OpenStream;
use crate::serf::persistence::{Persistence, repair_clocks};
use crate::serf::queries::outgoing::Requester;
use crate::serf::queries::{InternalQuery, Queries, Receipt, log_respond_error};
use crate::serf::query::{Query, QueryKey};
use crate::serf::readiness::Readiness;
use crate::serf::recovery::Recovery;
use crate::serf::replication;
use crate::serf::replication::replica::{Cluster, Replica, Set};
use crate::serf::request::RequestKey;
use crate::serf::requests::{self, NewRequest, Requests};
use crate::serf::snapshot::Snapshot;
use crate::serf::snapshot::record::Clock;
use crate::serf::state::{self, Decision, StateError, Write};
use crate::serf::stats::Gauges;
use crate::swim::{
    self, Address, Backlog, Callee, Claim, CommandId, Delegate, ExchangeError, Finding, Gossip, Identity,
    Instant, ListId, LoggedName, Name, Notification, Origin, Peer, Reason, Recipient, Refusal, Rng,
    SeedCommand, Severity, State, Step, Topic, retransmit_limit,
};
use crate::wire::serf::{self, Join, Leave, PushPull, QueryResponse, UserEvent};
use crate::wire::{List, Malformed, MessageKind, Reader};

/// Largest query or response accepted. Both are sent in datagrams, so no valid one is longer.
const DATAGRAM_MAX: usize = 64 << 10;
/// How long after its join a renamed node waits for the failure of its former self: longer than a suspicion lasts.
const FORMER_NAME_TIME: Duration = Duration::from_secs(120);

pub(crate) struct Layer {
    cx: Context,
    members: Members,
    flapping: Flapping,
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
    /// The name that this node had with its disk, until the cluster has been told to remove it.
    former_name: Option<Name>,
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
        let config = cx.config();

        let mut layer = Self {
            members: Members::new(hash_seed),
            flapping: Flapping::default(),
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
            requests: Requests::default(),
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

        let restored = self.clocks();
        self.cutoff.restore(self.cx.name(), &snapshot, restored);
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

    /// The one answer to whether the view of this node is complete.
    pub(crate) fn readiness(&self, now: Instant) -> Readiness {
        let table = self.members.table();
        let lacks = |set| self.caught_up_replica(set).is_err_and(|error| error == StateError::NotCaughtUp);

        if self.recovery.awaits_state(&self.cx, table) {
            Readiness::Joining
        } else if self.recovery.first_state().is_settling(now) {
            Readiness::Settling
        } else if table.len() > 1 && lacks(Set::MemberStates) {
            Readiness::HasMembers
        } else if self.awaits_values() {
            Readiness::HasMemberStates
        } else {
            Readiness::HasState
        }
    }

    /// Whether this node exchanges values, and does not have those of its cluster yet.
    pub(crate) fn awaits_values(&self) -> bool {
        self.caught_up_replica(Set::Values).err() != Some(StateError::Unmarked)
            && !self.replica.is_confirmed(self.cluster())
    }

    pub(crate) fn values_status(&self) -> state::Status {
        self.replica.status(&self.cx, self.members.table(), self.cluster(), self.recovery.unlisted_names())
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
            health_score: gossip.health(),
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

    // Changes of members

    /// Adds live members from another source, without gossip and events.
    pub(crate) fn add_members(&mut self, members: &[swim::Member]) {
        // The node counts as joined, so no push/pull decides which events are new.
        self.cutoff.make_final();
        self.members.add_silently(self.cx.now(), members);
        self.recovery.state_merged(self.cx.now(), self.members.table(), Listing::ThisNode);
        self.replica.found_cluster();
    }

    fn member_joined(&mut self, member: &swim::Member) {
        let name = member.name.as_bytes();
        self.recovery.member_alive(&mut self.cx, &member.identity);
        if self.members.table().get(name).is_none()
            && let Some(removal) = self.members.make_room(self.cx.config())
        {
            self.report_change(&removal);
        }

        let previous = self.members.table().get(name).map(Record::to_member);
        let change = self.members.mark_joined(&mut self.cx, &member.identity);
        self.report_change_from(previous, &change);

        let is_flapping = self.flapping.record_answer(&self.cx, &member.name);
        if is_flapping {
            self.set_reachability(&member.name, Cause::Flapping);
        }
    }

    fn member_gone(&mut self, member: &swim::Member, cause: Cause) {
        let name = member.name.as_bytes();
        let Some(change) = self.members.mark_gone(&mut self.cx, name, cause) else { return };
        self.report_change(&change);

        if let Some(removal) = self.members.complete_prune(name) {
            self.report_change(&removal);
        }
    }

    fn member_updated(&mut self, member: &swim::Member) {
        let previous = self.members.table().get(member.name.as_bytes()).map(Record::to_member);
        if let Some(change) = self.members.update(&mut self.cx, &member.identity) {
            self.report_change_from(previous, &change);
        }
    }

    fn member_unreachable(&mut self, name: &Name, finding: &Finding) {
        self.flapping.record_outage(&self.cx, name);
        self.set_reachability(name, Cause::of(finding));
    }

    fn member_answered(&mut self, name: &Name) {
        let is_flapping = self.flapping.record_answer(&self.cx, name);
        self.set_reachability(name, if is_flapping { Cause::Flapping } else { Cause::Answered });
    }

    fn set_reachability(&mut self, name: &Name, cause: Cause) {
        let has_changed = self.members.set_reachability(&mut self.cx, name.as_bytes(), cause);
        if has_changed {
            self.replica.member_changed(&mut self.cx, self.members.table(), name);
            self.report_transition(TransitionKind::State, name, None);
        }
    }

    fn report_transition(&mut self, kind: TransitionKind, name: &Name, previous: Option<Member>) {
        if self.cx.config().report_transitions
            && let Some(record) = self.members.table().get(name.as_bytes())
        {
            let transition =
                Transition { kind, member: record.to_member(), previous, condition: record.condition() };
            self.cx.outbox.push(Event::Transition(Box::new(transition)));
        }
    }

    fn report_change(&mut self, change: &MemberChange) {
        self.report_change_from(None, change);
    }

    /// Passes a change of the member table on to the other parts and to the driver. `previous` is the member
    /// before a join or an update.
    fn report_change_from(&mut self, previous: Option<Member>, change: &MemberChange) {
        let cx = &mut self.cx;
        let name = &change.identity.name;
        if change.is_departure() {
            self.queries.stop_waiting_for(cx, name);
            self.requests.stop_waiting_for(cx, name);
            cx.streams.remove_waiting(|message| message.to.name() == name.as_bytes());
        }
        if change.kind == MemberEventKind::Leave {
            self.replica.member_left(cx, self.members.table(), &change.identity, change.is_forced);
        }
        self.replica.member_changed(cx, self.members.table(), name);

        self.members.log_change(cx, change);
        self.persistence.record_member(cx, self.members.table(), change);
        cx.outbox.member_event(cx.now(), change);

        self.recovery.member_changed(cx, change);
        match change.kind {
            MemberEventKind::Reap => self.member_reaped(change),
            MemberEventKind::Update => self.report_transition(TransitionKind::Update, name, previous),
            _ => self.report_transition(TransitionKind::State, name, previous),
        }
    }

    fn member_reaped(&mut self, change: &MemberChange) {
        self.flapping.remove(&change.identity.name);
        if let Some(coordinates) = &mut self.coordinates {
            coordinates.remove(&change.identity.name);
        }

        if self.cx.config().report_transitions {
            let transition = Transition::of_reap(change.to_member(), change.is_forced, self.cx.now());
            self.cx.outbox.push(Event::Transition(Box::new(transition)));
        }
    }

    /// Applies a leave intent. Returns whether it is new and should be gossiped on.
    fn apply_leave(&mut self, leave: &Leave<'_>) -> bool {
        let outcome = self.members.apply_leave(&mut self.cx, leave, IntentSource::Message);
        self.report_leave(leave.node, outcome)
    }

    /// Passes on what a leave intent about `name` has done. Returns whether the intent is new.
    fn report_leave(&mut self, name: &[u8], outcome: LeaveOutcome) -> bool {
        match outcome {
            LeaveOutcome::Ignored => false,
            LeaveOutcome::UnknownMember(intent) => {
                self.recovery.stop_waiting_for(&mut self.cx, name);
                self.members.buffer_intent(&mut self.cx, name, intent)
            }
            LeaveOutcome::Applied { change, must_prune } => {
                if let Some(change) = change {
                    self.report_change(&change);
                }
                if must_prune && let Some(removal) = self.members.prune(name) {
                    self.report_change(&removal);
                }
                true
            }
        }
    }

    fn name_claimed_twice(&mut self, existing: &swim::Member, other: &Address) {
        if let Some(query) =
            self.conflict.report(&mut self.cx, self.members.table(), &existing.identity, other)
        {
            let started = self.start_query(Requester::NameConflict, &query);
            self.conflict.begin_vote(&mut self.cx, started);
        }
    }

    // Messages

    /// Handles a message from a peer. Unreadable messages are counted and logged.
    fn receive(&mut self, from: &Address, certificate: Certificate<'_>, bytes: &[u8]) {
        if let Err(err) = self.route(from, certificate, bytes) {
            self.cx.reject_malformed(format_args!("message from {from}"), &err);
        }
    }

    /// Passes a message to its part. New messages are forwarded byte for byte, which preserves fields of
    /// later versions.
    fn route(&mut self, from: &Address, certificate: Certificate<'_>, bytes: &[u8]) -> Result<(), Malformed> {
        if let Some(kind) = bytes.first().and_then(|byte| extension::Kind::try_from(*byte).ok()) {
            return self.route_extension(from, certificate, kind, bytes);
        }

        let (kind, body) = MessageKind::split(bytes)?;
        let room = self.cx.queues.room();
        let length_max = match kind {
            MessageKind::Query | MessageKind::QueryResponse | MessageKind::Relay => DATAGRAM_MAX,
            // A longer intent cannot be gossiped, so its subject could not refute it.
            MessageKind::Leave | MessageKind::Join => room,
            _ => usize::MAX,
        };
        if bytes.len() > length_max {
            return Err(Malformed::TooLong(bytes.len()));
        }

        let via = if bytes.len() > room { Delivery::Direct } else { Delivery::Gossiped };
        let reader = &mut Reader::new(body);
        let (queue, must_forward) = match kind {
            MessageKind::Leave => (QueueKind::Intent, self.apply_leave(&Leave::read(reader)?)),
            MessageKind::Join => {
                let join = Join::read(reader)?;
                (QueueKind::Intent, self.members.apply_join(&mut self.cx, &join, IntentSource::Message))
            }
            MessageKind::UserEvent => {
                let event = UserEvent::read(reader)?;
                check_length(&event)?;
                if self.hold_if_early(from, bytes) {
                    return Ok(());
                }
                (QueueKind::Event, self.receive_event(&event, via))
            }
            MessageKind::Query => {
                let query = serf::Query::read(reader)?;
                if self.hold_if_early(from, bytes) {
                    return Ok(());
                }
                (QueueKind::Query, self.receive_query(from, &query, via))
            }
            MessageKind::QueryResponse => {
                self.receive_answer(from, certificate, &QueryResponse::read(reader)?);
                return Ok(());
            }
            MessageKind::Relay => {
                return self.queries.relay(&mut self.cx, self.members.table(), certificate, body);
            }
            // Other kinds are never sent as separate messages.
            other => return Err(Malformed::UnknownSerfKind(other as u8)),
        };

        if must_forward {
            self.cx.broadcast(queue, bytes, None, Origin::at(from));
        }
        Ok(())
    }

    /// Passes a message that HashiCorp's Serf does not have to its part.
    fn route_extension(
        &mut self,
        from: &Address,
        certificate: Certificate<'_>,
        kind: extension::Kind,
        bytes: &[u8],
    ) -> Result<(), Malformed> {
        self.cx.stats.state_messages += 1;
        let is_request = matches!(kind, extension::Kind::Request | extension::Kind::Response);
        let length_max = if is_request { requests::MESSAGE_MAX } else { replication::messages::MESSAGE_MAX };
        if bytes.len() > length_max {
            return Err(Malformed::TooLong(bytes.len()));
        }

        let body = &mut Reader::new(&bytes[1..]);
        let header = Header::read(body)?;
        if certificate.is_some_and(|certificate| !certificate.carries(header.from)) {
            self.cx.stats.refused_claims += 1;
            let text = format_args!(
                "message refused: the certificate lacks the name '{}' from={from}",
                LoggedName(header.from)
            );
            self.cx.notice(Severity::Warn, Topic::RefusedClaim, text);
            return Ok(());
        }

        let table = self.members.table();
        if is_request {
            self.requests.receive(&mut self.cx, table, from, kind, header, body)
        } else {
            self.replica.receive(&mut self.cx, table, kind, header, body)
        }
    }

    /// Holds a user event or a query of another node if this node has yet to join. Returns whether it did.
    fn hold_if_early(&mut self, from: &Address, bytes: &[u8]) -> bool {
        let is_early = self.cutoff.holds_messages(self.cx.config());
        if is_early {
            self.early.hold(&mut self.cx, from, bytes);
        }
        is_early
    }

    fn release_early_messages(&mut self) {
        for message in self.early.release(self.cx.now()) {
            self.receive(&message.from, None, &message.bytes);
        }
    }

    /// Returns whether to forward the event.
    fn receive_event(&mut self, event: &UserEvent<'_>, via: Delivery) -> bool {
        let admission = self.events.receive(&mut self.cx, &self.cutoff, event, via);
        self.persistence.record_message(Clock::Event, admission);
        admission.is_accepted()
    }

    /// Returns whether to forward the query.
    fn receive_query(&mut self, from: &Address, query: &serf::Query<'_>, via: Delivery) -> bool {
        let receipt =
            self.queries.receive(&mut self.cx, self.members.table(), &self.cutoff, from, query, via);
        let is_refused = receipt.internal.as_ref().is_some_and(|query| self.key_queries.refuses(&query.name));
        let must_forward = receipt.must_forward && !is_refused;
        self.report_receipt(receipt);
        must_forward
    }

    /// Passes on what a received query has done.
    fn report_receipt(&mut self, receipt: Receipt) {
        self.persistence.record_message(Clock::Query, receipt.admission);
        if let Some(query) = receipt.internal {
            self.route_internal_query(query);
        }
    }

    fn route_internal_query(&mut self, query: InternalQuery) {
        let cx = &mut self.cx;
        let table = self.members.table();
        let name = query.name.as_bytes();

        if let Some(operation) = KeyOperation::from_query_name(name) {
            self.key_queries.push(query.key, operation, query.payload);
        } else if name == name_conflict::QUERY_NAME.as_bytes() {
            if let Some(response) = name_conflict::response(cx, table, &query.payload)
                && let Err(err) = self.queries.respond(cx, table, query.key, &response)
            {
                log_respond_error(cx, "name conflict", err);
            }
        } else {
            let name = LoggedName(name);
            cx.notice(Severity::Warn, Topic::Serf, format_args!("unhandled internal query '{name}'"));
        }
    }

    fn receive_answer(&mut self, from: &Address, certificate: Certificate<'_>, answer: &QueryResponse<'_>) {
        let table = self.members.table();
        if let Some(vote) = self.queries.receive_answer(&mut self.cx, table, certificate, from, answer) {
            self.conflict.add_vote(&mut self.cx, table, &vote.from, vote.payload);
        }
    }

    // Full states

    fn write_state(&self, out: &mut Vec<u8>) {
        let members = self.members.local_state();
        let events = self.events.local_state();
        let slots = events.slots();

        let state = PushPull {
            ltime: self.members.time(),
            status_ltimes: List::of(&members.status_ltimes),
            left_members: List::of(&members.left),
            event_ltime: self.events.time(),
            events: List::of(&slots),
            query_ltime: self.queries.time(),
        };
        serf::put(out, MessageKind::PushPull, |writer| state.write(writer));
    }

    /// Whether this node has exchanged states with itself. A list of join addresses may include its own.
    fn is_own_state(&self, state: &[u8]) -> bool {
        let mut own = Vec::new();
        self.write_state(&mut own);
        own == state
    }

    /// Merges the state of a peer, after the gossip layer has merged its list.
    pub(crate) fn merge_state(&mut self, bytes: &[u8], exchange: Exchange) {
        let state: PushPull<'_> = match decode(MessageKind::PushPull, bytes) {
            Ok(state) => state,
            Err(err) => return self.cx.reject_malformed(format_args!("remote state"), &err),
        };
        if !self.recovery.first_state().is_merged() && self.is_own_state(bytes) {
            return;
        }

        let listing = self.cutoff.listing(self.cx.name(), &state);
        if !self.recovery.first_state().is_merged() {
            self.first_state_arrives(listing, exchange);
        }
        self.recovery.state_merged(self.cx.now(), self.members.table(), listing);

        self.members.merge_clock(&state, exchange);
        self.events.merge_clock(&state, exchange);
        self.queries.merge_clock(&state, exchange);

        self.merge_members(&state);
        self.update_cutoff(&state, listing, exchange);

        let record = |admission| self.persistence.record_message(Clock::Event, admission);
        self.events.merge_events(&mut self.cx, &self.cutoff, &state, record);
        self.release_early_messages();
    }

    fn first_state_arrives(&mut self, listing: Listing, exchange: Exchange) {
        // A node that has expected no cluster, and is joined by a single new node, has missed nothing.
        let expects_cluster =
            self.cx.config().awaits_join || self.recovery.is_rejoining() || exchange.is_initiated;
        if !expects_cluster && listing == Listing::Neither && self.members.table().len() == 2 {
            self.replica.found_cluster();
        }
        self.replica.joined(&mut self.cx);
    }

    fn merge_members(&mut self, state: &PushPull<'_>) {
        let left = left_members(state);
        for (name, ltime) in &left {
            let outcome = self.members.merge_left(&mut self.cx, name, *ltime);
            self.report_leave(name, outcome);
        }

        self.members.merge_others(&mut self.cx, state, &left);
    }

    /// The local clocks must have witnessed those of the state before.
    fn update_cutoff(&mut self, state: &PushPull<'_>, listing: Listing, exchange: Exchange) {
        let peer = PeerHistory::new(state, listing, self.clocks());
        if self.cutoff.decide(&peer, exchange, self.joins.running()) {
            self.persistence.record_cutoff(&self.cutoff);
        }

        let first_state = self.recovery.first_state();
        if listing == Listing::ThisNode
            && first_state.is_outgrown(&self.cx, self.members.table(), &self.cutoff)
        {
            self.cutoff.correct(&peer);
            self.persistence.record_replay_start(&self.cutoff);
        }
    }

    /// Handles the join of a peer without Serf state.
    fn merge_empty_state(&mut self) {
        self.recovery.state_merged(self.cx.now(), self.members.table(), Listing::Neither);
        self.cutoff.decide_without_state();
        self.release_early_messages();
    }

    // Commands

    /// Returns the request if it runs at once.
    pub(crate) fn request_join(&mut self, request: JoinRequest) -> Option<JoinRequest> {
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

    pub(crate) fn cancel_joins(&mut self) {
        self.joins.cancel(&mut self.cx);
    }

    /// Begins the leave of this node. Returns its leave intent for the other members.
    pub(crate) fn begin_leave(&mut self) -> Vec<u8> {
        self.cx.set_state(NodeState::Leaving);
        self.recovery.cancel_rejoin();
        self.persistence.record_leave(&self.members);
        self.hand_over(None);

        let me = self.cx.name().clone();
        self.declare_leave(&LeaveRequest { name: me, prune: false })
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
        let table = self.members.table();
        if table.get(request.name.as_bytes()).is_none() {
            self.recovery.dismiss(&self.cx, request.name.as_bytes());
            self.replica.unlisted_member_removed(table);
        }
        self.declare_leave(request)
    }

    /// Removes the member that this node was before it got another name. A running one at another address is the
    /// original of a cloned disk.
    pub(crate) fn remove_former_self(&mut self) {
        let Some(name) = &self.former_name else { return };
        let is_running = self
            .members
            .table()
            .get(name.as_bytes())
            .is_some_and(|record| record.status().is_present() && !self.cx.is_our_address(record.addr()));
        let Some(merged_at) = self.recovery.first_state().merged_at() else { return };
        if self.cx.now().since(merged_at) > FORMER_NAME_TIME || name == self.cx.name() {
            self.former_name = None;
        } else if !is_running {
            let intent = self.declare_leave(&LeaveRequest { name: name.clone(), prune: true });
            self.cx.broadcast(QueueKind::OwnIntent, &intent, None, Origin::UNKNOWN);
            self.former_name = None;
        }
    }

    /// Removes a member that is gone in the gossip layer, and ends all attempts to contact it.
    pub(crate) fn prune(&mut self, name: Name) {
        self.recovery.stop_waiting_for(&mut self.cx, name.as_bytes());

        // A buffered intent would show the next node of this name as leaving.
        if self.members.table().get(name.as_bytes()).is_some() {
            self.declare_leave(&LeaveRequest { name, prune: true });
        }
    }

    pub(crate) fn fire_event(&mut self, event: &NewEvent<'_>) -> Result<(), Failure> {
        let admission = self.events.fire(&mut self.cx, &self.cutoff, event)?;
        self.persistence.record_message(Clock::Event, admission);
        Ok(())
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
        }
    }

    pub(crate) fn set_clock_step(&mut self, nanos: i64) {
        self.replica.set_clock_step(nanos);
    }

    pub(crate) fn state_stored(&mut self, result: Result<(), String>) {
        self.replica.stored(&mut self.cx, result);
    }

    pub(crate) fn send_request(&mut self, id: CommandId, request: NewRequest<'_>) -> Result<(), Failure> {
        self.requests.send(&mut self.cx, self.members.table(), id, request).map_err(Failure::Request)
    }

    pub(crate) fn reply(&mut self, key: RequestKey, response: Result<&[u8], &str>) -> Result<(), Failure> {
        self.requests.respond(&mut self.cx, key, response).map_err(Failure::Request)
    }

    /// Handles the end of the stream of a message.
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
        self.replica.advance(&mut self.cx, self.members.table(), cluster, |cx| self.recovery.unlisted(cx));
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

    pub(crate) fn begin_due_fetch(&mut self) -> Option<Peer> {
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
            Deadline::of(self.flapping.next_return(), Reason::Suspicion),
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

    /// Returns the flapping members whose delay has ended to service.
    pub(crate) fn end_due_delays(&mut self) {
        while let Some(name) = self.flapping.take_due_return(self.cx.now()) {
            self.set_reachability(&name, Cause::Answered);
        }
    }

    /// Handles the deadlines that neither change the member table nor contact a peer.
    pub(crate) fn handle_local_deadlines(&mut self) {
        let cx = &mut self.cx;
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

impl Delegate for Layer {
    fn notify(&mut self, now: Instant, notification: Notification<'_>) {
        self.cx.set_now(now);
        match notification {
            Notification::Joined(member) => self.member_joined(member),
            Notification::Dead { member, finding } => self.member_gone(member, Cause::of(finding)),
            Notification::Left(member) if member.state == State::Left => {
                self.member_gone(member, Cause::Left)
            }
            Notification::Left(_) => {}
            Notification::Unreachable { member, finding } => self.member_unreachable(&member.name, finding),
            Notification::Reachable(member) => self.member_answered(&member.name),
            Notification::Updated(member) => self.member_updated(member),
            Notification::Conflict { existing, other, .. } => self.name_claimed_twice(existing, other),
            Notification::Message { bytes: [], .. } => {}
            Notification::Message { bytes, from, certificate } => {
                self.cx.stats.messages_received += 1;
                self.cx.stats.bytes_received += bytes.len() as u64;
                self.receive(from, certificate, bytes);
            }
            Notification::RemoteState { bytes: [], .. } => self.merge_empty_state(),
            Notification::RemoteState { bytes, join, initiated } => {
                self.merge_state(bytes, Exchange { is_join: join, is_initiated: initiated });
            }
            Notification::PingCompleted { member, rtt, payload } => {
                if let Some(coordinates) = &mut self.coordinates
                    && let Some(record) = self.members.table().get(member.name.as_bytes())
                {
                    coordinates.receive_ack(&mut self.cx, record, rtt, payload);
                }
            }
            Notification::LostInSilence(member) => {
                self.recovery.member_failed_in_silence(&mut self.cx, self.members.table(), &member.identity);
            }
            Notification::LostUnconfirmed(member) => self.recovery.member_failed_unconfirmed(&member.name),
            Notification::AnsweredOnlyByStream(member) => {
                self.replica.probed_by_stream(&mut self.cx, self.members.table(), &member.name);
            }
            Notification::UnknownPeer(peer) => {
                self.recovery.pinged_by_unknown_peer(&self.cx, self.members.table(), peer);
            }
        }
    }

    fn broadcasts(&mut self, to: Recipient, overhead: usize, limit: usize, put: &mut dyn FnMut(&[u8])) {
        let transmissions =
            retransmit_limit(self.cx.config().gossip.retransmit_mult, self.members.table().len());
        let stats = &mut self.cx.stats;
        self.cx.queues.take(to, overhead, limit, transmissions, &mut |message| {
            stats.messages_sent += 1;
            stats.bytes_sent += message.len() as u64;
            put(message);
        });
    }

    fn has_broadcasts(&self) -> bool {
        !self.cx.queues.is_empty()
    }

    fn backlog(&self, overhead: usize) -> Backlog {
        self.cx.queues.backlog(overhead)
    }

    fn local_state(&mut self, _join: bool, out: &mut Vec<u8>) {
        self.write_state(out);
    }

    fn accept_alive(&mut self, claim: &Claim<'_>) -> Result<(), Refusal> {
        let result = admission::check_alive(self.cx.config(), claim);
        self.cx.stats.refused_claims += u64::from(result.is_err());
        result
    }

    fn accept_merge(&mut self, claims: &[Claim<'_>]) -> Result<(), Refusal> {
        let result = admission::check_merge(self.cx.config(), claims);
        self.cx.stats.refused_claims += u64::from(result.is_err());
        result
    }

    fn filters_merges(&self) -> bool {
        let policies = &self.cx.config().policies;
        policies.identity.is_some() || policies.merge.is_some()
    }

    /// A peer that the identity policy rejects gets the reason, so that it does not count the join as
    /// successful.
    fn explains_refusals(&self) -> bool {
        self.cx.config().policies.identity.is_some()
    }

    /// A container or a virtual machine often restarts under its name at another address.
    fn releases_dead_names(&self) -> bool {
        true
    }

    fn detects_unreachable(&self, member: &Identity) -> bool {
        mark::has_reachability(&member.meta)
    }

    fn reads_state(&self, member: &Identity) -> bool {
        mark::has_state(&member.meta)
    }

    fn reads_parts(&self, member: &Identity) -> bool {
        mark::has_state(&member.meta) && mark::has_lineage(&member.meta)
    }

    fn probe_attachment(&mut self, target: &Identity) -> Option<Vec<u8>> {
        self.replica.digests_for_probe(&mut self.cx, self.members.table(), target)
    }

    fn ack_payload(&mut self, out: &mut Vec<u8>) -> bool {
        let Some(coordinates) = &self.coordinates else { return false };
        coordinates.write_ack(&mut self.cx, out);
        true
    }
}
