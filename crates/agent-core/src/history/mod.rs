//! The latest changes of members, sites, services, checks and drains, the stalls of this node, and actions such as
//! deploys, for `serf history`.
//!
//! The node's observers add the entries of members. One task adds those of services; it wakes only when the state of a
//! member changes. Each topic has a queue of its own: the joins of a large cluster do not replace a failure.
//! The entries pass to the next run through a file in the data directory, or through the handover of `serf restart`.

mod actions;
mod departures;
pub mod document;
mod file;
mod losses;
mod reader;
mod records;
mod reports;
mod stored;
#[cfg(test)]
mod tests;
mod tokens;
mod trust;
mod values;
mod writer;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use futures_util::future::OptionFuture;
use serfdom::proto::serf::Readiness;
use serfdom::{Condition, Member, Name, Serf, Status, TransitionObserver};
use serfdom_client::message::HistoryResponse;
use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::history::action::micros;
use serfdom_discovery::history::announcements::{Announced, Comparison, compare, complete};
use serfdom_discovery::history::entry::{
    Change, Entry, MemberChange, OF_ALL_SERVICES, Subject, Topic, shortened, shortened_error,
    shortened_reason,
};
use serfdom_discovery::history::queue::Queues;
use serfdom_discovery::history::reports::merge_observations;
use serfdom_discovery::history::restored::Restored;
use serfdom_discovery::history::service;
use serfdom_discovery::history::sites::Sites;
use serfdom_discovery::problems::Facts;
use serfdom_discovery::service::announcement::{AnnouncedState, Announcement};
use serfdom_support::text::quote;
use tokio::sync::watch;
use tokio::task::yield_now;
use tokio::time::sleep_until;

pub(crate) use self::departures::DepartureRules;
use self::file::HistoryFile;
use self::losses::{Registry, Watched};
pub use self::reader::Reader;
use self::records::{entry_record, state_record};
pub use self::stored::HandedHistory;
pub(crate) use self::tokens::ServiceAction;
use self::tokens::TokenRequests;
use self::writer::Writer;
use crate::model::trust::announced_state;

/// The number of member states that are compared before other tasks run. With 20 services each, that takes about 3 ms.
const STEP: usize = 16;
/// A reason that arrives this much later than the tag of its drain is a new reason.
const REASON_DELAY_MAX: Duration = Duration::from_secs(10);
/// How long the state of a member may be incomplete before the history draws conclusions about its services. A node that
/// has caught up can still lack the state of a member that has just joined, or some of its parts.
const SERVICES_WAIT: Duration = Duration::from_secs(10);
/// An action from this long before the last entry of an earlier run may not have reached that run.
const HORIZON_MARGIN: Duration = Duration::from_secs(60);

/// The history of an agent. Clones share it. The node waits while it is locked, so readers copy the entries.
#[derive(Clone)]
pub struct History(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    /// `None` without a data directory. It is locked before `state`.
    writer: Option<Mutex<Writer>>,
}

struct State {
    local: Name,
    queues: Queues,
    /// The position of a new entry is the time since this moment, in microseconds.
    opened: Instant,
    /// The highest position so far.
    position: i64,
    /// Notifies the writer of new and completed entries.
    changes: watch::Sender<()>,
    /// When the entries of actions must next be stored and announced.
    next_update: watch::Sender<Option<Instant>>,
    /// Earlier actions are no news: they precede this history, or an earlier run has seen them. In [`micros`].
    horizon: u64,
    departure_rules: DepartureRules,
    restored: Restored,
    sites: Sites,
    /// The members that a key rotation is about to remove.
    excluded: BTreeSet<Name>,
    /// The latest error of each check of this node, by name.
    check_errors: BTreeMap<Name, String>,
    /// By member. That of a failed member stays, so its return lists only what has changed meanwhile.
    announced: BTreeMap<Name, Announced>,
    registry: Registry,
    /// The names of the registered services of each member, also while it is away.
    registered: BTreeMap<Name, Vec<Watched>>,
    /// The stalled time of the node for which there are entries.
    stalled: Duration,
    token_requests: TokenRequests,
    write_failure: Option<String>,
}

/// The agent has neither a member nor an entry with this name.
#[derive(Debug, thiserror::Error)]
#[error("unknown member {}: `serf members` lists the names", quote(.0.as_bytes()))]
pub struct UnknownMember(Name);

