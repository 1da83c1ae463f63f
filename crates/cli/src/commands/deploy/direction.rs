//! Which version a command line means, and whether it goes forward, goes back or catches up.

use serfdom_discovery::deploy::{Intent, Kind, NoRollback, deploy_command, rollback_command};

use super::state::State;
use crate::command::Result;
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
        // For an unknown version, -force only confirms the target. No instance has to install that again.
        Some(version) if flags.is_on("rollback") => {
            return Ok(versions.go_back(version, is_forced && versions.is_known_target(version), now));
        }
        Some(version) => return Ok(versions.deploy(version, is_forced, now)),
        None => match versions.roll_back(&state.listing.live(), is_forced, now) {
            Ok(intent) => return Ok(intent),
            Err(error) => error,
        },
    };

    Err(match error {
        NoRollback::NoEarlierVersion => format!(
            "Error: the service has no earlier version; name one, as in `{}`",
            deploy_command(service, " -rollback -force", "VERSION")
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

/// Says which way a run goes.
pub(super) fn announce(state: &State, intent: &Intent, out: &mut Output) {
    let (versions, version) = (state.versions(), intent.release.version.as_str());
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

    // The service's own version would otherwise end a trial without a word, as in the repair of one machine.
    if let Some(unfinished) = versions.unfinished().filter(|it| it.release.version != version)
        && intent.kind == Kind::Forward
        && versions.version() == Some(version)
    {
        warn(&format!("this replaces the unfinished {}", unfinished.name()));
    }
}
