//! The files that `serf setup` writes, and what they mean for the others in their directory.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Map, Value};
use serfdom::text::json::without_comments;
use serfdom::trust::{Credential, read_credential};
use serfdom_support::files::{directory_of, read_text};
use serfdom_support::platform::files::{is_only_for_root, reading_group};

/// The directory that the systemd unit reads.
pub const CONFIG_DIR: &str = "/etc/serf";
/// This name sorts right after the package's `agent.json`, so nearly every file that a user adds overrides it.
pub const SETTINGS: &str = "agent.setup.json";
pub const INVITATION: &str = "invitation.json";
pub const DATA_DIR: &str = "/var/lib/serf";
/// The name of the agent's user, and of the only group that may read its secrets.
pub const USER: &str = "serf";
/// The command that puts that user into that group.
pub const CREATE_GROUP: &str = "groupadd -f --system serf && usermod -g serf serf";

/// The keys that `serf invite` writes.
const INVITATION_KEYS: [&str; 6] = ["identity", "node_name", "encrypt_key", "gossip", "retry_join", "bind"];

/// The credential in a file that has an invitation and no other settings.
pub fn invitation_in(path: &Path) -> Option<Credential> {
    let settings = settings_in(path)?;
    if settings.keys().any(|key| !INVITATION_KEYS.contains(&key.as_str())) {
        return None;
    }
    read_credential(settings.get("identity")?.as_str()?).ok()
}

/// Whether `other` can replace the invitation `own` in a directory: it is for the same names in the same cluster, or for
/// the name under which the agent has last run. A member of a group may have got an invitation of its own, for example.
pub fn can_replace(other: &Credential, own: &Credential, directory: &Path) -> bool {
    let names = &other.invitation().names;
    let has_same_holder = other.cluster() == own.cluster() && *names == own.invitation().names;
    has_same_holder || has_run_as(names, directory)
}

fn has_run_as(name: &str, directory: &Path) -> bool {
    let settings = settings_in(&directory.join(SETTINGS)).unwrap_or_default();
    let data_dir = settings.get("data_dir").and_then(Value::as_str).unwrap_or(DATA_DIR);

    let mut node = serfdom::Config::lan(name);
    node.data_dir = Some(data_dir.into());
    serfdom::internal::last_owner(&node).is_some_and(|owner| owner.name == name)
}

fn settings_in(path: &Path) -> Option<Map<String, Value>> {
    serde_json::from_str(&without_comments(&read_text(path).ok()?.text)).ok()
}

/// The credential in a file, if that is somebody else's invitation in the directory of a machine that is set up.
pub fn stray_invitation(path: &Path) -> Option<Credential> {
    let directory = directory_of(path);
    if path.ends_with(INVITATION) || !directory.join(SETTINGS).exists() {
        return None;
    }

    let found = invitation_in(path)?;
    let own = invitation_in(&directory.join(INVITATION))?;
    (!can_replace(&found, &own, directory)).then_some(found)
}

/// The files that keep the agent from starting, because unlike the settings, only root can read them.
pub fn unreadable_files(directory: &Path) -> Vec<PathBuf> {
    if reading_group(&directory.join(SETTINGS)).as_deref() != Some(USER) {
        return Vec::new();
    }

    let paths = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter(|path| path.extension().is_some_and(|it| it == "json") && is_only_for_root(path)).collect()
}

/// A warning if another group can read the secrets that `serf setup` has written to a directory. Release 0.5.0 took the
/// user's primary group, which is often `nogroup`.
pub fn sharing_warning(directory: &Path) -> Option<String> {
    if !directory.join(SETTINGS).exists() {
        return None;
    }

    let mut groups =
        [SETTINGS, INVITATION].into_iter().filter_map(|name| reading_group(&directory.join(name)));
    let group = groups.find(|group| ![USER, "root"].contains(&group.as_str()))?;
    let directory = directory.display();
    Some(format!(
        "the group '{group}' can read the secrets in {directory}; run `{CREATE_GROUP} && chown -R --from=:{group} :{USER} \
         {directory}`, and stop and start the agent. If others use this machine, also replace its invitation and 'rpc_auth'"
    ))
}
