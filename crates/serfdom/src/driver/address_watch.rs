//! Follows the address of the host, for a node that has chosen its address itself.
//!
//! A node keeps an address for as long as it works. It moves if the host has lost the address, or if no member has ever
//! reached it there. The check runs when the driver is awake anyway, so it costs a cluster at rest no wake-up.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use serfdom_proto::swim::{Address, Gossip, Instant, Name};

use crate::mutex::Mutex;
use crate::transport::host_addresses::{self, HostAddress, source_for};
use crate::transport::{Transport, advertise};

/// A little less than the usual probe interval, so that each probe brings a check.
const CHECK_INTERVAL: Duration = Duration::from_millis(750);
/// A node that nothing else wakes looks this often.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);

/// The current addresses of a node.
#[derive(Debug)]
pub(crate) struct Addresses {
    pub(crate) bound: SocketAddr,
    pub(crate) advertised: Address,
    /// An address of the node that its host has lost, and that nothing has replaced.
    pub(crate) lost: Option<IpAddr>,
}

/// Where the address of a node comes from.
pub(crate) enum Choice {
    /// From the configuration. Only an operator can change it.
    Configured,
    /// From all addresses of the host, on which the node listens.
    Wildcard,
    /// From one interface. The sockets are bound to the address, so they must move too.
    Interface { transport: Arc<dyn Transport>, is_advertised: bool },
}

/// What the watch needs to know of the protocol's state.
pub(super) struct Reachability {
    contact: Option<IpAddr>,
    is_unreached: bool,
}

impl Reachability {
    pub(super) fn of(gossip: &Gossip) -> Self {
        let contact = gossip.last_contact().and_then(|peer| peer.host.ip());
        Self { contact, is_unreached: gossip.is_unreached() }
    }
}

pub(crate) struct AddressWatch {
    node: Name,
    choice: Choice,
    addresses: Arc<Mutex<Addresses>>,
    ip: IpAddr,
    /// The interface of the node's address. The node uses another one only while this one has no address.
    home: String,
    is_away: bool,
    checked_at: Instant,
    idle_interval: Duration,
}

impl AddressWatch {
    /// Returns `None` for a loopback address, and for one that is not on this host, such as the outer one of NAT.
    pub(crate) fn new(
        gossip: &serfdom_proto::swim::Config,
        choice: Choice,
        addresses: Arc<Mutex<Addresses>>,
        now: Instant,
    ) -> Option<Self> {
        let bound = addresses.lock().bound.ip();
        let ip = if bound.is_unspecified() { gossip.advertise.host.ip()? } else { bound };
        if ip.is_loopback() {
            return None;
        }

        let home = host_addresses::list().ok()?.into_iter().find(|it| it.ip == ip)?.interface;
        let idle_interval = IDLE_INTERVAL.max(gossip.probe_interval.saturating_mul(2));
        let node = gossip.name.clone();
        Some(Self { node, choice, addresses, ip, home, is_away: false, checked_at: now, idle_interval })
    }

    /// When the driver must wake for the next check, unless something else has woken it before.
    pub(super) fn deadline(&self) -> Option<Instant> {
        (!matches!(self.choice, Choice::Configured)).then(|| self.checked_at + self.idle_interval)
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        now.since(self.checked_at) >= CHECK_INTERVAL
    }

    /// Checks the address. `announce` gives a new one to the protocol, which may reject it.
    pub(super) fn check(
        &mut self,
        now: Instant,
        peers: &Reachability,
        announce: &mut dyn FnMut(Address) -> bool,
    ) {
        self.checked_at = now;

        // This is far cheaper than listing the interfaces of a host with many containers.
        let is_plainly_there = source_for(self.ip) == Some(self.ip);
        let wants_other = matches!(self.choice, Choice::Wildcard) && (self.is_away || peers.is_unreached);
        if is_plainly_there && !wants_other {
            return self.set_lost(false);
        }

        let Ok(all) = host_addresses::list() else { return };
        let is_there = is_plainly_there || all.iter().any(|it| it.ip == self.ip);
        let source = peers.contact.and_then(source_for);
        let next = self.next_address(&all, is_there, peers, source).filter(|next| next.ip != self.ip);

        let has_moved = next.is_some_and(|next| self.move_to(next, is_there, announce));
        self.set_lost(!is_there && !has_moved);
    }

