//! The calls that read and change the local node.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use serfdom::{NodeState, Serf, Tags};
use serfdom_config::reload::Plan;
use serfdom_config::service::Written;
use serfdom_config::tokens::{Need, Right, Token};
use serfdom_config::{Config, ServiceSettings};
use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::check::commands::CommandWatch;
use serfdom_discovery::check::service::{Origin, ServiceCheck};
use serfdom_discovery::check::{Check, Outcome};
use serfdom_discovery::definition::{Definition, NODE_ID};
use serfdom_discovery::deploy::{self, Progress, Release};
use serfdom_discovery::local::actions::Target;
use serfdom_discovery::local::error::{NoRoomAfterReload, RegistryError};
use serfdom_discovery::local::handover::HandedLocal;
use serfdom_discovery::local::replies::{Changed, ServiceResult};
use serfdom_discovery::local::services::{RedirectedCheck, Report, Services, record_key};
use serfdom_discovery::local::state::{Local, Reload, TagChange};
use serfdom_discovery::service::Service;
use serfdom_discovery::service::announcement::Announcement;
use serfdom_discovery::service::placement::Layout;
use serfdom_discovery::shell::shell_argument;
use serfdom_proto::swim::Instant;
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use super::bridge_checks::BridgeChecks;
use super::deploys::DeployFile;
use super::error::TagsError;
use super::files::Files;
use super::shared::{Shared, local_config};
use serfdom_discovery::maintenance::MemberDrain;

/// Longest wait of a handover for the earlier changes. A disk that hangs must not prevent a restart.
const HANDOVER_WAIT_MAX: Duration = Duration::from_secs(3);

/// The tags, drains, services and checks of this node. Clones share them.
///
/// When a call returns, the node announces its change. Only a new text for a check whose status stays
/// follows later. A call that is dropped after its first poll makes its change all the same, unless the disk
/// hangs and its queue is full.
#[derive(Clone)]
pub struct LocalNode {
    shared: Arc<Shared>,
    files: Arc<Files>,
    deploy_file: Arc<DeployFile>,
    bridge_checks: Arc<BridgeChecks>,
    serf: Serf,
    /// It is closed when the task has ended.
    has_stopped_checks: watch::Receiver<bool>,
    /// Limits the changes of existing services. `None` has all rights.
    token: Option<Arc<Token>>,
}

/// The result of [`LocalNode::register`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Registered {
    pub(crate) id: String,
    /// Set if a restart undoes the registration.
    pub(crate) warning: Option<String>,
}

impl LocalNode {
    pub(super) fn new(
        shared: Arc<Shared>,
        files: Arc<Files>,
        deploy_file: Arc<DeployFile>,
        serf: Serf,
        has_stopped_checks: watch::Receiver<bool>,
    ) -> Self {
        Self {
            shared,
            files,
            deploy_file,
            bridge_checks: Arc::default(),
            serf,
            has_stopped_checks,
            token: None,
        }
    }

    /// A clone that changes an existing service only if the token has the right for its name at the time of the change.
    pub(crate) fn limited_to(&self, token: Option<Arc<Token>>) -> Self {
        Self { token, ..self.clone() }
    }

    // Reading

    /// The services and the checks of the node, with all changes that are in effect.
    pub fn announcement(&self) -> Announcement {
        self.shared.read(Local::announcement)
    }

    /// Like [`Self::announcement`], without the other services. `None` if no service has this ID.
    pub fn announcement_of(&self, id: &str) -> Option<Announcement> {
        self.shared.read(|local| local.announcement_of(id))
    }

    /// One service of [`Self::announcement`].
    pub fn service(&self, id: &str) -> Option<Service> {
        self.shared.read(|local| local.services().announced(id))
    }

    /// The ID of the service that has this one of [`Definition::check_ids`].
    pub(crate) fn service_of_check(&self, id: &str) -> Result<String, RegistryError> {
        let (service, _) = self.shared.read(|local| local.services().find_check(id))?;
        Ok(service)
    }

    pub(crate) fn node_checks(&self) -> Vec<Check> {
        self.shared.read(|local| local.services().tag_checks().cloned().collect())
    }

    /// The checks of the services that are neither drained nor failing, each with the ID of its service.
    pub(crate) fn checks_in_service(&self) -> Vec<(String, ServiceCheck)> {
        self.shared.read(|local| local.services().checks_in_service())
    }

    /// See [`Services::redirected_checks`].
    pub(crate) fn redirected_checks(&self) -> Vec<RedirectedCheck> {
        self.shared.read(|local| local.services().redirected_checks())
    }

