//! Templates: files that follow the members of the cluster. The agent and `serf render` share this code; each of
//! them implements [`Cluster`].

mod config;
mod engine;
mod follow;
pub(crate) mod runner;
mod target;
#[cfg(test)]
mod tests;
mod worker;

use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use self::config::TemplateSettings;
use self::engine::Source;
pub use self::follow::{follow, update};
use self::target::{Candidate, PendingMarker};
pub use self::worker::enable_workers;
use crate::catalog::{AWAITS_JOIN, Catalog, RoundTrips, Selector};
use crate::files::FileError;
use crate::shell;

/// The source of the data for templates.
pub trait Cluster {
    /// The current members.
    fn catalog(&self) -> Arc<Catalog>;

    /// The current round-trip times, or why they cannot be read. It is only called for templates that use them.
    fn round_trips(&self) -> impl Future<Output = Result<RoundTrips, String>> + Send;
}

/// A template with its settings. [`TemplateSettings::load`] creates it.
#[derive(Clone, Debug)]
pub struct Template {
    pub(crate) settings: TemplateSettings,
    source: Result<Source, TemplateError>,
    needs: Vec<(Selector, usize)>,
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
}

/// The result of an update: whether it has replaced the file or run the `then` command.
pub type Outcome = Result<bool, TemplateError>;

impl Template {
    /// The error if the template could not be read, or has invalid syntax.
    #[must_use]
    pub fn source_error(&self) -> Option<&TemplateError> {
        self.source.as_ref().err()
    }

    /// Renders the template without writing a file.
    ///
    /// # Errors
    /// Too few members are available, or the template has an error or exceeds its limits.
    pub async fn render(&self, cluster: &impl Cluster) -> Result<String, TemplateError> {
        self.render_catalog(cluster.catalog(), cluster).await
    }

    async fn render_catalog(
        &self,
        catalog: Arc<Catalog>,
        cluster: &impl Cluster,
    ) -> Result<String, TemplateError> {
        let source = self.source.clone()?;
        let round_trips =
            if source.uses_round_trips { cluster.round_trips().await } else { Ok(RoundTrips::new()) };
        let round_trips = round_trips
            .map_err(|error| TemplateError::Render(format!("cannot read round-trip times: {error}")))?;
        for (selector, needed) in &self.needs {
            let found = catalog.available(selector).count();
            if found < *needed {
                return Err(TemplateError::Needs(selector.clone(), found, *needed));
            }
        }
        let rendered = tokio::task::spawn_blocking(move || source.render(catalog, round_trips)).await;
        rendered.unwrap_or_else(|panic| Err(panic.to_string())).map_err(TemplateError::Render)
    }

    /// Describes the outcome of an update in one line.
    #[must_use]
    pub fn describe(&self, outcome: &Outcome) -> String {
        let to = &self.settings.to;
        match outcome {
            Ok(true) => format!("updated {to}"),
            Ok(false) => format!("{to} is up to date"),
            Err(error @ TemplateError::Then(_)) => format!("updated {to}, but {error}"),
            Err(error) => format!("did not update {to}: {error}"),
        }
    }

    /// Renders the template, checks the result and replaces the file. Does not run the `then` command.
    async fn write(&self, cluster: &impl Cluster) -> Outcome {
        let catalog = cluster.catalog();
        // A missing file is created before the join, because its program may need it to start.
        if catalog.awaits_join && self.with_target(|to| Ok(to.exists())).await? {
            return Err(TemplateError::AwaitsJoin);
        }
        let text = self.render_catalog(catalog, cluster).await?;
        let Some(candidate) = self.with_target(move |to| Candidate::write(to, text.as_bytes())).await? else {
            return Ok(false);
        };
        let TemplateSettings { check, timeout, .. } = &self.settings;
        if !check.is_empty() {
            shell::run(check, Some(&candidate.path), timeout.to_std()).await.map_err(TemplateError::Check)?;
        }
        let has_command = !self.settings.then.is_empty();
        self.with_target(move |to| {
            let marker = Some(PendingMarker::of(to)).filter(|marker| has_command && !marker.exists());
            marker.iter().try_for_each(PendingMarker::create)?;
            candidate.commit().inspect_err(|_| drop(marker.iter().try_for_each(PendingMarker::remove)))?;
            Ok(true)
        })
        .await
    }

    /// Works on the file on a blocking thread, so that a slow disk does not stop the node.
    async fn with_target<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> Result<T, FileError> + Send + 'static,
    ) -> Result<T, TemplateError> {
        let to = PathBuf::from(&self.settings.to);
        let done = tokio::task::spawn_blocking(move || work(&to).map_err(|error| error.to_string())).await;
        done.unwrap_or_else(|panic| Err(panic.to_string())).map_err(TemplateError::Write)
    }
}
