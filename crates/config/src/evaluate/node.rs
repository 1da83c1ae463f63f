//! The configuration of the node: its profile, the settings that the library applies, and its limits.

use serfdom::ConfigError;
use serfdom::proto::serf;
use serfdom::proto::serf::{PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN, USER_EVENT_MAX};
use serfdom::settings_table::Owner;
use serfdom_support::text::list;

use crate::collector::Collector;
use crate::diagnostic::{Fault, Kind};
use crate::keys;
use crate::profile::Profile;
use crate::settings::Settings;

/// The name of this machine, which is the default of `node_name`.
pub(super) fn host_name(collector: &mut Collector) -> String {
    match gethostname::gethostname().into_string() {
        Ok(name) => name,
        Err(name) => {
            let text = format!("Error determining hostname: {} is not UTF-8", name.display());
            collector.reject("node_name", text, "set a name with -node or 'node_name'");
            String::new()
        }
    }
}

pub(super) fn profile(collector: &mut Collector, settings: &Settings) -> Profile {
    let found = Profile::ALL.into_iter().find(|profile| profile.to_string() == settings.profile);
    if found.is_none() {
        let remedy = format!("valid profiles are {}", list(Profile::ALL));
        collector.reject("profile", format!("Unknown profile: {}", settings.profile), &remedy);
    }
    found.unwrap_or_default()
}

/// The values that the library applies. Those for joins are not among them: the agent makes its joins itself,
/// with its own messages and reloads.
pub(super) fn library_settings(collector: &mut Collector) -> serfdom::Settings {
    let mut library_settings = serfdom::Settings::new();
    for (key, value) in collector.values().with_defaults() {
        if keys::row(&key).is_none_or(|row| row.owner != Owner::Agent)
            && let Err(error) = library_settings.set(&key, value)
        {
            collector.reject(
                &key,
                format!("Invalid gossip settings: {}", serfdom::text::with_causes(&error)),
                "",
            );
        }
    }
    library_settings
}

/// The configuration of the profile, with the configured values in place of its own.
pub(super) fn configure(
    collector: &mut Collector,
    settings: &Settings,
    profile: Profile,
    library_settings: &serfdom::Settings,
) -> serfdom::Config {
    let mut node = profile.node(&settings.node_name);
    node.serf.replay_events = settings.replay_on_join;

    if let Err(error) = library_settings.apply(&mut node)
        && collector.is_complete()
    {
        collector.reject(&error.place, format!("Invalid gossip settings: {}", error.reason), "");
    }
    node
}

/// Sets what the node needs for the joins and the leave of the agent.
pub(super) fn set_join_and_leave(collector: &mut Collector, settings: &Settings, node: &mut serfdom::Config) {
    let has_addresses = !settings.start_join.is_empty() || !settings.retry_join.is_empty();
    node.awaits_join = has_addresses || !settings.discover.is_empty();

    // The agent may have raised the value that the library has applied.
    node.broadcast_timeout = settings.broadcast_timeout.to_std();

    if node.rejoin_after_leave && node.snapshot_path.is_none() {
        collector.warn("rejoin_after_leave", "'RejoinAfterLeave' enabled without snapshot file");
    }
}

/// Without seeds, the snapshot is the agent's only way back. With them, a machine that has moved would join two clusters.
pub(super) fn rejoins_after_signal(collector: &Collector, node: &serfdom::Config) -> bool {
    node.data_dir.is_some()
        && !node.awaits_join
        && collector.values().location("rejoin_after_leave").is_none()
}

/// Reports the settings with which the library would not start a node. It returns one error, so each is
/// corrected to find the next.
pub(super) fn validate_limits(collector: &mut Collector, mut node: serf::Config) {
    while let Err(error) = node.check() {
        match error {
            ConfigError::ProtocolVersion(version) => {
                let size = if version < PROTOCOL_VERSION_MIN { "low" } else { "high" };
                let range = format!("[{PROTOCOL_VERSION_MIN}, {PROTOCOL_VERSION_MAX}]");
                let text = format!("Protocol version '{version}' too {size}. Must be in range: {range}");
                collector.report(Kind::Start, "protocol", text, "");
                node.protocol_version = PROTOCOL_VERSION_MAX;
            }
            ConfigError::UserEventSizeLimit(_) => {
                collector.report(Kind::Start, "user_event_size_limit", error, "");
                node.user_event_size_limit = USER_EVENT_MAX;
            }
            ConfigError::Tags(_) => {
                let remedy = "every member stores all tags: shorten or remove some";
                collector.report_fault(Fault::TagSize, Kind::Start, "tags", error, remedy);
                node.tags.clear();
            }
            ConfigError::Name(_) => {
                collector.report(Kind::Start, "node_name", error, "");
                node.validate_node_names = false;
            }
            ConfigError::SiteWithoutTags => return collector.report(Kind::Start, "site", error, ""),
            ConfigError::Zero(key) => return collector.report(Kind::Start, key, error, ""),
            error => return collector.report(Kind::Start, "gossip", error, ""),
        }
    }
}
