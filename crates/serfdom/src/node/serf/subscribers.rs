//! The subscribers of a Serf node. Each receives the events in the program's types.

use crate::identity::{Identity, NodeAddress};
use crate::node::event::Event;
use crate::node::serf::types::convert_event;
use crate::node::subscription::{self, EventSender, Events, Overflow};

/// The sending side of a subscription, whatever its types for names and addresses.
pub(super) trait Subscriber: Send {
    /// Whether the program still has the [`Events`].
    fn is_open(&self) -> bool;

    /// Converts an event and adds it to the queue.
    fn deliver(&self, event: &Event);
}

impl<I: Identity, A: NodeAddress> Subscriber for EventSender<Event<I, A>> {
    fn is_open(&self) -> bool {
        Self::is_open(self)
    }

    fn deliver(&self, event: &Event) {
        if let Some(event) = convert_event(event) {
            self.send(event);
        }
    }
}

/// Creates a subscription whose full queue drops user events and queries before member events.
pub(super) fn subscription<I: Identity, A: NodeAddress>(
    capacity: usize,
) -> (Box<dyn Subscriber>, Events<Event<I, A>>) {
    let overflow: Overflow<Event<I, A>> = Overflow {
        is_minor: |event| matches!(event, Event::User(_) | Event::Query(_)),
        report: |count| Some(Event::Lagged(count)),
    };
    let (sender, events) = subscription::queue(capacity, overflow);
    (Box::new(sender), events)
}

/// All subscribers. Each change and each event removes those that are gone.
pub(super) struct Subscribers {
    all: Vec<Box<dyn Subscriber>>,
}

impl Subscribers {
    pub(super) fn new(first: Box<dyn Subscriber>) -> Self {
        Self { all: vec![first] }
    }

    pub(super) fn add(&mut self, subscriber: Box<dyn Subscriber>) {
        self.remove_closed();
        self.all.push(subscriber);
    }

    pub(super) fn publish(&mut self, event: &Event) {
        self.remove_closed();
        for subscriber in &self.all {
            subscriber.deliver(event);
        }
    }

    fn remove_closed(&mut self) {
        self.all.retain(|subscriber| subscriber.is_open());
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use crate::config::Config;
    use crate::node::serf::Serf;

    #[tokio::test]
    async fn dropped_subscriptions_do_not_pile_up_on_an_idle_node() {
        let config = Config { bind: "127.0.0.1:0".parse().unwrap(), ..Config::local("a") };
        let (serf, _events) = Serf::start(config).await.unwrap();
        for _ in 0..100 {
            drop(serf.subscribe());
        }

        // The driver needs two iterations for the requests before this one.
        let (sender, count) = oneshot::channel();
        let requests = serf.inner.driver.requests();
        requests.run(|handler, _| _ = sender.send(handler.subscribers().all.len())).unwrap();
        assert_eq!(count.await, Ok(2), "the first subscriber and the last");
    }
}