/// Which errors of checks a report has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckErrors {
    /// All. Those of this node's own checks contain the output of commands, which may be secret.
    Included,
    /// Those that members announce to each other.
    Announced,
    Omitted,
}

impl History {
    /// A history without entries and without a file. `local` is the name of the agent's node.
    #[cfg(test)]
    pub(crate) fn new(local: Name) -> Self {
        Self(Arc::new(Shared { state: Mutex::new(State::new(local, 0)), writer: None }))
    }

    /// Restores the entries of earlier runs, and records this start. `local` is the name of the agent's node. A
    /// handover means that `serf restart` has started the agent. It blocks to read the file, and writes nothing.
    pub fn open(local: Name, data_dir: Option<&Path>, handover: Option<HandedHistory>) -> Self {
        let start = if handover.is_some() { Entry::of_restart(&local) } else { Entry::of_start(&local) };
        let (file, stored) = data_dir.map(|directory| HistoryFile::open(directory, &local)).unzip();
        let earlier = handover.and_then(HandedHistory::into_queues).or(stored).unwrap_or_default();

        let mut entries: Vec<Entry> = earlier.entries().cloned().collect();
        sort(&mut entries);
        let end = entries.last().and_then(|entry| entry.time.checked_sub(HORIZON_MARGIN));
        entries.push(Entry { time: SystemTime::now(), ..start });

        let mut state = State::new(local, earlier.dropped());
        state.horizon = end.map_or(state.horizon, micros).min(state.horizon);
        state.restored = Restored::of(&entries, &state.local);
        state.sites = Sites::of(&entries);
        state.queues.origin = if earlier.origin == 0 { micros(SystemTime::now()) } else { earlier.origin };
        // A peer may not have heard of a deregistration before the restart.
        let local = shortened(&state.local);
        state.registry.is_used =
            entries.iter().any(|it| it.change == Change::ServiceDeregistered && it.subject.node == local);
        for entry in entries {
            state.position += 1;
            state.queues.push(Entry { position: state.position, ..entry });
        }
        Self(Arc::new(Shared { state: Mutex::new(state), writer: file.map(Writer::new).map(Mutex::new) }))
    }

    /// The argument of [`Self::open`] for the agent that replaces this one.
    pub fn handover(&self) -> HandedHistory {
        HandedHistory::of(&self.state().queues)
    }

    /// Creates the observer that records the changes of members.
    pub fn observer(&self) -> TransitionObserver {
        let history = self.clone();
        TransitionObserver::new(move |transition| history.record_change(&member_change(transition)))
    }

    fn record_change(&self, change: &MemberChange<'_>) {
        let mut state = self.state();
        let is_local = change.member.name == state.local;
        let is_excluded = state.excluded.contains(&change.member.name);

        let mut entries = state.restored.new_entries(change);
        state.sites.follow(change, &mut entries);
        state.follow_departure(change, &mut entries);

        for mut entry in entries {
            if is_local {
                state.add_local_details(&mut entry);
            } else if entry.change.ends_services() {
                state.announced.remove(&change.member.name);
            }
            state.add_announced_details(&mut entry);

            // The node removes an excluded member in two steps, as after `force-leave -prune`.
            match entry.change {
                Change::Left | Change::ForcedOut if is_excluded => {}
                Change::Removed if is_excluded => state.push(Entry::of_exclusion(&change.member.name)),
                _ => state.push(entry),
            }
        }
    }

    /// Sets the members whose removal is an exclusion by a key rotation.
    pub(crate) fn set_excluded(&self, names: &BTreeSet<String>) {
        self.state().excluded = names.iter().map(Name::from).collect();
    }

    /// Starts the tasks that record services and actions. They end when the node has shut down.
    pub fn follow(&self, serf: &Serf) {
        tokio::spawn(self.clone().follow_services(serf.clone()));
        tokio::spawn(self.clone().follow_events(serf.clone(), serf.subscribe()));
        tokio::spawn(self.clone().follow_values(serf.clone()));
        tokio::spawn(self.clone().report_actions(serf.clone()));
    }

