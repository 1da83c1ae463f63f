//! The gossip sockets, bound before their node starts. The kernel queues what peers send until then.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};

use serfdom::StartError;
use serfdom::runtime::Runtime;
use serfdom::transport::{BindError, Sockets, Transport};
use serfdom_config::Config;
use serfdom_config::followed::Following;

use super::movable_sockets::MovableSockets;

#[derive(derive_more::Debug)]
pub(super) struct BoundTransport {
    address: SocketAddr,
    transport: Arc<dyn Transport>,
    sockets: Mutex<Option<Sockets>>,
    /// Present if the agent has taken the address from `interface`.
    movable: Option<MovableSockets>,
    following: Following,
    #[debug(skip)]
    runtime: Arc<dyn Runtime>,
}

impl BoundTransport {
    pub(super) fn of(config: &Config) -> Result<Self, StartError> {
        let node = &config.node;
        let runtime = serfdom::runtime::current()?;
        let mut sockets = node.transport.bind(node.bind, &runtime)?;

        // A transport with a handshake keeps connections, which cannot move.
        let mut movable = None;
        if config.follows_interface() && !node.transport.has_handshake() {
            let (handle, shared) = MovableSockets::new(sockets);
            (movable, sockets) = (Some(handle), shared);
        }
        Ok(Self {
            address: sockets.local,
            transport: node.transport.clone(),
            sockets: Mutex::new(Some(sockets)),
            movable,
            following: config.following.clone(),
            runtime,
        })
    }

    /// The bound address, with the actual port.
    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Transport for BoundTransport {
    fn bind(&self, addr: SocketAddr, runtime: &Arc<dyn Runtime>) -> Result<Sockets, BindError> {
        let bound = self.sockets.lock().unwrap_or_else(PoisonError::into_inner).take();
        match bound {
            Some(sockets) => Ok(sockets),
            None => self.transport.bind(addr, runtime),
        }
    }

    fn follows_interface(&self) -> bool {
        self.movable.is_some()
    }

    fn may_move_to(&self, ip: IpAddr) -> bool {
        match &self.following {
            Following::At(first) => first.may_move_to(ip),
            _ => true,
        }
    }

    fn rebind(&self, addr: SocketAddr) -> Result<(), BindError> {
        if let Some(movable) = &self.movable {
            movable.replace(self.transport.bind(addr, &self.runtime)?);
        }
        if let Following::At(followed) = &self.following {
            followed.store(addr.ip());
        }
        Ok(())
    }

    fn verifies_names(&self) -> bool {
        self.transport.verifies_names()
    }

    fn has_handshake(&self) -> bool {
        self.transport.has_handshake()
    }
}
