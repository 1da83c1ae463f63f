//! The configuration directory of the machine's agent, and the files that commands add to it.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use serfdom::files::TemporaryFile;
pub(crate) use serfdom_config::setup_files::CONFIG_DIR;
use serfdom_config::setup_files::unreadable_files;

use crate::output::warn;

/// Where `serf setup` stores the agent's settings.
pub(crate) const SETTINGS_FILE: &str = "/etc/serf/agent.setup.json";
/// The start of the name of the directories into which `serf setup -reset` moves the old files.
pub(crate) const BEFORE_RESET: &str = "before-reset";
/// Where `serf setup -new` stores the admin key. Only root can read it.
pub(crate) const ADMIN_KEY_FILE: &str = "/etc/serf/admin.key";

/// The running agent doesn't notice these files before its next reload or start.
pub(crate) fn warn_of_unreadable_files() {
    for path in unreadable_files(Path::new(CONFIG_DIR)) {
        let path = path.display();
        warn(&format!(
            "this machine's agent won't start while only root can read {path}. Move it out of {CONFIG_DIR}, or give it \
             the group and the mode of {SETTINGS_FILE}"
        ));
    }
}

/// Writes a new file, and never replaces one. It appears whole, after `set_access` has decided who besides its owner
/// can read it.
pub(crate) fn create_file(
    path: &Path,
    content: &str,
    set_access: impl FnOnce(&TemporaryFile) -> io::Result<()>,
) -> io::Result<()> {
    // An agent skips this name, because it doesn't end in `.json`.
    let mut name = path.to_owned();
    name.as_mut_os_string().push(format!(".tmp.{}", std::process::id()));

    serfdom::files::remove_leftovers(path);
    let temporary = TemporaryFile::create(name, content.as_bytes())?;
    set_access(&temporary)?;
    fs::hard_link(temporary.path(), path)?;
    drop(temporary);

    // Not every system can sync a directory.
    if let Some(directory) = path.parent().and_then(|parent| File::open(parent).ok()) {
        let _ = directory.sync_all();
    }
    Ok(())
}
