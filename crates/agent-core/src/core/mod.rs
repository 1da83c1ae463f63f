//! The core of a running agent: everything that clients can read or change.
//!
//! Servers read from [`Core`] what every client may see. All else goes through an operation, which checks the right.
//! The `Display` of its errors is the text for clients, in the words of HashiCorp's agent.

mod admin;
pub(crate) mod availability;
pub mod catalog;
pub mod data_dir;
pub(crate) mod health;
pub mod info;
pub mod instance_watch;
pub(crate) mod jobs;
pub mod join;
pub mod keys;
pub mod leave;
pub mod local;
pub(crate) mod maintenance;
pub mod member_filter;
mod minimum;
pub mod peers;
mod problems;
mod proofs;
pub mod queries;
pub mod readiness;
pub mod reload;
mod renderers;
pub mod rendering;
pub mod restart;
pub mod subscribers;
pub mod subscription;
pub mod summary;
pub(crate) mod tokens;
pub mod trust;
pub mod values;

use std::hash::{BuildHasher, RandomState};
use std::path::PathBuf;
use std::sync::Arc;

use log::Level;
use serfdom::internal::rotation::participant::Participant;
use serfdom::{Condition, Coordinate, Events, Member, Name, NodeState, QueryResponses, Serf};
use serfdom_client::message::HistoryResponse;
use serfdom_config::Config;
use serfdom_config::handlers::EventHandlers;
use serfdom_config::seeds::JoinList;
use serfdom_discovery::deploy::Plans;
use serfdom_discovery::history::action::Action;
use serfdom_discovery::history::entry::Change;
use serfdom_support::logging::{Log, Watch};
use serfdom_support::text::{logged_name, logged_payload, lossy};
use serfdom_templates::Template;
use serfdom_templates::failures::Failures;
use tokio::sync::{Mutex, watch};

use self::availability::LocalAvailability;
use self::catalog::LiveCatalog;
use self::info::{Scripts, Section};
use self::join::JoinError;
use self::keys::rotation::Rotations;
use self::keys::{KeyCommand, KeyError, KeyOutcome};
use self::leave::ValueHandOver;
use self::local::handle::LocalNode;
use self::member_filter::{Filter, FilterMatcher, MatchError};
use self::problems::own::SoundDisk;
use self::queries::ClientQuery;
use self::queries::results::Results;
use self::reload::Reloads;
use self::rendering::{NamedTemplates, RenderError};
use self::restart::Restarts;
use self::tokens::Tokens;
use self::values::ValueStore;
use crate::doctor::Doctor;
use crate::history::{CheckErrors, DepartureRules, History, Reader, ServiceAction, UnknownMember};
use crate::telemetry::Telemetry;

/// The state of a running agent.
pub struct Core {
    serf: Serf,
    telemetry: Telemetry,
    history: History,
    log: Option<Log>,
    local: LocalNode,
    values: ValueStore,
    availability: LocalAvailability,
    query_results: Results,
    rotations: Rotations,
    catalog: Arc<LiveCatalog>,
    matcher: FilterMatcher,
    enforces_encryption: bool,
    /// The setting `open_network`.
    pub is_network_open: bool,
    members_max: usize,
    /// The label of the gossip, for invitations.
    label: String,
    dns_domain: String,
    templates: NamedTemplates,
    template_failures: Failures,
    stored_renderers: renderers::StoredRenderers,
    tokens: Tokens,
    /// The handlers of the last reload, for [`Self::info`].
    event_handlers: watch::Sender<EventHandlers>,
    /// The lock allows one run at a time, which limits the number of sockets.
    doctor: Mutex<Doctor>,
    /// The lock limits the rate at which tokens cause pings.
    job_turn: Mutex<()>,
    /// The lock keeps two drains from counting each other's instances as spares.
    minimum_turn: Mutex<()>,
    pub(crate) data_dir: Option<PathBuf>,
    /// `None` if the node has no files.
    sound_disk: Option<SoundDisk>,
    hand_over: ValueHandOver,
    is_stop_requested: watch::Sender<bool>,
    is_remote_maintenance_disabled: watch::Sender<bool>,
    reloads: Reloads,
    restarts: Restarts,
    run_id: u64,
}

