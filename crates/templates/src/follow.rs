//! Keeps a group of files up to date: collects changes, runs the `then` command, and repeats what has failed.

use std::path::Path;
use std::time::Duration;

use serfdom::proto::swim::Backoff;
use serfdom_support::shell::{self, CommandError};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::pending::{Marker, clear_pending, pending, set_pending};
use crate::{Cluster, Outcome, Template, TemplateError, TemplateSettings, WAIT_DEFAULT};

/// Pause before a failed update is repeated. It doubles up to [`REFRESH_INTERVAL`].
const RETRY_MIN: Duration = Duration::from_secs(1);
/// Time between two updates of a template that uses round-trip times. They change without an event.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// Time between two notes that a command still runs. The agent keeps each for 2 s.
const NOTE_INTERVAL: Duration = Duration::from_millis(500);

/// Updates the files of templates that have the same `then` command. Runs the command once if any of them has
/// changed, or if it has failed before, other than by a timeout. Returns the outcome for each template.
pub async fn update(group: &[Template], cluster: &impl Cluster) -> Vec<Outcome> {
    let mut outcomes = Vec::new();
    for (template, text) in group.iter().zip(render_together(group, cluster).await) {
        template.remove_leftovers().await;
        outcomes.push(match text {
            Ok(text) => template.write(text).await,
            Err(error) => Err(error),
        });
    }

    run_command(group, &mut outcomes, cluster).await;
    outcomes
}

/// Runs the group's command if a file is waiting for it, and adds the result to the outcomes of the pending files.
async fn run_command(group: &[Template], outcomes: &mut [Outcome], cluster: &impl Cluster) {
    let Some(TemplateSettings { to, then, .. }) = group.first().map(|first| &first.settings) else { return };
    let limit = group.iter().map(|it| it.settings.timeout.to_std()).max().unwrap_or_default();
    let timed_out = Marker::timed_out(then, limit);

    let (mut waiting, mut is_due) = (Vec::new(), false);
    for (template, outcome) in group.iter().zip(outcomes).filter(|_| !then.is_empty()) {
        if let Ok(Some(marker)) = template.with_target(|to| Ok(pending(to))).await {
            // Its work may well have gone on, as with `systemctl restart`. Repeats would then restart that for ever.
            is_due |= marker != timed_out;
            waiting.push((template, outcome));
        }
    }

    let file = (group.len() == 1).then(|| to.as_ref());
    let result = match is_due {
        true => noted(shell::run(then, file, limit), cluster).await,
        false => Err(CommandError::Timeout(limit)),
    };

    for (template, outcome) in waiting {
        let finished = match &result {
            Ok(()) => template.with_target(clear_pending).await,
            Err(CommandError::Timeout(_)) => {
                let marker = timed_out.clone();
                let mark = move |to: &Path| {
                    set_pending(to, &marker);
                    Ok(())
                };
                template.with_target(mark).await.and(Err(TemplateError::ThenTimeout(limit)))
            }
            Err(error) => Err(TemplateError::Then(error.to_string())),
        };
        *outcome = outcome.clone().and(finished).map(|()| true);
    }
}

/// Runs a command, and tells the agent before, during and after it. The agent forgets a note by itself, so it doesn't
/// matter if this process is killed.
async fn noted<T>(command: impl Future<Output = T>, cluster: &impl Cluster) -> T {
    let note = || timeout(NOTE_INTERVAL, cluster.note_command());
    let repeat = async {
        loop {
            sleep(NOTE_INTERVAL).await;
            let _ = note().await;
        }
    };

    let _ = note().await;
    let result = tokio::select! {
        result = command => result,
        never = repeat => never,
    };
    let _ = note().await;
    result
}

