//! Finds out what a command line requests: a command, a help text, or the version.

use serfdom_client::Text;
use serfdom_discovery::shell::shell_word;

use crate::command::{Command, Failure};
use crate::commands::{named, version};
use crate::flags::DASH_HINT;
use crate::output::escape_control;
use crate::suggestion::Suggestion;
use crate::{help, hints, overview};

/// Exit code if the command is missing or unknown.
const UNKNOWN: u8 = 127;

/// Which streams are terminals. The others get the texts that scripts expect.
#[derive(Clone, Copy, Default)]
pub(crate) struct Terminals {
    pub(crate) stdout: bool,
    pub(crate) stderr: bool,
}

/// What to do for a command line.
pub(crate) enum Request<'a> {
    /// Print this text to standard output.
    Print(String),
    /// Print this text to standard error, and exit with this code.
    Explain(String, u8),
    Run(&'static Command, &'a [Text]),
}

pub(crate) fn classify(arguments: &[Text], terminals: Terminals) -> Request<'_> {
    // Flags before the command belong to `serf` itself. No command is read after `--`.
    let flags = || arguments.iter().take_while(|word| **word != "--");
    let (own, rest) = arguments.split_at(flags().take_while(|it| it.as_bytes().starts_with(b"-")).count());
    let wants_help = flags().any(is_help);
    let is_version = |word: &Text| matches!(word.as_bytes(), b"-v" | b"-version" | b"--version");
    // After a command, `-v` may be a payload, unless it is the only argument.
    if own.iter().any(is_version) || matches!(rest, [name, only] if *name != "--" && is_version(only)) {
        return Request::Print(version::text());
    }
    let Some((name, rest)) = rest.split_first().filter(|(name, _)| **name != "--") else {
        let text = if terminals.stderr { overview::text() } else { overview::usage() };
        return if wants_help { requested_help(text, terminals) } else { Request::Explain(text, UNKNOWN) };
    };
    let topic = rest.first().filter(|_| *name == "help");
    let word = topic.unwrap_or(name).to_string();
    match named(&word) {
        Ok(command) if topic.is_some() => Request::Print(help::for_words(command, &rest[1..])),
        // `serf kv put KEY -h` must not look like a successful write.
        Ok(command) if wants_help && command.handles_data && help_follows_key(rest) => {
            Request::Explain(format!("{}\n\n{DASH_HINT}", help::for_words(command, rest)), 1)
        }
        Ok(command) if wants_help => requested_help(help::for_words(command, rest), terminals),
        Ok(command) if own.is_empty() => Request::Run(command, rest),
        Ok(command) if terminals.stderr => {
            let words = [own, rest].concat();
            let line = match command.parse_in_any_order(&words) {
                Ok(flags) => Suggestion::of(command, &flags).to_string(),
                Err(_) => format!(
                    "serf {} {}",
                    command.name,
                    words.iter().map(shell_word).collect::<Vec<_>>().join(" ")
                ),
            };
            Request::Explain(format!("Flags follow the command: {line}"), 1)
        }
        Ok(command) => {
            let remedy = "If they are meant for it,\nput them after its name";
            let help = help::for_words(command, rest);
            Request::Explain(format!("Invalid flags before the subcommand. {remedy}.\n\n{help}"), 1)
        }
        Err(_) if *name == "help" && topic.is_none() => {
            Request::Print(if terminals.stdout || terminals.stderr {
                overview::text()
            } else {
                overview::usage().trim_end().into()
            })
        }
        Err(message) if terminals.stderr => Request::Explain(unknown_command(&word, &message, own), UNKNOWN),
        Err(message) => Request::Explain(format!("{message}\n\n{}", overview::usage()), UNKNOWN),
    }
}

/// Scripts expect the help on standard error, as from HashiCorp's Serf. On a terminal, that would bypass `| less`.
fn requested_help(text: String, terminals: Terminals) -> Request<'static> {
    if terminals.stderr { Request::Print(text) } else { Request::Explain(text, 0) }
}

/// The error for a terminal, which the list of all commands would push off the screen. `flags` precede the word.
fn unknown_command(word: &str, message: &Failure, flags: &[Text]) -> String {
    let message = match hints::for_command(word) {
        Some(meant) => format!("There is no command '{word}'. Did you mean '{meant}'?"),
        // The word may be the value of a flag.
        None if !flags.is_empty() && !flags.iter().any(is_help) => {
            format!("{message} Flags follow the command.")
        }
        None => message.to_string(),
    };
    format!("{}\nRun `serf help` for all commands.", escape_control(message))
}

fn is_help(word: &Text) -> bool {
    matches!(word.as_bytes(), b"-h" | b"-help" | b"--help")
}

/// Whether a verb and another argument come before the flag for help.
fn help_follows_key(arguments: &[Text]) -> bool {
    let before = arguments.iter().take_while(|word| !is_help(word));
    before.filter(|word| !word.as_bytes().starts_with(b"-")).count() >= 2
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(line: &str) -> String {
        let arguments: Vec<Text> = line.split_whitespace().map(Text::from).collect();
        let heading = |text: &str| text.lines().next().unwrap_or_default().to_owned();
        match classify(&arguments, Terminals::default()) {
            Request::Print(text) => heading(&text),
            Request::Explain(text, code) => format!("{code}: {}", heading(&text)),
            Request::Run(command, rest) => {
                let rest: Vec<_> = rest.iter().map(Text::to_string).collect();
                format!("run {} [{}]", command.name, rest.join(" "))
            }
        }
    }

    #[test]
    fn command_line_is_classified() {
        const USAGE: &str = "Usage: serf [--version] [--help] <command> [<args>]";
        const MEMBERS: &str = "Usage: serf members [options]";
        const UNKNOWN: &str = "127: There is no command 'nosuch'.";
        let version = env!("CARGO_PKG_VERSION");
        for (line, meaning) in [
            ("", &*format!("127: {USAGE}")),
            ("-bogus", &format!("127: {USAGE}")),
            ("-- members", &format!("127: {USAGE}")),
            ("-h", &format!("0: {USAGE}")),
            ("--help -bogus", &format!("0: {USAGE}")),
            ("nosuch", UNKNOWN),
            ("nosuch -h", UNKNOWN),
            ("-v", version),
            ("-version", version),
            ("--version members", version),
            ("members -v", version),
            ("event deploy -v", "run event [deploy -v]"),
            ("members -v -detailed", "run members [-v -detailed]"),
            ("help", USAGE),
            ("help members", MEMBERS),
            ("help nosuch", UNKNOWN),
            ("members -h", &format!("0: {MEMBERS}")),
            ("members -bogus --help x", &format!("0: {MEMBERS}")),
            ("-help members", &format!("0: {MEMBERS}")),
            ("members -- -h", "run members [-- -h]"),
            ("-bogus members", "1: Invalid flags before the subcommand. If they are meant for it,"),
            ("members", "run members []"),
            ("members -detailed x", "run members [-detailed x]"),
        ] {
            assert_eq!(request(line), meaning, "serf {line}");
        }
    }
}
