//! The listening sockets that outlive a restart. The kernel queues their clients while no process reads them.

use std::collections::BTreeMap;
use std::io;

use socket2::Socket;

/// Sockets by name. A name has the server and its configured address, so a changed address gets a new socket.
#[derive(Debug, Default)]
pub struct KeptSockets {
    sockets: BTreeMap<String, Socket>,
    /// False in an agent that never restarts. Its ports close with its servers.
    is_keeping: bool,
}

impl KeptSockets {
    /// Begins with the sockets of the previous process.
    pub fn keeping(inherited: impl IntoIterator<Item = (String, Socket)>) -> Self {
        Self { sockets: inherited.into_iter().collect(), is_keeping: true }
    }

    pub fn is_keeping(&self) -> bool {
        self.is_keeping
    }

    /// Closes the other sockets. One of them may have the port of a new address.
    pub fn retain(&mut self, names: &[String]) {
        self.sockets.retain(|name, _| names.contains(name));
    }

    pub fn take(&mut self, name: &str) -> Option<Socket> {
        self.sockets.remove(name)
    }

    pub fn keep(&mut self, name: String, copy: impl FnOnce() -> io::Result<Socket>) -> io::Result<()> {
        if self.is_keeping {
            self.sockets.insert(name, copy()?);
        }
        Ok(())
    }

    pub fn into_sockets(self) -> BTreeMap<String, Socket> {
        self.sockets
    }
}

/// The name of the socket of a server, such as `DNS udp`, at its configured address.
pub fn name(server: &str, address: impl std::fmt::Display) -> String {
    format!("{server} {address}")
}
