//! A container as Docker and Podman describe it. The fuzz targets include this file.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Deserializer};
use serfdom_agent::command_line::CollectTree;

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
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Process {
    status: String,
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

    /// In the format of RFC 3339.
    pub(super) fn started_at(&self) -> &str {
        &self.state.started_at
    }

    pub(super) fn state(&self) -> Option<State> {
        State::of(&self.state.status, &self.state.health.status)
    }

    /// The number of the signal that `docker stop` sends.
    pub(super) fn stop_signal(&self) -> u8 {
        signal_number(&self.config.stop_signal).unwrap_or(SIGTERM)
    }

    pub(super) fn has_host_network(&self) -> bool {
        self.host_config.network_mode == "host"
    }

    /// The published ports, or in the network of the host the exposed ones.
    pub(super) fn ports(&self) -> BTreeMap<Port, &[Binding]> {
        if self.has_host_network() {
            let exposed = self.config.exposed_ports.keys().filter_map(|port| Port::parse(port));
            return exposed.map(|port| (port, [].as_slice())).collect_tree();
        }

        let all = self.network_settings.ports.iter();
        let published = all.filter_map(|(port, bindings)| Some((Port::parse(port)?, bindings.as_deref()?)));
        published.filter(|(_, bindings)| !bindings.is_empty()).collect_tree()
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
            ("running", "unhealthy") => Some(Self::Unhealthy),
            ("running", _) => Some(Self::Ready),
            ("paused", _) => Some(Self::Paused),
            ("stopping", _) => Some(Self::Stopping),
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
