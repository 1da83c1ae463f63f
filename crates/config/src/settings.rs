//! The public view of the values of a configuration.
//!
//! It gets no further field, because that would break its users. A new setting is a row of `serfdom::settings_table`,
//! and `Values::get` returns its value.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serfdom::duration::GoDuration;
use serfdom_checks::CheckSettings;
use serfdom_support::duration_text;
use serfdom_templates::TemplateSettings;

use crate::handlers::HandlerSettings;
use crate::value_type::whole_number;

/// The values of the agent's main settings. For those of the node, see [`serfdom::Settings::keys`].
///
/// The key of a field is its name, unless stated otherwise. `docs/reference/configuration.md` in the repository describes
/// each key, with its default.
///
/// An empty text and zero mean that a setting is not set. [`load`](crate::load) replaces such a value with the
/// default. [`Settings::default`] and deserialization leave it empty.
#[derive(Clone, derive_more::Debug, Default, Deserialize, Serialize)]
#[debug("Settings({node_name})")] // Some values are secret.
#[serde(default)]
pub struct Settings {
    /// Name of this node. If it is not set, [`load`](crate::load) uses the host name.
    pub node_name: String,
    /// Value of the tag `role`. Deprecated: use `tags`.
    pub role: String,
    /// Tags of this node, without those of `role` and `tags_file`.
    pub tags: BTreeMap<String, String>,
    /// File that stores tags.
    pub tags_file: String,
    /// Address for gossip. It may have a host name.
    pub bind: String,
    /// Network interface to bind to.
    pub interface: String,
    /// Address that other members use for this node. It may have a host name.
    pub advertise: String,
    /// Key for gossip, in base64.
    pub encrypt_key: String,
    /// File that stores the keys for gossip.
    pub keyring_file: String,
    /// Whether the agent creates a missing `keyring_file` with `encrypt_key`.
    pub keyring_create: bool,
    /// Name of a [`Profile`](crate::Profile), in lower case.
    pub profile: String,
    /// File that stores members and clocks.
    pub snapshot_path: String,
    /// Longest wait until a leave or a change of tags has spread. It is raised to 1 s if it is shorter.
    #[serde(with = "duration_text")]
    pub broadcast_timeout: GoDuration,
    /// Lowest level of the log.
    pub log_level: String,
    /// Format of the log.
    pub log_format: String,
    /// Address of the RPC listener.
    pub rpc_addr: String,
    /// Token for clients.
    pub rpc_auth: String,
    /// Address of the HTTP API.
    pub http_addr: String,
    /// Address of the DNS server.
    pub dns_addr: String,
    /// Domain of the DNS server.
    pub dns_domain: String,
    /// Checks of the node.
    pub checks: Vec<CheckSettings>,
    /// Templates.
    pub templates: Vec<TemplateSettings>,
    /// Whether a join delivers earlier user events.
    pub replay_on_join: bool,
    /// Addresses to join at the start, one in each item.
    pub start_join: Vec<String>,
    /// Addresses and sources to join in the background, one in each item.
    pub retry_join: Vec<String>,
    /// Limit for the retries of `retry_join`.
    #[serde(deserialize_with = "whole_number")]
    pub retry_max_attempts: i64,
    /// Time between these retries. It is raised to 1 s if it is shorter.
    #[serde(with = "duration_text")]
    pub retry_interval: GoDuration,
    /// Event handlers.
    pub event_handlers: Vec<HandlerSettings>,
    /// Longest wait of an event handler for another.
    #[serde(with = "duration_text")]
    pub event_handler_patience: GoDuration,
    /// Time limit of an event handler.
    #[serde(with = "duration_text")]
    pub event_handler_timeout: GoDuration,
    /// Whether event handlers receive JSON.
    pub event_handler_json: bool,
    /// Whether SIGTERM causes a leave.
    pub leave_on_terminate: bool,
    /// Whether SIGINT causes no leave.
    pub skip_leave_on_interrupt: bool,
    /// Cluster name for multicast DNS.
    pub discover: String,
    /// Network interface for multicast DNS. The key is `mdns.interface`.
    #[serde(rename = "mdns.interface")]
    pub mdns_interface: String,
    /// Whether multicast DNS omits IPv4. The key is `mdns.disable_ipv4`.
    #[serde(rename = "mdns.disable_ipv4")]
    pub mdns_disable_ipv4: bool,
    /// Whether multicast DNS omits IPv6. The key is `mdns.disable_ipv6`.
    #[serde(rename = "mdns.disable_ipv6")]
    pub mdns_disable_ipv6: bool,
    /// Whether the log also goes to syslog.
    pub enable_syslog: bool,
    /// Syslog facility.
    pub syslog_facility: String,
    /// Address of a statsite server.
    pub statsite_addr: String,
    /// Address of a statsd server.
    pub statsd_addr: String,
    /// No effect. The key is `MsgpackUseNewTimeFormat`.
    #[serde(rename = "MsgpackUseNewTimeFormat")]
    pub msgpack_use_new_time_format: bool,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::Settings;
    use crate::keys;
    use crate::validate::accepts;

    #[test]
    fn settings_are_serialized_under_their_keys() {
        let empty = json!(Settings::default());

        for (key, value) in empty.as_object().expect("an object") {
            assert!(keys::row(key).is_some(), "{key}");
            assert!(accepts(key, value), "{key}");
        }
        assert_eq!(empty["retry_interval"], "0s");
        assert_eq!(empty["bind"], "");
    }
}
