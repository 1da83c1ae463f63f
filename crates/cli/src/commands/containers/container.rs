//! A container as Docker and Podman describe it. The fuzz targets include this file.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use chrono::{DateTime, Utc};
use serde::{Deserialize, Deserializer};

pub(super) const SIGKILL: u8 = 9;
const SIGTERM: u8 = 15;
/// The signals of Linux from number 1. Containers have these numbers on each host system.
const SIGNALS: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP TSTP \
    TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";

pub(super) type Labels = BTreeMap<String, String>;

/// The response to `GET /containers/ID/json`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Container {
    name: String,
    state: Process,
    pub(super) config: Config,
    #[serde(default, deserialize_with = "or_default")]
    host_config: HostConfig,
    #[serde(default, deserialize_with = "or_default")]
    network_settings: NetworkSettings,
    #[serde(default)]
    id: String,
    #[serde(skip)]
    pub(super) network_owner: Option<NetworkOwner>,
}

/// The container whose network another one uses, as with `network_mode: service:vpn`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NetworkOwner {
    pub(super) id: String,
    pub(super) name: String,
    /// False if it has ended or restarted since, which leaves the other container without a network.
    pub(super) is_connected: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Process {
    status: String,
    running: Option<bool>,
    #[serde(default)]
    started_at: String,
    #[serde(default, deserialize_with = "or_default")]
    health: Health,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Health {
    status: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Config {
    pub(super) image: String,
    #[serde(deserialize_with = "or_default")]
    pub(super) labels: Labels,
    #[serde(deserialize_with = "or_default")]
    exposed_ports: BTreeMap<String, serde_json::Value>,
    #[serde(deserialize_with = "or_default")]
    stop_signal: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct HostConfig {
    network_mode: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct NetworkSettings {
    #[serde(deserialize_with = "or_default")]
    ports: BTreeMap<String, Option<Vec<Binding>>>,
    #[serde(deserialize_with = "or_default")]
    networks: BTreeMap<String, Network>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Network {
    #[serde(rename = "GlobalIPv6Address")]
    ipv6_address: String,
}

/// An address of the host at which a port is published.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Binding {
    /// Podman leaves it empty for all addresses.
    pub(super) host_ip: String,
    pub(super) host_port: String,
}

/// A port inside a container. Those of TCP sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Port {
    pub(super) is_udp: bool,
    pub(super) number: u16,
}

/// The state of a container that has started and not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// Its `HEALTHCHECK` passes, or it has none.
    Ready,
    Starting,
    Unhealthy,
    Paused,
    Stopping,
}

impl Container {
    pub(super) fn name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    pub(super) fn started_at(&self) -> DateTime<Utc> {
        DateTime::parse_from_rfc3339(&self.state.started_at).unwrap_or_default().to_utc()
    }

    pub(super) fn state(&self) -> Option<State> {
        // Since 5.6, Podman gives a container that stops the status `running`.
        if self.state.status == "running" && self.state.running == Some(false) {
            return Some(State::Stopping);
        }
        State::of(&self.state.status, &self.state.health.status)
    }

    /// Undoes a restart of the daemon, which since Docker 23 resets the health of running containers to `starting`.
    pub(super) fn restore_health(&mut self, earlier: &Self) {
        if self.state.health.status == "starting" && self.started_at() == earlier.started_at() {
            self.state.health.clone_from(&earlier.state.health);
        }
    }

    /// Podman 5 writes `0.0.0.0` for all addresses. They include those of IPv6 if the container has one.
    pub(super) fn widen_podman_bindings(&mut self) {
        let NetworkSettings { ports, networks } = &mut self.network_settings;
        if networks.values().all(|network| network.ipv6_address.is_empty()) {
            return;
        }

        for binding in ports.values_mut().flatten().flatten().filter(|it| it.host_ip == "0.0.0.0") {
            binding.host_ip.clear();
        }
    }

    /// The number of the signal that `docker stop` sends.
    pub(super) fn stop_signal(&self) -> u8 {
        signal_number(&self.config.stop_signal).unwrap_or(SIGTERM)
    }

    pub(super) fn has_host_network(&self) -> bool {
        self.host_config.network_mode == "host"
    }

    /// Whether `docker compose run` has started it. It then has the labels of a service, but another command.
    pub(super) fn is_one_off(&self) -> bool {
        self.config.labels.get("com.docker.compose.oneoff").is_some_and(|it| it.eq_ignore_ascii_case("true"))
    }

    /// Whether it has published ports itself, and not only through another container.
    pub(super) fn publishes_ports(&self) -> bool {
        self.network_owner.is_none()
            && self.network_settings.ports.values().flatten().any(|it| !it.is_empty())
    }

    /// The name or ID of the container that has this one's ports. Podman lists those of a pod for each of its containers.
    pub(super) fn network_reference(&self) -> Option<&str> {
        self.host_config.network_mode.strip_prefix("container:").filter(|_| !self.publishes_ports())
    }

    /// Takes the network of the container that [`Self::network_reference`] names. `None` if that does not exist.
    pub(super) fn join_network(&mut self, owner: Option<Self>) {
        let Some(owner) = owner else {
            self.host_config.network_mode.clear();
            self.network_owner = Some(NetworkOwner::default());
            return;
        };

        // The network of the host outlasts each container.
        let is_connected =
            owner.has_host_network() || (owner.state().is_some() && owner.started_at() <= self.started_at());
        let name = owner.name().to_owned();
        self.network_owner = Some(NetworkOwner { id: owner.id, name, is_connected });
        self.host_config = owner.host_config;
        self.network_settings = owner.network_settings;
    }

    /// Where a port is published.
    pub(super) fn bindings(&self, port: Port) -> &[Binding] {
        let key = format!("{}/{}", port.number, if port.is_udp { "udp" } else { "tcp" });
        let ports = &self.network_settings.ports;
        let found = ports.get(&key).or_else(|| ports.get(&port.to_string()));
        found.and_then(Option::as_deref).filter(|_| !self.has_host_network()).unwrap_or_default()
    }

    /// The ports that it exposes or publishes. Those of a shared network may belong to other containers.
    pub(super) fn exposed_ports(&self) -> BTreeSet<Port> {
        let is_own = self.network_owner.is_none() && !self.has_host_network();
        let listed = self.network_settings.ports.keys().filter(|_| is_own);
        self.config.exposed_ports.keys().chain(listed).filter_map(|port| Port::parse(port)).collect()
    }

    /// The published ports, or in the network of the host the exposed ones.
    pub(super) fn ports(&self) -> BTreeSet<Port> {
        let mut ports = self.exposed_ports();
        ports.retain(|&port| self.has_host_network() || !self.bindings(port).is_empty());
        ports
    }
}

impl Port {
    /// Parses `80`, `80/tcp` or `53/udp`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (number, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let number = number.parse().ok().filter(|&number| number > 0)?;
        matches!(protocol, "tcp" | "udp").then_some(Self { number, is_udp: protocol == "udp" })
    }
}

impl fmt::Display for Port {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}", self.number, if self.is_udp { "/udp" } else { "" })
    }
}

