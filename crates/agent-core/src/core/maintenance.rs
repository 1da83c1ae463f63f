//! Drains, weights and restarts of any member. The agent executes those of its own node, and passes the others on.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serfdom::proto::serf::{Calls, Failure, Readiness};
use serfdom::trust::Right;
use serfdom::{Name, RequestError, Status, Tags};
use serfdom_client::remote::maintenance::{AgentStatus, AppliedWeight, ErrorKind, MaintenanceError};
use serfdom_client::remote::reload::ReloadReport;
use serfdom_client::remote::wire::{
    DRAIN_TIMEOUT, MemberDrain, MemberWeight, RESTART_TIMEOUT, RestartRequest, STATUS_TIMEOUT, UNKNOWN_CALL,
    name,
};
use serfdom_config::grants::with_grant;
use serfdom_discovery::health::DRAINED_TAG;
use serfdom_discovery::history::action::Action;
use serfdom_discovery::history::entry::Change;
use serfdom_discovery::local::error::RegistryError;
use serfdom_discovery::local::replies::Changed;
use serfdom_discovery::maintenance::{service_error, validate_reason};
use serfdom_discovery::problems::reported::HIDDEN;
use serfdom_support::text::{logged_name, lossy};

use super::local::error::TagsError;
use super::local::handle::LocalNode;
use super::local::loopback;
use super::minimum::Target;
use super::peers::PeerError;
use super::restart::RestartError;
use super::{Core, peers};

type Result<T> = std::result::Result<T, MaintenanceError>;

/// The calls of clients. `member` is `None` for this node.
impl Core {
    pub(crate) async fn member_status(&self, member: Option<&str>) -> Result<AgentStatus> {
        match self.other_member(member) {
            Some(member) => self.pass_on(&member, name::MAINTENANCE_STATUS, &(), STATUS_TIMEOUT).await,
            None => Ok(self.agent_status()),
        }
    }

    pub(crate) async fn restart_member(&self, member: Option<&str>, request: &RestartRequest) -> Result<()> {
        match self.other_member(member) {
            Some(member) => self.pass_on(&member, name::MAINTENANCE_RESTART, request, RESTART_TIMEOUT).await,
            None => self.restart_own_run(request, "this machine").await,
        }
    }

    pub(crate) async fn reload_member(&self, member: Option<&str>) -> Result<ReloadReport> {
        match self.other_member(member) {
            Some(member) if self.serf.member(&member).is_some_and(|it| !it.accepts_calls()) => {
                Err(unsupported(&member))
            }
            Some(member) => self.pass_on(&member, name::MAINTENANCE_RELOAD, &(), DRAIN_TIMEOUT).await,
            None => self
                .reloads
                .request()
                .await
                .map_err(|error| MaintenanceError::new(ErrorKind::Rejected, error)),
        }
    }

    /// Returns a warning if a restart undoes the change. `local` is this node with the rights of the client.
    pub(crate) async fn drain_member(
        &self,
        local: &LocalNode,
        member: Option<&str>,
        drain: &MemberDrain,
    ) -> Result<Option<String>> {
        validate_reason(&drain.reason)?;

        // A machine may always take itself out.
        let Some(member) = self.other_member(member) else {
            return self.apply_drain(local, drain, None).await;
        };

        let call = self.pass_on::<Option<String>>(&member, name::MAINTENANCE_DRAIN, drain, DRAIN_TIMEOUT);
        if !drain.drained || drain.allow_outage {
            return call.await;
        }

        let target = Target { member: &member, id: drain.service.as_deref() };
        self.keeping_minimums(target, call, |warning| warning).await
    }

    /// `local` is this node with the rights of the client.
    pub(crate) async fn set_member_weight(
        &self,
        local: &LocalNode,
        member: Option<&str>,
        change: &MemberWeight,
        token: Option<&str>,
    ) -> Result<AppliedWeight> {
        let Some(member) = self.other_member(member) else {
            return self.apply_weight(local, change, self.name(), token).await;
        };

        let call = self.pass_on::<AppliedWeight>(&member, name::MAINTENANCE_WEIGHT, change, DRAIN_TIMEOUT);
        if change.weight != Some(0) || change.allow_outage {
            return call.await;
        }

        let target = Target { member: &member, id: Some(change.service.as_str()) };
        self.keeping_minimums(target, call, |applied| &mut applied.warning).await
    }

