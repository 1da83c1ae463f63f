//! What a command consists of, and how it fails. `commands` has the commands themselves.

use serfdom_client::Text;

use crate::flags::{Flag, FlagError, Flags, Syntax};
use crate::output::{Output, error_line, listed};

pub(crate) const ADDRESS_VARIABLE: &str = "SERF_RPC_ADDR";
pub(crate) const DEFAULT_ADDRESS: &str = "127.0.0.1:7373";
pub(crate) const TOKEN_VARIABLE: &str = "SERF_RPC_AUTH";

/// The flags of all commands that connect to an agent.
pub(crate) const CONNECTION_FLAGS: [Flag; 4] = [
    Flag::text("rpc-addr", "ADDRESS").or(DEFAULT_ADDRESS).env(ADDRESS_VARIABLE).help(
        "The agent's address, as HOST:PORT or unix:PATH. If nothing listens at the default, serf tries the \
         agent that started it, if any, or unix:/run/serf/rpc.sock.",
    ),
    Flag::switch("errors-stderr").env("SERF_ERRORS_STDERR").help("Print errors to standard error."),
    Flag::text("rpc-auth", "TOKEN").env(TOKEN_VARIABLE).help("Authenticate to the agent with this token."),
    Flag::text("rpc-auth-file", "PATH")
        .env("SERF_RPC_AUTH_FILE")
        .help("Read the token from this file, which keeps it out of the process list."),
];

/// A command, with its flags and help texts.
#[derive(Debug)]
pub(crate) struct Command {
    pub(crate) name: &'static str,
    /// Summary in a few words.
    pub(crate) synopsis: &'static str,
    /// Text after the command's name in the usage line.
    pub(crate) usage: &'static str,
    /// Description, one line per paragraph.
    pub(crate) about: &'static str,
    /// The subcommands, in the order of the help.
    pub(crate) subcommands: &'static [Subcommand],
    /// Flags of this command only, including those of its subcommands.
    pub(crate) flags: &'static [Flag],
    /// The headings of a long list of flags in the help, each with the name of its first flag.
    pub(crate) flag_groups: &'static [(&'static str, &'static str)],
    /// Whether the command connects to an agent, and so has the flags for the connection.
    pub(crate) connects: bool,
    /// Whether invalid arguments are ignored instead of rejected, as in HashiCorp's Serf.
    pub(crate) ignores_arguments: bool,
    /// Whether flags may follow arguments. The commands of HashiCorp's Serf do not allow that.
    pub(crate) has_trailing_flags: bool,
    /// Whether the arguments and the output are arbitrary data. Standard output then never has an error or a help text.
    pub(crate) handles_data: bool,
    /// Text before error messages.
    pub(crate) prefix: &'static str,
    /// Example of what `-format=json` prints. Empty if the command has no JSON output.
    pub(crate) document: &'static str,
    /// Notes on the output, one line per paragraph.
    pub(crate) output: &'static str,
    /// When the exit code is 1.
    pub(crate) failure: &'static str,
    /// Further exit codes, each with its meaning.
    pub(crate) other_codes: &'static [(u8, &'static str)],
    /// Example command lines, each with its description.
    pub(crate) examples: &'static [(&'static str, &'static str)],
    /// An asynchronous command wraps its function in `block_on`.
    pub(crate) run: fn(&Flags, &mut Output) -> Result,
}

impl Command {
    /// Defaults for the fields of a command.
    pub(crate) const PLAIN: Self = Self {
        name: "",
        synopsis: "",
        usage: "[options]",
        about: "",
        subcommands: &[],
        flags: &[],
        flag_groups: &[],
        connects: true,
        ignores_arguments: false,
        has_trailing_flags: false,
        handles_data: false,
        prefix: "",
        document: "",
        output: "",
        failure: "The agent could not be reached, or rejected the request.",
        other_codes: &[],
        examples: &[],
        run: |_, _| Err(Failure::Help),
    };

    /// All flags, with those for the connection to an agent.
    pub(crate) fn flags(&self) -> impl Iterator<Item = Flag> {
        self.flags.iter().chain(CONNECTION_FLAGS.iter().filter(|_| self.connects)).copied()
    }

    pub(crate) fn flag(&self, name: &str) -> Option<Flag> {
        self.flags().find(|flag| flag.name == name)
    }

    /// The usage line, such as `serf join [options] ADDRESS...`.
    pub(crate) fn usage_line(&self) -> String {
        format!("serf {} {}", self.name, self.usage).trim_end().to_owned()
    }

