//! Evaluates the values of all sources, and collects what is wrong with them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;
use serfdom::proto::serf::{PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN, USER_EVENT_MAX};
use serfdom::{ConfigError, JoinConfig, Key};
use serfdom_client::{Address, AddressError};

use super::address::{self, HostNames, resolve, resolve_listener};
use super::diagnostic::{Diagnostic, Kind, Location, listener_name};
use super::keyring::{decode_base64, is_missing, load_keyring, mistake_in_key};
use super::normalize::{self, normalize};
use super::settings::{SECRETS, Settings};
use super::{Config, Profile, RpcAddress, Sources, interface, tags, values::Values};
use crate::checks::{Check, all_failing};
use crate::model::handlers::EventHandlers;
use crate::model::health::with_failing;
use crate::model::names::{is_hostname, mdns_service_name};
use crate::model::tags::fit;
use crate::support::files::{self, FileError};
use crate::support::logging::parse_level;
use crate::support::logging::syslog::{self, Syslog, SyslogError};
use crate::support::platform::{files::check_directory_access, socket};
use crate::support::text::{list, os_error};
use crate::templates::Template;

/// Minimum of `retry_interval` and `broadcast_timeout`.
const WAIT_MIN: Duration = Duration::from_secs(1);
/// Stands for an invalid address.
const UNSPECIFIED: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// The values of all sources, and the errors and warnings so far.
#[derive(Default)]
pub(super) struct Loader {
    pub(super) values: Values,
    pub(super) diagnostics: Vec<Diagnostic>,
    /// The files in configuration directories that do not end in `.json`.
    pub(super) skipped_files: BTreeSet<PathBuf>,
    /// The variables that would be settings with `-config-env`, with their keys.
    pub(super) ignored_variables: BTreeMap<String, &'static str>,
}

impl Loader {
    /// Reads all sources.
    pub(super) fn new(sources: &Sources) -> Self {
        let mut loader = Self::default();
        sources.warnings.iter().for_each(|warning| loader.warning("", warning));
        sources.files.iter().for_each(|path| loader.read(path));

        let (ignoring, flags): (Vec<_>, Vec<_>) =
            sources.flags.iter().partition(|flag| **flag == Sources::IGNORE_ENVIRONMENT);
        if ignoring.is_empty() {
            sources.environment.iter().for_each(|(name, value)| loader.variable(name, value));
        } else {
            loader.ignore_variables(&sources.environment);
        }

        for (flag, key, value) in flags {
            let value = normalize(key, value.clone());
            if let Err(error) = value.and_then(|value| loader.insert(key, &value, &[Location::Flag(flag)])) {
                loader.error(key, format!("-{flag}: {error}"), "");
            }
        }
        loader.warn_of_skipped_files(&sources.files);
        loader
    }

    /// Adds a normalized value; see [`Values::insert`]. Warns of characters in it that do not show.
    pub(super) fn insert(&mut self, key: &str, value: &Value, locations: &[Location]) -> Result<(), String> {
        self.values.insert(key, value, locations)?;
        if let (Some(text), Some(location)) = (normalize::warning(key, value), locations.first()) {
            self.report_at(Kind::Warning, location, key, text);
        }
        Ok(())
    }

    /// Whether all files could be read. Otherwise, the rest may have the values that are missing.
    fn is_complete(&self) -> bool {
        !self.diagnostics.iter().any(|it| matches!(it.kind, Kind::Read | Kind::Decode))
    }

    /// The settings of the agent, with defaults.
    pub(super) fn settings(&self) -> Settings {
        // Each value was checked before.
        serde_json::from_value(self.values.with_defaults().into()).unwrap_or_default()
    }

    /// The profile, and its settings for the node, replaced by the configured ones.
    pub(super) fn node(&mut self, settings: &Settings) -> (Profile, serfdom::Config) {
        let profile = Profile::ALL.into_iter().find(|profile| profile.to_string() == settings.profile);
        if profile.is_none() {
            let remedy = format!("valid profiles are {}", list(Profile::ALL));
            self.error("profile", format!("Unknown profile: {}", settings.profile), &remedy);
        }
        let mut node = profile.unwrap_or_default().node(&settings.node_name);
        let mut configured = serfdom::Settings::new();
        for (key, value) in self.values.with_defaults() {
            // This fails only for keys that the agent evaluates itself, such as `bind` with a host name.
            let _ = configured.set(&key, value);
        }
        if let Some(error) = configured.apply(&mut node).err().filter(|_| self.is_complete()) {
            self.error(&error.place, format!("Invalid gossip settings: {}", error.reason), "");
        }
        // The agent makes its joins itself, with its own messages and reloads.
        node.join = JoinConfig::default();
        (profile.unwrap_or_default(), node)
    }

