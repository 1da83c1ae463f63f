//! The templates that fail: those of the agent, and those that `serf render` reports to it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::TemplateError;

/// How long the report of a client counts. It outlasts the connection, because a service manager starts `serf render`
/// again and again if its template is invalid.
pub const REPORT_LIFETIME: Duration = Duration::from_secs(15);
/// Maximum number of failures that the clients with one token can report.
const REPORTS_MAX: usize = 100;
/// Maximum length of a path and of an error, in bytes.
const TEXT_MAX: usize = 2048;

/// The part of an update that has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    Join,
    Needs,
    Render,
    Write,
    Check,
    Then,
    /// No step has failed, but the template has a probable mistake.
    Warning,
}

/// The result of the last update of a file. It is also the body of the call `templates-report`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Report {
    file: String,
    failure: Option<Cause>,
    /// Older agents ignore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
struct Cause {
    step: Step,
    error: String,
}

impl Report {
    pub fn new(file: &str, error: Option<&TemplateError>) -> Self {
        Self { file: file.to_owned(), failure: error.map(Cause::of), warning: None }
    }

    /// A failure hides the warning.
    #[must_use]
    pub fn with_warning(self, warning: Option<String>) -> Self {
        Self { warning, ..self }
    }

    pub(crate) fn is_clean(&self) -> bool {
        self.failure.is_none() && self.warning.is_none()
    }
}

impl Cause {
    fn of(error: &TemplateError) -> Self {
        let step = match error {
            TemplateError::AwaitsJoin => Step::Join,
            TemplateError::Needs(..) => Step::Needs,
            TemplateError::Render(_) => Step::Render,
            TemplateError::Write(_) => Step::Write,
            TemplateError::Check(_) => Step::Check,
            TemplateError::Then(_) => Step::Then,
        };
        Self { step, error: error.to_string() }
    }
}

/// The process that updates a file. It can replace only its own reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Renderer {
    Agent,
    /// `token` is `None` for a client with all rights.
    Client {
        token: Option<String>,
    },
}

#[derive(Clone, Debug)]
pub struct Failure {
    pub renderer: Renderer,
    pub file: String,
    pub step: Step,
    /// It may be secret: it can contain shared values and the output of commands.
    pub error: String,
    reported: Instant,
}

/// The current failures. Clones share them.
#[derive(Clone, Default)]
pub struct Failures(Arc<Mutex<Vec<Failure>>>);

impl Failures {
    /// Replaces the last report about this file. Returns false if the renderer has too many failures.
    pub fn record(&self, renderer: Renderer, report: Report) -> bool {
        let reported = Instant::now();
        let file = shortened(&report.file);
        let mut failures = self.at(reported);
        let is_replaced = |old: &Failure| old.renderer == renderer && old.file == file;

        let warning = report.warning.map(|error| Cause { step: Step::Warning, error });
        let Some(Cause { step, error }) = report.failure.or(warning) else {
            failures.retain(|old| !is_replaced(old));
            return true;
        };

        let position = failures.iter().position(is_replaced);
        let count = failures.iter().filter(|old| old.renderer == renderer).count();
        let has_room = renderer == Renderer::Agent || count < REPORTS_MAX;

        let failure = Failure { renderer, file, step, error: shortened(&error), reported };
        match position {
            Some(position) => failures[position] = failure,
            None if has_room => failures.push(failure),
            None => return false,
        }
        true
    }

    /// Removes the failures of the agent's templates that a reload has removed.
    pub fn retain_own(&self, is_kept: impl Fn(&str) -> bool) {
        self.at(Instant::now())
            .retain(|failure| failure.renderer != Renderer::Agent || is_kept(&failure.file));
    }

    /// All failures, the oldest first.
    pub fn list(&self) -> Vec<Failure> {
        self.at(Instant::now()).clone()
    }

    /// The oldest failure of each file, without warnings. Several renderers can report the same path.
    pub fn by_file(&self) -> Vec<(String, Step)> {
        let mut files: Vec<(String, Step)> = Vec::new();
        for failure in self.at(Instant::now()).iter() {
            if failure.step != Step::Warning && files.iter().all(|(file, _)| *file != failure.file) {
                files.push((failure.file.clone(), failure.step));
            }
        }
        files
    }

    fn at(&self, now: Instant) -> MutexGuard<'_, Vec<Failure>> {
        let mut failures = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        failures.retain(|failure| {
            failure.renderer == Renderer::Agent || now < failure.reported + REPORT_LIFETIME
        });
        failures
    }
}

fn shortened(text: &str) -> String {
    let kept = &text[..text.floor_char_boundary(TEXT_MAX)];
    if kept.len() < text.len() { format!("{kept}...") } else { kept.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(token: &str) -> Renderer {
        Renderer::Client { token: Some(token.into()) }
    }

    fn failed(file: &str) -> Report {
        Report::new(file, Some(&TemplateError::Then("é".repeat(TEXT_MAX))))
    }

    #[test]
    fn only_reports_of_clients_expire() {
        let failures = Failures::default();
        failures.record(client("a"), failed("reported"));
        failures.record(Renderer::Agent, failed("own"));

        let later = failures.at(Instant::now() + REPORT_LIFETIME);
        assert_eq!(Vec::from_iter(later.iter().map(|failure| &failure.file)), ["own"]);
    }

    #[test]
    fn token_neither_ends_nor_displaces_the_failures_of_others() {
        let failures = Failures::default();
        failures.record(Renderer::Agent, failed("0"));
        failures.record(client("a"), Report::new("0", None));
        assert_eq!(failures.list().len(), 1);

        for n in 0..=REPORTS_MAX {
            assert_eq!(failures.record(client("a"), failed(&n.to_string())), n < REPORTS_MAX);
        }
        assert!(failures.record(client("a"), failed("1")));
        assert!(failures.record(client("b"), failed("1")));

        assert_eq!(failures.by_file().len(), REPORTS_MAX);
        assert!(failures.list().iter().all(|failure| failure.error.len() <= TEXT_MAX + "...".len()));
    }
}
