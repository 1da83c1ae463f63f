//! [`Local`] behind a mutex. Nothing waits while it is locked, so a change is always made whole.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::actions::Action;
use super::state::Local;

pub(super) struct Shared {
    local: Mutex<Local>,
    /// Wakes the task after a change.
    changed: Notify,
    /// Whether no check fails only for lack of a result.
    has_results: watch::Sender<bool>,
    /// Changes after each write of the member state or of the tags.
    pub(super) announcements: watch::Sender<()>,
}

/// The result of [`Shared::poll`].
pub(super) struct Work {
    pub(super) actions: Vec<Action>,
    /// The time of the next call, unless a change precedes it.
    pub(super) deadline: Option<Instant>,
}

impl Shared {
    pub(super) fn new(local: Local) -> Self {
        let has_results = watch::Sender::new(local.pending().next().is_none());
        Self {
            local: Mutex::new(local),
            changed: Notify::new(),
            has_results,
            announcements: watch::Sender::new(()),
        }
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&Local) -> T) -> T {
        read(&self.lock())
    }

    /// Makes a change at the current time. The task does the work that follows from it.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Local, Instant) -> T) -> T {
        let mut local = self.lock();
        let result = change(&mut local, Instant::now());

        self.note_results(&local);
        self.changed.notify_one();
        result
    }

    pub(super) fn poll(&self) -> Work {
        let mut local = self.lock();
        let actions = local.poll(Instant::now());

        // A deadline may have removed a service whose check has no result.
        if !*self.has_results.borrow() {
            self.note_results(&local);
        }
        Work { actions, deadline: local.next_deadline() }
    }

    /// Waits for a change. One that has preceded the call counts too.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Waits until no check fails only for lack of a result.
    pub(super) async fn first_results(&self) {
        let _ = self.has_results.subscribe().wait_for(|has_results| *has_results).await;
    }

    fn note_results(&self, local: &Local) {
        self.has_results.send_replace(local.pending().next().is_none());
    }

    fn lock(&self) -> MutexGuard<'_, Local> {
        self.local.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