/// The parts that the agent creates before its node, and the node.
pub struct Parts {
    pub serf: Serf,
    pub telemetry: Telemetry,
    pub history: History,
    /// `None` if the program that runs the agent has a logger of its own.
    pub log: Option<Log>,
    pub local: LocalNode,
    pub participant: Participant,
    /// The addresses of `retry_join`, as of the last reload.
    pub retry_join: watch::Receiver<JoinList>,
    /// Why the last restart has started the old program again.
    pub restart_failure: Option<String>,
}

/// A client cannot watch the log.
#[derive(Debug, thiserror::Error)]
#[error("this agent is part of another program, which writes the log itself")]
pub struct NoLog;

/// What happens to a member that is forced to leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// It stays in the member list, with the status `left`.
    Keep,
    /// It is removed from the member list.
    Prune,
}

impl Core {
    pub fn new(config: &Config, parts: Parts) -> Self {
        let Parts { serf, telemetry, history, log, local, participant, retry_join, restart_failure } = parts;
        let catalog = Arc::new(LiveCatalog::new(&serf, &telemetry, config));
        history.set_departure_rules(DepartureRules {
            lifetime: config.node.serf.tombstone_timeout,
            enforces_roles: serf.trust().is_enforcing(),
        });

        Self {
            values: ValueStore::new(&serf, config),
            availability: LocalAvailability::new(&serf, &local),
            query_results: Results::new(log.is_none()),
            rotations: Rotations::new(&serf, participant, history.clone()),
            serf,
            telemetry,
            history,
            log,
            local,
            catalog,
            matcher: FilterMatcher::default(),
            enforces_encryption: keys::enforces_encryption(config),
            is_network_open: config.open_network,
            members_max: config.node.gossip.limits.max_members,
            label: lossy(&config.node.serf.gossip.label),
            dns_domain: config.settings.dns_domain.clone(),
            templates: NamedTemplates::new(&config.templates),
            template_failures: Failures::default(),
            stored_renderers: Arc::default(),
            tokens: Tokens::new(&config.tokens),
            event_handlers: watch::Sender::new(config.event_handlers.clone()),
            doctor: Mutex::new(Doctor::new(config, retry_join)),
            job_turn: Mutex::default(),
            minimum_turn: Mutex::default(),
            data_dir: config.node.data_dir.clone(),
            sound_disk: (config.node.data_dir.is_some() || config.node.snapshot_path.is_some())
                .then(SoundDisk::default),
            hand_over: ValueHandOver::default(),
            is_stop_requested: watch::Sender::new(false),
            is_remote_maintenance_disabled: watch::Sender::new(config.disable_remote_maintenance),
            reloads: Reloads::default(),
            restarts: Restarts::new(restart_failure),
            run_id: RandomState::new().hash_one(0),
        }
    }

    // The local node

    pub fn name(&self) -> &Name {
        self.serf.name()
    }

    /// The node, for reads that need nothing of the agent.
    pub fn node(&self) -> &Serf {
        &self.serf
    }

    pub fn state(&self) -> NodeState {
        self.serf.state()
    }

    /// Differs after each start of the agent.
    pub(crate) fn run_id(&self) -> u64 {
        self.run_id
    }

    pub fn restarts(&self) -> &Restarts {
        &self.restarts
    }

    pub fn tokens(&self) -> &Tokens {
        &self.tokens
    }

    pub fn telemetry(&self) -> &Telemetry {
        &self.telemetry
    }

    /// The state and the statistics of the agent, as `serf info` shows them.
    pub fn info(&self, scripts: Scripts) -> Vec<Section> {
        info::sections(&self.serf, &self.event_handlers.borrow(), scripts)
    }

