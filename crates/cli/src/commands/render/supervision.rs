//! Tells a renderer that is meant to run for good from one that a script uses for a while.

/// The names of the processes of supervisord, runit, s6, daemontools and OpenRC, as Linux shortens them.
#[cfg(unix)]
const SUPERVISORS: [&str; 5] = ["supervisord", "runsv", "s6-supervise", "supervise", "supervise-daemo"];

/// Whether a service manager has started this process. Under systemd, one wrapper script may stand between the two.
#[cfg(unix)]
pub(super) fn is_service() -> bool {
    use std::{env, fs, process};

    let parent = std::os::unix::process::parent_id();
    let parent_name = fs::read_to_string(format!("/proc/{parent}/comm")).unwrap_or_default();

    // CI jobs and desktop terminals inherit these variables. Before version 248, systemd only sets the first.
    let is_main = |id: String| id.parse().is_ok_and(|id| [process::id(), parent].contains(&id));
    let is_unit =
        env::var_os("INVOCATION_ID").is_some() && env::var("SYSTEMD_EXEC_PID").map_or(true, is_main);

    is_unit || parent == 1 || SUPERVISORS.contains(&parent_name.trim_end())
}

/// On Windows, the same signal announces a shutdown.
#[cfg(not(unix))]
pub(super) fn is_service() -> bool {
    true
}
