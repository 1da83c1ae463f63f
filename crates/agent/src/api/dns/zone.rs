//! The zone: the hosts of a catalog with their indexes. It follows the catalog one member at a time.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use domain::base::Name;

use super::host::{ADDRESS_LABEL, Host, Port, address_label};
use super::index::{Edit, HostId, HostList, Index, PairIndex};
use crate::model::catalog::{Catalog, RoundTrips, Slot, round_trip};
use crate::model::node::Node;
use crate::model::outages::withdrawn;
use crate::model::service::SERVICE_TAG;
use crate::model::service::instance::Instance;

/// The label of the name server below the domain.
pub(super) const NAME_SERVER: &str = "ns";
/// The members of one step. A step then takes about a millisecond.
const STEP: usize = 64;

pub(super) struct Zone {
    pub(super) catalog: Arc<Catalog>,
    /// The domain.
    pub(super) apex: Name<Vec<u8>>,
    /// `ns.DOMAIN`.
    pub(super) name_server: Name<Vec<u8>>,
    pub(super) indexes: Indexes,
    hosts: Vec<Option<Host>>,
    free_hosts: Vec<HostId>,
    /// The hosts of each slot of the catalog: the member, and then its instances.
    by_slot: Vec<Box<[HostId]>>,
    /// The slots whose hosts are still those of an older catalog, in descending order.
    outdated: Vec<Slot>,
    counts: Counts,
}

/// All texts are in lower case.
#[derive(Default)]
pub(super) struct Indexes {
    /// The available members.
    pub(super) available: HostList,
    /// The available members by key and value of a tag.
    pub(super) by_tag: PairIndex,
    /// The members by host name.
    pub(super) by_name: Index<String>,
    /// The members by each parent of a host name with dots.
    pub(super) by_parent: Index<String>,
    /// The members by address.
    pub(super) by_ip: Index<IpAddr>,
    /// The instances by name, with the available members that have it as their tag `service`.
    pub(super) by_service: Index<String>,
    /// The instances by name and tag.
    pub(super) by_service_tag: PairIndex,
    /// The instances that have an address of their own, by its label.
    pub(super) by_address: Index<String>,
}

/// Numbers of hosts. They often show that a query needs no look at each host.
#[derive(Default)]
struct Counts {
    ipv4: usize,
    ipv6: usize,
    unreachable: usize,
}

/// The version of an IP address.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Family {
    Ipv4,
    Ipv6,
}

impl Zone {
    /// A zone without hosts.
    pub(super) fn new(apex: Name<Vec<u8>>) -> Self {
        Self {
            catalog: Catalog::new(String::new(), &[], true),
            name_server: format!("{NAME_SERVER}.{apex}").parse().unwrap_or_else(|_| apex.clone()),
            apex,
            indexes: Indexes::default(),
            hosts: Vec::new(),
            free_hosts: Vec::new(),
            by_slot: Vec::new(),
            outdated: Vec::new(),
            counts: Counts::default(),
        }
    }

    /// Applies some of the changes that lead to this catalog. Returns whether the zone has reached it, and can answer.
    pub(super) fn step_towards(&mut self, catalog: &Arc<Catalog>) -> bool {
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

        // In reverse, so that the new hosts get the same numbers.
        for &id in std::mem::take(&mut self.by_slot[slot]).iter().rev() {
            if let Some(host) = self.hosts[id as usize].take() {
                self.indexes.edit(Edit::Remove, id, &host);
                self.counts.edit(Edit::Remove, &host);
                self.free_hosts.push(id);
            }
        }
        if let Some(node) = node.filter(|node| node.is_alive()) {
            self.by_slot[slot] = self.add_hosts(&node).into();
        }
    }

    /// Adds a member and its instances, unless its name does not fit into a DNS name.
    fn add_hosts(&mut self, node: &Arc<Node>) -> Vec<HostId> {
        let Some(name) = self.name_below(&node.hostname.to_ascii_lowercase(), "node") else {
            return Vec::new();
        };
        let member = self.free_hosts.last().copied().unwrap_or(self.hosts.len() as HostId);
        let is_unreachable = node.outage.is_some();
        let host = |name, ip, port, service| Host {
            node: node.clone(),
            member,
            name,
            ip,
            is_unreachable,
            port,
            service,
        };

        let mut ids = vec![self.add(host(name.clone(), node.ip, Port::of_member(node), None))];
        for (position, instance) in (0..).zip(Instance::all_of(node)) {
            // The member stands for the service of its tags.
            if instance.service.is_from_tags || !instance.is_in_service() {
                continue;
            }

            let ip = instance.ip();
            let name = if ip == node.ip {
                Some(name.clone())
            } else {
                self.name_below(&address_label(ip), ADDRESS_LABEL)
            };
            if let Some(name) = name {
                ids.push(self.add(host(name, ip, Port::Fixed(Some(instance.service.port)), Some(position))));
            }
        }
        ids
    }