    /// Watches the log from this level up, beginning with its recent lines.
    pub(crate) fn watch_log(&self, level: Level) -> Result<Watch, NoLog> {
        let log = self.log.as_ref().ok_or(NoLog)?;
        Ok(log.watch(level))
    }

    // Members

    /// All members, sorted by name. The list is shared until it changes, unless the node enforces roles.
    pub fn members(&self) -> Arc<[Member]> {
        let members = self.serf.members();
        if !self.serf.trust().is_enforcing() {
            return members;
        }
        members.iter().map(|member| trust::with_signed_tags(&self.serf, member)).collect()
    }

    /// The members that pass the filter, each with its condition, sorted by name.
    pub async fn conditions(&self, filter: &Filter) -> Result<Vec<(Member, Condition)>, MatchError> {
        let mut listed = self.serf.conditions();
        for (member, condition) in &mut listed {
            self.history.backdate(member, condition);
            *member = trust::with_signed_tags(&self.serf, member);
        }

        let (members, conditions): (Vec<_>, Vec<_>) = listed.into_iter().unzip();
        let selected = self.matcher.select(filter, &members).await?;
        Ok(selected.into_iter().map(|at| (members[at].clone(), conditions[at].clone())).collect())
    }

    /// Returns the positions of the members that pass the filter.
    pub async fn select_members(
        &self,
        filter: &Filter,
        members: &[Member],
    ) -> Result<Vec<usize>, MatchError> {
        self.matcher.select(filter, members).await
    }

    /// The members for service discovery.
    pub fn catalog(&self) -> &Arc<LiveCatalog> {
        &self.catalog
    }

    pub fn coordinates(&self) -> Vec<(Name, Coordinate)> {
        self.serf.coordinates()
    }

    /// `None` if the member does not exist, has not been probed yet, or has no coordinates.
    pub fn coordinate(&self, member: &[u8]) -> Option<Coordinate> {
        self.serf.cached_coordinate(member)
    }

    /// The latest changes of all members, or of one with its current state.
    pub fn history(
        &self,
        member: Option<Name>,
        errors: CheckErrors,
        reader: &Reader,
    ) -> Result<HistoryResponse, UnknownMember> {
        self.history.report(&self.serf, member, errors, reader)
    }

    /// The latest changes of the service with this name or ID, and of the members that ran it.
    pub async fn history_of_service(
        &self,
        service: &str,
        errors: CheckErrors,
        reader: &Reader,
    ) -> HistoryResponse {
        self.history.service_report(service, &*self.catalog.current().await, errors, reader)
    }

    /// Joins the members at these addresses. Returns the number of nodes that have answered.
    pub(crate) async fn join(&self, addresses: &[String], replay: bool) -> Result<usize, JoinError> {
        join::join_for_client(&self.serf, addresses, replay).await
    }

    /// Whether a member has left. The agent remembers that longer than it lists the member.
    pub fn has_departed(&self, member: &Name) -> bool {
        self.history.has_departed(member)
    }

    pub(crate) async fn force_leave(&self, member: Name, removal: Removal) -> Result<(), serfdom::Error> {
        let shown = logged_name(member.as_bytes());
        let result = match removal {
            Removal::Keep => {
                log::info!(target: "agent", "Force leaving node: {shown}");
                self.serf.force_leave(member).await
            }
            Removal::Prune => {
                log::info!(target: "agent", "Force leaving node (prune): {shown}");
                let has_departed = self.history.has_departed(&member);
                let pruned = self.serf.force_leave_and_prune(member.clone()).await;
                if has_departed && pruned.is_ok() {
                    self.history.record_prune(&member);
                }
                pruned
            }
        };
        result.inspect_err(|error| log::warn!(target: "agent", "failed to remove node: {error}"))
    }

    pub fn request_stop(&self) {
        self.is_stop_requested.send_replace(true);
    }

