//! The native names of the zone: finds the hosts that a name stands for.

use std::collections::BTreeSet;
use std::net::IpAddr;

use domain::base::Name;
use domain::base::iana::OptRcode;
use serfdom_discovery::locality::Group;
use serfdom_discovery::names::is_label;
use serfdom_discovery::service::SERVICE_TAG;

use crate::host::{ADDRESS_LABEL, Naming, address_label, parse_address_label};
use crate::index::{HostId, intersect};
use crate::zone::{LOCAL, NAME_SERVER, Zone};

/// What a name stands for.
pub(crate) enum Lookup<'a> {
    /// The name is the domain.
    Apex,
    /// The name is that of the server itself.
    NameServer,
    /// The name has no records, but longer names may have some. Resolvers that ask label by label
    /// (RFC 9156) would stop at NXDOMAIN.
    Parent,
    /// The name spells this address.
    Address(IpAddr),
    /// The names that have the address of a reverse name.
    Reverse(Vec<Name<Vec<u8>>>),
    /// At least one host. `port_name` is empty unless the name begins with `_NAME._tcp` or `_NAME._udp`. The guard
    /// applies to all hosts, and the answer has those in `group`.
    Hosts { hosts: Vec<HostId>, port_name: &'a str, order: Order, naming: Naming, group: Group },
}

/// The order of the hosts in an answer.
#[derive(Clone, Copy)]
pub(crate) enum Order {
    Random,
    NearestFirst,
}

impl Lookup<'_> {
    /// `None` without a host.
    pub(crate) fn of(hosts: Vec<HostId>, order: Order, naming: Naming) -> Option<Self> {
        Self::in_group(hosts, order, naming, Group::All)
    }

    /// Like [`Self::of`], for the local ones of these hosts. The group is the same for all types of records.
    pub(crate) fn local(zone: &Zone, hosts: Vec<HostId>, order: Order, naming: Naming) -> Option<Self> {
        let dependable = hosts.iter().map(|&id| zone.host(id)).filter(|host| !host.is_doubtful);
        let group = zone.catalog.locality().group_in_use(dependable.map(|host| &*host.node));
        Self::in_group(hosts, order, naming, group)
    }

    fn in_group(hosts: Vec<HostId>, order: Order, naming: Naming, group: Group) -> Option<Self> {
        if hosts.is_empty() { None } else { Some(Self::Hosts { hosts, port_name: "", order, naming, group }) }
    }
}

/// Finds a name by its labels in lower case, without the root label. The error is the response code.
pub(crate) fn lookup<'a>(zone: &Zone, labels: &[&'a str]) -> Result<Lookup<'a>, OptRcode> {
    let Some(below) = zone.domain.strip(labels) else { return lookup_reverse(zone, labels) };

    // NXDOMAIN or a short list would make a proxy drop its servers while its agent restarts.
    if split_at_service(below).is_some() && !zone.catalog.serves_services() {
        return Err(OptRcode::SERVFAIL);
    }

    let found = match below {
        [] => return Ok(Lookup::Apex),
        [NAME_SERVER] => return Ok(Lookup::NameServer),
        ["_tcp" | "_udp", rest @ ..] => find_with_port(zone, rest, "").map(|_| Lookup::Parent),
        [name, "_tcp" | "_udp", rest @ ..] if name.starts_with('_') => find_with_port(zone, rest, &name[1..]),
        labels => find(zone, labels),
    };

    match found {
        Some(found) => Ok(found),
        None if !zone.catalog.knowledge().members.is_whole() => Err(OptRcode::SERVFAIL),
        None => Err(OptRcode::NXDOMAIN),
    }
}

/// Finds a name outside the domain. Only the reverse names of members and instances exist there.
fn lookup_reverse<'a>(zone: &Zone, labels: &[&str]) -> Result<Lookup<'a>, OptRcode> {
    let ip = reverse_address(labels).ok_or(OptRcode::REFUSED)?;
    let names: Vec<_> = match zone.indexes.by_ip.get(&ip) {
        [] => services_at(zone, ip),
        members => members.iter().map(|&id| zone.host(id).name(Naming::Native).clone()).collect(),
    };
    if names.is_empty() { Err(OptRcode::REFUSED) } else { Ok(Lookup::Reverse(names)) }
}

