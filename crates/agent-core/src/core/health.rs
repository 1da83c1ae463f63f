//! Lists the checks and drains of members. It reads the member states directly: the catalog would keep its memory
//! after the request, and does not exist before the join.

use serfdom::proto::vec_map::VecMap;
use serfdom::{Member, Name, Status};
use serfdom_client::remote::health::{HealthItem, HealthStatus};
use serfdom_discovery::health::verdict_of_meta;
use serfdom_discovery::node::Node;
use serfdom_discovery::service::announcement::{AnnouncedState, Announcement, is_allowed};
use serfdom_support::text::quote;

use super::Core;
use super::trust::with_signed_tags;
use crate::history::{CheckErrors, History};
use crate::model::health_item::health_items;
use crate::model::trust::{announced_state, with_role};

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

        if name == *self.name() {
            let announcement = self.local.announcement();
            if errors == CheckErrors::Included {
                return Ok(local_items(&member, announcement, &self.history));
            }
            return Ok(items(&member, announcement));
        }
        let state = announced_state(&self.serf, &name).unwrap_or_default();
        Ok(items(&with_signed_tags(&self.serf, &member), state.decode()))
    }

    /// Returns a function that lists the failing checks and the drains of the live members, sorted by member. It
    /// decodes all member states, so another thread should call it.
    pub(crate) fn health_problems(&self, errors: CheckErrors) -> impl FnOnce() -> Vec<HealthItem> + use<> {
        let local = self.name().clone();
        let mut own = self.health_of(None, errors).unwrap_or_default();
        let role = self.own_role();
        own.retain(|item| item.service.as_ref().is_none_or(|name| is_allowed(name, role.as_ref())));

        let members = self.members();
        // Until the node has the states of its cluster, the tags count alone.
        let mut states = VecMap::new();
        for (member, state) in self.serf.member_states().list().unwrap_or_default() {
            states.extend(with_role(&self.serf, &member.name, state).map(|state| (member.name, state)));
        }

        move || {
            let mut problems = Vec::new();
            for member in members.iter().filter(|member| member.status == Status::Alive) {
                let all = if member.name == local {
                    std::mem::take(&mut own)
                } else {
                    items_if_affected(member, states.get(&member.name))
                };
                problems.extend(
                    all.into_iter().filter(|item| item.status().is_some_and(HealthStatus::is_problem)),
                );
            }
            problems
        }
    }
}

/// The items of a member, or none if all is well. That saves decoding the tags of most members.
fn items_if_affected(member: &Member, state: Option<&AnnouncedState>) -> Vec<HealthItem> {
    let announcement = state.map(AnnouncedState::decode).unwrap_or_default();

    let verdict = verdict_of_meta(member) | announcement.verdict();
    if verdict.is_empty() { Vec::new() } else { items(member, announcement) }
}

/// The errors of this node's own checks have the output of their commands.
fn local_items(member: &Member, mut announcement: Announcement, history: &History) -> Vec<HealthItem> {
    for check in announcement.node_checks.iter_mut().filter(|check| check.is_failing) {
        if let Some(error) = history.check_error(&check.name) {
            check.error = error;
        }
    }
    items(member, announcement)
}

fn items(member: &Member, announcement: Announcement) -> Vec<HealthItem> {
    let Some(node) = Node::of(member) else { return Vec::new() };
    health_items(&node.with_announcement(announcement), member.addr.to_string())
}
