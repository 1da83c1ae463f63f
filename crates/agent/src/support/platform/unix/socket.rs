//! The RPC socket in the file system.

use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{Mode, fchmod};
use socket2::{Domain, SockAddr, Socket, Type};
pub(crate) use tokio::net::UnixListener;

use crate::api::rpc::listener::{BACKLOG, ClientStream};
use crate::support::files::directory_of;
use crate::support::text::os_error;

/// Mode of the socket file: only its owner can connect.
const MODE: u32 = 0o600;
/// How long to wait while another agent holds the lock of the directory.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause between two attempts to take the lock.
const LOCK_POLL: Duration = Duration::from_millis(10);

/// Checks that a path is free, or belongs to a socket.
pub(crate) fn check_path(path: &Path) -> io::Result<()> {
    match path.metadata() {
        Ok(found) if !found.file_type().is_socket() => Err(ErrorKind::AddrInUse.into()),
        _ => Ok(()),
    }
}

/// Waits for the next client.
pub(crate) async fn accept(listener: &UnixListener) -> io::Result<ClientStream> {
    let (stream, _) = listener.accept().await?;
    let from = match stream.peer_cred().map(|process| (process.uid(), process.pid())) {
        Ok((uid, Some(pid))) => format!("unix:uid={uid},pid={pid}"),
        Ok((uid, None)) => format!("unix:uid={uid}"),
        Err(_) => "unix".into(),
    };
    let (reader, writer) = stream.into_split();
    Ok(ClientStream { reader: Box::new(reader), writer: Box::new(writer), from })
}

/// The file of a Unix socket of this agent. Dropping this removes the file, unless another file has replaced it.
#[derive(Debug)]
pub(crate) struct SocketFile {
    path: PathBuf,
    /// Device and inode number.
    identity: (u64, u64),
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
pub(crate) fn bind(path: &Path) -> Result<(UnixListener, SocketFile), String> {
    // Two agents that find the same dead socket must not remove each other's new socket.
    let _lock = lock_directory(directory_of(path));
    let error = |problem: &str, remedy: &str| {
        let hint = format!("{remedy}set another path with -rpc-addr or 'rpc_addr'");
        format!("Error starting RPC listener: listen unix {}: bind: {problem}\n    ({hint})", path.display())
    };
    let system_error = |cause: io::Error| {
        let remedy = match cause.kind() {
            ErrorKind::NotFound => "create its directory, or ",
            ErrorKind::PermissionDenied => "allow the agent's user to write to its directory, or ",
            _ => "",
        };
        error(&os_error(&cause), remedy)
    };
    if let Ok(found) = path.symlink_metadata() {
        if !found.file_type().is_socket() {
            return Err(error("file exists", "the file is not a socket: remove it, or "));
        }
        match probe(path).map_err(|error| error.kind()) {
            Err(ErrorKind::ConnectionRefused) => fs::remove_file(path).map_err(system_error)?,
            Err(ErrorKind::NotFound) => {}
            Err(ErrorKind::PermissionDenied) => {
                return Err(error(
                    "permission denied",
                    "another user's agent may listen there: stop it, or ",
                ));
            }
            _ => return Err(error("address already in use", "another agent listens there: stop it, or ")),
        }
    }
    make_socket(path).map_err(system_error)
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
    socket.listen(BACKLOG.cast_signed())?;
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

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::sync::{Arc, Barrier};

    use super::*;
    use crate::api::rpc::listener::BoundListener;
    use crate::config::RpcAddress;
    use crate::support::files::testing::Directory;

    fn bind(path: &Path) -> Result<BoundListener, String> {
        BoundListener::bind(&RpcAddress::Unix(path.to_owned()))
    }

    fn bind_error(path: &Path) -> String {
        let text = bind(path).expect_err("it cannot be bound");
        let start = format!("Error starting RPC listener: listen unix {}: bind: ", path.display());
        let text = text.strip_prefix(&start).expect("it names the path").to_owned();
        assert!(text.contains("\n    (") && text.ends_with(')'), "{text}: a remedy");
        text
    }

    #[tokio::test]
    async fn socket_file_is_private_and_removed_on_drop() {
        let directory = Directory::new();
        let path = directory.path().join("rpc.sock");
        let (_, file) = bind(&path).expect("a free path").open().expect("it opens");
        let mode = fs::metadata(&path).expect("it is there").permissions().mode();
        assert_eq!(mode & 0o777, MODE);
        drop(file);
        assert!(!path.exists());
    }

    #[tokio::test]
    async fn dead_socket_is_replaced_and_live_socket_is_not() {
        let directory = Directory::new();
        let path = directory.path().join("rpc.sock");
        let live = bind(&path).expect("a free path");
        assert!(bind_error(&path).starts_with("address already in use\n    (another agent listens there"));
        // A killed agent does not remove its socket file.
        let BoundListener::Unix(listener, file) = live else { panic!("a path") };
        std::mem::forget(file);
        drop(listener);
        assert!(path.exists());
        let next = bind(&path).expect("a dead socket");
        assert!(bind_error(&path).starts_with("address already in use"));
        drop(next);
        assert!(!path.exists());
    }

    #[tokio::test]
    async fn file_that_is_no_socket_is_not_replaced() {
        let directory = Directory::new();
        let file = directory.write("file", "precious");
        let link = directory.path().join("link");
        symlink(directory.path().join("nowhere"), &link).expect("a link");
        for path in [&file, &link, &directory.path().to_owned()] {
            assert!(bind_error(path).starts_with("file exists\n    (the file is not a socket"));
        }
        assert_eq!(fs::read(&file).expect("it is there"), b"precious");
        assert!(fs::symlink_metadata(&link).expect("it is there").is_symlink());
    }

    #[tokio::test]
    async fn socket_of_another_agent_is_not_removed_on_drop() {
        let directory = Directory::new();
        let path = directory.path().join("rpc.sock");
        let ours = bind(&path).expect("a free path");
        fs::remove_file(&path).expect("it is there");
        let theirs = bind(&path).expect("a free path");
        drop(ours);
        assert!(path.exists());
        drop(theirs);
        assert!(!path.exists());
    }

    #[tokio::test]
    async fn missing_directory_is_reported() {
        let directory = Directory::new();
        let text = bind_error(&directory.path().join("none/rpc.sock"));
        assert_eq!(
            text,
            "no such file or directory\n    \
             (create its directory, or set another path with -rpc-addr or 'rpc_addr')"
        );
    }

    #[test]
    fn dead_socket_is_replaced_by_only_one_of_many_agents() {
        const AGENTS: usize = 8;
        let directory = Directory::new();
        for round in 0..20 {
            let path = directory.path().join(format!("{round}.sock"));
            drop(std::os::unix::net::UnixListener::bind(&path).expect("a dead socket"));
            let start = Arc::new(Barrier::new(AGENTS));
            let agents: Vec<_> = (0..AGENTS)
                .map(|_| {
                    let (path, start) = (path.clone(), start.clone());
                    std::thread::spawn(move || {
                        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build();
                        let runtime = runtime.expect("a runtime");
                        let _inside = runtime.enter();
                        start.wait();
                        let bound = bind(&path);
                        start.wait();
                        bound.is_ok()
                    })
                })
                .collect();
            let bound = agents.into_iter().filter_map(|agent| agent.join().ok()).filter(|&bound| bound);
            assert_eq!(bound.count(), 1);
        }
    }
}
