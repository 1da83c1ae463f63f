//! What a command consists of, and how it fails. `commands` has the commands themselves.

use serfdom_client::Text;

use crate::flags::{Flag, FlagError, Flags, Syntax};
use crate::output::{Output, error_line};

pub(crate) const ADDRESS_VARIABLE: &str = "SERF_RPC_ADDR";
pub(crate) const TOKEN_VARIABLE: &str = "SERF_RPC_AUTH";

/// The flags of all commands that connect to an agent.
pub(crate) const CONNECTION_FLAGS: [Flag; 4] = [
    Flag::text("rpc-addr", "ADDRESS")
        .or("127.0.0.1:7373")
        .env(ADDRESS_VARIABLE)
        .help("Connect to the agent at this address: HOST:PORT or unix:PATH. If no agent listens at the default, the \
            command tries the agent that has started it, or else unix:/run/serf/rpc.sock."),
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
    /// Flags of this command only.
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
        flags: &[],
        flag_groups: &[],
        connects: true,
        ignores_arguments: false,
        has_trailing_flags: false,
        handles_data: false,
        prefix: "",
        document: "",
        output: "",
        failure: "The agent was not reached, or rejected the request.",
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

pub(crate) type Result<T = (), E = Failure> = std::result::Result<T, E>;

/// Why a command ended early.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The message is printed.
    Message(String),
    /// Invalid arguments. The message and a pointer to the help are printed.
    Usage(String),
    /// No action was requested. The command's help is printed.
    Help,
    /// Only the exit code remains; nothing more is printed.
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