    /// Records the changes of services, and the actions that members report.
    async fn follow_services(self, serf: Serf) {
        let mut states = serf.member_states().watch();
        let mut is_first = true;
        // The members that lack services of the last run, each with the end of its wait. The earliest is first.
        let mut awaited: VecDeque<(Instant, Name)> = VecDeque::new();

        loop {
            let wait = OptionFuture::from(awaited.front().map(|(end, _)| sleep_until((*end).into())));
            let changes = tokio::select! {
                changes = states.changed() => changes,
                Some(()) = wait => {
                    if let Some((_, node)) = awaited.pop_front()
                        && self.record_current_state(&serf, &node)
                    {
                        self.record_missing_services(&node);
                    }
                    continue;
                }
            };
            let Ok(changes) = changes else { return };

            for step in changes.chunks(STEP) {
                for change in step {
                    if self.record_current_state(&serf, &change.name) && self.lacks_services(&change.name) {
                        awaited.push_back((Instant::now() + SERVICES_WAIT, change.name.clone()));
                    }
                }
                yield_now().await;
            }

            // The first changes arrive when the node has caught up. They lack the members with an empty state.
            if is_first {
                is_first = false;
                for member in serf.members().iter() {
                    if member.status == Status::Alive && self.lacks_services(&member.name) {
                        awaited.push_back((Instant::now() + SERVICES_WAIT, member.name.clone()));
                    }
                }
                tokio::spawn(self.clone().record_missing_members(serf.clone()));
            }
        }
    }

    /// Returns whether the member has a state. That disappears when it fails, which is no change of its services.
    fn record_current_state(&self, serf: &Serf, node: &Name) -> bool {
        let Some(state) = announced_state(serf, node) else { return false };
        self.record_state(node, state);
        true
    }

    /// Whether a member had services in the last run that its state has not had yet.
    fn lacks_services(&self, node: &Name) -> bool {
        self.state().restored.has_services(node)
    }

    /// Records the services that a member has lost while the agent was down.
    fn record_missing_services(&self, node: &Name) {
        let mut state = self.state();
        for entry in state.restored.deregistrations(node) {
            // A crash can lose the entry of a deregistration.
            if *node == state.local {
                state.registry.is_used = true;
                state.update_after(Duration::ZERO);
            }
            state.push(entry);
        }
    }

    /// Records the members that have disappeared while the agent was down.
    async fn record_missing_members(self, serf: Serf) {
        let readiness = serf.wait_for_readiness(Readiness::HasMembers).await;
        let members = serf.members();

        // An agent that is alone may only wait for `serf join`.
        if readiness >= Readiness::HasMembers && members.len() > 1 {
            self.record_removals(&members);
        }
    }

    fn record_removals(&self, listed: &[Member]) {
        let mut state = self.state();
        for entry in state.restored.removals(listed) {
            state.push(entry);
        }
    }

    fn record_state(&self, node: &Name, member_state: AnnouncedState) {
        let previous = self.state().announced.get_mut(node).map(Announced::take);
        let mut restored = self.state().restored.take_services(node);
        let reports = reports::read(node, previous.as_ref().map(Announced::state), &member_state);
        let Comparison { entries, renamed, announcement, announced } =
            compare(node, previous, &mut restored, member_state.clone());

        let mut state = self.state();
        state.restored.keep_services(node, restored);
        state.announced.insert(node.clone(), announced);
        state.complete_earlier_entries(node, &announcement);
        state.record_drain_reason(node, &announcement);
        for name in renamed {
            state.retire(&name);
        }
        for report in reports {
            state.add_report(report);
        }
        for entry in entries {
            if entry.action.is_some() { state.add_action(entry) } else { state.push(entry) }
        }
        state.follow_registry(node, &member_state, Instant::now());
    }

    /// Records a stall if the sum of the node's stalls has grown. Must be called after each iteration of its driver.
    pub fn record_stalled_time(&self, total: Duration) {
        let mut state = self.state();
        if total <= state.stalled {
            return;
        }

        let entry = Entry::of_stall(&state.local, total - state.stalled);
        state.stalled = total;
        state.push(entry);
    }

    /// Records the sites that are lost or have returned. Must be called after each iteration of the node's driver, which
    /// reports all members of a site in one iteration.
    pub fn record_sites(&self) {
        let mut guard = self.state();
        let state = &mut *guard;

        let entries = state.sites.take_entries(&state.local);
        for entry in entries {
            state.push(entry);
        }
    }

    /// Keeps the name of a client's token, for the entry that follows if its request changes a service of this node.
    pub(crate) fn expect_service_change(&self, id: &str, action: ServiceAction, token: Option<String>) {
        self.state().token_requests.add(id, action, token);
    }

