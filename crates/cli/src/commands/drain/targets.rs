//! The members and the instances that a drain is for.

use std::time::Duration;

use serfdom_client::Client;
use serfdom_client::remote::health::HealthStatus;
use serfdom_client::remote::services::{InstanceDocument, Selection, instances};
use tokio::time::timeout;

use super::COMMAND;
use crate::admin;
use crate::command::Result;
use crate::connect::{await_call, node_name, reconnect};
use crate::flags::Flags;
use crate::output::{escape_control, first_of, warn};
use crate::selector::{MemberSelector, names_of};
use crate::suggestion::Suggestion;

/// The drain of one ID needs no list of instances, so it waits only this long for one.
const LOOKUP_WAIT: Duration = Duration::from_secs(2);
const UNCHANGED: &str = "no drain was changed";

/// A member, or one of its instances.
pub(super) struct Target {
    /// `None` for the agent's own node.
    pub(super) node: Option<String>,
    pub(super) id: Option<String>,
}

impl Target {
    pub(super) fn subject(&self) -> String {
        escape_control(match (&self.node, &self.id) {
            (Some(node), Some(id)) => format!("The service '{id}' on '{node}'"),
            (Some(node), None) => format!("The member '{node}'"),
            (None, Some(id)) => format!("The service '{id}'"),
            (None, None) => "This node".to_owned(),
        })
    }

    /// `local` is the name of the agent's node.
    pub(super) fn covers(&self, instance: &InstanceDocument, local: &str) -> bool {
        self.node.as_deref().unwrap_or(local) == instance.node
            && self.id.as_ref().is_none_or(|id| *id == instance.id)
    }
}

#[derive(Default)]
pub(super) struct Plan {
    pub(super) targets: Vec<Target>,
    /// The instances that have the name of `-service`, but are left alone because another one has it as its ID.
    namesakes: Vec<InstanceDocument>,
}

impl Plan {
    /// Checks several targets in advance, so that a typo changes none. A single target reports its own error.
    pub(super) async fn request(agent: &Client, selector: &MemberSelector, flags: &Flags) -> Result<Self> {
        let is_checked =
            selector.may_select_several() || flags.is_on("dry-run") || flags.is_on("all-instances");
        let nodes = match is_checked && !selector.is_empty() {
            true => names_of(&selector.targets(agent, UNCHANGED).await?).into_iter().map(Some).collect(),
            false => vec![selector.nodes.first().cloned()],
        };

        let mut plan = Self::default();
        let Some(service) = flags.given_text("service") else {
            plan.targets.extend(nodes.into_iter().map(|node| Target { node, id: None }));
            return Ok(plan);
        };

        // On a connection of its own, a slow list cannot hold up the drain.
        let lookup = async { local_name_and_instances(&reconnect(flags).await?).await };
        let (local, all) = match is_checked {
            true => lookup.await?,
            false => timeout(LOOKUP_WAIT, lookup).await.ok().and_then(Result::ok).unwrap_or_default(),
        };
        for node in nodes {
            let name = node.as_deref().unwrap_or(&local);
            let own: Vec<_> = all.iter().filter(|instance| instance.node == name).collect();
            let mut ids = plan.choose(&own, &service, flags.is_on("all-instances"));

            let is_named = node.is_none() || !selector.nodes.is_empty();
            if ids.is_empty() && !is_checked {
                ids.push(service.clone());
            } else if ids.is_empty() && is_named {
                return Err(escape_control(format!(
                    "Error: '{name}' has no service '{service}'; {UNCHANGED}"
                ))
                .into());
            }
            plan.targets.extend(ids.into_iter().map(|id| Target { node: node.clone(), id: Some(id) }));
        }

        if plan.targets.is_empty() {
            return Err(escape_control(format!(
                "Error: no selected member has the service '{service}'; {UNCHANGED}"
            ))
            .into());
        }
        Ok(plan)
    }

    /// The IDs that `-service` means on one member. An ID wins, because scripts drain `web` while `web-green` serves.
    fn choose(&mut self, own: &[&InstanceDocument], service: &str, wants_all: bool) -> Vec<String> {
        let named = own.iter().copied().filter(|instance| instance.name.eq_ignore_ascii_case(service));
        if wants_all || !own.iter().any(|instance| instance.id == service) {
            return named.map(|instance| instance.id.clone()).collect();
        }

        self.namesakes.extend(named.filter(|instance| instance.id != service).cloned());
        vec![service.to_owned()]
    }

    /// Names the instances of the service that stay in the opposite state.
    pub(super) fn warn_of_namesakes(&self, drained: bool, flags: &Flags) {
        let stays = |it: &&InstanceDocument| match drained {
            true => it.available,
            false => it.status() == Some(HealthStatus::Drained) && it.weight > 0,
        };
        let names: Vec<_> =
            self.namesakes.iter().filter(stays).map(|it| format!("'{}' on '{}'", it.id, it.node)).collect();
        if names.is_empty() {
            return;
        }

        let state = if drained { "still get traffic" } else { "are still drained" };
        warn(&format!(
            "other instances of this service {state}: {}. To include them, run `{}`",
            first_of(&names, admin::NAMED_MAX),
            Suggestion::of(&COMMAND, flags).with("all-instances", "true")
        ));
    }
}

pub(super) async fn local_name_and_instances(agent: &Client) -> Result<(String, Vec<InstanceDocument>)> {
    let all = await_call("Error retrieving services", instances(agent, &Selection::default())).await?;
    Ok((node_name(agent).await?.to_string(), all))
}
