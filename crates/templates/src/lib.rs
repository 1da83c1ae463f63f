//! Templates: files that follow the cluster. The agent and `serf render` each implement [`Cluster`].
//!
//! **This crate is internal, and any release may change it.** Use `serfdom-agent` instead.
#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    rustdoc::private_intra_doc_links,
    reason = "only the other crates of Serfdom use these items"
)]

mod access;
mod analysis;
mod doubts;
mod engine;
mod errors;
pub mod failures;
mod filters;
mod follow;
mod functions;
mod limits;
mod objects;
pub mod outages;
mod paths;
mod pending;
mod probes;
pub mod query;
pub mod reporter;
mod snapshot;
mod source;
pub mod state_reader;
pub mod subscriber;
mod target;
#[cfg(test)]
mod tests;
mod trial;
mod usage;
pub mod view;
mod worker;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, Once, PoisonError};
use std::time::Duration;

use futures_util::future::OptionFuture;
use serde::{Deserialize, Serialize};
use serfdom::duration::GoDuration;
use serfdom_discovery::catalog::{AWAITS_JOIN, RoundTrips};
use serfdom_discovery::names::validate_name;
use serfdom_discovery::selector::Selector;
use serfdom_discovery::service::SERVICE_TAG;
use serfdom_support::files::FileError;
use serfdom_support::{duration_text, shell};
use tokio::task::spawn_blocking;

pub use self::access::{WRITE_REMEDY, access_problem};
use self::engine::Rendered;
pub use self::follow::{follow, update};
use self::functions::Input;
pub(crate) use self::snapshot::Texts;
pub use self::snapshot::{SharedState, Snapshot, list_announcements};
use self::source::Source;
use self::target::Candidate;
pub use self::usage::Usage;
pub use self::worker::enable_workers;
use crate::outages::Outages;
use crate::view::Catalog;

/// The default of [`TemplateSettings::wait`].
const WAIT_DEFAULT: Duration = Duration::from_millis(500);

/// The source of the data for templates. [`Template`] has an example.
pub trait Cluster {
    /// The current members.
    fn catalog(&self) -> Arc<Catalog>;

    /// The current members, and the unreachable ones at the same time. By default none is unreachable.
    fn catalog_with_outages(&self) -> (Arc<Catalog>, Outages) {
        (self.catalog(), Outages::default())
    }

    /// All that a rendering reads. By default it has the members of [`Self::catalog_with_outages`], and no shared values.
    fn snapshot(&self) -> Snapshot {
        let (catalog, outages) = self.catalog_with_outages();
        Snapshot::new(&catalog, &outages)
    }

    /// A number that grows whenever the set of unreachable members changes. [`follow()`] then shortens its wait.
    fn reachability_changes(&self) -> u64 {
        0
    }

    /// Whether the members may be incomplete. By default it reads [`Self::catalog`].
    fn awaits_join(&self) -> bool {
        self.catalog().awaits_join
    }

    /// The current round-trip times. It is only called for templates that use them.
    ///
    /// # Errors
    ///
    /// The reason why the times cannot be read, for the operator.
    fn round_trips(&self) -> impl Future<Output = Result<RoundTrips, String>> + Send;

