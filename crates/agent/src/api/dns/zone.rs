//! The zone: finds the members that a DNS name stands for.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use domain::base::Name;
use domain::base::iana::OptRcode;

use crate::model::catalog::{Catalog, RoundTrips, round_trip};
use crate::model::node::Node;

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

/// A live member. If it is drained or fails a check, it has its name and address, but no tag or service selects it.
pub(super) struct Host {
    /// The position in the catalog.
    entry: usize,
    /// `HOSTNAME.node.DOMAIN`.
    pub(super) name: Name<Vec<u8>>,
    pub(super) ip: IpAddr,
    /// Whether another member has the same address.
    pub(super) shares_ip: bool,
    is_available: bool,
    /// The port for all services, if the member has no named ports. It saves a search of the tags for each record.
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
    /// At least one member. `service` is empty unless the name begins with `_SERVICE._tcp` or `_SERVICE._udp`.
    Members { hosts: Vec<usize>, service: &'a str, nearest: bool },
}

impl Zone {
    pub(super) fn new(catalog: Arc<Catalog>, apex: Name<Vec<u8>>) -> Self {
        let mut zone = Self {
            catalog: catalog.clone(),
            name_server: format!("{NAME_SERVER}.{apex}").parse().unwrap_or_else(|_| apex.clone()),
            apex,
            hosts: Vec::new(),
            available: Vec::new(),
            by_tag: HashMap::new(),
            by_name: HashMap::new(),
            by_ip: HashMap::new(),
            ipv4_hosts: 0,
        };
        for (position, entry) in catalog.nodes().iter().enumerate().filter(|(_, node)| node.is_alive()) {
            let (host, hostname) = (zone.hosts.len(), entry.hostname.to_ascii_lowercase());
            let Ok(name) = format!("{hostname}.node.{}", zone.apex).parse() else { continue };
            let only_port = entry.port("").filter(|_| !entry.tags.keys().any(|key| key.starts_with("port_")));
            let (ip, is_available) = (entry.ip, entry.is_available());
            zone.hosts.push(Host { entry: position, name, ip, shares_ip: false, is_available, only_port });
            zone.ipv4_hosts += usize::from(entry.ip.is_ipv4());
            zone.by_ip.entry(entry.ip).or_default().push(host);
            for (dot, _) in hostname.match_indices('.') {
                zone.by_name.entry(hostname[dot + 1..].to_owned()).or_default();
            }
            zone.by_name.insert(hostname, Some(host));
            if !is_available {
                continue;
            }

            zone.available.push(host);
            for (key, value) in &entry.tags {
                let values = zone.by_tag.entry(key.to_ascii_lowercase()).or_default();
                let hosts = values.entry(value.to_ascii_lowercase()).or_default();
                // Two tags of one member may differ only in case.
                hosts.extend((hosts.last() != Some(&host)).then_some(host));
            }
        }
        zone.hosts.iter_mut().for_each(|host| host.shares_ip = zone.by_ip[&host.ip].len() > 1);
        zone
    }

    pub(super) fn entry(&self, host: usize) -> &Node {
        &self.catalog.nodes()[self.hosts[host].entry]
    }

    /// The port of a service. A member that is not available has no services.
    pub(super) fn port(&self, host: usize, service: &str) -> Option<u16> {
        let Host { is_available, only_port, .. } = self.hosts[host];
        if is_available { only_port.or_else(|| self.entry(host).port(service)) } else { None }
    }

    /// Whether a live member has this address.
    pub(super) fn has_address(&self, ip: IpAddr) -> bool {
        self.by_ip.contains_key(&ip)
    }

    /// Keeps the members with an IPv4 address, or those with an IPv6 address.
    pub(super) fn retain_family(&self, hosts: &mut Vec<usize>, ipv4: bool) {
        // Most clusters have one family, and need no look at each member.
        match if ipv4 { self.ipv4_hosts } else { self.hosts.len() - self.ipv4_hosts } {
            0 => hosts.clear(),
            count if count == self.hosts.len() => {}
            _ => hosts.retain(|&host| self.hosts[host].ip.is_ipv4() == ipv4),
        }
    }

