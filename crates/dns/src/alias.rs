//! Finds the addresses behind the host name of an instance.

use std::collections::HashSet;
use std::net::IpAddr;

use domain::base::iana::OptRcode;
use domain::base::{Name, ToName};

use crate::consul::lookup_in_all_domains;
use crate::host::Naming;
use crate::index::HostId;
use crate::lookup::Lookup;
use crate::wire::text_labels;
use crate::zone::{Family, Zone};

/// Most names and hosts that one query visits behind host names. Instances can name each other's services.
const STEPS_MAX: usize = 4096;

/// Returns the addresses of a name outside the zone, or `None` if its lookup has failed or has not ended.
pub(crate) type Outside<'a> = &'a mut dyn FnMut(&Name<Vec<u8>>) -> Option<Vec<IpAddr>>;

/// Where a host name leads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    Zone,
    Outside,
    /// The name stands for the instance itself. As in Consul, the instance then has the address of its member.
    Itself,
}

/// What is behind a host name.
pub(crate) struct Alias {
    pub(crate) place: Place,
    /// Each appears once, in random order.
    pub(crate) addresses: Vec<IpAddr>,
}

/// Follows the host names of one query.
pub(crate) struct Aliases<'a> {
    zone: &'a Zone,
    outside: Outside<'a>,
    steps_left: usize,
    has_addresses: bool,
    has_failed_lookup: bool,
}

impl<'a> Aliases<'a> {
    pub(crate) fn new(zone: &'a Zone, outside: Outside<'a>) -> Self {
        Self { zone, outside, steps_left: STEPS_MAX, has_addresses: false, has_failed_lookup: false }
    }

    /// Whether the names so far have led to no address of any family, although one of them may have some.
    pub(crate) fn are_unknown(&self) -> bool {
        self.has_failed_lookup && !self.has_addresses
    }

    /// The host for a CNAME record: the first with addresses of the family, or else one that a resolver may find.
    pub(crate) fn choose(
        &mut self,
        hosts: &mut dyn Iterator<Item = HostId>,
        family: Family,
    ) -> Option<(HostId, Alias)> {
        let mut unresolved = None;
        for id in hosts {
            let mut alias = self.follow(id);
            alias.addresses.retain(|&ip| family.has(ip));
            if !alias.addresses.is_empty() {
                return Some((id, alias));
            }
            if alias.place == Place::Outside {
                unresolved.get_or_insert((id, alias));
            }
        }
        unresolved
    }

    /// Follows the host name of a host, and those of the instances that it stands for.
    pub(crate) fn follow(&mut self, start: HostId) -> Alias {
        let mut addresses = Vec::new();
        let mut found = Vec::new();
        let mut place = self.step(start, &mut addresses, &mut found);

        let mut visited = HashSet::new();
        while let Some(id) = found.pop() {
            let host = self.zone.host(id);
            if host.ip.is_some() {
                addresses.extend(host.addresses());
            } else if visited.insert(id) && self.step(id, &mut addresses, &mut found) == Place::Outside {
                place = Place::Outside;
            }
        }

        self.has_addresses |= !addresses.is_empty();

        // Each set has its own random order, which spreads the clients.
        let unique: HashSet<IpAddr> = addresses.into_iter().collect();
        Alias { place, addresses: unique.into_iter().collect() }
    }

    /// Looks up the host name of one host. Adds the addresses or the hosts that it stands for.
    fn step(&mut self, id: HostId, addresses: &mut Vec<IpAddr>, found: &mut Vec<HostId>) -> Place {
        let Some(steps_left) = self.steps_left.checked_sub(1) else { return Place::Zone };
        self.steps_left = steps_left;

        let host = self.zone.host(id);
        let name: Name<Vec<u8>> = host.name(Naming::Native).to_canonical_name();
        let labels = text_labels(&name);
        if self.zone.domain_of(&labels).strip(&labels).is_none() {
            match (self.outside)(&name) {
                Some(outside) => addresses.extend(outside),
                None => self.has_failed_lookup = true,
            }
            return Place::Outside;
        }

        match lookup_in_all_domains(self.zone, &labels) {
            Ok(Lookup::Address(ip)) => addresses.push(ip),
            Ok(Lookup::Hosts { hosts, .. }) if hosts.contains(&id) => {
                addresses.push(host.node.ip);
                return Place::Itself;
            }
            Ok(Lookup::Hosts { mut hosts, group, .. }) => {
                self.zone.apply_guard(&mut hosts, None);
                self.zone.retain_group(&mut hosts, group);
                hosts.truncate(self.steps_left);
                self.steps_left -= hosts.len();
                found.append(&mut hosts);
            }
            Err(OptRcode::SERVFAIL) => self.has_failed_lookup = true,
            _ => {}
        }
        Place::Zone
    }
}
