//! Tells readers that something has changed. Unlike tokio's `watch`, it can be polled, and it wakes its readers in a fixed
//! order, which seeded tests need.

use std::future::poll_fn;
use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use crate::mutex::Mutex;

/// The sending side. Dropping it ends the signal.
#[derive(Debug, Default)]
pub(crate) struct Signal(Arc<Mutex<State>>);

/// The receiving side. Several changes count as one.
#[derive(Debug)]
pub(crate) struct Changes {
    state: Arc<Mutex<State>>,
    id: u64,
    seen: u64,
}

#[derive(Debug, Default)]
struct State {
    version: u64,
    has_ended: bool,
    last_id: u64,
    /// Sorted by the ID of the reader.
    waiting: Vec<(u64, Waker)>,
}

impl Signal {
    /// Follows the changes after this call.
    pub(crate) fn subscribe(&self) -> Changes {
        Changes::new(&self.0)
    }

    #[cfg(feature = "services")]
    pub(crate) fn has_readers(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    pub(crate) fn notify(&self) {
        self.change(|state| state.version += u64::from(!state.has_ended));
    }

    /// Readers still get the changes so far.
    pub(crate) fn end(&self) {
        self.change(|state| state.has_ended = true);
    }

    fn change(&self, change: fn(&mut State)) {
        let mut state = self.0.lock();
        change(&mut state);
        let waiting = mem::take(&mut state.waiting);
        drop(state);

        waiting.into_iter().for_each(|(_, waker)| waker.wake());
    }
}

impl Drop for Signal {
    fn drop(&mut self) {
        self.end();
    }
}

impl Changes {
    fn new(shared: &Arc<Mutex<State>>) -> Self {
        let mut state = shared.lock();
        state.last_id += 1;
        Self { state: shared.clone(), id: state.last_id, seen: state.version }
    }

    /// Another reader, which follows the changes after this call.
    pub(crate) fn subscribe(&self) -> Self {
        Self::new(&self.state)
    }

    #[cfg(feature = "services")]
    pub(crate) fn has_ended(&self) -> bool {
        self.state.lock().has_ended
    }

    pub(crate) fn mark_seen(&mut self) {
        self.seen = self.state.lock().version;
    }

    /// `None` when the signal has ended. This method is cancel safe.
    pub(crate) async fn next(&mut self) -> Option<()> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    pub(crate) fn poll_next(&mut self, cx: &Context<'_>) -> Poll<Option<()>> {
        let mut state = self.state.lock();
        if mem::replace(&mut self.seen, state.version) != state.version {
            return Poll::Ready(Some(()));
        }
        if state.has_ended {
            return Poll::Ready(None);
        }

        let replaced = state.stop_waiting(self.id);
        let at = state.waiting.partition_point(|(id, _)| *id < self.id);
        state.waiting.insert(at, (self.id, cx.waker().clone()));
        drop((state, replaced));
        Poll::Pending
    }
}

impl Clone for Changes {
    fn clone(&self) -> Self {
        let mut copy = self.subscribe();
        copy.seen = self.seen;
        copy
    }
}

impl Drop for Changes {
    fn drop(&mut self) {
        let _waker = self.state.lock().stop_waiting(self.id);
    }
}

impl State {
    /// Drop the result after the lock: a waker can own a task, and that task another reader.
    fn stop_waiting(&mut self, reader: u64) -> Option<Waker> {
        let at = self.waiting.binary_search_by_key(&reader, |(id, _)| *id).ok()?;
        Some(self.waiting.remove(at).1)
    }
}
