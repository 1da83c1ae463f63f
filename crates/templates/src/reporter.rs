//! How `serf render` reports a failing template to its agent.

use std::path::absolute;
use std::time::Duration;

use serfdom_client::remote::send;
use serfdom_client::{Client, operations};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::TemplateError;
use crate::failures::Report;

/// Time between two reports of the same failure. A report expires, and an agent loses it at a restart.
const REPEAT_INTERVAL: Duration = Duration::from_secs(2);

operations! {
    pub ReportTemplate(Report) -> bool = TEMPLATES_REPORT;
}

/// Reports the results of the updates of one file.
#[derive(Debug)]
pub struct TemplateReporter {
    file: String,
    latest: watch::Sender<Report>,
}

impl TemplateReporter {
    /// A relative path is completed, because the agent has another working directory.
    #[must_use]
    pub fn new(file: &str) -> Self {
        let file = absolute(file).map_or_else(|_| file.to_owned(), |path| path.display().to_string());
        Self { latest: watch::Sender::new(Report::new(&file, None)), file }
    }

    /// Sets the result of the last update.
    pub fn set(&self, error: Option<&TemplateError>) {
        self.set_with_warning(error, None);
    }

    /// Like [`Self::set`], with the probable mistakes of the template.
    pub fn set_with_warning(&self, error: Option<&TemplateError>, warning: Option<String>) {
        self.latest.send_replace(Report::new(&self.file, error).with_warning(warning));
    }

    /// Sends that result once. Errors are ignored: older agents lack the call, and the file does not depend on it.
    pub async fn send(&self, client: &Client) {
        let report = self.latest.borrow().clone();
        let _ = timeout(REPEAT_INTERVAL, send::<ReportTemplate>(client, &report)).await;
    }

    /// Sends each new result over the current connection, and repeats a failure or a warning. It never ends.
    pub async fn run(&self, client: impl Fn() -> Client) {
        let mut results = self.latest.subscribe();
        loop {
            let is_new = timeout(REPEAT_INTERVAL, results.changed()).await.is_ok();
            let is_clean = results.borrow().is_clean();
            if is_new || !is_clean {
                self.send(&client()).await;
            }
        }
    }
}
