//! Event queues between a node and its subscribers.

use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker};

use futures_core::Stream;

/// Default capacity of a subscriber's event queue. It holds the events of a large cluster whose members all
/// join at once, in less than a megabyte.
pub(crate) const EVENT_QUEUE: usize = 2048;

/// A subscription to events, with a queue of its own, so a slow subscriber does not delay others. A full
/// queue drops its oldest event. User events and queries are dropped before member events. The next event
/// that a subscriber of [`crate::Serf`] receives is then [`crate::Event::Lagged`] with the number of dropped
/// events. For [`crate::Membership`], only [`Events::dropped`] counts them.
///
/// The subscription is also a [`Stream`].
pub struct Events<E = crate::Event>(Arc<Queue<E>>);

struct Queue<E> {
    state: Mutex<State<E>>,
    lagged: fn(u64) -> Option<E>,
}

struct State<E> {
    events: VecDeque<E>,
    /// Events dropped so far.
    dropped: u64,
    /// The part of `dropped` that the next event reports, see [`Queue::lagged`].
    unreported: u64,
    /// Woken by the next event.
    reader: Option<Waker>,
    /// No more events will follow.
    is_closed: bool,
}

/// The sending side of a queue. Dropping it ends the subscription.
pub(crate) struct EventSender<E> {
    queue: Weak<Queue<E>>,
    pub(crate) capacity: usize,
    is_minor: fn(&E) -> bool,
}

/// Creates a queue for `capacity` events, at least one. Events for which `is_minor` is true are dropped
/// first. `lagged` makes the event that reports the number of dropped events.
pub(crate) fn queue<E>(
    capacity: usize,
    is_minor: fn(&E) -> bool,
    lagged: fn(u64) -> Option<E>,
) -> (EventSender<E>, Events<E>) {
    let events = VecDeque::new();
    let state = Mutex::new(State { events, dropped: 0, unreported: 0, reader: None, is_closed: false });
    let queue = Arc::new(Queue { state, lagged });
    (EventSender { queue: Arc::downgrade(&queue), capacity, is_minor }, Events(queue))
}

impl<E> EventSender<E> {
    /// Adds an event to the queue. Returns false if the subscriber is gone.
    pub(crate) fn send(&self, event: E) -> bool {
        let Some(queue) = self.queue.upgrade() else { return false };
        let mut state = queue.state();
        state.events.push_back(event);
        if state.events.len() > self.capacity.max(1) {
            let oldest_minor = state.events.iter().position(self.is_minor).unwrap_or(0);
            state.events.remove(oldest_minor);
            state.dropped += 1;
            state.unreported += 1;
        }
        let reader = state.reader.take();
        drop(state);
        reader.into_iter().for_each(Waker::wake);
        true
    }
}

impl<E> Drop for EventSender<E> {
    fn drop(&mut self) {
        if let Some(queue) = self.queue.upgrade() {
            let mut state = queue.state();
            state.is_closed = true;
            let reader = state.reader.take();
            drop(state);
            reader.into_iter().for_each(Waker::wake);
        }
    }
}

impl<E> Queue<E> {
    /// Ignores poisoning: every change under this lock is complete, so a panic elsewhere does not matter.
    fn state(&self) -> MutexGuard<'_, State<E>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the next event: first the report about dropped ones, if there are any.
    fn pop(&self, state: &mut State<E>) -> Option<E> {
        let dropped = std::mem::take(&mut state.unreported);
        let report = if dropped > 0 { (self.lagged)(dropped) } else { None };
        report.or_else(|| state.events.pop_front())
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
        self.0.pop(&mut self.0.state())
    }

    /// Number of events dropped so far because the queue was full. It also counts those that no
    /// [`crate::Event::Lagged`] has reported yet.
    pub fn dropped(&self) -> u64 {
        self.0.state().dropped
    }
}

impl<E> Stream for Events<E> {
    type Item = E;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<E>> {
        let mut state = self.0.state();
        match self.0.pop(&mut state) {
            Some(event) => Poll::Ready(Some(event)),
            None if state.is_closed => Poll::Ready(None),
            None => {
                state.reader = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl<E> fmt::Debug for Events<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.0.state();
        let (waiting, dropped) = (state.events.len(), state.dropped);
        f.debug_struct("Events").field("waiting", &waiting).field("dropped", &dropped).finish()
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
}
