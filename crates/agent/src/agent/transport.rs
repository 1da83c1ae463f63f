//! The gossip sockets, bound before their node starts. The kernel queues what peers send until then.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use serfdom::StartError;
use serfdom::runtime::Runtime;
use serfdom::transport::{BindError, Sockets, Transport};

#[derive(Debug)]
pub(super) struct BoundTransport {
    address: SocketAddr,
    transport: Arc<dyn Transport>,
    sockets: Mutex<Option<Sockets>>,
}

impl BoundTransport {
    pub(super) fn of(node: &serfdom::Config) -> Result<Self, StartError> {
        let runtime = serfdom::runtime::current()?;
        let sockets = node.transport.bind(node.bind, &runtime)?;
        Ok(Self {
            address: sockets.local,
            transport: node.transport.clone(),
            sockets: Mutex::new(Some(sockets)),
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

    fn verifies_names(&self) -> bool {
        self.transport.verifies_names()
    }

    fn has_handshake(&self) -> bool {
        self.transport.has_handshake()
    }
}
