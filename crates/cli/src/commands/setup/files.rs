//! The files that `serf setup` adds to the configuration directory.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use serfdom::text::json::without_comments;
use serfdom::trust::{AdminKey, Credential};
use serfdom_client::os_error;
use serfdom_config::setup_files::{DATA_DIR, can_replace, invitation_in, unreadable_files};
use serfdom_config::{Config, HostNames, Loaded, Sources, load_with_unsaved};
use serfdom_support::files::read_text;
use serfdom_support::json::to_string_pretty;
use serfdom_support::platform::files::check_directory_access;

use crate::command::{Failure, Result, failed};
use crate::config_dir::{ADMIN_KEY_FILE, CONFIG_DIR, SETTINGS_FILE, create_file};
use crate::output::{Output, warn};

pub(super) const INVITATION_FILE: &str = "/etc/serf/invitation.json";

pub(super) type Settings = serde_json::Map<String, serde_json::Value>;

/// The configuration directory, with the files that are still to be written.
#[derive(Default)]
pub(super) struct Draft {
    existing: BTreeSet<PathBuf>,
    /// The copies of this machine's invitation, and those of other invitations.
    own_copies: Vec<PathBuf>,
    strays: Vec<PathBuf>,
    pub(super) settings: Option<Settings>,
    pub(super) invitation: Option<String>,
    pub(super) admin_key: Option<AdminKey>,
    /// The path and the text of a token's file.
    pub(super) token: Option<(PathBuf, String)>,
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

    /// Keeps invitations that were copied into the directory from counting as settings. The user may delete them at any
    /// time, so the machine needs an `invitation.json` of its own.
    pub(super) fn leave_out_copies(&mut self, given: Option<&Credential>) {
        // Whoever has started the agent without this command has chosen a file for the invitation.
        let is_managed = Path::new(SETTINGS_FILE).exists() || !Path::new(DATA_DIR).join("keyring").exists();
        let saved = invitation_in(Path::new(INVITATION_FILE));
        let Some(own) = saved.as_ref().or(given).filter(|_| is_managed) else { return };

        for path in self.existing.clone().into_iter().filter(|path| path != INVITATION_FILE) {
            let list = match invitation_in(&path) {
                Some(found) if found.invitation().id == own.invitation().id => &mut self.own_copies,
                Some(found) if !can_replace(&found, own, Path::new(CONFIG_DIR)) => &mut self.strays,
                _ => continue,
            };
            self.existing.remove(&path);
            list.push(path);
        }
    }

    /// The settings that an earlier run has written, with the user's edits.
    pub(super) fn saved_settings(&self) -> Result<Option<Settings>> {
        if !Path::new(SETTINGS_FILE).exists() {
            return Ok(None);
        }

        let text = read_text(Path::new(SETTINGS_FILE)).map_err(failed("Error"))?.text;
        let settings = serde_json::from_str(&without_comments(&text));
        settings
            .map_err(|error| format!("Error reading {SETTINGS_FILE}: {error}. Nothing was changed.").into())
    }

    /// The configuration that the agent would have after [`Self::save`].
    pub(super) fn load(&self) -> Loaded {
        let settings = self.settings.as_ref().map(|settings| (SETTINGS_FILE.into(), text_of(settings)));
        let invitation = self.invitation.clone().map(|text| (INVITATION_FILE.into(), text));
        let unsaved: BTreeMap<PathBuf, String> =
            [settings, invitation, self.token.clone()].into_iter().flatten().collect();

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
        if let Some((path, _)) = &self.token {
            out.line(format!("Would write {}", path.display()));
        }
        if self.invitation.is_some() {
            out.line(format!("Would write {INVITATION_FILE}"));
        }
        if self.admin_key.is_some() {
            out.line(format!("Would write {ADMIN_KEY_FILE}"));
        }
    }

