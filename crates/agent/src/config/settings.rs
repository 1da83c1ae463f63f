//! The settings of the agent: one field for each key of a configuration file.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Number, Value, json};
use serfdom::duration::GoDuration;

use super::{CheckSettings, HandlerSettings};
use crate::support::duration_text;
use crate::templates::TemplateSettings;

/// The settings that the agent evaluates. The library evaluates all others: see [`serfdom::Settings::keys`].
///
/// An empty text and zero mean that a setting is not set. The descriptions are also the tables in the manual;
/// keys without one are described by [`serfdom::Setting`].
#[derive(Clone, derive_more::Debug, Default, Deserialize, Serialize)]
#[debug("Settings({node_name})")] // Some values are secret.
#[serde(default)]
#[allow(missing_docs, reason = "serfdom::Setting describes the keys that it also has")]
pub struct Settings {
    pub node_name: String,
    pub role: String,
    pub tags: BTreeMap<String, String>,
    /// File that stores tags across restarts; not together with `tags`.
    pub tags_file: String,
    pub bind: String,
    /// Network interface to bind to; an address in `bind` must belong to it.
    pub interface: String,
    pub advertise: String,
    pub encrypt_key: String,
    pub keyring_file: String,
    pub keyring_create: bool,
    pub profile: String,
    pub snapshot_path: String,
    #[serde(with = "duration_text")]
    pub broadcast_timeout: GoDuration,
    /// Lowest level to print: `trace`, `debug`, `info`, `warn`, `err`.
    pub log_level: String,
    /// `text` or `json`; see [Log](running.md#log).
    pub log_format: String,
    /// [address for commands](running.md#address-for-commands): `HOST:PORT` or `unix:PATH`.
    pub rpc_addr: String,
    /// Token that clients must present.
    pub rpc_auth: String,
    /// Address of the [HTTP API](http-api.md); disabled if not set.
    pub http_addr: String,
    /// Address of the [DNS server](guides/dns.md); disabled if not set.
    pub dns_addr: String,
    /// Domain that the DNS server answers for.
    pub dns_domain: String,
    /// [checks](checks.md) of the services on this node.
    pub checks: Vec<CheckSettings>,
    /// [templates](templates.md) for files that follow the cluster.
    pub templates: Vec<TemplateSettings>,
    /// Deliver user events from before the join.
    pub replay_on_join: bool,
    /// Members to join at the start; the agent exits if none answers.
    pub start_join: Vec<String>,
    /// Members to [join in the background](running.md#join-a-cluster).
    pub retry_join: Vec<String>,
    /// Failed retries of the first `retry_join` before the agent exits; by default, no limit.
    #[serde(deserialize_with = "whole_number")]
    pub retry_max_attempts: i64,
    /// Time between these retries, at least 1 s.
    #[serde(with = "duration_text")]
    pub retry_interval: GoDuration,
    /// Commands to run for events; see [event handlers](event-handlers.md).
    pub event_handlers: Vec<HandlerSettings>,
    /// How long event handlers wait for one another; `0s`: they do not wait.
    #[serde(with = "duration_text")]
    pub event_handler_patience: GoDuration,
    /// The agent kills an event handler after this time.
    #[serde(with = "duration_text")]
    pub event_handler_timeout: GoDuration,
    /// Pass events to event handlers as JSON.
    pub event_handler_json: bool,
    /// Leave the cluster on SIGTERM.
    pub leave_on_terminate: bool,
    /// Stop without a leave on SIGINT.
    pub skip_leave_on_interrupt: bool,
    /// Cluster name for [multicast DNS](running.md#multicast-dns).
    pub discover: String,
    /// Network interface for multicast DNS; by default, `interface`.
    #[serde(rename = "mdns.interface")]
    pub mdns_interface: String,
    /// Send no multicast DNS questions over IPv4.
    #[serde(rename = "mdns.disable_ipv4")]
    pub mdns_disable_ipv4: bool,
    /// Send no multicast DNS questions over IPv6.
    #[serde(rename = "mdns.disable_ipv6")]
    pub mdns_disable_ipv6: bool,
    /// Also send the log to syslog.
    pub enable_syslog: bool,
    /// Syslog facility.
    pub syslog_facility: String,
    /// Statsite server for [metrics](metrics.md).
    pub statsite_addr: String,
    /// Statsd server for metrics.
    pub statsd_addr: String,
    /// No effect; accepted for old files.
    #[serde(rename = "MsgpackUseNewTimeFormat")]
    pub msgpack_use_new_time_format: bool,
}

/// Settings whose values are secret.
pub(super) const SECRETS: [&str; 2] = ["encrypt_key", "rpc_auth"];

/// The settings that have a default.
pub(super) const DEFAULTS: [(&str, &str); 10] = [
    ("dns_domain", "serf"),
    ("bind", "0.0.0.0"),
    ("log_level", "INFO"),
    ("log_format", "text"),
    ("rpc_addr", "127.0.0.1:7373"),
    ("retry_interval", "30s"),
    // Longer than most scripts run, which keeps the order of HashiCorp's Serf. A hung script blocks others this long.
    ("event_handler_patience", "30s"),
    ("profile", "lan"),
    ("syslog_facility", "LOCAL0"),
    ("broadcast_timeout", "5s"),
];

/// The settings whose changes a running agent applies.
#[rustfmt::skip]
pub(crate) const RELOADED: [&str; 13] = [
    "checks", "templates", "role", "tags", "log_level", "retry_join", "MsgpackUseNewTimeFormat",
    "event_handlers", "event_handler_patience", "event_handler_timeout", "event_handler_json",
    "leave_on_terminate", "skip_leave_on_interrupt",
];

/// All keys of [`Settings`], with empty values.
pub(super) static EMPTY: LazyLock<Map<String, Value>> =
    LazyLock::new(|| serde_json::from_value(json!(Settings::default())).unwrap_or_default());

/// All keys with their parents: those of the agent, then those of the library.
pub(super) fn all_keys() -> impl Iterator<Item = &'static str> {
    EMPTY.keys().map(String::as_str).chain(serfdom::Settings::keys().iter().map(|setting| setting.key))
}

/// Checks a value for a key of the agent or the library. Returns whether it sets the key: an empty text, and
/// most zeros, leave the default.
pub(super) fn check(key: &str, value: &Value) -> Result<bool, String> {
    if let Some(empty) = EMPTY.get(key) {
        let settings = Settings::deserialize(json!({ key: value })).map_err(|error| error.to_string())?;
        // Without a default, `false` and a patience of zero could not replace an earlier value.
        let can_be_zero = value.is_boolean() || key == "event_handler_patience" && value != "";
        Ok(can_be_zero || json!(settings)[key] != *empty)
    } else {
        let mut settings = serfdom::Settings::new();
        match settings.set(key, value.clone()) {
            Ok(()) => Ok(settings.get(key).is_some()),
            Err(serfdom::InvalidValue::Duration(error)) => Err(error.to_string()),
            Err(error) => Err(error.to_string()),
        }
    }
}

/// A number without its fraction, as in HashiCorp's Serf.
fn whole_number<'de, D: Deserializer<'de>>(input: D) -> Result<i64, D::Error> {
    Ok(Number::deserialize(input)?.as_f64().unwrap_or_default() as i64)
}