    /// Waits if the members will be complete in a moment. By default it returns at once.
    fn settled(&self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Tells the agent that a `then` command runs, which may restart an application. By default it does nothing.
    #[doc(hidden)]
    fn note_command(&self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }
}

/// An item of `templates`, or the flags of `serf render`. An empty text means that a key is not set.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, expecting = "an object with the keys from and to")]
pub struct TemplateSettings {
    /// The name under which the HTTP API serves the result.
    pub name: String,
    /// The path of the template.
    pub from: String,
    /// The path of the file to write.
    pub to: String,
    /// The mode that the file gets if it doesn't exist yet, in octal. Default: `0644`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub mode: String,
    /// The minimum number of available members, by [`Selector`]. With `service=NAME`, instances count.
    pub needs: BTreeMap<String, usize>,
    /// The command that must accept the new file.
    pub check: String,
    /// The command to run after the file has changed.
    pub then: String,
    /// How long the members must be unchanged before the file is updated. Default: 500 ms. Unless it is longer than
    /// that, a change of reachability ends the wait.
    #[serde(with = "duration_text")]
    pub wait: GoDuration,
    /// The longest delay of an update while members keep changing. It is at least `wait`. Default: 5 s.
    #[serde(with = "duration_text")]
    pub wait_max: GoDuration,
    /// The time limit for each of `check` and `then`. Default: 30 s.
    #[serde(with = "duration_text")]
    pub timeout: GoDuration,
}

impl Default for TemplateSettings {
    fn default() -> Self {
        let (name, from, to, mode, needs, check, then) = Default::default();
        let [wait_max, timeout] = [5, 30].map(|seconds| Duration::from_secs(seconds).into());
        Self { name, from, to, mode, needs, check, then, wait: WAIT_DEFAULT.into(), wait_max, timeout }
    }
}

impl TemplateSettings {
    /// Validates the settings and reads the template. An error in the template itself is kept in the result: see
    /// [`Template::source_error`].
    ///
    /// # Errors
    ///
    /// A setting is invalid. The text says which one, and what to do.
    pub fn load(self) -> Result<Template, String> {
        if self.from.is_empty() {
            return Err("'from' is missing; set the path of the template".into());
        }
        if !self.name.is_empty() {
            validate_name(&self.name).map_err(|error| error.to_string())?;
        }
        if self.to.is_empty() && !self.mode.is_empty() {
            return Err("'mode' needs a file; set 'to'".into());
        }
        if self.to.is_empty() && !(self.check.is_empty() && self.then.is_empty()) {
            return Err("'check' and 'then' need a file; set 'to'".into());
        }
        if self.writes(&self.from) {
            return Err("'to' is the template itself; set another file".into());
        }
        if self.timeout.to_std().is_zero() {
            return Err("'timeout' must be greater than 0".into());
        }

        let mut needs = Vec::new();
        for (selector, &count) in &self.needs {
            needs.push((selector.parse::<Selector>().map_err(|error| format!("'needs': {error}"))?, count));
        }
        Ok(Template {
            source: worker::load(&self.from),
            needs,
            mode: target::parse_mode(&self.mode)?,
            settings: self,
            leftovers_removed: Arc::new(Once::new()),
            has_rendered: Arc::default(),
            warning: Arc::default(),
        })
    }

    /// Whether `to` is this file.
    #[doc(hidden)]
    pub fn writes(&self, path: &str) -> bool {
        let resolve = |path: &str| {
            let path = serfdom::files::follow_links(path.as_ref()).unwrap_or_else(|_| path.into());
            path.canonicalize().or_else(|_| std::path::absolute(path)).ok()
        };
        !self.to.is_empty() && resolve(&self.to) == resolve(path)
    }
}

/// A template with its settings. [`TemplateSettings::load`] creates it.
///
/// ```no_run
/// use std::sync::Arc;
///
/// # use {serfdom_templates::view::Catalog, serfdom_discovery::catalog::RoundTrips};
/// # use serfdom_templates::{Cluster, TemplateSettings};
///
/// /// Members that never change.
/// struct Fixed(Arc<Catalog>);
///
/// impl Cluster for Fixed {
///     fn catalog(&self) -> Arc<Catalog> {
///         self.0.clone()
///     }
///
///     async fn round_trips(&self) -> Result<RoundTrips, String> {
///         Ok(RoundTrips::new())
///     }
/// }
///
/// # async fn example(catalog: Catalog) -> Result<(), Box<dyn std::error::Error>> {
/// let template = TemplateSettings { from: "hosts.j2".into(), ..TemplateSettings::default() }.load()?;
/// print!("{}", template.render(&Fixed(Arc::new(catalog))).await?);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Template {
    #[doc(hidden)]
    pub settings: TemplateSettings,
    source: Result<Source, TemplateError>,
    needs: Vec<(Selector, usize)>,
    /// Of a new file.
    mode: u32,
    leftovers_removed: Arc<Once>,
    /// Whether a result has been accepted since this text was first loaded. Later findings come from a change in the
    /// cluster, so they are only warnings.
    has_rendered: Arc<AtomicBool>,
    warning: Arc<Mutex<Warning>>,
}

/// The probable mistakes in the last rendering of a template.
#[derive(Debug, Default)]
struct Warning {
    text: Option<String>,
    is_logged: bool,
}

/// Why a file is not up to date, or not in use.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// The member list is incomplete.
    #[error("{AWAITS_JOIN}")]
    AwaitsJoin,
    /// Too few members are available: the selector, the number found and the number needed.
    #[error("too few available members match {0}: found {1}, 'needs' requires {2}")]
    Needs(Selector, usize, usize),
    /// The template cannot be read or rendered.
    #[error("{0}")]
    Render(String),
    /// The file cannot be written.
    #[error("cannot {0}")]
    Write(String),
    /// The `check` command has failed.
    #[error("'check' rejected the new file: {0}")]
    Check(String),
    /// The file has been replaced, but the `then` command has failed.
    #[error("'then' failed: {0}")]
    Then(String),
    /// The file has been replaced, but the `then` command was killed at this time limit. It waits for the next change.
    #[error(
        "'then' was killed at its 'timeout' of {0:?}, and only runs again when the file or that limit changes"
    )]
    ThenTimeout(Duration),
}

