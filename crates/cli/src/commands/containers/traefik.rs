//! Turns Traefik's labels into tags that lead to the same ports of the container. The fuzz targets include this file.
//!
//! Traefik's provider for Docker connects to the container itself. With tags, Traefik connects to the host, and takes
//! the port of the registered service wherever a tag names none.

use std::collections::BTreeSet;

use super::container::{Labels, Port};
use super::label::{InvalidContainer, Label, Reason, Result, TRAEFIK, with_prefix};

const SERVER_PORT: &str = "loadbalancer.server.port";
const SERVER_URL: &str = "loadbalancer.server.url";
const CHECK: &str = "loadbalancer.healthcheck.";
const CHECK_PORT: &str = "loadbalancer.healthcheck.port";
const DOCKER: &str = "@docker";

/// What Traefik makes of the labels of one container.
pub(super) struct Routing<'a> {
    settings: Vec<Setting<'a>>,
    /// Those with a port label come first.
    backends: Vec<Backend<'a>>,
}

/// A label `traefik.PROTOCOL.KIND.NAME.OPTION`. Traefik ignores the case of all parts but the name.
struct Setting<'a> {
    label: Label<'a>,
    protocol: String,
    kind: String,
    name: &'a str,
    option: String,
}

/// A service of Traefik that has the container as its server.
struct Backend<'a> {
    protocol: &'static str,
    /// `None` for the one that Traefik adds if the labels define none.
    name: Option<&'a str>,
    port_label: Option<Label<'a>>,
    port: Option<Port>,
    /// Without a router of this container, a backend can be a side effect of labels that are meant for others.
    is_needed: bool,
}

/// The registered service that gets the tags.
pub(super) struct Carrier<'a> {
    pub(super) name: &'a str,
    pub(super) port: Option<Port>,
    pub(super) has_published_port: bool,
    /// The number at which the service's address has a port of the container.
    pub(super) published: &'a dyn Fn(Port) -> Result<u16, Reason>,
}

impl<'a> Routing<'a> {
    /// `default_port` is the port for labels that name none. Its argument says whether they are for UDP.
    pub(super) fn new(labels: &'a Labels, default_port: &dyn Fn(bool) -> Option<Port>) -> Result<Self> {
        let settings = with_prefix(labels, TRAEFIK).map(Setting::new).collect();
        let mut routing = Self { settings, backends: Vec::new() };
        let has_default_ports = is_enabled(labels);

        let mut unlabelled = Vec::new();
        for protocol in ["http", "tcp", "udp"] {
            let is_udp = protocol == "udp";
            for name in routing.backend_names(protocol) {
                let port_label = name.and_then(|name| routing.label(protocol, "services", name, SERVER_PORT));
                let is_needed = routing.is_needed(protocol, name);
                let backend = Backend { protocol, name, port_label, port: default_port(is_udp), is_needed };

                if let Some(label) = port_label {
                    routing
                        .backends
                        .push(Backend { port: Some(Port { is_udp, ..label.port()? }), ..backend });
                } else if has_default_ports {
                    unlabelled.push(backend);
                }
            }
        }
        routing.backends.extend(unlabelled);
        Ok(routing)
    }

    /// The ports of the container to which Traefik connects.
    pub(super) fn ports(&self) -> impl Iterator<Item = Port> {
        self.backends.iter().filter_map(|backend| backend.port)
    }

    /// The first port that a label names.
    pub(super) fn named_port(&self) -> Option<Port> {
        self.backends.first().filter(|backend| backend.port_label.is_some())?.port
    }

    /// The TCP port to which a router leads because no label of Traefik names one.
    pub(super) fn assumed_port(&self) -> Option<Port> {
        let assumed = self.backends.iter().filter(|it| it.is_needed && it.port_label.is_none());
        assumed.filter_map(|backend| backend.port).find(|port| !port.is_udp)
    }

    pub(super) fn tags(&self, carrier: &Carrier<'_>, warnings: &mut BTreeSet<String>) -> Result<Vec<String>> {
        let mut tags = Vec::new();
        let mut published = Vec::new();

        for backend in &self.backends {
            let port = backend.port.ok_or(Reason::NotExposed);
            match port.and_then(carrier.published) {
                Ok(number) => published.push(Some(number)),
                Err(reason) if backend.is_needed => return Err(backend.error(reason, carrier)),
                Err(reason) => {
                    if backend.name.is_some() {
                        warnings.insert(format!("a service is left out: {}", backend.error(reason, carrier)));
                    }
                    published.push(None);
                }
            }
        }

        for setting in &self.settings {
            let own = self.backends.iter().zip(&published).find(|(backend, _)| backend.has(setting));
            let value = match own {
                None => Some(self.without_provider(setting, warnings)),
                Some((_, None)) => None,
                Some((_, Some(number))) if setting.option == SERVER_PORT => Some(number.to_string()),
                Some((backend, _)) => {
                    self.keeps(setting, backend, carrier, warnings)?.then(|| setting.label.one_line())
                }
            };
            tags.extend(value.map(|value| format!("{}={value}", setting.label.key)));
        }

        for (backend, number) in self.backends.iter().zip(published) {
            match number {
                Some(number) if backend.port_label.is_none() && backend.port != carrier.port => {
                    tags.push(format!("{}={number}", backend.port_key(carrier)));
                }
                // Traefik would add a router, and send its requests to the port of the carrier.
                None if backend.protocol == "http" && !self.has("http", "routers") => {
                    tags.push(format!(
                        "traefik.http.routers.{}.service=noop@internal",
                        normalized(carrier.name)
                    ));
                }
                _ => {}
            }
        }
        tags.dedup();
        Ok(tags)
    }

