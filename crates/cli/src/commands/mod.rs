//! The commands, one per file. They import what they have in common from this module.

mod admin;
mod agent;
mod catalog;
mod checks;
mod completion;
mod connect;
mod containers;
mod demo;
mod deploy;
mod doctor;
mod drain;
mod event;
mod force_leave;
mod history;
mod info;
mod input;
mod inventory;
mod invite;
mod join;
mod keygen;
mod keys;
mod kv;
mod leave;
mod maintenance;
mod manual;
mod members;
mod monitor;
mod older;
mod once;
mod preview;
pub(crate) mod query;
mod reachability;
mod reload;
mod render;
mod restart;
mod revoke;
mod rolling;
mod rtt;
mod selector;
mod services;
mod simulate;
mod slips;
mod status;
mod tags;
mod token;
mod trust;
pub(crate) mod version;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use serfdom::text::quote;
use serfdom_agent::command_line::{nearest, shell_argument, shell_word};
use serfdom_agent::config::duration::GoDuration;
use serfdom_client::message::{EventRecord, Member, MembersFilteredRequest, QueryRequest};
use serfdom_client::{Client, Error, QueryReply, TIMEOUT, Text, os_error};
use tokio::time::{sleep, timeout};

use self::connect::{block_on, connect, connect_to_read, interruptible, node_name, reconnect};
use self::input::{PAYLOAD_FILE, name_and_payload, parse_tags, read_secret};
use self::older::absent_members;
use self::preview::{DRY_RUN, Preview};
use self::selector::{MemberSelector, NODE, SERVICE, WHERE, names_of, other_member_in_arguments};
use crate::command::{Command, Failure, Result, Subcommand};
use crate::flags::{Flag, Flags};
use crate::output::{Output, error_line, escape_control, note, trimmed};
use crate::suggestion::Suggestion;
use crate::table::{Cell, Style, table};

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
    &simulate::COMMAND,
    &status::COMMAND,
    &tags::COMMAND,
    &token::COMMAND,
    &trust::COMMAND,
    &version::COMMAND,
];

/// Selects [`Output::is_json`].
const FORMAT: Flag = Flag::text("format", "FORMAT").or("text").help("Print the result as text or json.");

/// Finds a command by its name. The error suggests a similar name.
pub(crate) fn named(name: &str) -> Result<&'static Command> {
    COMMANDS.iter().copied().find(|command| command.name == name).ok_or_else(|| {
        let meant = nearest(name, COMMANDS.iter().map(|command| command.name).chain(["help"]));
        let hint = meant.map(|meant| format!(" Did you mean '{meant}'?")).unwrap_or_default();
        format!("There is no command '{name}'.{hint}").into()
    })
}

/// Prefixes an error with the failed operation.
fn failed<E: std::fmt::Display>(what: &str) -> impl FnOnce(E) -> Failure {
    move |error| format!("{what}: {error}").into()
}

/// Limits the wait for a command's requests to its agent.
async fn in_time<T>(request: impl Future<Output = T>) -> Result<T> {
    let result = timeout(TIMEOUT, request).await;
    result.map_err(|_| {
        format!("Error: the agent has not responded within {TIMEOUT:?}; run `serf doctor`").into()
    })
}

/// The connection of a command that runs until interrupted was lost. With JSON, the message goes to standard error:
/// standard output contains only documents.
fn disconnected(message: &str, out: &Output) -> Failure {
    if out.is_json { Failure::from(message.trim_start()).on_stderr() } else { message.into() }
}

/// The result of a command whose output already shows whether it has succeeded.
fn exit_code(is_success: bool) -> Result {
    if is_success { Ok(()) } else { Err(Failure::Exit(1)) }
}

/// A number with its noun, such as `1 peer` or `2 peers`.
fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Joins the first `limit` names with commas, and counts the others.
fn first_of(names: &[String], limit: usize) -> String {
    match names.split_at(names.len().min(limit)) {
        (named, []) => named.join(", "),
        (named, others) => format!("{} and {} more", named.join(", "), others.len()),
    }
}

#[cfg(test)]
mod testing {
    use super::*;

    /// The example document of a command.
    pub(super) fn example(command: &Command) -> Value {
        serde_json::from_str(command.document).expect("a JSON document")
    }

    pub(super) fn flags(command: &'static Command, line: &str) -> Flags {
        let words: Vec<_> = line.split_whitespace().map(Text::from).collect();
        command.parse(&words).expect("well-formed flags")
    }
}
