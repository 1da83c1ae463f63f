//! Finds lost members again, and completes the member list of a node that has restarted.
//!
//! | Module | Job |
//! |---|---|
//! | [`Contacts`] | pings and calls lost members and seeds |
//! | [`rejoin`] | contacts the members of the snapshot after a restart |
//! | [`first_state`] | fetches the first full state, and decides when the member list is complete |
//! | [`early_joiners`] | passes the clocks of the cluster on to the peers that have joined too early |
//! | [`silent_members`] | keeps the members that failed while no peer answered |
//!
//! The methods return the peers to contact, and the caller starts the pings and push/pulls.

mod early_joiners;
mod first_state;
mod rejoin;
mod silent_members;

use alloc::vec::Vec;
use core::time::Duration;

use self::early_joiners::EarlyJoiners;
use self::first_state::{FirstState, JOIN_TIME};
use self::rejoin::{Rejoin, RejoinStep};
use self::silent_members::SilentMembers;
use crate::serf::absence::{Absence, AbsenceKind};
use crate::serf::context::Context;
use crate::serf::deadline::Deadline;
use crate::serf::delivery::cutoff::{Cutoff, Listing};
use crate::serf::event::{MemberChange, MemberEventKind};
use crate::serf::joins::Joins;
use crate::serf::member::Status;
use crate::serf::members::table::Table;
use crate::serf::replication::replica::{Cluster, Seeds};
use crate::serf::resumption::Progress;
use crate::serf::roster::Roster;
use crate::serf::snapshot::Snapshot;
use crate::swim::{
    Address, Callee, ContactReason, Contacts, ExchangeError, Identity, Instant, ListId, LoggedName,
    MemberList, Name, Occupant, Peer, Reason, SeedCommand, Severity, Step, Surroundings,
};

#[derive(Debug, Default)]
pub(crate) struct SortedSeeds<'a> {
    /// One address of each seed that has never answered, and that is no member either.
    pub(crate) silent: Vec<&'a Address>,
    answered: usize,
}

#[derive(Debug)]
pub(crate) struct Recovery {
    contacts: Contacts,
    /// None unless this node still contacts the members of its snapshot.
    rejoin: Option<Rejoin>,
    first_state: FirstState,
    early_joiners: EarlyJoiners,
    silent: SilentMembers,
    /// Whether this node has given up the cluster that it has expected.
    is_alone: bool,
}

impl Recovery {
    pub(crate) fn new(cx: &Context) -> Self {
        let config = cx.config();
        let ping_time = if cx.is_probing() { config.reconnect_timeout } else { Duration::ZERO };
        Self {
            contacts: Contacts::new(config.reconnect_interval, ping_time),
            rejoin: None,
            early_joiners: EarlyJoiners::default(),
            first_state: FirstState::new(cx.now()),
            silent: SilentMembers::default(),
            is_alone: false,
        }
    }

    pub(crate) fn first_state(&self) -> &FirstState {
        &self.first_state
    }

    pub(crate) fn silent(&self) -> &SilentMembers {
        &self.silent
    }

    pub(crate) fn is_alone(&self) -> bool {
        self.is_alone
    }

    /// The members that are not listed, and that are called without a time limit.
    pub(crate) fn missing_members(&self) -> impl Iterator<Item = &Peer> {
        self.contacts.members(ContactReason::Missing)
    }

    pub(crate) fn is_rejoining(&self) -> bool {
        self.rejoin.is_some()
    }

    /// Whether this node has or expects a cluster, but no full state of it.
    pub(crate) fn awaits_state(&self, cx: &Context, table: &Table) -> bool {
        let expects_cluster = !self.is_alone && (cx.config().awaits_join || self.is_rejoining());
        (expects_cluster || table.has_alive_peers(cx.name())) && !self.first_state.is_merged()
    }

    /// Finds the silent seeds and counts the rest. A host name counts once, unless it resolves to several members.
    pub(crate) fn sort_seeds(&self, table: &Table, roster: &Roster) -> SortedSeeds<'_> {
        let is_member = |addr: &&Address| table.occupant(addr) != Occupant::None || roster.has_address(addr);
        let is_ipv4 = |addr: &Address| addr.host.ip().is_some_and(|ip| ip.is_ipv4());

