//! Logs the parts of requests that may not have the intended effect. Clients repeat their requests, so each is logged once.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use serfdom_config::consul::json::Remark;
use serfdom_support::text::logged_name;

/// Maximum number of different remarks in the log. A client's library causes a few.
const REMARKS_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct RemarkLog(Mutex<BTreeSet<String>>);

impl RemarkLog {
    /// `id` is that of the service or the check.
    pub(crate) fn log(&self, id: &str, remarks: &[Remark]) {
        for remark in remarks {
            if self.is_new(remark.to_string()) {
                log::warn!(target: "agent.http", "registration of '{}': {remark}", logged_name(id.as_bytes()));
            }
        }
    }

    /// Whether a remark is still to be logged. It then counts as logged.
    pub(crate) fn is_new(&self, remark: String) -> bool {
        let mut logged = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        logged.len() < REMARKS_MAX && logged.insert(remark)
    }
}
