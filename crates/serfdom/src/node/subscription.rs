//! Event queues between a node and its subscribers.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use futures_core::Stream;

use crate::mutex::Mutex;
use crate::node::event::Event;

/// A subscription to events, which is also a [`Stream`]. It has its own queue, so a slow subscriber delays no
/// others.
///
/// A full queue drops its oldest event. User events and queries are dropped before member events. The next
/// event that a subscriber of [`Serf`](crate::Serf) receives is then [`Event::Lagged`] with the number of
/// dropped events. For [`Membership`](crate::Membership), only [`Events::dropped`] counts them.
///
/// ```
/// use serfdom::{Event, Serf};
///
/// async fn print_events(serf: &Serf) {
///     let mut events = serf.subscribe();
///     while let Some(event) = events.recv().await {
///         match event {
///             Event::Lagged(count) => println!("missed {count} events; {} members", serf.members().len()),
///             event => println!("{event}"),
///         }
///     }
/// }
/// ```
#[derive(derive_more::Debug)]
#[debug("Events({} waiting)", self.0.lock().events.len())]
pub struct Events<E = Event>(Arc<Mutex<Queue<E>>>);

/// What a full queue does.
pub(super) struct Overflow<E> {
    /// Selects the events that are dropped before all others.
    pub(super) is_minor: fn(&E) -> bool,
    /// Makes the event that reports a number of dropped events, if there is one.
    pub(super) report: fn(u64) -> Option<E>,
}

impl<E> Overflow<E> {
    /// The oldest event is dropped, and no event reports that.
    pub(super) fn unreported() -> Self {
        Self { is_minor: |_| false, report: |_| None }
    }
}

struct Queue<E> {
    events: VecDeque<E>,
    overflow: Overflow<E>,
    dropped: u64,
    /// The part of `dropped` that the next event reports.
    unreported: u64,
    /// Woken by the next event.
    reader: Option<Waker>,
    is_closed: bool,
}

impl<E> Queue<E> {
    fn push(&mut self, event: E, capacity: usize) {
        self.events.push_back(event);
        if self.events.len() <= capacity.max(1) {
            return;
        }

        let oldest_minor = self.events.iter().position(self.overflow.is_minor);
        self.events.remove(oldest_minor.unwrap_or(0));
        self.dropped += 1;
        self.unreported += 1;
    }

    /// Takes the next event: first the report about dropped ones, if there are any.
    fn pop(&mut self) -> Option<E> {
        let dropped = std::mem::take(&mut self.unreported);
        if dropped > 0
            && let Some(report) = (self.overflow.report)(dropped)
        {
            return Some(report);
        }
        self.events.pop_front()
    }
}

/// The sending side of a queue. Dropping it ends the subscription.
pub(super) struct EventSender<E> {
    queue: Weak<Mutex<Queue<E>>>,
    capacity: usize,
}

/// Creates a queue for `capacity` events, at least one.
pub(super) fn queue<E>(capacity: usize, overflow: Overflow<E>) -> (EventSender<E>, Events<E>) {
    let queue = Queue {
        events: VecDeque::new(),
        overflow,
        dropped: 0,
        unreported: 0,
        reader: None,
        is_closed: false,
    };
    let queue = Arc::new(Mutex::new(queue));

    let sender = EventSender { queue: Arc::downgrade(&queue), capacity };
    (sender, Events(queue))
}

impl<E> EventSender<E> {
    /// Whether the subscriber still exists.
    pub(super) fn is_open(&self) -> bool {
        self.queue.strong_count() > 0
    }

    pub(super) fn set_capacity(&mut self, capacity: usize) {
        self.capacity = capacity;
    }

    /// Adds an event to the queue. Returns false if the subscriber is gone.
    pub(super) fn send(&self, event: E) -> bool {
        self.change(|queue| queue.push(event, self.capacity))
    }

    /// Removes the waiting events that are of no use any more.
    pub(super) fn retain(&self, keep: impl FnMut(&E) -> bool) {
        self.change(|queue| queue.events.retain(keep));
    }

    /// Changes the queue, and wakes the subscriber after the lock is released. Returns false if it is gone.
    fn change(&self, change: impl FnOnce(&mut Queue<E>)) -> bool {
        let Some(queue) = self.queue.upgrade() else { return false };

        let mut queue = queue.lock();
        change(&mut queue);
        let reader = queue.reader.take();
        drop(queue);

        if let Some(reader) = reader {
            reader.wake();
        }
        true
    }
}

impl<E> Drop for EventSender<E> {
    fn drop(&mut self) {
        self.change(|queue| queue.is_closed = true);
    }
}

impl<E> Events<E> {
    /// The next event. None when the node has shut down and all events have been read. This method is cancel
    /// safe.
    pub async fn recv(&mut self) -> Option<E> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// The next event, if one is waiting.
    pub fn try_recv(&mut self) -> Option<E> {
        self.0.lock().pop()
    }

    /// Number of events that the full queue has dropped, including those that no [`Event::Lagged`] has
    /// reported.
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
        let (sender, mut events) =
            queue(2, Overflow { is_minor: |_| false, report: |count| Some(100 + count) });
        assert!((0..5).all(|n| sender.send(n)));
        assert_eq!([(); 4].map(|()| events.try_recv()), [Some(103), Some(3), Some(4), None]);
        assert_eq!(events.dropped(), 3);
        drop(events);
        assert!(!sender.send(5));
    }

    #[test]
    fn full_queue_drops_minor_events_first() {
        let (sender, mut events) = queue(3, Overflow { is_minor: |n| n % 2 == 1, report: |_| None });
        assert!([2, 1, 4, 3, 5, 6, 7, 8].into_iter().all(|n| sender.send(n)));
        assert_eq!([(); 4].map(|()| events.try_recv()), [Some(4), Some(6), Some(8), None]);
        assert_eq!(events.dropped(), 5);
    }

    #[tokio::test]
    async fn reader_gets_remaining_events_before_the_end() {
        let (sender, mut events) = queue(3, Overflow::unreported());
        let reader =
            tokio::spawn(async move { [events.recv().await, events.recv().await, events.recv().await] });
        tokio::task::yield_now().await;
        sender.send(1);
        tokio::task::yield_now().await;
        sender.send(2);
        drop(sender);
        assert_eq!(reader.await.expect("no panic"), [Some(1), Some(2), None]);
    }
}
