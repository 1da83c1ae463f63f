//! Which version a command line means, and whether it goes forward, goes back or catches up.

use std::io::{self, IsTerminal, Write};

use serfdom_discovery::deploy::{Intent, Kind, NoRollback, deploy_command, rollback_command};

use super::state::State;
use crate::command::{Result, failed};
use crate::flags::Flags;
use crate::output::{Output, error_line, warn};

/// `now` is in microseconds since 1970.
pub(super) fn choose(
    state: &State,
    service: &str,
    version: Option<&str>,
    flags: &Flags,
    now: u64,
) -> Result<Intent> {
    let (versions, is_forced) = (state.versions(), flags.is_on("force"));
    let error = match version {
        Some(version) if flags.is_on("rollback") => return Ok(versions.go_back(version, is_forced, now)),
        Some(version) => return Ok(versions.deploy(version, is_forced, now)),
        None => match versions.roll_back(&state.live(), is_forced, now) {
            Ok(intent) => return Ok(intent),
            Err(error) => error,
        },
    };

    Err(match error {
        NoRollback::NoEarlierVersion => format!(
            "Error: the service has no earlier version; name one, as in `{}`",
            rollback_command(service, "VERSION")
        ),
        NoRollback::UnknownDirection { current, previous } => format!(
            "Error: a deploy of {previous} is unfinished, and an older agent has not recorded whether it is a rollback. \
             Run `{}` to finish it, or `{}` to undo it",
            deploy_command(service, "", &previous),
            rollback_command(service, &current)
        ),
    }
    .into())
}

/// Says which way a run goes. `is_named` is whether the command line has the version.
pub(super) fn announce(
    state: &State,
    service: &str,
    intent: &Intent,
    is_named: bool,
    flags: &Flags,
    out: &mut Output,
) -> Result {
    let (versions, version) = (state.versions(), intent.release.version.as_str());
    let doubt = (intent.kind == Kind::Rollback).then(|| doubt(state, service, version, is_named)).flatten();
    let asks = out.is_terminal && io::stdin().is_terminal() && !flags.is_on("dry-run");
    if let Some(doubt) = doubt.as_ref().filter(|_| asks) {
        confirm(doubt, version)?;
    }

    let direction = match intent.kind {
        Kind::Rollback => format!("Going back to {version}."),
        Kind::CatchUp => format!("Catching up with {version}."),
        _ if versions.version() == Some(version) => format!("Going forward, and installing {version} again."),
        _ => format!("Going forward to {version}."),
    };
    // Scripts read standard output, where only a rollback has this line. With JSON they may read both streams.
    if intent.kind == Kind::Rollback {
        out.line_unless_json(direction);
    } else if !out.is_json {
        error_line(&direction);
    }

    if let Some(doubt) = doubt.filter(|_| !asks) {
        warn(&doubt);
    }
    // The service's own version would otherwise end a trial without a word, as in the repair of one machine.
    if let Some(unfinished) = versions.unfinished().filter(|it| it.release.version != version)
        && intent.kind == Kind::Forward
        && versions.version() == Some(version)
    {
        warn(&format!("this replaces the unfinished {}", unfinished.name()));
    }
    Ok(())
}

/// Why a rollback may not be what was meant. It stores its version at once, so a slip is expensive.
fn doubt(state: &State, service: &str, version: &str, is_named: bool) -> Option<String> {
    let versions = state.versions();
    let current = versions.version().filter(|current| *current != version)?;
    if !is_named {
        let repeat = rollback_command(service, current);
        return versions.is_rolled_back().then(|| {
            format!(
                "the rollback to {current} has already finished, so this one replaces it with {version}; `{repeat}` \
                 would keep {current}"
            )
        });
    }

    let is_known = versions.plan.previous.as_deref() == Some(version)
        || versions.deployments.iter().any(|it| it.runs(version));
    (!is_known)
        .then(|| format!("{version} is not the previous version of '{service}', and no instance runs it"))
}

fn confirm(doubt: &str, version: &str) -> Result {
    warn(doubt);
    let mut answer = String::new();
    write!(io::stderr(), "Make {version} the service's version? [y/N] ")
        .and_then(|()| io::stdin().read_line(&mut answer))
        .map_err(failed("Error reading the answer"))?;

    match answer.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err("Error: nothing was changed".into()),
    }
}
