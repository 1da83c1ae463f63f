//! Evaluates the values of all sources, and collects what is wrong with them.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use log::Level;
use serde::Deserialize;
use serde_json::Value;
use serfdom::proto::serf::{PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN, USER_EVENT_MAX};
use serfdom::{ConfigError, Key};
use serfdom_client::{Address, AddressError};

use super::address::{
    DEFAULT_DNS_PORT, DEFAULT_GOSSIP_PORT, DEFAULT_HTTP_PORT, HostNames, resolve, resolve_listener,
};
use super::diagnostic::{Diagnostic, Kind, Location};
use super::keyring::{decode_base64, is_missing, load_keyring};
use super::settings::{EMPTY, Settings, check};
use super::values::{SECRETS, Values};
use super::{Config, Profile, RpcAddress, Sources, interface, tags};
use crate::catalog::is_hostname;
use crate::checks::{Check, all_failing};
use crate::events::EventHandlers;
use crate::files::{self, FileError};
use crate::logging::parse_level;
use crate::logging::syslog::{self, Syslog, SyslogError};
use crate::mdns;
use crate::platform::files::{check_directory_access, check_file_access};
use crate::platform::socket;
use crate::tag_store::{fit, with_failing};
use crate::templates::Template;
use crate::text::{list, os_error};

/// Minimum of `retry_interval` and `broadcast_timeout`.
const WAIT_MIN: Duration = Duration::from_secs(1);
/// A token with fewer characters causes a warning.
const TOKEN_LENGTH_MIN: usize = 16;
const UNSPECIFIED: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// The values of all sources, and the errors and warnings so far.
#[derive(Default)]
pub(super) struct Loader {
    pub(super) values: Values,
    pub(super) diagnostics: Vec<Diagnostic>,
}

impl Loader {
    /// Reads all sources.
    pub(super) fn new(sources: &Sources) -> Self {
        let mut loader = Self::default();
        for warning in &sources.warnings {
            loader.warning("", warning);
        }
        sources.files.iter().for_each(|path| loader.read(path));
        sources.environment.iter().for_each(|(name, value)| loader.variable(name, value));
        for (flag, key, value) in &sources.flags {
            let locations = vec![Location::Flag(flag); value.as_array().map_or(1, Vec::len)];
            match check(key, value) {
                Ok(is_set) => loader.values.insert(key, value.clone(), is_set, locations),
                Err(error) => loader.report(Kind::Value, key, format!("-{flag}: {error}"), ""),
            }
        }
        loader
    }

    /// Whether all files could be read. Otherwise, the rest may have the values that are missing.
    fn is_complete(&self) -> bool {
        !self.diagnostics.iter().any(|it| matches!(it.kind, Kind::Read | Kind::Decode))
    }

    /// The settings of the agent, with defaults.
    pub(super) fn settings(&self) -> Settings {
        // Each value was checked before.
        Settings::deserialize(Value::Object(self.values.with_defaults())).unwrap_or_default()
    }

    /// The profile, and its settings for the node, replaced by the configured ones.
    pub(super) fn node(&mut self, settings: &Settings) -> (Profile, serfdom::Config) {
        let remedy = "valid profiles are lan, wan, local and fast";
        let profile: Option<Profile> = self.valid(Kind::Value, "profile", settings.profile.parse(), remedy);
        let profile = profile.unwrap_or_default();
        let mut node = profile.node(&settings.node_name);
        let mut configured = serfdom::Settings::new();
        for (key, value) in self.values.set() {
            if !EMPTY.contains_key(&key) {
                // The value was checked before.
                let _ = configured.set(&key, value);
            }
        }
        if let Err(error) = configured.apply(&mut node)
            && self.is_complete()
        {
            self.report(Kind::Value, &error.place, format!("Invalid gossip settings: {}", error.reason), "");
        }
        node.tags.clone_from(&settings.tags);
        if !settings.role.is_empty() {
            node.tags.insert("role".to_owned(), settings.role.clone());
        }
        (profile, node)
    }

