//! The agent's side of the bridge.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use tokio::io::AsyncRead;
use tokio::net::UnixStream;
use tokio::time::{sleep, timeout};

use super::wire::{Frame, RUNTIME_DIRECTORY, Request};
use super::{Installation, SCRIPT_DIRECTORY};
use crate::shell::{CommandError, ERROR_GRACE, Log, TERMINATION_GRACE};
use crate::text::os_error;

const READ_LOG: &str = "read `journalctl -u 'serf-deploy*'` on that machine";

/// Asks whether the bridge would run a script, and runs nothing.
pub async fn check(script: &str, installation: Installation, limit: Duration) -> Result<(), CommandError> {
    let ask = async {
        let mut stream = send(Request { script: script.to_owned(), installation, check_only: true }).await?;
        match Frame::read(&mut stream).await {
            Ok(Frame::End(result)) => result.map_err(CommandError::Bridge),
            _ => Err(no_result()),
        }
    };

    let is_late = |_| format!("the deploy bridge has not answered within {limit:?}; {READ_LOG}");
    timeout(limit, ask).await.map_err(is_late).map_err(CommandError::Bridge)?
}

/// Like [`run_logged`](crate::shell::run_logged), for a script of root's. Dropping the future also ends the script.
pub async fn run(
    script: &str,
    installation: Installation,
    log: &mut impl Log,
    limit: Duration,
    stop: impl Future<Output = ()>,
) -> Result<(), CommandError> {
    let stream = send(Request { script: script.to_owned(), installation, check_only: false }).await?;
    let (reader, writer) = stream.into_split();

    let mut answer = pin!(receive(reader, log));
    let error = tokio::select! {
        result = &mut answer => return result,
        () = sleep(limit) => CommandError::Timeout(limit),
        () = stop => CommandError::Stopped,
    };

    // This tells the bridge to end the script, whose last lines still belong in the log.
    drop(writer);
    let _ = timeout(TERMINATION_GRACE + ERROR_GRACE, answer).await;
    Err(error)
}

async fn send(request: Request) -> Result<UnixStream, CommandError> {
    let socket = Path::new(RUNTIME_DIRECTORY).join("socket");
    let connection = UnixStream::connect(&socket).await;
    let mut stream = connection.map_err(|error| unreachable_bridge(&socket, &request.script, &error))?;

    request.write(&mut stream).await.map_err(|_| no_result())?;
    Ok(stream)
}

async fn receive(mut reader: impl AsyncRead + Unpin, log: &mut impl Log) -> Result<(), CommandError> {
    loop {
        match Frame::read(&mut reader).await.map_err(|_| no_result())? {
            Frame::Output(bytes) => log.write(&bytes).await,
            Frame::End(result) => return result.map_err(CommandError::Bridge),
        }
    }
}

fn unreachable_bridge(socket: &Path, script: &str, error: &io::Error) -> CommandError {
    let script = Path::new(SCRIPT_DIRECTORY).join(script);
    let remedy = if error.kind() == ErrorKind::PermissionDenied {
        "set SocketUser= in serf-deploy.socket to the agent's user, and restart that unit".to_owned()
    } else if error.kind() == ErrorKind::ConnectionRefused {
        "run `systemctl restart serf-deploy.socket` on that machine".to_owned()
    } else if matches!(script.try_exists(), Ok(false)) {
        format!("it only starts once there is a script, and {} does not exist", script.display())
    } else if Path::new("/run/systemd/system").is_dir() {
        "run `systemctl enable --now serf-deploy.path` on that machine, or look at `systemctl status serf-deploy.socket`".to_owned()
    } else {
        "it needs systemd, so use 'run' instead of 'root_script'".to_owned()
    };

    let (socket, cause) = (socket.display(), os_error(error));
    CommandError::Bridge(format!("cannot reach the deploy bridge at {socket}: {cause}; {remedy}"))
}

fn no_result() -> CommandError {
    CommandError::Bridge(format!("the deploy bridge has ended without a result; {READ_LOG}"))
}
