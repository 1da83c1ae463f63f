//! The RPC socket in the file system.

use std::fs::{File, Permissions, TryLockError};
use std::io::ErrorKind;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use rustix::fs::{Mode, fchmod};
use socket2::{Domain, SockAddr, SockRef, Socket, Type};
pub use tokio::net::UnixListener;
pub(crate) use tokio::net::UnixStream;

use crate::files::directory_of;
use crate::platform::{BACKLOG, SocketError};

/// Mode of the socket file: only its owner can connect.
const MODE: u32 = 0o600;
/// Mode of a socket to which every user can connect.
const PUBLIC_MODE: u32 = 0o666;
/// How long to wait while another agent holds the lock of the directory.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause between two attempts to take the lock.
const LOCK_POLL: Duration = Duration::from_millis(10);

/// Checks that a path is free, or belongs to a socket.
pub fn check_path(path: &Path) -> io::Result<()> {
    match path.metadata() {
        Ok(found) if !found.file_type().is_socket() => Err(ErrorKind::AddrInUse.into()),
        _ => Ok(()),
    }
}

/// Waits for the next client. Also returns its user and process, for the log.
pub async fn accept(listener: &UnixListener) -> io::Result<(UnixStream, String)> {
    let (stream, _) = listener.accept().await?;
    let from = match stream.peer_cred().map(|process| (process.uid(), process.pid())) {
        Ok((uid, Some(pid))) => format!("unix:uid={uid},pid={pid}"),
        Ok((uid, None)) => format!("unix:uid={uid}"),
        Err(_) => "unix".into(),
    };
    Ok((stream, from))
}

/// The file of a Unix socket of this agent. Dropping this removes the file, unless another file has replaced it.
#[derive(Debug)]
pub struct SocketFile {
    path: PathBuf,
    /// Device and inode number.
    identity: (u64, u64),
}

/// Lets every user connect, or takes that back from a socket that is public.
pub fn set_public(path: &Path, is_public: bool) -> io::Result<()> {
    let was_public = path.metadata()?.mode() & 0o777 == PUBLIC_MODE;
    if is_public == was_public {
        return Ok(());
    }
    fs::set_permissions(path, Permissions::from_mode(if is_public { PUBLIC_MODE } else { MODE }))
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if self.path.symlink_metadata().is_ok_and(|found| (found.dev(), found.ino()) == self.identity) {
            // If this fails, the next agent finds the socket dead and replaces it.
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Creates a socket at a path. Replaces a dead socket, which has no listener any more.
pub fn bind(path: &Path) -> Result<(UnixListener, SocketFile), SocketError> {
    // Two agents that find the same dead socket must not remove each other's new socket.
    let _lock = lock_directory(directory_of(path));
    remove_dead_socket(path)?;
    make_socket(path).map_err(system_error)
}

/// Takes over the listener of the previous process. `None` if its file is gone, so that no client can reach it.
pub fn adopt(path: &Path, socket: Socket) -> Option<(UnixListener, SocketFile)> {
    let found = path.symlink_metadata().ok().filter(|found| found.file_type().is_socket())?;
    socket.listen(BACKLOG).ok()?;
    let listener = UnixListener::from_std(socket.into()).ok()?;
    Some((listener, SocketFile { path: path.to_owned(), identity: (found.dev(), found.ino()) }))
}

pub fn copy(listener: &UnixListener) -> io::Result<Socket> {
    SockRef::from(listener).try_clone()
}

/// Fails if the path is taken by anything else.
fn remove_dead_socket(path: &Path) -> Result<(), SocketError> {
    let Ok(found) = path.symlink_metadata() else { return Ok(()) };
    if !found.file_type().is_socket() {
        let source = io::Error::new(ErrorKind::AlreadyExists, "file exists");
        return Err(SocketError { source, remedy: Some("the file is not a socket: remove it") });
    }

    match probe(path).map_err(|error| error.kind()) {
        Err(ErrorKind::ConnectionRefused) => fs::remove_file(path).map_err(system_error),
        Err(ErrorKind::NotFound) => Ok(()),
        Err(ErrorKind::PermissionDenied) => Err(SocketError {
            source: ErrorKind::PermissionDenied.into(),
            remedy: Some("another user's agent may listen there: stop it"),
        }),
        _ => Err(SocketError {
            source: ErrorKind::AddrInUse.into(),
            remedy: Some("another agent listens there: stop it"),
        }),
    }
}

fn system_error(source: io::Error) -> SocketError {
    let remedy = match source.kind() {
        ErrorKind::NotFound => Some("create its directory"),
        ErrorKind::PermissionDenied => Some("allow the agent's user to write to its directory"),
        _ => None,
    };
    SocketError { source, remedy }
}

/// Creates a socket to which only its owner can connect, at any moment. On Linux, the file is created with the mode of
/// the socket. Elsewhere, the mode is set before the socket listens, and until then all connections are refused.
fn make_socket(path: &Path) -> io::Result<(UnixListener, SocketFile)> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    let _ = fchmod(&socket, Mode::RUSR | Mode::WUSR);
    socket.bind(&SockAddr::unix(path)?)?;

    let made = path.symlink_metadata()?;
    let file = SocketFile { path: path.to_owned(), identity: (made.dev(), made.ino()) };
    if made.mode() & 0o777 != MODE {
        fs::set_permissions(path, Permissions::from_mode(MODE))?;
    }

    socket.listen(BACKLOG)?;
    socket.set_nonblocking(true)?;
    Ok((UnixListener::from_std(socket.into())?, file))
}

/// Connects to the socket, to check whether an agent listens there.
fn probe(path: &Path) -> io::Result<()> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    // Non-blocking, so that a live socket with a full queue does not block this agent.
    socket.set_nonblocking(true)?;
    socket.connect(&SockAddr::unix(path)?)
}

/// Locks a directory against other agents. Gives up after [`LOCK_TIMEOUT`], or at an error. The lock only matters if
/// two agents start at the same moment with the same path, which is a configuration error.
fn lock_directory(path: &Path) -> Option<File> {
    let directory = File::open(path).ok()?;
    let deadline = Instant::now() + LOCK_TIMEOUT;
    while matches!(directory.try_lock(), Err(TryLockError::WouldBlock)) && Instant::now() < deadline {
        std::thread::sleep(LOCK_POLL);
    }
    Some(directory)
}
