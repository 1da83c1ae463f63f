//! Compares the configuration of a running agent with a new one, and plans the changes.

use std::collections::BTreeSet;

use log::Level;
use serfdom::Tags;

use super::diagnostic::{Diagnostic, Fault};
use super::{Config, Loaded, keys};
use crate::checks::Check;
use crate::model::handlers::EventHandlers;
use crate::templates::Template;

/// What a running agent does with a new configuration.
#[derive(Debug)]
pub(crate) struct Plan {
    /// The new level. An invalid one leaves the level as it is.
    pub(crate) log_level: Result<Level, Diagnostic>,
    pub(crate) event_handlers: EventHandlers,
    pub(crate) retry_join: Vec<String>,
    /// `None` if a file stores the tags. They may be too long.
    pub(crate) tags: Option<Tags>,
    pub(crate) checks: Vec<Check>,
    pub(crate) templates: Vec<Template>,
    pub(crate) signals: SignalSettings,
    /// The keys that differ from the start, but that a running agent does not change.
    pub(crate) restart_for: Vec<String>,
    /// Errors about settings that the agent keeps as they are, such as a keyring file that was deleted.
    pub(crate) next_start_errors: Vec<Diagnostic>,
}

/// Which signals make the agent leave its cluster before it exits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SignalSettings {
    pub(crate) leave_on_interrupt: bool,
    pub(crate) leave_on_terminate: bool,
}

impl SignalSettings {
    pub(crate) fn of(config: &Config) -> Self {
        Self {
            leave_on_interrupt: !config.settings.skip_leave_on_interrupt,
            leave_on_terminate: config.settings.leave_on_terminate,
        }
    }
}

/// Plans a reload. `started` is the configuration of the start. After an error, nothing may change.
pub(crate) fn plan(started: &Config, loaded: Loaded) -> Result<Plan, Diagnostic> {
    let restart_for = changes_that_need_a_restart(started, &loaded.config);

    let mut log_level = Ok(loaded.config.log_level);
    let mut next_start_errors = Vec::new();
    for error in loaded.errors() {
        match error.fault {
            Some(Fault::LogLevel) => log_level = Err(error.clone()),
            // The agent rejects the tags together with the checks when it applies the plan.
            Some(Fault::TagSize) => {}
            None if concerns_only_the_next_start(error, &restart_for) => {
                next_start_errors.push(error.clone())
            }
            None => return Err(error.clone()),
        }
    }

    let config = loaded.config;
    let signals = SignalSettings::of(&config);
    let has_tags_file = !started.settings.tags_file.is_empty() || !config.settings.tags_file.is_empty();
    Ok(Plan {
        log_level,
        event_handlers: config.event_handlers,
        retry_join: config.settings.retry_join,
        tags: if has_tags_file { None } else { Some(config.node.serf.tags) },
        checks: config.checks,
        templates: config.templates,
        signals,
        restart_for,
        next_start_errors,
    })
}

/// The keys that differ in a later configuration, but that a running agent does not change, sorted.
fn changes_that_need_a_restart(started: &Config, later: &Config) -> Vec<String> {
    let old = started.values.with_defaults();
    let new = later.values.with_defaults();

    let mut changed = BTreeSet::new();
    for key in keys::all() {
        if !keys::reloads(key) && old.get(key) != new.get(key) {
            changed.insert(key.to_owned());
        }
    }
    changed.into_iter().collect()
}

/// Whether an error is about a setting that is unchanged, and that the running agent does not evaluate again.
fn concerns_only_the_next_start(error: &Diagnostic, changed: &[String]) -> bool {
    if error.is_file_error() {
        return false;
    }

    let Some(key) = keys::all().find(|key| *key == error.setting()) else { return false };
    !keys::reloads(key) && !changed.iter().any(|other| other == key)
}
