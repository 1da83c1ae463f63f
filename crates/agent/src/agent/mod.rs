//! A running agent: it owns the node, the core, the tasks and the servers, and it starts and stops them in order.

pub(crate) mod error;
pub(crate) mod interruption;
mod movable_sockets;
pub(crate) mod restart;
mod setup;
pub(crate) mod starting;
mod transport;

use std::future::ready;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{OptionFuture, join_all};
use serfdom::{JoinFailure, Joined, NodeState, Serf};
use serfdom_agent_core::core::Core;
use serfdom_agent_core::core::join::join;
use serfdom_agent_core::core::local::error::TagsError;
use serfdom_agent_core::core::local::task::LocalTask;
use serfdom_agent_core::history::History;
use serfdom_agent_core::problems::Source;
use serfdom_agent_core::telemetry::Collectors;
use serfdom_config::reload::Plan;
use serfdom_config::seeds::JoinList;
use serfdom_config::{Config, Diagnostic, Loaded, RpcAddress, reload};
use serfdom_dns::DnsServer;
use serfdom_http::HttpServer;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use self::error::{LeaveError, ReloadError, StartError};
use self::restart::{Copies, Inheritance};
use crate::rpc::RpcServer;
use crate::tasks::certificate::CertificateWatch;
use crate::tasks::event_handlers::{Handlers, clear_faults};
use crate::tasks::join::{follow_addresses, retry_join};
use crate::tasks::mdns::Discovery;
use crate::tasks::templates::TemplateRunner;

/// Minimum time for a graceful leave. A longer broadcast timeout and the pause after it extend the time.
const LEAVE_TIMEOUT_MIN: Duration = Duration::from_secs(3);

/// A running agent: a node with its servers, checks, templates and event handlers.
///
/// An agent runs on the current tokio runtime, which needs I/O and time. It installs no logger and no signal handler,
/// and prints nothing, so one process can run many agents. It logs through the [`log`] crate. `serf monitor` therefore
/// receives an error from it; [`run`](crate::run) starts an agent with a log of its own.
///
/// Templates are rendered in this process, unless its `main` calls [`enable_workers`](crate::templates::enable_workers).
///
/// Dropping the handle stops the agent in the background, without a leave.
///
/// ```
/// use serfdom_agent::Agent;
/// use serfdom_agent::config::{HostNames, Sources, load};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let flags = vec![
///     ("node", "node_name", "web-1".into()),
///     ("bind", "bind", "127.0.0.1:0".into()),
///     ("rpc-addr", "rpc_addr", "127.0.0.1:0".into()),
/// ];
/// let config = load(&Sources { flags, ..Sources::default() }, HostNames::Resolve).into_config()?;
///
/// let agent = Agent::start(config).await?;
/// assert_eq!(agent.node().members().len(), 1);
/// assert_eq!(log::max_level(), log::LevelFilter::Off); // The program has not installed a logger.
/// agent.shutdown().await;
/// # Ok(())
/// # }
/// ```
#[derive(derive_more::Debug)]
#[debug("Agent({:?})", node.serf.name())]
pub struct Agent {
    /// The configuration of the start, with the actual ports.
    config: Config,
    node: ShutdownOnDrop,
    core: Arc<Core>,
    servers: Servers,
    tasks: Tasks,
    history: History,
    copies: Copies,
    stop_reason: Option<StopReason>,
}

/// Shuts the node down when it is dropped. Tasks have handles of the node too, so it would otherwise run on.
struct ShutdownOnDrop {
    serf: Serf,
    runtime: Handle,
}

impl Drop for ShutdownOnDrop {
    fn drop(&mut self) {
        if self.serf.state() == NodeState::Shutdown {
            return;
        }
        let serf = self.serf.clone();
        self.runtime.spawn(async move { serf.shutdown().await });
    }
}

struct Servers {
    rpc: RpcServer,
    http: Option<HttpServer>,
    consul: Option<HttpServer>,
    dns: Option<DnsServer>,
}

struct Tasks {
    /// It runs the checks, and stores and announces the state of this node.
    local: LocalTask,
    templates: TemplateRunner,
    handlers: Handlers,
    certificate: CertificateWatch,
    collectors: Collectors,
    discovery: Discovery,
    /// The task for `retry_join`. It ends if it gives up.
    retry_join: JoinSet<()>,
    /// The task for the addresses of `start_join` that have not answered.
    unreached: JoinSet<()>,
    /// The addresses of `retry_join`, as of the last reload.
    retry_addresses: watch::Sender<JoinList>,
}

/// Why an agent cannot go on. The result of [`Agent::stopped`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopReason {
    /// The node has left, by `serf leave` or [`Agent::leave`].
    Left,
    /// The node has shut down, for example because another node has won its name.
    NodeClosed,
    /// No address of `retry_join` has answered within `retry_max_attempts`.
    JoinFailed,
}