    /// Evaluates all settings, in the order of HashiCorp's agent.
    pub(super) fn config(&mut self, names: HostNames) -> Config {
        let mut settings = self.settings();
        if settings.node_name.is_empty() {
            settings.node_name = gethostname::gethostname().into_string().unwrap_or_else(|name| {
                let text = format!("Error determining hostname: {} is not UTF-8", name.display());
                self.error("node_name", text, "set a name with -node or 'node_name'");
                String::new()
            });
        }
        if self.is_complete() {
            self.warn_of_ignored_variables(&settings);
        }
        let event_handlers = self.event_handlers(&settings);
        let interface = self.interface("interface", "network interface", &settings.interface);
        self.mdns(&settings);
        self.warnings(&mut settings);
        let log_level = self.valid(Kind::Value, "log_level", parse_level(&settings.log_level), "");
        let format = &settings.log_format;
        let is_log_json = format.eq_ignore_ascii_case("json");
        if !is_log_json && !format.eq_ignore_ascii_case("text") {
            let text = format!("Invalid log format: {format}. Valid log formats are: [text json]");
            self.error("log_format", text, "");
        }

        let mut bind = self.gossip_address("bind", &settings.bind, names);
        if let Some(interface) = interface {
            let addresses = list(&interface.addresses);
            let remedy = format!("it has {addresses}: set one of them, or only the interface");
            let chosen = self.valid(Kind::Value, "interface", interface.choose(bind), &remedy);
            if let Some(chosen) = chosen.filter(|&chosen| chosen != bind) {
                let text = format!("Using interface '{}' address '{}'", interface.name, chosen.ip());
                self.report(Kind::Note, "interface", text, "");
                bind = chosen;
            }
        }
        let advertise = given(&settings.advertise).map(|text| self.gossip_address("advertise", text, names));
        let key = decode_base64(&settings.encrypt_key).map_err(|e| format!("Invalid encryption key: {e}"));
        // Without a remedy for the flag: scripts compare the last line.
        let is_flag = self.values.location("encrypt_key") == Some(&Location::Flag("encrypt"));
        let remedy = if is_flag { None } else { mistake_in_key(&settings.encrypt_key) };
        let key = self.valid(Kind::Value, "encrypt_key", key, remedy.unwrap_or_default());
        let (profile, mut node) = self.node(&settings);
        self.syslog(&settings);

        node.bind = bind;
        (node.advertise, node.advertise_port) = advertise.map(|it| (it.ip(), it.port())).unzip();
        match address::host_of(&settings.advertise) {
            "" => node.advertise = None,
            "0.0.0.0" | "::" => {
                self.warning(
                    "advertise",
                    "other members cannot reach a wildcard address; set a real one, or none",
                );
            }
            _ => {}
        }
        node.broadcast_timeout = settings.broadcast_timeout.to_std();
        node.replay_events = settings.replay_on_join;
        let Settings { start_join, retry_join, discover, dns_domain, .. } = &settings;
        node.awaits_join = !start_join.is_empty() || !retry_join.is_empty() || !discover.is_empty();
        if node.rejoin_after_leave && node.snapshot_path.is_none() {
            self.warning("rejoin_after_leave", "'RejoinAfterLeave' enabled without snapshot file");
        }
        self.tags_file(&settings, &mut node);
        node.gossip.keys = self.keys(&settings, key.filter(|key| !key.is_empty())).unwrap_or_default();
        self.limits(node.serf.clone());
        if let Some(Err(error)) = node.snapshot_path.as_deref().map(check_file) {
            let error = FileError::of("open", settings.snapshot_path.as_ref())(error);
            let text = format!("Failed to setup snapshot: failed to open snapshot: {error}");
            self.report(Kind::Start, "snapshot_path", text, "create its directory, or set another file");
        }
        let (rpc_addr, [http_addr, dns_addr]) = self.listeners(&settings, names);
        if !is_hostname(dns_domain.strip_suffix('.').unwrap_or(dns_domain)) {
            let remedy = "set a short name such as serf or cluster.internal";
            self.error("dns_domain", format!("Invalid DNS domain {dns_domain:?}"), remedy);
        }
        Config {
            checks: self.checks(&settings, &node),
            templates: self.templates(&settings),
            values: self.values.clone(),
            log_level: log_level.unwrap_or(log::Level::Info),
            is_log_json,
            settings,
            node,
            profile,
            event_handlers,
            rpc_addr,
            http_addr,
            dns_addr,
        }
    }

