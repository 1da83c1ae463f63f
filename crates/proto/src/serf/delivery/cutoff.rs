//! Push/pull: the Serf part of the exchange of full states between two nodes.
//!
//! The state has the Lamport time of the latest intent of each member. Only for members that left does it
//! also have the kind of intent. Nothing in it is gossiped on.
//!
//! The first push/pull of a node also decides which user events and queries are new, because an attacker can replay
//! recorded ones. Until then, a node that is about to join holds them all.

use crate::prelude::*;
use crate::serf::{Clock, Delivery, NodeState, Serf, Status, StoredEvent, TRUSTED_MAX, check_length, decode};
use crate::swim::{Address, Instant};
use crate::wire::serf::{Event, Join, Leave, PushPull, UserEvent, UserEvents};
use crate::wire::{List, MessageKind, serf};

/// Lamport times of a peer's event buffer that are sorted at once: eight times its default size. A longer buffer is
/// processed in parts, because a state with many empty entries would expand in memory.
const SORTED_MAX: usize = 4096;
/// Most bytes of held messages. At the limit the oldest message is dropped.
const EARLY_BYTES_MAX: usize = 1 << 20;
/// Approximate cost of a held message in bytes, without its length.
const MESSAGE_BYTES: usize = 64;
/// Held messages older than this are ignored. Members exchange states much more often.
const EARLY_AGE_MAX: Duration = Duration::from_secs(5 * 60);

/// Whether the first accepted Lamport times of user events and queries are decided.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cutoff {
    /// The first push/pull decides.
    Undecided,
    /// Decided by a push/pull that a peer began. The first join of this node may replace it.
    Provisional,
    Final,
}

/// User events and queries that arrived before the first push/pull.
#[derive(Debug, Default)]
pub(crate) struct EarlyMessages {
    messages: VecDeque<(Instant, Address, Vec<u8>)>,
    bytes: usize,
}

impl Serf {
    pub(crate) fn write_local_state(&self, out: &mut Vec<u8>) {
        let times: Vec<_> = self.table.iter().map(|r| (r.name.as_bytes(), r.status_ltime)).collect();
        let left: Vec<_> = self.table.with(Status::Left).map(|record| record.name.as_bytes()).collect();
        let to_wire = |slot| VecDeque::iter(slot).map(StoredEvent::to_wire).collect();
        let stored: Vec<(u64, Vec<Event<'_>>)> =
            self.events.slots.iter().map(|(ltime, slot)| (*ltime, to_wire(slot))).collect();
        // Other implementations send one slot per Lamport time of the buffer, empty ones included. Receivers
        // ignore the positions, so a time whose slot is taken goes into any free one.
        let size = self.config.event_buffer;
        let mut events = vec![None; size];
        let mut displaced = Vec::new();
        for (ltime, items) in &stored {
            let slot_events = UserEvents { ltime: *ltime, events: List::of(items) };
            match &mut events[(ltime % size as u64) as usize] {
                slot @ None => *slot = Some(slot_events),
                Some(_) => displaced.push(slot_events),
            }
        }
        for (slot, slot_events) in events.iter_mut().filter(|slot| slot.is_none()).zip(displaced) {
            *slot = Some(slot_events);
        }
        let state = PushPull {
            ltime: self.member_clock.time(),
            status_ltimes: List::of(&times),
            left_members: List::of(&left),
            event_ltime: self.event_clock.time(),
            events: List::of(&events),
            query_ltime: self.query_clock.time(),
        };
        serf::put(out, MessageKind::PushPull, |w| state.write(w));
    }

    /// Merges the state of a peer, after the gossip layer has merged its list. `initiated`: this node began.
    pub(crate) fn merge_remote_state(&mut self, bytes: &[u8], join: bool, initiated: bool) {
        let state: PushPull<'_> = match decode(MessageKind::PushPull, bytes) {
            Ok(state) => state,
            Err(err) => return self.unreadable(format_args!("remote state"), &err),
        };
        if !self.first_state.is_merged() && self.is_own_state(bytes) {
            return;
        }

        let mut lists_me = false;
        let mut lists_former_peer = false;
        for (node, _) in state.status_ltimes.iter() {
            lists_me |= self.is_me(node);
            lists_former_peer |= self.former_peers.iter().any(|name| name.as_bytes() == node);
        }
        self.state_merged(lists_me);

        // A clock shows the time of the next message, which no message has used yet.
        self.member_clock.witness_clock(state.ltime, initiated);
        self.event_clock.witness_clock(state.event_ltime, initiated);
        self.query_clock.witness_clock(state.query_ltime, initiated);

        let mut left: BTreeMap<&[u8], u64> = state.left_members.iter().map(|node| (node, 0)).collect();
        for (node, ltime) in state.status_ltimes.iter() {
            if let Some(left) = left.get_mut(node) {
                *left = ltime;
            }
        }
        for (node, ltime) in &left {
            self.merge_left(node, *ltime);
        }
        for (node, ltime) in state.status_ltimes.iter() {
            if !left.contains_key(node) {
                self.merge_intent_time(node, ltime);
            }
        }

        // `join` is also set on a reconnect to a failed member, but then this node was in the cluster before.
        let is_own_join = join && initiated && self.join_ignores_old.is_some();
        self.choose_cutoff(&state, is_own_join, lists_me || lists_former_peer);
        if lists_me && self.has_outgrown_first_state() {
            self.correct_cutoff(&state);
        }
        // The slots of a ring buffer are not in the order of time after it has wrapped.
        let mut slots = state.events.iter().flatten().peekable();
        while slots.peek().is_some() {
            let mut batch: Vec<UserEvents<'_>> = slots.by_ref().take(SORTED_MAX).collect();
            batch.sort_by_key(|slot| slot.ltime);
            batch.iter().for_each(|slot| self.replay(slot));
        }
        self.release_early();
    }