    pub(crate) fn subcommand(&self, name: &str) -> Option<&'static Subcommand> {
        self.subcommands.iter().find(|subcommand| subcommand.name == name)
    }

    /// The subcommand that the words after the command's name select, even if their flags are invalid.
    pub(crate) fn subcommand_in(&self, words: &[Text]) -> Option<&'static Subcommand> {
        self.subcommand(&self.syntax().first_argument(words)?.to_string())
    }

    /// The names of the subcommands that a flag is limited to. Empty if all of them take the flag.
    pub(crate) fn owners(&self, flag: Flag) -> Vec<&'static str> {
        self.subcommands.iter().filter(|it| it.flags.contains(&flag.name)).map(|it| it.name).collect()
    }

    /// Whether a subcommand takes one of this command's flags.
    pub(crate) fn allows(&self, subcommand: &Subcommand, flag: Flag) -> bool {
        subcommand.flags.contains(&flag.name) || self.owners(flag).is_empty()
    }

    /// Rejects the flags of other subcommands, which would silently have no effect. An unknown name is left for
    /// the caller to report.
    pub(crate) fn check_flags(&self, name: &str, flags: &Flags) -> Result {
        let Some(subcommand) = self.subcommand(name) else { return Ok(()) };
        let is_misplaced = |flag: &Flag| flags.given(flag.name).is_some() && !self.allows(subcommand, *flag);
        let Some(flag) = self.flags().find(is_misplaced) else { return Ok(()) };

        let owners = listed(&self.owners(flag));
        Err(Failure::Usage(format!("-{} is only for {owners}, not for {name}.", flag.name)))
    }

    /// All exit codes, each with its meaning.
    pub(crate) fn exit_codes(&self) -> Vec<(u8, &'static str)> {
        [&[(0, "Success."), (1, self.failure)], self.other_codes].concat()
    }

    /// An empty command line.
    pub(crate) fn no_flags(&self) -> Flags {
        Flags::new(self.syntax())
    }

    /// Parses the words that follow the name of the command.
    pub(crate) fn parse(&self, words: &[Text]) -> Result<Flags, FlagError> {
        Flags::parse(self.syntax(), words)
    }

    /// What the words would mean if flags could follow arguments.
    pub(crate) fn parse_in_any_order(&self, words: &[Text]) -> Result<Flags, FlagError> {
        Flags::parse(Syntax { has_trailing_flags: true, ..self.syntax() }, words)
    }

    fn syntax(&self) -> Syntax {
        Syntax {
            flags: self.flags().collect(),
            has_trailing_flags: self.has_trailing_flags,
            handles_data: self.handles_data,
        }
    }

    /// Whether `-format` selects JSON instead of text.
    pub(crate) fn wants_json(&self, flags: &Flags) -> Result<bool> {
        match self.flag("format").map(|_| flags.text("format")).as_deref() {
            None | Some("text") => Ok(false),
            Some("json") => Ok(true),
            // HashiCorp's Serf has two messages.
            Some(other) if self.name == "query" => Err(format!("Invalid format: {other}").into()),
            Some(other) => Err(format!("Encoding error: Invalid output format \"{other}\"").into()),
        }
    }
}

/// A subcommand, such as `put` in `serf kv put`. Its command parses the flags and runs it.
#[derive(Debug)]
pub(crate) struct Subcommand {
    pub(crate) name: &'static str,
    /// Summary in a few words.
    pub(crate) synopsis: &'static str,
    /// The ways to write the arguments, one for each usage line.
    pub(crate) forms: &'static [&'static str],
    /// Description, one line per paragraph.
    pub(crate) about: &'static str,
    /// Names from the command's flags. A flag that no subcommand names applies to all of them.
    pub(crate) flags: &'static [&'static str],
    /// Notes on the output, one line per paragraph.
    pub(crate) output: &'static str,
    /// When the exit code is 1.
    pub(crate) failure: &'static str,
    /// Example command lines, each with its description.
    pub(crate) examples: &'static [(&'static str, &'static str)],
}

impl Subcommand {
    /// Defaults for the fields of a subcommand.
    pub(crate) const PLAIN: Self = Self {
        name: "",
        synopsis: "",
        forms: &[""],
        about: "",
        flags: &[],
        output: "",
        failure: Command::PLAIN.failure,
        examples: &[],
    };

    /// The usage lines, such as `serf kv get [options] KEY`.
    pub(crate) fn usages(&self, command: &Command) -> Vec<String> {
        let line = |form| format!("serf {} {} [options] {form}", command.name, self.name);
        self.forms.iter().map(|form| line(form).trim_end().to_owned()).collect()
    }
}

pub(crate) type Result<T = (), E = Failure> = std::result::Result<T, E>;

/// Why a command ended early.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    /// The message is printed.
    #[error("{0}")]
    Message(String),
    /// Invalid arguments. The message and a pointer to the help are printed.
    #[error("{0}")]
    Usage(String),
    /// No action was requested. The command's help is printed.
    #[error("")]
    Help,
    /// Only the exit code remains; nothing more is printed.
    #[error("")]
    Exit(u8),
}

impl Failure {
    /// Prints the message to standard error, for commands whose standard output is read by a program.
    pub(crate) fn on_stderr(self) -> Self {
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

/// Prefixes an error with the failed operation.
pub(crate) fn failed<E: std::fmt::Display>(what: &str) -> impl FnOnce(E) -> Failure {
    move |error| format!("{what}: {error}").into()
}

/// The connection of a command that runs until interrupted was lost. With JSON, the message goes to standard error:
/// standard output contains only documents.
pub(crate) fn disconnected(message: &str, out: &Output) -> Failure {
    if out.is_json { Failure::from(message.trim_start()).on_stderr() } else { message.into() }
}

/// The result of a command whose output already shows whether it has succeeded.
pub(crate) fn exit_code(is_success: bool) -> Result {
    if is_success { Ok(()) } else { Err(Failure::Exit(1)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_format_is_rejected() {
        const COMMAND: Command = Command { flags: &[Flag::text("format", "FORMAT")], ..Command::PLAIN };
        let flags = COMMAND.parse(&["-format=boo".into()]).expect("valid flags");

        let message = "Encoding error: Invalid output format \"boo\"";
        assert_eq!(COMMAND.wants_json(&flags), Err(message.into()));
    }
}
