//! [`Contacts`]: the timers of the list, and the calls that follow from them.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::contacts::contact::ContactReason;
use crate::swim::contacts::list::{CALLED_SEEDS, Callee, ContactList};
use crate::swim::contacts::schedule::{AfterAck, Due, JoinSchedule};
use crate::swim::contacts::surroundings::{Occupant, Surroundings};
use crate::swim::exchange_error::ExchangeError;
use crate::swim::identity::{Address, Identity, Name, Peer};
use crate::swim::seeds::{ListId, SeedCommand, SeedEvent, SeedOrigin, SeedState};
use crate::swim::time::Instant;

/// The time between two rounds of pings.
pub(super) const ROUND: Duration = Duration::from_millis(500);
/// Most addresses that are called after a lookup. One that answers is enough to heal a split.
const CALLED_AT_ONCE_MAX: usize = 8;

/// What the owner does next.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Send a ping without gossip. Pass an ack to [`Contacts::answered`].
    Ping(Callee),
    /// Exchange states with a lost member. Pass failures to [`Contacts::push_pull_failed`].
    Reconnect {
        peer: Peer,
        /// Whether this is one of the endless calls to members that are not listed.
        is_routine: bool,
    },
    /// Join these seeds. Pass the result to [`Contacts::seeds_called`].
    JoinSeeds { list: ListId, peers: Vec<Peer>, ignore_old: bool },
    /// Report this to the driver.
    Report(ListId, SeedEvent),
}

/// The peers that a node calls because it has lost them, or has not reached them yet.
#[derive(Debug, Default)]
pub(crate) struct Contacts {
    list: ContactList,
    schedules: BTreeMap<ListId, JoinSchedule>,
    reconnect_interval: Duration,
    /// No ping is sent to a member that was lost longer ago.
    member_ping_time: Duration,
    next_round: Option<Instant>,
    /// One member gets a push/pull in each round, because that usually brings back all members of a partition.
    has_reconnected_in_round: bool,
    next_reconnect: Option<Instant>,
    steps: VecDeque<Step>,
}

// Members
impl Contacts {
    pub(crate) fn new(reconnect_interval: Duration, member_ping_time: Duration) -> Self {
        Self { reconnect_interval, member_ping_time, ..Self::default() }
    }

    /// Adds a member that has failed, or that the snapshot remembers.
    pub(crate) fn member_lost(&mut self, now: Instant, name: &Name, addr: &Address, reason: ContactReason) {
        self.list.insert_member(now, name, addr, reason);
        self.begin_member_calls(now);
    }

    fn begin_member_calls(&mut self, now: Instant) {
        self.next_reconnect.get_or_insert(now + self.reconnect_interval);
        if !self.member_ping_time.is_zero() {
            self.begin_rounds(now);
        }
    }

    /// Keeps calling a lost member that is not listed, without a time limit. So two parts of a split cluster find each
    /// other after any time.
    pub(crate) fn member_missing(&mut self, name: &Name) {
        self.list.mark_missing(name);
    }

    /// Sets whether this node sends all pings to a failed member itself, instead of sharing them with its peers.
    pub(crate) fn set_silent(&mut self, name: &Name, is_silent: bool) {
        if is_silent {
            self.list.change_reason(name, ContactReason::Failed, ContactReason::Silent);
        } else {
            self.list.change_reason(name, ContactReason::Silent, ContactReason::Failed);
        }
    }

    pub(crate) fn member_alive(&mut self, member: &Identity) {
        self.list.mark_known(&member.addr);
        self.forget_member(member.name.as_bytes());
    }

    /// Handles a member that has left by itself.
    pub(crate) fn member_left(&mut self, now: Instant, member: &Identity) {
        if self.list.mark_left(now, &member.name, &member.addr) {
            self.schedules.values_mut().for_each(|schedule| schedule.begin_calls(now));
            self.begin_rounds(now);
        }
    }

    /// Ends all calls to a member.
    pub(crate) fn forget_member(&mut self, name: &[u8]) {
        self.list.remove_member(name);
        if !self.list.has_members() {
            self.next_reconnect = None;
        }
        if self.list.is_empty() {
            self.next_round = None;
        }
    }

    /// Ends all calls to a member that an operator has removed, also as a seed.
    pub(crate) fn dismiss_member(&mut self, name: &[u8]) {
        if let Some(addr) = self.list.member(name).map(|peer| peer.addr.clone()) {
            self.list.mark_known(&addr);
            self.forget_member(name);
        }
    }

    /// Begins to call a member that is not listed, unless it is being called. The pings get rarer from `since` on.
    pub(crate) fn add_missing(&mut self, now: Instant, since: Instant, name: &Name, addr: &Address) {
        if self.list.member(name.as_bytes()).is_none() {
            self.list.insert_member(since, name, addr, ContactReason::Missing);
            self.list.mark_missing(name);
            self.begin_member_calls(now);
        }
    }

