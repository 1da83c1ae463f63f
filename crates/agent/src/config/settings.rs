//! The settings of the agent: one row for each key of a configuration file.
//!
//! Decoding, defaults, variables, the defaults of flags, `-check-config`, the reload and the tables in
//! `docs/configuration.md` all follow these rows. `row.rs` describes their form and their properties.
//!
//! A new setting is a new row of [`PrivateSettings`], because a new field of [`Settings`] would break its
//! users. The library must accept an agent's file, so a test requires the key in its `IGNORED_KEYS`.

use std::collections::BTreeMap;

use serfdom::duration::GoDuration;

use super::row::{Protection, Row, Secrecy, settings};
use super::service::ServiceSettings;
use crate::checks::CheckSettings;
use crate::model::handlers::HandlerSettings;
use crate::templates::TemplateSettings;

settings! {
    /// The settings that the agent reads. The library evaluates all others: see [`serfdom::Settings::keys`].
    ///
    /// An empty text and zero mean that a setting is not set. [`load`](super::load) replaces such a value
    /// with the default that its field states. [`Settings::default`] and deserialization leave it empty.
    ///
    /// The key of a field is its name, unless stated otherwise. Links to `.md` files refer to the folder
    /// `docs` of the repository.
    #[debug("Settings({node_name})")] // Some values are secret.
    pub struct Settings {
        /// Name of this node. If it is not set, [`load`](super::load) uses the host name.
        node_name: String, library, verbatim;
        /// Value of the tag `role`. Deprecated: use `tags`.
        role: String, library, verbatim, reloads;
        /// Tags of this node, without those of `role` and `tags_file`.
        tags: BTreeMap<String, String>, library, verbatim, reloads;
        /// File that stores tags across restarts; not together with `tags`.
        tags_file: String, verbatim;
        /// Address for gossip. It may have a host name.
        bind: String = "0.0.0.0", shared, flag_shows("0.0.0.0:7946");
        /// Network interface to bind to; an address in `bind` must belong to it.
        interface: String;
        /// Address that other members use for this node. It may have a host name.
        advertise: String, shared;
        /// Key for gossip, in base64.
        encrypt_key: String, shared, secret(Secrecy::Key), protects(Protection::Gossip);
        /// File that stores the keys for gossip.
        keyring_file: String, library, verbatim, protects(Protection::Gossip);
        /// Whether the agent creates a missing `keyring_file` with `encrypt_key`.
        keyring_create: bool, library;
        /// Name of a [`Profile`](super::Profile), in lower case.
        profile: String = "lan", shared;
        /// File that stores members and clocks.
        snapshot_path: String, library, verbatim;
        /// Longest wait until a leave or a change of tags has spread. It is raised to 1 s if it is shorter.
        broadcast_timeout: GoDuration = "5s", library;
        /// Lowest level to print: `trace`, `debug`, `info`, `warn`, `err`.
        log_level: String = "INFO", reloads, flag_shows("info");
        /// `text` or `json`; see [Log](running.md#log).
        log_format: String = "text";
        /// [address for commands](running.md#address-for-commands): `HOST:PORT` or `unix:PATH`.
        rpc_addr: String = "127.0.0.1:7373", for_commands;
        /// Token that clients must present.
        rpc_auth: String, verbatim, secret(Secrecy::Token), protects(Protection::Clients), for_commands;
        /// Address of the [HTTP API](http-api.md); disabled if not set.
        http_addr: String;
        /// Address of the [DNS server](guides/dns.md); disabled if not set.
        dns_addr: String;
        /// Domain that the DNS server answers for.
        dns_domain: String = "serf";
        /// [checks](checks.md) of the node, which affect all its services.
        checks: Vec<CheckSettings>, secret(Secrecy::UrlPasswords), reloads;
        /// [templates](templates.md) for files that follow the cluster.
        templates: Vec<TemplateSettings>, reloads;
        /// Deliver user events from before the join.
        replay_on_join: bool;
        /// Members to join at the start; the agent exits if none answers.
        start_join: Vec<String>, addresses;
        /// Members to [join in the background](joining.md): addresses, `dnssrv+NAME` or `exec=COMMAND`.
        retry_join: Vec<String>, addresses, reloads;
        /// Failed retries of the first `retry_join` before the agent exits; by default, no limit.
        retry_max_attempts: i64;
        /// Time between these retries, at least 1 s.
        retry_interval: GoDuration = "30s";
        /// Commands to run for events; see [event handlers](event-handlers.md).
        event_handlers: Vec<HandlerSettings>, reloads;
        // The default is longer than most scripts run, which keeps the order of HashiCorp's Serf. A hung
        // script blocks others this long.
        /// How long event handlers wait for one another; `0s`: they do not wait.
        event_handler_patience: GoDuration = "30s", zero_is_value, reloads;
        /// The agent kills an event handler after this time.
        event_handler_timeout: GoDuration, reloads;
        /// Pass events to event handlers as JSON.
        event_handler_json: bool, reloads;
        /// Leave the cluster on SIGTERM.
        leave_on_terminate: bool, reloads;
        /// Stop without a leave on SIGINT.
        skip_leave_on_interrupt: bool, reloads;
        /// Cluster name for [multicast DNS](joining.md#multicast-dns).
        discover: String, verbatim;
        /// Network interface for multicast DNS; by default, `interface`.
        mdns_interface as "mdns.interface": String;
        /// Send no multicast DNS questions over IPv4.
        mdns_disable_ipv4 as "mdns.disable_ipv4": bool;
        /// Send no multicast DNS questions over IPv6.
        mdns_disable_ipv6 as "mdns.disable_ipv6": bool;
        /// Also send the log to syslog.
        enable_syslog: bool;
        /// Syslog facility.
        syslog_facility: String = "LOCAL0";
        /// Statsite server for [metrics](metrics.md).
        statsite_addr: String;
        /// Statsd server for metrics.
        statsd_addr: String;
        /// No effect; accepted for old files.
        msgpack_use_new_time_format as "MsgpackUseNewTimeFormat": bool, reloads;
    }
}

settings! {
    /// The settings that are not fields of [`Settings`]. The agent reads them from `Config::private`.
    #[debug("PrivateSettings")] // Some values may be secret.
    pub(crate) struct PrivateSettings {
        /// Directory for the snapshot, drains, registered services and shared values.
        data_dir: String, library, verbatim;
        /// [services](services.md) of this node, each with its own checks.
        services: Vec<ServiceSettings>, secret(Secrecy::UrlPasswords), reloads;
        /// Address of Consul's API, or `:` for `127.0.0.1:8500`; disabled if not set.
        consul_addr: String;
        /// Directory with Consul's JSON files, whose `service` and `services` become services of this node.
        consul_config_dir: String, verbatim, reloads;
        /// Name of the datacenter in Consul's API and DNS names.
        consul_datacenter: String = "dc1";
        /// For tests: a number that has a default and reloads.
        #[cfg(test)]
        example_limit as "example.limit": i64 = 7, zero_is_value, reloads;
        /// For tests: a secret.
        #[cfg(test)]
        example_token as "example.token": String, verbatim, secret(Secrecy::Token);
    }
}

/// The parent of the keys that exist only in tests.
#[cfg(test)]
pub(super) const EXAMPLE: &str = "example";