/// What [`Agent::reload`] has not applied.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Reloaded {
    /// The keys that differ from the start, but that need a restart.
    pub restart_for: Vec<String>,
    /// Errors that do not affect the running agent, but that will prevent its next start.
    pub next_start_errors: Vec<Diagnostic>,
}

impl Agent {
    /// Starts an agent. Returns when its servers accept clients, and an address of `start_join` has answered.
    ///
    /// If the node or its services have checks, it waits up to 8 s for their first results.
    ///
    /// # Errors
    ///
    /// An address cannot be bound, a file cannot be used, or no address of `start_join` answers. The addresses are
    /// free afterwards.
    pub async fn start(config: Config) -> Result<Self, StartError> {
        let starting = starting::Starting::bind(config, None, Inheritance::default()).await?;
        starting.wait_for_checks().await;
        let mut agent = starting.run(|_| Ok(())).await?;

        match agent.join_at_start().await {
            Ok(joined) => {
                agent.keep_joined(joined.map(|joined| joined.failed).unwrap_or_default());
                Ok(agent)
            }
            Err(error) => {
                agent.shutdown().await;
                Err(StartError::Join(error))
            }
        }
    }

    /// The node of this agent, for its members, events and queries.
    ///
    /// Change its tags over RPC or by a reload. The agent overwrites the result of [`Serf::set_tags`].
    pub fn node(&self) -> &Serf {
        &self.node.serf
    }

    /// The address of the RPC server, with the actual port.
    pub fn rpc_addr(&self) -> &RpcAddress {
        &self.config.rpc_addr
    }

    /// The address of the HTTP API, with the actual port. `None` if it is disabled.
    pub fn http_addr(&self) -> Option<SocketAddr> {
        self.config.http_addr
    }

    /// The address of Consul's API, with the actual port. `None` if it is disabled.
    pub fn consul_addr(&self) -> Option<SocketAddr> {
        self.config.consul_addr
    }

    /// The address of the DNS server, with the actual port. `None` if it is disabled.
    pub fn dns_addr(&self) -> Option<SocketAddr> {
        self.config.dns_addr
    }

    /// Waits until the agent cannot go on. Call [`Self::shutdown`] afterwards. The future may be dropped at any time.
    pub async fn stopped(&mut self) -> StopReason {
        if let Some(reason) = self.stop_reason {
            return reason;
        }

        let reason = tokio::select! {
            biased;
            () = self.core.stop_requested() => StopReason::Left,
            () = self.node.serf.closed() => StopReason::NodeClosed,
            Some(_) = self.tasks.retry_join.join_next() => StopReason::JoinFailed,
        };
        if reason == StopReason::NodeClosed {
            log::warn!(target: "agent", "Serf shutdown detected, quitting");
        }

        self.stop_reason = Some(reason);
        reason
    }

    /// Applies the settings that can change while the agent runs, as SIGHUP does. Returns when new tags are sent.
    ///
    /// `log_level` and the settings for signals have no effect, because they belong to the process.
    ///
    /// # Errors
    ///
    /// [`ReloadError::Invalid`] if the configuration is invalid, and [`ReloadError::Tags`] if only its tags are.
    pub async fn reload(&mut self, loaded: Loaded) -> Result<Reloaded, ReloadError> {
        let plan = self.plan_reload(loaded).map_err(ReloadError::Invalid)?;
        let mut next_start_errors = plan.next_start_errors.clone();
        next_start_errors.extend(plan.log_level.clone().err());
        let reloaded = Reloaded { restart_for: plan.restart_for.clone(), next_start_errors };

        let publication = self.apply(plan)?;
        publication.await?;
        Ok(reloaded)
    }

    /// Leaves the cluster, so that the other members do not report this node as failed. Call [`Self::shutdown`]
    /// afterwards.
    ///
    /// It first waits up to 20 s until another member has all shared values of this node.
    ///
    /// # Errors
    ///
    /// The node has shut down, no member has confirmed the values, or the leave has not reached other members in time.
    pub async fn leave(&mut self) -> Result<(), LeaveError> {
        self.stop_tasks().await;

        let handed_over = self.core.hand_over().await;
        let left = self.announce_leave().await;
        handed_over.map_err(|_| LeaveError::NotHandedOver)?;
        left
    }

    /// The leave after the hand-over of the values.
    pub(crate) async fn announce_leave(&mut self) -> Result<(), LeaveError> {
        let node = &self.config.node.serf;
        let limit = LEAVE_TIMEOUT_MIN.max(node.broadcast_timeout + node.leave_propagate_delay);
        let left = timeout(limit, self.core.leave()).await.map_err(|_| LeaveError::TimedOut(limit))?;
        left?;

        self.stop_reason = Some(StopReason::Left);
        Ok(())
    }

    /// Stops the agent. Its addresses are free afterwards. Without [`Self::leave`], members report the node as failed.
    ///
    /// It waits up to 20 s until another member has all shared values of this node, and logs an error otherwise.
    ///
    /// It completes updates of templates that have begun. Event handlers that are running continue on their own.
    /// Tasks on the runtime still read their output, and that of processes that scripts have left in the background.
    pub async fn shutdown(self) {
        self.shutdown_with_scripts(ready(())).await;
    }