    /// The addresses for RPC, for the HTTP API and for the DNS server.
    fn listeners(&mut self, settings: &Settings, names: HostNames) -> (RpcAddress, [Option<SocketAddr>; 2]) {
        let remedy =
            address::remedy(&settings.rpc_addr, "write HOST:PORT, or unix:PATH with an existing directory");
        let rpc = self.valid(Kind::Listen, "rpc_addr", rpc_address(&settings.rpc_addr, names), remedy);
        let mut taken = if let Some(RpcAddress::Tcp(rpc)) = rpc { vec![("rpc_addr", rpc)] } else { vec![] };
        let servers = [("http_addr", &settings.http_addr, 7374), ("dns_addr", &settings.dns_addr, 8600)];
        let addresses = servers.map(|(key, text, default_port)| {
            let remedy = address::remedy(text, "write HOST:PORT, HOST, or :PORT for this machine only");
            let address = resolve_listener(given(text)?, default_port, names);
            let address = self.valid(Kind::Listen, key, address, remedy)?;
            if let Some((other, _)) = taken.iter().find(|(_, other)| overlap(*other, address)) {
                let text = format!("{address} is already used by the {} listener", listener_name(other));
                self.report(Kind::Listen, key, text, "set another port");
            }
            taken.push((key, address));
            Some(address)
        });
        (rpc.unwrap_or(RpcAddress::Tcp(UNSPECIFIED)), addresses)
    }

    fn checks(&mut self, settings: &Settings, node: &serfdom::Config) -> Vec<Check> {
        let mut checks: Vec<Check> = Vec::new();
        for (n, check) in settings.checks.iter().enumerate() {
            let check = match check.validate() {
                Ok(check) if checks.iter().any(|other| other.name == check.name) => {
                    Err(format!("another check has the name '{}'; rename one of them", check.name))
                }
                Ok(_) if node.protocol_version == PROTOCOL_VERSION_MIN => {
                    Err("protocol 2 has no tags for its result; remove 'protocol'".to_owned())
                }
                check => check,
            };
            let check = check.map_err(|problem| format!("Invalid check: {problem}"));
            checks.extend(self.valid(Kind::Value, &format!("checks[{n}]"), check, ""));
        }
        if !checks.is_empty() && !fit(&with_failing(&node.tags, &all_failing(&checks))) {
            let remedy = "shorten tags or names: together they may have 512 bytes";
            self.error("checks", "The tags leave no room for the names of failing checks", remedy);
        }
        checks
    }

    fn templates(&mut self, settings: &Settings) -> Vec<Template> {
        let mut templates = Vec::new();
        for (n, template) in settings.templates.iter().enumerate() {
            let (key, earlier, name) = (format!("templates[{n}]"), &settings.templates[..n], &template.name);
            let loaded = if template.to.is_empty() && name.is_empty() {
                Err("set 'to' to write a file, or 'name' to serve it over HTTP".to_owned())
            } else if earlier.iter().any(|other| other.writes(&template.to)) {
                Err(format!("another template writes {}; remove one of them", template.to))
            } else if !name.is_empty() && earlier.iter().any(|other| other.name == *name) {
                Err(format!("another template has the name '{name}'; rename one of them"))
            } else {
                template.clone().load()
            };
            let loaded = loaded.map_err(|problem| format!("Invalid template: {problem}"));
            let Some(template) = self.valid(Kind::Value, &key, loaded, "") else { continue };
            // Only a warning: a broken template must not keep the node out of its cluster.
            if let Some(error) = template.source_error() {
                self.warning(&key, format!("the template cannot be rendered: {error}"));
            }
            templates.push(template);
        }
        templates
    }

