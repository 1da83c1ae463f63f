//! Turns the labels and ports of a container into services. The fuzz targets include this file.
//!
//! `SERVICE_*` labels have the meaning that they have for registrator. `docs/reference/containers.md` lists them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use serfdom::address::ip_without_port;
use serfdom_client::remote::services::ServiceSettings;

use super::attributes::{Attributes, apply, check_options};
use super::container::{Container, Labels, Port};
use super::label::{
    InvalidContainer, LABELS_MAX, Label, Reason, Result, SERVICE, SERVICES_MAX, TRAEFIK, with_prefix,
};
use super::traefik;
use super::traefik::{Carrier, Routing};

/// The port of a service that only carries tags for Traefik. It is that of the protocol "discard".
const UNUSED_PORT: u16 = 9;

/// The rules of the agent for a service.
pub(super) type Validate = fn(&ServiceSettings) -> Result<(), String>;

#[derive(Debug, Default)]
pub(super) struct Parsed {
    pub(super) services: Vec<ServiceSettings>,
    /// The labels without an effect, and the ports that are left out.
    pub(super) warnings: BTreeSet<String>,
    /// Why the services lack the tags for Traefik.
    pub(super) unrouted: Option<InvalidContainer>,
}

/// Whether a container with these labels asks for a registration.
pub(super) fn is_labelled(labels: &Labels) -> bool {
    traefik::is_enabled(labels) || with_prefix(labels, SERVICE).next().is_some()
}

/// The services of a container on the member with the address `node`.
pub(super) fn parse(container: &Container, node: IpAddr, validate: Validate) -> Result<Parsed> {
    let labels = &container.config.labels;
    let is_ignored =
        with_prefix(labels, SERVICE).any(|label| label.key == "SERVICE_IGNORE" && !label.is_off());
    if is_ignored || !is_labelled(labels) || (container.is_one_off() && !container.publishes_ports()) {
        return Ok(Parsed::default());
    }
    if container.network_owner.as_ref().is_some_and(|owner| !owner.is_connected) {
        return Err(InvalidContainer::LostNetwork);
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

    Parser { container, attributes, node, validate }.parse()
}

struct Parser<'a> {
    container: &'a Container,
    /// By the number of their port. `None` has those for all ports.
    attributes: BTreeMap<Option<u16>, Attributes<'a>>,
    node: IpAddr,
    validate: Validate,
}

impl<'a> Parser<'a> {
    fn parse(&self) -> Result<Parsed> {
        let chosen = self.common("port").map(Label::port).transpose()?;
        let default_port =
            |is_udp| chosen.filter(|port| port.is_udp == is_udp).or_else(|| self.lowest_port(is_udp));
        let routing = Routing::new(&self.container.config.labels, &default_port)?;

        let mut parsed = Parsed::default();
        let ports = self.selected_ports(&routing)?;
        let mut services = self.services(&ports, &mut parsed.warnings)?;

        // Only one service gets the tags. Traefik would otherwise spread the requests of a router over all ports.
        let routed = routing.ports().find(|port| services.contains_key(port));
        if let Some((&port, service)) = services.iter_mut().min_by_key(|(port, _)| Some(**port) != routed) {
            match self.add_tags(service, Some(port), &routing, &mut parsed.warnings) {
                Err(error @ InvalidContainer::DefaultPort { .. }) if !self.attributes.is_empty() => {
                    parsed.unrouted = Some(error);
                }
                result => result?,
            }
        } else if ports.is_empty() {
            // Other containers may need its middlewares or routers, although it has no port.
            let mut service = ServiceSettings::new(self.default_name(), UNUSED_PORT);
            service.id = format!("{}:traefik", self.container.name());
            self.add_tags(&mut service, None, &routing, &mut parsed.warnings)?;
            parsed.services.push(service);
        }

        parsed.services.extend(services.into_values());
        for service in &parsed.services {
            (self.validate)(service).map_err(Reason::Rejected)?;
        }

        if let (Some(port), Some(lowest)) = (routing.assumed_port(), self.lowest_port(false))
            && port != lowest
        {
            parsed.warnings.insert(format!(
                "Traefik gets port {port} from SERVICE_PORT, but its provider for Docker takes {lowest}; name the port \
                 with the label traefik.http.services.NAME.loadbalancer.server.port"
            ));
        }
        parsed.warnings.extend(self.labels_of_other_ports(&ports));
        Ok(parsed)
    }