    pub(crate) fn members(&self, reason: ContactReason) -> impl Iterator<Item = &Peer> {
        self.list.members(reason)
    }
}

// Join lists
impl Contacts {
    pub(crate) fn command(&mut self, cx: &mut Surroundings<'_>, list: ListId, command: SeedCommand) {
        match command {
            SeedCommand::Follow(settings) => {
                self.list.remove_seeds(list);
                self.schedules.insert(list, JoinSchedule::new(cx.now, settings));
            }
            SeedCommand::Found { origin, seeds, has_failed_lookup } => {
                self.record_found(cx, list, origin, &seeds, has_failed_lookup);
            }
            SeedCommand::Attempted { has_answer } => {
                let Some(schedule) = self.schedules.get_mut(&list) else { return };
                let event = schedule.end_attempt(cx, has_answer);
                if event == SeedEvent::GaveUp {
                    self.forget_list(list);
                }
                // A seed may have started since the driver has tried it.
                if self.is_pinging(cx.now, list) {
                    self.next_round = Some(cx.now);
                }
                self.steps.push_back(Step::Report(list, event));
            }
            SeedCommand::Forget => self.forget_list(list),
            SeedCommand::SameHost(addresses) => self.list.record_host(addresses),
        }
    }

    /// The addresses of each seed that is given by address or host name, and whether one of them has ever answered.
    pub(crate) fn fixed_seeds(&self) -> Vec<(&[Address], bool)> {
        self.list.fixed_seeds()
    }

    /// The join lists with a name that does not resolve.
    pub(crate) fn unresolved_lists(&self) -> usize {
        self.schedules.values().filter(|schedule| schedule.has_unresolved_name()).count()
    }

    /// Whether the first attempt with a join list has not ended, so that its silent seeds are not known yet.
    pub(crate) fn is_trying_seeds(&self) -> bool {
        self.schedules.values().any(JoinSchedule::is_untried)
    }

    fn record_found(
        &mut self,
        cx: &mut Surroundings<'_>,
        list: ListId,
        origin: SeedOrigin,
        seeds: &[(Peer, SeedState)],
        has_failed_lookup: bool,
    ) {
        let Some(schedule) = self.schedules.get_mut(&list) else { return };
        let is_call_due = schedule.take_delayed_call();
        if schedule.record_found(cx.now, origin, has_failed_lookup) {
            // Of the addresses behind host names, only new ones are called here. The periodic calls cover the rest.
            let is_new = |peer: &Peer| !self.list.has_seeds(list, |contact| contact.peer.addr == peer.addr);
            let unknown = (seeds.iter().map(|(peer, _)| peer))
                .filter(|peer| origin == SeedOrigin::Sources || is_new(peer))
                .filter(|peer| cx.members.occupant(&peer.addr) == Occupant::None);
            let unknown = unknown.take(CALLED_AT_ONCE_MAX).cloned().collect();
            self.join_seeds(list, unknown);
        }

        self.list.replace_seeds(cx, list, origin, seeds);
        if is_call_due {
            self.call_seed(cx, list);
        }
        if self.is_pinging(cx.now, list) {
            // Ping at once, because a seed may have started since the driver has tried it.
            self.next_round.get_or_insert(cx.now);
        }
    }

    fn forget_list(&mut self, list: ListId) {
        self.schedules.remove(&list);
        self.list.remove_seeds(list);
    }

    fn is_pinging(&self, now: Instant, list: ListId) -> bool {
        self.list.has_seeds(list, |contact| contact.pings(now, Duration::MAX).is_some())
    }

    /// Makes the periodic push/pull with a seed that has left or has never answered, unless a call is running.
    fn call_seed(&mut self, cx: &mut Surroundings<'_>, list: ListId) {
        if self.schedules.get(&list).is_some_and(|schedule| !schedule.is_calling())
            && let Some(seed) = self.list.draw_seed(cx, list)
        {
            self.join_seeds(list, vec![seed]);
        }
    }

    fn join_seeds(&mut self, list: ListId, peers: Vec<Peer>) {
        if let Some(schedule) = self.schedules.get_mut(&list)
            && !peers.is_empty()
        {
            schedule.begin_call();
            self.steps.push_back(Step::JoinSeeds { list, peers, ignore_old: schedule.ignores_old_events() });
        }
    }