    /// Evaluates all settings, in the order of HashiCorp's agent.
    pub(super) fn config(&mut self, names: HostNames) -> Config {
        let mut settings = self.settings();
        if settings.node_name.is_empty() {
            match gethostname::gethostname().into_string() {
                Ok(name) => settings.node_name = name,
                Err(name) => {
                    let text = format!("Error determining hostname: {} is not UTF-8", name.display());
                    self.report(Kind::Value, "node_name", text, "set a name with -node or 'node_name'");
                }
            }
        }
        let event_handlers = self.event_handlers(&settings);
        let interface = self.interface("interface", "Invalid network interface: ", &settings.interface);
        self.mdns(&settings);
        self.warnings(&mut settings);
        let log_level = self.valid(Kind::Value, "log_level", parse_level(&settings.log_level), "");
        let log_format = self.valid(Kind::Value, "log_format", settings.log_format.parse(), "");

        let mut bind = self.gossip_address("bind", &settings.bind, names);
        if let Some(interface) = interface {
            let remedy = list(&interface.addresses);
            let remedy = format!("it has {remedy}: set one of them, or only the interface");
            let chosen =
                self.valid(Kind::Value, "interface", interface.choose(bind), &remedy).unwrap_or(bind);
            if chosen != bind {
                let text = format!("Using interface '{}' address '{}'", interface.name, chosen.ip());
                self.report(Kind::Note, "interface", text, "");
                bind = chosen;
            }
        }
        let advertise = match settings.advertise.as_str() {
            "" => None,
            text => Some(self.gossip_address("advertise", text, names)),
        };
        let key = decode_base64(&settings.encrypt_key).map_err(|e| format!("Invalid encryption key: {e}"));
        // Without a remedy: scripts compare the last line.
        let key = self.valid(Kind::Value, "encrypt_key", key, "");
        let (profile, mut node) = self.node(&settings);
        self.syslog(&settings);

        node.bind = bind;
        node.advertise = advertise.map(|address| address.ip());
        node.advertise_port = advertise.map(|address| address.port());
        node.broadcast_timeout = settings.broadcast_timeout.to_std();
        node.replay_events = settings.replay_on_join;
        node.awaits_join = !settings.start_join.is_empty()
            || !settings.retry_join.is_empty()
            || !settings.discover.is_empty();
        let path = |text: &String| Some(PathBuf::from(text)).filter(|_| !text.is_empty());
        node.keyring_file = path(&settings.keyring_file);
        node.snapshot_path = path(&settings.snapshot_path);
        if node.rejoin_after_leave && node.snapshot_path.is_none() {
            self.warning("rejoin_after_leave", "'RejoinAfterLeave' enabled without snapshot file");
        }
        self.tags_file(&settings, &mut node.tags);
        node.gossip.keys = self.keys(&settings, key.filter(|key| !key.is_empty()));
        self.limits(&node);
        if let Some(path) = &node.snapshot_path
            && let Err(error) = check_file(path)
        {
            let (path, error) = (path.display(), os_error(&error));
            let text = format!("Failed to setup snapshot: failed to open snapshot: open {path}: {error}");
            self.report(Kind::Start, "snapshot_path", text, "create its directory, or set another file");
        }
        let rpc_addr = self.rpc_address(&settings.rpc_addr, names);
        let [http_addr, dns_addr] = self.listeners(&settings, &rpc_addr, names);
        if !is_hostname(settings.dns_domain.strip_suffix('.').unwrap_or(&settings.dns_domain)) {
            let text = format!("Invalid DNS domain {:?}", settings.dns_domain);
            self.report(Kind::Value, "dns_domain", text, "set a short name such as serf or cluster.internal");
        }
        let checks = self.checks(&settings, &node);
        let templates = self.templates(&settings);
        Config {
            settings,
            node,
            profile,
            log_level: log_level.unwrap_or(Level::Info),
            log_format: log_format.unwrap_or_default(),
            event_handlers,
            rpc_addr,
            http_addr,
            dns_addr,
            checks,
            templates,
            values: self.values.clone(),
        }
    }

    /// The addresses of the HTTP API and of the DNS server.
    fn listeners(
        &mut self,
        settings: &Settings,
        rpc: &RpcAddress,
        names: HostNames,
    ) -> [Option<SocketAddr>; 2] {
        let mut taken = if let RpcAddress::Tcp(rpc) = rpc { vec![("RPC", *rpc)] } else { Vec::new() };
        let listeners = [
            ("HTTP", Kind::Http, "http_addr", &settings.http_addr, DEFAULT_HTTP_PORT),
            ("DNS", Kind::Dns, "dns_addr", &settings.dns_addr, DEFAULT_DNS_PORT),
        ];
        listeners.map(|(name, kind, key, text, port)| {
            let text = Some(text).filter(|text| !text.is_empty())?;
            let remedy = "write HOST:PORT, HOST, or :PORT for this machine only";
            let address = self.valid(kind, key, resolve_listener(text, port, names), remedy)?;
            if let Some((other, _)) = taken.iter().find(|(_, other)| overlap(*other, address)) {
                let text = format!("{address} is already used by the {other} listener");
                self.report(kind, key, text, "set another port");
            }
            taken.push((name, address));
            Some(address)
        })
    }