    /// The invitation makes the machine a member, so everything that a member needs precedes it.
    pub(super) fn save(&self, config: &Config, group: Option<u32>, out: &mut Output) -> Result {
        let directory = Path::new(CONFIG_DIR);
        if !directory.exists() {
            let create = || fs::create_dir(directory).and_then(|()| share(directory, group, 0o750));
            create().map_err(not_written(directory))?;
        }

        if let Some(settings) = &self.settings {
            save_settings(&text_of(settings), group, out)?;
        }
        if let Some(((path, text), secret_file)) = self.token.as_ref().zip(config.file_of("rpc_auth")) {
            create_file(path, text, |file| file.copy_access_from(secret_file)).map_err(not_written(path))?;
            out.line(format!("Wrote {}, with the hash of Prometheus's token.", path.display()));
        }
        if let Some(key) = &self.admin_key {
            let path = pending_key_file(key.cluster());
            create_file(&path, &format!("{}\n", *key.to_text()), |_| Ok(())).map_err(not_written(&path))?;
        }
        if let Some(invitation) = &self.invitation {
            let path = Path::new(INVITATION_FILE);
            create_file(path, invitation, |file| share(file.path(), group, 0o640))
                .map_err(not_written(path))?;
            out.line(format!(
                "Wrote {INVITATION_FILE}, with this machine's identity and the encryption key."
            ));
        }

        // The agent doesn't start if it can't read one of the files in its directory.
        if unreadable_files(directory).contains(&INVITATION_FILE.into()) {
            share(Path::new(INVITATION_FILE), group, 0o640)
                .map_err(not_written(Path::new(INVITATION_FILE)))?;
        }
        for path in &self.own_copies {
            share(path, group, 0o640).map_err(not_written(path))?;
            out.line(format!(
                "You can delete {}, because {INVITATION_FILE} has the same invitation.",
                path.display()
            ));
        }
        for path in &self.strays {
            warn(&format!(
                "{} is another machine's invitation, so move it out of {CONFIG_DIR}",
                path.display()
            ));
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

/// The user may have added comments to a former version, so that stays under another name.
fn save_settings(text: &str, group: Option<u32>, out: &mut Output) -> Result {
    let path = Path::new(SETTINGS_FILE);
    if !path.exists() {
        create_file(path, text, |file| share(file.path(), group, 0o640)).map_err(not_written(path))?;
        out.line(format!("Wrote {SETTINGS_FILE}, with the agent's settings."));
        return Ok(());
    }

    let former = unused_name(format!("{SETTINGS_FILE}.before"));
    fs::hard_link(path, &former).map_err(not_written(&former))?;
    serfdom::files::replace(path, text.as_bytes()).map_err(not_written(path))?;
    out.line(format!("Updated {SETTINGS_FILE}. Its former version is {}.", former.display()));
    Ok(())
}

/// The prefix with the date and the time, and with a number if that name is taken.
pub(super) fn unused_name(prefix: String) -> PathBuf {
    let name = format!("{prefix}-{}", chrono::Local::now().format("%Y%m%d-%H%M%S"));
    let mut path = PathBuf::from(&name);
    for number in 2.. {
        if !path.exists() {
            break;
        }
        path = format!("{name}-{number}").into();
    }
    path
}

/// The one that the agent has, or will get.
pub(super) fn data_dir(config: &Config) -> &Path {
    config.node.data_dir.as_deref().unwrap_or_else(|| Path::new(DATA_DIR))
}

/// Where a new admin key waits until its cluster exists. So a key under the final name is never a leftover, and a cluster
/// is never without its key.
pub(super) fn pending_key_file(cluster: u64) -> PathBuf {
    format!("{ADMIN_KEY_FILE}.{cluster:016x}").into()
}

fn text_of(settings: &Settings) -> String {
    to_string_pretty(settings) + "\n"
}

pub(super) fn not_written(path: &Path) -> impl FnOnce(io::Error) -> Failure {
    move |error| {
        format!("Error writing {}: {}. Fix that, and run this again.", path.display(), os_error(&error))
            .into()
    }
}

/// Lets the agent's group read a file or a directory. Without such a group, only the owner can.
#[cfg(unix)]
pub(super) fn share(path: &Path, group: Option<u32>, mode: u32) -> io::Result<()> {
    use std::os::unix::fs::{PermissionsExt, chown};

    chown(path, None, group)?;
    fs::set_permissions(path, fs::Permissions::from_mode(if group.is_some() { mode } else { mode & 0o700 }))
}

#[cfg(not(unix))]
pub(super) fn share(_: &Path, _: Option<u32>, _: u32) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}
