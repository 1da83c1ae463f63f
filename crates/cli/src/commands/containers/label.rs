//! One label of a container, and the errors of labels. The fuzz targets include this file.

use std::net::IpAddr;

use serfdom::text::{clean, variable};
use serfdom_client::remote::services::GoDuration;

use super::container::{Labels, Port};

/// Maximum size of the labels that count, in bytes. A service must fit into 64 KiB of JSON.
pub(super) const LABELS_MAX: usize = 32 << 10;
/// Maximum number of services of a container. A published range can have thousands of ports.
pub(super) const SERVICES_MAX: usize = 256;
/// The characters of a label that a message shows.
const SHOWN_MAX: usize = 160;

pub(super) const SERVICE: &str = "SERVICE_";
pub(super) const TRAEFIK: &str = "traefik.";

/// Why a container has no services, and what to do.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidContainer {
    #[error("label {label}: {reason}")]
    Label { label: String, reason: Reason },
    #[error("its labels take up {0} bytes, and the limit is {LABELS_MAX}; remove some")]
    TooLarge(usize),
    #[error("it has {0} ports, and the limit is {SERVICES_MAX}; select one with the label SERVICE_PORT")]
    TooManyPorts(usize),
    #[error("it has no port; publish one with -p, or set the label SERVICE_PORT if it uses host networking")]
    NoPort,
    #[error(
        "it has no port that container '{0}' publishes, whose network it uses; publish one there, and name it with the \
         label SERVICE_PORT"
    )]
    NoSharedPort(String),
    #[error(
        "the container whose network it uses has stopped or restarted; start that one, then restart this one"
    )]
    LostNetwork,
    #[error("Traefik takes the lowest exposed port, but {reason}, or name a port with the label {key}")]
    DefaultPort { reason: Reason, key: String },
    #[error(transparent)]
    Other(#[from] Reason),
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Reason {
    #[error("set {0}")]
    Expected(&'static str),
    #[error("a label cannot define this check; use SERVICE_CHECK_HTTP, SERVICE_CHECK_TCP or a HEALTHCHECK")]
    UnknownCheck,
    #[error("port {0} of the container is not published; add -p {0}")]
    Unpublished(Port),
    #[error(
        "port {port} is not published by container '{owner}', whose network it uses; add -p {port} there"
    )]
    UnpublishedByOwner { port: Port, owner: String },
    #[error("the container exposes none; publish one with -p")]
    NotExposed,
    #[error("port {port} is not published on {address}, the address of the service; publish it there")]
    OtherAddress { port: Port, address: IpAddr },
    #[error(
        "port {port} is published only on {bound}, and other machines connect to {node}; publish it there"
    )]
    Unreachable { port: Port, bound: String, node: IpAddr },
    #[error("several ports have this ID; give each port its own, with a label such as SERVICE_80_ID")]
    SharedId,
    #[error("{0}")]
    Rejected(String),
}

pub(super) type Result<T, E = InvalidContainer> = std::result::Result<T, E>;

#[derive(Clone, Copy)]
pub(super) struct Label<'a> {
    pub(super) key: &'a str,
    pub(super) value: &'a str,
}

pub(super) fn with_prefix<'a>(labels: &'a Labels, prefix: &'static str) -> impl Iterator<Item = Label<'a>> {
    let selected = labels.iter().filter(move |(key, _)| key.starts_with(prefix));
    // A list of labels in a file of Compose keeps quotes. Those in a label of Traefik can be part of its value.
    let read = if prefix == SERVICE { clean } else { str::trim };
    selected.map(move |(key, value)| Label { key, value: read(value) })
}

impl Label<'_> {
    pub(super) fn shown(self) -> String {
        let text = format!("{}={}", self.key, self.value);
        let cut: String = text.chars().take(SHOWN_MAX).collect();
        format!("{cut:?}{}", if cut.len() < text.len() { "..." } else { "" })
    }

    pub(super) fn error(self, reason: Reason) -> InvalidContainer {
        InvalidContainer::Label { label: self.shown(), reason }
    }

    pub(super) fn expected(self, what: &'static str) -> InvalidContainer {
        self.error(Reason::Expected(what))
    }

    pub(super) fn is_off(self) -> bool {
        self.value.is_empty() || variable::boolean(clean(self.value)) == Some(false)
    }

    /// Splits `SERVICE_80_NAME` into 80 and `name`.
    pub(super) fn attribute(self) -> Result<(Option<u16>, String)> {
        let rest = &self.key[SERVICE.len()..];
        let (first, name) = rest.split_once('_').unwrap_or((rest, ""));
        if !first.bytes().all(|byte| byte.is_ascii_digit()) {
            return Ok((None, rest.to_ascii_lowercase()));
        }

        match Port::parse(first) {
            Some(port) if !name.is_empty() && !name.eq_ignore_ascii_case("port") => {
                Ok((Some(port.number), name.to_ascii_lowercase()))
            }
            _ => Err(self.expected("a key such as SERVICE_NAME, or SERVICE_80_NAME for port 80")),
        }
    }

    pub(super) fn port(self) -> Result<Port> {
        Port::parse(self.value).ok_or_else(|| self.expected("a port of the container, from 1 to 65535"))
    }

    pub(super) fn duration(self) -> Result<GoDuration> {
        let time = self.value.parse::<GoDuration>().ok().filter(|time| time.as_nanos() > 0);
        time.ok_or_else(|| self.expected("a time with its unit, such as 5s"))
    }

    /// A long rule often has several lines in a file of Compose, and a tag has one.
    pub(super) fn one_line(self) -> String {
        self.value.lines().map(str::trim).collect::<Vec<_>>().join(" ")
    }
}
