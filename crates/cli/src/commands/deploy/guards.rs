//! What a deploy refuses before it changes any server. Each refusal says how to go on.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::stream;
use futures_util::stream::StreamExt;
use serfdom_client::remote::queries::{self, Availability};
use serfdom_client::{Client, TIMEOUT};
use serfdom_discovery::deploy::proof::REDIRECT_REMEDY;
use serfdom_discovery::deploy::{Kind, rollback_command, skip_flags};
use tokio::time::timeout;

use super::Job;
use super::advice::error;
use super::state::State;
use crate::command::Result;
use crate::output::{first_of, warn};
use crate::rolling::{BATCH_MAX, NAMES_SHOWN};

/// A member that takes longer doesn't hold up the start. It is tested again after its installation.
const TEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A rollback stores its version at once, so a slip is expensive. `is_named` is whether the command line has the version.
pub(super) fn require_intended_rollback(
    job: &Job<'_>,
    state: &State,
    is_named: bool,
    is_forced: bool,
) -> Result {
    let (versions, service, version) = (state.versions(), &job.service, job.version());
    let Some(current) = versions.version().filter(|_| job.intent.kind == Kind::Rollback) else {
        return Ok(());
    };

    if !is_named && versions.undoes_rollback(&job.intent) {
        let cause = format!(
            "the rollback to {current} has already finished, and this one would replace it with {version}, so nothing was changed"
        );
        let remedy = format!(
            "If you do want {version} again, run `{}`.\nIn a script, name the version: `{}` is safe to repeat.",
            job.command(state, ""),
            rollback_command(service, current)
        );
        return Err(error(&cause, &remedy));
    }

    if !is_forced && !versions.is_known_target(version) {
        let cause = format!(
            "{version} is not the previous version of '{service}', and no instance runs it, so nothing was changed"
        );
        let remedy = format!("If {version} is right, run `{}`.", job.command(state, " -force"));
        return Err(error(&cause, &remedy));
    }
    Ok(())
}

/// Fails unless a new version can reach each selected server, and can show there that it works.
pub(super) async fn require_proof(agent: &Client, job: &Job<'_>, state: &State) -> Result {
    if job.intent.kind != Kind::Forward {
        return Ok(());
    }
    require_commands(job, state)?;

    let (service, version) = (&job.service, job.version());
    let tested = test_all(agent, state.taking_part(&job.intent)).await;
    let mut redirected = Vec::new();
    let mut unwatched = Vec::new();
    for (member, availability) in &tested {
        let proofs: Vec<_> = availability.proofs_of(service).collect();
        if let Some(redirect) = proofs.iter().find_map(|proof| proof.redirect.as_ref()) {
            redirected.push(format!("{member} ({redirect})"));
        }
        if state.lacks_check(member) && !proofs.iter().any(|proof| proof.has_port) {
            unwatched.push(member.clone());
        }
    }

    if !redirected.is_empty() {
        let members = first_of(&redirected, NAMES_SHOWN);
        let cause =
            format!("a broken {version} would pass for healthy on {members}, so no server was changed");
        return Err(error(&cause, &format!("To go on, {REDIRECT_REMEDY}, and reload the agents there.")));
    }
    if !unwatched.is_empty() {
        let members = first_of(&unwatched, NAMES_SHOWN);
        warn(&format!(
            "'{service}' has no health check and no TCP port to watch on {members}, so nothing will notice a bad release there"
        ));
    }
    Ok(())
}

fn require_commands(job: &Job<'_>, state: &State) -> Result {
    let mut members = state.serving_without_command();
    members.retain(|member| !job.intent.skips(member));
    let (service, version) = (&job.service, job.version());

    // One program may serve two ports, so a single command can be right.
    let shared: Vec<_> = members.extract_if(.., |member| state.has_command(member)).collect();
    if !shared.is_empty() {
        let names = first_of(&shared, NAMES_SHOWN);
        warn(&format!(
            "'{service}' also has an instance without a deploy command on {names}, which stays in rotation, and only gets \
             {version} if the command of another instance installs it"
        ));
    }
    if members.is_empty() {
        return Ok(());
    }

    let names = first_of(&members, NAMES_SHOWN);
    let cause = format!(
        "'{service}' has no deploy command on {names}, which would keep serving without {version}, so no server was changed"
    );
    let remedy = format!(
        "Add `deploy` to the service there, or deploy to the others with `{}`.",
        job.command(state, &skip_flags(&members))
    );
    Err(error(&cause, &remedy))
}

/// The results of the members that answer in time.
async fn test_all(agent: &Client, members: Vec<String>) -> BTreeMap<String, Availability> {
    let test = |member: String| async move {
        let result = timeout(TEST_TIMEOUT + TIMEOUT, queries::test(agent, &member, TEST_TIMEOUT)).await;
        (member, result)
    };
    let mut results = stream::iter(members).map(test).buffer_unordered(BATCH_MAX);

    let mut tested = BTreeMap::new();
    while let Some((member, result)) = results.next().await {
        if let Ok(Ok(Ok(availability))) = result {
            tested.insert(member, availability);
        }
    }
    tested
}
