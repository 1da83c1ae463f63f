//! The latest changes of members, services, checks and drains, and the stalls of this node, for `serf history`.
//!
//! The node's observers add the entries of members. One task adds those of services; it wakes only when the state of a
//! member changes. Each topic has a queue of its own: the joins of a large cluster do not replace a failure.

mod announcements;
pub(crate) mod document;
mod entry;
mod queue;
mod records;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serfdom::{MemberState, Name, Serf, TransitionObserver};
use serfdom_client::message::HistoryResponse;
use tokio::task::yield_now;

use self::announcements::{Announced, Comparison, compare, complete};
use self::entry::{Change, Entry, MemberChange, Subject, Topic, shortened, shortened_error};
use self::queue::Queue;
use self::records::{entry_record, state_record};
use crate::model::service::announcement::Announcement;
use crate::support::text::quote;

/// The number of member states that are compared before other tasks run. That takes about a millisecond.
const STEP: usize = 64;

/// The history of an agent. Clones share it. The node waits while it is locked, so readers copy the entries.
#[derive(Clone)]
pub(crate) struct History(Arc<Mutex<State>>);

struct State {
    local: Name,
    queues: BTreeMap<Topic, Queue>,
    /// The latest error of each check of this node, by name.
    check_errors: BTreeMap<Name, String>,
    /// By member. That of a failed member stays, so its return lists only what has changed meanwhile.
    announced: BTreeMap<Name, Announced>,
    /// The stalled time of the node for which there are entries.
    stalled: Duration,
}

/// The agent has neither a member nor an entry with this name.
#[derive(Debug, thiserror::Error)]
#[error("unknown member {}: `serf members` lists the names", quote(.0.as_bytes()))]
pub(crate) struct UnknownMember(Name);

/// Which errors of checks a report has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckErrors {
    /// All. Those of this node's own checks contain the output of commands, which may be secret.
    Included,
    /// Those that members announce to each other.
    Announced,
    Omitted,
}

impl History {
    /// `local` is the name of the agent's node.
    pub(crate) fn new(local: Name) -> Self {
        let state = State {
            local,
            queues: BTreeMap::new(),
            check_errors: BTreeMap::new(),
            announced: BTreeMap::new(),
            stalled: Duration::ZERO,
        };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Creates the observer that records the changes of members.
    pub(crate) fn observer(&self) -> TransitionObserver {
        let history = self.clone();
        TransitionObserver::new(move |transition| history.record_change(&MemberChange::of(transition)))
    }

    fn record_change(&self, change: &MemberChange<'_>) {
        let mut state = self.state();
        let is_local = change.member.name == state.local;

        for mut entry in change.entries() {
            if is_local {
                state.add_local_details(&mut entry, change);
            }
            state.add_announced_details(&mut entry);

            // A member that has left has no services.
            if matches!(entry.change, Change::Left | Change::ForcedOut | Change::Removed) {
                state.announced.remove(&change.member.name);
            }
            state.push(entry);
        }
    }

    /// Records the changes of services until the node has shut down.
    pub(crate) async fn follow_services(self, serf: Serf) {
        let mut states = serf.member_states().watch();

        while let Ok(changes) = states.changed().await {
            for step in changes.chunks(STEP) {
                for change in step {
                    // The state of a member disappears when it fails. That is no change of its services.
                    if let Ok(Some(state)) = serf.member_states().get(change.name.clone()) {
                        self.record_state(&change.name, state);
                    }
                }
                yield_now().await;
            }
        }
    }

    fn record_state(&self, node: &Name, member_state: MemberState) {
        let previous = self.state().announced.get_mut(node).map(Announced::take);
        let Comparison { entries, announcement, announced } = compare(node, previous, member_state);

        let mut state = self.state();
        state.announced.insert(node.clone(), announced);
        state.complete_earlier_entries(node, &announcement);
        for entry in entries {
            state.push(entry);
        }
    }

    /// Records a stall if the sum of the node's stalls has grown. Must be called after each iteration of its driver.
    pub(crate) fn record_stalled_time(&self, total: Duration) {
        let mut state = self.state();
        if total <= state.stalled {
            return;
        }

        let entry = Entry::of_stall(&state.local, total - state.stalled);
        state.stalled = total;
        state.push(entry);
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
    ) -> Result<HistoryResponse, UnknownMember> {
        let mut report = HistoryResponse::default();
        report.entries =
            self.entries(node.as_ref()).iter().map(|entry| entry_record(entry, errors)).collect();
        report.dropped = self.dropped();
        let Some(node) = node else { return Ok(report) };

        match serf.member(node.clone()).zip(serf.condition(node.clone())) {
            Some((member, condition)) => report.current = Some(state_record(&member, &condition)),
            None if report.entries.is_empty() => return Err(UnknownMember(shortened(&node))),
            None => {}
        }
        Ok(report)
    }

    /// The entries of one member or of all, the oldest first.
    fn entries(&self, node: Option<&Name>) -> Vec<Entry> {
        let node = node.map(shortened);
        let is_wanted = |entry: &&Entry| node.as_ref().is_none_or(|node| entry.subject.node == *node);

        let mut entries: Vec<Entry> =
            self.state().queues.values().flat_map(Queue::entries).filter(is_wanted).cloned().collect();
        entries.sort_by_key(|entry| entry.instant);
        entries
    }

    fn dropped(&self) -> u64 {
        self.state().queues.values().map(Queue::dropped).sum()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn push(&mut self, entry: Entry) {
        self.queues.entry(entry.topic).or_default().push(entry);
    }

    /// Adds what the agent has only for its own node.
    fn add_local_details(&self, entry: &mut Entry, change: &MemberChange<'_>) {
        match (entry.change, &entry.subject.check) {
            (Change::Joined, _) if change.previous.is_none() => entry.reason = "this agent started".into(),
            (Change::CheckFailing, Some(check)) => entry.local_error = self.check_errors.get(check).cloned(),
            _ => {}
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
        let mut complete_latest = |topic: Topic, check: Option<Name>| {
            let subject = Subject { node: shortened(node), service_id: None, check };
            if let Some(entry) = self.queues.get_mut(&topic).and_then(|queue| queue.latest_mut(&subject)) {
                complete(entry, announcement);
            }
        };

        for check in announcement.node_checks.iter().filter(|check| check.is_failing) {
            complete_latest(Topic::Check, Some(check.name.as_str().into()));
        }
        if !announcement.drain_reason.is_empty() {
            complete_latest(Topic::Drain, None);
        }
    }
}
