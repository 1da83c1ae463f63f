//! Decides what goes into the file of settings. A second run only mends what no longer holds, or what a flag asks for.

use std::net::IpAddr;
use std::path::Path;

use serde_json::json;
use serfdom::DEFAULT_PORT;
use serfdom::internal::is_own_address;
use serfdom_config::followed::Following;
use serfdom_config::setup_files::DATA_DIR;
use serfdom_config::{Config, Loaded};

use super::address::{self, Choice};
use super::files::Settings;
use crate::command::Result;
use crate::commands::token::new_secret;
use crate::config_dir::SETTINGS_FILE;
use crate::connect::SERVICE_SOCKET;
use crate::flags::Flags;

/// The package writes this file, and a purge deletes it. Its loopback address only keeps a new agent off the network.
const PACKAGE_FILE: &str = "/etc/serf/agent.json";

/// `saved` is the file of an earlier run, and `source` the address from which this machine has reached a seed.
pub(super) fn complete(
    saved: Option<Settings>,
    loaded: &Loaded,
    flags: &Flags,
    source: Option<IpAddr>,
) -> Result<Settings> {
    let (config, is_new) = (&loaded.config, saved.is_none());
    let mut settings = saved.unwrap_or_default();

    let lasting = [
        ("data_dir", json!(DATA_DIR), config.node.data_dir.as_deref() == Some(Path::new(DATA_DIR))),
        ("rejoin_after_leave", json!(true), config.node.rejoin_after_leave),
    ];
    for (key, value, is_in_effect) in lasting {
        if config.file_of(key).is_none_or(|file| is_new && file == PACKAGE_FILE && is_in_effect) {
            settings.insert(key.into(), value);
        }
    }
    if is_new {
        settings.extend(listeners(config)?);
    }

    if let Some(Choice { bind, interface }) = choose_address(loaded, flags, source, is_new)? {
        settings.insert("bind".into(), bind.into());
        set_or_remove(&mut settings, "interface", interface);
    }
    if let Some(advertise) = flags.given_text("advertise") {
        set_or_remove(&mut settings, "advertise", Some(advertise).filter(|it| !it.is_empty()));
    }
    Ok(settings)
}

fn set_or_remove(settings: &mut Settings, key: &str, value: Option<String>) {
    match value {
        Some(value) => settings.insert(key.into(), value.into()),
        None => settings.shift_remove(key),
    };
}

/// The listeners for production, without those that the user has set.
fn listeners(config: &Config) -> Result<Settings> {
    let mut settings = vec![
        ("rpc_addr", json!(SERVICE_SOCKET)),
        ("dns_addr", json!("127.0.0.1:8600")),
        ("http_addr", json!("127.0.0.1:7374")),
    ];

    // Commands send the secret only to a Unix socket, so one for a port would lock out root.
    match config.file_of("rpc_addr").filter(|_| !config.settings.rpc_addr.starts_with("unix:")) {
        None => settings.extend([("rpc_auth", json!(new_secret()?)), ("rpc_socket_public", json!(true))]),
        Some(file) if config.settings.rpc_auth.is_empty() => {
            return Err(format!(
                "Nothing was changed, because {} sets 'rpc_addr' to a port without 'rpc_auth', so every local user could \
                 announce services to the cluster. Remove 'rpc_addr' there, and commands will use the agent's socket. To keep \
                 the port, set 'rpc_auth' too.",
                file.display()
            )
            .into());
        }
        Some(_) => {}
    }

    let missing = settings.into_iter().filter(|(key, _)| config.file_of(key).is_none());
    Ok(missing.map(|(key, value)| (key.to_owned(), value)).collect())
}

/// `None` if the address stays as it is.
fn choose_address(
    loaded: &Loaded,
    flags: &Flags,
    source: Option<IpAddr>,
    is_new: bool,
) -> Result<Option<Choice>> {
    let config = &loaded.config;
    let port = if is_new { DEFAULT_PORT } else { config.node.bind.port() };

    match (flags.given_text("bind"), flags.given_text("iface").filter(|name| !name.is_empty())) {
        (Some(bind), interface) => return Ok(Some(Choice { bind, interface })),
        (None, Some(name)) => {
            let ip = address::on_interface(&name, source)?;
            return Ok(Some(Choice::following(name, ip, port)));
        }
        (None, None) => {}
    }

    let is_placeholder = |file: &Path| file == PACKAGE_FILE && config.node.bind.ip().is_loopback();
    let has_users_bind =
        config.file_of("bind").is_some_and(|file| file != SETTINGS_FILE && !is_placeholder(file));
    if has_users_bind || !(is_new || has_lost_address(loaded)) {
        return Ok(None);
    }
    if config.file_of("interface").is_some_and(|file| file != SETTINGS_FILE) {
        return Ok(Some(Choice { bind: "0.0.0.0".to_owned(), interface: None }));
    }

    let towards_seed = source.map(|source| Choice::around(address::towards_seed(source)?, port));
    if !is_new && matches!(config.following, Following::Waiting) {
        // The lease may only be late, and what is left may be a floating address or that of a VPN.
        return Ok(towards_seed.and_then(Result::ok).filter(|choice| choice.interface.is_some()));
    }
    towards_seed.unwrap_or_else(|| Choice::around(address::without_seed()?, port)).map(Some)
}

/// Whether the machine lacks the pinned address, or the followed interface has none that the agent would take.
fn has_lost_address(loaded: &Loaded) -> bool {
    let has_bad_interface = loaded.diagnostics.iter().any(|it| it.is_error() && it.key == "interface");
    has_bad_interface || !is_own_address(loaded.config.node.bind)
}

/// A line about the address, if the file of settings decides it.
pub(super) fn describe_address(config: &Config) -> Option<String> {
    let ip = config.node.bind.ip();
    match &config.following {
        Following::At(_) => Some(address::describe(ip, Some(&config.settings.interface))),
        Following::Pinned(_) => Some(address::describe(ip, None)),
        Following::No | Following::Waiting => None,
    }
}
