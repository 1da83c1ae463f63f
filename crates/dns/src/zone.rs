//! The zone: the hosts of a catalog with their indexes. It follows the catalog one member at a time.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use domain::base::{Name, Rtype};
use serfdom_config::DnsAnswers;
use serfdom_discovery::catalog::{Catalog, RoundTrips, Slot, round_trip};
use serfdom_discovery::instance::current_weight;
use serfdom_discovery::locality::Group;
use serfdom_discovery::node::{Node, is_unchanged};
use serfdom_discovery::outages::withdrawn;
use serfdom_discovery::service::{SERVICE_TAG, Service, WEIGHT_DEFAULT};

use crate::host::{ADDRESS_LABEL, Host, Names, Port, address_label, instance_addresses};
use crate::index::{Edit, HostId, HostList, Index, PairIndex};

/// The label of the name server below the domain.
pub(crate) const NAME_SERVER: &str = "ns";
/// The label for the local instances of a service.
pub(crate) const LOCAL: &str = "local";
/// The domain of Consul's names.
const CONSUL: &str = "consul";
/// The members of one step. With 20 services each, it takes about a millisecond.
const STEP: usize = 16;

pub(crate) struct Zone {
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) domain: Domain,
    /// Present if the agent serves Consul's API.
    pub(crate) consul: Option<ConsulDomain>,
    pub(crate) settings: DnsAnswers,
    pub(crate) indexes: Indexes,
    hosts: Vec<Option<Host>>,
    free_hosts: Vec<HostId>,
    /// The hosts of each slot of the catalog: the member, and then its instances.
    by_slot: Vec<Box<[HostId]>>,
    /// The slots whose hosts are still those of an older catalog, in descending order.
    outdated: Vec<Slot>,
    counts: Counts,
}

/// A domain that has the hosts of the zone.
pub(crate) struct Domain {
    pub(crate) apex: Name<Vec<u8>>,
    /// `ns.DOMAIN`.
    pub(crate) name_server: Name<Vec<u8>>,
    /// `hostmaster.DOMAIN`, for the SOA record.
    pub(crate) mailbox: Name<Vec<u8>>,
}

/// The domain `consul`.
pub(crate) struct ConsulDomain {
    pub(crate) domain: Domain,
    /// The name of the agent's own site in this domain, in lower case.
    pub(crate) datacenter: String,
}

/// All texts are in lower case.
#[derive(Default)]
pub(crate) struct Indexes {
    /// The available members.
    pub(crate) available: HostList,
    /// The available members by key and value of a tag.
    pub(crate) by_tag: PairIndex,
    /// The members by host name.
    pub(crate) by_name: Index<String>,
    /// The members by each parent of a host name with dots.
    pub(crate) by_parent: Index<String>,
    /// The members by address.
    pub(crate) by_ip: Index<IpAddr>,
    /// The instances by name, with the available members that have it as their tag `service`.
    pub(crate) by_service: Index<String>,
    /// The instances by name and tag.
    pub(crate) by_service_tag: PairIndex,
    /// The instances that have an address of their own, by its label.
    pub(crate) by_address: Index<String>,
    /// The members by the names of their services that have the tag `local`, whether these are in service or not.
    pub(crate) with_tag_local: Index<String>,
}

/// Numbers of hosts. They often show that a query needs no look at each host.
#[derive(Default)]
struct Counts {
    ipv4: usize,
    ipv6: usize,
    with_host_name: usize,
    doubtful: usize,
}

/// The IP addresses that a question asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Family {
    Ipv4,
    Ipv6,
    Both,
}

impl Family {
    pub(crate) fn of_type(rtype: Rtype) -> Self {
        match rtype {
            Rtype::A => Self::Ipv4,
            Rtype::AAAA => Self::Ipv6,
            _ => Self::Both,
        }
    }

    pub(crate) fn has(self, ip: IpAddr) -> bool {
        self == Self::Both || ip.is_ipv4() == (self == Self::Ipv4)
    }
}

impl Domain {
    fn new(apex: Name<Vec<u8>>) -> Self {
        let below = |label: &str| format!("{label}.{apex}").parse().unwrap_or_else(|_| apex.clone());
        Self { name_server: below(NAME_SERVER), mailbox: below("hostmaster"), apex }
    }

