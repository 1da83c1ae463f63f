//! The zone: finds the members that a DNS name stands for.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use domain::base::Name;
use domain::base::iana::OptRcode;

use crate::model::catalog::{Catalog, RoundTrips, round_trip};
use crate::model::node::Node;
use crate::model::outages::{Rank, withdrawn};

/// The label of the name server below the domain.
const NAME_SERVER: &str = "ns";

/// The live members of a catalog, with indexes. A member is identified by its position in `hosts`.
pub(super) struct Zone {
    pub(super) catalog: Arc<Catalog>,
    /// The domain.
    pub(super) apex: Name<Vec<u8>>,
    /// `ns.DOMAIN`.
    pub(super) name_server: Name<Vec<u8>>,
    pub(super) hosts: Vec<Host>,
    /// The available members, sorted.
    available: Vec<usize>,
    /// Available members by key and value of a tag, both in lower case. Each list is sorted.
    by_tag: HashMap<String, HashMap<String, Vec<usize>>>,
    /// Members by host name in lower case. The parents of a name with dots are present without a member.
    by_name: HashMap<String, Option<usize>>,
    by_ip: HashMap<IpAddr, Vec<usize>>,
    /// Number of members with an IPv4 address.
    ipv4_hosts: usize,
}

/// A live member. If it is drained or fails a check, it has its name and address, but no tag or service
/// selects it.
pub(super) struct Host {
    /// The position of its node in the catalog.
    node: usize,
    /// `HOSTNAME.node.DOMAIN`.
    pub(super) name: Name<Vec<u8>>,
    pub(super) ip: IpAddr,
    /// Whether another member has the same address.
    pub(super) shares_ip: bool,
    is_available: bool,
    /// Present if the member is unreachable.
    outage: Option<Rank>,
    /// The port for all services, if the member has no named ports. It saves a search of the tags for each
    /// record.
    only_port: Option<u16>,
}

/// What a name stands for.
pub(super) enum Lookup<'a> {
    /// The name is the domain.
    Apex,
    /// The name is that of the server itself.
    NameServer,
    /// The name has no records, but longer names may have some. Resolvers that ask label by label
    /// (RFC 9156) would stop at NXDOMAIN.
    Parent,
    /// The members with the address of a reverse name.
    Reverse(Vec<usize>),
    /// At least one member. `service` is empty unless the name begins with `_SERVICE._tcp` or
    /// `_SERVICE._udp`.
    Members { hosts: Vec<usize>, service: &'a str, order: Order },
}

/// The order of the members in an answer.
#[derive(Clone, Copy)]
pub(super) enum Order {
    Random,
    NearestFirst,
}

/// The version of an IP address.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Family {
    Ipv4,
    Ipv6,
}

impl Family {
    fn of(ip: IpAddr) -> Self {
        if ip.is_ipv4() { Self::Ipv4 } else { Self::Ipv6 }
    }
}

impl Zone {
    pub(super) fn new(catalog: Arc<Catalog>, apex: Name<Vec<u8>>) -> Self {
        let name_server = format!("{NAME_SERVER}.{apex}").parse().unwrap_or_else(|_| apex.clone());
        let mut zone = Self {
            catalog: catalog.clone(),
            apex,
            name_server,
            hosts: Vec::new(),
            available: Vec::new(),
            by_tag: HashMap::new(),
            by_name: HashMap::new(),
            by_ip: HashMap::new(),
            ipv4_hosts: 0,
        };

        for (position, node) in catalog.nodes().iter().enumerate() {
            if node.is_alive() {
                zone.add_host(position, node);
            }
        }

        for host in &mut zone.hosts {
            host.shares_ip = zone.by_ip[&host.ip].len() > 1;
        }
        zone
    }