    fn services(
        &self,
        ports: &BTreeSet<Port>,
        warnings: &mut BTreeSet<String>,
    ) -> Result<BTreeMap<Port, ServiceSettings>> {
        let mut services = BTreeMap::<Port, ServiceSettings>::new();
        let mut unreachable = None;

        for &port in ports {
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

            let service = self.service(port, endpoint, ports.len() > 1, warnings)?;
            if let Some((&other, _)) = services.iter().find(|(_, other)| other.id == service.id)
                && let Some(label) = self.label(port, "id").or_else(|| self.label(other, "id"))
            {
                return Err(label.error(Reason::SharedId));
            }
            services.insert(port, service);
        }

        match unreachable {
            Some(reason) if services.is_empty() => Err(reason.into()),
            _ => Ok(services),
        }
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

    /// The port that Traefik's provider for Docker takes, whether it is published or not.
    fn lowest_port(&self, is_udp: bool) -> Option<Port> {
        let exposed = self.container.exposed_ports().into_iter().find(|port| port.is_udp == is_udp);
        let named =
            self.attributes.keys().flatten().next().filter(|_| self.container.network_owner.is_none());
        exposed.or_else(|| named.map(|&number| Port { number, is_udp }))
    }

    /// The ports that become services. Only a container with nothing but Traefik's labels can have none.
    fn selected_ports(&self, routing: &Routing<'_>) -> Result<BTreeSet<Port>> {
        if let Some(label) = self.common("port") {
            let port = label.port()?;
            self.endpoint(port, self.address(port)?).map_err(|reason| label.error(reason))?;
            return Ok(BTreeSet::from([port]));
        }

        if self.attributes.is_empty() && traefik::is_enabled(&self.container.config.labels) {
            let reachable = routing.ports().find(|&port| self.endpoint(port, None).is_ok());
            return Ok(BTreeSet::from_iter(reachable));
        }

        let owner = self.container.network_owner.as_ref();
        let known = self.container.ports();
        let mut ports = known.clone();
        if self.attributes.is_empty() {
            ports = routing.named_port().or_else(|| ports.pop_first()).into_iter().collect();
        } else if self.container.has_host_network() || owner.is_some() || ports.is_empty() {
            let named = self.attributes.keys().flatten().map(|&number| Port { number, is_udp: false });
            ports.extend(named.filter(|&port| !known.contains(&Port { is_udp: true, ..port })));
            ports.extend(routing.named_port());
        }

        match ports.len() {
            0 => Err(self.publisher().map_or(InvalidContainer::NoPort, InvalidContainer::NoSharedPort)),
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

    /// The name of the other container that has to publish this one's ports.
    fn publisher(&self) -> Option<String> {
        let owner = self.container.network_owner.as_ref().filter(|_| !self.container.has_host_network());
        owner.map(|owner| owner.name.clone())
    }

    fn unpublished(&self, port: Port) -> Reason {
        self.publisher().map_or(Reason::Unpublished(port), |owner| Reason::UnpublishedByOwner { port, owner })
    }

    /// Where other machines reach a port. `address` is that of a label.
    fn endpoint(&self, port: Port, address: Option<IpAddr>) -> Result<SocketAddr, Reason> {
        let wanted = address.unwrap_or(self.node);
        let bindings = self.container.bindings(port);
        let Some(first) = bindings.first() else {
            let is_direct =
                self.container.has_host_network() || (address.is_some() && !self.container.is_one_off());
            return if is_direct { Ok((wanted, port.number).into()) } else { Err(self.unpublished(port)) };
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

    /// Adds the tags for Traefik to the service of this port.
    fn add_tags(
        &self,
        service: &mut ServiceSettings,
        port: Option<Port>,
        routing: &Routing<'_>,
        warnings: &mut BTreeSet<String>,
    ) -> Result<()> {
        for label in self.traefik_labels() {
            self.check_alone(label, |probe| {
                probe.tags.push(format!("{}={}", label.key, label.one_line()));
                Ok(())
            })?;
        }

        let is_published = |port| !self.container.bindings(port).is_empty();
        let has_published_port = port.is_some_and(is_published);
        let label_address = port.map(|port| self.address(port)).transpose()?.flatten();
        let address = service.address.unwrap_or(self.node);

        // Traefik connects to the address of the service, whichever port a tag names.
        let published = |other: Port| {
            if has_published_port && !is_published(other) {
                return Err(self.unpublished(other));
            }
            let bound = self.container.bindings(other).iter().any(|it| it.host_ip.parse() == Ok(address));
            let endpoint = self.endpoint(other, label_address.or_else(|| bound.then_some(address)))?;
            let is_wildcard = endpoint.ip() == self.node && self.is_on_all_addresses(other);

            if endpoint.ip() == address || is_wildcard {
                Ok(endpoint.port())
            } else {
                Err(Reason::OtherAddress { port: other, address })
            }
        };

        let carrier = Carrier { name: &service.name, port, has_published_port, published: &published };
        let tags = routing.tags(&carrier, warnings)?;
        service.tags.extend(tags);
        Ok(())
    }

    fn is_on_all_addresses(&self, port: Port) -> bool {
        let is_all = |ip: &str| ip.parse().ok().is_none_or(|ip: IpAddr| ip.is_unspecified());
        self.container.bindings(port).iter().any(|binding| is_all(&binding.host_ip))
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
