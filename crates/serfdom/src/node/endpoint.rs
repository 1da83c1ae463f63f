//! The place of a node in the network, and the step of its start that binds the sockets.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use serfdom_proto::swim::{self, Address, Name};

use crate::clock::Clock;
use crate::config::MembershipConfig;
use crate::driver::address_watch::{AddressWatch, Addresses, Choice};
use crate::mutex::Mutex;
use crate::node::error::StartError;
use crate::node::join::JoinTargets;
use crate::resolve::{Lookups, Resolver};
use crate::runtime::sealed::Sealed;
use crate::runtime::{self, Runtime};
use crate::transport::{Sockets, advertise};

/// A member may pause for this long without becoming unreachable, also if its transport has a handshake.
const PAUSE_TOLERANCE: Duration = Duration::from_secs(2);

/// The name and the addresses of a bound node, with its runtime and its resolver. A clone does not keep the
/// node running.
#[derive(Clone)]
pub(super) struct Endpoint {
    name: Name,
    addresses: Arc<Mutex<Addresses>>,
    runtime: Arc<dyn Runtime>,
    resolver: Arc<dyn Resolver>,
}

/// The result of [`bind`]: all that a state machine and its driver need.
pub(super) struct Binding {
    pub(super) endpoint: Endpoint,
    pub(super) sockets: Sockets,
    pub(super) address_watch: Option<AddressWatch>,
    /// The configured settings, with the values that depend on the sockets.
    pub(super) gossip: swim::Config,
    /// For the random numbers of the machine.
    pub(super) seed: [u8; 32],
}

/// Binds the sockets of a node, and chooses the address that it advertises. `former` is its first choice.
pub(super) fn bind(config: MembershipConfig, former: Option<IpAddr>) -> Result<Binding, StartError> {
    // In a browser, the first look at the clock would panic.
    if cfg!(target_os = "unknown") {
        return Err(runtime::NoRuntime.into());
    }

    let runtime = match config.runtime {
        // A resolver can get hold of the runtime of a seeded node. Another node must not use its seed.
        Some(runtime) => runtime.process(Sealed).map(|process| process.host.clone()).unwrap_or(runtime),
        None => runtime::current()?,
    };
    let sockets = config.transport.bind(config.bind, &runtime)?;
    let local_addr = sockets.local;
    let runtime = config.transport.runtime_at(local_addr, runtime, Sealed);

    let choice = if config.transport.follows_interface() {
        Choice::Interface { transport: config.transport.clone(), is_advertised: config.advertise.is_none() }
    } else if config.advertise.is_none() && local_addr.ip().is_unspecified() {
        Choice::Wildcard
    } else {
        Choice::Configured
    };
    // The host still has the address of a link that is down, but no peer can reach it.
    let is_up = |ip: &IpAddr| advertise::interfaces().is_ok_and(|all| all.iter().any(|it| it.ip == *ip));
    let advertise = match former.filter(|ip| matches!(choice, Choice::Wildcard) && is_up(ip)) {
        Some(ip) => advertise::found_address(ip, config.advertise_port.unwrap_or_else(|| local_addr.port())),
        None => advertise::choose(
            config.advertise,
            config.advertise_port,
            local_addr,
            advertise::preferred_interfaces,
        )?,
    };

    let mut gossip = config.gossip;
    gossip.advertise = advertise.clone();
    gossip.bind_port = local_addr.port();
    gossip.verify_names = config.transport.verifies_names();
    if config.transport.has_handshake() {
        gossip.pause_tolerance = gossip.pause_tolerance.max(PAUSE_TOLERANCE);
    }

    let mut seed = [0; 32];
    runtime::random(&*runtime, &mut seed).map_err(StartError::Randomness)?;

    let addresses = Arc::new(Mutex::new(Addresses { bound: local_addr, advertised: advertise, lost: None }));
    let endpoint = Endpoint {
        name: gossip.name.clone(),
        addresses: addresses.clone(),
        runtime,
        resolver: config.resolver,
    };
    let address_watch = AddressWatch::new(&gossip, choice, addresses, endpoint.clock().now());
    Ok(Binding { endpoint, sockets, address_watch, gossip, seed })
}

impl Endpoint {
    pub(super) fn name(&self) -> &Name {
        &self.name
    }

    pub(super) fn local_addr(&self) -> SocketAddr {
        self.addresses.lock().bound
    }

    pub(super) fn advertise_addr(&self) -> Address {
        self.addresses.lock().advertised.clone()
    }

    pub(super) fn lost_address(&self) -> Option<IpAddr> {
        self.addresses.lock().lost
    }

    pub(super) fn runtime(&self) -> &Arc<dyn Runtime> {
        &self.runtime
    }

    /// A number that differs between nodes and between their runs.
    pub(super) fn random(&self) -> u64 {
        let mut bytes = self.clock().now().as_nanos().to_le_bytes();
        // The start has already failed on a system without random numbers.
        let _ = runtime::random(&*self.runtime, &mut bytes);
        u64::from_le_bytes(bytes)
    }

    pub(super) fn clock(&self) -> Clock {
        Clock::new(&self.runtime)
    }

    /// Resolves the addresses of a join. The default port is that of this node.
    pub(super) async fn resolve(&self, addresses: impl IntoIterator<Item: AsRef<str>>) -> JoinTargets {
        let texts = addresses.into_iter().map(|address| address.as_ref().to_owned()).collect();
        JoinTargets::new(self.look_up(texts).into_results().await)
    }

    pub(super) fn look_up(&self, texts: Vec<String>) -> Lookups {
        Lookups::start(texts, self.local_addr().port(), &self.resolver, &self.runtime)
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at {}", self.name, self.local_addr())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::{BindError, Memory, Transport};

    #[derive(Debug)]
    struct WithHandshake(Memory);

    impl Transport for WithHandshake {
        fn bind(&self, addr: SocketAddr, runtime: &Arc<dyn Runtime>) -> Result<Sockets, BindError> {
            self.0.bind(addr, runtime)
        }

        fn has_handshake(&self) -> bool {
            true
        }
    }

    #[tokio::test]
    async fn only_a_transport_with_a_handshake_gets_a_pause_tolerance() {
        let tolerance = |transport: Arc<dyn Transport>| {
            let config = MembershipConfig {
                bind: "10.0.0.1:0".parse().unwrap(),
                transport,
                ..MembershipConfig::lan("a")
            };
            bind(config, None).unwrap().gossip.pause_tolerance
        };

        assert_eq!(tolerance(Arc::new(Memory::new())), Duration::ZERO);
        assert_eq!(tolerance(Arc::new(WithHandshake(Memory::new()))), PAUSE_TOLERANCE);
    }

    #[tokio::test]
    async fn gossip_settings_get_the_bound_port_and_the_advertised_address() {
        let config = MembershipConfig {
            bind: "10.0.0.1:0".parse().unwrap(),
            advertise: Some("10.0.0.9".parse().unwrap()),
            transport: Arc::new(Memory::new()),
            ..MembershipConfig::lan("a")
        };

        let Binding { endpoint, gossip, .. } = bind(config, None).unwrap();

        let port = endpoint.local_addr().port();
        assert_ne!(port, 0);
        assert_eq!(gossip.bind_port, port);
        assert_eq!(gossip.advertise, Address::new(&[10, 0, 0, 9], port));
        assert_eq!(endpoint.advertise_addr(), gossip.advertise);
    }
}