impl State {
    /// `None` for a container that has no process.
    pub(super) fn of(status: &str, health: &str) -> Option<Self> {
        match (status, health) {
            ("running", "starting") => Some(Self::Starting),
            ("running", "" | "none" | "healthy") => Some(Self::Ready),
            ("running", "stopped") | ("stopping", _) => Some(Self::Stopping),
            ("running", _) => Some(Self::Unhealthy),
            ("paused", _) => Some(Self::Paused),
            _ => None,
        }
    }
}

impl fmt::Display for State {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Ready => "ready",
            Self::Starting => "starting",
            Self::Unhealthy => "unhealthy",
            Self::Paused => "paused",
            Self::Stopping => "stopping",
        })
    }
}

/// Parses `15`, `TERM`, `SIGTERM` or `SIGRTMIN+3`.
pub(super) fn signal_number(text: &str) -> Option<u8> {
    let text = text.to_ascii_uppercase();
    let name = text.strip_prefix("SIG").unwrap_or(&text);

    for (base, number) in [("RTMIN", 34_u8), ("RTMAX", 64)] {
        if let Some(offset) = name.strip_prefix(base) {
            return number.checked_add_signed(offset.parse().unwrap_or(0));
        }
    }
    let named = SIGNALS.split(' ').zip(1..).find(|(known, _)| *known == name);
    named.map(|(_, number)| number).or_else(|| name.parse().ok())
}

/// Go encodes an empty map or list as `null`.
fn or_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(input: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(input)?.unwrap_or_default())
}
