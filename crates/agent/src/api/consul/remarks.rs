//! Logs the parts of registrations that have no effect. Clients repeat their registrations, so each is logged once.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use crate::config::consul::json::Remark;
use crate::support::text::logged_name;

/// Maximum number of different remarks in the log. A client's library causes a few.
const REMARKS_MAX: usize = 256;

#[derive(Default)]
pub(super) struct RemarkLog(Mutex<BTreeSet<String>>);

impl RemarkLog {
    /// `id` is that of the service or the check.
    pub(super) fn log(&self, id: &str, remarks: &[Remark]) {
        let mut logged = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for remark in remarks {
            if logged.len() < REMARKS_MAX && logged.insert(remark.to_string()) {
                log::warn!(target: "agent.http", "registration of '{}': {remark}", logged_name(id.as_bytes()));
            }
        }
    }
}