    /// Whether a service without a check has accepted connections before a deploy, so that it must keep doing that.
    pub(crate) fn was_listening(&self, service: &Service) -> bool {
        self.deploy_file.was_listening(&record_key(service))
    }

    /// Changes whenever the node has announced its services or its tags.
    pub fn announcements(&self) -> watch::Receiver<()> {
        self.shared.announcements.subscribe()
    }

    /// See [`Local::runs_deploy_command`].
    pub(crate) fn runs_deploy_command(&self) -> bool {
        self.shared.read(Local::runs_deploy_command)
    }

    /// Whether an alias check has its target on another node.
    pub fn has_remote_aliases(&self) -> bool {
        self.shared.read(Local::has_remote_aliases)
    }

    // Tags

    /// Deletes and then sets tags. Tags that are too long, or that the tags file does not take, change nothing.
    pub(crate) async fn change_tags(&self, delete: &[String], set: Tags) -> Result<Changed, TagsError> {
        self.request_tags(TagChange { delete: delete.to_vec(), set, drain_reason: None }).await
    }

    /// Drains the node, with a reason for all members. It may be empty.
    pub(crate) async fn drain_node(&self, reason: &str) -> Result<Changed, TagsError> {
        self.request_tags(TagChange::drain(reason)).await
    }

    // Services

    /// Adds a service, or replaces the registered one with its ID. A drain stays, and so do the states of equal checks.
    pub(crate) async fn register(&self, settings: ServiceSettings) -> Result<Registered, RegistryError> {
        let id = settings.effective_id().to_owned();
        let warning =
            self.define(move |_| Ok(Written::Native(settings.clone()).define(Origin::Client)?)).await?;
        Ok(Registered { id, warning })
    }

    /// Registers the service that `define` returns. No other registration changes that service in between. Returns a
    /// warning if a restart undoes that.
    pub(crate) async fn define(
        &self,
        define: impl Fn(&Services) -> Result<Definition, RegistryError> + Send + 'static,
    ) -> Result<Option<String>, RegistryError> {
        let token = self.token.clone();
        let checked = move |services: &Services| -> Result<Definition, RegistryError> {
            let definition = define(services)?;
            services
                .changed_by(&definition)
                .try_for_each(|id| check_right(token.as_deref(), services, id))?;
            Ok(definition)
        };
        self.request_services(|local, now| Ok(local.register(Box::new(checked), now))).await
    }

    /// Removes a registered service. A full disk does not prevent that, but causes a warning.
    pub(crate) async fn deregister(&self, id: &str) -> Result<Option<String>, RegistryError> {
        let token = self.token.clone();
        let guard = move |services: &Services, id: &str| check_right(token.as_deref(), services, id);
        self.request_services(|local, now| Ok(local.deregister(id, Some(Box::new(guard)), now))).await
    }

    /// Sets the services aside that come from the data directory, unless a client has registered them again.
    pub(crate) async fn drop_restored(&self) {
        let ids: Vec<String> =
            self.shared.read(|local| local.services().restored().map(str::to_owned).collect());
        if ids.is_empty() {
            return;
        }
        if let Err(error) = self.files.keep_services_aside().await {
            return log::warn!(target: "agent", "keeping the services of the original, because no copy of them can be saved: {error}");
        }

        for id in ids {
            // A client may register the service while this call waits for its turn.
            let guard = |services: &Services, id: &str| {
                if services.is_restored(id) { Ok(()) } else { Err(RegistryError::Configured(id.to_owned())) }
            };
            let _ = self
                .request_services(|local, now| Ok(local.deregister(&id, Some(Box::new(guard)), now)))
                .await;
        }
    }

    /// Records the report of an application for its `ttl` check with this name, or for all. The error is its note.
    pub(crate) async fn report(
        &self,
        id: &str,
        check: Option<&str>,
        result: Result<(), String>,
    ) -> Result<(), RegistryError> {
        let report = Report::OfService { id, check, result };
        let reported = self.request_services(|local, now| {
            check_right(self.token.as_deref(), local.services(), id)?;
            Ok(local.report(report, now))
        });
        reported.await.map(drop)
    }

    /// Records the report of an application for the `ttl` check that has this one of [`Definition::check_ids`].
    pub(crate) async fn report_check(&self, id: &str, outcome: Outcome) -> Result<(), RegistryError> {
        let report = Report::OfCheck { id, outcome };
        let reported = self.request_services(|local, now| {
            if let Ok((service, _)) = local.services().find_check(id) {
                check_right(self.token.as_deref(), local.services(), &service)?;
            }
            Ok(local.report(report, now))
        });
        reported.await.map(drop)
    }

