//! `serf once`: runs a job on one of the members that start it.

use std::io::ErrorKind;
use std::time::Duration;
use std::{io, process};

use serfdom::text::quote;
use serfdom_agent::catalog::Selector;
use serfdom_client::remote::queries::ChooseForJob;
use serfdom_client::remote::wire::{JobChoice, JobRequest};
use serfdom_client::remote::{CallError, send};
use serfdom_client::{Error, os_error};
use tokio::time::timeout;

use crate::command::{ADDRESS_VARIABLE, Command, Failure, Result, failed};
use crate::connect;
use crate::connect::{block_on, connect, reconnect};
use crate::flags::{Flag, Flags};
use crate::output::{Output, error_line, escape_control, note};

pub(crate) const COMMAND: Command = Command {
    name: "once",
    synopsis: "Run a cron job on just one member",
    usage: "[options] NAME -- PROGRAM [ARGUMENT...]",
    about: "Run a cron job on just one machine. Put the same line in the crontab of every member, or of \
        every member that -where selects, because any of them may be chosen. The chosen member runs \
        PROGRAM if it can reach a majority of the cluster.\n\
        This is not a lock. If a member joins, fails or is drained at just that moment, the job may run \
        twice or not at all. It may also overlap with an earlier run, and a missed run is never retried. \
        Only use it for jobs that can tolerate this.\n\
        The choice is based on a hash of NAME, so it stays the same as long as the same members are \
        available. Members that are drained, have failed or have a failing node check are never chosen, and \
        neither are HashiCorp's agents or embedded nodes.",
    flags: &[
        Flag::list("where", "KEY=VALUE")
            .help("Choose only among members whose tag KEY has exactly this value. Use * for any value."),
        Flag::integer("majority").help(
            "Require answers from at least N members, as well as from more than half of all alive and \
             failed ones. Set this if your cluster has a fixed size, because agents forget failed members \
             after a day, and at a restart if they have no snapshot.",
        ),
        Flag::switch("dry")
            .help("Print which member is chosen, without running anything. You can leave out PROGRAM. Same as -dry-run."),
    ],
    has_trailing_flags: true,
    handles_data: true,
    output: "On the chosen member, PROGRAM takes over the input, output, signals and exit code. It is run \
        directly, without a shell.\n\
        The other members exit with 0, and stay silent except on a terminal. That means a command after && \
        would run on every member, so put all the steps inside PROGRAM.",
    failure: "The agent could not be reached or has not joined its cluster, no member is available, or the \
        chosen member does not answer or cannot reach a majority. The reason goes to standard error.",
    other_codes: &[(NOT_STARTED, "PROGRAM cannot be started."), (NOT_FOUND, "PROGRAM does not exist.")],
    examples: &[
        ("serf once backup -- /usr/local/bin/backup --full", "Run a backup on one member."),
        (
            "serf once -where role=db -majority=3 vacuum -- vacuumdb --all",
            "Run on one of the database servers in a cluster of five.",
        ),
        ("serf once -dry backup", "Print the member that would run the backup."),
    ],
    run,
    ..Command::PLAIN
};

// The exit codes of a shell.
const NOT_STARTED: u8 = 126;
const NOT_FOUND: u8 = 127;

/// Longest wait for the choice. It covers an agent that has just started, and the ping of a large cluster.
const CHOICE_TIMEOUT: Duration = Duration::from_secs(180);
const TOO_OLD: &str =
    "the agent cannot choose a member; upgrade it to this version of Serfdom, and restart it";

fn run(flags: &Flags, out: &mut Output) -> Result {
    let job = job(flags)?;
    let choice = block_on(async {
        let choice = timeout(CHOICE_TIMEOUT, choose(flags, &job)).await;
        choice
            .map_err(|_| not_run(&job, &format!("the agent has not responded within {CHOICE_TIMEOUT:?}")))?
    })?;

    let member = escape_control(&choice.member);
    if flags.is_on("dry") {
        out.line(member);
        Ok(())
    } else if choice.is_local {
        run_program(flags)
    } else {
        note(&format!("{member} is chosen, so the job does not run here."));
        Ok(())
    }
}

fn job(flags: &Flags) -> Result<JobRequest> {
    // Without `--`, a forgotten name would make the first argument the program.
    let name = match &flags.arguments[..] {
        [name] if flags.is_on("dry") => name.to_string(),
        [name, _, ..] if flags.is_literal(1) && !flags.is_literal(0) => name.to_string(),
        _ => String::new(),
    };
    if name.is_empty() {
        return Err(Failure::Usage(
            "Write a name, --, and a program, as in: serf once backup -- /bin/backup".into(),
        ));
    }

    let selector = match &flags.list(&["where"])[..] {
        [] => Selector::default(),
        tags => tags.join(",").parse::<Selector>().map_err(failed("Error"))?,
    };

    let majority = flags.integer("majority");
    let majority = usize::try_from(majority).map_err(|_| {
        format!("Error: -majority is {majority}; write a number of members, such as 3 in a cluster of five")
    })?;
    Ok(JobRequest { name, tags: selector.0, majority })
}

async fn choose(flags: &Flags, job: &JobRequest) -> Result<JobChoice> {
    // A restart of the agent closes its connections, while its peers still choose it. The next agent has its socket.
    let mut result = send::<ChooseForJob>(&connect(flags).await?, job).await;
    if matches!(&result, Err(CallError::Client(error)) if !matches!(error, Error::Agent(_))) {
        result = send::<ChooseForJob>(&reconnect(flags).await?, job).await;
    }

    result.map_err(|error| {
        not_run(job, &if error.is_too_old() { TOO_OLD.to_owned() } else { error.to_string() })
    })
}

fn not_run(job: &JobRequest, reason: &str) -> Failure {
    escape_control(format!("Error: the job '{}' does not run here: {reason}", job.name)).into()
}

fn run_program(flags: &Flags) -> Result {
    // The words after `--`, in the encoding of the system.
    let mut words = std::env::args_os();
    let position = words.len() - flags.arguments[1..].len();
    let program = words.nth(position).unwrap_or_default();

    let mut command = process::Command::new(program);
    command.args(words).env(ADDRESS_VARIABLE, connect::agent_address(flags));
    let error = replace_process(command);

    let (program, reason) = (quote(flags.arguments[1].as_bytes()), os_error(&error));
    error_line(&format!(
        "Error: cannot start {program}: {reason}; write the full path of an executable file, or sh -c 'COMMANDS'"
    ));
    Err(Failure::Exit(if error.kind() == ErrorKind::NotFound { NOT_FOUND } else { NOT_STARTED }))
}

/// Returns only if the program cannot start.
#[cfg(unix)]
fn replace_process(mut command: process::Command) -> io::Error {
    std::os::unix::process::CommandExt::exec(&mut command)
}

/// Windows cannot replace a process. Ctrl-C reaches both, because they share the console.
#[cfg(not(unix))]
fn replace_process(mut command: process::Command) -> io::Error {
    match command.status() {
        Ok(status) => process::exit(status.code().unwrap_or(1)),
        Err(error) => error,
    }
}
