//! The settings `identity` and `trust_audit`.

use serfdom::ConfigError;
use serfdom::trust::{TrustError, read_credential};

use crate::collector::Collector;
use crate::diagnostic::Kind;
use crate::settings::Settings;

pub(super) fn set_default_keyring(collector: &Collector, settings: &mut Settings) {
    if let Some(path) = serfdom::Settings::invitation_keyring(|key| collector.values().get(key)) {
        settings.keyring_file = path.display().to_string();
        settings.keyring_create = true;
    }
}

fn warn(collector: &mut Collector, node: &serfdom::Config) {
    if let Some((key, text)) = serfdom::Settings::invitation_warning(node) {
        collector.warn(key, text);
    }
}

pub(super) fn evaluate(collector: &mut Collector, settings: &Settings, node: &mut serfdom::Config) {
    let identity: String = collector.values().get("identity");
    if identity.is_empty() {
        return warn(collector, node);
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
    warn(collector, node);
    if let Err(ConfigError::Trust(error)) = node.serf.check() {
        let is_name = matches!(error, TrustError::WrongName { .. });
        let remedy = if is_name { "set a name that fits with -node, or invite this machine" } else { "" };
        collector.report(Kind::Start, "identity", format!("Invalid identity: {error}"), remedy);
    }
}
