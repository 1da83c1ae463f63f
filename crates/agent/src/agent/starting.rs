//! The three steps of a start: bind all addresses, wait for the first results of the checks, and run the node.
//!
//! After a restart, peers still have the tags of the last run. A node that announced its checks as failing would take
//! a healthy service out of service discovery, so it waits for their results. Its gossip ports are bound meanwhile:
//! peers declare a member with closed ports failed at once, and a silent one only after a suspicion.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serfdom::internal::rotation::participant::Participant;
use serfdom::proto::swim::suspicion;
use serfdom::{Key, MetricsObserver, Serf};
use serfdom_agent_core::core::local::clone::watch_for_original;
use serfdom_agent_core::core::local::error::NoRoomForDrain;
use serfdom_agent_core::core::local::task::{RestoredTags, StartingNode};
use serfdom_agent_core::core::{Core, Parts};
use serfdom_agent_core::doctor::original::has_running_original;
use serfdom_agent_core::history::History;
use serfdom_agent_core::telemetry;
use serfdom_agent_core::telemetry::{Collectors, Telemetry};
use serfdom_config::followed::Following;
use serfdom_config::seeds::JoinList;
use serfdom_config::{Config, RpcAddress, keyring};
use serfdom_consul as consul;
use serfdom_dns as dns;
use serfdom_dns::DnsServer;
use serfdom_http as http;
use serfdom_http::HttpServer;
use serfdom_support::logging::Log;
use serfdom_support::text::printable;
use serfdom_templates::failures::ExpectedRenderer;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::error::StartError;
use super::restart::{Copies, Inheritance};
use super::transport::BoundTransport;
use super::{Agent, Servers, ShutdownOnDrop, Tasks, interruption, setup};
use crate::rpc::RpcServer;
use crate::rpc::listener::{BoundListener, set_public};
use crate::tasks::certificate::CertificateWatch;
use crate::tasks::event_handlers::{HandledValues, Handlers};
use crate::tasks::mdns::Discovery;
use crate::tasks::templates::TemplateRunner;
use crate::tasks::{aliases, deploys};

/// Longest wait for the first results of the checks. RPC clients wait 10 s for the agent, and systemd 90 s.
const CHECKS_WAIT_MAX: Duration = Duration::from_secs(8);

/// An agent whose addresses are bound and whose checks run. No member has been contacted yet.
pub(crate) struct Starting {
    bound: Bound,
    gossip: BoundTransport,
    http: Option<http::BoundListener>,
    consul: Option<http::BoundListener>,
    dns: Option<dns::BoundSockets>,
    log: Option<Log>,
    local: StartingNode,
    participant: Participant,
    telemetry: Telemetry,
    collectors: Collectors,
    history: History,
    copies: Copies,
    inherited: Inherited,
}

/// The parts of an [`Inheritance`] that the node and the tasks start with.
#[derive(Default)]
struct Inherited {
    resumption: Option<Arc<[u8]>>,
    keys: Option<Vec<Key>>,
    handled_values: HandledValues,
    renderers: Vec<ExpectedRenderer>,
    failure: Option<String>,
}

/// The configuration and the sockets that the banner reports.
pub(crate) struct Bound {
    /// The configuration, with the actual ports of the servers.
    pub(crate) config: Config,
    pub(crate) gossip: SocketAddr,
    /// The port is not open yet.
    pub(crate) rpc: BoundListener,
}

