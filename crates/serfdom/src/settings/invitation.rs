//! The settings of an invitation. The agent follows the same rules.

use std::path::{Path, PathBuf};

use super::values::Settings;
use crate::config::Config;

/// The name of the keyring in the data directory.
const KEYRING_FILE: &str = "keyring";

impl Settings {
    /// The keyring file that an invited node creates if it is missing. An invitation has only the first gossip key, so a
    /// file must store the later ones. `text` returns the value of a key, or an empty text.
    #[doc(hidden)]
    pub fn invitation_keyring(text: impl Fn(&str) -> String) -> Option<PathBuf> {
        let given = |key| Some(text(key)).filter(|value| !value.is_empty());
        if given("identity").is_none() || given("encrypt_key").is_none() {
            return None;
        }

        let default = || Some(Path::new(&given("data_dir")?).join(KEYRING_FILE));
        given("keyring_file").map(PathBuf::from).or_else(default)
    }

    /// The key and the text of a warning, if roles protect a node less than its settings suggest.
    #[doc(hidden)]
    pub fn invitation_warning(config: &Config) -> Option<(&'static str, &'static str)> {
        if config.credential.is_none() {
            return config.trust_audit.then_some(("trust_audit", "has no effect without 'identity'"));
        }

        let is_plain = config.gossip.keys.is_empty() && config.keyring_file.is_none();
        is_plain.then_some((
            "identity",
            "gossip is not encrypted, so a revoked machine can still read everything",
        ))
    }
}

pub(super) fn log_warnings(config: &Config) {
    if let Some((key, text)) = Settings::invitation_warning(config) {
        log::warn!(target: "serf", "{key}: {text}");
    }

    // The agent refuses this, but a program may still set the field.
    if config.credential.is_some() && config.data_dir.is_none() {
        log::warn!(target: "serf", "identity: a restart forgets revocations and new keys; set 'data_dir'");
    }
}