    fn checks(&mut self, settings: &Settings, node: &serfdom::Config) -> Vec<Check> {
        let mut checks: Vec<Check> = Vec::new();
        for (n, check) in settings.checks.iter().enumerate() {
            let problem = match check.validate() {
                Ok(check) if checks.iter().any(|other| other.name == check.name) => {
                    format!("another check has the name '{}'; rename one of them", check.name)
                }
                Ok(_) if node.protocol_version == PROTOCOL_VERSION_MIN => {
                    "protocol 2 has no tags for its result; remove 'protocol'".to_owned()
                }
                Ok(check) => {
                    checks.push(check);
                    continue;
                }
                Err(problem) => problem,
            };
            self.report(Kind::Value, &format!("checks[{n}]"), format!("Invalid check: {problem}"), "");
        }
        if !checks.is_empty() && !fit(&with_failing(&node.tags, &all_failing(&checks))) {
            let text = "The tags leave no room for the names of failing checks";
            self.report(
                Kind::Value,
                "checks",
                text,
                "shorten tags or names: together they may have 512 bytes",
            );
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
            match handler.parse() {
                Ok(handlers) => list.extend(handlers),
                Err(error) => {
                    let text = format!("Invalid event script: {error}");
                    self.report(Kind::Value, &format!("event_handlers[{n}]"), text, &error.hint());
                }
            }
        }
        EventHandlers {
            list,
            patience: settings.event_handler_patience.to_std(),
            timeout: Some(settings.event_handler_timeout.to_std()).filter(|timeout| !timeout.is_zero()),
            json: settings.event_handler_json,
        }
    }

    fn interface(&mut self, key: &str, prefix: &str, name: &str) -> Option<interface::Interface> {
        if name.is_empty() {
            return None;
        }
        let found = interface::find(name).map_err(|error| format!("{prefix}{error}"));
        self.valid(Kind::Value, key, found, &format!("this machine has {}", list(interface::names())))
    }

