//! Logs in to the machine's own agent with the secret from its configuration, for a user who can read that.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serfdom_client::{Address, Client, DialError, Error};
use serfdom_config::{Config, rpc_access};
use tokio::net::UnixStream;

use crate::config_dir::CONFIG_DIR;

const ROOT: u32 = 0;
const GROUP_READS: u32 = 0o040;

/// `None` if the secret doesn't apply, so that the caller goes on without one.
///
/// The secret never goes to a port, because any local user can listen there while the agent is stopped. The files are
/// read for each connection, so a command that keeps running follows a new secret.
pub(super) async fn connect(address: &str) -> Option<Result<Client, Error>> {
    let wanted = socket_path(address)?;
    let access = rpc_access(Path::new(CONFIG_DIR))?;
    let socket = socket_path(&access.address).filter(|path| path.is_absolute())?;
    if wanted != socket && fs::canonicalize(wanted).ok()? != fs::canonicalize(socket).ok()? {
        return None;
    }

    // Any other error is final. If the caller tried again, it might reach an agent that has just started, and lack its secret.
    match log_in(socket, &access.secret, &access.file).await? {
        // The agent hasn't restarted since the secret was added, so it may need none.
        Err(Error::Agent(_)) => None,
        connection => Some(connection),
    }
}

/// For the commands that manage a configuration, and so can't do without its secret. `file` has that secret.
///
/// `None` if the listener isn't known to be the agent. On a port, it must belong to root, this user, or the owner of that
/// file or of the data directory.
pub(super) async fn connect_as_configured(config: &Config, file: &Path) -> Option<Result<Client, Error>> {
    let (address, secret) = (&config.settings.rpc_addr, config.settings.rpc_auth.as_str());
    if let Some(socket) = socket_path(address) {
        return log_in(socket, secret, file).await;
    }

    #[cfg(target_os = "linux")]
    if let serfdom_config::RpcAddress::Tcp(bound) = config.rpc_addr {
        let paths = [Some(Path::new("/proc/self")), Some(file), config.node.data_dir.as_deref()];
        let trusted: Vec<u32> =
            paths.iter().filter_map(|path| Some((*path)?.metadata().ok()?.uid())).collect();
        let owners = super::default_port::owners_of(bound.port(), |_| true).ok()?;
        if owners.is_empty() {
            let source = std::io::ErrorKind::ConnectionRefused.into();
            return Some(Err(DialError::Connect { address: address.clone(), source }.into()));
        }
        if owners.iter().any(|owner| *owner != ROOT && !trusted.contains(owner)) {
            return None;
        }
    }
    Some(Client::connect(address, secret).await)
}

/// `None` if the listener's user couldn't read the file with the secret.
async fn log_in(socket: &Path, secret: &str, file: &Path) -> Option<Result<Client, Error>> {
    let stream = match UnixStream::connect(socket).await {
        Ok(stream) => stream,
        Err(source) => return Some(Err(DialError::Unix { path: socket.into(), source }.into())),
    };
    let listener = stream.peer_cred().ok()?;
    if !can_read(listener.uid(), listener.gid(), &file.metadata().ok()?) {
        return None;
    }

    let (reader, writer) = stream.into_split();
    Some(Client::connect_over((Box::new(reader), Box::new(writer)), secret.into()).await)
}

fn socket_path(address: &str) -> Option<&Path> {
    match Address::parse(address) {
        Ok(Address::Unix(path)) => Some(path),
        _ => None,
    }
}

/// Whether a process with this user and group has the secret anyway.
fn can_read(user: u32, group: u32, file: &Metadata) -> bool {
    user == ROOT || user == file.uid() || (group == file.gid() && file.mode() & GROUP_READS != 0)
}