    /// Joins the addresses of `start_join`. The result is `None` if there are none.
    pub(crate) fn join_at_start(
        &self,
    ) -> impl Future<Output = Result<Option<Joined>, serfdom::Error>> + use<> {
        let serf = self.node.serf.clone();
        let addresses = self.config.settings.start_join.clone();
        let replay = self.config.settings.replay_on_join;
        async move {
            if addresses.is_empty() {
                return Ok(None);
            }
            join(&serf, &addresses, replay).await.map(Some)
        }
    }

    /// Starts the joins in the background: `retry_join`, and the addresses of `start_join` that have not answered.
    pub(crate) fn keep_joined(&mut self, unreached: Vec<JoinFailure>) {
        let retry = retry_join(&self.core, &self.config);
        let addresses = self.tasks.retry_addresses.subscribe();

        self.tasks.retry_join.spawn(follow_addresses(retry.clone(), addresses));
        self.tasks.unreached.spawn(retry.retry_unreached(unreached));
    }

    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    pub(crate) fn core(&self) -> &Arc<Core> {
        &self.core
    }

    pub(crate) fn plan_reload(&self, loaded: Loaded) -> Result<Plan, Diagnostic> {
        let plan = reload::plan(&self.config, loaded)?;
        self.core
            .local()
            .check_reload(&plan)
            .map_err(|problem| reload::services_error(&problem.to_string()))?;
        Ok(plan)
    }

    /// Applies a plan. The returned future waits until the services and the tags are announced.
    ///
    /// After an error the tags and the checks both stay, because they share one size limit. The rest is applied.
    pub(crate) fn apply(
        &mut self,
        plan: Plan,
    ) -> Result<impl Future<Output = Result<(), TagsError>> + use<>, TagsError> {
        let tasks = &mut self.tasks;
        let announced = self.core.local().reload(&plan);

        self.core.tokens().replace(&plan.tokens);
        self.core.set_remote_maintenance_disabled(plan.disable_remote_maintenance);
        self.core.values().set_disks(plan.write_disks);
        self.core.set_event_handlers(plan.event_handlers.clone());
        clear_faults(self.core.reports(), &plan.event_handlers);
        tasks.handlers.replace(plan.event_handlers);

        tasks.certificate.replace(plan.tls);
        setup::report_warnings(&self.core, &plan.warnings);

        if !tasks.retry_addresses.borrow().has_entries(&plan.retry_join) {
            tasks.retry_addresses.send_replace(JoinList::new(&plan.retry_join));
            self.core.reports().set(Source::Join, None);
        }

        self.core.catalog().set_failover(&plan.locality);
        if let Some(dns) = &self.servers.dns {
            dns.configure(plan.dns_answers);
        }
        self.core.set_templates(&plan.templates);
        tasks.templates.replace(plan.templates, self.core.local().first_results());
        announced
    }

    /// Stops the tasks that would react to the end of the node: joins, checks and templates. A second call does nothing.
    pub(crate) async fn stop_tasks(&mut self) {
        self.tasks.retry_join.shutdown().await;
        self.tasks.unreached.shutdown().await;
        self.tasks.local.node().finish().await;
        self.tasks.templates.stop();
    }

    /// Like [`Self::shutdown`], but waits for running event handlers until `end_of_wait` completes.
    pub(crate) async fn shutdown_with_scripts(mut self, end_of_wait: impl Future<Output = ()>) {
        // The ports must close with the node and the servers.
        self.copies = Copies::default();
        self.stop_tasks().await;
        // It has logged its error.
        let _ = self.core.hand_over().await;

        log::info!(target: "agent", "requesting serf shutdown");
        let is_expected = matches!(self.stop_reason, Some(StopReason::Left | StopReason::NodeClosed));
        if !is_expected && !self.core.is_stop_requested() {
            log::warn!(target: "serf", "Shutdown without a Leave");
        }
        self.node.serf.shutdown().await;

        let Servers { rpc, http, consul, dns } = self.servers;
        let Tasks { mut templates, handlers, collectors, discovery, .. } = self.tasks;
        join_all(http.iter().chain(&consul).map(HttpServer::finish)).await;

        let scripts = async {
            handlers.finish().await;
            tokio::select! {
                biased;
                () = end_of_wait => {}
                () = handlers.wait_for_scripts() => {}
            }
        };
        tokio::join!(scripts, templates.finish(), self.history.flush());
        collectors.finish().await;

        // These are last, because event handlers may still use them.
        discovery.close().await;
        OptionFuture::from(dns.map(DnsServer::close)).await;
        join_all(http.into_iter().chain(consul).map(HttpServer::close)).await;
        rpc.close().await;
        log::info!(target: "agent", "shutdown complete");
    }
}
