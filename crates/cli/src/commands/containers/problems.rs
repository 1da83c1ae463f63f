//! Logs a lasting problem once, and reports it to the agent for as long as it lasts.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use serfdom_client::Client;
use serfdom_client::remote::problems::{ContainerReport, ReportContainers};
use serfdom_client::remote::send;
use tokio::time::timeout;

use crate::output::{escape_control, log_error};

/// The agent forgets a report that is not repeated.
const REPEAT_INTERVAL: Duration = Duration::from_secs(2);

/// The problems that are in the log, and have not ended.
#[derive(Default)]
pub(super) struct Problems(BTreeSet<String>);

impl Problems {
    /// Replaces the problems, and logs the new ones.
    pub(super) fn set(&mut self, current: impl IntoIterator<Item = String>) {
        let current: BTreeSet<_> = current.into_iter().collect();
        for problem in current.difference(&self.0) {
            log_error(&escape_control(problem));
        }
        self.0 = current;
    }

    pub(super) fn current(&self) -> impl Iterator<Item = String> {
        self.0.iter().cloned()
    }

    /// Ends all problems. Logs the message if there was one.
    pub(super) fn end(&mut self, message: &str) {
        if !self.0.is_empty() {
            log_error(message);
        }
        self.0.clear();
    }
}

/// The last report on one connection.
#[derive(Default)]
pub(super) struct Reporter(Option<(ContainerReport, Instant)>);

impl Reporter {
    /// Errors are ignored, because older agents lack the call, and no service depends on it.
    pub(super) async fn report(&mut self, agent: &Client, report: ContainerReport) {
        let is_clean = report.errors.is_empty() && report.warnings.is_empty();
        if self
            .0
            .as_ref()
            .is_some_and(|(last, time)| *last == report && (is_clean || time.elapsed() < REPEAT_INTERVAL))
        {
            return;
        }

        let _ = timeout(REPEAT_INTERVAL, send::<ReportContainers>(agent, &report)).await;
        self.0 = Some((report, Instant::now()));
    }
}