    /// The labels before the domain. `None` if the name is outside the domain.
    pub(crate) fn strip<'l, 'a>(&self, labels: &'l [&'a str]) -> Option<&'l [&'a str]> {
        // The count includes the root label.
        let domain_start = labels.len().saturating_sub(self.apex.label_count() - 1);
        let (below, domain) = labels.split_at(domain_start);

        let domain = domain.iter().map(|label| label.as_bytes());
        if self.labels().eq(domain) { Some(below) } else { None }
    }

    /// Whether the domain has this name, or lies below it.
    pub(crate) fn ends_with(&self, labels: &[&str]) -> bool {
        let last = self.labels().rev().take(labels.len());
        last.eq(labels.iter().rev().map(|label| label.as_bytes()))
    }

    fn labels(&self) -> impl DoubleEndedIterator<Item = &[u8]> {
        self.apex.iter().filter(|label| !label.is_root()).map(|label| label.as_slice())
    }
}

impl Zone {
    /// A zone without hosts. With a datacenter, it also has Consul's names.
    pub(crate) fn new(apex: Name<Vec<u8>>, consul_datacenter: Option<&str>) -> Self {
        let consul = consul_datacenter.map(|datacenter| ConsulDomain {
            domain: Domain::new(CONSUL.parse().expect("the constant is a label")),
            datacenter: datacenter.to_ascii_lowercase(),
        });

        Self {
            catalog: Catalog::new(String::new(), &[], true),
            domain: Domain::new(apex),
            consul,
            settings: DnsAnswers::default(),
            indexes: Indexes::default(),
            hosts: Vec::new(),
            free_hosts: Vec::new(),
            by_slot: Vec::new(),
            outdated: Vec::new(),
            counts: Counts::default(),
        }
    }

    /// New settings empty the zone, because they decide which hosts it has. [`Self::step_towards`] fills it again.
    pub(crate) fn configure(&mut self, settings: DnsAnswers) {
        if settings != self.settings {
            let datacenter = self.consul.as_ref().map(|consul| consul.datacenter.as_str());
            *self = Self { settings, ..Self::new(self.domain.apex.clone(), datacenter) };
        }
    }

    /// Applies some of the changes that lead to this catalog. Returns whether the zone has reached it, and can answer.
    pub(crate) fn step_towards(&mut self, catalog: &Arc<Catalog>) -> bool {
        if self.outdated.is_empty() && !Arc::ptr_eq(catalog, &self.catalog) {
            self.outdated = catalog.changes_since(&self.catalog);
            self.outdated.reverse();
            self.catalog = catalog.clone();
        }

        for _ in 0..STEP {
            let Some(slot) = self.outdated.pop() else { break };
            self.update(slot as usize, self.catalog.at(slot).cloned());
        }
        self.outdated.is_empty() && Arc::ptr_eq(catalog, &self.catalog)
    }

    fn update(&mut self, slot: usize, node: Option<Arc<Node>>) {
        if self.by_slot.len() <= slot {
            self.by_slot.resize_with(slot + 1, Box::default);
        }

        let old = std::mem::take(&mut self.by_slot[slot]);
        let node = node.filter(|node| node.is_alive());
        if let (Some(&member), Some(node)) = (old.first(), &node)
            && node.has_member_of(&self.host(member).node)
        {
            self.by_slot[slot] = self.change_instances(member, &old[1..], node).into();
            return;
        }

        // In reverse, so that the new hosts get the same numbers.
        for &id in old.iter().rev() {
            self.remove(id);
        }
        if let Some(node) = node {
            self.by_slot[slot] = self.add_hosts(&node).into();
        }
    }

    /// Replaces only the hosts whose service has changed. Returns all hosts of the member.
    fn change_instances(&mut self, member: HostId, instances: &[HostId], node: &Arc<Node>) -> Vec<HostId> {
        // Its entry for the tag `service` depends on the services. It gets the same number.
        let older = self.remove(member);
        let member = Host { node: node.clone(), ..older.clone() };
        let mut ids = vec![self.add(member.clone())];

        let mut instances = instances.iter().copied().peekable();
        for [old, new] in node.services_since(&older.node) {
            let id = instances.next_if(|&id| is_unchanged([self.host(id).service.as_ref(), old]));
            if !is_unchanged([old, new]) {
                if let Some(id) = id {
                    self.remove(id);
                }
                ids.extend(new.and_then(|service| self.add_instance(&member, service)));
            } else if let Some(id) = id
                && let Some(host) = &mut self.hosts[id as usize]
            {
                host.node = node.clone();
                ids.push(id);
            }
        }
        ids
    }

    /// Adds a member and its instances, unless its name does not fit into a DNS name.
    fn add_hosts(&mut self, node: &Arc<Node>) -> Vec<HostId> {
        let Some(names) = self.names_below(node, &node.hostname.to_ascii_lowercase(), "node") else {
            return Vec::new();
        };
        let member = Host {
            node: node.clone(),
            member: self.free_hosts.last().copied().unwrap_or(self.hosts.len() as HostId),
            names,
            ip: Some(node.ip),
            second_ip: None,
            weight: WEIGHT_DEFAULT,
            is_doubtful: node.rank().is_some(),
            port: Port::of_member(node),
            service: None,
        };

        let mut ids = vec![self.add(member.clone())];
        ids.extend(node.services.iter().filter_map(|service| self.add_instance(&member, service)));
        ids
    }

