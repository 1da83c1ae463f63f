//! Root's side of the bridge. One process answers one request.

use std::fs::{File, TryLockError};
use std::future::pending;
use std::io::{self, PipeWriter};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::{Command, Stdio};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::maybe_done;
use rustix::fs::{Mode, fchmod};
use serfdom_discovery::deploy::{LEFTOVERS, check_version};
use serfdom_discovery::service::{Service, Strictness};
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf, pipe};
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::time::{sleep, timeout};

use super::processes::{POLL_INTERVAL, Processes};
use super::wire::{FRAME_MAX, Frame, RUNTIME_DIRECTORY, Request};
use super::{Installation, check_script_name, script};
use crate::platform::{Signal, SignalKind, listen_for};
use crate::shell::{CommandError, ERROR_GRACE};
use crate::text::{os_error, printable};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// What root's login would have. Nothing is inherited.
const ENVIRONMENT: [(&str, &str); 5] = [
    ("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"),
    ("LANG", "C.UTF-8"),
    ("HOME", "/root"),
    ("USER", "root"),
    ("LOGNAME", "root"),
];

/// The way of a script's output to the agent.
struct Pipes<'a> {
    script_end: PipeWriter,
    output: &'a mut pipe::Receiver,
    frames: &'a Sender<Frame>,
}

/// Answers the connection on standard input with the scripts in a directory. Standard error gets a log for root.
pub async fn serve(directory: &Path) -> io::Result<()> {
    let (reader, writer) = connection()?.into_split();
    let mut terminate = listen_for(SignalKind::Terminate)?;
    let (output, script_end) = io::pipe()?;
    // A command that has switched to another user can otherwise not write to /dev/stderr.
    fchmod(&script_end, Mode::from(0o622))?;
    let mut output = pipe::Receiver::from_owned_fd(OwnedFd::from(output))?;
    let (frames, queue) = mpsc::channel(1);

    let answer = async {
        let pipes = Pipes { script_end, output: &mut output, frames: &frames };
        let result = answer(directory, reader, &mut terminate, pipes).await;
        if let Err(error) = &result {
            eprintln!("{error}");
        }
        let _ = frames.send(Frame::End(result)).await;
        drop(frames);
    };
    tokio::join!(answer, forward(queue, writer));

    // A process that has been spared may still have the output open, and would die of a closed pipe.
    let mut sink = tokio::io::sink();
    tokio::select! {
        _ = tokio::io::copy(&mut output, &mut sink) => {}
        _ = terminate.recv() => {}
    }
    Ok(())
}

fn connection() -> io::Result<UnixStream> {
    let stream = std::os::unix::net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    stream.peer_addr().map_err(|_| {
        io::Error::other(
            "standard input is not a connection of the agent; only serf-deploy.socket starts this",
        )
    })?;

    stream.set_nonblocking(true)?;
    UnixStream::from_std(stream)
}

async fn forward(mut queue: Receiver<Frame>, mut writer: OwnedWriteHalf) {
    // Even without the agent, the output is read, so that a script can print while it cleans up.
    while let Some(frame) = queue.recv().await {
        let _ = frame.write(&mut writer).await;
    }
}

async fn answer(
    directory: &Path,
    mut reader: OwnedReadHalf,
    terminate: &mut Signal,
    pipes: Pipes<'_>,
) -> Result<(), String> {
    let admitted = admit(directory, &mut reader).await;
    let (request, path) = admitted.map_err(|cause| format!("the deploy bridge refuses: {cause}"))?;
    if request.check_only {
        return Ok(());
    }

    let stop = async {
        tokio::select! {
            _ = reader.read_u8() => {}
            _ = terminate.recv() => {}
        }
    };
    run(&path, &request.installation, pipes, stop).await.map_err(|error| match error {
        CommandError::Stopped => "the deploy bridge has stopped the script".to_owned(),
        error => error.to_string(),
    })
}

