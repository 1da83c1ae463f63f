//! The table of all commands. Each has a file or a folder here.

mod agent;
mod checks;
mod completion;
mod containers;
mod demo;
mod deploy;
mod doctor;
mod drain;
mod event;
mod force_leave;
mod history;
mod info;
mod inventory;
mod invite;
mod join;
mod keygen;
mod keys;
mod kv;
mod leave;
mod manual;
mod members;
mod monitor;
mod once;
pub(crate) mod query;
mod reachability;
mod reload;
mod render;
mod restart;
mod revoke;
mod rtt;
mod services;
mod setup;
mod simulate;
mod status;
mod tags;
mod token;
mod trust;
pub(crate) mod version;

use serfdom_support::text::nearest;

use crate::command::{Command, Result};

/// All commands, sorted by name.
pub(crate) const COMMANDS: &[&Command] = &[
    &agent::COMMAND,
    &checks::COMMAND,
    &completion::COMMAND,
    &containers::COMMAND,
    &demo::COMMAND,
    &deploy::COMMAND,
    &doctor::COMMAND,
    &drain::COMMAND,
    &event::COMMAND,
    &force_leave::COMMAND,
    &history::COMMAND,
    &info::COMMAND,
    &inventory::COMMAND,
    &invite::COMMAND,
    &join::COMMAND,
    &keygen::COMMAND,
    &keys::COMMAND,
    &kv::COMMAND,
    &leave::COMMAND,
    &manual::COMMAND,
    &members::COMMAND,
    &monitor::COMMAND,
    &once::COMMAND,
    &query::COMMAND,
    &reachability::COMMAND,
    &reload::COMMAND,
    &render::COMMAND,
    &restart::COMMAND,
    &revoke::COMMAND,
    &rtt::COMMAND,
    &services::COMMAND,
    &setup::COMMAND,
    &simulate::COMMAND,
    &status::COMMAND,
    &tags::COMMAND,
    &token::COMMAND,
    &trust::COMMAND,
    &version::COMMAND,
];

/// Finds a command by its name. The error suggests a similar name.
pub(crate) fn named(name: &str) -> Result<&'static Command> {
    COMMANDS.iter().copied().find(|command| command.name == name).ok_or_else(|| {
        let meant = nearest(name, COMMANDS.iter().map(|command| command.name).chain(["help"]));
        let hint = meant.map(|meant| format!(" Did you mean '{meant}'?")).unwrap_or_default();
        format!("There is no command '{name}'.{hint}").into()
    })
}
