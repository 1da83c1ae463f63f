//! The files that `-dns` adds to the machine, apart from the resolver's own. The package's `prerm` deletes them too.

use std::fs;
use std::path::Path;

use serfdom_client::os_error;

use super::service::{Service, is_active, output_of, systemctl};

const HEADER: &str =
    "# Written by `serf setup -dns`. `serf setup -reset` deletes it, and so does removing the package.";

const WAIT_UNIT: &str = "serf-resolver-wait.service";
pub(super) const WAIT_FILE: &str = "/etc/systemd/system/serf-resolver-wait.service";
/// These keep the managers of the network away from the link of `serf-resolver.service`.
pub(super) const NETWORKD_FILE: &str = "/etc/systemd/network/00-serf-resolver.network";
pub(super) const NETWORK_MANAGER_FILE: &str = "/etc/NetworkManager/conf.d/serf-resolver.conf";

/// Makes programs wait for the names at boot. Returns whether that is new.
pub(super) fn add_wait_at_boot() -> Result<bool, String> {
    if !matches!(Service::find(), Service::Systemd) {
        return Ok(false);
    }

    let has_changed = write(WAIT_FILE, include_str!("resolver_wait.service"))?;
    let is_new = has_changed || systemctl(&["is-enabled", WAIT_UNIT]).is_err();
    if is_new {
        systemctl(&["enable", WAIT_UNIT])?;
    }
    Ok(is_new)
}

pub(super) fn remove_wait_at_boot() -> Result<(), String> {
    if Path::new(WAIT_FILE).exists() {
        systemctl(&["disable", "--now", WAIT_UNIT])?;
        remove(WAIT_FILE)?;
        systemctl(&["daemon-reload"])?;
    }
    Ok(())
}

pub(super) fn exempt_link() -> Result<(), String> {
    let is_installed = |file: &str| Path::new(file).parent().is_some_and(Path::is_dir);

    // This takes effect at the next start. A reload would apply all other files anew as well, which deletes the addresses,
    // routes and rules of programs such as keepalived.
    if is_installed(NETWORKD_FILE) {
        write(NETWORKD_FILE, "[Match]\nName=serf-resolver*\n\n[Link]\nUnmanaged=yes\n")?;
    }

    // NetworkManager has a rule for such links, but containers lack the udev for it. This reload touches no connection.
    let text = "[device-serf-resolver]\nmatch-device=interface-name:serf-resolver*\nmanaged=0\n";
    if is_installed(NETWORK_MANAGER_FILE) && write(NETWORK_MANAGER_FILE, text)? && is_active("NetworkManager")
    {
        output_of("nmcli", &["general", "reload", "conf"])?;
    }
    Ok(())
}

pub(super) fn remove_exemptions() -> Result<(), String> {
    remove(NETWORKD_FILE)?;
    remove(NETWORK_MANAGER_FILE)
}

/// The text of a file without the header that [`write`] adds.
pub(super) fn read(path: &str) -> Option<String> {
    let text = fs::read_to_string(path).ok()?;
    Some(text.trim_start_matches(HEADER).trim_start().to_owned())
}

/// Returns whether the file has changed.
pub(super) fn write(path: &str, text: &str) -> Result<bool, String> {
    if read(path).as_deref() == Some(text) {
        return Ok(false);
    }

    let file = Path::new(path);
    serfdom::files::replace(file, format!("{HEADER}\n{text}").as_bytes())
        // systemd warns of a unit that not everybody can read, and systemd-networkd doesn't run as root.
        .and_then(|()| super::files::share(file, Some(0), 0o644))
        .map_err(|error| format!("cannot write {path}: {}", os_error(&error)))?;
    Ok(true)
}

pub(super) fn remove(path: &str) -> Result<(), String> {
    if !Path::new(path).exists() {
        return Ok(());
    }
    serfdom::files::remove(Path::new(path))
        .map_err(|error| format!("cannot delete {path}: {}", os_error(&error)))
}
