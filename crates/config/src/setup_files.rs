//! The files that `serf setup` writes, and what they mean for the others in their directory.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Map, Value};
use serfdom::text::json::without_comments;
use serfdom::trust::{Credential, read_credential};
use serfdom_support::files::{directory_of, read_text};
use serfdom_support::platform::files::{is_only_for_root, reading_group};

/// This name sorts right after the package's `agent.json`, so nearly every file that a user adds overrides it.
pub const SETTINGS: &str = "agent.setup.json";
pub const INVITATION: &str = "invitation.json";
/// The name of the agent's user, and of the only group that may read its secrets.
pub const USER: &str = "serf";
/// The command that puts that user into that group.
pub const CREATE_GROUP: &str = "groupadd -f --system serf && usermod -g serf serf";

/// The keys that `serf invite` writes.
const INVITATION_KEYS: [&str; 6] = ["identity", "node_name", "encrypt_key", "gossip", "retry_join", "bind"];

/// The credential in a file that has an invitation and no other settings.
pub fn invitation_in(path: &Path) -> Option<Credential> {
    let text = read_text(path).ok()?.text;
    let settings: Map<String, Value> = serde_json::from_str(&without_comments(&text)).ok()?;
    if settings.keys().any(|key| !INVITATION_KEYS.contains(&key.as_str())) {
        return None;
    }
    read_credential(settings.get("identity")?.as_str()?).ok()
}

/// Whether two invitations are for the same names in the same cluster, so that one can replace the other.
pub fn has_same_holder(one: &Credential, other: &Credential) -> bool {
    one.cluster() == other.cluster() && one.invitation().names == other.invitation().names
}

/// The credential in a file, if that is somebody else's invitation in the directory of a machine that is set up.
pub fn stray_invitation(path: &Path) -> Option<Credential> {
    let directory = directory_of(path);
    if path.ends_with(INVITATION) || !directory.join(SETTINGS).exists() {
        return None;
    }

    let found = invitation_in(path)?;
    let own = invitation_in(&directory.join(INVITATION))?;
    (!has_same_holder(&found, &own)).then_some(found)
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