    /// Whether this node has exchanged states with itself. A list of join addresses may include its own.
    fn is_own_state(&self, state: &[u8]) -> bool {
        let mut own = Vec::new();
        self.write_local_state(&mut own);
        own == state
    }

    /// Decides again if the first state came from a peer that had just restarted, too, and had no events. The decision
    /// holds only for full states: an event that is still being gossiped is new.
    fn correct_cutoff(&mut self, state: &PushPull<'_>) {
        self.replay_start = state.event_ltime.min(self.event_clock.time());
        self.recorder.advance(Clock::Event, self.replay_start.saturating_sub(1));
    }

    /// Decides from which Lamport times on user events and queries are accepted, unless that is final. The
    /// local clocks must have witnessed the peer's clocks before.
    ///
    /// A new node accepts nothing from before, whichever side begins the first exchange. An unknown node can begin one
    /// with an invented state, so the first join of this node replaces that decision.
    ///
    /// A later join ignores the old events of another cluster. Those of the node's own cluster are missed events.
    fn choose_cutoff(&mut self, state: &PushPull<'_>, own_join: bool, is_own_cluster: bool) {
        let events = state.event_ltime.min(self.event_clock.time());
        let queries = state.query_ltime.min(self.query_clock.time());
        if self.cutoff == Cutoff::Final && own_join && !is_own_cluster && self.join_ignores_old == Some(true)
        {
            self.seen_events.start = self.seen_events.start.max(events);
            self.record_cutoff();
        }
        if self.cutoff == Cutoff::Final || (self.cutoff == Cutoff::Provisional && !own_join) {
            return;
        }
        // A running join that asks for old events gets them even if another node began this exchange.
        let from_now = self.join_ignores_old != Some(false);
        // A peer without any event may have just restarted. It cannot show that an earlier decision is wrong.
        if self.cutoff == Cutoff::Provisional && from_now && state.event_ltime <= 1 {
            return;
        }
        let has_missed_events = self.cutoff == Cutoff::Provisional && is_own_cluster;
        let events = if has_missed_events { events.min(self.seen_events.start) } else { events };
        self.seen_events.start = if from_now { events } else { 0 };
        self.replay_start = self.replay_start.min(if from_now { state.event_ltime } else { 0 });
        self.seen_queries.start = if from_now { queries } else { 0 };
        self.cutoff = if own_join { Cutoff::Final } else { Cutoff::Provisional };
        self.record_cutoff();
    }