    /// All members, the nearest first. Members without an estimate are last.
    pub(super) fn by_distance(&self, round_trips: &RoundTrips) -> Vec<usize> {
        let mut hosts: Vec<_> = (0..self.hosts.len()).collect();
        let round_trip = |host| round_trip(self.catalog.local_name(), &self.entry(host).name, round_trips);
        hosts.sort_by_cached_key(|&host| round_trip(host).unwrap_or(Duration::MAX));
        hosts
    }

    /// Finds a name by its labels in lower case, without the root label. The error is the response code.
    pub(super) fn lookup<'a>(&self, labels: &[&'a str]) -> Result<Lookup<'a>, OptRcode> {
        let (below, domain) = labels.split_at(labels.len().saturating_sub(self.apex.label_count() - 1));
        let apex = self.apex.iter().filter(|label| !label.is_root()).map(|label| label.as_slice());
        if !apex.eq(domain.iter().map(|label| label.as_bytes())) {
            let hosts = reverse_address(labels).and_then(|ip| self.by_ip.get(&ip));
            return hosts.cloned().map(Lookup::Reverse).ok_or(OptRcode::REFUSED);
        }

        let found = match below {
            [] => return Ok(Lookup::Apex),
            [NAME_SERVER] => return Ok(Lookup::NameServer),
            ["_tcp" | "_udp", rest @ ..] => self.find(rest, Some("")).map(|_| Lookup::Parent),
            [service, "_tcp" | "_udp", rest @ ..] if service.starts_with('_') => {
                self.find(rest, Some(&service[1..]))
            }
            labels => self.find(labels, None),
        };

        // NXDOMAIN would make a proxy drop its servers while its agent restarts.
        found.ok_or(if self.catalog.awaits_join() { OptRcode::SERVFAIL } else { OptRcode::NXDOMAIN })
    }

    /// Finds the labels between the service and the domain. If they do not exist, no longer name does (RFC 8020).
    fn find<'a>(&self, labels: &[&str], service: Option<&'a str>) -> Option<Lookup<'a>> {
        let members = |hosts: Vec<usize>, nearest| {
            let service = service.unwrap_or_default();
            (!hosts.is_empty()).then_some(Lookup::Members { hosts, service, nearest })
        };

        match labels {
            ["node"] => Some(Lookup::Parent),
            [name @ .., "node"] => match *self.by_name.get(&name.join("."))? {
                Some(host) if service.is_some() && !self.hosts[host].is_available => None,
                Some(host) => members(vec![host], false),
                None => Some(Lookup::Parent),
            },
            _ if self.catalog.awaits_join() => None,
            pairs if pairs.len() % 2 == 0 => members(self.with_tags(pairs), false),
            ["nearest", pairs @ ..] => members(self.with_tags(pairs), true),
            [key, pairs @ ..] if self.by_tag.contains_key(*key) && !self.with_tags(pairs).is_empty() => {
                Some(Lookup::Parent)
            }
            _ => None,
        }
    }

    /// The available members that have all of these tags, each given as value and key.
    fn with_tags(&self, pairs: &[&str]) -> Vec<usize> {
        let with_tag = |pair: &[&str]| Some(self.by_tag.get(pair[1])?.get(pair[0])?.as_slice());
        let mut lists = pairs.chunks_exact(2).map(|pair| with_tag(pair).unwrap_or_default());
        let mut hosts = lists.next().map_or_else(|| self.available.clone(), <[_]>::to_vec);
        for list in lists {
            let mut others = list.iter().peekable();
            hosts.retain(|host| {
                while others.next_if(|other| *other < host).is_some() {}
                others.peek() == Some(&host)
            });
        }
        hosts
    }
}

/// The address of a name below `in-addr.arpa` or `ip6.arpa`.
fn reverse_address(labels: &[&str]) -> Option<IpAddr> {
    match labels {
        [d, c, b, a, "in-addr", "arpa"] => format!("{a}.{b}.{c}.{d}").parse().ok().map(IpAddr::V4),
        [digits @ .., "ip6", "arpa"] if digits.len() == 32 => {
            let digits: String = digits.iter().rev().copied().collect();
            u128::from_str_radix(&digits, 16).ok().map(|bits| IpAddr::V6(bits.into()))
        }
        _ => None,
    }
}
