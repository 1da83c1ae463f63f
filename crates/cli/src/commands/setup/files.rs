//! The files that `serf setup` adds to the configuration directory.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use serde_json::{Map, Value};
use serfdom::trust::AdminKey;
use serfdom_client::os_error;
use serfdom_config::{Config, HostNames, Loaded, Sources, load_with_unsaved};
use serfdom_support::json::to_string_pretty;
use serfdom_support::platform::files::check_directory_access;

use super::service::agent_group;
use crate::command::{Failure, Result};
use crate::config_dir::{ADMIN_KEY_FILE, CONFIG_DIR, create_file};
use crate::output::Output;

/// This name sorts right after the package's `agent.json`, so nearly every file that a user adds overrides it.
pub(super) const SETTINGS_FILE: &str = "/etc/serf/agent.setup.json";
pub(super) const INVITATION_FILE: &str = "/etc/serf/invitation.json";

/// The configuration directory, with the files that are still to be written.
#[derive(Default)]
pub(super) struct Draft {
    existing: BTreeSet<PathBuf>,
    pub(super) settings: Option<Map<String, Value>>,
    pub(super) invitation: Option<String>,
    pub(super) admin_key: Option<AdminKey>,
}

impl Draft {
    pub(super) fn open() -> Result<Self> {
        let directory = Path::new(CONFIG_DIR);
        let writable = if directory.exists() { directory } else { Path::new("/etc") };
        check_directory_access(writable).map_err(|error| match error.kind() {
            ErrorKind::PermissionDenied => {
                format!(
                    "You may not write to {CONFIG_DIR}. Run this as root, for example with `sudo serf setup`."
                )
            }
            _ => format!("Cannot write to {CONFIG_DIR}: {}.", os_error(&error)),
        })?;

        let paths = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
        let existing =
            paths.filter(|path| path.to_string_lossy().ends_with(".json") && !path.is_dir()).collect();
        Ok(Self { existing, ..Self::default() })
    }

    /// The configuration that the agent would have after [`Self::save`].
    pub(super) fn load(&self) -> Loaded {
        let settings = self.settings.as_ref().map(|settings| (SETTINGS_FILE.into(), text_of(settings)));
        let invitation = self.invitation.clone().map(|text| (INVITATION_FILE.into(), text));
        let unsaved: BTreeMap<PathBuf, String> = settings.into_iter().chain(invitation).collect();

        let files: BTreeSet<_> = self.existing.iter().chain(unsaved.keys()).cloned().collect();
        let sources = Sources { files: files.into_iter().collect(), ..Sources::default() };
        load_with_unsaved(&sources, &unsaved, HostNames::Resolve)
    }

    pub(super) fn preview(&self, out: &mut Output) {
        if let Some(settings) = &self.settings {
            let mut shown = settings.clone();
            shown.entry("rpc_auth").and_modify(|secret| *secret = "A RANDOM SECRET".into());
            out.text(format!("Would write {SETTINGS_FILE}:\n{}", text_of(&shown)));
        }
        if self.invitation.is_some() {
            out.line(format!("Would write {INVITATION_FILE}"));
        }
        if self.admin_key.is_some() {
            out.line(format!("Would write {ADMIN_KEY_FILE}"));
        }
    }

    /// The invitation makes the machine a member, so everything that a member needs precedes it.
    pub(super) fn save(&self, config: &Config, out: &mut Output) -> Result {
        let group = agent_group();
        let directory = Path::new(CONFIG_DIR);
        if !directory.exists() {
            let create = || fs::create_dir(directory).and_then(|()| share(directory, group, 0o750));
            create().map_err(not_written(directory))?;
        }

        let mut write_shared = |path: &str, text: &str, purpose: &str| -> Result {
            let path = Path::new(path);
            create_file(path, text, |file| share(file.path(), group, 0o640)).map_err(not_written(path))?;
            out.line(format!("Wrote {}, with {purpose}.", path.display()));
            Ok(())
        };
        if let Some(settings) = &self.settings {
            write_shared(SETTINGS_FILE, &text_of(settings), "the agent's settings")?;
        }
        if let Some(key) = &self.admin_key {
            let path = pending_key_file(key.cluster());
            create_file(&path, &format!("{}\n", *key.to_text()), |_| Ok(())).map_err(not_written(&path))?;
        }
        if let Some(invitation) = &self.invitation {
            write_shared(INVITATION_FILE, invitation, "this machine's identity and the encryption key")?;
        }

        let pending =
            config.node.credential.as_ref().map(|credential| pending_key_file(credential.cluster()));
        if let Some(pending) = pending.filter(|path| path.exists() && !Path::new(ADMIN_KEY_FILE).exists()) {
            fs::rename(pending, ADMIN_KEY_FILE).map_err(not_written(Path::new(ADMIN_KEY_FILE)))?;
            out.line(format!("Wrote {ADMIN_KEY_FILE}, with the key that invites and revokes machines."));
        }
        Ok(())
    }
}

/// Where a new admin key waits until its cluster exists. So a key under the final name is never a leftover, and a cluster
/// is never without its key.
pub(super) fn pending_key_file(cluster: u64) -> PathBuf {
    format!("{ADMIN_KEY_FILE}.{cluster:016x}").into()
}

fn text_of(settings: &Map<String, Value>) -> String {
    to_string_pretty(settings) + "\n"
}

fn not_written(path: &Path) -> impl FnOnce(io::Error) -> Failure {
    move |error| {
        format!("Error writing {}: {}. Fix that, and run this again.", path.display(), os_error(&error))
            .into()
    }
}

/// Lets the agent's group read a file or a directory. Without such a group, only the owner can.
#[cfg(unix)]
fn share(path: &Path, group: Option<u32>, mode: u32) -> io::Result<()> {
    use std::os::unix::fs::{PermissionsExt, chown};

    chown(path, None, group)?;
    fs::set_permissions(path, fs::Permissions::from_mode(if group.is_some() { mode } else { mode & 0o700 }))
}

#[cfg(not(unix))]
fn share(_: &Path, _: Option<u32>, _: u32) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}