/// The result of an update: whether it has replaced the file or run the `then` command.
pub type Outcome = Result<bool, TemplateError>;

/// The mistakes in a template that show without a cluster, such as a field that does not exist. It blocks.
pub fn trial_warning(template: &Template) -> Option<String> {
    let source = template.source.clone().ok()?;
    if let Some(mistakes) = &source.mistakes {
        return Some(format!("the template cannot be rendered: {mistakes}"));
    }
    worker::run((source, Some(trial::input())), None).ok()?.warning
}

impl Template {
    /// The error if the template could not be read, or has invalid syntax.
    pub fn source_error(&self) -> Option<&TemplateError> {
        self.source.as_ref().err()
    }

    /// Takes over from a template that a reload replaces. If nothing has changed, its results count for this one.
    #[doc(hidden)]
    pub fn continue_from(&self, former: &Self) {
        let is_same = self.settings.to == former.settings.to && self.source == former.source;
        self.has_rendered.fetch_or(is_same && former.has_rendered.load(Relaxed), Relaxed);
    }

    /// The error that each rendering will have: that of [`Self::source_error`], or a mistake that is wrong for any data.
    #[doc(hidden)]
    pub fn certain_error(&self) -> Option<TemplateError> {
        match &self.source {
            Ok(source) => source.mistakes.clone().map(TemplateError::Render),
            Err(error) => Some(error.clone()),
        }
    }

    /// Renders the template without writing a file.
    ///
    /// # Errors
    ///
    /// [`TemplateError::Needs`] if too few members are available. [`TemplateError::Render`] if the template has an
    /// error or exceeds its limits.
    pub async fn render(&self, cluster: &impl Cluster) -> Result<String, TemplateError> {
        // Read before the first `await`, so that it is the catalog that the caller has just examined.
        let rendered = self.render_from(cluster.snapshot(), cluster).await?;

        // A request over HTTP must not take the protection from the template's file.
        if self.settings.to.is_empty() {
            self.has_rendered.store(true, Relaxed);
        }
        self.set_warning(rendered.warning);
        Ok(rendered.text)
    }

    /// Like [`Self::render`], but a near miss of a name fails the first result if that would replace other content.
    async fn render_for_file(
        &self,
        snapshot: Snapshot,
        cluster: &impl Cluster,
    ) -> Result<String, TemplateError> {
        let rendered = self.render_from(snapshot, cluster).await?;

        if let Some(near_misses) = rendered.near_misses
            && !self.has_rendered.load(Relaxed)
        {
            let content = rendered.text.clone().into_bytes();
            if self.with_target(move |to| Ok(target::has_other_content(to, &content))).await? {
                return Err(TemplateError::Render(near_misses));
            }
        }

        let mut warning = rendered.warning;
        if warning.is_none() && !self.settings.mode.is_empty() {
            let mode = self.mode;
            warning = self.with_target(move |to| Ok(target::wider_mode(to, mode))).await?;
        }

        self.has_rendered.store(true, Relaxed);
        self.set_warning(warning);
        Ok(rendered.text)
    }

    /// The cluster only gives the round-trip times.
    async fn render_from(
        &self,
        snapshot: Snapshot,
        cluster: &impl Cluster,
    ) -> Result<Rendered, TemplateError> {
        if let Some(error) = self.certain_error() {
            return Err(error);
        }
        let source = self.source.clone()?;
        if let Some(reason) = snapshot.failure {
            return Err(TemplateError::Render(reason));
        }
        let round_trips = OptionFuture::from(source.uses_round_trips.then(|| cluster.round_trips())).await;
        let unreadable = |error| TemplateError::Render(format!("cannot read round-trip times: {error}"));
        let round_trips = round_trips.transpose().map_err(unreadable)?.unwrap_or_default();

        let needs = self.needs.clone();
        let rendered = spawn_blocking(move || {
            for (selector, needed) in needs {
                let found =
                    snapshot.count(&selector).map_err(|error| TemplateError::Render(error.to_string()))?;
                if found < needed {
                    return Err(TemplateError::Needs(selector, found, needed));
                }
            }

            let input = Input {
                local: snapshot.local_name().to_owned(),
                node: snapshot.local_member(),
                round_trips,
                locality: snapshot.locality().clone(),
                is_trial: false,
            };
            worker::run((source, Some(input)), Some(snapshot))
        });
        let rendered = rendered.await.map_err(|panic| TemplateError::Render(panic.to_string()))??;

        if let Some(mistakes) = &rendered.mistakes
            && !self.has_rendered.load(Relaxed)
        {
            return Err(TemplateError::Render(mistakes.clone()));
        }
        Ok(rendered)
    }