    /// The versions of Serfdom that the members announce, by name.
    pub(crate) fn member_versions(&self) -> BTreeMap<String, String> {
        let members = self.members();
        members.iter().filter_map(|it| Some((lossy(it.name.as_bytes()), it.agent_version()?))).collect()
    }

    fn other_member(&self, member: Option<&str>) -> Option<Name> {
        member.map(Name::from).filter(|member| member != self.name())
    }

    async fn pass_on<T: DeserializeOwned>(
        &self,
        member: &Name,
        call: &str,
        body: &impl Serialize,
        timeout: Duration,
    ) -> Result<T> {
        if self.serf.member(member.clone()).is_none() {
            let complete = self.catalog().require(Readiness::HasMembers).await;
            complete.map_err(|error| MaintenanceError::new(ErrorKind::Unanswered, error))?;
        }

        match self.serf.member(member.clone()) {
            None => return Err(unknown_member(member)),
            Some(listed) if listed.status != Status::Alive => return Err(gone(member)),
            // A program with the library would take the call for a request of its own.
            Some(listed) if !listed.answers(Calls::Maintenance) => return Err(unsupported(member)),
            Some(_) => {}
        }
        // The member would refuse the call too, but would also report it as an alarm.
        if let Some(role) = self.own_role().filter(|_| call != name::MAINTENANCE_STATUS) {
            let allowed = role.require(Right::Maintain, member.as_bytes());
            allowed.map_err(|error| MaintenanceError::new(ErrorKind::Disabled, with_grant(&error)))?;
        }

        let response = peers::call::<Result<T>>(&self.serf, member, call, body, timeout).await;
        response.map_err(|error| peer_error(member, &error))?
    }
}

/// The calls of other agents, and their effect on this one.
impl Core {
    pub(crate) fn agent_status(&self) -> AgentStatus {
        let mut status = AgentStatus::default();
        status.run_id = self.run_id();
        status.version = env!("CARGO_PKG_VERSION").to_owned();
        status.not_ready = self.check_ready().err().map(|reason| reason.to_string());
        status.is_restarting = self.restarts().is_under_way();
        status.restart_failure = self.restarts().failure();
        status.listening_ports = loopback::public_ports(&self.local().announcement().services);
        status
    }

    /// Errors and warnings can quote the files, so they stay on this machine.
    pub(crate) async fn reload_for_peer(&self, sender: &Name) -> Result<ReloadReport> {
        log::info!(target: "agent", "a member has requested a reload: from={}", logged_name(sender.as_bytes()));

        let mut report = self.reload_member(None).await?;
        for texts in [&mut report.errors, &mut report.next_start_errors, &mut report.warnings] {
            texts.truncate(1);
            texts.fill(HIDDEN.to_owned());
        }
        Ok(report)
    }

    /// For a reload.
    pub fn set_remote_maintenance_disabled(&self, is_disabled: bool) {
        self.is_remote_maintenance_disabled.send_replace(is_disabled);
    }

    pub(crate) fn is_remote_maintenance_disabled(&self) -> bool {
        *self.is_remote_maintenance_disabled.borrow()
    }

    pub(crate) async fn restart_own_run(&self, request: &RestartRequest, by: &str) -> Result<()> {
        // The caller has repeated a call whose response was lost.
        if request.run_id != self.run_id() {
            return Ok(());
        }

        if self.local().runs_deploy_command() {
            let message = "a restart would interrupt a deploy on this machine, or the retry of a failed one; try again when it has ended";
            return Err(MaintenanceError::new(ErrorKind::Rejected, message));
        }
        self.restarts().request(by).await.map_err(|error| match error {
            RestartError::Unsupported => MaintenanceError::new(ErrorKind::Unsupported, error),
            _ => MaintenanceError::new(ErrorKind::Rejected, error),
        })
    }