/// The services that have an instance with this address of its own, if their names are host names.
fn services_at(zone: &Zone, ip: IpAddr) -> Vec<Name<Vec<u8>>> {
    let hosts = zone.indexes.by_address.get(&address_label(ip));
    let names: BTreeSet<_> =
        hosts.iter().filter_map(|&id| Some(zone.host(id).service()?.lower_name())).collect();

    let labels = names.iter().filter(|name| is_label(name));
    labels.filter_map(|label| format!("{label}.{SERVICE_TAG}.{}", zone.domain.apex).parse().ok()).collect()
}

/// Finds the labels after `_PORT_NAME._tcp`.
fn find_with_port<'a>(zone: &Zone, labels: &[&str], port_name: &'a str) -> Option<Lookup<'a>> {
    // In `_web._tcp.service`, the name of the port is also that of the service (RFC 2782).
    let of_service = if labels == [SERVICE_TAG] { find_service(zone, port_name, &[], &[]) } else { None };

    match of_service.or_else(|| find(zone, labels))? {
        Lookup::Hosts { hosts, .. } if labels.last() == Some(&"node") && !is_available(zone, &hosts) => None,
        Lookup::Hosts { hosts, order, naming, group, .. } => {
            Some(Lookup::Hosts { hosts, port_name, order, naming, group })
        }
        other => Some(other),
    }
}

fn is_available(zone: &Zone, members: &[HostId]) -> bool {
    members.iter().all(|&member| zone.host(member).node.is_available())
}

/// Finds the labels before the domain. If they do not exist, no longer name does (RFC 8020).
fn find<'a>(zone: &Zone, labels: &[&str]) -> Option<Lookup<'a>> {
    let indexes = &zone.indexes;
    match labels {
        ["node"] => Some(Lookup::Parent),
        [name @ .., "node"] => find_node(zone, name, Naming::Native),
        [ADDRESS_LABEL] => Some(Lookup::Parent),
        [label, ADDRESS_LABEL] if parse_address_label(label).is_some() => {
            let instances =
                Lookup::of(indexes.by_address.get(*label).to_vec(), Order::Random, Naming::Native);
            // A client may still have the SRV record of an instance that is gone, also from another agent.
            instances.or_else(|| parse_address_label(label).map(Lookup::Address))
        }
        _ if !zone.catalog.knowledge().members.is_whole()
            && !zone.catalog.knowledge().services.is_unconfirmed() =>
        {
            None
        }
        labels => match split_at_service(labels) {
            Some(([before @ .., name], pairs)) => find_service(zone, name, before, pairs),
            // Finding out whether these members have a service would take a look at each.
            Some(([], pairs)) if !indexes.by_service.is_empty() => {
                (pairs.is_empty() || !with_tags(zone, pairs).is_empty()).then_some(Lookup::Parent)
            }
            _ => find_by_tags(zone, labels, |pairs| with_tags(zone, pairs)),
        },
    }
}

/// Finds the labels before `node`.
pub(crate) fn find_node<'a>(zone: &Zone, labels: &[&str], naming: Naming) -> Option<Lookup<'a>> {
    let name = labels.join(".");
    let parent = || (!zone.indexes.by_parent.get(&name).is_empty()).then_some(Lookup::Parent);
    Lookup::of(zone.indexes.by_name.get(&name).to_vec(), Order::Random, naming).or_else(parent)
}

/// The labels before the key `service`, and the pairs after it. Like any tag, it may stand among other pairs.
fn split_at_service<'l, 'a>(labels: &'l [&'a str]) -> Option<(&'l [&'a str], &'l [&'a str])> {
    if labels.last() == Some(&"node") {
        return None;
    }
    let key = (0..labels.len()).rev().step_by(2).find(|&at| labels[at] == SERVICE_TAG)?;
    Some((&labels[..key], &labels[key + 1..]))
}

