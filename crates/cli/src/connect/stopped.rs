//! Advice for a machine whose own agent doesn't answer. A bare `serf agent` would start a second one there, without
//! encryption, and take the ports of the real one.

use std::path::Path;

use serfdom_config::{HostNames, Kind, Loaded, Sources, load};

use crate::config_dir::{BEFORE_RESET, CONFIG_DIR, SETTINGS_FILE};
use crate::output::escape_control;

const UNIT_FILES: [&str; 2] = ["/lib/systemd/system/serf.service", "/etc/systemd/system/serf.service"];
pub(super) const OTHER_ADDRESS: &str = "For an agent at another address, set -rpc-addr or SERF_RPC_ADDR.";

/// `None` if this machine has no agent of its own.
pub(super) fn advice() -> Option<String> {
    let directory = Path::new(CONFIG_DIR);
    let has_unit =
        Path::new("/run/systemd/system").is_dir() && UNIT_FILES.iter().any(|it| Path::new(it).exists());
    let entries = directory.read_dir().into_iter().flatten().flatten();
    let names: Vec<String> = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    // Only root and the agent's group can look into the directory.
    let is_hidden = directory.exists() && directory.read_dir().is_err();
    let has_settings = is_hidden || names.iter().any(|name| name.ends_with(".json"));

    // The settings that a reset leaves behind would start an agent without encryption.
    let loaded = load(&Sources { files: vec![CONFIG_DIR.into()], ..Sources::default() }, HostNames::Skip);
    let is_reset = names.iter().any(|name| name.starts_with(BEFORE_RESET))
        && loaded.config.file_of("identity").is_none();
    if let Some(error) = certain_error(&loaded) {
        return Some(format!("This machine's agent can't start: {error}."));
    }
    if is_reset || (has_unit && !has_settings) {
        return Some("This machine is not set up. Run `serf setup -help` to see how.".to_owned());
    }
    if !has_settings {
        return None;
    }

    let start = if has_unit {
        "`journalctl -u serf` shows why, and `systemctl start serf` starts it".to_owned()
    } else if is_hidden || Path::new(SETTINGS_FILE).exists() {
        "`serf setup`, run as root, shows how to start it".to_owned()
    } else {
        format!("Start it with its configuration: `serf agent -config-dir={CONFIG_DIR}`")
    };
    Some(format!("This machine's agent doesn't seem to be running. {start}. {OTHER_ADDRESS}"))
}

/// The first error, unless it may depend on who reads the configuration.
fn certain_error(loaded: &Loaded) -> Option<String> {
    let error = loaded.error()?;
    let is_certain = error.kind == Kind::Decode || ["interface", "node_name"].contains(&error.key.as_str());
    is_certain.then(|| escape_control(error.to_string()))
}
