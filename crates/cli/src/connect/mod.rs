//! The connection to the agent.
//!
//! If the user may have meant either of two agents, only the functions that end in `_to_read` return a connection.

#[cfg(target_os = "linux")]
mod default_port;
#[cfg(unix)]
mod own_agent;
mod stopped;

use std::io::ErrorKind;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Once, OnceLock};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use serfdom::text::variable;
use serfdom_client::remote::CallError;
use serfdom_client::{Client, DialError, Error, TIMEOUT, Text};
use serfdom_config::{Config, first_typo};
use serfdom_support::shell::export_rpc_addr;
use tokio::sync::OnceCell;
use tokio::time::timeout;

use crate::command::{Failure, Result, TOKEN_VARIABLE, failed};
use crate::config_dir::CONFIG_DIR;
use crate::flags::Flags;
use crate::input::{Secret, read_secret};
use crate::output::{error_line, escape_control, note, warn};

/// How long a command waits for its blocked threads before it exits. On Windows, a thread reads the output of a
/// script, which a background process can keep open.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The socket of an agent that runs as a service. The systemd unit creates its directory.
pub(crate) const SERVICE_SOCKET: &str = "unix:/run/serf/rpc.sock";
/// An agent passes its address to its scripts in this variable.
const PARENT_VARIABLE: &str = "SERFDOM_RPC_ADDR";

/// The address of the first connection. Later ones use no other, so a command never changes its agent.
static FOUND_ADDRESS: OnceLock<String> = OnceLock::new();
/// Whether the command has passed over a listener on the default port, which the user may have meant.
static IS_AMBIGUOUS: AtomicBool = AtomicBool::new(false);

/// Runs the asynchronous part of a command.
pub(crate) fn block_on<T>(task: impl Future<Output = Result<T>>) -> Result<T> {
    // Without the box, the program has a copy of tokio's scheduler for each command.
    block_on_boxed(Box::pin(task))
}

fn block_on_boxed<T>(task: LocalBoxFuture<'_, Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(failed("Error preparing to connect"))?;
    let result = runtime.block_on(task);
    runtime.shutdown_timeout(EXIT_TIMEOUT);
    result
}

/// Opens the first connection to the agent.
pub(crate) async fn connect(flags: &Flags) -> Result<Client> {
    with_remedy(dial(flags).await?, flags)
}

/// Like [`connect`], for a command that changes nothing. It chooses between two agents, with a warning.
pub(crate) async fn connect_to_read(flags: &Flags) -> Result<Client> {
    with_remedy(dial_to_read(flags).await?, flags)
}

/// Prints a note with the remedy for an address without an agent.
fn with_remedy(connection: Result<Client, Error>, flags: &Flags) -> Result<Client> {
    if let Err(Error::Dial(error)) = &connection
        && let Some(advice) = advice_for_own_agent(error, flags)
    {
        error_line(&format!("Note: {advice}"));
    } else if let Err(Error::Dial(DialError::Connect { .. })) = &connection {
        let remedy = &format!("`serf agent` starts an agent. {}", stopped::OTHER_ADDRESS);
        if flags.is_set("rpc-addr") {
            note(remedy);
        } else {
            // Cron jobs and services lack the variables of a login shell, and have no terminal.
            error_line(&format!("Note: {remedy}"));
        }
    }
    connection.map_err(|error| not_connected(&error, &agent_address(flags)))
}

/// What to do if the command was meant for this machine's own agent, and nothing listens at its address.
pub(crate) fn advice_for_own_agent(error: &DialError, flags: &Flags) -> Option<String> {
    let is_own = !flags.is_set("rpc-addr") || flags.text("rpc-addr") == SERVICE_SOCKET;
    (is_own && is_stopped(error)).then(stopped::advice).flatten()
}

pub(crate) fn is_stopped(error: &DialError) -> bool {
    let (DialError::Connect { source, .. } | DialError::Unix { source, .. }) = error else { return false };
    matches!(source.kind(), ErrorKind::ConnectionRefused | ErrorKind::NotFound)
}

/// Connects with the address and the secret of a configuration. A listener of another user doesn't get the secret.
pub(crate) async fn connect_with_secret(config: &Config) -> Result<Client, Error> {
    let address = &config.settings.rpc_addr;
    #[cfg(unix)]
    if let Some(file) = config.file_of("rpc_auth") {
        return own_agent::connect_as_configured(config, file).await.unwrap_or_else(|| {
            let source =
                std::io::Error::other("the listener belongs to another user, so it may not be the agent");
            Err(DialError::Connect { address: address.clone(), source }.into())
        });
    }
    Client::connect(address, config.settings.rpc_auth.as_str()).await
}

/// Opens a further connection to the agent.
pub(crate) async fn reconnect(flags: &Flags) -> Result<Client> {
    dial(flags).await?.map_err(|error| not_connected(&error, &agent_address(flags)))
}

