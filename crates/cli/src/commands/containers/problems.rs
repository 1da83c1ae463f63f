//! Logs a lasting problem once.

use std::collections::BTreeSet;

use serfdom_agent::command_line::CollectTree;

use crate::output::{escape_control, log_error};

/// The problems that are in the log, and have not ended.
#[derive(Default)]
pub(super) struct Problems(BTreeSet<String>);

impl Problems {
    /// Replaces the problems, and logs the new ones.
    pub(super) fn set(&mut self, current: impl IntoIterator<Item = String>) {
        let current: BTreeSet<_> = current.collect_tree();
        for problem in current.difference(&self.0) {
            log_error(&escape_control(problem));
        }
        self.0 = current;
    }

    /// Ends all problems. Logs the message if there was one.
    pub(super) fn end(&mut self, message: &str) {
        if !self.0.is_empty() {
            log_error(message);
        }
        self.0.clear();
    }
}
