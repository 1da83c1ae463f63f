//! The current failure of a file, which its writer sets and the handle of the node reads.

use std::sync::Arc;

use crate::mutex::Mutex;

/// The label of a damaged file that is kept aside.
pub(super) const DAMAGED: &str = "damaged";

/// Why the last write of a file has failed, with the path and the remedy. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct LastFailure(Arc<Mutex<Option<String>>>);

impl LastFailure {
    pub(super) fn set(&self, failure: Option<String>) {
        *self.0.lock() = failure;
    }

    pub(super) fn get(&self) -> Option<String> {
        self.0.lock().clone()
    }
}
