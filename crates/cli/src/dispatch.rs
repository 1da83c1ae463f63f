//! Selects and runs a command.

use std::ffi::OsString;
use std::process::ExitCode;

use serfdom_agent::text::os_error;

use crate::commands::connect::ERRORS_TO_STDERR;
use crate::commands::{Command, Failure, named, version};
use crate::flags;
use crate::help;
use crate::output::{Output, error_line};

/// Exit code if the command is missing or unknown.
const UNKNOWN: u8 = 127;

pub(crate) fn run(arguments: &[OsString]) -> ExitCode {
    match classify(arguments) {
        Request::Print(text) => {
            Output::stdout().line(text);
            ExitCode::SUCCESS
        }
        Request::Explain(text, code) => {
            error_line(&text);
            ExitCode::from(code)
        }
        Request::Run(command, arguments) => execute(command, arguments),
    }
}

/// Runs a command. Fails if its output could not be written.
fn execute(command: &Command, arguments: &[OsString]) -> ExitCode {
    let mut out = Output::stdout();
    let code = attempt(command, arguments, &mut out);
    match out.into_error() {
        None => code,
        Some(error) => {
            error_line(&format!("Error writing to standard output: {}", os_error(&error)));
            ExitCode::FAILURE
        }
    }
}

/// Runs a command and prints its error, if any.
fn attempt(command: &Command, arguments: &[OsString], out: &mut Output) -> ExitCode {
    let prefix = command.prefix;
    let parsed = flags::parse(command.flags(), arguments);
    let parsed =
        if command.has_trailing_flags { parsed.and_then(flags::Flags::with_trailing) } else { parsed };
    let flags = match parsed {
        Ok(flags) => flags,
        // These commands accept any arguments, as in HashiCorp's Serf.
        Err(_) if command.ignores_arguments => {
            flags::parse(command.flags(), &[]).expect("an empty command line is valid")
        }
        Err(error) => {
            if !error.is_empty() {
                error_line(&error);
            }
            out.line(format!("{prefix}{}", help::command(command)));
            return ExitCode::FAILURE;
        }
    };
    if command.connects
        && let Some(argument) = flags.flag_after_arguments()
    {
        error_line(&format!(
            "Note: {argument} follows an argument, so it is not parsed as a flag; put flags first."
        ));
    }
    let message = match (command.run)(&flags, out) {
        Ok(()) => return ExitCode::SUCCESS,
        Err(Failure::Exit(code)) => return ExitCode::from(code),
        Err(Failure::Message(message)) => message,
        Err(Failure::Usage(message)) => {
            let help = command.usage_error.map_or_else(|| help::command(command), str::to_owned);
            format!("{message}\n\n{help}")
        }
        Err(Failure::Help) => help::command(command),
    };
    let message = format!("{prefix}{message}");
    if command.connects && flags.is_on(ERRORS_TO_STDERR.name) {
        error_line(&message);
    } else {
        out.line(message);
    }
    ExitCode::FAILURE
}

/// What to do for a command line.
enum Request<'a> {
    /// Print this text to standard output.
    Print(String),
    /// Print this text to standard error, and exit with this code.
    Explain(String, u8),
    Run(&'static Command, &'a [OsString]),
}

fn classify(arguments: &[OsString]) -> Request<'_> {
    // Flags before the command belong to `serf` itself.
    let at = arguments.iter().position(|argument| !argument.as_encoded_bytes().starts_with(b"-"));
    let (own, rest) = arguments.split_at(at.unwrap_or(arguments.len()));
    let (own, name, rest) = match (own.iter().position(|flag| flag == "--"), rest.split_first()) {
        // `--` ends these flags, and no command is read after it.
        (Some(end), _) => (&own[..end], None, rest),
        (None, Some((name, rest))) => (own, Some(name), rest),
        (None, None) => (own, None, rest),
    };
    let command = name.map(|name| named(&name.to_string_lossy()));
    // After a command, `-v` may be a payload, unless it is the only argument.
    if own.iter().any(is_version_flag) || matches!(rest, [only] if is_version_flag(only) && name.is_some()) {
        return Request::Print(version::text());
    }
    let wants_help = |arguments: &[OsString]| {
        let mut flags = arguments.iter().take_while(|&argument| argument != "--");
        flags.any(|flag| ["-h", "-help", "--help"].iter().any(|help| flag == help))
    };
    let usage = help::usage();
    let unknown = |message| Request::Explain(format!("{message}\n\n{usage}"), UNKNOWN);
    match command {
        None => Request::Explain(usage, if wants_help(own) { 0 } else { UNKNOWN }),
        Some(Err(_)) if name.is_some_and(|name| name == "help") => match rest {
            [] => Request::Print(usage.trim_end().to_owned()),
            [topic, ..] => named(&topic.to_string_lossy())
                .map_or_else(unknown, |topic| Request::Print(help::command(topic))),
        },
        Some(Err(message)) => unknown(message),
        Some(Ok(command)) if wants_help(own) || wants_help(rest) => {
            Request::Explain(help::command(command), 0)
        }
        Some(Ok(command)) if !own.is_empty() => {
            let problem =
                "Invalid flags before the subcommand. If they are meant for it,\nput them after its name.";
            Request::Explain(format!("{problem}\n\n{}", help::command(command)), 1)
        }
        Some(Ok(command)) => Request::Run(command, rest),
    }
}

fn is_version_flag(argument: &OsString) -> bool {
    ["-v", "-version", "--version"].iter().any(|flag| argument == flag)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(line: &str) -> String {
        let arguments: Vec<OsString> = line.split_whitespace().map(OsString::from).collect();
        let heading = |text: &str| text.lines().next().unwrap_or_default().to_owned();
        match classify(&arguments) {
            Request::Print(text) => heading(&text),
            Request::Explain(text, code) => format!("{code}: {}", heading(&text)),
            Request::Run(command, rest) => {
                let rest: Vec<_> = rest.iter().map(|argument| argument.to_string_lossy()).collect();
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
