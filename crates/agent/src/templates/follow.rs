//! Keeps a group of files up to date: collects changes, runs the `then` command, and repeats what has failed.

use std::time::Duration;

use futures_util::future::OptionFuture;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::target::PendingMarker;
use super::{Cluster, Outcome, Template, TemplateError};
use crate::shell;

/// Pause before a failed update is repeated. It doubles up to [`REFRESH_INTERVAL`].
const RETRY_MIN: Duration = Duration::from_secs(1);
/// Time between two updates of a template that uses round-trip times. They change without an event.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

/// Updates the files of templates that have the same `then` command. Runs the command once if any of them has
/// changed, or if it has failed before. Returns the outcome for each template.
pub async fn update(group: &[Template], cluster: &impl Cluster) -> Vec<Outcome> {
    let mut outcomes = Vec::new();
    for template in group {
        outcomes.push(template.write(cluster).await);
    }
    let mut command_result = None;
    for (template, outcome) in group.iter().zip(&mut outcomes) {
        if template.settings.then.is_empty()
            || template.with_target(|to| Ok(PendingMarker::of(to).exists())).await != Ok(true)
        {
            continue;
        }
        if command_result.is_none() {
            let file = Some(template.settings.to.as_ref()).filter(|_| group.len() == 1);
            let limit = group.iter().map(|it| it.settings.timeout.to_std()).max().unwrap_or_default();
            command_result = Some(shell::run(&template.settings.then, file, limit).await);
        }
        let finished = match &command_result {
            Some(Err(error)) => Err(TemplateError::Then(error.clone())),
            _ => template.with_target(|to| PendingMarker::of(to).remove()).await,
        };
        if outcome.is_ok() {
            *outcome = finished.map(|()| true);
        }
    }
    outcomes
}

/// Calls [`update`] at the start and after changes, until the sender of `changes` is dropped. An update that has
/// begun is completed.
///
/// `report` receives each outcome, and whether it is worth a log line. A repeated outcome is not.
pub async fn follow(
    group: &[Template],
    cluster: &impl Cluster,
    mut changes: watch::Receiver<()>,
    mut report: impl FnMut(&Template, &Outcome, bool),
) {
    let settings = || group.iter().map(|template| &template.settings);
    let wait = settings().map(|it| it.wait.to_std()).min().unwrap_or_default();
    let wait_max = settings().map(|it| it.wait_max.to_std()).min().unwrap_or_default().max(wait);
    let uses_round_trips = group.iter().any(|it| it.source.as_ref().is_ok_and(|it| it.uses_round_trips));
    let (mut previous, mut retry) = (Vec::new(), None);
    loop {
        let quiet = async { while let Ok(Ok(())) = timeout(wait, changes.changed()).await {} };
        let _ = timeout(wait_max, quiet).await;
        if changes.has_changed().is_err() {
            return;
        }
        let outcomes = update(group, cluster).await;
        for (n, (template, outcome)) in group.iter().zip(&outcomes).enumerate() {
            report(template, outcome, previous.get(n).is_none_or(|previous| is_news(previous, outcome)));
        }
        let pause = retry.map_or(RETRY_MIN, |pause| REFRESH_INTERVAL.min(pause * 2));
        retry = outcomes.iter().any(Result::is_err).then_some(pause);
        previous = outcomes;
        let pause = retry.or_else(|| uses_round_trips.then_some(REFRESH_INTERVAL));
        tokio::select! {
            _ = changes.changed() => {}
            Some(()) = OptionFuture::from(pause.map(sleep)) => {}
        }
    }
}

fn is_news(previous: &Outcome, outcome: &Outcome) -> bool {
    match (previous, outcome) {
        (Ok(_), Ok(has_changed)) => *has_changed,
        // The output of a command often has a time or a process ID, which differs in each run.
        (Err(old), Err(new @ (TemplateError::Check(_) | TemplateError::Then(_)))) => {
            let [old, new] = [old, new].map(|error| error.to_string().replace(char::is_numeric, ""));
            old != new
        }
        _ => previous != outcome,
    }
}
