//! The `serf` program: the agent, and the commands that control one.
#![forbid(unsafe_code)]

mod admin;
mod catalog;
mod command;
mod commands;
mod config_dir;
mod connect;
mod doubts;
mod flags;
mod help;
mod hints;
mod input;
mod maintenance;
mod older;
mod output;
mod overview;
mod preview;
mod request;
mod rolling;
mod selector;
mod slips;
mod suggestion;
mod table;
#[cfg(test)]
mod testing;

use std::io::{self, ErrorKind, IsTerminal};
use std::process::ExitCode;

use serfdom_client::{Text, os_error};

use crate::command::{Command, Failure};
use crate::flags::FlagError;
use crate::output::{Output, error_line, escape_control, note};
use crate::request::{Request, Terminals, classify};

// musl's own allocator makes writes and registrations much slower. This one needs no C compiler, and no more memory.
#[cfg(target_env = "musl")]
#[global_allocator]
static ALLOCATOR: dlmalloc::GlobalDlmalloc = dlmalloc::GlobalDlmalloc;

fn main() -> ExitCode {
    serfdom_agent::templates::enable_workers();
    let arguments: Vec<Text> = std::env::args_os().skip(1).map(|it| it.into_encoded_bytes().into()).collect();
    let mut out = Output::stdout();
    let terminals = Terminals { stdout: out.is_terminal, stderr: io::stderr().is_terminal() };
    let code = match classify(&arguments, terminals) {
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
    // The agent reaps orphans itself, which saves a process.
    #[cfg(target_os = "linux")]
    if command.name != "agent"
        && let Some(code) = serfdom_support::platform::init::supervise()
    {
        return code;
    }

    let flags = match command.parse(arguments) {
        Ok(flags) => flags,
        Err(error) if command.ignores_arguments => {
            if let Some(name) = error.unknown {
                let hint = hints::for_flag(command, &name).map(|hint| format!(" {hint}"));
                note(&format!("-{name} is ignored.{}", hint.unwrap_or_default()));
            }
            command.no_flags()
        }
        Err(error) => {
            let error = flag_error_text(command, error);
            let help = if error.is_empty() {
                help::for_words(command, arguments)
            } else {
                help_after_error(command, arguments, out)
            };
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
    match doubts::check(command, arguments, &flags) {
        Ok(notes) => notes.iter().for_each(|text| error_line(&format!("Note: {}", escape_control(text)))),
        Err(failure) => {
            error_line(&failure.to_string());
            return 1;
        }
    }
    if let Some(text) = hints::for_ignored_arguments(command, &flags) {
        note(&text);
    }

    let result =
        command.wants_json(&flags).map(|json| out.is_json = json).and_then(|()| (command.run)(&flags, out));
    let message = match result {
        Ok(()) => return 0,
        Err(Failure::Exit(code)) => return code,
        Err(Failure::Message(message)) => message,
        Err(Failure::Usage(message)) => format!("{message}\n\n{}", help_after_error(command, arguments, out)),
        Err(Failure::Help) if out.is_terminal && !flags.arguments.is_empty() => {
            help_after_error(command, arguments, out)
        }
        Err(Failure::Help) => help::command(command),
    };
    let remedy = hints::for_error(&message);
    let message = command.prefix.to_owned() + &message;
    // By default, errors go to standard output, as in HashiCorp's Serf.
    match command.handles_data || (command.connects && flags.is_on("errors-stderr")) {
        true => error_line(&message),
        false => out.line(message),
    }
    if let Some(remedy) = remedy {
        note(remedy);
    }
    1
}

/// On a terminal, a hint replaces the guess from the spelling: `-json` is no misspelt `-join`.
fn flag_error_text(command: &Command, mut error: FlagError) -> String {
    if let Some(name) = &error.unknown
        && io::stderr().is_terminal()
    {
        error.guess = hints::for_flag(command, name).or(error.guess);
    }
    error.to_string()
}

/// The whole help would push the error off the screen, or out of the end of a log. Scripts look for its first line.
fn help_after_error(command: &Command, arguments: &[Text], out: &Output) -> String {
    let subcommand = command.subcommand_in(arguments).map(|it| format!(" {}", it.name)).unwrap_or_default();
    let hint = format!("Run `serf help {}{subcommand}` for all flags and examples.", command.name);
    match out.is_terminal || command.handles_data {
        true => hint,
        false => format!("Usage: {}\n{hint}", command.usage_line()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::named;

    #[test]
    fn error_is_followed_by_at_most_two_lines_of_help() {
        let (command, pipe) = (named("agent").expect("a command"), Output::default());
        assert_eq!(help_after_error(command, &[], &pipe).lines().count(), 2);
        let help = help_after_error(command, &[], &Output { is_terminal: true, ..pipe });
        assert_eq!(help, "Run `serf help agent` for all flags and examples.");
    }
}
