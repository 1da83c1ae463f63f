//! The templates that fail: those of the agent, and those that `serf render` reports to it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use serfdom_discovery::problems::reported::Fault;
use serfdom_discovery::shell::shell_argument;

use crate::{TemplateError, WRITE_REMEDY};

/// How long the report of a client counts. It outlasts the connection, because a service manager starts `serf render`
/// again and again if its template is invalid.
pub const REPORT_LIFETIME: Duration = Duration::from_secs(15);
/// Maximum number of failures that the clients with one token can report, and of their files without one.
const REPORTS_MAX: usize = 100;
/// Maximum length of a path and of an error, in bytes.
const TEXT_MAX: usize = 2048;
const TIMEOUT_REMEDY: &str = "Check that the program uses the new file. Raising -timeout of `serf render`, or 'timeout' in the \
    agent's template, runs the command once more.";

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
    /// Whether the renderer keeps repeating its report, so that its silence means that it has died.
    #[serde(default)]
    pub(crate) repeats: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
struct Cause {
    step: Step,
    error: String,
    #[serde(default)]
    is_timeout: bool,
}

impl Report {
    pub fn new(file: &str, error: Option<&TemplateError>) -> Self {
        Self { file: file.to_owned(), failure: error.map(Cause::of), warning: None, repeats: false }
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
            TemplateError::Then(_) | TemplateError::ThenTimeout(_) => Step::Then,
        };
        Self { step, error: error.to_string(), is_timeout: matches!(error, TemplateError::ThenTimeout(_)) }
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

/// A `serf render` that the agent expects to report. It is stored, so a release only adds fields.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct ExpectedRenderer {
    file: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    token: Option<String>,
    /// Whether it is already missed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    stopped: bool,
}

/// The last report about a file.
struct Entry {
    renderer: Renderer,
    file: String,
    /// Its error may be secret: it can contain shared values and the output of commands.
    cause: Option<Cause>,
    repeats: bool,
    /// `None` if an earlier run of the agent has already missed the renderer.
    reported: Option<Instant>,
}

/// The current failures. Clones share them.
#[derive(Clone, Default)]
pub struct Failures(Arc<Mutex<Vec<Entry>>>);

impl Failures {
    /// Replaces the last report about this file. Returns false if the renderer has too many.
    pub fn record(&self, renderer: Renderer, report: Report) -> bool {
        let (reported, file) = (Instant::now(), shortened(&report.file));
        let warning = report.warning.map(|error| Cause { step: Step::Warning, error, is_timeout: false });
        let cause = report.failure.or(warning).map(|cause| Cause { error: shortened(&cause.error), ..cause });
        let mut new = Entry { renderer, file, cause, repeats: report.repeats, reported: Some(reported) };

        let mut entries = self.at(reported);
        // Another renderer has taken the file over, or the same one has a new token.
        if new.renderer == Renderer::Agent || new.repeats {
            entries.retain(|old| {
                old.file != new.file || old.renderer == new.renderer || !old.has_expired(reported)
            });
        }

        let is_alike =
            |old: &&Entry| old.renderer == new.renderer && old.cause.is_some() == new.cause.is_some();
        let has_room =
            new.renderer == Renderer::Agent || entries.iter().filter(is_alike).count() < REPORTS_MAX;

        match entries.iter_mut().find(|old| old.renderer == new.renderer && old.file == new.file) {
            Some(old) => {
                // A renderer that fails to start again doesn't replace the one that has died.
                new.repeats |= old.repeats && new.cause.is_some();
                *old = new;
            }
            None if has_room => entries.push(new),
            None => return new.cause.is_none(),
        }
        true
    }

    /// Removes the failures of the agent's templates that a reload has removed.
    pub fn retain_own(&self, is_kept: impl Fn(&str) -> bool) {
        self.at(Instant::now()).retain(|entry| entry.renderer != Renderer::Agent || is_kept(&entry.file));
    }

    /// The renderers whose silence is an error.
    pub fn expected(&self) -> Vec<ExpectedRenderer> {
        let now = Instant::now();
        let expected = |entry: &Entry| match &entry.renderer {
            Renderer::Client { token } if entry.repeats => Some(ExpectedRenderer {
                file: entry.file.clone(),
                token: token.clone(),
                stopped: entry.has_expired(now),
            }),
            _ => None,
        };
        self.at(now).iter().filter_map(expected).collect()
    }

    /// Takes the renderers of an earlier run, before any report. Those that were running get the usual time for one.
    pub fn expect(&self, renderers: Vec<ExpectedRenderer>) {
        let now = Instant::now();
        *self.at(now) = renderers
            .into_iter()
            .map(|ExpectedRenderer { file, token, stopped }| Entry {
                renderer: Renderer::Client { token },
                file,
                cause: None,
                repeats: true,
                reported: (!stopped).then_some(now),
            })
            .collect();
    }

    /// Stops expecting updates of a file. A token can only end those of its own renderers. Returns whether there were any.
    pub fn forget(&self, token: Option<&str>, file: &str) -> bool {
        let file = shortened(file);
        let is_meant = |entry: &Entry| match &entry.renderer {
            Renderer::Client { token: own } => {
                entry.file == file && (token.is_none() || token == own.as_deref())
            }
            Renderer::Agent => false,
        };

        let mut entries = self.at(Instant::now());
        let is_known = entries.iter().any(is_meant);
        entries.retain(|entry| !is_meant(entry));
        is_known
    }

