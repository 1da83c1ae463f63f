//! Consul's names below `consul`. They need their own parser: the native one reads `v1.web.service.dc1` as two tags.

use domain::base::iana::OptRcode;
use serfdom::Status;
use serfdom_discovery::node::Node;

use crate::host::{ADDRESS_LABEL, Host, Naming, parse_address_label};
use crate::index::HostId;
use crate::lookup::{Lookup, Order, find_node, lookup};
use crate::zone::{ConsulDomain, NAME_SERVER, Zone};

/// Finds a name like [`lookup`], and Consul's names too if the zone has them. The native domain may be `consul`, or lie
/// below it. Consul's names then come first, and the native names fill the rest.
pub(crate) fn lookup_in_all_domains<'a>(zone: &Zone, labels: &[&'a str]) -> Result<Lookup<'a>, OptRcode> {
    match lookup_in_catalog(zone, labels) {
        Err(OptRcode::NXDOMAIN) if zone.catalog.knowledge().services.is_unconfirmed() => {
            Err(OptRcode::SERVFAIL)
        }
        found => found,
    }
}

fn lookup_in_catalog<'a>(zone: &Zone, labels: &[&'a str]) -> Result<Lookup<'a>, OptRcode> {
    let Some(consul) = &zone.consul else { return lookup(zone, labels) };
    let Some(below) = consul.domain.strip(labels) else { return lookup(zone, labels) };

    let found = match (find_in_domain(zone, consul, below), below) {
        (Err(OptRcode::NXDOMAIN), ["dc"]) => Ok(Lookup::Parent),
        (Err(OptRcode::NXDOMAIN), [.., datacenter, "dc"]) if is_datacenter(zone, consul, datacenter) => {
            find_in_domain(zone, consul, &below[..below.len() - 1])
        }
        (found, _) => found,
    };
    let is_native = zone.domain.strip(labels).is_some();
    match found {
        Ok(Lookup::Parent) if is_native => lookup(zone, labels).or(found),
        Err(OptRcode::NXDOMAIN) if is_native => lookup(zone, labels),
        Err(OptRcode::NXDOMAIN) if zone.domain.ends_with(labels) => Ok(Lookup::Parent),
        Err(OptRcode::NXDOMAIN) if is_in_unknown_datacenter(zone, consul, below) => Err(OptRcode::SERVFAIL),
        _ => found,
    }
}

/// The agent cannot deny a name in a datacenter that it has no link to.
fn is_in_unknown_datacenter(zone: &Zone, domain: &ConsulDomain, labels: &[&str]) -> bool {
    let is_kind = |label: &str| ["service", "node", "query"].contains(&label);
    match labels.strip_suffix(&["dc"]).unwrap_or(labels) {
        [_, .., kind, last] => is_kind(kind) && !is_kind(last) && !is_datacenter(zone, domain, last),
        _ => false,
    }
}

fn is_datacenter(zone: &Zone, domain: &ConsulDomain, label: &str) -> bool {
    label == domain.datacenter || (zone.catalog.locality().site.is_some() && is_site(zone, label))
}

fn is_site(zone: &Zone, label: &str) -> bool {
    zone.catalog.nodes().any(|node| is_in(zone, node, Some(label)))
}

/// Finds the labels before `consul`. If they do not exist, no longer name does (RFC 8020).
fn find_in_domain<'a>(zone: &Zone, domain: &ConsulDomain, labels: &[&str]) -> Result<Lookup<'a>, OptRcode> {
    let own_site = zone.catalog.locality().site.as_deref();

    // A datacenter may have the name of a kind, such as `service`.
    match labels {
        [] => Ok(Lookup::Apex),
        [NAME_SERVER] => Ok(Lookup::NameServer),
        [datacenter] if *datacenter == domain.datacenter => Ok(Lookup::Parent),
        [before @ .., datacenter] if *datacenter == domain.datacenter => match find(zone, before, own_site) {
            Err(OptRcode::NXDOMAIN) => find(zone, labels, own_site),
            found => found,
        },
        [before @ .., last] => match find(zone, labels, own_site) {
            Err(OptRcode::NXDOMAIN) if own_site.is_some() => find_in_site(zone, before, last),
            found => found,
        },
    }
}

/// Finds the labels before the name of a site.
fn find_in_site<'a>(zone: &Zone, labels: &[&str], site: &str) -> Result<Lookup<'a>, OptRcode> {
    if !is_site(zone, site) {
        return Err(if !zone.catalog.knowledge().members.is_whole() {
            OptRcode::SERVFAIL
        } else {
            OptRcode::NXDOMAIN
        });
    }

    if labels.is_empty() { Ok(Lookup::Parent) } else { find(zone, labels, Some(site)) }
}

