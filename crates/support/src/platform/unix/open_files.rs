//! The limit of open files (`RLIMIT_NOFILE`). Each connection uses one.

use std::sync::OnceLock;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Open files besides incoming connections: listeners, pipes of event handlers, outgoing connections, files.
const RESERVED: usize = 128;
/// `OPEN_MAX` of macOS, which may reject a higher soft limit although it has no hard limit.
const MACOS_MAX: u64 = 10240;

/// The soft limit that the agent was started with, if it has been raised. Scripts get it back.
pub(super) static INHERITED: OnceLock<u64> = OnceLock::new();

/// Raises the soft limit to the hard limit. Only programs that use `select` need the low default.
pub fn raise_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    // `None` means that there is no limit.
    let Some(soft) = current else { return };
    if maximum.is_some_and(|hard| soft >= hard) {
        return;
    }

    let mut result = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    if result.is_err() && soft < MACOS_MAX {
        result = setrlimit(Resource::Nofile, Rlimit { current: Some(MACOS_MAX), maximum });
    }

    if result.is_ok() {
        let _ = INHERITED.set(soft);
    }
}

/// Undoes [`raise_limit`], for the program that replaces this one.
pub(super) fn restore_limit() {
    if let Some(soft) = INHERITED.get() {
        let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(*soft), ..getrlimit(Resource::Nofile) });
    }
}

/// The number of files that the agent may open. It is the largest number if there is no limit.
pub fn limit() -> usize {
    let limit = getrlimit(Resource::Nofile).current;
    limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX)
}

/// Returns a warning if this number of connections may need more open files than the limit allows.
pub fn check_limit(connections: usize) -> Option<String> {
    let limit = limit();
    let needed = RESERVED + connections;

    let remedy = "raise it (`ulimit -n`, or LimitNOFILE= in a unit), or lower 'gossip.max_streams'";
    (limit < needed)
        .then(|| format!("the limit of open files is {limit}, but {needed} may be needed: {remedy}"))
}
