//! Passes the events of the gossip layer to callers and subscribers.

use serfdom_proto::swim::{self, Address, Event, Gossip, Instant, Outcome};

use crate::driver::handler::{Effect, EventHandler};
use crate::node::auto_join::joiner::ListSubscribers;
use crate::node::error::{Error, MembershipError};
use crate::node::subscription::EventSender;

pub(super) struct MembershipHandler {
    subscribers: Vec<EventSender<Event>>,
    join_lists: ListSubscribers,
}

impl MembershipHandler {
    pub(super) fn new(first_subscriber: EventSender<Event>) -> Self {
        Self { subscribers: vec![first_subscriber], join_lists: ListSubscribers::default() }
    }

    pub(super) fn join_lists(&mut self) -> &mut ListSubscribers {
        &mut self.join_lists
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

    fn gossip(machine: &swim::Membership) -> Option<&Gossip> {
        Some(machine.gossip())
    }

    fn move_to(machine: &mut swim::Membership, now: Instant, address: Address) -> bool {
        machine.move_to(now, address)
    }

    fn on_event(&mut self, event: Event) -> Effect<Self> {
        match event {
            Event::Done { id, outcome: Outcome::Failed(failure) } => {
                Effect::Complete(id, Err(Error::Failed(failure)))
            }
            Event::Done { id, outcome } => Effect::Complete(id, Ok(outcome)),
            Event::Notice(notice) => Effect::Log(notice),
            Event::Seeds(list, event) => {
                self.join_lists.publish(list, event);
                Effect::None
            }
            event => {
                self.subscribers.retain(|subscriber| subscriber.send(event.clone()));
                Effect::None
            }
        }
    }
}
