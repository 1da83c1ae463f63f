//! The network for gossip: interfaces, the addresses of the node, and multicast DNS.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use serfdom_client::AddressError;
use serfdom_discovery::names::mdns_service_name;
use serfdom_support::text::list;

use crate::address::{HostNames, UNSPECIFIED};
use crate::collector::Collector;
use crate::diagnostic::Kind;
use crate::followed::{FollowedAddress, Following};
use crate::interface::Interface;
use crate::settings::Settings;
use crate::setup_files::SETTINGS;
use crate::{address, interface};

/// The interface to bind to. `None` if it is not set, does not exist, or is followed by the rules of [`FollowedAddress`].
pub(super) fn gossip_interface(collector: &mut Collector, settings: &Settings) -> Option<Interface> {
    if follows_setup(collector, settings) {
        return None;
    }
    find_interface(collector, "interface", "network interface", &settings.interface)
}

fn follows_setup(collector: &Collector, settings: &Settings) -> bool {
    is_from_setup(collector, "interface") && settings.follows_interface()
}

fn is_from_setup(collector: &Collector, key: &str) -> bool {
    collector.values().file_of(key).is_some_and(|file| file.ends_with(SETTINGS))
}

fn find_interface(collector: &mut Collector, key: &str, description: &str, name: &str) -> Option<Interface> {
    if name.is_empty() {
        return None;
    }

    match interface::find(name) {
        Ok(interface) => Some(interface),
        Err(error) => {
            let entries = if_addrs::get_if_addrs().unwrap_or_default();
            let names: BTreeSet<_> = entries.into_iter().map(|entry| entry.name).collect();
            let remedy = format!("this machine has {}", list(names));
            collector.reject(key, format!("Invalid {description}: {error}"), &remedy);
            None
        }
    }
}

pub(super) fn validate_mdns(collector: &mut Collector, settings: &Settings) {
    let cluster = &settings.discover;
    if cluster.is_empty() {
        if !settings.mdns_interface.is_empty() && collector.is_complete() {
            let text = "mDNS interface specified without enabling mDNS discovery";
            collector.reject("mdns.interface", text, "name the cluster with -discover or 'discover'");
        }
        return;
    }

    find_interface(collector, "mdns.interface", "mDNS network interface", &settings.mdns_interface);

    if mdns_service_name(cluster).is_none() {
        let remedy = "use a name of at most 57 bytes, without empty parts between dots";
        collector.reject("discover", format!("Invalid mDNS cluster name '{cluster}'"), remedy);
    }

    if settings.mdns_disable_ipv4 && settings.mdns_disable_ipv6 {
        let text = "Invalid mDNS configuration: both IPv4 and IPv6 are disabled";
        collector.reject("mdns.disable_ipv6", text, "'discover' needs one of them");
    }
}

/// The address to listen on for other members.
pub(super) struct Bind {
    pub(super) address: SocketAddr,
    pub(super) following: Following,
}

/// The address of `bind`. With an interface, one of its addresses replaces a wildcard.
pub(super) fn bind_address(
    collector: &mut Collector,
    settings: &Settings,
    interface: Option<&Interface>,
    names: HostNames,
) -> Bind {
    let bind = gossip_address(collector, "bind", &settings.bind, names);
    let data_dir = PathBuf::from(collector.values().get::<String>("data_dir"));
    if follows_setup(collector, settings) {
        return followed_address(collector, &settings.interface, bind, &data_dir);
    }

    let address = interface.map_or(bind, |interface| first_address(collector, interface, bind));
    let pinned =
        is_from_setup(collector, "bind").then(|| FollowedAddress::pinned(bind.ip(), &data_dir)).flatten();
    Bind { address, following: pinned.map_or(Following::No, Following::Pinned) }
}

fn followed_address(collector: &mut Collector, interface: &str, bind: SocketAddr, data_dir: &Path) -> Bind {
    let last = FollowedAddress::last(data_dir);
    let chosen = match FollowedAddress::choose(interface, bind.ip(), last.as_ref(), data_dir) {
        Ok(chosen) => chosen,
        Err(text) => {
            let remedy = "the agent starts as soon as it has one. To choose another address, run `serf setup -bind=ADDRESS`";
            collector.report(Kind::Start, "interface", text, remedy);
            return Bind { address: bind, following: Following::Waiting };
        }
    };

    note_address(collector, interface, chosen.address);
    // A member of a group takes the name of its host, so its clone is another member.
    if collector.values().is_set("node_name")
        && let Some((text, remedy)) = chosen.objection(data_dir)
    {
        collector.report(Kind::Start, "node_name", text, &remedy);
    }
    Bind { address: (chosen.address, bind.port()).into(), following: Following::At(chosen) }
}

fn first_address(collector: &mut Collector, interface: &Interface, bind: SocketAddr) -> SocketAddr {
    let chosen = match interface.choose(bind) {
        Ok(chosen) => chosen,
        Err(error) => {
            let remedy =
                format!("it has {}: set one of them, or only the interface", list(&interface.addresses));
            collector.reject("interface", error, &remedy);
            return bind;
        }
    };

    if chosen != bind {
        note_address(collector, &interface.name, chosen.ip());
    }
    chosen
}

fn note_address(collector: &mut Collector, interface: &str, ip: IpAddr) {
    collector.report(Kind::Note, "interface", format!("Using interface '{interface}' address '{ip}'"), "");
}

/// The address of `advertise`, if it is set.
pub(super) fn advertise_address(
    collector: &mut Collector,
    settings: &Settings,
    names: HostNames,
) -> Option<SocketAddr> {
    if settings.advertise.is_empty() {
        return None;
    }
    Some(gossip_address(collector, "advertise", &settings.advertise, names))
}

/// Sets the result of [`advertise_address`]. Without a host, the node chooses the IP address itself.
pub(super) fn set_advertise_address(
    collector: &mut Collector,
    settings: &Settings,
    advertise: Option<SocketAddr>,
    node: &mut serfdom::Config,
) {
    let Some(advertise) = advertise else { return };
    let host = address::host_of(&settings.advertise);

    node.advertise_port = Some(advertise.port());
    if !host.is_empty() {
        node.advertise = Some(advertise.ip());
    }

    if matches!(host, "0.0.0.0" | "::") {
        collector.warn("advertise", "other members cannot reach a wildcard address; set a real one, or none");
    }
}

fn gossip_address(collector: &mut Collector, key: &str, text: &str, names: HostNames) -> SocketAddr {
    let (problem, remedy) = match address::resolve(text, Some(serfdom::DEFAULT_PORT), names) {
        Ok(SocketAddr::V6(found)) if found.ip().is_unicast_link_local() => (
            format!("{}: link-local addresses cannot be member addresses", found.ip()),
            "set a global or unique local address, which all members can reach",
        ),
        Ok(found) => return found,
        Err(error) if is_unknown_host(&error) => {
            (error.to_string(), "set an IP address, or a host name that resolves to one")
        }
        Err(error) => (error.to_string(), "write HOST, HOST:PORT, IPV6 or [IPV6]:PORT"),
    };

    collector.reject(key, format!("Invalid {key} address: {problem}"), address::remedy(text, remedy));
    UNSPECIFIED
}

fn is_unknown_host(error: &AddressError) -> bool {
    matches!(error, AddressError::Lookup { problem, .. } if problem != "unknown port")
}
