//! Whether the default port has precedence over the socket of an agent.
//!
//! Any local user can listen on a free port, and would then receive tokens and keys.

use std::fs::{File, metadata};
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::MetadataExt;

const ROOT: u32 = 0;
/// 7373 and the state of a listener, as the tables of the kernel write them.
const PORT: &str = ":1CCD";
const LISTENING: &str = "0A";

/// Whether `address` is an existing socket, and the port does not belong to root, this user or the socket's owner.
/// A free port yields too: another user could take it before the connection.
pub(super) fn yields_to(address: &str) -> bool {
    let Some(Ok(socket)) = address.strip_prefix("unix:").map(metadata) else { return false };
    let (Ok(process), Ok(mut owners)) = (metadata("/proc/self"), owners_in("/proc/net/tcp")) else {
        return false;
    };
    owners.extend(owners_in("/proc/net/tcp6").unwrap_or_default());

    let trusted = [ROOT, process.uid(), socket.uid()];
    owners.is_empty() || owners.iter().any(|owner| !trusted.contains(owner))
}

/// The users that listen on the port.
fn owners_in(table: &str) -> io::Result<Vec<u32>> {
    let mut owners = Vec::new();
    for line in BufReader::new(File::open(table)?).lines().skip(1) {
        let line = line?;
        let columns: Vec<_> = line.split_whitespace().collect();

        // The listeners precede the connections, of which a server has many.
        let [_, local, _, LISTENING, _, _, _, user, ..] = columns[..] else { break };
        if local.ends_with(PORT) {
            owners.push(user.parse().unwrap_or(u32::MAX));
        }
    }
    Ok(owners)
}