        let mut seeds = SortedSeeds::default();
        for (addresses, has_answered) in self.contacts.fixed_seeds() {
            // The usual case needs no search through all members.
            if has_answered && addresses.len() == 1 {
                seeds.answered += 1;
                continue;
            }

            let (members, others): (Vec<_>, Vec<_>) = addresses.iter().partition(is_member);
            seeds.answered += if has_answered { members.len().max(1) } else { 0 };
            match members[..] {
                [] if !has_answered => seeds.silent.extend(others.first()),
                [member, _, ..] => {
                    seeds.silent.extend(others.iter().filter(|it| is_ipv4(it) == is_ipv4(member)))
                }
                _ => {}
            }
        }
        seeds
    }

    /// Counts the seeds. `None` while they are being tried.
    pub(crate) fn seeds(&self, cx: &Context, table: &Table, roster: &Roster) -> Option<Seeds> {
        // A driver reports the seeds of a join only after its end.
        let is_early = self.first_state.merged_at().is_some_and(|at| cx.now() < at + JOIN_TIME);
        if self.contacts.is_trying_seeds() || (is_early && cx.config().awaits_join) {
            return None;
        }

        let SortedSeeds { silent, answered } = self.sort_seeds(table, roster);
        let silent = silent.len() + self.contacts.unresolved_lists();
        Some(Seeds { silent: silent.saturating_sub(roster.removed_strangers()), answered })
    }

    /// Begins or ends the calls to a member of the roster that is not listed.
    pub(crate) fn follow_absence(&mut self, cx: &mut Context, name: &Name, absence: &Absence) {
        if absence.kind == AbsenceKind::Left {
            self.contacts.dismiss_member(name.as_bytes());
            self.silent.remove(cx, name.as_bytes());
        } else if let Some(addr) = absence.addr.as_ref().filter(|addr| !cx.is_our_address(addr)) {
            self.contacts.add_missing(cx.now(), absence.since, name, addr);
        }
    }

    /// Makes this node a cluster of its own, until a peer appears.
    pub(crate) fn stop_expecting_cluster(&mut self) {
        self.is_alone = true;
        if self.is_rejoining() {
            self.end_rejoin();
        }
    }

    /// Ends the wait for a cluster, and for the members that have failed while this node was cut off. The calls to
    /// them go on.
    pub(crate) fn accept(&mut self, cx: &mut Context) {
        self.is_alone = true;
        if !self.silent.is_empty() {
            self.release_silent(cx);
        }
    }

    /// Whether the replica may catch up with the listed members.
    pub(crate) fn cluster(&self, cx: &Context, table: &Table, joins: &Joins) -> Cluster {
        let is_cut_off = !self.silent.is_empty();
        let is_joining = joins.running().is_some() && (self.first_state.is_merged() || !self.is_alone);
        if is_joining || is_cut_off || self.awaits_state(cx, table) {
            Cluster::Incomplete
        } else if self.first_state.is_merged() {
            Cluster::Complete
        } else {
            Cluster::None
        }
    }

    /// Increases when silent members are removed, and when the first state is merged. Watchers of the member
    /// list need to learn that it is complete.
    pub(crate) fn version(&self) -> u64 {
        self.silent.version() + u64::from(self.first_state.is_merged()) + u64::from(self.is_alone)
    }

    // Changes of members

    /// Stops waiting for a member that the gossip layer reports as alive.
    pub(crate) fn member_alive(&mut self, cx: &mut Context, member: &Identity) {
        self.contacts.member_alive(member);
        self.silent.remove(cx, member.name.as_bytes());
    }

    /// Handles a member that has just failed, while no peer answered.
    pub(crate) fn member_failed_in_silence(&mut self, cx: &mut Context, table: &Table, member: &Identity) {
        self.silent.insert(cx, table, member);
        self.contacts.set_silent(&member.name, self.silent.get(member.name.as_bytes()).is_some());
    }

    /// Handles a member whose failure no peer has confirmed. This node pings it without the help of peers.
    pub(crate) fn member_failed_unconfirmed(&mut self, name: &Name) {
        self.contacts.set_silent(name, true);
    }

    pub(crate) fn member_changed(&mut self, cx: &mut Context, change: &MemberChange) {
        let member = &change.identity;
        match change.kind {
            MemberEventKind::Failed => {
                self.contacts.member_lost(cx.now(), &member.name, &member.addr, ContactReason::Failed);
            }
            MemberEventKind::Leave if change.is_forced => self.stop_waiting_for(cx, member.name.as_bytes()),
            MemberEventKind::Leave => self.contacts.member_left(cx.now(), member),
            MemberEventKind::Reap if change.status == Status::Failed => {
                self.contacts.member_missing(&member.name)
            }
            _ => {}
        }
    }

    /// Ends all calls to a member that has left, whether it is in the table or not.
    pub(crate) fn stop_waiting_for(&mut self, cx: &mut Context, name: &[u8]) {
        self.contacts.forget_member(name);
        self.silent.remove(cx, name);
    }

    /// Handles the ping of a peer that lists this node, but is not listed here.
    pub(crate) fn pinged_by_unknown_peer(&mut self, cx: &Context, table: &Table, peer: &Peer) {
        self.first_state.record_unknown_peer(cx, table, peer);
    }

    pub(crate) fn state_merged(&mut self, now: Instant, table: &Table, listing: Listing) {
        self.first_state.record_merge(now, table, listing);
    }

    pub(crate) fn early_joiners(&mut self) -> &mut EarlyJoiners {
        &mut self.early_joiners
    }

    // Deadlines

    pub(crate) fn next_deadline(&self, cx: &Context) -> Option<Deadline> {
        Deadline::earliest([
            Deadline::of(if cx.is_alive() { self.contacts.next_deadline() } else { None }, Reason::Reconnect),
            Deadline::of(self.next_rejoin_round(), Reason::Reconnect),
            Deadline::of(self.first_state.next_fetch(), Reason::PushPull),
            Deadline::of(self.early_joiners.due(), Reason::PushPull),
            Deadline::of(self.silent.release_at(), Reason::Reap),
        ])
    }

    pub(crate) fn schedule_fetch(&mut self, cx: &Context, table: &Table, cutoff: &Cutoff, joins: &Joins) {
        let is_joining = joins.running().is_some() || self.is_rejoining();
        let delay = if is_joining || self.first_state.is_merged() { JOIN_TIME } else { Duration::ZERO };
        self.first_state.schedule_fetch(cx, table, cutoff, delay);
    }

    /// Begins the wait for former peers, unless this node awaits a state.
    pub(crate) fn schedule_settling(&mut self, cx: &Context, table: &Table) {
        if !self.first_state.has_begun_settling() && !self.awaits_state(cx, table) {
            self.first_state.begin_settling(cx);
        }
    }

    /// Returns the peers with which a push/pull is due.
    pub(crate) fn begin_due_fetch(&mut self, cx: &mut Context, table: &Table) -> Vec<Peer> {
        let mut peers = self.early_joiners.take_due(cx, table);
        if cx.is_due(self.first_state.next_fetch()) {
            peers.extend(self.first_state.begin_fetch(cx, table));
        }
        peers
    }

    /// `last_answer` is the time at which a peer last answered this node.
    pub(crate) fn schedule_release(&mut self, cx: &Context, last_answer: Instant) {
        self.silent.schedule_release(cx, last_answer);
    }

    pub(crate) fn release_silent_if_due(&mut self, cx: &mut Context) {
        if cx.is_due(self.silent.release_at()) {
            self.release_silent(cx);
        }
    }

    fn release_silent(&mut self, cx: &mut Context) {
        for name in self.silent.names() {
            self.contacts.set_silent(name, false);
        }
        self.silent.release(cx);
    }

    // Lost members and seeds

    /// Queues the calls that are due. A node that leaves makes none.
    pub(crate) fn advance_contacts(&mut self, cx: &mut Context, table: &Table) {
        if cx.is_alive() {
            self.contacts.advance(&mut surroundings(cx, table));
        }
    }

    /// Returns the next call to begin, or report to pass on.
    pub(crate) fn take_step(&mut self, cx: &mut Context) -> Option<Step> {
        let step = self.contacts.take_step()?;
        if let Step::Reconnect { peer, is_routine } = &step {
            cx.stats.reconnects += 1;
            let severity = if *is_routine { Severity::Debug } else { Severity::Info };
            cx.log(
                severity,
                format_args!("attempting reconnect to {} {}", LoggedName(peer.name()), peer.addr),
            );
        }
        Some(step)
    }

    pub(crate) fn contact_answered(&mut self, cx: &Context, callee: Callee) {
        if cx.is_alive() {
            self.contacts.answered(cx.now(), callee);
        }
    }

    pub(crate) fn reconnect_failed(&mut self, failures: &[(Address, ExchangeError)]) {
        self.contacts.push_pull_failed(failures);
    }

    pub(crate) fn seed_command(
        &mut self,
        cx: &mut Context,
        table: &Table,
        list: ListId,
        command: SeedCommand,
    ) {
        self.contacts.command(&mut surroundings(cx, table), list, command);
    }

    pub(crate) fn seeds_called(
        &mut self,
        cx: &mut Context,
        table: &Table,
        list: ListId,
        contacted: Vec<Address>,
        failed: Vec<(Address, ExchangeError)>,
    ) {
        self.contacts.seeds_called(&surroundings(cx, table), list, contacted, failed);
    }

    // A restart with a resumption

    pub(crate) fn resume(&mut self, cx: &Context, table: &Table, progress: Progress) {
        self.first_state.resume(cx.now(), table, progress);
        self.is_alone = progress.is_alone;
        if progress.is_merged || progress.is_alone {
            self.end_rejoin();
        }
    }

    pub(crate) fn resume_missing(&mut self, now: Instant, name: &Name, addr: &Address) {
        self.contacts.add_missing(now, now, name, addr);
    }

    // The members of the snapshot

    /// Remembers the members of the snapshot. [`Recovery::begin_rejoin_round`] returns the first to contact.
    pub(crate) fn restore(&mut self, cx: &Context, snapshot: &Snapshot, former_name: Option<&Name>) {
        for (name, addr) in &snapshot.known {
            // An entry with this node's address is this node under an old name, or a node that is gone.
            if name != cx.name() && Some(name) != former_name && !cx.is_our_address(addr) {
                self.contacts.member_lost(cx.now(), name, addr, ContactReason::Remembered);
                self.rejoin.get_or_insert_with(|| Rejoin::new(cx));
            }
        }
    }

    pub(crate) fn next_rejoin_round(&self) -> Option<Instant> {
        self.rejoin.as_ref()?.next_round()
    }

    /// Returns the first member to contact in a new round.
    pub(crate) fn begin_rejoin_round(&mut self, cx: &mut Context, table: &Table) -> Option<Peer> {
        let members = self.remembered();
        if members.is_empty() {
            self.end_rejoin();
        }

        self.rejoin.as_mut()?.begin_round(members, &mut cx.rng);
        self.continue_rejoin(cx, table)
    }

    /// Returns the next member to contact. None at the end of a round, and once another member is present.
    pub(crate) fn continue_rejoin(&mut self, cx: &mut Context, table: &Table) -> Option<Peer> {
        if table.has_alive_peers(cx.name()) {
            self.end_rejoin();
            return None;
        }

        match self.rejoin.as_mut()?.advance(cx) {
            RejoinStep::Contact(peer) => Some(peer),
            RejoinStep::Pause => None,
            RejoinStep::GiveUp => {
                self.end_rejoin();
                None
            }
        }
    }

    pub(crate) fn rejoin_failed(&mut self, cx: &mut Context, failed: &[(Address, ExchangeError)]) {
        if let [(addr, ExchangeError::OtherNode(_))] = failed {
            let members = self.remembered();
            if let Some(rejoin) = &mut self.rejoin {
                rejoin.record_reused(addr, members, &mut cx.rng);
            }
        }
    }

    /// Ends the rejoin, because the member that was contacted last has answered.
    pub(crate) fn complete_rejoin(&mut self, cx: &mut Context) {
        if let Some(rejoin) = &self.rejoin {
            rejoin.log_success(cx);
        }
        self.end_rejoin();
    }

    pub(crate) fn cancel_rejoin(&mut self) {
        self.rejoin = None;
    }

    /// Members of the snapshot that have not appeared become missing members: after an outage of the whole
    /// cluster, restarted nodes can form separate groups.
    fn end_rejoin(&mut self) {
        self.rejoin = None;
        for peer in self.remembered() {
            self.contacts.member_missing(&peer.name().into());
        }
    }

    fn remembered(&self) -> Vec<Peer> {
        self.contacts.members(ContactReason::Remembered).cloned().collect()
    }
}

