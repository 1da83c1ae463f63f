//! Follows the address of the host, for a node that has chosen its address itself.
//!
//! The right address is one at which members have reached the node. It keeps such an address, and returns to it after a
//! gap. While it has none, it tries the one from which its host would send to the cluster, until a member gets through.
//! The check runs when the driver is awake anyway, so it costs a cluster at rest no wake-up.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use serfdom_proto::swim::{Address, Gossip, Instant, Name};

use crate::mutex::Mutex;
use crate::transport::host_addresses::{self, HostAddress, can_bind, is_own_address, source_for};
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
    is_reached: bool,
    /// Whether members have had the time to reach the address, and haven't.
    is_unreached: bool,
}

impl Reachability {
    pub(super) fn of(gossip: &Gossip) -> Self {
        let contact = gossip.last_contact().and_then(|peer| peer.host.ip()).filter(|ip| !ip.is_loopback());
        Self { contact, is_reached: gossip.is_reached(), is_unreached: gossip.is_unreached() }
    }
}

pub(crate) struct AddressWatch {
    node: Name,
    choice: Choice,
    addresses: Arc<Mutex<Addresses>>,
    ip: IpAddr,
    /// The interface of the node's address.
    interface: String,
    /// The address that worked until the host lost it.
    former: Option<IpAddr>,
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
        let bound = addresses.lock().bound;
        let ip = if bound.ip().is_unspecified() { gossip.advertise.host.ip()? } else { bound.ip() };
        if ip.is_loopback() {
            return None;
        }

        let interface = match host_addresses::list().ok()?.into_iter().find(|it| it.ip == ip) {
            Some(found) => found.interface,
            // The host lets the node bind an address that it lacks, which the first check reports.
            None if bound.ip() == ip && can_bind(bound) => String::new(),
            None => return None,
        };
        let idle_interval = IDLE_INTERVAL.max(gossip.probe_interval.saturating_mul(2));
        let node = gossip.name.clone();
        Some(Self { node, choice, addresses, ip, interface, former: None, checked_at: now, idle_interval })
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
        let is_on_host = |ip: IpAddr| is_own_address((ip, 0).into());
        let may_move = !matches!(self.choice, Choice::Configured)
            && (peers.is_unreached || self.former.is_some_and(is_on_host));
        if is_plainly_there && !may_move {
            return self.set_lost(false);
        }

        let Ok(all) = host_addresses::list() else { return };
        let is_there = is_plainly_there || all.iter().any(|it| it.ip == self.ip);
        let source = peers.contact.and_then(source_for);
        let next = self.next_address(&all, is_there, peers, source).filter(|next| next.ip != self.ip);

        let has_moved = next.is_some_and(|next| self.move_to(next, is_there, peers, announce));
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
        // A default route also leads to private networks that it can't reach, so it is no reason to go public.
        let is_allowed = |it: &&HostAddress| {
            let fits_choice = match &self.choice {
                Choice::Configured => false,
                Choice::Wildcard => true,
                Choice::Interface { transport, .. } => {
                    it.interface == self.interface && transport.may_move_to(it.ip)
                }
            };
            fits_choice
                && it.is_routable()
                && (advertise::is_private(it.ip) || !advertise::is_private(self.ip))
        };
        let allowed: Vec<_> = all.iter().filter(is_allowed).collect();
        let find = |ip: Option<IpAddr>| allowed.iter().copied().find(|it| Some(it.ip) == ip);