    /// `source` is the address from which the host would send to the node's last contact.
    fn next_address<'a>(
        &self,
        all: &'a [HostAddress],
        is_there: bool,
        peers: &Reachability,
        source: Option<IpAddr>,
    ) -> Option<&'a HostAddress> {
        let at_home = || {
            // A public address would not have been chosen at the start either.
            let is_alike = |it: &HostAddress| advertise::is_private(it.ip) || !advertise::is_private(self.ip);
            lasting_on(all, &self.home, self.ip).filter(|it| is_alike(it) || source == Some(it.ip))
        };
        let towards_peers = || {
            let source = all.iter().find(|it| Some(it.ip) == source && it.is_routable())?;
            if source.expires { lasting_on(all, &source.interface, source.ip) } else { Some(source) }
        };
        // Peers could not reach a bridge, and a move there would only have to be undone.
        let as_at_start = || {
            let ip = advertise::best_private_ip(all).filter(|_| peers.contact.is_none())?;
            all.iter().find(|it| it.ip == ip && !it.is_on_container_bridge())
        };

        match self.choice {
            Choice::Interface { .. } if !is_there => lasting_on(all, &self.home, self.ip),
            Choice::Wildcard if !is_there => at_home().or_else(towards_peers).or_else(as_at_start),
            Choice::Wildcard if self.is_away => at_home(),
            Choice::Wildcard if peers.is_unreached => towards_peers(),
            _ => None,
        }
    }

    fn move_to(
        &mut self,
        next: &HostAddress,
        is_there: bool,
        announce: &mut dyn FnMut(Address) -> bool,
    ) -> bool {
        let port = self.addresses.lock().advertised.port;
        let address = match &self.choice {
            Choice::Interface { transport, is_advertised } => {
                // A new IPv6 address cannot be bound for about a second, so the next check tries again.
                let bound = SocketAddr::new(next.ip, self.addresses.lock().bound.port());
                if let Err(error) = transport.rebind(bound) {
                    log::debug!(target: "serf", "{error}");
                    return false;
                }
                self.addresses.lock().bound = bound;
                is_advertised.then(|| SocketAddr::new(next.ip, port).into())
            }
            _ => Some(advertise::found_address(next.ip, port)),
        };

        if let Some(address) = address {
            if !announce(address.clone()) {
                return false;
            }
            self.addresses.lock().advertised = address;
        }

        let reason = match (is_there, self.is_away) {
            (false, _) => "this machine no longer has the old one",
            (true, true) => "its usual interface has an address again",
            (true, false) => "no member could reach the old one",
        };
        let (node, old, new) = (&self.node, self.ip, next.ip);
        log::warn!(target: "serf", "this node has a new address, because {reason}: node={node} old={old} new={new}");

        if is_there {
            self.home.clone_from(&next.interface);
        }
        self.is_away = next.interface != self.home;
        self.ip = next.ip;
        true
    }

    fn set_lost(&self, is_lost: bool) {
        let lost = is_lost.then_some(self.ip);
        let was_lost = std::mem::replace(&mut self.addresses.lock().lost, lost).is_some();
        if !is_lost || was_lost {
            return;
        }

        let remedy = match self.choice {
            Choice::Configured => "give it back, or start the node with another 'bind' or 'advertise'",
            _ => "the node continues as soon as the machine has a usable one",
        };
        let (node, ip) = (&self.node, self.ip);
        log::error!(target: "serf", "this machine no longer has the node's address; {remedy}: node={node} address={ip}");
    }
}

/// The first address of an interface with the family of `like`. One that expires is the last choice.
fn lasting_on<'a>(all: &'a [HostAddress], interface: &str, like: IpAddr) -> Option<&'a HostAddress> {
    let fits = |it: &&HostAddress| {
        it.interface == interface && it.ip.is_ipv4() == like.is_ipv4() && it.is_routable()
    };
    all.iter().filter(fits).min_by_key(|it| it.expires)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The next address of a node at 10.0.0.3 on eth0. `source` leads to its peers.
    fn next(choice: Choice, host: &[&str], source: Option<&str>, is_unreached: bool) -> Option<String> {
        let ip: IpAddr = "10.0.0.3".parse().unwrap();
        let bound = SocketAddr::new(ip, 7946);
        let watch = AddressWatch {
            node: "n".into(),
            choice,
            addresses: Arc::new(Mutex::new(Addresses { bound, advertised: bound.into(), lost: None })),
            ip,
            home: "eth0".into(),
            is_away: false,
            checked_at: Instant::ZERO,
            idle_interval: IDLE_INTERVAL,
        };

        let all: Vec<_> = host.iter().map(|text| HostAddress::parse(text)).collect();
        let peers = Reachability { contact: "10.9.9.9".parse().ok(), is_unreached };
        let is_there = all.iter().any(|it| it.ip == ip);
        let source = source.map(|text| text.parse().unwrap());
        watch.next_address(&all, is_there, &peers, source).map(|it| it.ip.to_string())
    }

    #[test]
    fn lost_address_is_replaced_on_its_interface_or_else_towards_the_peers() {
        for (host, source, expected) in [
            (&["eth1 10.1.0.3", "eth0 10.0.0.33"][..], Some("10.1.0.3"), Some("10.0.0.33")),
            (&["eth1 10.1.0.3", "eth0 fd00::3"], Some("10.1.0.3"), Some("10.1.0.3")),
            (&["docker0 172.17.0.1", "wg0 10.8.0.3", "eth0 169.254.0.3"], None, None),
            (&["eth0 198.51.100.3"], None, None),
            (&["eth0 198.51.100.3"], Some("198.51.100.3"), Some("198.51.100.3")),
        ] {
            assert_eq!(next(Choice::Wildcard, host, source, false).as_deref(), expected, "{host:?}");
        }
    }

    #[test]
    fn address_that_exists_is_only_given_up_if_no_member_has_reached_it() {
        let host = ["eth0 10.0.0.3 default", "eth1 fd00::aa temporary", "eth1 fd00::3"];
        assert_eq!(next(Choice::Wildcard, &host, Some("fd00::aa"), false), None);
        assert_eq!(next(Choice::Wildcard, &host, Some("fd00::aa"), true).as_deref(), Some("fd00::3"));
    }

    #[test]
    fn configured_address_is_never_replaced() {
        assert_eq!(next(Choice::Configured, &["eth0 10.0.0.33"], Some("10.0.0.33"), true), None);
    }
}
