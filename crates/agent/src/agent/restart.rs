//! The end of an agent that another process replaces, and what it passes on.
//!
//! ```text
//!   announce the pause ─► stop accepting ─► answer the last requests ─► stop the node ─► handover
//!                         └─ new clients and queries wait in the kept sockets ──────────────────► next agent
//! ```

use std::collections::BTreeMap;
use std::mem;
use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::{OptionFuture, join_all};
use serde::{Deserialize, Serialize};
use serfdom::Key;
use serfdom::transport::KeptUdpTcp;
use serfdom_agent_core::core::restart::Phase;
use serfdom_agent_core::history;
use serfdom_config::Config;
use serfdom_dns::DnsServer;
use serfdom_http::HttpServer;
use serfdom_support::kept_sockets::{KeptSockets, name};
use serfdom_templates::failures::ExpectedRenderer;
use socket2::Socket;
use tokio::time::{sleep, timeout};
use zeroize::Zeroizing;

use super::{Agent, Servers, Tasks};
use crate::rpc::listener::socket_name;
use crate::tasks::event_handlers::HandledValues;

/// How long peers keep this node in service. A restart usually takes less than a second.
const PAUSE: Duration = Duration::from_secs(15);
/// In this time gossip spreads the pause, and clients that have just connected send their requests.
const DRAIN_TIME: Duration = Duration::from_millis(200);
/// How long HTTP responses in progress may take after that. Streams never end by themselves.
const RESPONSE_TIME: Duration = Duration::from_millis(100);
/// How long the writes of values that are left then may wait for another disk.
const WRITES_WAIT: Duration = Duration::from_secs(5);
/// How long the agent waits after the announcement for the handlers of the last events.
const LAST_WAIT: Duration = Duration::from_secs(4);
/// How long the agent waits for its handlers before it announces the pause. It serves all clients meanwhile.
const HANDLERS_WAIT: Duration = Duration::from_secs(20);

/// The state of an agent for the next one, which may be another release. A release only adds fields, with defaults.
#[derive(Deserialize, Serialize)]
pub(crate) struct Handover {
    name: Vec<u8>,
    /// The advertised address, which may differ from the one that a new agent would choose.
    #[serde(default)]
    pub(super) address: Option<IpAddr>,
    pub(super) local: serfdom_discovery::local::handover::HandedLocal,
    pub(super) history: history::HandedHistory,
    pub(super) handled_values: HandledValues,
    #[serde(default)]
    pub(super) renderers: Vec<ExpectedRenderer>,
    /// The keys of the configuration, and those that the node had in the end.
    configured_keys: Vec<Vec<u8>>,
    keys: Vec<Vec<u8>>,
    /// It may be large, so it travels beside the JSON.
    #[serde(skip)]
    pub(crate) resumption: Zeroizing<Vec<u8>>,
}

impl Handover {
    /// A service manager may start the next agent with other flags.
    pub(crate) fn is_for(&self, config: &Config) -> bool {
        self.name == config.node.serf.gossip.name.as_bytes()
    }

    /// The keys that `serf keys` has left, unless the configuration now has others.
    pub(super) fn keys(&self, config: &Config) -> Option<Vec<Key>> {
        let is_unchanged = bytes_of(&config.node.serf.gossip.keys) == self.configured_keys;
        if !is_unchanged || !config.settings.keyring_file.is_empty() {
            return None;
        }
        self.keys.iter().map(|key| Key::new(key).ok()).collect()
    }
}

fn bytes_of(keys: &[Key]) -> Vec<Vec<u8>> {
    keys.iter().map(|key| key.as_bytes().to_vec()).collect()
}

/// What remains of an agent that has stopped for a restart.
pub(crate) struct Suspension {
    pub(crate) handover: Handover,
    pub(crate) sockets: BTreeMap<String, Socket>,
    pub(crate) has_confirmed_values: bool,
}

/// What an agent starts with, besides its configuration.
#[derive(Default)]
pub(crate) struct Inheritance {
    pub(crate) sockets: KeptSockets,
    pub(crate) handover: Option<Handover>,
    /// Why the new program did not start, if this is the old one again.
    pub(crate) failure: Option<String>,
}

/// The copies of all listening sockets.
#[derive(Default)]
pub(super) struct Copies {
    pub(super) servers: KeptSockets,
    gossip: KeptUdpTcp,
}