/// Finds the labels before the datacenter. Here and below, `site` is `None` if the agent has no site.
fn find<'a>(zone: &Zone, labels: &[&str], site: Option<&str>) -> Result<Lookup<'a>, OptRcode> {
    match labels {
        ["node" | "service" | ADDRESS_LABEL] => Ok(Lookup::Parent),
        ["query"] if site.is_some() => Ok(Lookup::Parent),
        [name @ .., "node"] => match find_member(zone, name, site) {
            Some(found) => Ok(found),
            None if !zone.catalog.knowledge().members.is_whole() => Err(OptRcode::SERVFAIL),
            None => Err(OptRcode::NXDOMAIN),
        },
        [label, ADDRESS_LABEL] => parse_address_label(label).map(Lookup::Address).ok_or(OptRcode::NXDOMAIN),
        [before @ .., "service"] => find_service(zone, before, site),
        [before @ .., "query"] if site.is_some() => find_query(zone, before, site),
        // RFC 2782 has no label `service`.
        [.., last] if last.starts_with('_') => find_service(zone, labels, site),
        _ => Err(OptRcode::NXDOMAIN),
    }
}

/// A failed member keeps its address, as in Consul. The indexes have only live members, so a miss searches the catalog.
fn find_member<'a>(zone: &Zone, labels: &[&str], site: Option<&str>) -> Option<Lookup<'a>> {
    let mut found = match find_node(zone, labels, Naming::Consul) {
        Some(Lookup::Hosts { hosts, .. }) => of_hosts(zone, hosts, site),
        other => other,
    };
    if matches!(found, Some(Lookup::Hosts { .. })) {
        return found;
    }

    let name = labels.join(".");
    for node in zone.catalog.nodes().filter(|node| node.status == Status::Failed && is_in(zone, node, site)) {
        let hostname = &node.hostname;
        if hostname.eq_ignore_ascii_case(&name) {
            return Some(Lookup::Address(node.ip));
        }
        if hostname.match_indices('.').any(|(dot, _)| hostname[dot + 1..].eq_ignore_ascii_case(&name)) {
            found = Some(Lookup::Parent);
        }
    }
    found
}

/// Finds `[TAG.]NAME` or `_NAME._TAG`.
fn find_service<'a>(zone: &Zone, labels: &[&str], site: Option<&str>) -> Result<Lookup<'a>, OptRcode> {
    require_services(zone)?;

    let found = match labels {
        // Finding out whether a service has this tag would take a look at each.
        [label] if label.starts_with('_') => {
            of_hosts(zone, all_instances(zone, label), site).or(Some(Lookup::Parent))
        }
        [name, tag] if name.starts_with('_') && tag.starts_with('_') => match &tag[1..] {
            "tcp" => of_hosts(zone, all_instances(zone, &name[1..]), site),
            tag => of_hosts(zone, zone.indexes.by_service_tag.get(&name[1..], tag).to_vec(), site),
        },
        [name] => of_hosts(zone, all_instances(zone, name), site),
        [tag @ .., name] => with_tag(zone, name, &tag.join("."), site),
        [] => None,
    };
    found.ok_or(OptRcode::NXDOMAIN)
}

/// Finds `NAME` or `_NAME._tcp`: the local instances of a service. The failover of another site is unknown, so its name
/// stands for its own instances.
fn find_query<'a>(zone: &Zone, labels: &[&str], site: Option<&str>) -> Result<Lookup<'a>, OptRcode> {
    require_services(zone)?;

    let hosts = match labels {
        ["_tcp"] => return Ok(Lookup::Parent),
        [name, "_tcp"] if name.starts_with('_') => all_instances(zone, &name[1..]),
        [name] => all_instances(zone, name),
        _ => return Err(OptRcode::NXDOMAIN),
    };

    let found = if site == zone.catalog.locality().site.as_deref() {
        Lookup::local(zone, hosts, Order::Random, Naming::Consul)
    } else {
        of_hosts(zone, hosts, site)
    };
    found.ok_or(OptRcode::NXDOMAIN)
}

/// NXDOMAIN or a short list would make a proxy drop its servers while its agent restarts.
fn require_services(zone: &Zone) -> Result<(), OptRcode> {
    if zone.catalog.serves_services() { Ok(()) } else { Err(OptRcode::SERVFAIL) }
}

fn all_instances(zone: &Zone, name: &str) -> Vec<HostId> {
    let mut hosts = zone.indexes.by_service.get(name).to_vec();
    hosts.retain(|&id| is_instance(zone.host(id)));
    hosts
}

/// The index also has members with the tag `service` alone. Consul's catalog lists only members that have a port too.
fn is_instance(host: &Host) -> bool {
    host.service.is_some() || host.node.services.last().is_some_and(|service| service.is_from_tags)
}

/// A tag may have dots. Its last labels are then a name without records.
fn with_tag<'a>(zone: &Zone, name: &str, tag: &str, site: Option<&str>) -> Option<Lookup<'a>> {
    let by_tag = &zone.indexes.by_service_tag;
    if let Some(found) = of_hosts(zone, by_tag.get(name, tag).to_vec(), site) {
        return Some(found);
    }

    let ending = format!(".{tag}");
    by_tag.seconds(name).any(|other| other.ends_with(&ending)).then_some(Lookup::Parent)
}

/// Those of the hosts that are in a site.
fn of_hosts<'a>(zone: &Zone, mut hosts: Vec<HostId>, site: Option<&str>) -> Option<Lookup<'a>> {
    if site.is_some() {
        hosts.retain(|&id| is_in(zone, &zone.host(id).node, site));
    }
    Lookup::of(hosts, Order::Random, Naming::Consul)
}

fn is_in(zone: &Zone, node: &Node, site: Option<&str>) -> bool {
    site.is_none_or(|site| zone.catalog.locality().is_in_site(node, site))
}