    /// Adds the node at this position of the catalog, unless its name does not fit into a DNS name.
    fn add_host(&mut self, position: usize, node: &Node) {
        let hostname = node.hostname.to_ascii_lowercase();
        let Ok(name) = format!("{hostname}.node.{}", self.apex).parse() else { return };

        let has_named_ports = node.tags.keys().any(|key| key.starts_with("port_"));
        let only_port = if has_named_ports { None } else { node.port("") };
        let is_available = node.is_available();
        let host = self.hosts.len();
        self.hosts.push(Host {
            node: position,
            name,
            ip: node.ip,
            shares_ip: false,
            is_available,
            outage: self.catalog.outages().rank(&node.name),
            only_port,
        });

        self.by_ip.entry(node.ip).or_default().push(host);
        if node.ip.is_ipv4() {
            self.ipv4_hosts += 1;
        }

        for (dot, _) in hostname.match_indices('.') {
            let parent = &hostname[dot + 1..];
            self.by_name.entry(parent.to_owned()).or_insert(None);
        }
        self.by_name.insert(hostname, Some(host));

        if is_available {
            self.available.push(host);
            self.index_tags(host, node);
        }
    }

    fn index_tags(&mut self, host: usize, node: &Node) {
        for (key, value) in &node.tags {
            let values = self.by_tag.entry(key.to_ascii_lowercase()).or_default();
            let hosts = values.entry(value.to_ascii_lowercase()).or_default();

            // Two tags of one member may differ only in case.
            if hosts.last() != Some(&host) {
                hosts.push(host);
            }
        }
    }

    /// The member's node in the catalog.
    pub(super) fn node(&self, host: usize) -> &Node {
        &self.catalog.nodes()[self.hosts[host].node]
    }

    /// The port of a service. A member that is not available has no services.
    pub(super) fn port(&self, host: usize, service: &str) -> Option<u16> {
        let Host { is_available, only_port, .. } = self.hosts[host];
        if !is_available {
            return None;
        }
        only_port.or_else(|| self.node(host).port(service))
    }

    /// Whether a live member has this address.
    pub(super) fn has_address(&self, ip: IpAddr) -> bool {
        self.by_ip.contains_key(&ip)
    }

    /// Keeps the members whose address has this family.
    pub(super) fn retain_family(&self, hosts: &mut Vec<usize>, family: Family) {
        let in_family = match family {
            Family::Ipv4 => self.ipv4_hosts,
            Family::Ipv6 => self.hosts.len() - self.ipv4_hosts,
        };

        // Most clusters have one family, and need no look at each member.
        if in_family == 0 {
            hosts.clear();
        } else if in_family < self.hosts.len() {
            hosts.retain(|&host| Family::of(self.hosts[host].ip) == family);
        }
    }

    /// Removes unreachable members, as far as the guard allows. With a service, only members that have its port count.
    pub(super) fn withdraw_unreachable(&self, hosts: &mut Vec<usize>, service: Option<&str>) {
        if self.catalog.outages().is_empty() {
            return;
        }
        if let Some(service) = service {
            hosts.retain(|&host| self.port(host, service).is_some());
        }

        let withdrawn = withdrawn(hosts.iter().map(|&host| (host, self.hosts[host].outage)));
        hosts.retain(|host| !withdrawn.contains(host));
    }

    /// All members, the nearest first. Members without an estimate are last.
    pub(super) fn by_distance(&self, round_trips: &RoundTrips) -> Vec<usize> {
        let mut hosts: Vec<_> = (0..self.hosts.len()).collect();
        hosts.sort_by_cached_key(|&host| {
            let estimate = round_trip(self.catalog.local_name(), &self.node(host).name, round_trips);
            estimate.unwrap_or(Duration::MAX)
        });
        hosts
    }

