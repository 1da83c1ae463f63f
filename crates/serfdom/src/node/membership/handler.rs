//! Passes the events of the gossip layer to callers and subscribers.

use serfdom_proto::swim::{self, Event, Outcome};
use tokio::sync::watch;

use crate::driver::handler::{Effect, EventHandler};
use crate::node::error::{Error, MembershipError};
use crate::node::subscription::EventSender;

pub(super) struct MembershipHandler {
    subscribers: Vec<EventSender<Event>>,
    /// Counts the joins and the departures of members.
    members_version: watch::Sender<u64>,
}

impl MembershipHandler {
    pub(super) fn new(first_subscriber: EventSender<Event>) -> Self {
        Self { subscribers: vec![first_subscriber], members_version: watch::Sender::new(0) }
    }

    /// Follows the joins and the departures of members. The channel closes when the member stops.
    pub(super) fn watch_members(&self) -> watch::Receiver<u64> {
        self.members_version.subscribe()
    }

    /// Adds a subscriber, and removes those that are gone.
    pub(super) fn subscribe(&mut self, subscriber: EventSender<Event>) {
        self.subscribers.retain(EventSender::is_open);
        self.subscribers.push(subscriber);
    }
}

impl EventHandler for MembershipHandler {
    type Machine = swim::Membership;
    type Outcome = Outcome;
    type Error = MembershipError;

    fn on_event(&mut self, event: Event) -> Effect<Self> {
        match event {
            Event::Done { id, outcome: Outcome::Failed(failure) } => {
                Effect::Complete(id, Err(Error::Failed(failure)))
            }
            Event::Done { id, outcome } => Effect::Complete(id, Ok(outcome)),
            Event::Notice(notice) => Effect::Log(notice),
            event => {
                if matches!(event, Event::Joined { .. } | Event::Left { .. }) {
                    self.members_version.send_modify(|version| *version += 1);
                }
                self.subscribers.retain(|subscriber| subscriber.send(event.clone()));
                Effect::None
            }
        }
    }
}