    /// The oldest first.
    pub fn faults(&self) -> Vec<Fault> {
        self.faults_at(Instant::now())
    }

    /// The oldest failure of each file, without warnings. Several renderers can report the same path.
    pub fn by_file(&self) -> Vec<(String, Step)> {
        let mut files: Vec<(String, Step)> = Vec::new();
        for Entry { file, cause, .. } in self.at(Instant::now()).iter() {
            if let Some(cause) = cause.as_ref().filter(|it| it.step != Step::Warning)
                && files.iter().all(|(other, _)| other != file)
            {
                files.push((file.clone(), cause.step));
            }
        }
        files
    }

    fn faults_at(&self, now: Instant) -> Vec<Fault> {
        let stopped = |entry: &Entry| {
            let word = shell_argument(&entry.file, "PATH").to_owned();
            entry.has_expired(now).then(|| Fault::RendererStopped { file: entry.file.clone(), word })
        };
        self.at(now).iter().filter_map(|entry| stopped(entry).or_else(|| entry.fault())).collect()
    }

    fn at(&self, now: Instant) -> MutexGuard<'_, Vec<Entry>> {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain_mut(|entry| {
            if entry.has_expired(now) {
                entry.cause = None;
            }
            entry.repeats || entry.cause.is_some()
        });
        entries
    }
}

impl Entry {
    fn has_expired(&self, now: Instant) -> bool {
        self.renderer != Renderer::Agent && self.reported.is_none_or(|time| now >= time + REPORT_LIFETIME)
    }

    fn fault(&self) -> Option<Fault> {
        let Cause { step, error, is_timeout } = self.cause.as_ref()?;
        let (file, error) = (self.file.clone(), error.trim_end_matches('.').to_owned());
        let place = match &self.renderer {
            Renderer::Agent => String::new(),
            Renderer::Client { token: None } => " in `serf render`".to_owned(),
            Renderer::Client { token: Some(token) } => format!(" in `serf render` with the token '{token}'"),
        };

        Some(match step {
            Step::Warning => Fault::TemplateMistake { file, place, error },
            Step::Join => Fault::TemplateWaiting { file, place, error },
            _ if *is_timeout => {
                Fault::TemplateFailing { file, place, error, remedy: TIMEOUT_REMEDY.to_owned() }
            }
            step => Fault::TemplateFailing { file, place, error, remedy: self.remedy(*step) },
        })
    }

    fn remedy(&self, step: Step) -> String {
        match step {
            Step::Needs => "`serf services` and `serf members` show what is out of rotation.".to_owned(),
            Step::Write if self.renderer == Renderer::Agent => {
                format!("Check the free space, and {WRITE_REMEDY}.")
            }
            Step::Write => "Check the directory, its permissions and its free space.".to_owned(),
            Step::Check => {
                "The old file was kept. `serf render TEMPLATE` prints the rejected content.".to_owned()
            }
            Step::Then => {
                "The program that reads the file may still be using the old version. Try the command \
                yourself, as the same user."
                    .to_owned()
            }
            Step::Render | Step::Join | Step::Warning => {
                "Fix that, and reload if you change the template.".to_owned()
            }
        }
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
        assert_eq!(later.iter().map(|failure| &failure.file).collect::<Vec<_>>(), ["own"]);
    }

    #[test]
    fn renderer_has_died_if_it_falls_silent_without_a_last_report() {
        let failures = Failures::default();
        for file in ["killed", "stopped", "crashing"] {
            failures.record(client("a"), Report { repeats: true, ..Report::new(file, None) });
        }
        failures.record(client("a"), Report::new("stopped", None));
        assert_eq!(failures.faults(), []);

        failures.record(client("a"), failed("crashing"));
        let dead = ["killed", "crashing"]
            .map(|file| Fault::RendererStopped { file: file.into(), word: file.into() });
        assert_eq!(failures.faults_at(Instant::now() + REPORT_LIFETIME), dead);
    }

    #[test]
    fn missed_renderer_stays_missed_until_another_takes_over_or_its_owner_forgets_it() {
        let expected =
            |file: &str, stopped| ExpectedRenderer { file: file.into(), token: Some("a".into()), stopped };
        let failures = Failures::default();
        failures.expect(vec![expected("running", false), expected("moved", true), expected("retired", true)]);
        assert_eq!(failures.faults().len(), 2);

        failures.record(client("b"), Report::new("retired", None));
        assert!(!failures.forget(Some("b"), "retired"));
        assert_eq!(failures.faults().len(), 2);

        failures.record(client("b"), Report { repeats: true, ..Report::new("moved", None) });
        assert!(failures.forget(None, "retired"));
        assert_eq!((failures.faults().len(), failures.expected().len()), (0, 2));
    }

    #[test]
    fn token_neither_ends_nor_displaces_the_failures_of_others() {
        let failures = Failures::default();
        failures.record(Renderer::Agent, failed("0"));
        failures.record(client("a"), Report::new("0", None));
        assert_eq!(failures.faults().len(), 1);

        for n in 0..=REPORTS_MAX {
            assert_eq!(failures.record(client("a"), failed(&n.to_string())), n < REPORTS_MAX);
        }
        assert!(failures.record(client("a"), failed("1")));
        assert!(failures.record(client("b"), failed("1")));

        assert_eq!(failures.by_file().len(), REPORTS_MAX);
        assert!(
            failures
                .at(Instant::now())
                .iter()
                .flat_map(|it| &it.cause)
                .all(|it| it.error.len() <= TEXT_MAX + "...".len())
        );
    }
}