    fn advance_list(&mut self, cx: &mut Surroundings<'_>, list: ListId) {
        let is_pinging = self.is_pinging(cx.now, list);
        let Some(schedule) = self.schedules.get_mut(&list) else { return };

        let mut due = schedule.take_due(cx, is_pinging);
        if due == Some(Due::Call) {
            let has_seeds = self.list.has_seeds(list, |contact| CALLED_SEEDS.contains(&contact.reason));
            due = schedule.end_due_call(cx, has_seeds);
            // If a lookup is due, the call follows it. Joins run one at a time, so calling a seed's old address
            // first would delay the join of its new address by a timeout.
            if due.is_none() {
                self.call_seed(cx, list);
            }
        }
        if let Some(Due::Job(job)) = due {
            self.steps.push_back(Step::Report(list, job));
        }
    }
}

// Calls and their results
impl Contacts {
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let of_lists = self.schedules.values().filter_map(JoinSchedule::next_deadline);
        of_lists.chain(self.next_round).chain(self.next_reconnect).min()
    }

    /// Queues the steps that are due. The owner calls it after each input, until its node leaves.
    pub(crate) fn advance(&mut self, cx: &mut Surroundings<'_>) {
        for schedule in self.schedules.values_mut() {
            schedule.follow_members(cx);
        }
        let now = cx.now;
        if self.next_deadline().is_none_or(|due| due > now) {
            return;
        }

        if self.next_reconnect.take_if(|due| *due <= now).is_some() && self.list.has_members() {
            self.next_reconnect = Some(now + self.reconnect_interval);
            if let Some((peer, reason)) = self.list.draw_member(cx) {
                self.steps.push_back(Step::Reconnect { peer, is_routine: reason == ContactReason::Missing });
            }
        }

        if self.next_round.take_if(|due| *due <= now).is_some()
            && let Some(callees) = self.list.draw_pings(cx, self.member_ping_time)
        {
            self.next_round = Some(now + ROUND);
            self.has_reconnected_in_round = false;
            for callee in callees {
                if !self.is_pointless(&callee) {
                    self.steps.push_back(Step::Ping(callee));
                }
            }
        }

        for list in self.schedules.keys().copied().collect::<Vec<_>>() {
            self.advance_list(cx, list);
        }
    }

    /// Whether a ping would only keep a busy seed busy. Acks are ignored during a join, and a ping without a name tells
    /// the seed nothing.
    fn is_pointless(&self, callee: &Callee) -> bool {
        let schedule = callee.list.and_then(|list| self.schedules.get(&list));
        callee.peer.name.is_none() && schedule.is_some_and(JoinSchedule::is_joining)
    }

    pub(crate) fn take_step(&mut self) -> Option<Step> {
        self.steps.pop_front()
    }

    /// Handles the ack to a [`Step::Ping`].
    pub(crate) fn answered(&mut self, now: Instant, callee: Callee) {
        let Some(list) = callee.list else {
            if !self.has_reconnected_in_round && self.list.record_ack(&callee) {
                self.has_reconnected_in_round = true;
                self.steps.push_back(Step::Reconnect { peer: callee.peer, is_routine: false });
            }
            return;
        };

        match self.schedules.get_mut(&list).map(|schedule| schedule.record_ack(now)) {
            // A seed that answers only pings would use up all retries within seconds.
            Some(AfterAck::Attempt) => self.list.use_up_pings(&callee),
            Some(AfterAck::PushPull) if self.list.record_ack(&callee) => {
                self.join_seeds(list, vec![callee.peer])
            }
            _ => {}
        }
    }

    /// Handles the failures of a push/pull with contacts.
    pub(crate) fn push_pull_failed(&mut self, failures: &[(Address, ExchangeError)]) {
        for (addr, error) in failures {
            match error {
                ExchangeError::OtherNode(name) => self.list.end_pings_to_name(name),
                ExchangeError::Remote(_) | ExchangeError::Malformed(_) => self.list.end_pings(addr),
                _ => {}
            }
        }
    }

    /// Handles the end of a [`Step::JoinSeeds`].
    pub(crate) fn seeds_called(
        &mut self,
        cx: &Surroundings<'_>,
        list: ListId,
        contacted: Vec<Address>,
        failed: Vec<(Address, ExchangeError)>,
    ) {
        let Some(schedule) = self.schedules.get_mut(&list) else { return };
        schedule.end_call();

        self.push_pull_failed(&failed);
        if contacted.is_empty() && !failed.is_empty() {
            self.steps.push_back(Step::Report(list, SeedEvent::SeedFailed(failed)));
        }
        for addr in contacted {
            if self.list.record_seed_join(cx, &addr) {
                self.steps.push_back(Step::Report(list, SeedEvent::SeedJoined(addr)));
            }
        }
    }

    fn begin_rounds(&mut self, now: Instant) {
        self.next_round.get_or_insert(now + ROUND);
    }
}