/// The address at which the command has found its agent, or else the first one that it tries.
pub(crate) fn agent_address(flags: &Flags) -> String {
    FOUND_ADDRESS.get().cloned().unwrap_or_else(|| flags.text("rpc-addr"))
}

/// The outer error is about the token or the choice of the agent, the inner one about the connection.
pub(crate) async fn dial(flags: &Flags) -> Result<Result<Client, Error>> {
    let connection = find_agent(flags).await?;
    if IS_AMBIGUOUS.load(Relaxed) {
        let (socket, port) = (agent_address(flags), flags.text("rpc-addr"));
        return Err(format!(
            "Error: two agents may be running on this machine; choose one with -rpc-addr or SERF_RPC_ADDR: \
             {socket}, or {port}, which belongs to another user"
        )
        .into());
    }
    Ok(connection)
}

/// Like [`dial`], for a command that changes nothing.
pub(crate) async fn dial_to_read(flags: &Flags) -> Result<Result<Client, Error>> {
    static WARNING: Once = Once::new();

    let connection = find_agent(flags).await?;
    if IS_AMBIGUOUS.load(Relaxed) {
        let (socket, port) = (agent_address(flags), flags.text("rpc-addr"));
        let text = format!(
            "Warning: using {socket}, because {port} belongs to another user; -rpc-addr selects an agent."
        );
        WARNING.call_once(|| error_line(&text));
    }
    Ok(connection)
}

async fn find_agent(flags: &Flags) -> Result<Result<Client, Error>> {
    // Read once, because the file of the token may be a pipe.
    static TOKEN: OnceCell<Option<Secret>> = OnceCell::const_new();
    let token = TOKEN.get_or_try_init(async || token(flags)).await?.as_ref();

    let (address, connection) = if FOUND_ADDRESS.get().is_some() || flags.is_set("rpc-addr") {
        (agent_address(flags), authenticate(&agent_address(flags), token).await)
    } else {
        search(flags.text("rpc-addr"), token).await
    };

    export_rpc_addr(address.clone());
    FOUND_ADDRESS.get_or_init(|| address);
    Ok(connection)
}

/// Tries the default address and its fallback. Returns the address to which the result belongs.
async fn search(default: String, token: Option<&Secret>) -> (String, Result<Client, Error>) {
    let fallback = fallback_address();

    #[cfg(target_os = "linux")]
    if let Some(port) = default_port::yields_to(&fallback) {
        match authenticate(&fallback, token).await {
            Err(Error::Dial(DialError::Unix { source, .. }))
                if source.kind() == ErrorKind::PermissionDenied => {}
            connection => {
                IS_AMBIGUOUS.fetch_or(port == default_port::Port::Foreign, Relaxed);
                return (fallback, connection);
            }
        }
    }

    let first = authenticate(&default, token).await;
    if !matches!(first, Err(Error::Dial(DialError::Connect { .. }))) {
        return (default, first);
    }

    let second = authenticate(&fallback, token).await;
    if second.as_ref().is_err_and(is_missing_socket) { (default, first) } else { (fallback, second) }
}

/// The script of another agent never falls back to the service.
fn fallback_address() -> String {
    match std::env::var(PARENT_VARIABLE) {
        Ok(address) if !address.is_empty() => address,
        _ => SERVICE_SOCKET.to_owned(),
    }
}

fn is_missing_socket(error: &Error) -> bool {
    let Error::Dial(DialError::Unix { source, .. }) = error else { return false };
    matches!(source.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::Unsupported)
}

async fn authenticate(address: &str, token: Option<&Secret>) -> Result<Client, Error> {
    let Some(token) = token else {
        #[cfg(unix)]
        if let Some(connection) = own_agent::connect(address).await {
            return connection;
        }
        let client = Client::connect(address, "").await?;
        if address == SERVICE_SOCKET {
            warn_of_typo().await;
        }
        return Ok(client);
    };

    match Client::connect(address, token.text.as_str()).await {
        // The agent's token may really have those spaces or quotes.
        Err(Error::Agent(_)) if token.verbatim != token.text => {
            Client::connect(address, token.verbatim.as_str()).await
        }
        connection => connection,
    }
}

/// A typo can hide the secret with which root logs in, and the agent's refusal wouldn't say so.
async fn warn_of_typo() {
    static WARNING: Once = Once::new();

    let Some(error) = first_typo(Path::new(CONFIG_DIR)) else { return };
    let ask = async { Client::connect(SERVICE_SOCKET, "").await?.stats().await };
    if matches!(timeout(TIMEOUT, ask).await, Ok(Err(Error::Agent(_)))) {
        WARNING.call_once(|| {
            warn(&format!("this command has no secret, and the agent's configuration has an error: {error}"))
        });
    }
}