    /// Keeps the error of an attempt, for the entry that follows if the check becomes failing.
    pub(crate) fn set_check_error(&self, check: &str, error: &str) {
        self.state().check_errors.insert(check.into(), shortened_error(error));
    }

    /// The latest error of a check of this node, with the output of its command.
    pub(crate) fn check_error(&self, check: &str) -> Option<String> {
        self.state().check_errors.get(&Name::from(check)).cloned()
    }

    /// Forgets the errors of checks that a reload has removed.
    pub(crate) fn retain_check_errors(&self, is_kept: impl Fn(&str) -> bool) {
        self.state().check_errors.retain(|check, _| is_kept(&check.to_string()));
    }

    /// All entries, or the entries and the current state of one member.
    pub(crate) fn report(
        &self,
        serf: &Serf,
        node: Option<Name>,
        errors: CheckErrors,
        reader: &Reader,
    ) -> Result<HistoryResponse, UnknownMember> {
        let mut report = self.response(self.entries(node.as_ref()), errors, reader);
        let Some(node) = node else { return Ok(report) };

        match serf.member(node.clone()).zip(serf.condition(node.clone())) {
            Some((member, mut condition)) => {
                self.backdate(&member, &mut condition);
                report.current = Some(state_record(&member, &condition));
            }
            None if report.entries.is_empty() => return Err(UnknownMember(shortened(&node))),
            None => {}
        }
        Ok(report)
    }

    /// The entries of the service with this name or ID, and of the members that ran it.
    pub(crate) fn service_report(
        &self,
        service: &str,
        catalog: &Catalog,
        errors: CheckErrors,
        reader: &Reader,
    ) -> HistoryResponse {
        let mut entries = self.entries(None);
        service::retain(&mut entries, service, catalog);
        self.response(entries, errors, reader)
    }

    fn response(&self, entries: Vec<Entry>, errors: CheckErrors, reader: &Reader) -> HistoryResponse {
        let mut response = HistoryResponse::default();
        let readable = entries.into_iter().filter_map(|entry| reader.redact(entry));
        response.entries = readable.map(|entry| entry_record(&entry, errors)).collect();
        response.dropped = self.dropped();
        response
    }

    /// Sets the time of a state that began before this start. The node has only the time at which it first saw it.
    pub(crate) fn backdate(&self, member: &Member, condition: &mut Condition) {
        if let Some(onset) = self.state().restored.onset(member, condition.is_unreachable) {
            condition.since = onset;
        }
    }

    /// The entries of one member or of all, the oldest first. Among all, the entry of a site replaces those of its members.
    fn entries(&self, node: Option<&Name>) -> Vec<Entry> {
        let node = node.map(shortened);
        let is_wanted = |entry: &Entry| match &node {
            _ if entry.topic == Topic::Prune => false,
            Some(node) => entry.subject.node == *node,
            None => entry.topic != Topic::SiteMember,
        };

        let mut entries = self.select(&|entry| is_wanted(entry) || entry.action.is_some());
        merge_observations(&mut entries);
        entries.iter_mut().for_each(Entry::move_to_recipient);
        entries.retain(is_wanted);
        sort(&mut entries);
        entries
    }

    /// Adds the changes of members, services and checks to the facts.
    pub(crate) fn add_to(&self, facts: &mut Facts) {
        facts.history = self.select(&|entry| entry.action.is_none());
        facts.departure_lifetime = self.state().departure_rules.lifetime;
    }

    /// Copies of some entries, the oldest first.
    fn select(&self, is_wanted: &dyn Fn(&&Entry) -> bool) -> Vec<Entry> {
        let mut entries: Vec<Entry> = self.state().queues.entries().filter(is_wanted).cloned().collect();
        sort(&mut entries);
        entries
    }