    fn mdns(&mut self, settings: &Settings) {
        let Settings { discover, mdns_interface, mdns_disable_ipv4, mdns_disable_ipv6, .. } = settings;
        if discover.is_empty() {
            if !mdns_interface.is_empty() && self.is_complete() {
                let text = "mDNS interface specified without enabling mDNS discovery";
                let remedy = "name the cluster with -discover or 'discover'";
                self.report(Kind::Value, "mdns.interface", text, remedy);
            }
            return;
        }
        self.interface("mdns.interface", "Invalid mDNS network interface: ", mdns_interface);
        if mdns::service_name(discover).is_none() {
            let remedy = "use a name of at most 57 bytes, without empty parts between dots";
            self.report(Kind::Value, "discover", format!("Invalid mDNS cluster name '{discover}'"), remedy);
        }
        if *mdns_disable_ipv4 && *mdns_disable_ipv6 {
            let text = "Invalid mDNS configuration: both IPv4 and IPv6 are disabled";
            self.report(Kind::Value, "mdns.disable_ipv6", text, "'discover' needs one of them");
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
        if (1..TOKEN_LENGTH_MIN).contains(&settings.rpc_auth.len()) {
            let text = "a token of fewer than 16 characters can be guessed; use a longer random token";
            self.warning("rpc_auth", text);
        }
        for (key, addresses) in [("start_join", &settings.start_join), ("retry_join", &settings.retry_join)] {
            for (n, address) in addresses.iter().enumerate() {
                if let Err(error) = address.parse::<serfdom::JoinAddress>() {
                    let text =
                        format!("{error}, so this join will fail; write HOST, HOST:PORT or NODE/HOST:PORT");
                    self.warning(&format!("{key}[{n}]"), text);
                }
            }
        }
        for (key, address) in
            [("statsd_addr", &settings.statsd_addr), ("statsite_addr", &settings.statsite_addr)]
        {
            if !address.is_empty()
                && let Err(error) = resolve(address, None, HostNames::Skip)
            {
                self.warning(key, format!("{error}, so no metrics are sent; write HOST:PORT or [IPV6]:PORT"));
            }
        }
        if settings.keyring_create && (settings.keyring_file.is_empty() || settings.encrypt_key.is_empty()) {
            self.warning("keyring_create", "has no effect without 'keyring_file' and 'encrypt_key'");
        }
        let in_files = SECRETS.into_iter().filter_map(|key| match self.values.location(key)? {
            Location::File(path, _) => Some((key, path.to_path_buf())),
            Location::Variable(_) | Location::Flag(_) => None,
        });
        let secrets: Vec<_> =
            in_files.chain([("keyring_file", PathBuf::from(&settings.keyring_file))]).collect();
        for (key, path) in secrets {
            if let Some(text) = files::exposure_warning(&path) {
                self.warning(key, text);
            }
        }
    }

    /// Returns a valid value, or reports the error.
    fn valid<T>(&mut self, kind: Kind, key: &str, value: Result<T, impl Display>, remedy: &str) -> Option<T> {
        value.inspect_err(|error| self.report(kind, key, error, remedy)).ok()
    }

    fn gossip_address(&mut self, key: &str, text: &str, names: HostNames) -> SocketAddr {
        let (problem, remedy) = match resolve(text, Some(DEFAULT_GOSSIP_PORT), names) {
            Ok(SocketAddr::V6(found)) if found.ip().is_unicast_link_local() => (
                format!("{}: link-local addresses cannot be member addresses", found.ip()),
                "set a global or unique local address, which all members can reach",
            ),
            Ok(found) => return found,
            Err(AddressError::Lookup { name, problem }) if problem != "unknown port" => (
                format!("lookup {name}: {problem}"),
                "set an IP address, or a host name that resolves to one",
            ),
            Err(error) => (error.to_string(), "write HOST, HOST:PORT, IPV6 or [IPV6]:PORT"),
        };
        self.report(Kind::Value, key, format!("Invalid {key} address: {problem}"), remedy);
        UNSPECIFIED
    }

    fn syslog(&mut self, settings: &Settings) {
        if !settings.enable_syslog {
            return;
        }
        match Syslog::connect(&settings.syslog_facility) {
            Ok(_) => {}
            Err(error @ SyslogError::Facility(_)) => {
                let remedy = format!("name one of {}", list(syslog::facilities()));
                self.report(Kind::Value, "syslog_facility", error, &remedy);
            }
            Err(error @ SyslogError::NoDaemon) => {
                let remedy =
                    "no log daemon listens at /dev/log: start one, or remove -syslog and 'enable_syslog'";
                self.report(Kind::Value, "enable_syslog", error, remedy);
            }
        }
    }

    /// Replaces the tags with those in the tags file, if there is one.
    fn tags_file(&mut self, settings: &Settings, tags: &mut BTreeMap<String, String>) {
        if settings.tags_file.is_empty() {
            return;
        }
        if !tags.is_empty() {
            let text = "Tags config not allowed while using tag files";
            let remedy = "the file stores the tags: remove all other tags, or do not set a tags file";
            return self.report(Kind::Setup, "tags_file", text, remedy);
        }
        let path = Path::new(&settings.tags_file);
        let remedy = "it must be a readable file with an object of strings, such as {\"role\": \"web\"}";
        let Some(found) = self.valid(Kind::Setup, "tags_file", tags::load(path), remedy) else { return };
        if found.is_none()
            && let Err(error) = check_directory(path)
        {
            self.warning("tags_file", format!("the file cannot be created: {}", os_error(&error)));
        }
        *tags = found.unwrap_or_default();
    }

    /// The keys for gossip: those in the keyring file, or the configured one.
    fn keys(&mut self, settings: &Settings, key: Option<Vec<u8>>) -> Vec<Key> {
        let path = Path::new(&settings.keyring_file);
        if !settings.keyring_file.is_empty() {
            if !settings.encrypt_key.is_empty() && !settings.keyring_create {
                let text = "Encryption key not allowed while using a keyring";
                let remedy =
                    "the file stores the keys: remove the encryption key, or do not set a keyring file";
                self.report(Kind::Setup, "keyring_file", text, remedy);
                return Vec::new();
            }
            if key.is_none() || !is_missing(path) {
                let remedy = "it must be a readable file with a JSON list of keys from `serf keygen`";
                let keys = self.valid(Kind::Setup, "keyring_file", load_keyring(path), remedy);
                return keys.unwrap_or_default();
            }
            if let Err(error) = check_directory(path) {
                let error = FileError::of("open", path)(error);
                let text = format!("Failed to write keyring file: {error}");
                self.report(Kind::Setup, "keyring_file", text, "create its directory, or set another file");
            }
        }
        let keys = key.iter().map(|key| Key::new(key)).collect::<Result<_, _>>();
        let keys = keys.map_err(|error| format!("Failed to create memberlist: {error}"));
        self.valid(Kind::Start, "encrypt_key", keys, "").unwrap_or_default()
    }

    /// Reports the settings that the library rejects.
    fn limits(&mut self, node: &serfdom::Config) {
        let mut node = node.clone().serf;
        // The check returns one error, so each is corrected to find the next.
        while let Err(error) = node.check() {
            let (key, text, remedy) = match error {
                ConfigError::ProtocolVersion(version) => {
                    node.protocol_version = PROTOCOL_VERSION_MAX;
                    let size = if version < PROTOCOL_VERSION_MIN { "low" } else { "high" };
                    let range = format!("[{PROTOCOL_VERSION_MIN}, {PROTOCOL_VERSION_MAX}]");
                    let text = format!("Protocol version '{version}' too {size}. Must be in range: {range}");
                    ("protocol", text, "")
                }
                ConfigError::UserEventSizeLimit(_) => {
                    node.user_event_size_limit = USER_EVENT_MAX;
                    ("user_event_size_limit", error.to_string(), "")
                }
                ConfigError::Tags(_) => {
                    node.tags.clear();
                    ("tags", error.to_string(), "every member stores all tags: shorten or remove some")
                }
                ConfigError::Name(_) => {
                    node.validate_node_names = false;
                    ("node_name", error.to_string(), "")
                }
                ConfigError::Zero(key) => return self.report(Kind::Start, key, error, ""),
                error => return self.report(Kind::Start, "gossip", error, ""),
            };
            self.report(Kind::Start, key, text, remedy);
        }
    }

    fn rpc_address(&mut self, text: &str, names: HostNames) -> RpcAddress {
        let error = match Address::parse(text) {
            Ok(Address::Tcp(address)) => match resolve(address, None, names) {
                Ok(address) => return RpcAddress::Tcp(address),
                Err(error) => format!("listen tcp: {error}"),
            },
            Ok(Address::Unix(path)) => match socket::check_path(path).and_then(|()| check_directory(path)) {
                Ok(()) => return RpcAddress::Unix(path.to_owned()),
                Err(error) => format!("listen unix {}: bind: {}", path.display(), os_error(&error)),
            },
            Err(error) => format!("listen unix: {error}"),
        };
        self.report(Kind::Rpc, "rpc_addr", error, "write HOST:PORT, or unix:PATH with an existing directory");
        RpcAddress::Tcp(UNSPECIFIED)
    }

    fn warning(&mut self, key: &str, text: impl Display) {
        self.report(Kind::Warning, key, text, "");
    }

    /// Adds a diagnostic about a key, with the location where it was set last. Some errors have no remedy,
    /// because scripts compare the whole output.
    fn report(&mut self, kind: Kind, key: &str, text: impl Display, remedy: &str) {
        let location = self.values.location(key).cloned();
        let (key, text, remedy) = (key.to_owned(), text.to_string(), remedy.to_owned());
        self.diagnostics.push(Diagnostic { kind, location, key, text, remedy });
    }
}

/// Checks that the agent can read and write this file, or create it.
fn check_file(path: &Path) -> io::Result<()> {
    match path.metadata() {
        Ok(found) if found.is_dir() => Err(io::ErrorKind::IsADirectory.into()),
        Ok(found) if !found.is_file() => Err(io::Error::other("not a regular file")),
        Ok(_) => check_file_access(path),
        Err(_) => check_directory(path),
    }
}

/// Whether two sockets, one at each address, would conflict.
pub(super) fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let everywhere = one.ip().is_unspecified() || other.ip().is_unspecified();
    one.port() == other.port() && one.port() != 0 && (one.ip() == other.ip() || everywhere)
}

/// Checks that the agent can create a file at this path, unless it exists.
fn check_directory(path: &Path) -> io::Result<()> {
    if path.exists() {
        return Ok(());
    }
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    check_directory_access(parent.unwrap_or_else(|| Path::new(".")))
}
