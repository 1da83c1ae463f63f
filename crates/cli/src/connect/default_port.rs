//! Whether the default port has precedence over the socket of an agent.
//!
//! Any local user can listen on a free port, and would then receive tokens and keys.

use std::fs::{File, Metadata, metadata};
use std::io;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serfdom_config::setup_files::DATA_DIR;
use serfdom_config::{first_typo, rpc_access};

use super::SERVICE_SOCKET;
use crate::config_dir::{CONFIG_DIR, SETTINGS_FILE};

const ROOT: u32 = 0;
const PORT: u16 = 7373;
/// The state of a listener, as the tables of the kernel write it.
const LISTENING: &str = "0A";

/// Why the socket has precedence.
#[derive(PartialEq)]
pub(super) enum Port {
    /// Another user could take it before the connection.
    Free,
    /// It does not belong to root, this user or the socket's owner.
    Foreign,
}

/// `None` if the port has precedence, or `address` is no agent's socket.
pub(super) fn yields_to(address: &str) -> Option<Port> {
    let socket = metadata(address.strip_prefix("unix:")?).ok();
    let process = metadata("/proc/self").ok()?;
    let owners = owners_of(PORT, receives_localhost).ok()?;

    if owners.is_empty() {
        return socket.map(|_| Port::Free);
    }

    let others: Vec<_> = owners.into_iter().filter(|owner| ![ROOT, process.uid()].contains(owner)).collect();
    if others.is_empty() {
        return None;
    }
    let agent = socket.or_else(|| data_dir_of_stopped(address))?.uid();
    others.iter().any(|owner| *owner != agent).then_some(Port::Foreign)
}

/// The data directory of an agent from `serf setup` that has this socket whenever it runs. Both have the same owner.
fn data_dir_of_stopped(address: &str) -> Option<Metadata> {
    let has_socket = Path::new(SETTINGS_FILE).exists()
        && match rpc_access(Path::new(CONFIG_DIR)) {
            Some(access) => access.address == address,
            // A typo hides the address, and is a likely reason why the agent has stopped.
            None => address == SERVICE_SOCKET && first_typo(Path::new(CONFIG_DIR)).is_some(),
        };
    metadata(DATA_DIR).ok().filter(|_| has_socket)
}

/// The users that listen on a port. `is_relevant` gets each listener's address in hexadecimal digits.
pub(super) fn owners_of(port: u16, is_relevant: fn(&str) -> bool) -> io::Result<Vec<u32>> {
    let mut owners = owners_in("/proc/net/tcp", port, is_relevant)?;
    owners.extend(owners_in("/proc/net/tcp6", port, is_relevant).unwrap_or_default());
    Ok(owners)
}

fn owners_in(table: &str, port: u16, is_relevant: fn(&str) -> bool) -> io::Result<Vec<u32>> {
    let suffix = format!(":{port:04X}");
    let mut owners = Vec::new();
    for line in BufReader::new(File::open(table)?).lines().skip(1) {
        let line = line?;
        let columns: Vec<_> = line.split_whitespace().collect();

        // The listeners precede the connections, of which a server has many.
        let [_, local, _, LISTENING, _, _, _, user, ..] = columns[..] else { break };
        if local.strip_suffix(&suffix).is_some_and(is_relevant) {
            owners.push(user.parse().unwrap_or(u32::MAX));
        }
    }
    Ok(owners)
}

/// Whether a listener on this address may get the connections to 127.0.0.1. Its last word decides, also for IPv6.
fn receives_localhost(address: &str) -> bool {
    let word = |octets| format!("{:08X}", u32::from_ne_bytes(octets));
    address.ends_with(&word([0, 0, 0, 0])) || address.ends_with(&word([127, 0, 0, 1]))
}