impl Copies {
    /// Keeps the inherited sockets that this configuration has a use for.
    pub(super) fn of(mut servers: KeptSockets, config: &Config) -> Self {
        servers.retain(&socket_names(config));

        let gossip = KeptUdpTcp::default();
        let [tcp, udp] = gossip_names(config).map(|name| servers.take(&name));
        if let Some((tcp, udp)) = tcp.zip(udp) {
            gossip.inherit(tcp.into(), udp.into());
        }
        Self { servers, gossip }
    }

    /// The transport for the node, if the agent keeps its sockets.
    pub(super) fn transport(&self) -> Option<KeptUdpTcp> {
        self.servers.is_keeping().then(|| self.gossip.clone())
    }

    fn take(&mut self, config: &Config) -> BTreeMap<String, Socket> {
        let mut sockets = mem::take(&mut self.servers).into_sockets();
        if let Some((tcp, udp)) = self.gossip.take() {
            sockets.extend(gossip_names(config).into_iter().zip([tcp.into(), udp.into()]));
        }
        sockets
    }
}

impl Drop for Copies {
    fn drop(&mut self) {
        self.gossip.take();
    }
}

fn gossip_names(config: &Config) -> [String; 2] {
    ["gossip", "gossip udp"].map(|server| name(server, config.node.bind))
}

fn socket_names(config: &Config) -> Vec<String> {
    let servers = [
        ("HTTP", config.http_addr),
        ("Consul", config.consul_addr),
        ("DNS", config.dns_addr),
        ("DNS udp", config.dns_addr),
    ];
    let servers = servers.into_iter().filter_map(|(server, address)| Some(name(server, address?)));
    servers.chain(gossip_names(config)).chain([socket_name(&config.rpc_addr)]).collect()
}

impl Agent {
    /// Completes when no event handler runs, or after 20 s.
    pub(crate) fn handlers_idle(&self) -> impl Future<Output = ()> + use<> {
        self.tasks.handlers.idle(HANDLERS_WAIT)
    }

    /// Stops the agent without a leave. A peer has `values_wait` to confirm the shared values.
    pub(crate) async fn suspend(mut self, values_wait: Duration) -> Suspension {
        self.tasks.templates.stop();
        self.tasks.templates.finish().await;
        self.drain().await;
        let renderers = self.core.template_failures().expected();

        let Self { mut config, node, core, servers, tasks, mut copies, .. } = self;
        // The sockets may have followed their interface.
        config.node.bind.set_ip(node.serf.local_addr().ip());
        let Servers { rpc, http, consul, dns } = servers;
        let Tasks { handlers, collectors, discovery, .. } = tasks;
        let local = core.local().handover().await;
        join_all(http.into_iter().chain(consul).map(HttpServer::close)).await;
        rpc.close().await;

        // The next agent has the values. A peer needs them only if that one does not start.
        let has_confirmed_values = matches!(timeout(values_wait, node.serf.hand_over()).await, Ok(Ok(())));
        discovery.close().await;
        OptionFuture::from(dns.map(DnsServer::close)).await;

        let resumption = node.serf.suspend().await.into();
        tokio::join!(handlers.finish(), collectors.finish(), self.history.flush());
        let handover = Handover {
            name: node.serf.name().as_bytes().to_vec(),
            address: node.serf.advertise_addr().host.ip(),
            local,
            history: self.history.handover(),
            handled_values: handlers.handled_values(),
            renderers,
            configured_keys: bytes_of(&config.node.serf.gossip.keys),
            keys: bytes_of(&node.serf.keys().local()),
            resumption,
        };
        Suspension { handover, sockets: copies.take(&config), has_confirmed_values }
    }

    /// Announces the pause, and lets the clients and the handlers end. DNS still answers datagrams.
    async fn drain(&mut self) {
        // A node that has just shut down has nothing to announce.
        let _ = self.node.serf.pause(PAUSE).await;
        self.tasks.retry_join.shutdown().await;
        self.tasks.unreached.shutdown().await;

        let Servers { rpc, http, consul, dns } = &mut self.servers;
        // A handler may need the servers, and no further event reaches one.
        self.tasks.handlers.idle(LAST_WAIT).await;
        rpc.stop_accepting();
        http.iter().chain(&*consul).for_each(HttpServer::stop_accepting);
        dns.iter().for_each(DnsServer::stop_accepting);
        self.core.restarts().set_phase(Phase::Closing);

        sleep(DRAIN_TIME).await;
        let _ = timeout(RESPONSE_TIME, join_all(http.iter().chain(&*consul).map(HttpServer::finish))).await;
        if self.core.values().is_writing() {
            let _ = timeout(WRITES_WAIT, self.core.values().finish_writes()).await;
            sleep(RESPONSE_TIME).await;
        }
    }
}
