//! Event queues between a node and its subscribers.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use futures_core::Stream;

use crate::mutex::Mutex;

/// A subscription to events, which is also a [`Stream`]. It has its own queue, so a slow subscriber delays no others.
///
/// A full queue drops its oldest event. User events and queries are dropped before member events. The next event that a
/// subscriber of [`crate::Serf`] receives is then [`crate::Event::Lagged`] with the number of dropped events. For
/// [`crate::Membership`], only [`Events::dropped`] counts them.
#[derive(derive_more::Debug)]
#[debug("Events({} waiting)", self.0.lock().events.len())]
pub struct Events<E = crate::Event>(Arc<Mutex<Queue<E>>>);

struct Queue<E> {
    /// Makes the event that reports a number of dropped events.
    lagged: fn(u64) -> Option<E>,
    events: VecDeque<E>,
    dropped: u64,
    /// The part of `dropped` that the next event reports.
    unreported: u64,
    /// Woken by the next event.
    reader: Option<Waker>,
    is_closed: bool,
}

impl<E> Queue<E> {
    /// Takes the next event: first the report about dropped ones, if there are any.
    fn pop(&mut self) -> Option<E> {
        let dropped = Some(std::mem::take(&mut self.unreported)).filter(|dropped| *dropped > 0);
        dropped.and_then(self.lagged).or_else(|| self.events.pop_front())
    }
}

/// The sending side of a queue. Dropping it ends the subscription.
pub(crate) struct EventSender<E> {
    queue: Weak<Mutex<Queue<E>>>,
    pub(crate) capacity: usize,
    is_minor: fn(&E) -> bool,
}

/// Creates a queue for `capacity` events, at least one. Events for which `is_minor` is true are dropped first.
pub(crate) fn queue<E>(
    capacity: usize,
    is_minor: fn(&E) -> bool,
    lagged: fn(u64) -> Option<E>,
) -> (EventSender<E>, Events<E>) {
    let events = VecDeque::new();
    let queue = Queue { lagged, events, dropped: 0, unreported: 0, reader: None, is_closed: false };
    let queue = Arc::new(Mutex::new(queue));
    (EventSender { queue: Arc::downgrade(&queue), capacity, is_minor }, Events(queue))
}

impl<E> EventSender<E> {
    /// Whether the subscriber still exists.
    pub(crate) fn is_open(&self) -> bool {
        self.queue.strong_count() > 0
    }

    /// Adds an event to the queue. Returns false if the subscriber is gone.
    pub(crate) fn send(&self, event: E) -> bool {
        self.change(|queue| {
            queue.events.push_back(event);
            if queue.events.len() > self.capacity.max(1) {
                queue.events.remove(queue.events.iter().position(self.is_minor).unwrap_or(0));
                queue.dropped += 1;
                queue.unreported += 1;
            }
        })
    }

    /// Changes the queue, and wakes the subscriber after the lock is released. Returns false if it is gone.
    fn change(&self, change: impl FnOnce(&mut Queue<E>)) -> bool {
        let Some(queue) = self.queue.upgrade() else { return false };
        let mut queue = queue.lock();
        change(&mut queue);
        let reader = queue.reader.take();
        drop(queue);
        reader.into_iter().for_each(Waker::wake);
        true
    }
}

impl<E> Drop for EventSender<E> {
    fn drop(&mut self) {
        self.change(|queue| queue.is_closed = true);
    }
}

impl<E> Events<E> {
    /// The next event. None when the node has shut down and all events have been read. This method is cancel safe.
    pub async fn recv(&mut self) -> Option<E> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// The next event, if one is waiting.
    pub fn try_recv(&mut self) -> Option<E> {
        self.0.lock().pop()
    }

    /// Number of events that the full queue has dropped, including those that no [`crate::Event::Lagged`] has reported.
    pub fn dropped(&self) -> u64 {
        self.0.lock().dropped
    }
}

impl<E> Stream for Events<E> {
    type Item = E;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<E>> {
        let mut queue = self.0.lock();
        let event = queue.pop();
        if event.is_some() || queue.is_closed {
            return Poll::Ready(event);
        }
        queue.reader = Some(cx.waker().clone());
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_subscriber_gets_number_of_dropped_events_first() {
        let (sender, mut events) = queue(2, |_| false, |count| Some(100 + count));
        assert!((0..5).all(|n| sender.send(n)));
        assert_eq!([(); 4].map(|()| events.try_recv()), [Some(103), Some(3), Some(4), None]);
        assert_eq!(events.dropped(), 3);
        drop(events);
        assert!(!sender.send(5));
    }

    #[test]
    fn full_queue_drops_minor_events_first() {
        let (sender, mut events) = queue(3, |n| n % 2 == 1, |_| None);
        assert!([2, 1, 4, 3, 5, 6, 7, 8].into_iter().all(|n| sender.send(n)));
        assert_eq!([(); 4].map(|()| events.try_recv()), [Some(4), Some(6), Some(8), None]);
        assert_eq!(events.dropped(), 5);
    }

    #[tokio::test]
    async fn reader_gets_remaining_events_before_the_end() {
        let (sender, mut events) = queue(3, |_| false, |_| None);
        let reader =
            tokio::spawn(async move { [events.recv().await, events.recv().await, events.recv().await] });
        tokio::task::yield_now().await;
        sender.send(1);
        tokio::task::yield_now().await;
        sender.send(2);
        drop(sender);
        assert_eq!(reader.await.expect("no panic"), [Some(1), Some(2), None]);
    }

    #[tokio::test]
    async fn dropped_subscriptions_do_not_pile_up_on_an_idle_node() {
        let config = crate::Config { bind: "127.0.0.1:0".parse().unwrap(), ..crate::Config::local("a") };
        let (serf, _events) = crate::Serf::start(config).await.unwrap();
        (0..100).for_each(|_| drop(serf.subscribe()));
        // The driver needs two iterations for the requests before this one.
        let (sender, count) = tokio::sync::oneshot::channel();
        serf.handle.request(|driver, _| _ = sender.send(driver.service.subscribers.len())).unwrap();
        assert_eq!(count.await, Ok(2), "the first subscriber and the last");
    }
}
