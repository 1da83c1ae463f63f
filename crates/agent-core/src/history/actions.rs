//! Records actions: those of this agent's clients, and those that the node observes.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serfdom::{Event, Events, Name, Serf};
use serfdom_discovery::history::action::{Action, micros};
use serfdom_discovery::history::entry::{Change, Entry, Topic};
use serfdom_discovery::history::reports::announced_topic;
use serfdom_discovery::history::series::{self, Added};

use super::{History, State};

/// An action that arrives later than this is listed at its sender's time.
const DELAY_MAX: Duration = Duration::from_secs(10);
/// An extended entry is stored and announced after as much time as it spans, within these bounds.
const UPDATE_DELAY_MIN: Duration = Duration::from_secs(1);
const UPDATE_DELAY_MAX: Duration = Duration::from_secs(60);

impl History {
    /// Records what this agent has done, and tells the other members.
    pub(crate) fn record_action(&self, change: Change, mut action: Action) {
        let Some(topic) = announced_topic(change) else { return };
        let mut state = self.state();

        action.sender.get_or_insert_with(|| state.local.to_string());
        let entry = Entry::of_action(&state.local, change, topic, action);
        state.add_action(entry);
    }

    /// Records that the member `action.name` has started a deploy, or how a rolling query has ended there, and tells the
    /// other members.
    pub(crate) fn record_deploy_action(&self, mut action: Action) {
        let mut state = self.state();
        action.sender = Some(state.local.to_string());
        let entry = Entry::of_deploy_action(&state.local, action);
        state.add_action(entry);
    }

    /// `changed` has a line for each setting. Every client may read them.
    pub(crate) fn record_reload(&self, changed: &[String], is_rejected: bool) {
        let changes = changed.join("; ");
        let text = match (is_rejected, changed.is_empty()) {
            (false, true) => "reloaded the configuration, with no changes".to_owned(),
            (false, false) => format!("reloaded the configuration: {changes}"),
            (true, true) => "rejected the new configuration".to_owned(),
            (true, false) => {
                format!("rejected a part of the new configuration, and applied the rest: {changes}")
            }
        };

        let change = if is_rejected { Change::ReloadRejected } else { Change::Reloaded };
        self.record_action(change, Action::new("", text));
    }

    /// Records a query or a user event that has reached this node, because not every sender announces its own.
    fn record_received(&self, event: &Event, signer: Option<&Name>) {
        let (change, name, payload, sender) = match event {
            Event::User(event) => (Change::Event, &event.name, &event.payload, signer),
            Event::Query(query) => (Change::Query, &query.name, &query.payload, Some(&query.source)),
            _ => return,
        };
        let sender = sender.filter(|name| !name.as_bytes().is_empty());
        let action = Action { sender: sender.map(Name::to_string), ..Action::of_message(name, payload) };

        let mut state = self.state();
        let entry = Entry::of_action(sender.unwrap_or(&state.local), change, Topic::Observed, action);
        state.add_action(entry);
    }

    /// Records the queries and user events of a subscription until the node has shut down.
    pub(super) async fn follow_events(self, serf: Serf, mut events: Events) {
        while let Some(event) = events.recv().await {
            let signer = if let Event::User(event) = &event { serf.trust().sender_of(event) } else { None };
            self.record_received(&event, signer.as_ref());
        }
    }
}

impl State {
    /// Adds an action that happens now.
    pub(super) fn add_action(&mut self, entry: Entry) {
        let is_announced = entry.topic != Topic::Observed;
        let added = series::add(&mut self.queues, entry, micros(SystemTime::now()));
        if is_announced && matches!(added, Added::New(_)) {
            self.update_after(Duration::ZERO);
        }
        self.keep(added);
    }

    pub(super) fn keep(&mut self, added: Added) {
        match added {
            Added::New(entry) => self.push_action(*entry),
            Added::Extended(span) => self.update_after(span.clamp(UPDATE_DELAY_MIN, UPDATE_DELAY_MAX)),
        }
    }

    /// A catch-up must not make an old action look like the cause of a new failure.
    fn push_action(&mut self, entry: Entry) {
        let Some(first) = entry.action.as_ref().map(|action| action.first) else { return };
        let delay = Duration::from_micros(micros(SystemTime::now()).saturating_sub(first));
        if delay <= DELAY_MAX.min(self.opened.elapsed()) {
            return self.push(entry);
        }

        let time = UNIX_EPOCH + Duration::from_micros(first);
        let earlier = self.queues.entries().filter(|other| other.time <= time);
        let position = earlier.map(|other| other.position).max().unwrap_or_default();
        self.queues.push(Entry { position, time, ..entry });
        self.changes.send_replace(());
    }

    /// Has the entries stored and announced within this time.
    pub(super) fn update_after(&self, delay: Duration) {
        let time = Instant::now() + delay;
        if self.next_update.borrow().is_none_or(|planned| time < planned) {
            self.next_update.send_replace(Some(time));
        }
    }
}