impl Starting {
    /// Prepares the files, binds all addresses and starts the checks. `log` is the log that clients can watch.
    pub(crate) async fn bind(
        mut config: Config,
        log: Option<Log>,
        inheritance: Inheritance,
    ) -> Result<Self, StartError> {
        let mut inherited = Inherited { failure: inheritance.failure, ..Inherited::default() };
        let (mut local, mut history) = (None, None);
        if let Some(handover) = inheritance.handover {
            inherited.resumption = Some(handover.resumption[..].into());
            config.node.former_address = handover.address;
            inherited.keys = handover.keys(&config);
            inherited.handled_values = handover.handled_values;
            inherited.renderers = handover.renderers;
            (local, history) = (Some(handover.local), Some(handover.history));
        }

        let mut copies = Copies::of(inheritance.sockets, &config);
        if let Some(transport) = copies.transport() {
            config.node.transport = Arc::new(transport);
        }
        let kept = &mut copies.servers;

        config.node.has_running_original =
            inherited.resumption.is_none() && has_running_original(&config).await;
        prepare_files(&config)?;
        let tags = RestoredTags::read(&config)
            .map_err(|NoRoomForDrain { path, source }| StartError::Drain { path, source })?;
        let participant = Participant::restore(&config.node).map_err(|error| StartError::Exclusion {
            is_denied: error.is_denied(),
            path: error.path,
            reason: error.reason.to_string(),
        })?;

        // If several addresses are taken, the error names the gossip port, as in HashiCorp's agent.
        let gossip = BoundTransport::of(&config)?;
        interruption::resume(&config);
        let rpc = BoundListener::bind(&config.rpc_addr, kept)?;
        set_public(&config.rpc_addr, config.rpc_socket_public)?;
        if let Some(address) = rpc.tcp_address() {
            config.rpc_addr = RpcAddress::Tcp(address);
        }
        let tls = config.tls.as_ref().map(|certificate| certificate.server.clone());
        let mut http = None;
        if let Some(address) = &mut config.http_addr {
            let listener = http.insert(http::BoundListener::bind(*address, tls.clone(), kept).await?);
            *address = listener.address();
        }
        let mut consul = None;
        if let Some(address) = &mut config.consul_addr {
            *address = consul.insert(consul::bind(*address, tls.clone(), kept).await?).address();
        }
        let mut dns = None;
        if let Some(address) = &mut config.dns_addr {
            let sockets =
                dns.insert(dns::BoundSockets::bind(*address, &config.settings.dns_domain, kept).await?);
            *address = sockets.address();
        }

        let (telemetry, collectors) =
            telemetry::start(&config.settings.statsd_addr, &config.settings.statsite_addr);
        let history =
            History::open(config.node.serf.gossip.name.clone(), config.node.data_dir.as_deref(), history);
        let local =
            tags.start_checks(&config, local, telemetry.clone(), history.clone()).map_err(|error| {
                StartError::Services {
                    path: error.path().to_owned(),
                    reason: error.to_string(),
                    is_denied: error.is_denied(),
                }
            })?;

        let bound = Bound { config, gossip: gossip.address(), rpc };
        Ok(Self {
            bound,
            gossip,
            http,
            consul,
            dns,
            log,
            local,
            participant,
            telemetry,
            collectors,
            history,
            copies,
            inherited,
        })
    }

    pub(crate) fn bound(&self) -> &Bound {
        &self.bound
    }

    pub(crate) fn telemetry(&self) -> &Telemetry {
        &self.telemetry
    }

    /// Whether [`Self::wait_for_checks`] may take time.
    pub(crate) fn has_checks(&self) -> bool {
        self.local.has_attempts()
    }

    /// Waits for the first results of the checks, but not until peers would declare the node failed.
    pub(crate) async fn wait_for_checks(&self) {
        let gossip = &self.bound.config.node.serf.gossip;
        // A suspicion begins at least one probe interval after the last ack. That leaves the node time to refute it.
        let limit = suspicion::shortest(gossip.suspicion_mult, 1, gossip.probe_interval).min(CHECKS_WAIT_MAX);

        if timeout(limit, self.local.first_results()).await.is_err() {
            let names = self.local.pending().join(",");
            log::warn!(target: "agent", "no result after {limit:?}, starting as failing: checks={}", printable(&names));
        }
    }

