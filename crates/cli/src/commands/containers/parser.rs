//! Turns the labels and ports of a container into services. The fuzz targets include this file.
//!
//! `SERVICE_*` labels have the meaning that they have for registrator. `docs/reference/containers.md` lists them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use serfdom::address::ip_without_port;
use serfdom_agent::command_line::CollectTree;
use serfdom_client::remote::services::ServiceSettings;

use super::attributes::{Attributes, apply, check_options};
use super::container::{Binding, Container, Labels, Port};
use super::label::{
    InvalidContainer, LABELS_MAX, Label, Reason, Result, SERVICE, SERVICES_MAX, TRAEFIK, with_prefix,
};

/// The rules of the agent for a service.
pub(super) type Validate = fn(&ServiceSettings) -> Result<(), String>;

#[derive(Debug, Default)]
pub(super) struct Parsed {
    pub(super) services: Vec<ServiceSettings>,
    /// The labels without an effect, and the ports that are left out.
    pub(super) warnings: BTreeSet<String>,
}

/// Whether a container with these labels asks for a registration.
pub(super) fn is_labelled(labels: &Labels) -> bool {
    let is_disabled = |label: Label<'_>| label.key == "traefik.enable" && label.is_off();
    let uses_traefik =
        with_prefix(labels, TRAEFIK).next().is_some() && !with_prefix(labels, TRAEFIK).any(is_disabled);
    uses_traefik || with_prefix(labels, SERVICE).next().is_some()
}

/// The services of a container on the member with the address `node`.
pub(super) fn parse(container: &Container, node: IpAddr, validate: Validate) -> Result<Parsed> {
    let labels = &container.config.labels;
    let is_ignored =
        with_prefix(labels, SERVICE).any(|label| label.key == "SERVICE_IGNORE" && !label.is_off());
    if is_ignored || !is_labelled(labels) {
        return Ok(Parsed::default());
    }

    let counted = || with_prefix(labels, SERVICE).chain(with_prefix(labels, TRAEFIK));
    let size = counted().map(|label| label.key.len() + label.value.len()).sum();
    if size > LABELS_MAX {
        return Err(InvalidContainer::TooLarge(size));
    }

    let mut attributes = BTreeMap::<_, Attributes<'_>>::new();
    for label in with_prefix(labels, SERVICE) {
        let (port, name) = label.attribute()?;
        // Compose turns a variable that is not set into an empty value.
        if !label.value.is_empty() {
            attributes.entry(port).or_default().insert(name, label);
        }
    }

    let parser = Parser { container, ports: container.ports(), attributes, node, validate };
    parser.services()
}

struct Parser<'a> {
    container: &'a Container,
    ports: BTreeMap<Port, &'a [Binding]>,
    /// By the number of their port. `None` has those for all ports.
    attributes: BTreeMap<Option<u16>, Attributes<'a>>,
    node: IpAddr,
    validate: Validate,
}

impl<'a> Parser<'a> {
    fn services(&self) -> Result<Parsed> {
        let ports = self.selected_ports()?;
        let mut warnings = BTreeSet::new();
        let mut services = BTreeMap::<Port, ServiceSettings>::new();
        let mut unreachable = None;

        for &port in &ports {
            if self.label(port, "ignore").is_some_and(|label| !label.is_off()) {
                continue;
            }
            let endpoint = match self.endpoint(port, self.address(port)?) {
                Ok(endpoint) => endpoint,
                Err(reason) => {
                    warnings.insert(reason.to_string());
                    unreachable.get_or_insert(reason);
                    continue;
                }
            };

            let service = self.service(port, endpoint, ports.len() > 1, &mut warnings)?;
            if let Some((&other, _)) = services.iter().find(|(_, other)| other.id == service.id)
                && let Some(label) = self.label(port, "id").or_else(|| self.label(other, "id"))
            {
                return Err(label.error(Reason::SharedId));
            }
            services.insert(port, service);
        }

        // Only one service gets the tags. Traefik would otherwise spread the requests of a router over all ports.
        let (tags, named) = (self.traefik_tags()?, self.traefik_port()?);
        match services.iter_mut().min_by_key(|(port, _)| Some(**port) != named) {
            Some((_, service)) => service.tags.extend(tags),
            None => unreachable.map_or(Ok(()), Err)?,
        }

        for service in services.values() {
            (self.validate)(service).map_err(Reason::Rejected)?;
        }
        warnings.extend(self.labels_of_other_ports(&ports));
        Ok(Parsed { services: services.into_values().collect(), warnings })
    }

