//! `serf setup -reset`: frees a clone, or a machine that moves to another cluster. It moves files aside, and deletes none.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serfdom_client::os_error;
use serfdom_config::Config;
use serfdom_config::setup_files::invitation_in;
use tokio::time::sleep;

use super::files::{INVITATION_FILE, data_dir, not_written, share, unused_name};
use super::service::{self, Service};
use super::{resolver, stdin, timeout_of};
use crate::admin::read_key_file;
use crate::command::Result;
use crate::commands::token::is_token_file;
use crate::config_dir::{ADMIN_KEY_FILE, BEFORE_RESET, CONFIG_DIR, SETTINGS_FILE};
use crate::connect::{connect_with_secret, in_time};
use crate::flags::Flags;
use crate::output::{Output, escape_control, warn};

/// The settings that tie a machine to its cluster.
const TIES: [&str; 7] =
    ["identity", "encrypt_key", "keyring_file", "snapshot_path", "retry_join", "start_join", "discover"];
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) async fn run(config: &Config, flags: &Flags, out: &mut Output) -> Result {
    let (data_dir, config_dir) = (data_dir(config), Path::new(CONFIG_DIR));
    let files = [data_files(data_dir)?, config_files()?].concat();
    let resolver_files = resolver::written_files();
    if files.is_empty() && resolver_files.is_empty() {
        out.line("There is nothing to reset.");
        report_what_stays(config, out);
        return Ok(());
    }

    out.line(escape_control(format!(
        "This stops the agent of '{}', and moves these files aside. The machine forgets its cluster, its tokens and \
         its registered services.",
        config.settings.node_name
    )));
    for path in &files {
        out.line(format!("    {}", escape_control(path.display().to_string())));
    }
    if !resolver_files.is_empty() {
        out.line(format!("It also undoes `serf setup -dns`, by deleting {}.", resolver_files.join(", ")));
    }
    if flags.is_on("dry-run") {
        return Ok(());
    }
    if !flags.is_on("force") && !stdin::confirm("Go on?").await? {
        return Err("Nothing was changed. To reset without this question, add -force.".into());
    }

    let _lock = stop_agent(config, flags, out).await?;
    resolver::undo();
    // The agent writes files as it stops. The settings go last, because a second run needs them to find the data.
    move_aside(&data_files(data_dir)?, data_dir, out)?;
    move_aside(&config_files()?, config_dir, out)?;
    out.line("The old files still hold secrets, so delete them once you no longer need them.");

    report_what_stays(config, out);
    out.line("To join a cluster, pass an invitation to `serf setup`.");
    Ok(())
}

/// The steps that make a machine fresh again, as the end of a sentence.
pub(super) fn start_over(config: &Config) -> String {
    let steps: Vec<_> = ["run `serf setup -reset`".to_owned()].into_iter().chain(edits(config)).collect();
    steps.join(", ") + ", and then run this again"
}

/// What ties the machine to its cluster in files that also have other settings of the user.
fn edits(config: &Config) -> Vec<String> {
    let edit = |key| {
        let file = config.file_of(key).filter(|file| file.exists() && !is_ours(file))?;
        Some(format!("remove '{key}' from {}", file.display()))
    };
    TIES.into_iter().filter_map(edit).collect()
}

fn report_what_stays(config: &Config, out: &mut Output) {
    for edit in edits(config) {
        warn(&format!("to finish, {edit}"));
    }
    if Path::new(ADMIN_KEY_FILE).exists() {
        out.line(format!(
            "{ADMIN_KEY_FILE} stays, because it may be the only copy. It controls the former cluster, so move it off \
             this machine."
        ));
    }
}

fn is_ours(path: &Path) -> bool {
    let is_settings = path.to_string_lossy().starts_with(SETTINGS_FILE);
    is_settings || path == INVITATION_FILE || is_token_file(path) || invitation_in(path).is_some()
}

fn config_files() -> Result<Vec<PathBuf>> {
    let mut files = entries(Path::new(CONFIG_DIR))?;
    files.retain(|path| path.is_file() && is_ours(path));
    files.sort_by_key(|path| path == SETTINGS_FILE);
    Ok(files)
}

fn data_files(directory: &Path) -> Result<Vec<PathBuf>> {
    let stays = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_admin_key = path.is_file() && read_key_file(&path.to_string_lossy()).is_ok();
        name.starts_with(BEFORE_RESET) || name == "lost+found" || is_admin_key
    };
    Ok(entries(directory)?.into_iter().filter(|path| !stays(path)).collect())
}

/// Sorted by name.
fn entries(directory: &Path) -> Result<Vec<PathBuf>> {
    if !directory.exists() {
        return Ok(Vec::new());
    }

    let paths = fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<_> =
        paths.map_err(|error| format!("Error reading {}: {}.", directory.display(), os_error(&error)))?;
    paths.sort();
    Ok(paths)
}

/// Returns the lock of the data directory, which keeps another agent from starting there.
async fn stop_agent(config: &Config, flags: &Flags, out: &mut Output) -> Result<Option<File>> {
    if matches!(Service::find(), Service::Systemd) {
        service::disable(out)?;
    }

    let Ok(lock) = File::open(data_dir(config).join("lock")) else { return Ok(None) };
    let is_in_use = || matches!(lock.try_lock(), Err(TryLockError::WouldBlock));
    if is_in_use()
        && let Ok(agent) = connect_with_secret(config).await
    {
        out.line("Stopping the agent...");
        // The lock shows whether that has worked.
        let _ = in_time(agent.leave()).await;
    }

    let started = Instant::now();
    while is_in_use() {
        if started.elapsed() >= timeout_of(flags) {
            let directory = data_dir(config).display();
            return Err(format!("An agent is still using {directory}. Stop it, and run this again.").into());
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(Some(lock))
}

/// The files stay inside their directory, because that may be a disk of its own.
fn move_aside(files: &[PathBuf], directory: &Path, out: &mut Output) -> Result {
    if files.is_empty() {
        return Ok(());
    }

    let aside = unused_name(directory.join(BEFORE_RESET).display().to_string());
    fs::create_dir(&aside).and_then(|()| share(&aside, None, 0o700)).map_err(not_written(&aside))?;
    for path in files {
        let target = aside.join(path.file_name().unwrap_or_default());
        move_path(path, &target).map_err(not_written(&target))?;
    }
    out.line(format!("Moved the old files to {}.", aside.display()));
    Ok(())
}

/// In a container, the kernel refuses to rename a directory that has come with the image.
fn move_path(from: &Path, to: &Path) -> io::Result<()> {
    match fs::rename(from, to) {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices && from.is_dir() => {}
        result => return result,
    }

    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        move_path(&from.join(&name), &to.join(&name))?;
    }
    fs::remove_dir(from)
}