    fn add_instance(&mut self, member: &Host, service: &Arc<Service>) -> Option<HostId> {
        let node = &member.node;
        // The member stands for the service of its tags.
        if service.is_from_tags || !node.verdict_of(service).is_in_service() {
            return None;
        }
        if self.settings.only_passing && node.warns_of(service) {
            return None;
        }

        let [ip, second_ip] = instance_addresses(service, node.ip);
        Some(self.add(Host {
            node: node.clone(),
            names: self.names_of(service, ip, member)?,
            ip,
            second_ip,
            weight: current_weight(node, service),
            is_doubtful: node.rank_of(service).is_some(),
            port: Port::Fixed(service.port()),
            service: Some(service.clone()),
            ..*member
        }))
    }

    /// The names of an instance on this member. `None` if DNS cannot express its address.
    fn names_of(&self, service: &Service, ip: Option<IpAddr>, member: &Host) -> Option<Names> {
        let Some(ip) = ip else {
            let name = Arc::new(service.host()?.parse::<Name<Vec<u8>>>().ok()?);
            return Some(Names { native: name.clone(), consul: name });
        };
        if service.address.is_none() && ip == member.node.ip {
            return Some(member.names.clone());
        }

        let mut names = self.names_below(&member.node, &address_label(ip), ADDRESS_LABEL)?;
        if ip == member.node.ip {
            names.native = member.names.native.clone();
        }
        Some(names)
    }

    fn names_below(&self, node: &Node, name: &str, kind: &str) -> Option<Names> {
        let parse = |text: String| text.parse::<Name<Vec<u8>>>().ok().map(Arc::new);
        let in_consul = |domain: &ConsulDomain| {
            let locality = self.catalog.locality();
            let other_site = locality.site_of(node).filter(|site| locality.site.as_ref() != Some(site));
            let datacenter = other_site.as_ref().unwrap_or(&domain.datacenter);
            parse(format!("{name}.{kind}.{datacenter}.{CONSUL}"))
        };

        let native = parse(format!("{name}.{kind}.{}", self.domain.apex))?;
        let consul = self.consul.as_ref().and_then(in_consul).unwrap_or_else(|| native.clone());
        Some(Names { native, consul })
    }

    fn add(&mut self, host: Host) -> HostId {
        let id = self.free_hosts.pop().unwrap_or_else(|| {
            self.hosts.push(None);
            self.hosts.len() as HostId - 1
        });

        self.indexes.edit(Edit::Add, id, &host, self.settings);
        self.counts.edit(Edit::Add, &host);
        self.hosts[id as usize] = Some(host);
        id
    }

    fn remove(&mut self, id: HostId) -> Host {
        let host = self.hosts[id as usize].take().expect("the slots have only hosts that exist");
        self.indexes.edit(Edit::Remove, id, &host, self.settings);
        self.counts.edit(Edit::Remove, &host);
        self.free_hosts.push(id);
        host
    }

    pub(crate) fn host(&self, id: HostId) -> &Host {
        self.hosts[id as usize].as_ref().expect("the indexes have only hosts that exist")
    }

    /// Whether a live member has this address.
    pub(crate) fn has_address(&self, ip: IpAddr) -> bool {
        !self.indexes.by_ip.get(&ip).is_empty()
    }

    /// The domain whose SOA and NS records apply to a name.
    pub(crate) fn domain_of(&self, labels: &[&str]) -> &Domain {
        match &self.consul {
            Some(consul) if self.domain.strip(labels).is_none() => &consul.domain,
            _ => &self.domain,
        }
    }

    /// Whether the addresses of all of these hosts that are in a group are host names.
    pub(crate) fn have_host_names(&self, hosts: &[HostId], group: Group) -> bool {
        hosts.iter().all(|&id| self.host(id).ip.is_none() || !self.is_in_group(id, group))
    }

    pub(crate) fn retain_group(&self, hosts: &mut Vec<HostId>, group: Group) {
        if group != Group::All {
            hosts.retain(|&id| self.is_in_group(id, group));
        }
    }

    fn is_in_group(&self, id: HostId, group: Group) -> bool {
        self.catalog.locality().group_of(&self.host(id).node) <= group
    }

