//! Advice for a machine whose own agent doesn't answer. A bare `serf agent` would start a second one there, without
//! encryption, and take the ports of the real one.

use std::path::Path;

use serfdom_config::{HostNames, Kind, Sources, load};

use crate::config_dir::{CONFIG_DIR, SETTINGS_FILE};
use crate::output::escape_control;

const UNIT_FILES: [&str; 2] = ["/lib/systemd/system/serf.service", "/etc/systemd/system/serf.service"];
pub(super) const OTHER_ADDRESS: &str = "For an agent at another address, set -rpc-addr or SERF_RPC_ADDR.";

/// `None` if this machine has no agent of its own.
pub(super) fn advice() -> Option<String> {
    let directory = Path::new(CONFIG_DIR);
    let has_unit =
        Path::new("/run/systemd/system").is_dir() && UNIT_FILES.iter().any(|it| Path::new(it).exists());
    // Only root and the agent's group can look into the directory.
    let has_settings = match directory.read_dir() {
        Ok(entries) => entries.flatten().any(|it| it.path().extension().is_some_and(|it| it == "json")),
        Err(_) => directory.exists(),
    };

    let start = match (has_settings, has_unit) {
        (false, false) => return None,
        (false, true) => {
            return Some("This machine is not set up yet. Run `serf setup -help` to see how.".to_owned());
        }
        (true, true) => "`journalctl -u serf` shows why, and `systemctl start serf` starts it".to_owned(),
        _ if Path::new(SETTINGS_FILE).try_exists().unwrap_or(true) => {
            "`serf setup`, run as root, shows how to start it".to_owned()
        }
        _ => format!("Start it with its configuration: `serf agent -config-dir={CONFIG_DIR}`"),
    };
    Some(match first_error() {
        Some(error) => format!("This machine's agent can't start: {error}."),
        None => format!("This machine's agent doesn't seem to be running. {start}. {OTHER_ADDRESS}"),
    })
}

/// Without the errors that depend on who reads the configuration.
fn first_error() -> Option<String> {
    let loaded = load(&Sources { files: vec![CONFIG_DIR.into()], ..Sources::default() }, HostNames::Skip);
    let error = loaded.error()?;
    let is_certain =
        matches!(error.kind, Kind::Decode) || ["interface", "node_name"].contains(&error.key.as_str());
    is_certain.then(|| escape_control(error.to_string()))
}