    fn common(&self, name: &str) -> Option<Label<'a>> {
        self.attributes.get(&None)?.get(name).copied()
    }

    fn own(&self, port: Port, name: &str) -> Option<Label<'a>> {
        self.attributes.get(&Some(port.number))?.get(name).copied()
    }

    fn label(&self, port: Port, name: &str) -> Option<Label<'a>> {
        self.own(port, name).or_else(|| self.common(name))
    }

    fn traefik_labels(&self) -> impl Iterator<Item = Label<'a>> {
        with_prefix(&self.container.config.labels, TRAEFIK)
    }

    fn traefik_port(&self) -> Result<Option<Port>> {
        self.traefik_labels().find_map(|label| label.traefik_port().transpose()).transpose()
    }

    /// The ports that become services.
    fn selected_ports(&self) -> Result<BTreeSet<Port>> {
        if let Some(label) = self.common("port") {
            let port = label.port()?;
            self.endpoint(port, self.address(port)?).map_err(|reason| label.error(reason))?;
            return Ok([port].into());
        }

        let mut ports: BTreeSet<_> = self.ports.keys().copied().collect_tree();
        if self.attributes.is_empty() {
            ports = self.traefik_port()?.or_else(|| ports.pop_first()).into_iter().collect_tree();
        } else if self.container.has_host_network() || ports.is_empty() {
            let named = self.attributes.keys().flatten().map(|&number| Port { number, is_udp: false });
            ports.extend(named.filter(|&port| !self.ports.contains_key(&Port { is_udp: true, ..port })));
            ports.extend(self.traefik_port()?);
        }

        match ports.len() {
            0 => Err(InvalidContainer::NoPort),
            1..=SERVICES_MAX => Ok(ports),
            count => Err(InvalidContainer::TooManyPorts(count)),
        }
    }

    /// These are no errors, because an image can have labels for more ports than a container publishes.
    fn labels_of_other_ports(&self, ports: &BTreeSet<Port>) -> Vec<String> {
        let mut warnings = Vec::new();
        for (number, attributes) in &self.attributes {
            if let (Some(number), Some(label)) = (number, attributes.values().next())
                && !attributes.contains_key("ignore")
                && !ports.iter().any(|port| port.number == *number)
            {
                let reason = format!("port {number} of the container is not published, or not selected");
                warnings.push(format!("label {} has no effect: {reason}", label.shown()));
            }
        }
        warnings
    }

    fn address(&self, port: Port) -> Result<Option<IpAddr>> {
        let Some(label) = self.label(port, "address") else { return Ok(None) };
        match ip_without_port(label.value) {
            Ok(Some(address)) if !address.is_unspecified() => Ok(Some(address)),
            Err(error) => Err(label.error(Reason::Rejected(error.to_string()))),
            _ => Err(label.expected("the IP address of the service, without a port")),
        }
    }

    /// Where other machines reach a port. `address` is that of a label.
    fn endpoint(&self, port: Port, address: Option<IpAddr>) -> Result<SocketAddr, Reason> {
        let wanted = address.unwrap_or(self.node);
        let bindings = self.ports.get(&port).copied().unwrap_or_default();
        let Some(first) = bindings.first() else {
            let is_direct = self.container.has_host_network() || address.is_some();
            return if is_direct { Ok((wanted, port.number).into()) } else { Err(Reason::Unpublished(port)) };
        };

        let mut other = None;
        for binding in bindings {
            let Some(Port { number, .. }) = Port::parse(&binding.host_port) else { continue };
            let ip = binding.host_ip.parse().unwrap_or(wanted);

            // Docker can choose different ports for IPv4 and IPv6.
            if ip == wanted || (ip.is_unspecified() && ip.is_ipv4() == wanted.is_ipv4()) {
                return Ok((wanted, number).into());
            }
            if !ip.is_unspecified() && (!ip.is_loopback() || wanted.is_loopback()) {
                other.get_or_insert_with(|| SocketAddr::new(address.unwrap_or(ip), number));
            }
        }
        other.ok_or_else(|| Reason::Unreachable { port, bound: first.host_ip.clone(), node: wanted })
    }

    fn service(
        &self,
        port: Port,
        endpoint: SocketAddr,
        is_one_of_several: bool,
        warnings: &mut BTreeSet<String>,
    ) -> Result<ServiceSettings> {
        let mut service = ServiceSettings::new(self.default_name(), endpoint.port());
        service.id = format!("{}:{}", self.container.name(), port.to_string().replace('/', ":"));
        service.address = Some(endpoint.ip()).filter(|&ip| ip != self.node);

        let mut attributes = self.attributes.get(&None).cloned().unwrap_or_default();
        attributes.extend(self.attributes.get(&Some(port.number)).cloned().unwrap_or_default());
        let check = check_options(&mut attributes, warnings)?;

        for (name, &label) in &attributes {
            self.check_alone(label, |probe| apply(probe, name, label, endpoint, &check))?;
            apply(&mut service, name, label, endpoint, &check)?;
        }

        if is_one_of_several && self.own(port, "name").is_none() {
            service.name = format!("{}-{}", service.name, port.number);
        }
        if port.is_udp {
            service.tags.push("udp".to_owned());
            // All kinds of checks connect over TCP.
            service.checks.clear();
        }
        Ok(service)
    }

    /// Validates a service that has only the effect of one label, so that the error can name the label.
    fn check_alone(
        &self,
        label: Label<'_>,
        effect: impl FnOnce(&mut ServiceSettings) -> Result<()>,
    ) -> Result<()> {
        let mut probe = ServiceSettings::new("service", 1);
        effect(&mut probe)?;
        (self.validate)(&probe).map_err(|error| label.error(Reason::Rejected(error)))
    }

    /// The name that registrator gives, or Traefik. The latter would mix all applications with one image.
    fn default_name(&self) -> String {
        let config = &self.container.config;
        let compose = |key: &str| config.labels.get(&format!("com.docker.compose.{key}"));

        let name = if self.traefik_labels().next().is_none() {
            let image = config.image.rsplit('/').next().unwrap_or_default();
            image.split([':', '@']).next().unwrap_or_default().to_owned()
        } else if let (Some(service), Some(project)) = (compose("service"), compose("project")) {
            format!("{service}-{project}")
        } else {
            self.container.name().to_owned()
        };
        shortened(name.replace('.', "-"))
    }

    fn traefik_tags(&self) -> Result<Vec<String>> {
        let mut tags = Vec::new();
        for label in self.traefik_labels() {
            let value = match label.traefik_port()? {
                Some(port) => {
                    let endpoint = self.endpoint(port, self.address(port)?);
                    endpoint.map_err(|reason| label.error(reason))?.port().to_string()
                }
                // A long rule often has several lines in a file of Compose, and a tag has one.
                None => Vec::from_iter(label.value.lines().map(str::trim)).join(" "),
            };

            let tag = format!("{}={value}", label.key);
            self.check_alone(label, |probe| {
                probe.tags.push(tag.clone());
                Ok(())
            })?;
            tags.push(tag);
        }
        Ok(tags)
    }
}

/// Fits a name that the user has not chosen into a DNS label, with room for a port. The hash keeps names apart.
fn shortened(name: String) -> String {
    const LABEL_MAX: usize = 63;
    const KEPT: usize = LABEL_MAX - "-12345678-65535".len();

    if name.len() <= LABEL_MAX {
        return name;
    }
    format!(
        "{}-{:08x}",
        &name[..name.floor_char_boundary(KEPT)],
        xxhash_rust::xxh64::xxh64(name.as_bytes(), 0) >> 32
    )
}
