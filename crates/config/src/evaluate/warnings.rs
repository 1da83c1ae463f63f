//! Warnings about settings that are valid, but probably do not do what was intended.

use std::time::Duration;

use serfdom::duration::GoDuration;
use serfdom::settings_table as table;
use serfdom_support::exposure::exposure_warning;
use serfdom_support::files::directory_of;

use super::joins;
use crate::address;
use crate::address::HostNames;
use crate::collector::Collector;
use crate::diagnostic::{Kind, Location};
use crate::settings::Settings;
use crate::setup_files::sharing_warning;

/// Minimum of `retry_interval` and `broadcast_timeout`.
const WAIT_MIN: Duration = Duration::from_secs(1);
/// A shorter token can be guessed. In bytes.
const TOKEN_MIN: usize = 16;

pub(super) fn warn_of_role(collector: &mut Collector, settings: &Settings) {
    if !settings.role.is_empty() {
        collector.report(Kind::Note, "role", "Deprecation warning: 'Role' has been replaced with 'Tags'", "");
    }
}

pub(super) fn raise_short_waits(collector: &mut Collector, settings: &mut Settings) {
    raise_short_wait(collector, "retry_interval", "RetryInterval", &mut settings.retry_interval);
    raise_short_wait(collector, "broadcast_timeout", "BroadcastTimeout", &mut settings.broadcast_timeout);
}

/// `go_name` is the name of the setting in the warning of HashiCorp's agent.
fn raise_short_wait(collector: &mut Collector, key: &str, go_name: &str, wait: &mut GoDuration) {
    if wait.to_std() < WAIT_MIN {
        collector.warn(key, format!("'{go_name}' is too low. Setting to 1s"));
        *wait = WAIT_MIN.into();
    }
}

pub(super) fn warn_of_doubtful_values(collector: &mut Collector, settings: &Settings) {
    if (1..TOKEN_MIN).contains(&settings.rpc_auth.len()) {
        let text =
            format!("a token of fewer than {TOKEN_MIN} characters can be guessed; use a longer random token");
        collector.warn("rpc_auth", text);
    }

    joins::validate(collector, settings);

    warn_of_metrics_address(collector, "statsd_addr", &settings.statsd_addr);
    warn_of_metrics_address(collector, "statsite_addr", &settings.statsite_addr);

    if settings.keyring_create && (settings.keyring_file.is_empty() || settings.encrypt_key.is_empty()) {
        collector.warn("keyring_create", "has no effect without 'keyring_file' and 'encrypt_key'");
    }
}

fn warn_of_metrics_address(collector: &mut Collector, key: &str, written: &str) {
    if written.is_empty() {
        return;
    }

    if let Err(error) = address::resolve(written, None, HostNames::Skip) {
        let remedy = address::remedy(written, "write HOST:PORT or [IPV6]:PORT");
        collector.warn(key, format!("{error}, so no metrics are sent; {remedy}"));
    }
}

/// Warns of files with a secret that other users can read.
pub(super) fn warn_of_exposed_secrets(collector: &mut Collector, settings: &Settings) {
    for row in table::rows().filter(|row| row.is_secret) {
        if let Some(Location::Position(path, ..)) = collector.values().location(row.key)
            && let Some(text) = exposure_warning(path)
        {
            collector.warn(row.key, text);
        }
    }

    if let Some(text) =
        collector.values().file_of("identity").and_then(|file| sharing_warning(directory_of(file)))
    {
        collector.warn("identity", text);
    }
    if let Some(text) = exposure_warning(settings.keyring_file.as_ref()) {
        collector.warn("keyring_file", text);
    }
}