/// The token that the user has given, which may be empty. Flags override the environment, and a token overrides a file.
fn token(flags: &Flags) -> Result<Option<Secret>> {
    let (token, path) = (flags.text("rpc-auth"), flags.text("rpc-auth-file"));
    let verbatim = std::env::var_os(TOKEN_VARIABLE).unwrap_or_default().to_string_lossy().into_owned();
    match (flags.given("rpc-auth"), flags.given("rpc-auth-file")) {
        (Some(_), _) => Ok(Some(Secret { text: token.clone(), verbatim: token })),
        (None, None) if !verbatim.is_empty() => {
            Ok(Some(Secret { text: variable::secret(&verbatim).to_owned(), verbatim }))
        }
        _ if path.is_empty() => Ok(None),
        _ => read_secret("token", &path).map(Some),
    }
}

/// Adds a remedy if the error message has none. Errors of TCP addresses stay unchanged: scripts match them.
fn not_connected(error: &Error, address: &str) -> Failure {
    let hint = match error {
        // The address accepts connections but does not respond like an agent.
        Error::Closed | Error::TimedOut(_) => &format!(" (does an agent listen for commands at {address}?)"),
        Error::Dial(DialError::Unix { source, .. }) => match source.kind() {
            ErrorKind::NotFound => &format!(" (is an agent running with -rpc-addr={address}?)"),
            ErrorKind::ConnectionRefused => " (the agent that created the socket has exited; start it again)",
            ErrorKind::PermissionDenied => {
                " (only root and the user that runs the agent can use the socket: use sudo, or set -rpc-addr)"
            }
            _ => "",
        },
        _ => "",
    };
    format!("Error connecting to Serf agent: {error}{hint}").into()
}

/// The name of the agent's node.
pub(crate) async fn node_name(agent: &Client) -> Result<Text> {
    let stats = agent.stats().await.map_err(failed("Error querying agent"))?;
    Ok(stats.get("agent").and_then(|section| section.get("name")).cloned().unwrap_or_default())
}

/// Runs `work` until it completes or the user interrupts it. The signal handler is installed first.
pub(crate) async fn interruptible(work: impl Future<Output = Result>, interrupted: Failure) -> Result {
    tokio::select! {
        biased;
        signal = tokio::signal::ctrl_c() => {
            signal.map_err(failed("Error waiting for signals"))?;
            Err(interrupted)
        }
        done = work => done,
    }
}

/// Waits for the result of a call. `what` is the start of an error.
pub(crate) async fn await_call<T>(what: &str, call: impl Future<Output = Result<T, CallError>>) -> Result<T> {
    match timeout(TIMEOUT, call).await {
        Ok(result) => result.map_err(|error| format!("{what}: {}", escape_control(error.to_string())).into()),
        Err(_) => Err(format!("{what}: no response within {TIMEOUT:?}").into()),
    }
}

/// Limits the wait for a command's requests to its agent.
pub(crate) async fn in_time<T>(request: impl Future<Output = T>) -> Result<T> {
    let result = timeout(TIMEOUT, request).await;
    result.map_err(|_| {
        format!("Error: the agent has not responded within {TIMEOUT:?}; run `serf doctor`").into()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Command;

    fn given(arguments: &[&str]) -> Result<String, Failure> {
        let arguments: Vec<_> = arguments.iter().map(|&word| word.into()).collect();
        token(&Command::PLAIN.parse(&arguments).expect("well-formed flags"))
            .map(|token| token.expect("a token").text)
    }

    #[test]
    fn token_is_read_from_flag_or_file() {
        let path = std::env::temp_dir().join(format!("serf-cli-token-{}", std::process::id()));
        let name = path.to_str().expect("text");
        let file = format!("-rpc-auth-file={name}");
        for (content, want) in [("secret\n", "secret"), ("a b\r\n", "a b"), ("bare", "bare")] {
            std::fs::write(&path, content).expect("written");
            assert_eq!(given(&[&file]).as_deref(), Ok(want));
        }
        assert_eq!(given(&[&file, "-rpc-auth=said"]).as_deref(), Ok("said"));
        assert_eq!(given(&[&file, "-rpc-auth="]).as_deref(), Ok(""), "none, in so many words");
        let failure =
            |reason: &str| Err(Failure::Message(format!("Error reading the token in '{name}': {reason}")));
        std::fs::write(&path, "\n").expect("written");
        assert_eq!(given(&[&file]), failure("it is empty"));
        std::fs::write(&path, "t".repeat(16 * 1024 + 1)).expect("written");
        assert_eq!(given(&[&file]), failure("it is longer than 16384 bytes"));
        std::fs::remove_file(&path).expect("removed");
        assert_eq!(given(&[&file]), failure("no such file or directory"));
    }
}