    /// Starts the node and all other parts. `before_clients` runs when only the RPC port can still fail, and before
    /// any client is served.
    pub(crate) async fn run(
        self,
        before_clients: impl FnOnce(&Bound) -> Result<(), StartError>,
    ) -> Result<Agent, StartError> {
        let Self {
            bound,
            gossip,
            http,
            consul,
            dns,
            log,
            local,
            mut participant,
            telemetry,
            collectors,
            history,
            copies,
            inherited,
        } = self;
        let config = &bound.config;

        let mut node_config = config.node.clone();
        node_config.metrics = Some(metrics_observer(telemetry.clone(), history.clone()));
        node_config.transitions = Some(history.observer());
        node_config.transport = Arc::new(gossip);
        node_config.serf.tags = local.first_tags();
        let pairs = local.first_member_state().into_iter();
        node_config.serf.first_member_state =
            Some(pairs.filter_map(|(part, key, value)| Some((part, key, value?))).collect());
        node_config.serf.resumption = inherited.resumption;
        if let Some(keys) = inherited.keys {
            node_config.serf.gossip.keys = keys;
        }
        node_config.serf.agent_version = env!("CARGO_PKG_VERSION").into();
        node_config.serf.agent_version.extend(local.deploy_run().map(|run| format!("+{run:x}")));
        // Health must change on a full disk too, and must not return from the last run.
        node_config.serf.store_member_state = false;
        node_config.survives_bad_disk = true;
        node_config.serf.accepts_calls = true;
        node_config.serf.keys_locked = participant.starts_locked();
        let former_owner =
            serfdom::internal::last_owner(&node_config).filter(|it| it.name != node_config.gossip.name);
        let (serf, events) = Serf::start_for_agent(node_config).await?;
        let node = ShutdownOnDrop { serf: serf.clone(), runtime: Handle::current() };
        let requests = serf.incoming_requests();
        let local = local.attach(&serf).await;
        history.follow(&serf);
        if let Some(owner) = former_owner {
            tokio::spawn(watch_for_original(serf.clone(), local.node().clone(), owner));
        }
        if serf.has_locked_data_dir() {
            tokio::spawn(history.clone().persist());
            if let Following::At(followed) | Following::Pinned(followed) = &config.following {
                followed.store(followed.address);
            }
        }

        let retry_addresses = watch::Sender::new(JoinList::new(&config.settings.retry_join));
        let retry_join = retry_addresses.subscribe();
        let parts = Parts {
            serf: serf.clone(),
            telemetry: telemetry.clone(),
            history: history.clone(),
            log,
            local: local.node().clone(),
            participant,
            retry_join,
            restart_failure: inherited.failure,
        };
        let core = Arc::new(Core::new(config, parts));
        setup::report(&core, config);
        core.restore_renderers(inherited.renderers).await;

        let Opened { config, discovery, rpc } = match open(bound, &serf, &core, before_clients) {
            Ok(opened) => opened,
            Err(error) => {
                // This frees the gossip port for another attempt.
                serf.shutdown().await;
                return Err(error);
            }
        };
        let token = &config.settings.rpc_auth;
        let datacenter = &config.consul_datacenter;
        let dns_datacenter = config.consul_addr.map(|_| datacenter.clone());
        let [http_limit, consul_limit] = serfdom_http::connection_limits();
        let http_limit = http_limit.reporting(core.reports().of_full("HTTP API"));
        let consul_limit = consul_limit.reporting(core.reports().of_full("Consul API"));
        let servers = Servers {
            rpc,
            http: http.map(|listener| HttpServer::start(core.clone(), listener, token, http_limit)),
            consul: consul.map(|listener| {
                let data_dir = config.node.data_dir.as_deref();
                consul::start(core.clone(), listener, token, datacenter, data_dir, consul_limit)
            }),
            dns: dns
                .map(|sockets| DnsServer::start(core.clone(), sockets, dns_datacenter, config.dns_answers)),
        };

        serfdom::internal::calls::serve(core.clone(), requests);
        tokio::spawn(aliases::follow(core.clone()));
        tokio::spawn(deploys::follow(core.clone()));
        tokio::spawn(core.clone().announce_problems());

        let listeners = servers.http.iter().chain(&servers.consul).map(HttpServer::tls_setter).collect();
        let certificate = CertificateWatch::start(listeners, telemetry, config.tls.clone());

        let handlers =
            Handlers::start(&core, events, config.event_handlers.clone(), inherited.handled_values);
        let mut templates = TemplateRunner::new(&core);
        templates.replace(config.templates.clone(), core.local().first_results());

        let tasks = Tasks {
            local,
            templates,
            handlers,
            certificate,
            collectors,
            discovery,
            retry_join: JoinSet::new(),
            unreached: JoinSet::new(),
            retry_addresses,
        };
        Ok(Agent { config, node, core, servers, tasks, history, copies, stop_reason: None })
    }
}

fn metrics_observer(telemetry: Telemetry, history: History) -> MetricsObserver {
    MetricsObserver::new(move |snapshot| {
        telemetry.observe(snapshot);
        history.record_stalled_time(snapshot.stats.driver.stalled_time);
        history.record_sites();
    })
}

/// The result of [`open`].
struct Opened {
    config: Config,
    discovery: Discovery,
    rpc: RpcServer,
}

/// The steps that can fail although the node runs. They precede the event handlers, so a failed start runs no script.
fn open(
    bound: Bound,
    serf: &Serf,
    core: &Arc<Core>,
    before_clients: impl FnOnce(&Bound) -> Result<(), StartError>,
) -> Result<Opened, StartError> {
    let discovery = Discovery::start(serf, &bound.config, core.reports())?;
    before_clients(&bound)?;

    let Bound { config, rpc, .. } = bound;
    let rpc = RpcServer::start(core.clone(), rpc, &config.settings.rpc_auth)?;
    Ok(Opened { config, discovery, rpc })
}

/// Removes what killed agents have left beside the files, and creates a missing keyring file.
fn prepare_files(config: &Config) -> Result<(), StartError> {
    let tags_file = &config.settings.tags_file;
    let tags = &config.node.serf.tags;
    if !tags_file.is_empty() && !tags.is_empty() {
        log::info!(target: "agent", "Restored {} tag(s) from {tags_file}", tags.len());
    }
    serfdom::files::remove_leftovers(tags_file.as_ref());

    let file = &config.settings.keyring_file;
    let path = Path::new(file);
    serfdom::files::remove_leftovers(path);
    if file.is_empty() {
        return Ok(());
    }

    let keys = &config.node.serf.gossip.keys;
    if keyring::is_missing(path) {
        serfdom::Settings::create_keyring(path, &config.node)
            .map_err(|source| StartError::Keyring { path: path.to_owned(), source })?;
        log::info!(target: "agent", "Created keyring with the configured key in {file}");
    } else {
        log::info!(target: "agent", "Restored keyring with {} keys from {file}", keys.len());
    }
    Ok(())
}