    fn set_warning(&self, text: Option<String>) {
        let mut warning = self.last_warning();
        if warning.text != text {
            *warning = Warning { text, is_logged: false };
        }
    }

    /// The probable mistakes that the last rendering has met, such as a lost line break.
    #[doc(hidden)]
    pub fn warning(&self) -> Option<String> {
        self.last_warning().text.clone()
    }

    /// Returns each warning once, for the log.
    #[doc(hidden)]
    pub fn new_warning(&self) -> Option<String> {
        let mut warning = self.last_warning();
        let was_logged = std::mem::replace(&mut warning.is_logged, true);
        warning.text.clone().filter(|_| !was_logged)
    }

    fn last_warning(&self) -> MutexGuard<'_, Warning> {
        self.warning.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[doc(hidden)]
    pub fn may_use_services(&self) -> bool {
        let counts_instances = self.needs.iter().any(|(selector, _)| selector.0.contains_key(SERVICE_TAG));
        counts_instances || self.source.as_ref().is_ok_and(|source| source.mentions("services"))
    }

    pub(crate) fn may_use_locality(&self) -> bool {
        self.source.as_ref().is_ok_and(|source| source.mentions("local"))
    }

    #[doc(hidden)]
    pub fn may_use_values(&self) -> bool {
        self.source.as_ref().is_ok_and(|source| source.mentions("kv"))
    }

    /// Like [`Self::may_use_values`], but it takes a call, so a word such as `kvm` doesn't count.
    #[doc(hidden)]
    pub fn reads_values(&self) -> bool {
        self.source.as_ref().is_ok_and(|source| source.mentions("kv(") || source.mentions("kv_list("))
    }

    /// Whether the result could lack members. A template that uses only values waits just for those.
    #[doc(hidden)]
    pub fn awaits_join(&self, cluster: &impl Cluster) -> bool {
        cluster.awaits_join() && !(self.uses_only_values() && cluster.snapshot().has_stale_values())
    }

    pub(crate) fn uses_only_values(&self) -> bool {
        let may_use_members = self.source.as_ref().is_ok_and(|source| source.mentions("members"));
        self.may_use_values() && !may_use_members && !self.may_use_services()
    }

    /// Describes the outcome of an update in one line.
    pub fn describe(&self, outcome: &Outcome) -> String {
        let to = &self.settings.to;
        match outcome {
            Ok(true) => format!("updated {to}"),
            Ok(false) => format!("{to} is up to date"),
            Err(error @ (TemplateError::Then(_) | TemplateError::ThenTimeout(_))) => {
                format!("updated {to}, but {error}")
            }
            Err(error) => format!("did not update {to}: {error}"),
        }
    }

    async fn has_file(&self) -> Result<bool, TemplateError> {
        self.with_target(|to| Ok(to.exists())).await
    }

    /// Checks a result, and replaces the file with it. Does not run the `then` command.
    async fn write(&self, text: String) -> Outcome {
        let TemplateSettings { check, timeout, then, .. } = &self.settings;
        let (has_check, mode) = (!check.is_empty(), self.mode);
        let written =
            self.with_target(move |to| Candidate::write(to, text.into_bytes(), has_check, mode)).await?;
        let Some(candidate) = written else { return Ok(false) };
        if has_check {
            shell::run(check, candidate.path(), timeout.to_std())
                .await
                .map_err(|error| TemplateError::Check(error.to_string()))?;
        }
        let has_command = !then.is_empty();
        self.with_target(move |_| candidate.commit(has_command)).await.map(|()| true)
    }

    /// Removes the new files that killed processes have left. Only the first call has an effect.
    async fn remove_leftovers(&self) {
        let once = self.leftovers_removed.clone();
        let remove = move |to: &Path| {
            once.call_once(|| target::remove_leftovers(to));
            Ok(())
        };
        let _ = self.with_target(remove).await;
    }

    /// Works on the file on a blocking thread, so that a slow disk does not stop the node.
    async fn with_target<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> Result<T, FileError> + Send + 'static,
    ) -> Result<T, TemplateError> {
        let to = PathBuf::from(&self.settings.to);
        let done = spawn_blocking(move || work(&to).map_err(|error| error.to_string())).await;
        done.unwrap_or_else(|panic| Err(panic.to_string())).map_err(TemplateError::Write)
    }
}