    pub fn is_stop_requested(&self) -> bool {
        *self.is_stop_requested.borrow()
    }

    /// Waits until [`Self::request_stop`] has been called.
    pub async fn stop_requested(&self) {
        let mut requests = self.is_stop_requested.subscribe();
        let _ = requests.wait_for(|is_requested| *is_requested).await;
    }

    // Tags, drains and services

    pub fn local(&self) -> &LocalNode {
        &self.local
    }

    /// See [`History::expect_service_change`].
    pub(crate) fn expect_service_change(&self, id: &str, action: ServiceAction, token: Option<String>) {
        self.history.expect_service_change(id, action, token);
    }

    /// Whether this node and its services are in service.
    pub(crate) fn availability(&self) -> &LocalAvailability {
        &self.availability
    }

    // Shared values

    pub fn values(&self) -> &ValueStore {
        &self.values
    }

    /// The versions and the minimums of the services. Empty until the node has values.
    pub fn plans(&self) -> Plans {
        local::deploys::plans_of(&self.serf).unwrap_or_default()
    }

    // Events, queries and keys

    pub(crate) fn subscribe(&self) -> Events {
        self.serf.subscribe()
    }

    pub(crate) async fn user_event(
        &self,
        name: Name,
        payload: Vec<u8>,
        coalesce: bool,
        token: Option<&str>,
    ) -> Result<(), serfdom::Error> {
        let shown = logged_name(name.as_bytes());
        let data = logged_payload(&payload);
        log::debug!(target: "agent", "Requesting user event send: {shown}. Coalesced: {coalesce}. Payload: {data}");

        let action = Action { token: token.map(str::to_owned), ..Action::of_message(&name, &payload) };
        let sent = self.serf.user_event(name, payload, coalesce).await;
        sent.inspect_err(|error| log::warn!(target: "agent", "failed to send user event: {error}"))?;

        self.history.record_action(Change::Event, action);
        Ok(())
    }

    pub(crate) async fn query(
        &self,
        query: ClientQuery,
        token: Option<&str>,
    ) -> Result<QueryResponses, serfdom::Error> {
        let action = query.action(token);
        let responses = query.send(&self.serf).await?;

        if let Some(action) = action {
            self.history.record_action(Change::Query, action);
        }
        Ok(responses)
    }

    /// See [`History::record_deploy_action`].
    pub(crate) fn record_deploy_action(&self, action: Action) {
        self.history.record_deploy_action(action);
    }

    /// The results of this node's handlers for the queries of members.
    pub fn query_results(&self) -> &Results {
        &self.query_results
    }

    /// Changes or lists the keys of all members.
    pub(crate) async fn manage_keys(&self, command: KeyCommand) -> Result<KeyOutcome, KeyError> {
        let is_switch = matches!(command, KeyCommand::Use(_));
        let outcome = command.execute(&self.serf).await?;

        if is_switch && outcome.report.num_resp > outcome.report.num_err {
            self.history.record_action(
                Change::KeyRotated,
                Action::new("", "changed the primary encryption key".to_owned()),
            );
        }
        Ok(outcome)
    }

    pub fn rotations(&self) -> &Rotations {
        &self.rotations
    }

    // Templates

    /// Renders the template that has this name, from a complete catalog.
    pub(crate) async fn render(&self, name: &str) -> Result<String, RenderError> {
        self.templates.render(name, &self.catalog).await
    }

    pub(crate) fn template_uses_values(&self, name: &str) -> bool {
        self.templates.uses_values(name)
    }

    pub fn template_failures(&self) -> &Failures {
        &self.template_failures
    }

    // Reloads

    pub fn reloads(&self) -> &Reloads {
        &self.reloads
    }

    pub fn set_event_handlers(&self, handlers: EventHandlers) {
        self.event_handlers.send_replace(handlers);
    }

    pub fn set_templates(&self, templates: &[Template]) {
        self.templates.replace(templates);
    }
}