    fn dropped(&self) -> u64 {
        self.state().queues.dropped()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn new(local: Name, dropped: u64) -> Self {
        Self {
            local,
            queues: Queues::with_dropped(dropped),
            opened: Instant::now(),
            position: 0,
            changes: watch::Sender::new(()),
            next_update: watch::Sender::new(Some(Instant::now())),
            horizon: micros(SystemTime::now()),
            departure_rules: DepartureRules { lifetime: Duration::MAX, enforces_roles: false },
            restored: Restored::default(),
            sites: Sites::default(),
            excluded: BTreeSet::new(),
            check_errors: BTreeMap::new(),
            announced: BTreeMap::new(),
            registry: Registry::default(),
            registered: BTreeMap::new(),
            stalled: Duration::ZERO,
            token_requests: TokenRequests::default(),
            write_failure: None,
        }
    }

    fn push(&mut self, mut entry: Entry) {
        if self.repeats_suspicion(&entry) {
            return;
        }

        self.position = (self.opened.elapsed().as_micros() as i64).max(self.position + 1);
        // A stall counts from its start, so it precedes the changes that it has caused.
        let (now, duration) = (SystemTime::now(), entry.duration.unwrap_or_default());
        entry.position = self.position - duration.as_micros() as i64;
        entry.time = now.checked_sub(duration).unwrap_or(now);

        if entry.subject.node == self.local {
            entry.token = self.token_requests.take(&entry);
        }

        if let (Change::ServiceDeregistered, Some(service)) = (entry.change, &entry.service)
            && !self.is_registered(&entry.subject.node, &service.to_string())
        {
            self.retire(&service.to_string());
        }

        self.restored.outdate(&entry);
        self.queues.push(entry);
        self.changes.send_replace(());
    }

    /// Whether a change of the tag `failing` only confirms what a suspicion of that check has already recorded.
    fn repeats_suspicion(&mut self, entry: &Entry) -> bool {
        if !matches!(entry.change, Change::CheckFailing | Change::CheckPassing) {
            return false;
        }
        let Some(latest) = self.queues.latest_mut(Topic::Check, &entry.subject) else { return false };
        let confirms_failure = latest.reason == OF_ALL_SERVICES && entry.reason != OF_ALL_SERVICES;
        latest.change == entry.change && (entry.change == Change::CheckPassing || confirms_failure)
    }

    /// Adds what the agent has only for its own node.
    fn add_local_details(&self, entry: &mut Entry) {
        if let (Change::CheckFailing, Some(check)) = (entry.change, &entry.subject.check) {
            entry.local_error = self.check_errors.get(check).cloned();
        }
    }

    /// The tags and the state of a member arrive in either order. This is for a state that has arrived first.
    fn add_announced_details(&self, entry: &mut Entry) {
        if matches!(entry.change, Change::CheckFailing | Change::Drained)
            && let Some(announced) = self.announced.get(&entry.subject.node)
        {
            complete(entry, &announced.of_node());
        }
    }

    /// Like [`Self::add_announced_details`], for tags that have arrived first.
    fn complete_earlier_entries(&mut self, node: &Name, announcement: &Announcement) {
        for check in announcement.node_checks.iter().filter(|check| check.is_failing) {
            let check = Some(check.name.as_str().into());
            let subject = Subject { check, ..Subject::of(node) };
            if let Some(entry) = self.queues.latest_mut(Topic::Check, &subject) {
                complete(entry, announcement);
                if !entry.is_written {
                    self.changes.send_replace(());
                }
            }
        }
    }

    /// Adds the reason to the entry of a drain that has just begun. A later reason gets an entry of its own.
    fn record_drain_reason(&mut self, node: &Name, announcement: &Announcement) {
        let subject = Subject::of(node);
        let Some(latest) = self.queues.latest_mut(Topic::Drain, &subject) else { return };

        // The reason of a drain that ends can disappear before its tag.
        let reason = shortened_reason(&announcement.drain_reason);
        if latest.change != Change::Drained || reason.is_empty() || latest.reason == reason {
            return;
        }

        if latest.reason.is_empty() && latest.time.elapsed().unwrap_or_default() < REASON_DELAY_MAX {
            complete(latest, announcement);
            self.changes.send_replace(());
        } else {
            self.push(Entry { reason: reason.into(), ..Entry::new(node, Change::Drained, Topic::Drain) });
        }
    }
}

/// An action that has arrived late shares the position of the entry before it.
fn sort(entries: &mut [Entry]) {
    entries.sort_by_key(|entry| (entry.position, entry.time));
}

fn member_change(transition: &serfdom::Transition) -> MemberChange<'_> {
    let Condition { is_unreachable, cause, .. } = &transition.condition;
    MemberChange {
        kind: transition.kind,
        member: &transition.member,
        previous: transition.previous.as_ref(),
        is_unreachable: *is_unreachable,
        cause,
    }
}