fn surroundings<'a>(cx: &'a mut Context, table: &'a Table) -> Surroundings<'a> {
    Surroundings { now: cx.now(), rng: &mut cx.rng, members: table }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::serf::tests::{address, context, members};

    #[test]
    fn absent_member_of_the_snapshot_is_contacted_after_the_rejoin_until_it_has_left() {
        let cx = &mut context();
        let members = members(&["a"]);
        let mut recovery = Recovery::new(cx);
        recovery.restore(
            cx,
            &Snapshot { known: vec![("b".into(), address(3))], ..Snapshot::default() },
            None,
        );
        assert!(recovery.begin_rejoin_round(cx, members.table()).is_none(), "another member is present");
        assert!(!recovery.is_rejoining());

        let at = cx.now() + cx.config().reconnect_interval;
        assert_eq!(recovery.next_deadline(cx), Some(Deadline { at, reason: Reason::Reconnect }));

        recovery.stop_waiting_for(cx, b"b");
        assert_eq!(recovery.next_deadline(cx), None);
    }

    #[test]
    fn snapshot_entries_with_the_name_or_the_address_of_this_node_are_not_contacted() {
        let cx = &mut context();
        let mut recovery = Recovery::new(cx);
        let known = vec![("a".into(), address(2)), ("me".into(), address(3)), ("old-me".into(), address(1))];

        recovery.restore(cx, &Snapshot { known, ..Snapshot::default() }, None);

        assert_eq!(recovery.remembered(), [Peer::new(address(2), "a".into())]);
    }
}
