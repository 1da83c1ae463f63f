//! The state machine under its lock: the event loop changes it, and the program reads it.

use std::thread::{self, ThreadId};

use crate::driver::diagnostics::DriverStats;
use crate::mutex::Mutex;

/// A state machine that the event loop and the program share.
pub(crate) struct SharedMachine<M> {
    machine: Mutex<M>,
    /// The thread that holds the lock. A callback that reads its own node panics instead of waiting forever.
    holder: Mutex<Option<ThreadId>>,
    driver_stats: Mutex<DriverStats>,
}

impl<M> SharedMachine<M> {
    pub(super) fn new(machine: M) -> Self {
        Self {
            machine: Mutex::new(machine),
            holder: Mutex::new(None),
            driver_stats: Mutex::new(DriverStats::default()),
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
        let _holder = ClearOnDrop(&self.holder);

        change(&mut machine)
    }

    /// Panics if this thread holds the lock. Call it before taking another lock that is held during a read.
    pub(crate) fn assert_not_held(&self) {
        let is_held = *self.holder.lock() == Some(thread::current().id());
        assert!(!is_held, "a policy, delegate or metrics observer read the state of its own node");
    }

    pub(super) fn driver_stats(&self) -> DriverStats {
        *self.driver_stats.lock()
    }

    pub(super) fn set_driver_stats(&self, stats: DriverStats) {
        *self.driver_stats.lock() = stats;
    }
}

/// Clears [`SharedMachine::holder`], also after a panic.
struct ClearOnDrop<'a>(&'a Mutex<Option<ThreadId>>);

impl Drop for ClearOnDrop<'_> {
    fn drop(&mut self) {
        *self.0.lock() = None;
    }
}
