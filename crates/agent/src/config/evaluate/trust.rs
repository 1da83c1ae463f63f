//! The settings `identity` and `trust_audit`.

use std::path::Path;

use serfdom::ConfigError;
use serfdom::trust::{TrustError, read_credential};

use crate::config::collector::Collector;
use crate::config::diagnostic::Kind;
use crate::config::settings::Settings;

/// The name of the keyring in the data directory.
const KEYRING_FILE: &str = "keyring";

/// An invitation has only the first gossip key. A revocation replaces it, so a file must store the later ones.
pub(super) fn set_default_keyring(collector: &Collector, settings: &mut Settings) {
    let [identity, data_dir] = ["identity", "data_dir"].map(|key| collector.values().get::<String>(key));
    if identity.is_empty() || settings.encrypt_key.is_empty() {
        return;
    }

    if settings.keyring_file.is_empty() && !data_dir.is_empty() {
        settings.keyring_file = Path::new(&data_dir).join(KEYRING_FILE).display().to_string();
    }
    settings.keyring_create = !settings.keyring_file.is_empty();
}

pub(super) fn evaluate(collector: &mut Collector, settings: &Settings, node: &mut serfdom::Config) {
    let identity: String = collector.values().get("identity");
    node.serf.trust_audit = collector.values().get("trust_audit");
    if identity.is_empty() {
        if node.serf.trust_audit {
            collector.warn("trust_audit", "has no effect without 'identity'");
        }
        return;
    }

    match read_credential(&identity) {
        Ok(credential) => node.serf.credential = Some(credential),
        Err(error) => {
            let remedy = "use the file that `serf invite` has printed";
            return collector.reject("identity", format!("Invalid identity: {error}"), remedy);
        }
    }
    if !settings.keyring_file.is_empty() {
        node.keyring_file = Some(settings.keyring_file.clone().into());
    }

    if node.data_dir.is_none() && collector.is_complete() {
        let text =
            "Invalid identity: the agent has no data directory, so a restart would undo each revocation";
        collector.reject("identity", text, "set -data-dir or 'data_dir'");
    }
    if settings.encrypt_key.is_empty() && settings.keyring_file.is_empty() {
        collector.warn("identity", "gossip is not encrypted, so a revoked machine can still read everything");
    }
    if let Err(ConfigError::Trust(error)) = node.serf.check() {
        let is_name = matches!(error, TrustError::WrongName { .. });
        let remedy = if is_name { "set a name that fits with -node, or invite this machine" } else { "" };
        collector.report(Kind::Start, "identity", format!("Invalid identity: {error}"), remedy);
    }
}
