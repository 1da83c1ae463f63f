//! The `serf` program: the agent, and the commands that control one.
#![forbid(unsafe_code)]

mod commands;
mod flags;
mod help;
mod output;
mod table;

use std::io::ErrorKind;
use std::process::ExitCode;

use serfdom_agent::text::os_error;
use serfdom_client::Text;

use crate::commands::{Command, Failure, named, version};
use crate::flags::{DASH_HINT, Flags};
use crate::output::{Output, error_line};

/// Exit code if the command is missing or unknown.
const UNKNOWN: u8 = 127;

fn main() -> ExitCode {
    serfdom_agent::templates::enable_workers();
    let arguments: Vec<Text> = std::env::args_os().skip(1).map(|it| it.into_encoded_bytes().into()).collect();
    let mut out = Output::stdout();
    let code = match classify(&arguments) {
        Request::Print(text) => {
            out.line(text);
            0
        }
        Request::Explain(text, code) => {
            error_line(&text);
            code
        }
        Request::Run(command, arguments) => execute(command, arguments, &mut out),
    };
    // A closed pipe is not an error.
    let Some(error) = out.error.filter(|it| it.kind() != ErrorKind::BrokenPipe) else { return code.into() };
    error_line(&format!("Error writing to standard output: {}", os_error(&error)));
    ExitCode::FAILURE
}

/// Runs a command and prints its error, if any. Returns the exit code.
fn execute(command: &'static Command, arguments: &[Text], out: &mut Output) -> u8 {
    let flags = match Flags::parse(command, arguments) {
        Ok(flags) => flags,
        Err(_) if command.ignores_arguments => Flags::new(command),
        Err(error) => {
            let help = if error.is_empty() { help::command(command) } else { help_after_error(command, out) };
            if !error.is_empty() {
                error_line(&error);
            }
            let help = command.prefix.to_owned() + &help;
            match command.handles_data {
                true => error_line(&help),
                false => out.line(help),
            }
            return 1;
        }
    };
    if let Some(word) = flags.flag_after_arguments().filter(|_| command.connects) {
        let remedy = "so it is not parsed as a flag; put flags first";
        error_line(&format!("Note: {word} follows an argument, {remedy}."));
    }
    let result = flags.wants_json().map(|json| out.is_json = json).and_then(|()| (command.run)(&flags, out));
    let message = match result {
        Ok(()) => return 0,
        Err(Failure::Exit(code)) => return code,
        Err(Failure::Message(message)) => message,
        Err(Failure::Usage(message)) => format!("{message}\n\n{}", help_after_error(command, out)),
        Err(Failure::Help) => help::command(command),
    };
    let message = command.prefix.to_owned() + &message;
    // By default, errors go to standard output, as in HashiCorp's Serf.
    match command.handles_data || (command.connects && flags.is_on("errors-stderr")) {
        true => error_line(&message),
        false => out.line(message),
    }
    1
}

/// On a terminal, the whole help would push the error off the screen. Scripts expect it from other commands.
fn help_after_error(command: &Command, out: &Output) -> String {
    match out.is_terminal || command.handles_data {
        true => format!("Run `serf help {}` for all flags and examples.", command.name),
        false => help::command(command),
    }
}

/// What to do for a command line.
enum Request<'a> {
    /// Print this text to standard output.
    Print(String),
    /// Print this text to standard error, and exit with this code.
    Explain(String, u8),
    Run(&'static Command, &'a [Text]),
}

fn classify(arguments: &[Text]) -> Request<'_> {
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
        return Request::Explain(help::usage(), if wants_help { 0 } else { UNKNOWN });
    };
    let topic = rest.first().filter(|_| *name == "help");
    match named(&topic.unwrap_or(name).to_string()) {
        Ok(command) if topic.is_some() => Request::Print(help::command(command)),
        // `serf kv put KEY -h` must not look like a successful write.
        Ok(command) if wants_help && command.handles_data && help_follows_key(rest) => {
            Request::Explain(format!("{}\n\n{DASH_HINT}", help::command(command)), 1)
        }
        Ok(command) if wants_help => Request::Explain(help::command(command), 0),
        Ok(command) if own.is_empty() => Request::Run(command, rest),
        Ok(command) => {
            let remedy = "If they are meant for it,\nput them after its name";
            let help = help::command(command);
            Request::Explain(format!("Invalid flags before the subcommand. {remedy}.\n\n{help}"), 1)
        }
        Err(_) if *name == "help" && topic.is_none() => Request::Print(help::usage().trim_end().into()),
        Err(message) => Request::Explain(format!("{message}\n\n{}", help::usage()), UNKNOWN),
    }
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
        match classify(&arguments) {
            Request::Print(text) => heading(&text),
            Request::Explain(text, code) => format!("{code}: {}", heading(&text)),
            Request::Run(command, rest) => {
                let rest: Vec<_> = rest.iter().map(Text::to_string).collect();
                format!("run {} [{}]", command.name, rest.join(" "))
            }
        }
    }

    #[test]
    fn error_on_a_terminal_is_followed_by_one_line_of_help() {
        let (command, pipe) = (named("agent").expect("a command"), Output::default());
        assert_eq!(help_after_error(command, &pipe), help::command(command));
        let help = help_after_error(command, &Output { is_terminal: true, ..pipe });
        assert_eq!(help, "Run `serf help agent` for all flags and examples.");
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