    fn event_handlers(&mut self, settings: &Settings) -> EventHandlers {
        let mut list = Vec::new();
        for (n, handler) in settings.event_handlers.iter().enumerate() {
            let key = format!("event_handlers[{n}]");
            match handler.parse() {
                Ok(handlers) => list.extend(handlers),
                Err(error) => self.error(&key, format!("Invalid event script: {error}"), &error.hint()),
            }
        }
        let patience = settings.event_handler_patience.to_std();
        let timeout = Some(settings.event_handler_timeout.to_std()).filter(|timeout| !timeout.is_zero());
        EventHandlers { list, patience, timeout, json: settings.event_handler_json }
    }

    fn interface(&mut self, key: &str, what: &str, name: &str) -> Option<interface::Interface> {
        let found = interface::find(given(name)?).map_err(|error| format!("Invalid {what}: {error}"));
        let names: BTreeSet<_> = if_addrs::get_if_addrs().into_iter().flatten().map(|it| it.name).collect();
        self.valid(Kind::Value, key, found, &format!("this machine has {}", list(names)))
    }

    fn mdns(&mut self, settings: &Settings) {
        let Some(cluster) = given(&settings.discover) else {
            if !settings.mdns_interface.is_empty() && self.is_complete() {
                let text = "mDNS interface specified without enabling mDNS discovery";
                self.error("mdns.interface", text, "name the cluster with -discover or 'discover'");
            }
            return;
        };
        self.interface("mdns.interface", "mDNS network interface", &settings.mdns_interface);
        if mdns_service_name(cluster).is_none() {
            let remedy = "use a name of at most 57 bytes, without empty parts between dots";
            self.error("discover", format!("Invalid mDNS cluster name '{cluster}'"), remedy);
        }
        if settings.mdns_disable_ipv4 && settings.mdns_disable_ipv6 {
            let text = "Invalid mDNS configuration: both IPv4 and IPv6 are disabled";
            self.error("mdns.disable_ipv6", text, "'discover' needs one of them");
        }
    }

    /// Warns of settings that probably do not do what was intended. Raises intervals that are too short.
    fn warnings(&mut self, settings: &mut Settings) {
        if !settings.role.is_empty() {
            self.report(Kind::Note, "role", "Deprecation warning: 'Role' has been replaced with 'Tags'", "");
        }
        for (key, name, time) in [
            ("retry_interval", "RetryInterval", &mut settings.retry_interval),
            ("broadcast_timeout", "BroadcastTimeout", &mut settings.broadcast_timeout),
        ] {
            if time.to_std() < WAIT_MIN {
                self.warning(key, format!("'{name}' is too low. Setting to 1s"));
                *time = WAIT_MIN.into();
            }
        }
        if (1..16).contains(&settings.rpc_auth.len()) {
            let text = "a token of fewer than 16 characters can be guessed; use a longer random token";
            self.warning("rpc_auth", text);
        }
        for (key, addresses) in [("start_join", &settings.start_join), ("retry_join", &settings.retry_join)] {
            for (n, text) in addresses.iter().enumerate() {
                let Some(text) = address::join_warning(text) else { continue };
                self.warning(&format!("{key}[{n}]"), text);
            }
        }
        for (key, text) in
            [("statsd_addr", &settings.statsd_addr), ("statsite_addr", &settings.statsite_addr)]
        {
            if let Some(Err(error)) = given(text).map(|text| resolve(text, None, HostNames::Skip)) {
                let remedy = address::remedy(text, "write HOST:PORT or [IPV6]:PORT");
                self.warning(key, format!("{error}, so no metrics are sent; {remedy}"));
            }
        }
        if settings.keyring_create && (settings.keyring_file.is_empty() || settings.encrypt_key.is_empty()) {
            self.warning("keyring_create", "has no effect without 'keyring_file' and 'encrypt_key'");
        }
        for key in SECRETS {
            let Some(Location::Position(path, ..)) = self.values.location(key) else { continue };
            files::exposure_warning(path).inspect(|text| self.warning(key, text));
        }
        files::exposure_warning(settings.keyring_file.as_ref())
            .inspect(|it| self.warning("keyring_file", it));
    }