    /// Holds a user event or a query of another node if this node has yet to join. Returns whether it did.
    pub(crate) fn hold_early(&mut self, from: &Address, message: &[u8]) -> bool {
        if !self.config.awaits_join || self.cutoff != Cutoff::Undecided {
            return false;
        }
        let early = &mut self.early;
        early.bytes += message.len() + MESSAGE_BYTES;
        early.messages.push_back((self.now, from.clone(), message.to_vec()));
        while early.bytes > EARLY_BYTES_MAX
            && let Some((_, _, oldest)) = early.messages.pop_front()
        {
            early.bytes -= oldest.len() + MESSAGE_BYTES;
            self.stats.dropped_events += 1;
        }
        true
    }

    /// Processes the held messages after the first push/pull.
    fn release_early(&mut self) {
        for (at, from, message) in mem::take(&mut self.early).messages {
            if self.now.since(at) <= EARLY_AGE_MAX {
                self.receive(&from, None, &message);
            }
        }
    }

    /// A peer without Serf state has joined. Messages that arrive from now on are new.
    pub(crate) fn joined_without_state(&mut self) {
        self.state_merged(false);
        if self.cutoff == Cutoff::Undecided {
            self.cutoff = Cutoff::Provisional;
        }
        self.release_early();
    }

    fn replay(&mut self, slot_events: &UserEvents<'_>) {
        if slot_events.ltime < self.replay_start {
            return;
        }
        for Event { name, payload } in slot_events.events.iter() {
            let event = UserEvent { ltime: slot_events.ltime, name, payload, coalesce: false };
            match check_length(&event) {
                Ok(()) => _ = self.user_event(&event, Delivery::Direct),
                Err(err) => self.unreadable(format_args!("user event in a remote state"), &err),
            }
        }
    }

    /// The peer reports the Lamport time of the latest intent of a member that has not left.
    ///
    /// A later time for this node itself is from a join before a restart, or from a leave that it did not receive.
    /// Peers that received such a leave show this node as leaving until it refutes.
    fn merge_intent_time(&mut self, node: &[u8], ltime: u64) {
        let ltime = ltime.min(TRUSTED_MAX);
        let missed = self.is_me(node)
            && self.state == NodeState::Alive
            && self.table.get(node).is_some_and(|record| ltime > record.status_ltime);
        if missed {
            self.member_clock.witness(ltime);
            self.refute_leave();
        } else {
            self.join_intent(&Join { ltime, node }, true);
        }
    }

    /// The peer reports that a member has left. `ltime` is the time of the latest intent that the peer
    /// received. That is the leave, or a later join if the peer has not yet seen the member return.
    ///
    /// HashiCorp's Serf adds one to the time, because a leave is later than the join that it ends. This node does so
    /// only for itself: for another member, a time that is too late would hide that it has returned.
    fn merge_left(&mut self, node: &[u8], ltime: u64) {
        let ltime = ltime.min(TRUSTED_MAX);
        let mut leave = Leave { ltime, node, prune: false };
        let Some(at) = self.table.find(node).filter(|_| !self.is_me(node)) else {
            if self.is_me(node) && self.state == NodeState::Alive {
                // This node refutes the leave, and its new join must be later for all peers that accepted the leave. If
                // this node did leave, the time stays as it is.
                leave.ltime = ltime.saturating_add(1);
            }
            self.leave_intent(&leave, true);
            return;
        };
        self.member_clock.witness(ltime);
        let record = &mut self.table[at];
        match record.status() {
            // Both sides agree, so keep the later time. If both added one, this time and the member clocks of
            // the cluster would rise with each exchange until the tombstone expires.
            Status::Left => record.status_ltime = record.status_ltime.max(ltime),
            // The member is already down, so it is safe to adopt the peer's leave. Keep its time as received:
            // incremented at every hop, it could overtake the join of a member that has returned.
            Status::Failed if ltime >= record.status_ltime => {
                record.status_ltime = ltime;
                record.from_push_pull = false;
                self.declare_left(at);
            }
            // The gossip layer has merged the peer's list and still considers the member alive. So the leave
            // counts only if the peer received a later intent than this node. Adding one to the time could
            // show a returned member as leaving permanently, because it would not receive the leave and
            // could not refute it. If the member is really gone, a later exchange reports it again.
            Status::Alive | Status::Leaving if ltime > record.status_ltime && ltime < TRUSTED_MAX => {
                self.leave_intent(&leave, true);
            }
            Status::None | Status::Alive | Status::Leaving | Status::Failed => {}
        }
    }
}
