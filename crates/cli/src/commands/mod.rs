//! The commands, one per file.

mod agent;
mod completion;
pub(crate) mod connect;
mod doctor;
mod drain;
mod event;
mod force_leave;
mod info;
mod inventory;
mod join;
mod keygen;
mod keys;
mod leave;
mod manual;
mod members;
mod monitor;
mod payload;
mod query;
mod reachability;
mod render;
mod rtt;
mod simulate;
mod tags;
mod token;
pub(crate) mod version;
mod watch;

use std::collections::BTreeMap;

use serfdom_agent::text::nearest;
use serfdom_client::{Pairs, Text};

use self::connect::failed;
use crate::flags::{Flag, Flags};
use crate::output::{Format, Output, error_line, note};

/// All commands, sorted by name.
pub(crate) const COMMANDS: &[&Command] = &[
    &agent::COMMAND,
    &completion::COMMAND,
    &doctor::COMMAND,
    &drain::COMMAND,
    &event::COMMAND,
    &force_leave::COMMAND,
    &info::COMMAND,
    &inventory::COMMAND,
    &join::COMMAND,
    &keygen::COMMAND,
    &keys::COMMAND,
    &leave::COMMAND,
    &manual::COMMAND,
    &members::COMMAND,
    &monitor::COMMAND,
    &query::COMMAND,
    &reachability::COMMAND,
    &render::COMMAND,
    &rtt::COMMAND,
    &simulate::COMMAND,
    &tags::COMMAND,
    &version::COMMAND,
];

/// A command, with its flags and help texts.
pub(crate) struct Command {
    pub(crate) name: &'static str,
    /// Summary in a few words.
    pub(crate) synopsis: &'static str,
    /// Text after the command's name in the usage line.
    pub(crate) usage: &'static str,
    /// Description, one string per paragraph.
    pub(crate) about: &'static [&'static str],
    /// Flags of this command only.
    pub(crate) flags: &'static [Flag],
    /// Whether the command connects to an agent, and so has the flags for the connection.
    pub(crate) connects: bool,
    /// Whether invalid arguments are ignored instead of rejected.
    pub(crate) ignores_arguments: bool,
    /// Whether flags may follow arguments. The commands of HashiCorp's Serf do not allow that.
    pub(crate) has_trailing_flags: bool,
    /// Text before error messages.
    pub(crate) prefix: &'static str,
    /// Text after a usage error, if it is not the command's help.
    pub(crate) usage_error: Option<&'static str>,
    /// Example of what `-format=json` prints. Empty if the command has no JSON output.
    pub(crate) document: &'static str,
    /// Notes on the output, one string per paragraph.
    pub(crate) output: &'static [&'static str],
    /// When the exit code is 1.
    pub(crate) failure: &'static str,
    /// Example command lines, each with its description.
    pub(crate) examples: &'static [(&'static str, &'static str)],
    pub(crate) run: fn(&Flags, &mut Output) -> Result<(), Failure>,
}

/// Shared by most commands.
const FORMAT: Flag = Flag::text("format", "FORMAT").or("text").help("Print the result as text or json.");

fn format(flags: &Flags) -> Result<Format, Failure> {
    Format::named(&flags.text("format"))
}

/// Parses tags, or filters for tags, in the form `KEY=VALUE`.
fn parse_tags(texts: Vec<String>) -> Result<BTreeMap<String, String>, Failure> {
    serfdom_agent::config::tags::parse_all(texts).map_err(|error| {
        note("a tag has the form KEY=VALUE.");
        failed("Error")(error)
    })
}

fn pairs(tags: BTreeMap<String, String>) -> Pairs<Text> {
    tags.into_iter().map(|(key, value)| (Text::from(key), Text::from(value))).collect()
}

/// Empty names are valid, but usually come from an unset variable in a script.
fn note_if_empty(what: &str, name: &Text) {
    if name.is_empty() {
        note(&format!("the name of the {what} is empty."));
    }
}

/// The connection of a command that runs until interrupted was lost. With JSON, the message goes to standard error:
/// standard output contains only documents.
fn disconnected(format: Format, message: &str) -> Failure {
    match format {
        Format::Text => message.into(),
        Format::Json => Failure::from(message.trim_start()).on_stderr(),
    }
}

/// Finds a command by its name. The error suggests a similar name.
pub(crate) fn named(name: &str) -> Result<&'static Command, String> {
    COMMANDS.iter().copied().find(|command| command.name == name).ok_or_else(|| {
        let hint = match nearest(name, COMMANDS.iter().map(|command| command.name).chain(["help"])) {
            Some(meant) => format!(" Did you mean '{meant}'?"),
            None => String::new(),
        };
        format!("There is no command '{name}'.{hint}")
    })
}

/// The example document of a command.
#[cfg(test)]
fn example(command: &Command) -> serde_json::Value {
    serde_json::from_str(command.document).expect("a JSON document")
}

/// Why a command ended early.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The message is printed.
    Message(String),
    /// Invalid arguments. The message and the command's help are printed.
    Usage(String),
    /// No action was requested. The command's help is printed.
    Help,
    /// Only the exit code remains; nothing more is printed.
    Exit(u8),
}

impl Failure {
    /// Prints the message to standard error, for commands whose standard output is read by a program.
    fn on_stderr(self) -> Self {
        let Self::Message(message) = self else { return self };
        error_line(&message);
        Self::Exit(1)
    }
}

impl<T: Into<String>> From<T> for Failure {
    fn from(message: T) -> Self {
        Self::Message(message.into())
    }
}

impl Command {
    /// Defaults for the fields of a command.
    const PLAIN: Self = Self {
        name: "",
        synopsis: "",
        usage: "[options]",
        about: &[],
        flags: &[],
        connects: true,
        ignores_arguments: false,
        has_trailing_flags: false,
        prefix: "",
        usage_error: None,
        document: "",
        output: &[],
        failure: "The agent was not reached, or rejected the request.",
        examples: &[],
        run: |_, _| Err(Failure::Help),
    };

    /// All flags, with those for the connection to an agent.
    pub(crate) fn flags(&self) -> impl Iterator<Item = Flag> {
        self.flags.iter().chain(connect::FLAGS.iter().filter(|_| self.connects)).copied()
    }
}