    fn gossip_address(&mut self, key: &str, text: &str, names: HostNames) -> SocketAddr {
        let (problem, remedy) = match resolve(text, Some(serfdom::DEFAULT_PORT), names) {
            Ok(SocketAddr::V6(found)) if found.ip().is_unicast_link_local() => (
                format!("{}: link-local addresses cannot be member addresses", found.ip()),
                "set a global or unique local address, which all members can reach",
            ),
            Ok(found) => return found,
            Err(ref error @ AddressError::Lookup { ref problem, .. }) if problem != "unknown port" => {
                (error.to_string(), "set an IP address, or a host name that resolves to one")
            }
            Err(error) => (error.to_string(), "write HOST, HOST:PORT, IPV6 or [IPV6]:PORT"),
        };
        self.error(key, format!("Invalid {key} address: {problem}"), address::remedy(text, remedy));
        UNSPECIFIED
    }

    fn syslog(&mut self, settings: &Settings) {
        let connect = || Syslog::connect(&settings.syslog_facility, &syslog::SOCKETS);
        let Some(Err(error)) = settings.enable_syslog.then(connect) else { return };
        if let SyslogError::Facility(_) = error {
            let names = list(syslog::FACILITIES.iter().filter(|name| !name.is_empty()));
            return self.error("syslog_facility", error, &format!("name one of {names}"));
        }
        let remedy = "no log daemon listens at /dev/log: start one, or remove -syslog and 'enable_syslog'";
        self.error("enable_syslog", error, remedy);
    }

    /// Replaces the tags with those in the tags file, if there is one.
    fn tags_file(&mut self, settings: &Settings, node: &mut serfdom::Config) {
        let Some(path) = given(&settings.tags_file).map(Path::new) else { return };
        if !node.tags.is_empty() {
            let remedy = "the file stores the tags: remove all other tags, or do not set a tags file";
            let text = "Tags config not allowed while using tag files";
            return self.report(Kind::Setup, "tags_file", text, remedy);
        }
        let remedy = "it must be a readable file with an object of strings, such as {\"role\": \"web\"}";
        let Some(found) = self.valid(Kind::Setup, "tags_file", tags::load(path), remedy) else { return };
        node.tags = found.tags;
        found.warnings.iter().for_each(|text| self.warning("tags_file", text));
        if let Err(error) = check_directory(path) {
            self.warning("tags_file", format!("the file cannot be created: {}", os_error(&error)));
        }
    }

    /// The keys for gossip: those in the keyring file, or the configured one.
    fn keys(&mut self, settings: &Settings, key: Option<Vec<u8>>) -> Option<Vec<Key>> {
        if let Some(path) = given(&settings.keyring_file).map(Path::new) {
            if !settings.encrypt_key.is_empty() && !settings.keyring_create {
                let text = "Encryption key not allowed while using a keyring";
                let remedy =
                    "the file stores the keys: remove the encryption key, or do not set a keyring file";
                return self.valid(Kind::Setup, "keyring_file", Err(text), remedy);
            }
            if key.is_none() || !is_missing(path) {
                let remedy = "it must be a readable file with a JSON list of keys from `serf keygen`";
                return self.valid(Kind::Setup, "keyring_file", load_keyring(path), remedy);
            }
            if let Err(error) = check_directory(path).map_err(FileError::of("open", path)) {
                let text = format!("Failed to write keyring file: {error}");
                self.report(Kind::Setup, "keyring_file", text, "create its directory, or set another file");
            }
        }
        let key = Key::new(&key?).map_err(|error| format!("Failed to create memberlist: {error}"));
        Some(vec![self.valid(Kind::Start, "encrypt_key", key, "")?])
    }

