//! The RPC server. The `serfdom-client` crate implements the protocol.

mod calls;
mod client;
mod commands;
mod encoded_members;
pub(crate) mod listener;
mod members_request;
pub(crate) mod queries;
mod reader;
mod records;
mod session;
mod streams;

use std::mem::ManuallyDrop;
use std::sync::Arc;

use log::Level;
use serfdom_agent_core::core::Core;
use serfdom_support::connection_limit::{ConnectionLimit, Limits, Slot};
use serfdom_support::listen_error::ListenError;
use serfdom_support::logging::log_limiter::LogLimiter;
use serfdom_support::platform::socket::SocketFile;
use serfdom_support::server::{Accepted, ClientErrorLogs, Protocol, Server};

use self::client::Shared;
pub use self::commands::WARNINGS_SECTION;
use self::encoded_members::MemberListCache;
use self::listener::{BoundListener, RpcListener};

/// Maximum number of connections. It is far above what tools need, and well below the usual limit of open files.
pub(crate) const CONNECTIONS_MAX: usize = 512;

/// The running server. Dropping it closes all connections, and removes the file of a Unix socket.
pub(crate) struct RpcServer {
    server: Server,
    socket_file: Option<SocketFile>,
}

impl RpcServer {
    /// Starts to accept clients. They must send `token`, unless it is empty.
    pub(crate) fn start(core: Arc<Core>, bound: BoundListener, token: &str) -> Result<Self, ListenError> {
        let (listener, socket_file) = bound.open()?;
        let errors = ClientErrorLogs {
            auth: LogLimiter::new(Shared::LOG_TARGET, Level::Warn),
            protocol: LogLimiter::new(Shared::LOG_TARGET, Level::Error),
            slow: LogLimiter::new(Shared::LOG_TARGET, Level::Warn),
        };
        let shared = Shared { core, token: token.into(), member_list: MemberListCache::default(), errors };

        Ok(Self { server: Server::start(Arc::new(shared), listener), socket_file })
    }

    /// Leaves new clients, and the file of a Unix socket, to the next process.
    pub(crate) fn stop_accepting(&mut self) {
        self.server.stop_accepting();
        let _ = self.socket_file.take().map(ManuallyDrop::new);
    }

    pub(crate) async fn close(self) {
        self.server.close().await;
    }
}

impl Protocol for Shared {
    type Listener = RpcListener;
    /// An event stream may buffer about 200 KiB for its client.
    const LIMITS: Limits = Limits { connections: CONNECTIONS_MAX, streams: 1024, queries: 4096 };
    const LOG_TARGET: &'static str = "agent.ipc";
    const ACCEPT_ERROR_LEVEL: Level = Level::Error;

    fn connection_limit(&self) -> ConnectionLimit {
        ConnectionLimit::new(Self::LIMITS).reporting(self.core.reports().of_full("RPC listener"))
    }

    fn requires_token(&self) -> bool {
        !self.token.is_empty()
    }

    fn serve(
        self: Arc<Self>,
        client: Accepted<RpcListener>,
        slot: Arc<Slot>,
    ) -> impl Future<Output = ()> + Send + 'static {
        self.core.telemetry().count(|agent| agent.rpc_connections += 1);
        log::info!(target: "agent.ipc", "Accepted client: {}", client.from);
        session::run(self, client, slot)
    }

    fn count_dropped(&self) {
        self.core.telemetry().count(|agent| agent.dropped_rpc_connections += 1);
    }
}
