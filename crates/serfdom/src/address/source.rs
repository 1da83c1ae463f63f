//! The entries of a join list that stand for other addresses. Only the agent evaluates them.

use crate::text::{is_blank, trim};

/// The prefix of a command, as in Nomad.
pub const COMMAND_PREFIX: &str = "exec=";
/// The prefixes of a name with SRV records, as in Grafana's dskit. They differ there only in who looks up the targets.
const SRV_PREFIXES: [&str; 2] = ["dnssrv+", "dnssrvnoa+"];
/// The prefix of an ordinary host name in dskit.
const HOST_PREFIX: &str = "dns+";

/// An entry of a join list that is not an address.
#[derive(Clone, Copy, PartialEq, Eq, derive_more::Debug)]
#[non_exhaustive]
pub enum SourceEntry<'a> {
    /// A command that prints addresses.
    #[debug("Command")] // It may contain secrets.
    Command(&'a str),
    /// A name with SRV records.
    Srv(&'a str),
}

impl<'a> SourceEntry<'a> {
    /// Returns `None` for an address.
    pub fn parse(entry: &'a str) -> Option<Self> {
        if let Some(command) = entry.strip_prefix(COMMAND_PREFIX) {
            return Some(Self::Command(trim(command)));
        }
        SRV_PREFIXES.iter().find_map(|prefix| after_prefix(entry, prefix)).map(Self::Srv)
    }
}

pub(super) fn without_host_prefix(entry: &str) -> &str {
    after_prefix(entry, HOST_PREFIX).unwrap_or(entry)
}

/// In `dns+1/10.0.0.7`, the prefix is part of the node's name.
fn after_prefix<'a>(entry: &'a str, prefix: &str) -> Option<&'a str> {
    if entry.contains('/') { None } else { entry.strip_prefix(prefix) }
}

/// Splits a list before its first command. The command takes the rest, because it may contain any separator.
pub(crate) fn split_at_command(list: &str) -> (&str, Option<&str>) {
    let is_separator = |character| is_blank(character) || character == ',' || character == ';';

    for (at, _) in list.match_indices(COMMAND_PREFIX) {
        let (mut before, mut command) = list.split_at(at);
        if let Some(quote) = before.chars().last().filter(|last| matches!(last, '"' | '\'')) {
            before = &before[..at - 1];
            command = command.strip_suffix(quote).unwrap_or(command);
        }

        if before.is_empty() || before.ends_with(is_separator) {
            return (before.trim_end_matches(is_separator), Some(command));
        }
    }
    (list, None)
}
