//! How `serf render` tells its agent that it runs, and whether its template fails.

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
/// The same while all is well.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

operations! {
    pub ReportTemplate(Report) -> bool = TEMPLATES_REPORT;
    /// Makes the agent stop expecting updates of this file. Returns false if it expected none.
    pub ForgetTemplate(String) -> bool = TEMPLATES_FORGET;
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

    /// The absolute path under which the agent knows the file.
    pub fn file(&self) -> &str {
        &self.file
    }

    /// Sets the result of the last update.
    pub fn set(&self, error: Option<&TemplateError>) {
        self.set_with_warning(error, None);
    }

    /// Like [`Self::set`], with the probable mistakes of the template.
    pub fn set_with_warning(&self, error: Option<&TemplateError>, warning: Option<String>) {
        self.latest.send_replace(Report::new(&self.file, error).with_warning(warning));
    }

    /// Sends that result once. Without a failure, the agent then expects no further report.
    pub async fn send(&self, client: &Client) {
        self.report(client, false).await;
    }

    /// Sends each new result over the current connection, and repeats it. It never ends.
    pub async fn run(&self, client: impl Fn() -> Client) {
        let mut results = self.latest.subscribe();
        loop {
            let pause = if results.borrow().is_clean() { HEARTBEAT_INTERVAL } else { REPEAT_INTERVAL };
            let _ = timeout(pause, results.changed()).await;
            self.report(&client(), true).await;
        }
    }

    /// Errors are ignored: older agents lack the call, and the file does not depend on it.
    async fn report(&self, client: &Client, repeats: bool) {
        let mut report = self.latest.borrow().clone();
        report.repeats = repeats;
        let _ = timeout(REPEAT_INTERVAL, send::<ReportTemplate>(client, &report)).await;
    }
}
