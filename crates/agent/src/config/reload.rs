//! Compares the configuration of a running agent with a new one, and plans the changes.

use log::Level;
use serfdom::Tags;

use super::diagnostic::{Diagnostic, Kind};
use super::settings::RELOADED;
use super::{Config, Loaded};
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
    let restart_for = started.need_restart(&loaded.config);
    let mut log_level = Ok(loaded.config.log_level);
    let mut next_start_errors = Vec::new();
    for error in loaded.errors() {
        let key = error.key.split('[').next().unwrap_or_default();
        let is_changed = restart_for.iter().any(|changed| changed.starts_with(key));
        if error.kind >= Kind::Value && !is_changed && !RELOADED.contains(&key) {
            next_start_errors.push(error.clone());
            continue;
        }
        match (error.kind, error.key.as_str()) {
            (Kind::Value, "log_level") => log_level = Err(error.clone()),
            (Kind::Start, "tags") => {}
            _ => return Err(error.clone()),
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