/// Renders all templates from one state of the cluster, so that a certificate and its key, for example, belong together.
async fn render_together(group: &[Template], cluster: &impl Cluster) -> Vec<Result<String, TemplateError>> {
    cluster.settled().await;
    let awaits_join: Vec<_> = group.iter().map(|template| template.awaits_join(cluster)).collect();
    let mut snapshot = cluster.snapshot();
    if group.iter().any(Template::may_use_values) {
        snapshot.freeze_values();
    }

    let mut texts = Vec::new();
    for (template, awaits_join) in group.iter().zip(awaits_join) {
        let text = async {
            // A missing file is created before the join, because its program may need it to start.
            if awaits_join && template.has_file().await? {
                return Err(TemplateError::AwaitsJoin);
            }
            template.render_for_file(snapshot.clone(), cluster).await
        };
        texts.push(text.await);
    }
    texts
}

/// Calls [`update`] at the start and after changes, until the sender of `changes` is dropped. An update that has
/// begun is completed. `report` receives each outcome, and whether it is news that is worth a log line.
///
/// A change of reachability ends the wait for further changes, because requests fail meanwhile. The command still runs
/// at most once per `wait`. A `wait` above the default shows that the command is costly, and is only shortened for a
/// file that doesn't exist yet.
pub async fn follow(
    group: &[Template],
    cluster: &impl Cluster,
    mut changes: watch::Receiver<()>,
    mut report: impl FnMut(&Template, &Outcome, bool),
) {
    let wait = group.iter().map(|it| it.settings.wait.to_std()).min().unwrap_or_default();
    let wait_max = group.iter().map(|it| it.settings.wait_max.to_std()).min().unwrap_or_default().max(wait);
    let uses_round_trips = group.iter().any(|it| it.source.as_ref().is_ok_and(|it| it.uses_round_trips));
    let mut previous = Vec::new();
    let mut retries = Backoff::new(RETRY_MIN, REFRESH_INTERVAL);
    let mut reachability = cluster.reachability_changes();
    let mut earliest_update = Instant::now();
    loop {
        let quiet = async {
            while wait > WAIT_DEFAULT || cluster.reachability_changes() == reachability {
                let Ok(Ok(())) = timeout(wait, changes.changed()).await else { return };
            }
            sleep_until(earliest_update).await;
        };
        // Later on, one file that can't be written must not cost the others their wait.
        let files = count_files(group).await;
        let is_urgent = if previous.is_empty() { files < group.len() } else { files == 0 };
        // The short wait usually lets the join finish, so that the first file is complete.
        let _ = timeout(if is_urgent { wait_max.min(WAIT_DEFAULT) } else { wait_max }, quiet).await;
        if changes.has_changed().is_err() {
            return;
        }

        reachability = cluster.reachability_changes();
        let outcomes = update(group, cluster).await;
        if outcomes.iter().any(|outcome| *outcome != Ok(false)) {
            earliest_update = Instant::now() + wait.min(WAIT_DEFAULT);
        }

        for (n, (template, outcome)) in group.iter().zip(&outcomes).enumerate() {
            report(template, outcome, previous.get(n).is_none_or(|previous| is_news(previous, outcome)));
        }

        let pause = if outcomes.iter().any(Result::is_err) {
            Some(retries.next_pause())
        } else {
            retries.reset();
            uses_round_trips.then_some(REFRESH_INTERVAL)
        };
        previous = outcomes;
        let _ = timeout(pause.unwrap_or(Duration::MAX), changes.changed()).await;
    }
}

async fn count_files(group: &[Template]) -> usize {
    let mut count = 0;
    for template in group {
        count += usize::from(template.has_file().await == Ok(true));
    }
    count
}

fn is_news(previous: &Outcome, outcome: &Outcome) -> bool {
    // The output of a command often has a time or a process ID, which differs in each run.
    let text = |error: &TemplateError| error.to_string().replace(char::is_numeric, "");
    match (previous, outcome) {
        (Ok(_), Ok(has_changed)) => *has_changed,
        (Err(old), Err(new @ (TemplateError::Check(_) | TemplateError::Then(_)))) => text(old) != text(new),
        _ => previous != outcome,
    }
}