    /// Keeps the hosts that have an IP address of this family, or a host name.
    pub(crate) fn retain_family(&self, hosts: &mut Vec<HostId>, family: Family) {
        let Counts { ipv4, ipv6, with_host_name, .. } = self.counts;
        let (in_family, others) = match family {
            Family::Ipv4 => (ipv4, ipv6),
            Family::Ipv6 => (ipv6, ipv4),
            Family::Both => return,
        };

        if in_family + with_host_name == 0 {
            hosts.clear();
        } else if others > 0 {
            let fits = |host: &Host| host.ip.is_none_or(|ip| family.has(ip)) || host.second_ip.is_some();
            hosts.retain(|&id| fits(self.host(id)));
        }
    }

    /// Removes unreachable and suspect hosts, as far as the guard allows. With the name of a port, only hosts that have it count.
    pub(crate) fn apply_guard(&self, hosts: &mut Vec<HostId>, port_name: Option<&str>) {
        if self.counts.doubtful == 0 {
            return;
        }
        if let Some(port_name) = port_name {
            hosts.retain(|&id| self.host(id).port(port_name).is_some());
        }

        let ranked = hosts.iter().map(|&id| match self.host(id) {
            host if host.is_doubtful => {
                ((host.node.name.as_str(), host.service().map(|it| &it.id), id), host.rank())
            }
            _ => (("", None, id), None),
        });
        let mut withdrawn: Vec<_> = withdrawn(ranked).into_iter().map(|(_, _, id)| id).collect();
        withdrawn.sort_unstable();
        hosts.retain(|id| withdrawn.binary_search(id).is_err());
    }

    /// The slots of all members, the nearest first. Members without an estimate are last.
    pub(crate) fn by_distance(&self, round_trips: &RoundTrips) -> Vec<Slot> {
        let mut slots = self.catalog.slots().to_vec();
        slots.sort_by_cached_key(|&slot| {
            let node = self.catalog.at(slot);
            let estimate =
                node.and_then(|node| round_trip(self.catalog.local_name(), &node.name, round_trips));
            estimate.unwrap_or(Duration::MAX)
        });
        slots
    }

    /// Sorts hosts by an earlier result of [`Self::by_distance`]. Members that have joined since then are last.
    pub(crate) fn in_order<'a>(
        &'a self,
        hosts: &'a [HostId],
        slots: &'a [Slot],
    ) -> impl Iterator<Item = HostId> {
        let mut is_left = vec![false; self.hosts.len()];
        for &id in hosts {
            is_left[id as usize] = true;
        }

        let ordered = slots.iter().filter_map(|&slot| self.by_slot.get(slot as usize)).flatten();
        ordered.chain(hosts).copied().filter(move |&id| std::mem::take(&mut is_left[id as usize]))
    }
}

impl Indexes {
    fn edit(&mut self, edit: Edit, id: HostId, host: &Host, settings: DnsAnswers) {
        let Some(service) = host.service() else { return self.edit_member(edit, id, &host.node, settings) };

        self.by_service.edit(edit, service.lower_name(), id);
        for tag in &service.tags {
            self.by_service_tag.edit(edit, &service.name, tag, id);
        }
        if let Some(ip) = host.ip
            && ip != host.node.ip
        {
            self.by_address.edit(edit, address_label(ip), id);
        }
    }

    fn edit_member(&mut self, edit: Edit, id: HostId, node: &Node, settings: DnsAnswers) {
        let hostname = node.hostname.to_ascii_lowercase();
        for (dot, _) in hostname.match_indices('.') {
            self.by_parent.edit(edit, hostname[dot + 1..].to_owned(), id);
        }
        self.by_name.edit(edit, hostname, id);
        self.by_ip.edit(edit, node.ip, id);
        for service in node.services.iter().filter(|service| service.has_tag(LOCAL)) {
            self.with_tag_local.edit(edit, service.lower_name(), id);
        }
        if !node.is_available() {
            return;
        }

        self.available.edit(edit, id);
        for (key, value) in node.tags.iter() {
            self.by_tag.edit(edit, key, value, id);

            // The tag must not keep a service with checks in the answer.
            let is_announced = || node.services.iter().any(|it| !it.is_from_tags && it.has_name(value));
            let is_withheld = || settings.only_passing && node.checks().any(|check| check.is_warning);
            if key.eq_ignore_ascii_case(SERVICE_TAG) && !is_announced() && !is_withheld() {
                self.by_service.edit(edit, value.to_ascii_lowercase(), id);
            }
        }
    }
}

impl Counts {
    fn edit(&mut self, edit: Edit, host: &Host) {
        let change = |count: &mut usize| *count = if edit == Edit::Add { *count + 1 } else { *count - 1 };

        for ip in host.addresses() {
            change(if ip.is_ipv4() { &mut self.ipv4 } else { &mut self.ipv6 });
        }
        if host.ip.is_none() {
            change(&mut self.with_host_name);
        }
        if host.is_doubtful {
            change(&mut self.doubtful);
        }
    }
}