    fn of_kind(&self, protocol: &str, kind: &str) -> impl Iterator<Item = &Setting<'a>> {
        self.settings.iter().filter(move |setting| setting.protocol == protocol && setting.kind == kind)
    }

    fn has(&self, protocol: &str, kind: &str) -> bool {
        self.of_kind(protocol, kind).next().is_some()
    }

    fn label(&self, protocol: &str, kind: &str, name: &str, option: &str) -> Option<Label<'a>> {
        let found = self.of_kind(protocol, kind).find(|it| it.name == name && it.option == option);
        found.map(|setting| setting.label)
    }

    fn backend_names(&self, protocol: &str) -> Vec<Option<&'a str>> {
        let mut names = Vec::new();
        for Setting { name, option, .. } in self.of_kind(protocol, "services") {
            let has_url = self.label(protocol, "services", name, SERVER_URL).is_some();
            if option.starts_with("loadbalancer") && !has_url && !names.contains(&Some(*name)) {
                names.push(Some(*name));
            }
        }

        let is_raw = ["tcp", "udp"].iter().any(|raw| self.has(raw, "routers") || self.has(raw, "services"));
        let is_default = protocol == "http" && (!is_raw || self.has("http", "middlewares"));
        if !self.has(protocol, "services") && (is_default || self.has(protocol, "routers")) {
            names.push(None);
        }
        names
    }

    fn is_needed(&self, protocol: &str, backend: Option<&str>) -> bool {
        if !self.settings.iter().any(|setting| matches!(&*setting.kind, "routers" | "middlewares")) {
            return true;
        }

        self.of_kind(protocol, "routers").any(|router| {
            let Some(label) = self.label(protocol, "routers", router.name, "service") else { return true };
            let (name, provider) = label.value.split_once('@').unwrap_or((label.value, "docker"));
            matches!(provider, "docker" | "consulcatalog") && backend.is_none_or(|backend| backend == name)
        })
    }

    /// Whether a label of a backend becomes a tag. Traefik drops a service unless all replicas have the same health check,
    /// so the port of that check cannot be replaced by a published one.
    fn keeps(
        &self,
        setting: &Setting<'_>,
        backend: &Backend<'_>,
        carrier: &Carrier<'_>,
        warnings: &mut BTreeSet<String>,
    ) -> Result<bool> {
        let label = self.label(backend.protocol, "services", setting.name, CHECK_PORT);
        let Some(label) = label.filter(|label| label.value != "0") else { return Ok(true) };
        if !setting.option.starts_with(CHECK) || !carrier.has_published_port {
            return Ok(true);
        }

        let port = label.port()?;
        if Some(port) == backend.port {
            // Without it, Traefik checks the port of each server.
            return Ok(setting.option != CHECK_PORT);
        }
        if (carrier.published)(port).is_ok_and(|number| number == port.number) {
            return Ok(true);
        }

        warnings.insert(format!(
            "label {}: Traefik's health check is left out, because it would connect to this port of the host; use a \
             HEALTHCHECK, or add -p {port}:{port}",
            label.shown()
        ));
        Ok(false)
    }

    /// The value of a label, in which `NAME@docker` refers to the tags if this container defines that name.
    fn without_provider(&self, setting: &Setting<'_>, warnings: &mut BTreeSet<String>) -> String {
        let value = setting.label.one_line();
        let kind = match setting.option.rsplit('.').next() {
            Some("middlewares") => "middlewares",
            Some("service") => "services",
            _ => return value,
        };

        let mut names = Vec::new();
        for reference in value.split(',') {
            let name = reference.trim().strip_suffix(DOCKER);
            let own = name.filter(|name| self.of_kind(&setting.protocol, kind).any(|it| it.name == *name));
            if name.is_some() && own.is_none() {
                let label = setting.label.shown();
                warnings
                    .insert(format!("label {label} needs Traefik's provider for Docker; remove {DOCKER}"));
            }
            names.push(own.unwrap_or(reference));
        }
        names.join(",")
    }
}

impl<'a> Setting<'a> {
    fn new(label: Label<'a>) -> Self {
        let mut parts = label.key.splitn(5, '.').skip(1);
        let [protocol, kind, name, option] = [(); 4].map(|()| parts.next().unwrap_or_default());
        let [protocol, kind, option] = [protocol, kind, option].map(str::to_ascii_lowercase);
        Self { label, protocol, kind, name, option }
    }
}

impl Backend<'_> {
    fn has(&self, setting: &Setting<'_>) -> bool {
        setting.protocol == self.protocol && setting.kind == "services" && Some(setting.name) == self.name
    }

    fn port_key(&self, carrier: &Carrier<'_>) -> String {
        let name = self.name.map_or_else(|| normalized(carrier.name), str::to_owned);
        format!("traefik.{}.services.{name}.{SERVER_PORT}", self.protocol)
    }

    fn error(&self, reason: Reason, carrier: &Carrier<'_>) -> InvalidContainer {
        match self.port_label {
            Some(label) => label.error(reason),
            None => InvalidContainer::DefaultPort {
                reason,
                key: self.port_key(carrier).escape_debug().to_string(),
            },
        }
    }
}

/// Whether a container has labels of Traefik, and none of them turns it off.
pub(super) fn is_enabled(labels: &Labels) -> bool {
    let is_off = |label: Label<'_>| label.key == "traefik.enable" && label.is_off();
    with_prefix(labels, TRAEFIK).next().is_some() && !with_prefix(labels, TRAEFIK).any(is_off)
}

/// The name that Traefik gives to the service that it adds for a registered one.
fn normalized(name: &str) -> String {
    let words = name.split(|letter: char| !letter.is_alphanumeric()).filter(|word| !word.is_empty());
    Vec::from_iter(words).join("-")
}
