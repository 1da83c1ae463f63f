//! The latest changes of members, checks and drains, and the stalls of this node, for `serf history`.
//!
//! The node's observers add the entries, so the history needs no task and no timer. Each topic has a queue of its own:
//! the joins of a large cluster do not replace a failure.

pub(crate) mod document;
mod entry;
mod queue;
mod records;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serfdom::{Name, Serf, TransitionObserver};
use serfdom_client::message::HistoryResponse;

use self::entry::{Change, Entry, MemberChange, Topic, shortened, shortened_error};
use self::queue::Queue;
use self::records::{entry_record, state_record};
use crate::support::text::quote;

/// The history of an agent. Clones share it. The node waits while it is locked, so readers copy the entries.
#[derive(Clone)]
pub(crate) struct History(Arc<Mutex<State>>);

struct State {
    local: Name,
    queues: BTreeMap<Topic, Queue>,
    /// The latest error of each check of this node, by name.
    check_errors: BTreeMap<Name, String>,
    /// The stalled time of the node for which there are entries.
    stalled: Duration,
}

/// The agent has neither a member nor an entry with this name.
#[derive(Debug, thiserror::Error)]
#[error("unknown member {}: `serf members` lists the names", quote(.0.as_bytes()))]
pub(crate) struct UnknownMember(Name);

/// Whether a report has the errors of this node's checks. They contain the output of commands, which may be secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckErrors {
    Included,
    Omitted,
}

impl History {
    /// `local` is the name of the agent's node.
    pub(crate) fn new(local: Name) -> Self {
        let state =
            State { local, queues: BTreeMap::new(), check_errors: BTreeMap::new(), stalled: Duration::ZERO };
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
            (Change::CheckFailing, Some(check)) => entry.error = self.check_errors.get(check).cloned(),
            _ => {}
        }
    }
}
