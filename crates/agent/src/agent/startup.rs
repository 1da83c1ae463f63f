//! The steps between the configuration and a running node: the gossip ports, the banner, and the first results of
//! the checks.
//!
//! After a restart, peers still have the tags of the last run. A node that announced its checks as failing would take
//! a healthy service out of service discovery, so it waits for their results. Its gossip ports are bound meanwhile:
//! peers declare a member with closed ports failed at once, and a silent one only after a suspicion.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use log::Level::Info;
use serfdom::proto::swim::{self, suspicion};
use serfdom::runtime::Runtime;
use serfdom::transport::{BindError, Sockets, Transport};
use tokio::time::timeout;

use crate::agent::hints::start_error;
use crate::api::rpc::listener::BoundListener;
use crate::config::Config;
use crate::support::logging::{console, stdout};
use crate::support::platform::{Signal, SignalKind};
use crate::tasks::checks::Checks;

/// Longest wait for the first results of the checks. RPC clients wait 10 s for the agent, and systemd 90 s.
const CHECKS_WAIT_MAX: Duration = Duration::from_secs(8);

/// The gossip sockets, bound before their node starts. The kernel queues what peers send until then.
#[derive(Debug)]
pub(super) struct BoundTransport {
    pub(super) address: SocketAddr,
    transport: Arc<dyn Transport>,
    sockets: Mutex<Option<Sockets>>,
}

impl BoundTransport {
    /// Binds the address of a node. The error is the text for the operator.
    pub(super) fn of(node: &serfdom::Config) -> Result<Self, String> {
        let runtime = serfdom::runtime::current().map_err(start_error)?;
        let sockets = node.transport.bind(node.bind, &runtime).map_err(start_error)?;
        Ok(Self { address: sockets.local, transport: node.transport.clone(), sockets: Some(sockets).into() })
    }
}

impl Transport for BoundTransport {
    fn bind(&self, addr: SocketAddr, runtime: &Arc<dyn Runtime>) -> Result<Sockets, BindError> {
        let bound = self.sockets.lock().unwrap_or_else(PoisonError::into_inner).take();
        bound.map_or_else(|| self.transport.bind(addr, runtime), Ok)
    }

    fn verifies_names(&self) -> bool {
        self.transport.verifies_names()
    }
}

/// Opens the RPC port and prints the banner, with nothing in between. Scripts wait for one, and then rely on the other.
///
/// It blocks the thread until the banner is written, so that no task responds to a client before.
pub(super) fn print_banner(config: &Config, gossip: SocketAddr, rpc: &BoundListener) -> Result<(), String> {
    console::print(Info, "Starting Serf agent RPC...");
    stdout::write_after(rpc.listen_later(), &console::banner(config, gossip, rpc.port()));
    stdout::flush();
    // The port also opens if the output is blocked.
    rpc.listen()
}

/// Waits for the first results of the checks, but not until peers would declare the node failed. A signal that ends
/// the agent ends the wait. Signals stay in `signals` for the running agent.
pub(super) async fn wait_for_checks(checks: &Checks, gossip: &swim::Config, signals: &mut Signal) {
    // A suspicion begins at least one probe interval after the last ack. That leaves the node time to refute it.
    let limit = suspicion::shortest(gossip.suspicion_mult, 1, gossip.probe_interval).min(CHECKS_WAIT_MAX);
    let mut results = pin!(timeout(limit, checks.first_results()));

    let mut caught = None;
    while matches!(caught, None | Some(SignalKind::Hangup)) {
        tokio::select! {
            result = &mut results => {
                if result.is_err() {
                    let names = checks.pending().join(",");
                    log::warn!(target: "agent", "no result after {limit:?}, starting as failing: checks={names}");
                }
                break;
            }
            Some(signal) = signals.recv() => caught = Some(signal),
        }
    }
    if let Some(signal) = caught {
        signals.put_back(signal);
    }
}