    /// Reports the settings that the library rejects. It returns one error, so each is corrected to find the next.
    fn limits(&mut self, mut node: serfdom::proto::serf::Config) {
        while let Err(error) = node.check() {
            match error {
                ConfigError::ProtocolVersion(version) => {
                    let size = if version < PROTOCOL_VERSION_MIN { "low" } else { "high" };
                    let range = format!("[{PROTOCOL_VERSION_MIN}, {PROTOCOL_VERSION_MAX}]");
                    let text = format!("Protocol version '{version}' too {size}. Must be in range: {range}");
                    self.report(Kind::Start, "protocol", text, "");
                    node.protocol_version = PROTOCOL_VERSION_MAX;
                }
                ConfigError::UserEventSizeLimit(_) => {
                    self.report(Kind::Start, "user_event_size_limit", error, "");
                    node.user_event_size_limit = USER_EVENT_MAX;
                }
                ConfigError::Tags(_) => {
                    let remedy = "every member stores all tags: shorten or remove some";
                    self.report(Kind::Start, "tags", error, remedy);
                    node.tags.clear();
                }
                ConfigError::Name(_) => {
                    self.report(Kind::Start, "node_name", error, "");
                    node.validate_node_names = false;
                }
                ConfigError::Zero(key) => return self.report(Kind::Start, key, error, ""),
                error => return self.report(Kind::Start, "gossip", error, ""),
            }
        }
    }

    /// Returns a valid value, or reports the error.
    fn valid<T>(&mut self, kind: Kind, key: &str, value: Result<T, impl Display>, remedy: &str) -> Option<T> {
        value.inspect_err(|error| self.report(kind, key, error, remedy)).ok()
    }

    pub(super) fn warning(&mut self, key: &str, text: impl Display) {
        self.report(Kind::Warning, key, text, "");
    }

    fn error(&mut self, key: &str, text: impl Display, remedy: &str) {
        self.report(Kind::Value, key, text, remedy);
    }

    /// Adds a diagnostic about a key, with the location where it was set last.
    fn report(&mut self, kind: Kind, key: &str, text: impl Display, remedy: &str) {
        let (location, text) = (self.values.location(key).cloned(), text.to_string());
        self.diagnostics.push(Diagnostic { kind, location, key: key.into(), text, remedy: remedy.into() });
    }

    /// Adds a diagnostic about a value that was not accepted.
    pub(super) fn report_at(&mut self, kind: Kind, location: &Location, key: &str, text: impl Display) {
        let (location, text) = (Some(location.clone()), text.to_string());
        self.diagnostics.push(Diagnostic { kind, location, key: key.into(), text, remedy: String::new() });
    }

    /// Adds a diagnostic about a file.
    pub(super) fn report_with_remedy(&mut self, kind: Kind, location: &Location, text: String, remedy: &str) {
        let location = Some(location.clone());
        self.diagnostics.push(Diagnostic { kind, location, key: String::new(), text, remedy: remedy.into() });
    }
}

/// The text of a setting, if it is set.
fn given(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

fn rpc_address(text: &str, names: HostNames) -> Result<RpcAddress, String> {
    match Address::parse(text).map_err(|error| format!("listen unix: {error}"))? {
        Address::Tcp(address) => match resolve(address, None, names) {
            Ok(address) => Ok(RpcAddress::Tcp(address)),
            Err(error) => Err(format!("listen tcp: {error}")),
        },
        Address::Unix(path) => match socket::check_path(path).and_then(|()| check_directory(path)) {
            Ok(()) => Ok(RpcAddress::Unix(path.to_owned())),
            Err(error) => Err(format!("listen unix {}: bind: {}", path.display(), os_error(&error))),
        },
    }
}

/// Whether two sockets, one at each address, would conflict.
pub(super) fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let everywhere = one.ip().is_unspecified() || other.ip().is_unspecified();
    one.port() == other.port() && one.port() != 0 && (one.ip() == other.ip() || everywhere)
}

/// Checks that the agent can read and write this file, or create it.
fn check_file(path: &Path) -> io::Result<()> {
    match path.metadata() {
        Ok(found) if found.is_dir() => Err(io::ErrorKind::IsADirectory.into()),
        Ok(found) if !found.is_file() => Err(io::Error::other("not a regular file")),
        Ok(_) => File::options().read(true).append(true).open(path).map(drop),
        Err(_) => check_directory(path),
    }
}

/// Checks that the agent can create a file at this path, unless it exists.
fn check_directory(path: &Path) -> io::Result<()> {
    if path.exists() { Ok(()) } else { check_directory_access(files::directory_of(path)) }
}