    pub(crate) async fn apply_weight(
        &self,
        local: &LocalNode,
        change: &MemberWeight,
        sender: &Name,
        token: Option<&str>,
    ) -> Result<AppliedWeight> {
        let id = &change.service;
        let failure = |error| service_error(self.name(), &error);

        let before = local.service(id).map(|service| service.listed_weight());
        let mut applied = AppliedWeight::default();
        applied.warning = local.set_weight(id, change.weight).await.map_err(failure)?;
        let service = local.service(id).ok_or_else(|| failure(RegistryError::Unknown(id.clone())))?;
        applied.weight = service.listed_weight();

        if let Some(before) = before.filter(|before| *before != applied.weight) {
            let (sender, token) = (Some(sender.to_string()), token.map(str::to_owned));
            let action = Action { sender, token, ..Action::of_weight(before, &service) };
            self.history.record_action(Change::WeightChanged, action);
        }
        Ok(applied)
    }

    /// `sender` is another member.
    pub(crate) async fn apply_drain(
        &self,
        local: &LocalNode,
        drain: &MemberDrain,
        sender: Option<&str>,
    ) -> Result<Option<String>> {
        let reason = &local.reason_for(drain, sender);
        if let Some(id) = &drain.service {
            let changed = local.set_drain(id, drain.drained, reason).await;
            return changed.map_err(|error| service_error(self.name(), &error));
        }

        let changed = if drain.drained {
            local.drain_node(reason).await
        } else {
            local.change_tags(&[DRAINED_TAG.to_owned()], Tags::new()).await
        };
        match changed {
            Ok(Changed::Drain { warning }) => Ok(warning),
            Ok(Changed::OtherTags) => Ok(None),
            Err(error) => Err(tags_error(&error)),
        }
    }
}

fn unknown_member(member: &Name) -> MaintenanceError {
    let member = logged_name(member.as_bytes());
    let message = format!("there is no member '{member}'; `serf members` lists the names");
    MaintenanceError::new(ErrorKind::NotFound, message)
}

fn gone(member: &Name) -> MaintenanceError {
    let message = format!("the member '{}' has failed or left", logged_name(member.as_bytes()));
    MaintenanceError::new(ErrorKind::Gone, message)
}

fn unsupported(member: &Name) -> MaintenanceError {
    let message = format!(
        "the member '{}' runs HashiCorp's Serf, an earlier Serfdom or an embedded node that lacks this call; \
         upgrade it, or drain or restart it on its machine. An embedded node needs the feature 'services' for drains \
         and weights, and cannot be restarted",
        logged_name(member.as_bytes())
    );
    MaintenanceError::new(ErrorKind::Unsupported, message)
}

fn peer_error(member: &Name, error: &PeerError) -> MaintenanceError {
    let cause = match error {
        PeerError::Node(serfdom::Error::Failed(Failure::Request(cause))) => match cause {
            RequestError::Unsupported(_) => return unsupported(member),
            RequestError::Rejected(reason) if reason.starts_with(UNKNOWN_CALL) => return unsupported(member),
            RequestError::NoMember(_) => return gone(member),
            _ => cause.to_string(),
        },
        _ => error.to_string(),
    };

    let message = format!("no result from '{}': {cause}", logged_name(member.as_bytes()));
    MaintenanceError::new(ErrorKind::Unanswered, message)
}

fn tags_error(error: &TagsError) -> MaintenanceError {
    let kind = match error {
        TagsError::TooLong
        | TagsError::NoRoomForChecks
        | TagsError::NoRoomForServices
        | TagsError::FromSetting(_) => ErrorKind::Invalid,
        TagsError::NotSaved(_) => ErrorKind::NotSaved,
        TagsError::ShuttingDown | TagsError::NotAnnounced(_) => ErrorKind::Unanswered,
    };
    MaintenanceError::new(kind, error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agent_without_the_call_is_unsupported() {
        let kind = |reason: &str| {
            let rejected = Failure::Request(RequestError::Rejected(reason.to_owned()));
            peer_error(&Name::from("b"), &PeerError::Node(serfdom::Error::Failed(rejected))).kind
        };

        assert_eq!(
            kind("this agent does not have the call 'maintenance-drain'; upgrade it"),
            ErrorKind::Unsupported
        );
        assert_eq!(kind("too many requests"), ErrorKind::Unanswered);
    }
}
