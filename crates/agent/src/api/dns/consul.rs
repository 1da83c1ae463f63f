//! Consul's names below `consul`. They need their own parser: the native one reads `v1.web.service.dc1` as two tags.

use std::net::IpAddr;

use domain::base::iana::OptRcode;
use serfdom::Status;

use super::host::{ADDRESS_LABEL, Host, Naming};
use super::index::HostId;
use super::lookup::{Lookup, Order, find_node, lookup};
use super::zone::{ConsulDomain, NAME_SERVER, Zone};

/// Finds a name like [`lookup`], and Consul's names too if the zone has them. The native domain may be `consul`, or lie
/// below it. Consul's names then come first, and the native names fill the rest.
pub(super) fn lookup_in_all_domains<'a>(zone: &Zone, labels: &[&'a str]) -> Result<Lookup<'a>, OptRcode> {
    let Some(consul) = &zone.consul else { return lookup(zone, labels) };
    let Some(below) = consul.domain.strip(labels) else { return lookup(zone, labels) };

    let found = find_in_domain(zone, consul, below);
    let is_native = zone.domain.strip(labels).is_some();
    match found {
        Ok(Lookup::Parent) if is_native => lookup(zone, labels).or(found),
        Err(OptRcode::NXDOMAIN) if is_native => lookup(zone, labels),
        Err(OptRcode::NXDOMAIN) if zone.domain.ends_with(labels) => Ok(Lookup::Parent),
        _ => found,
    }
}

/// Finds the labels before `consul`. If they do not exist, no longer name does (RFC 8020).
fn find_in_domain<'a>(zone: &Zone, domain: &ConsulDomain, labels: &[&str]) -> Result<Lookup<'a>, OptRcode> {
    match labels {
        [] => Ok(Lookup::Apex),
        [NAME_SERVER] => Ok(Lookup::NameServer),
        [datacenter] if *datacenter == domain.datacenter => Ok(Lookup::Parent),
        // A datacenter may have the name of a kind, such as `service`.
        [before @ .., datacenter] if *datacenter == domain.datacenter => match find(zone, before) {
            Err(OptRcode::NXDOMAIN) => find(zone, labels),
            found => found,
        },
        _ => find(zone, labels),
    }
}

/// Finds the labels before the datacenter.
fn find<'a>(zone: &Zone, labels: &[&str]) -> Result<Lookup<'a>, OptRcode> {
    match labels {
        ["node" | "service" | ADDRESS_LABEL] => Ok(Lookup::Parent),
        [name @ .., "node"] => match find_member(zone, name) {
            Some(found) => Ok(found),
            None if zone.catalog.awaits_join() => Err(OptRcode::SERVFAIL),
            None => Err(OptRcode::NXDOMAIN),
        },
        [label, ADDRESS_LABEL] => parse_address(label).map(Lookup::Address).ok_or(OptRcode::NXDOMAIN),
        [before @ .., "service"] => find_service(zone, before),
        // RFC 2782 has no label `service`.
        [.., last] if last.starts_with('_') => find_service(zone, labels),
        _ => Err(OptRcode::NXDOMAIN),
    }
}

/// A failed member keeps its address, as in Consul. The indexes have only live members, so a miss searches the catalog.
fn find_member<'a>(zone: &Zone, labels: &[&str]) -> Option<Lookup<'a>> {
    let mut found = find_node(zone, labels, Naming::Consul);
    if matches!(found, Some(Lookup::Hosts { .. })) {
        return found;
    }

    let name = labels.join(".");
    for node in zone.catalog.nodes().filter(|node| node.status == Status::Failed) {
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
fn find_service<'a>(zone: &Zone, labels: &[&str]) -> Result<Lookup<'a>, OptRcode> {
    // NXDOMAIN or a short list would make a proxy drop its servers while its agent restarts.
    if !zone.catalog.is_complete() {
        return Err(OptRcode::SERVFAIL);
    }

    let found = match labels {
        // Finding out whether a service has this tag would take a look at each.
        [tag] if tag.starts_with('_') => Some(Lookup::Parent),
        [name, tag] if name.starts_with('_') && tag.starts_with('_') => match &tag[1..] {
            "tcp" => all_instances(zone, &name[1..]),
            tag => of_hosts(zone.indexes.by_service_tag.get(&name[1..], tag).to_vec()),
        },
        [name] => all_instances(zone, name),
        [tag @ .., name] => with_tag(zone, name, &tag.join(".")),
        [] => None,
    };
    found.ok_or(OptRcode::NXDOMAIN)
}

fn all_instances<'a>(zone: &Zone, name: &str) -> Option<Lookup<'a>> {
    let mut hosts = zone.indexes.by_service.get(name).to_vec();
    hosts.retain(|&id| is_instance(zone.host(id)));
    of_hosts(hosts)
}

/// The index also has members with the tag `service` alone. Consul's catalog lists only members that have a port too.
fn is_instance(host: &Host) -> bool {
    host.service.is_some() || host.node.services.last().is_some_and(|service| service.is_from_tags)
}

/// A tag may have dots. Its last labels are then a name without records.
fn with_tag<'a>(zone: &Zone, name: &str, tag: &str) -> Option<Lookup<'a>> {
    let by_tag = &zone.indexes.by_service_tag;
    if let Some(found) = of_hosts(by_tag.get(name, tag).to_vec()) {
        return Some(found);
    }

    let ending = format!(".{tag}");
    by_tag.seconds(name).any(|other| other.ends_with(&ending)).then_some(Lookup::Parent)
}

fn of_hosts<'a>(hosts: Vec<HostId>) -> Option<Lookup<'a>> {
    Lookup::of(hosts, Order::Random, Naming::Consul)
}

/// The reverse of [`address_label`](super::host::address_label).
fn parse_address(label: &str) -> Option<IpAddr> {
    if !label.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    match label.len() {
        8 => Some(IpAddr::V4(u32::from_str_radix(label, 16).ok()?.into())),
        32 => Some(IpAddr::V6(u128::from_str_radix(label, 16).ok()?.into())),
        _ => None,
    }
}