    /// Finds a name by its labels in lower case, without the root label. The error is the response code.
    pub(super) fn lookup<'a>(&self, labels: &[&'a str]) -> Result<Lookup<'a>, OptRcode> {
        let Some(below) = self.strip_domain(labels) else { return self.lookup_reverse(labels) };

        let found = match below {
            [] => return Ok(Lookup::Apex),
            [NAME_SERVER] => return Ok(Lookup::NameServer),
            ["_tcp" | "_udp", rest @ ..] => self.find(rest, Some("")).map(|_| Lookup::Parent),
            [service, "_tcp" | "_udp", rest @ ..] if service.starts_with('_') => {
                self.find(rest, Some(&service[1..]))
            }
            labels => self.find(labels, None),
        };

        match found {
            Some(found) => Ok(found),
            // NXDOMAIN would make a proxy drop its servers while its agent restarts.
            None if self.catalog.awaits_join() => Err(OptRcode::SERVFAIL),
            None => Err(OptRcode::NXDOMAIN),
        }
    }

    /// The labels before the domain. `None` if the name is outside the domain.
    fn strip_domain<'l, 'a>(&self, labels: &'l [&'a str]) -> Option<&'l [&'a str]> {
        // The count includes the root label.
        let domain_start = labels.len().saturating_sub(self.apex.label_count() - 1);
        let (below, domain) = labels.split_at(domain_start);

        let apex = self.apex.iter().filter(|label| !label.is_root()).map(|label| label.as_slice());
        let domain = domain.iter().map(|label| label.as_bytes());
        if apex.eq(domain) { Some(below) } else { None }
    }

    /// Finds a name outside the domain. Only the reverse names of members exist there.
    fn lookup_reverse<'a>(&self, labels: &[&str]) -> Result<Lookup<'a>, OptRcode> {
        let ip = reverse_address(labels).ok_or(OptRcode::REFUSED)?;
        let hosts = self.by_ip.get(&ip).ok_or(OptRcode::REFUSED)?;
        Ok(Lookup::Reverse(hosts.clone()))
    }

    /// Finds the labels between the service and the domain. If they do not exist, no longer name does
    /// (RFC 8020).
    fn find<'a>(&self, labels: &[&str], service: Option<&'a str>) -> Option<Lookup<'a>> {
        let members = |hosts: Vec<usize>, order| {
            if hosts.is_empty() {
                return None;
            }
            Some(Lookup::Members { hosts, service: service.unwrap_or_default(), order })
        };

        match labels {
            ["node"] => Some(Lookup::Parent),
            [name @ .., "node"] => match *self.by_name.get(&name.join("."))? {
                Some(host) if service.is_some() && !self.hosts[host].is_available => None,
                Some(host) => members(vec![host], Order::Random),
                None => Some(Lookup::Parent),
            },
            _ if self.catalog.awaits_join() => None,
            pairs if pairs.len() % 2 == 0 => members(self.with_tags(pairs), Order::Random),
            ["nearest", pairs @ ..] => members(self.with_tags(pairs), Order::NearestFirst),
            [key, pairs @ ..] if self.by_tag.contains_key(*key) && !self.with_tags(pairs).is_empty() => {
                Some(Lookup::Parent)
            }
            _ => None,
        }
    }

    /// The available members that have all of these tags, each given as value and key.
    fn with_tags(&self, pairs: &[&str]) -> Vec<usize> {
        let mut lists = pairs.chunks_exact(2).map(|pair| self.with_tag(pair[1], pair[0]));
        let Some(first) = lists.next() else { return self.available.clone() };

        let mut hosts = first.to_vec();
        for list in lists {
            intersect(&mut hosts, list);
        }
        hosts
    }

    /// The available members that have a tag, sorted.
    fn with_tag(&self, key: &str, value: &str) -> &[usize] {
        let hosts = self.by_tag.get(key).and_then(|values| values.get(value));
        hosts.map_or(&[], Vec::as_slice)
    }
}

/// Keeps the members that are also in `others`. Both lists are sorted, so one pass is enough.
fn intersect(hosts: &mut Vec<usize>, others: &[usize]) {
    let mut position = 0;
    hosts.retain(|host| {
        while position < others.len() && others[position] < *host {
            position += 1;
        }
        others.get(position) == Some(host)
    });
}

/// The address of a name below `in-addr.arpa` or `ip6.arpa`.
fn reverse_address(labels: &[&str]) -> Option<IpAddr> {
    match labels {
        [d, c, b, a, "in-addr", "arpa"] => format!("{a}.{b}.{c}.{d}").parse().ok().map(IpAddr::V4),
        [digits @ .., "ip6", "arpa"] if digits.len() == 32 => {
            let digits: String = digits.iter().rev().copied().collect();
            let bits = u128::from_str_radix(&digits, 16).ok()?;
            Some(IpAddr::V6(bits.into()))
        }
        _ => None,
    }
}
