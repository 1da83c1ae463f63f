//! Lists the checks and drains of members.

use std::collections::BTreeSet;
use std::sync::Arc;

use serfdom::{Member, Name, Status};
use serfdom_client::remote::health::{HealthItem, HealthStatus};
use serfdom_discovery::catalog::survey::Survey;
use serfdom_discovery::node::Node;
use serfdom_discovery::service::announcement::{Announcement, is_allowed};
use serfdom_support::text::quote;
use tokio::task::{JoinError, spawn_blocking};

use super::Core;
use super::trust::with_signed_tags;
use crate::history::CheckErrors;
use crate::model::health_item::health_items;
use crate::model::trust::announced_state;

/// The agent has no checks of a member.
#[derive(Debug, thiserror::Error)]
pub enum NoHealth {
    #[error("unknown member {}: `serf members` lists the names", quote(.0.as_bytes()))]
    Unknown(Name),
    #[error("the status of {} is {}; `serf history` lists its last checks", quote(.0.as_bytes()), .1.as_str())]
    Gone(Name, Status),
}

impl Core {
    /// All checks, drains and services of a member, or else of this node.
    pub(crate) fn health_of(
        &self,
        name: Option<Name>,
        errors: CheckErrors,
    ) -> Result<Vec<HealthItem>, NoHealth> {
        let name = name.unwrap_or_else(|| self.name().clone());
        let Some(member) = self.serf.member(name.clone()) else { return Err(NoHealth::Unknown(name)) };
        if matches!(member.status, Status::Failed | Status::Left) {
            return Err(NoHealth::Gone(name, member.status));
        }

        let node = if name == *self.name() {
            node_of(&member, self.own_announcement(errors))
        } else {
            let state = announced_state(&self.serf, &name).unwrap_or_default();
            node_of(&with_signed_tags(&self.serf, &member), state.decode())
        };
        Ok(node.as_ref().map(health_items).unwrap_or_default())
    }

    /// The failing checks and the drains of the live members, sorted by member.
    pub(crate) async fn health_problems(
        self: Arc<Self>,
        errors: CheckErrors,
    ) -> Result<Vec<HealthItem>, JoinError> {
        let catalog = self.catalog.current().await;
        spawn_blocking(move || {
            let nodes = self.affected(&self.catalog.survey(&catalog), errors);
            let items = nodes.iter().flat_map(|node| health_items(node));
            items.filter(|item| item.status().is_some_and(HealthStatus::is_problem)).collect()
        })
        .await
    }

    /// The affected members of a survey that are listed as alive. This node's own state is newer than its announcement.
    pub(super) fn affected(&self, survey: &Survey, errors: CheckErrors) -> Vec<Arc<Node>> {
        let silent: BTreeSet<_> = self.serf.silent_members().into_iter().map(|member| member.name).collect();
        let mut nodes = survey.affected.clone();
        nodes.retain(|node| node.id != *self.name() && !silent.contains(&node.id));

        let (mut announcement, role) = (self.own_announcement(errors), self.own_role());
        announcement.services.retain(|service| is_allowed(&service.name, role.as_ref()));
        let own = self.serf.local_member().and_then(|member| node_of(&member, announcement));
        if let Some(own) = own.filter(|own| own.is_alive() && own.is_affected()) {
            nodes.insert(nodes.partition_point(|node| node.name < own.name), Arc::new(own));
        }
        nodes
    }

    /// The errors of this node's own checks can have the output of their commands.
    fn own_announcement(&self, errors: CheckErrors) -> Announcement {
        let mut announcement = self.local.announcement();
        for check in
            announcement.node_checks.iter_mut().filter(|it| it.is_failing && errors == CheckErrors::Included)
        {
            if let Some(error) = self.history.check_error(&check.name) {
                check.error = error;
            }
        }
        announcement
    }
}

fn node_of(member: &Member, announcement: Announcement) -> Option<Node> {
    Some(Node::of(member)?.with_announcement(announcement))
}