        // A member on this host reaches any of its addresses, and shows no way to the others.
        let has_remote_peer = source != peers.contact;
        let towards_peers = || {
            let source = find(source).filter(|_| has_remote_peer && (!is_there || peers.is_unreached))?;
            if source.expires { lasting_on(&allowed, &source.interface, source.ip) } else { Some(source) }
        };
        // Without a peer to follow, or with a fixed interface, the node chooses much as it did at its start.
        let as_at_start = || {
            if is_there || (has_remote_peer && matches!(self.choice, Choice::Wildcard)) {
                return None;
            }
            let best = || {
                find(advertise::best_private_ip(all))
                    .filter(|it| peers.contact.is_none() && !it.is_on_container_bridge())
            };
            lasting_on(&allowed, &self.interface, self.ip).or_else(best)
        };
        find(self.former).or_else(towards_peers).or_else(as_at_start)
    }

    fn move_to(
        &mut self,
        next: &HostAddress,
        is_there: bool,
        peers: &Reachability,
        announce: &mut dyn FnMut(Address) -> bool,
    ) -> bool {
        let port = self.addresses.lock().advertised.port;
        let address = match &self.choice {
            Choice::Interface { transport, is_advertised } => {
                // A new IPv6 address cannot be bound for about a second, so the next check tries again.
                let bound = SocketAddr::new(next.ip, self.addresses.lock().bound.port());
                if let Err(error) = transport.rebind(bound) {
                    log::debug!(target: "serf", "{}", crate::error_text::with_causes(&error));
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

        let reason = if self.former.take_if(|former| *former == next.ip).is_some() {
            "this machine has its earlier one again"
        } else if is_there {
            "no member could reach the old one"
        } else {
            if peers.is_reached || self.former.is_none() {
                self.former = Some(self.ip);
            }
            "this machine no longer has the old one"
        };
        let (node, old, new) = (&self.node, self.ip, next.ip);
        log::warn!(target: "serf", "this node has a new address, because {reason}: node={node} old={old} new={new}");

        self.interface.clone_from(&next.interface);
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
fn lasting_on<'a>(all: &[&'a HostAddress], interface: &str, like: IpAddr) -> Option<&'a HostAddress> {
    let fits = |it: &&HostAddress| it.interface == interface && it.ip.is_ipv4() == like.is_ipv4();
    all.iter().copied().filter(fits).min_by_key(|it| it.expires)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node at 10.0.0.3 on eth0.
    fn watch(choice: Choice) -> AddressWatch {
        let bound = SocketAddr::from(([10, 0, 0, 3], 7946));
        AddressWatch {
            node: "n".into(),
            choice,
            addresses: Arc::new(Mutex::new(Addresses { bound, advertised: bound.into(), lost: None })),
            ip: bound.ip(),
            interface: "eth0".into(),
            former: None,
            checked_at: Instant::ZERO,
            idle_interval: IDLE_INTERVAL,
        }
    }

    /// Checks a host with these addresses, of which `source` leads to the peers. Returns the node's address afterwards.
    fn check(watch: &mut AddressWatch, host: &[&str], source: Option<&str>, is_reached: bool) -> String {
        let all: Vec<_> = host.iter().map(|text| HostAddress::parse(text)).collect();
        let peers = Reachability { contact: "10.9.9.9".parse().ok(), is_reached, is_unreached: !is_reached };
        let is_there = all.iter().any(|it| it.ip == watch.ip);

        let next = watch.next_address(&all, is_there, &peers, source.map(|text| text.parse().unwrap()));
        if let Some(next) = next.filter(|next| next.ip != watch.ip) {
            assert!(watch.move_to(next, is_there, &peers, &mut |_| true));
        }
        watch.ip.to_string()
    }

    #[test]
    fn lost_address_is_replaced_only_by_a_private_one_that_leads_to_the_peers() {
        for (host, source, expected) in [
            (&["eth1 10.1.0.3", "eth0 10.0.0.33"][..], Some("10.0.0.33"), "10.0.0.33"),
            (&["eth1 10.1.0.3", "eth0 192.168.0.3"], Some("10.1.0.3"), "10.1.0.3"),
            (&["eth0 192.168.0.3"], None, "10.0.0.3"),
            (&["docker0 172.17.0.1", "wg0 10.8.0.3", "eth0 169.254.0.3"], None, "10.0.0.3"),
            (&["eth0 198.51.100.3"], Some("198.51.100.3"), "10.0.0.3"),
        ] {
            assert_eq!(check(&mut watch(Choice::Wildcard), host, source, true), expected, "{host:?}");
        }
    }

    #[test]
    fn address_that_exists_is_only_given_up_if_no_member_has_reached_it() {
        let (watch, host) = (
            &mut watch(Choice::Wildcard),
            ["eth0 10.0.0.3 default", "eth1 fd00::aa temporary", "eth1 fd00::3"],
        );
        assert_eq!(check(watch, &host, Some("fd00::aa"), true), "10.0.0.3");
        assert_eq!(check(watch, &host, Some("fd00::aa"), false), "fd00::3");
    }

    #[test]
    fn node_returns_from_a_failover_address_even_if_that_works() {
        let watch = &mut watch(Choice::Wildcard);
        assert_eq!(check(watch, &["eth0 10.0.0.100"], Some("10.0.0.100"), true), "10.0.0.100");
        assert_eq!(check(watch, &["eth0 10.0.0.100", "eth0 10.0.0.3"], Some("10.0.0.100"), true), "10.0.0.3");
        assert_eq!(watch.former, None);
    }

    #[test]
    fn address_that_never_worked_is_not_returned_to() {
        let watch = &mut watch(Choice::Wildcard);
        assert_eq!(check(watch, &["eth0 192.168.1.5"], Some("192.168.1.5"), true), "192.168.1.5");
        assert_eq!(check(watch, &["wg0 10.8.0.3"], Some("10.8.0.3"), false), "10.8.0.3");
        assert_eq!(check(watch, &["eth0 192.168.1.5", "wg0 10.8.0.3"], Some("10.8.0.3"), true), "10.8.0.3");
    }

    #[test]
    fn configured_address_is_never_replaced() {
        assert_eq!(
            check(&mut watch(Choice::Configured), &["eth0 10.0.0.33"], Some("10.0.0.33"), false),
            "10.0.0.3"
        );
    }
}