/// Finds the labels before `NAME.service`. `local` is a tag if the service has one of that name, or the agent no site.
fn find_service<'a>(zone: &Zone, name: &str, labels: &[&str], pairs_after: &[&str]) -> Option<Lookup<'a>> {
    let found = find_instances(zone, name, labels, pairs_after);
    let (outer_order, rest) = match labels {
        [LOCAL, rest @ ..] => (None, rest),
        ["nearest", LOCAL, rest @ ..] => (Some(Order::NearestFirst), rest),
        _ => return found,
    };
    let is_tag = zone.catalog.locality().site.is_none() || !zone.indexes.with_tag_local.get(name).is_empty();
    if is_tag || matches!(found, Some(Lookup::Hosts { .. })) {
        return found;
    }

    match find_instances(zone, name, rest, pairs_after) {
        Some(Lookup::Hosts { hosts, order, naming, .. }) => {
            Lookup::local(zone, hosts, outer_order.unwrap_or(order), naming)
        }
        _ => found,
    }
}

/// Finds `[nearest.][TAG.][VALUE.KEY.]...` before `NAME.service`. The pairs, also those after it, are tags of the members.
fn find_instances<'a>(zone: &Zone, name: &str, labels: &[&str], pairs_after: &[&str]) -> Option<Lookup<'a>> {
    let indexes = &zone.indexes;
    let select =
        |hosts: &[HostId], pairs: &[&str]| on_members_with(zone, hosts, &[pairs, pairs_after].concat());
    let with_service_tag = |tag, pairs, order| {
        Lookup::of(select(indexes.by_service_tag.get(name, tag), pairs), order, Naming::Native)
    };

    let tagged = match labels {
        ["nearest", tag, pairs @ ..] if pairs.len() % 2 == 0 => {
            with_service_tag(tag, pairs, Order::NearestFirst)
        }
        [tag, pairs @ ..] if pairs.len() % 2 == 0 && *tag != "nearest" => {
            with_service_tag(tag, pairs, Order::Random)
        }
        _ => None,
    };
    tagged.or_else(|| find_by_tags(zone, labels, |pairs| select(indexes.by_service.get(name), pairs)))
}

/// Finds `[nearest.][VALUE.KEY.]...`. `select` returns the hosts for the pairs.
fn find_by_tags<'a>(
    zone: &Zone,
    labels: &[&str],
    select: impl Fn(&[&str]) -> Vec<HostId>,
) -> Option<Lookup<'a>> {
    match labels {
        pairs if pairs.len() % 2 == 0 => Lookup::of(select(pairs), Order::Random, Naming::Native),
        ["nearest", pairs @ ..] => Lookup::of(select(pairs), Order::NearestFirst, Naming::Native),
        [key, pairs @ ..] if zone.indexes.by_tag.has(key) && !select(pairs).is_empty() => {
            Some(Lookup::Parent)
        }
        _ => None,
    }
}

/// The available members that have all of these tags, each given as value and key.
fn with_tags(zone: &Zone, pairs: &[&str]) -> Vec<HostId> {
    let mut lists = pairs.as_chunks().0.iter().map(|[value, key]| zone.indexes.by_tag.get(key, value));

    let mut hosts = lists.next().unwrap_or(zone.indexes.available.as_slice()).to_vec();
    for list in lists {
        intersect(&mut hosts, list);
    }
    hosts
}

/// The hosts whose member has all of these tags.
fn on_members_with(zone: &Zone, hosts: &[HostId], pairs: &[&str]) -> Vec<HostId> {
    let mut hosts = hosts.to_vec();
    if !pairs.is_empty() {
        let members = with_tags(zone, pairs);
        hosts.retain(|&id| members.binary_search(&zone.host(id).member).is_ok());
    }
    hosts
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