/// Returns a valid request, with the path of its script.
async fn admit(directory: &Path, reader: &mut OwnedReadHalf) -> Result<(Request, PathBuf), String> {
    let request = timeout(REQUEST_TIMEOUT, Request::read(reader)).await;
    let request = request.map_err(|_| format!("no request has arrived within {REQUEST_TIMEOUT:?}"))??;

    let Installation { version, service, id, port } = &request.installation;
    check_script_name(&request.script)?;
    check_version(version).map_err(|error| printable(&error.to_string()))?;
    let service = Service { id: id.as_str().into(), ..Service::new(service, *port) };
    service.validate(Strictness::Strict).map_err(|error| printable(&error.to_string()))?;

    let path = std::path::absolute(directory.join(&request.script)).map_err(|error| os_error(&error))?;
    script::check(&path)?;
    Ok((request, path))
}

async fn run(
    path: &Path,
    installation: &Installation,
    Pipes { script_end, output, frames }: Pipes<'_>,
    stop: impl Future<Output = ()>,
) -> Result<(), CommandError> {
    let mut stop = pin!(stop);
    let locks = tokio::select! {
        // An agent that has given up must not get its script started.
        biased;
        () = &mut stop => return Err(CommandError::Stopped),
        locks = lock_script(path, frames) => locks?,
    };

    eprintln!("running a script: path={} version={}", path.display(), installation.version);
    let mut copy = pin!(maybe_done(copy(output, frames)));
    let mut processes = start(path, installation, script_end)
        .map_err(|source| CommandError::Start { name: path.display().to_string(), source })?;

    let outcome = tokio::select! {
        outcome = processes.supervise(stop) => outcome,
        never = copy.as_mut().then(|()| pending()) => never,
    };
    drop(locks);

    let _ = timeout(ERROR_GRACE, copy).await;
    if !outcome.leftovers.is_empty() {
        let names = printable(&Vec::from_iter(outcome.leftovers).join(", "));
        let text = format!("{LEFTOVERS}: {names}; start an application with systemctl");
        eprintln!("{text}");
        note(frames, &text).await;
    }
    outcome.result
}

fn start(path: &Path, installation: &Installation, output: PipeWriter) -> io::Result<Processes> {
    let mut command = Command::new(path);
    command.env_clear().envs(ENVIRONMENT).envs(installation.variables()).current_dir("/");
    command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
    Processes::start(command)
}

/// Waits until no process of an earlier run is left. The script itself is no lock, because an editor replaces that file.
async fn lock_script(script: &Path, frames: &Sender<Frame>) -> io::Result<Vec<File>> {
    // Links can give one script several names, and a script may point its own name at a new release.
    let mut locks = vec![lock(script, frames).await?];
    let target = script.canonicalize()?;
    if lock_name(&target) != lock_name(script) {
        locks.push(lock(&target, frames).await?);
    }
    Ok(locks)
}

fn lock_name(script: &Path) -> String {
    format!("lock{}", script.to_string_lossy().replace('/', "-"))
}

async fn lock(script: &Path, frames: &Sender<Frame>) -> io::Result<File> {
    let path = Path::new(RUNTIME_DIRECTORY).join(lock_name(script));
    let file = File::options().append(true).create(true).mode(0o600).open(path)?;

    let mut has_waited = false;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::Error(error)) => return Err(error),
            Err(TryLockError::WouldBlock) if has_waited => {}
            Err(TryLockError::WouldBlock) => {
                note(frames, "waiting for an earlier run of this script to end").await
            }
        }
        has_waited = true;
        sleep(POLL_INTERVAL).await;
    }
}

async fn copy(output: &mut pipe::Receiver, frames: &Sender<Frame>) {
    let mut buffer = vec![0; FRAME_MAX];
    while let Ok(length @ 1..) = output.read(&mut buffer).await {
        let _ = frames.send(Frame::Output(buffer[..length].to_vec())).await;
    }
}

/// Adds a line of the bridge's own to the output.
async fn note(frames: &Sender<Frame>, text: &str) {
    let _ = frames.send(Frame::Output(format!("[{text}]\n").into_bytes())).await;
}