    fn name_below(&self, name: &str, kind: &str) -> Option<Arc<Name<Vec<u8>>>> {
        format!("{name}.{kind}.{}", self.apex).parse().ok().map(Arc::new)
    }

    fn add(&mut self, host: Host) -> HostId {
        let id = self.free_hosts.pop().unwrap_or_else(|| {
            self.hosts.push(None);
            self.hosts.len() as HostId - 1
        });

        self.indexes.edit(Edit::Add, id, &host);
        self.counts.edit(Edit::Add, &host);
        self.hosts[id as usize] = Some(host);
        id
    }

    pub(super) fn host(&self, id: HostId) -> &Host {
        self.hosts[id as usize].as_ref().expect("the indexes have only hosts that exist")
    }

    /// Whether a live member has this address.
    pub(super) fn has_address(&self, ip: IpAddr) -> bool {
        !self.indexes.by_ip.get(&ip).is_empty()
    }

    /// Keeps the hosts whose address has this family.
    pub(super) fn retain_family(&self, hosts: &mut Vec<HostId>, family: Family) {
        let Counts { ipv4, ipv6, .. } = self.counts;
        let (in_family, others) = if family == Family::Ipv4 { (ipv4, ipv6) } else { (ipv6, ipv4) };

        if in_family == 0 {
            hosts.clear();
        } else if others > 0 {
            hosts.retain(|&id| self.host(id).ip.is_ipv4() == (family == Family::Ipv4));
        }
    }

    /// Removes unreachable hosts, as far as the guard allows. With the name of a port, only hosts that have it count.
    pub(super) fn withdraw_unreachable(&self, hosts: &mut Vec<HostId>, port_name: Option<&str>) {
        if self.counts.unreachable == 0 {
            return;
        }
        if let Some(port_name) = port_name {
            hosts.retain(|&id| self.host(id).port(port_name).is_some());
        }

        let ranked = hosts.iter().map(|&id| match self.host(id) {
            host if host.is_unreachable => ((host.node.name.as_str(), host.service, id), host.node.rank()),
            _ => (("", None, id), None),
        });
        let mut withdrawn: Vec<_> = withdrawn(ranked).into_iter().map(|(_, _, id)| id).collect();
        withdrawn.sort_unstable();
        hosts.retain(|id| withdrawn.binary_search(id).is_err());
    }

    /// The slots of all members, the nearest first. Members without an estimate are last.
    pub(super) fn by_distance(&self, round_trips: &RoundTrips) -> Vec<Slot> {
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
    pub(super) fn in_order<'a>(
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
    fn edit(&mut self, edit: Edit, id: HostId, host: &Host) {
        let Some(service) = host.service() else { return self.edit_member(edit, id, &host.node) };

        self.by_service.edit(edit, service.lower_name(), id);
        for tag in &service.tags {
            self.by_service_tag.edit(edit, &service.name, tag, id);
        }
        if host.ip != host.node.ip {
            self.by_address.edit(edit, address_label(host.ip), id);
        }
    }

    fn edit_member(&mut self, edit: Edit, id: HostId, node: &Node) {
        let hostname = node.hostname.to_ascii_lowercase();
        for (dot, _) in hostname.match_indices('.') {
            self.by_parent.edit(edit, hostname[dot + 1..].to_owned(), id);
        }
        self.by_name.edit(edit, hostname, id);
        self.by_ip.edit(edit, node.ip, id);
        if !node.is_available() {
            return;
        }

        self.available.edit(edit, id);
        for (key, value) in node.tags.iter() {
            self.by_tag.edit(edit, key, value, id);

            // The tag must not keep a service with checks in the answer.
            let is_announced = || node.services.iter().any(|it| !it.is_from_tags && it.has_name(value));
            if key.eq_ignore_ascii_case(SERVICE_TAG) && !is_announced() {
                self.by_service.edit(edit, value.to_ascii_lowercase(), id);
            }
        }
    }
}

impl Counts {
    fn edit(&mut self, edit: Edit, host: &Host) {
        let change = |count: &mut usize| *count = if edit == Edit::Add { *count + 1 } else { *count - 1 };

        change(if host.ip.is_ipv4() { &mut self.ipv4 } else { &mut self.ipv6 });
        if host.is_unreachable {
            change(&mut self.unreachable);
        }
    }
}
