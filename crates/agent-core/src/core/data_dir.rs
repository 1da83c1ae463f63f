//! Examines the data directory, for `serf agent -check-config` and `serf doctor`. This module changes no file.

use std::io::ErrorKind;
use std::path::Path;

use serfdom::internal::rotation::participant::Participant;
use serfdom::trust::TrustError;
use serfdom::{DataDirError, Serf};
use serfdom_config::{Kind, Loaded};

use super::local::error::ReadError;
pub use super::local::service_files::registered_services;
use super::local::service_files::{check_services, rollback_notes};
use super::trust::INVITE_ANEW;

const KEY: &str = "data_dir";

/// The remedy for a stored file that is denied to the agent, usually after a run as root. The file is intact, so any
/// advice to replace it would lose its content.
pub const CHANGE_OWNER: &str =
    "give the agent's user this file and the others in its directory, with chown -R";

/// The remedy for a damaged file of an exclusion.
pub fn repeat_exclusion(path: &Path) -> String {
    format!("move {} away, and repeat `serf keys -rotate -exclude`", path.display())
}

/// Reads the data directory of a configuration, and the exclusion beside its keyring. Damage adds a warning, and what
/// stops the start an error.
pub fn check_data_dir(loaded: &mut Loaded) {
    if let Err(error) = Participant::check_file(&loaded.config.node) {
        let remedy = if error.is_denied() { CHANGE_OWNER } else { &repeat_exclusion(&error.path) };
        let text = format_args!("Failed to restore the exclusion of members: {}", error.reason);
        loaded.report(Kind::Start, "keyring_file", text, remedy);
    }

    let Some(directory) = loaded.config.node.data_dir.clone() else { return };
    if !directory.is_dir() {
        return;
    }

    let problem = match serfdom::read_data_dir(&directory) {
        Ok((_, damage)) => damage,
        Err(error) => Some(error),
    };
    match problem {
        None | Some(DataDirError::Incomplete { .. } | DataDirError::Cut { .. }) => {}
        Some(DataDirError::Io { error, .. }) if error.kind() == ErrorKind::NotFound => {}
        Some(error @ DataDirError::NewerFormat { .. }) => loaded.report(Kind::Start, KEY, error, ""),
        Some(DataDirError::Damaged { path, offset, reason, .. }) => {
            let text = format!("{} is damaged at byte {offset}: {reason}", path.display());
            let effect = "the agent will keep the file aside, start, and wait for a peer or `serf kv accept`";
            loaded.report(Kind::Warning, KEY, text, effect);
        }
        Some(error) => {
            let effect =
                "the agent will start and fetch the key-value store from its peers, but may reject writes";
            loaded.report(Kind::Warning, KEY, serfdom::text::with_causes(&error), effect);
        }
    }

    if let Err(error) = serfdom::check_stored_trust(&loaded.config.node) {
        let is_revoked = matches!(error, TrustError::Revoked(_));
        loaded.report(Kind::Start, KEY, error, if is_revoked { INVITE_ANEW } else { "" });
    }

    match check_services(&directory) {
        Ok(()) => {}
        Err(error @ (ReadError::File(_) | ReadError::Format { .. })) => {
            let remedy = if error.is_denied() { CHANGE_OWNER } else { "" };
            loaded.report(Kind::Start, KEY, error, remedy);
        }
        Err(error) => {
            let effect =
                "the agent will keep the file aside, and start without the services that it could not read";
            loaded.report(Kind::Warning, KEY, error, effect);
        }
    }

    for note in rollback_notes(&directory) {
        loaded.report(Kind::Note, KEY, format!("after a rollback, Serfdom 0.1.0 {note}"), "");
    }
}

/// The current faults of the directory, each with its path and a remedy. It blocks while it reads files.
pub(super) fn problems(serf: &Serf, directory: Option<&Path>) -> Vec<String> {
    // These include the files that the agent has kept aside.
    let mut problems = serf.data_dir_problems();

    // The start could not move the file, or the damage is new.
    if let Some(Err(error)) = directory.map(check_services) {
        let remedy =
            if error.is_denied() { CHANGE_OWNER } else { "repair the disk, and register the services again" };
        problems.push(format!("{error}; {remedy}"));
    }
    problems
}
