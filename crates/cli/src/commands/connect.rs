//! The connection to the agent.

use std::fmt::Display;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use serfdom_client::{Client, DialError, Error, Text};
use tokio::runtime::Builder;
use tokio::sync::OnceCell;

use super::Failure;
use super::token::token;
use crate::flags::{Flag, Flags};
use crate::output::note;

/// The flags of all commands that connect to an agent.
pub(crate) const FLAGS: [Flag; 4] = [
    Flag::text("rpc-addr", "ADDRESS")
        .or("127.0.0.1:7373")
        .env("SERF_RPC_ADDR")
        .help("Connect to the agent at this address: HOST:PORT or unix:PATH."),
    ERRORS_TO_STDERR,
    Flag::text("rpc-auth", "TOKEN").env("SERF_RPC_AUTH").help("Authenticate to the agent with this token."),
    Flag::text("rpc-auth-file", "PATH")
        .env("SERF_RPC_AUTH_FILE")
        .help("Read the token from this file, which keeps it out of the process list."),
];

/// Without this flag, errors go to standard output, as in HashiCorp's Serf.
pub(crate) const ERRORS_TO_STDERR: Flag =
    Flag::switch("errors-stderr").env("SERF_ERRORS_STDERR").help("Print errors to standard error.");

/// How long a command waits for its blocked threads before it exits. On Windows, a thread reads the output of a
/// script, which a background process can keep open.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs the asynchronous part of a command.
pub(super) fn block_on<R>(task: impl Future<Output = Result<R, Failure>>) -> Result<R, Failure> {
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(failed("Error preparing to connect"))?;
    let result = runtime.block_on(task);
    runtime.shutdown_timeout(EXIT_TIMEOUT);
    result
}

/// Connects to the agent and runs `task` with the client.
pub(super) fn with_agent<R>(
    flags: &Flags,
    task: impl AsyncFnOnce(Client) -> Result<R, Failure>,
) -> Result<R, Failure> {
    block_on(async {
        let client = dial(flags).await?.map_err(|error| {
            if let Error::Dial(DialError::Connect { .. }) = &error {
                note(no_agent_note(flags));
            }
            not_connected(flags, &error)
        })?;
        task(client).await
    })
}

/// The remedy for an address without an agent. It only names the socket of the service. A silent fallback could
/// send a `leave` that is meant for a test agent to the service.
fn no_agent_note(flags: &Flags) -> &'static str {
    if flags.given_text("rpc-addr").is_none() && Path::new("/run/serf/rpc.sock").exists() {
        "the service listens on a socket. Run `export SERF_RPC_ADDR=unix:/run/serf/rpc.sock`."
    } else {
        "`serf agent` starts an agent. For an agent at another address, set -rpc-addr."
    }
}

/// Opens a further connection to the agent.
pub(super) async fn connect(flags: &Flags) -> Result<Client, Failure> {
    dial(flags).await?.map_err(|error| not_connected(flags, &error))
}

/// The outer error is about the token, the inner one about the connection.
pub(super) async fn dial(flags: &Flags) -> Result<Result<Client, Error>, Failure> {
    // Read once, because the file of the token may be a pipe.
    static TOKEN: OnceCell<String> = OnceCell::const_new();
    let token = TOKEN.get_or_try_init(async || token(flags)).await?;
    Ok(Client::connect(&flags.text("rpc-addr"), token.as_str()).await)
}

fn not_connected(flags: &Flags, error: &Error) -> Failure {
    format!("Error connecting to Serf agent: {error}{}", hint(error, &flags.text("rpc-addr"))).into()
}

/// The name of the agent's node.
pub(super) async fn node_name(agent: &Client) -> Result<Text, Failure> {
    let stats = agent.stats().await.map_err(failed("Error querying agent"))?;
    Ok(stats.get("agent").and_then(|section| section.get("name")).cloned().unwrap_or_default())
}

/// Suggests a remedy if the error message has none. Errors of TCP addresses stay unchanged: scripts match them.
fn hint(error: &Error, address: &str) -> String {
    match error {
        // The address accepts connections but does not respond like an agent.
        Error::Closed | Error::TimedOut(_) => format!(" (does an agent listen for commands at {address}?)"),
        Error::Dial(DialError::Unix { source, .. }) => match source.kind() {
            ErrorKind::NotFound => format!(" (is an agent running with -rpc-addr={address}?)"),
            ErrorKind::ConnectionRefused => {
                " (the agent that created the socket has exited; start it again)".into()
            }
            ErrorKind::PermissionDenied => {
                " (only root and the user that runs the agent can use the socket)".into()
            }
            _ => String::new(),
        },
        _ => String::new(),
    }
}

/// Runs `work` until it completes or the user interrupts it. The signal handler is installed first.
pub(super) async fn interruptible<R>(
    work: impl Future<Output = Result<R, Failure>>,
    interrupted: Failure,
) -> Result<R, Failure> {
    tokio::select! {
        biased;
        signal = tokio::signal::ctrl_c() => {
            signal.map_err(failed("Error waiting for signals"))?;
            Err(interrupted)
        }
        done = work => done,
    }
}

/// Prefixes an error with the failed operation.
pub(super) fn failed<E: Display>(what: &str) -> impl FnOnce(E) -> Failure {
    move |error| format!("{what}: {error}").into()
}

/// The arguments after the flags, as raw bytes.
pub(super) fn arguments(flags: &Flags) -> Vec<Text> {
    flags.arguments.iter().map(|argument| Text::from(argument.as_encoded_bytes())).collect()
}