    /// The ID of the check that receives the reports for this ID.
    pub fn reported_check(&self, id: &str) -> String {
        self.shared.read(|local| local.services().renamed_check(id).unwrap_or(id).to_owned())
    }

    /// Drains one service, or ends its drain. Returns a warning if a restart undoes that, or if its weight keeps it out.
    pub(crate) async fn set_drained(
        &self,
        id: &str,
        is_drained: bool,
    ) -> Result<Option<String>, RegistryError> {
        self.set_drain(id, is_drained, "").await
    }

    /// Like [`Self::set_drained`], with a reason for all members. An empty one leaves that of a drain as it is.
    pub(crate) async fn set_drain(
        &self,
        id: &str,
        is_drained: bool,
        reason: &str,
    ) -> Result<Option<String>, RegistryError> {
        let changed = self.request_services(|local, now| {
            self.check_traffic_right(local.services(), id)?;
            Ok(local.set_drain(id, is_drained, reason, now))
        });
        let warning = changed.await?;

        let Some(service) = self.service(id).filter(|service| !is_drained && service.is_drained) else {
            return Ok(warning);
        };
        let other = warning.map(|warning| format!("; {warning}")).unwrap_or_default();
        if service.listed_weight() > 0 {
            return Ok(Some(format!(
                "the service stays out of rotation: {}{other}",
                service.details().drain_reason
            )));
        }
        let word = shell_argument(id, "ID");
        Ok(Some(format!(
            "the service stays out of rotation, because its weight is 0: run `serf services weight {word} \
             reset` on its member{other}"
        )))
    }

    /// See [`MemberDrain::reason_on`].
    pub(crate) fn reason_for(&self, drain: &MemberDrain, sender: Option<&str>) -> String {
        self.shared.read(|local| drain.reason_on(local, sender))
    }

    /// Overrides the weight of one service, or with `None` restores it. Returns a warning if a restart undoes that.
    pub(crate) async fn set_weight(
        &self,
        id: &str,
        weight: Option<u16>,
    ) -> Result<Option<String>, RegistryError> {
        let changed = self.request_services(|local, now| {
            self.check_traffic_right(local.services(), id)?;
            Ok(local.set_weight(id, weight, now))
        });
        changed.await
    }

    /// Requests a release for the instances of the service with this name, or returns the progress of that request.
    pub(crate) async fn install(
        &self,
        service: &str,
        release: &Release,
        request: deploy::Request,
    ) -> Progress {
        let scripts = self.shared.read(|local| local.root_scripts_needed(service, release, &request));
        if let Some(progress) = self.bridge_checks.obstacle(service, release, scripts).await {
            return progress;
        }
        self.request(|local, now| local.request_release(service, release, &request, now))
    }

    // The agent

    /// See [`Local::note_command`].
    pub(crate) fn note_command(&self, command: &mut CommandWatch, is_listed: impl Fn(&Service) -> bool) {
        self.shared.change(|local, now| local.note_command(command, is_listed, now));
    }

    /// See [`Local::set_loopback_only`].
    pub(crate) fn set_loopback_only(&self, id: &str, is_loopback_only: bool) {
        self.shared.change(|local, _| local.set_loopback_only(id, is_loopback_only));
    }

    /// Gives the alias checks the statuses of their targets on other nodes.
    pub fn update_remote_aliases(&self, catalog: &Catalog) {
        self.shared.change(|local, now| local.update_remote_aliases(catalog, now));
    }

    /// Waits until an instance has a new question about its deploy.
    pub async fn new_deploy_question(&self) {
        self.shared.awaits_deploy_answer.notified().await;
    }

    /// See [`Local::has_deploy_question`].
    pub fn has_deploy_question(&self) -> bool {
        self.shared.read(Local::has_deploy_question)
    }

    /// See [`Local::answer_deploys`].
    pub fn answer_deploys(&self, catalog: &Catalog) {
        let down_for = super::deploys::down_times(&self.serf);
        self.shared.change(|local, _| local.answer_deploys(catalog, |name| down_for.get(name).copied()));
    }

    /// Waits until no check fails only for lack of a result, and the member state has the results.
    pub fn first_results(&self) -> impl Future<Output = ()> + use<> {
        let node = self.clone();
        async move {
            node.shared.first_results().await;
            node.announced().await;
        }
    }

    /// Checks that the node has room for the services of a reload, together with the registered ones.
    pub fn check_reload(&self, plan: &Plan) -> Result<(), NoRoomAfterReload> {
        self.shared.read(|local| local.check_reload(&reload_of(plan)))
    }

