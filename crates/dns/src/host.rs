//! A host: what one record of an answer stands for.

use std::net::IpAddr;
use std::sync::Arc;

use domain::base::Name;
use serfdom_discovery::node::Node;
use serfdom_discovery::outages::Rank;
use serfdom_discovery::service::Service;

use crate::index::HostId;

/// The label below the domain for the instances that have an address of their own.
pub(crate) const ADDRESS_LABEL: &str = "addr";

/// A live member, or an instance that is in service. A member that is drained or fails a check has its name and address,
/// but no tag or service selects it.
#[derive(Clone)]
pub(crate) struct Host {
    pub(crate) node: Arc<Node>,
    /// The host of its member. A member has its own number here.
    pub(crate) member: HostId,
    pub(crate) names: Names,
    /// `None` for an instance whose address is a host name.
    pub(crate) ip: Option<IpAddr>,
    /// An address of the other family, from the tagged addresses of an instance.
    pub(crate) second_ip: Option<IpAddr>,
    /// These three save a look at the node for each record. A doubtful host is unreachable or suspect.
    pub(crate) weight: u16,
    pub(crate) is_doubtful: bool,
    pub(crate) port: Port,
    /// `None` for a member.
    pub(crate) service: Option<Arc<Service>>,
}

/// The targets of the SRV records of a host. Both are the address of an instance if that is a host name.
#[derive(Clone)]
pub(crate) struct Names {
    /// `HOSTNAME.node.DOMAIN`, or `HEX.addr.DOMAIN`.
    pub(crate) native: Arc<Name<Vec<u8>>>,
    /// `HOSTNAME.node.DATACENTER.consul`, or `HEX.addr.DATACENTER.consul`. The native name if there is no such name.
    pub(crate) consul: Arc<Name<Vec<u8>>>,
}

/// The rules by which a name was found. They also apply to its records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Naming {
    Native,
    Consul,
}

/// The port of a host.
#[derive(Clone, Copy)]
pub(crate) enum Port {
    /// The same for all names. A member that is not available has none, and an instance may lack it.
    Fixed(Option<u16>),
    /// The member has named ports.
    InTags,
}

impl Host {
    pub(crate) fn service(&self) -> Option<&Service> {
        self.service.as_deref()
    }

    pub(crate) fn rank(&self) -> Option<Rank> {
        self.service().map_or_else(|| self.node.rank(), |service| self.node.rank_of(service))
    }

    pub(crate) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.ip.into_iter().chain(self.second_ip)
    }

    /// The port for a name that begins with `_PORT_NAME._tcp`.
    pub(crate) fn port(&self, port_name: &str) -> Option<u16> {
        match self.port {
            Port::Fixed(port) => port,
            Port::InTags => self.node.port(port_name),
        }
    }

    pub(crate) fn name(&self, naming: Naming) -> &Name<Vec<u8>> {
        match naming {
            Naming::Native => &self.names.native,
            Naming::Consul => &self.names.consul,
        }
    }
}

impl Port {
    pub(crate) fn of_member(node: &Node) -> Self {
        if !node.is_available() {
            Self::Fixed(None)
        } else if node.tags.iter().any(|(key, _)| key.starts_with("port_")) {
            Self::InTags
        } else {
            Self::Fixed(node.port(""))
        }
    }
}

/// The first and the second address of an instance. As in Consul, `lan_ipv4` and `lan_ipv6` replace that of their family.
pub(crate) fn instance_addresses(service: &Service, member: IpAddr) -> [Option<IpAddr>; 2] {
    let details = service.details();
    let own = details.host.is_empty().then(|| service.address.map_or(member, |ip| ip.to_canonical()));
    let tagged = |name: &str| details.tagged_addresses.get(name)?.address.parse::<IpAddr>().ok();
    let candidates = |name: &str| tagged(name).map(|ip| ip.to_canonical()).into_iter().chain(own);

    let ipv4 = candidates("lan_ipv4").find(IpAddr::is_ipv4);
    let ipv6 = candidates("lan_ipv6").find(IpAddr::is_ipv6);
    if ipv4.is_none() || own.is_some_and(|ip| ip.is_ipv6()) { [ipv6, ipv4] } else { [ipv4, ipv6] }
}

/// An address as a label: `0a000001` is 10.0.0.1.
pub(crate) fn address_label(ip: IpAddr) -> String {
    match ip {
        IpAddr::V4(ip) => format!("{:08x}", ip.to_bits()),
        IpAddr::V6(ip) => format!("{:032x}", ip.to_bits()),
    }
}

/// The reverse of [`address_label`].
pub(crate) fn parse_address_label(label: &str) -> Option<IpAddr> {
    if !label.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    match label.len() {
        8 => Some(IpAddr::V4(u32::from_str_radix(label, 16).ok()?.into())),
        32 => Some(IpAddr::V6(u128::from_str_radix(label, 16).ok()?.into())),
        _ => None,
    }
}
