//! The state machine under its lock: the event loop changes it, and the program reads it.

use std::sync::OnceLock;
use std::thread::{self, ThreadId};

use crate::driver::diagnostics::DriverStats;
use crate::driver::requests::CloseReason;
use crate::mutex::Mutex;

/// A state machine that the event loop and the program share.
pub(crate) struct SharedMachine<M> {
    machine: Mutex<M>,
    /// The thread that holds the lock. A callback that reads its own node panics instead of waiting forever.
    holder: Mutex<Option<ThreadId>>,
    driver_stats: Mutex<DriverStats>,
    /// Set if the driver stops without being asked to.
    close_reason: OnceLock<CloseReason>,
}

impl<M> SharedMachine<M> {
    pub(super) fn new(machine: M) -> Self {
        Self {
            machine: Mutex::new(machine),
            holder: Mutex::new(None),
            driver_stats: Mutex::new(DriverStats::default()),
            close_reason: OnceLock::new(),
        }
    }

    /// Reads the machine under the lock. The last state can be read after the driver has stopped or panicked.
    ///
    /// # Panics
    /// This thread holds the lock already.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&M) -> T) -> T {
        self.change(|machine| read(machine))
    }

    /// Changes the machine under the lock.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut M) -> T) -> T {
        self.assert_not_held();

        let mut machine = self.machine.lock();
        *self.holder.lock() = Some(thread::current().id());
        let _holder = ClearOnDrop { shared: self, was_panicking: thread::panicking() };

        change(&mut machine)
    }

    /// Panics if this thread holds the lock. Call it before taking another lock that is held during a read.
    pub(crate) fn assert_not_held(&self) {
        let is_held = *self.holder.lock() == Some(thread::current().id());
        assert!(!is_held, "a policy, delegate or metrics observer read the state of its own node");
    }

    /// It is only meaningful once the driver has stopped.
    pub(crate) fn close_reason(&self) -> CloseReason {
        self.close_reason.get().copied().unwrap_or(CloseReason::Shutdown)
    }

    pub(super) fn set_close_reason(&self, reason: CloseReason) {
        let _ = self.close_reason.set(reason);
    }

    pub(super) fn driver_stats(&self) -> DriverStats {
        *self.driver_stats.lock()
    }

    pub(super) fn set_driver_stats(&self, stats: DriverStats) {
        *self.driver_stats.lock() = stats;
    }
}

/// Clears [`SharedMachine::holder`], also after a panic, which it records.
struct ClearOnDrop<'a, M> {
    shared: &'a SharedMachine<M>,
    /// A destructor may read the node while its thread unwinds for another reason.
    was_panicking: bool,
}

impl<M> Drop for ClearOnDrop<'_, M> {
    fn drop(&mut self) {
        *self.shared.holder.lock() = None;
        if thread::panicking() && !self.was_panicking {
            self.shared.set_close_reason(CloseReason::Panicked);
        }
    }
}