    /// Applies the tags, checks and services of a plan that [`Self::check_reload`] has accepted. The future waits until
    /// they are announced.
    ///
    /// After an error the tags and the checks both stay, because they share one size limit. The services are replaced.
    pub fn reload(
        &self,
        plan: &Plan,
    ) -> Result<impl Future<Output = Result<(), TagsError>> + use<>, TagsError> {
        let reply =
            self.shared.change(|local, now| local.reload(&reload_of(plan), now)).map_err(TagsError::of)?;

        let node = self.clone();
        Ok(async move {
            node.receive(reply).await.ok_or(TagsError::ShuttingDown)?.map_err(TagsError::of).map(drop)
        })
    }

    /// Checks that an agent with this configuration can keep all tags and registered services. It changes nothing.
    pub fn check_restart(&self, config: &Config) -> Result<(), NoRoomAfterReload> {
        self.shared.read(|local| local.check_restart(&local_config(config)))
    }

    /// Stops the checks, completes the earlier changes, and returns the state for the next agent.
    ///
    /// Changes fail from the first poll on. After the return, the node keeps its tags and its member state for good.
    pub async fn handover(&self) -> HandedLocal {
        let (closed_at, written) = self.shared.change(|local, now| (now, local.close(now)));

        let _ = self.has_stopped_checks.clone().wait_for(|has_stopped| *has_stopped).await;
        if timeout(HANDOVER_WAIT_MAX, self.receive(written)).await.is_err() {
            log::warn!(target: "agent", "restarting although a write has not ended after {HANDOVER_WAIT_MAX:?}");
        }

        let layout = Layout::of(&self.serf.member_states().local());
        self.shared.change(|local, _| local.handover(layout, closed_at))
    }

    /// Stops the checks, kills their commands, and completes the writes of `services.json`. Later changes fail.
    pub async fn finish(&self) {
        let saved = self.shared.change(|local, now| {
            local.stop(now);
            local.flush(Target::ServicesFile, now)
        });

        let _ = self.has_stopped_checks.clone().wait_for(|has_stopped| *has_stopped).await;
        self.receive(saved).await;
        if self.serf.has_locked_data_dir() {
            self.files.merge_services().await;
        }
    }

    /// Waits until the member state has all changes. A failure is logged, and the write is repeated.
    pub(super) async fn announced(&self) {
        let announced = self.shared.change(|local, now| local.flush(Target::MemberState, now));
        self.receive(announced).await;
    }

    // Requests

    pub(crate) async fn request_tags(&self, change: TagChange) -> Result<Changed, TagsError> {
        let reply = self.request(|local, now| local.change_tags(change, now));
        self.receive(reply).await.ok_or(TagsError::ShuttingDown)?.map_err(TagsError::of)
    }

    /// A token that may drain this node needs no right for the service.
    fn check_traffic_right(&self, services: &Services, id: &str) -> Result<(), RegistryError> {
        let own = self.serf.name().to_string();
        let token = self.token.as_deref().filter(|token| token.check_drain(&own).is_err());
        check_right(token, services, id)
    }

    async fn request_services(
        &self,
        change: impl FnOnce(&mut Local, Instant) -> Result<oneshot::Receiver<ServiceResult>, RegistryError>,
    ) -> ServiceResult {
        let reply = self.request(change)?;
        self.receive(reply).await.unwrap_or(Err(RegistryError::ShuttingDown))
    }

    fn request<T>(&self, change: impl FnOnce(&mut Local, Instant) -> T) -> T {
        // A node that is leaving would reject the change after it is stored.
        if self.serf.state() != NodeState::Alive {
            self.shared.change(Local::stop);
        }
        self.shared.change(change)
    }

    /// `None` if the task has ended before the reply.
    async fn receive<T>(&self, reply: oneshot::Receiver<T>) -> Option<T> {
        let mut task = self.has_stopped_checks.clone();
        let ended = async move { while task.changed().await.is_ok() {} };

        tokio::select! {
            biased;
            reply = reply => reply.ok(),
            () = ended => None,
        }
    }
}

/// Checks that a token has the right for the service with this ID. A free ID needs no right, and `None` has all.
fn check_right(token: Option<&Token>, services: &Services, id: &str) -> Result<(), RegistryError> {
    let need = match services.name_of(id) {
        Some(name) => Need::Name(Right::Service, name),
        // A check of the node takes all services out.
        None if id == NODE_ID => Need::RpcAuth,
        None => Need::AnyToken,
    };
    Ok(token.map_or(Ok(()), |token| token.check(need))?)
}

fn reload_of(plan: &Plan) -> Reload {
    Reload { tags: plan.tags.clone(), checks: plan.checks.clone(), services: plan.services.clone() }
}
