//! What a client that follows the cluster polls: whether the agent's view is whole, and whether it has changed.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::mem::discriminant;

use serde::Serialize;
use serfdom::Serf;
use serfdom::proto::serf::Certainty;
use serfdom_templates::failures::Step;
use utoipa::ToSchema;

use super::Core;

/// The state of the agent's view of its cluster.
#[derive(Serialize, ToSchema)]
pub struct Summary {
    /// Name of the agent's node.
    node: String,
    /// Version of Serfdom.
    version: &'static str,
    /// `off` without a key. `partial` if the agent has a key, but accepts or sends plain messages. Otherwise `enforced`.
    encryption: &'static str,
    /// `members` or `services` until the agent has these of its cluster, then `null`.
    awaits: Option<&'static str>,
    /// Whether the agent reaches none of its peers. Service discovery then keeps the members that it lists as failed.
    cut_off: bool,
    /// Whether the agent has stopped waiting for most of its cluster, and serves what it has.
    possibly_stale: bool,
    /// The setting `site` of the agent, or `null`.
    site: Option<String>,
    /// The setting `dns_domain` of the agent.
    dns_domain: String,
    /// The other sites that the agent cannot reach, sorted.
    lost_sites: Vec<String>,
    /// Changes with the member list. Compare it only for equality.
    members_revision: String,
    /// Changes with the key-value store. Compare it only for equality, and not across a restart of the agent.
    values_revision: String,
    /// Whether the agent has caught up with the key-value store of its cluster.
    values_confirmed: bool,
    /// For how many seconds the agent has failed to fetch newer values from its peers, or `null`.
    values_lag_seconds: Option<u64>,
    /// The templates of this agent, and of `serf render` on it, whose last update has failed.
    failing_templates: Vec<FailingTemplate>,
}

/// A template that fails. Only `serf doctor` has its error, which may be secret.
#[derive(Serialize, ToSchema)]
struct FailingTemplate {
    /// Path of the file that it writes.
    file: String,
    /// What has failed: `join`, `needs`, `render`, `write`, `check` or `then`. Later versions may add words.
    #[schema(value_type = String)]
    step: Step,
}

impl Core {
    pub fn summary(&self) -> Summary {
        let gauges = self.serf.stats().gauges;
        let encryption = match (gauges.encrypted, self.enforces_encryption) {
            (false, _) => "off",
            (true, false) => "partial",
            (true, true) => "enforced",
        };
        let knowledge = self.serf.knowledge();
        let parts = [("members", knowledge.members), ("services", knowledge.services)];
        let awaits = parts.into_iter().find(|(_, certainty)| !certainty.is_whole()).map(|(name, _)| name);
        let failures = self.template_failures.by_file().into_iter();

        Summary {
            node: self.name().to_string(),
            version: env!("CARGO_PKG_VERSION"),
            encryption,
            awaits,
            cut_off: gauges.cut_off,
            possibly_stale: gauges.possibly_stale,
            site: self.catalog.locality().site.clone(),
            dns_domain: self.dns_domain.clone(),
            lost_sites: self.serf.lost_sites(),
            members_revision: format!("{:x}", hash_members(&self.serf)),
            values_revision: self.values.version().number().to_string(),
            values_confirmed: knowledge.values == Certainty::Confirmed,
            values_lag_seconds: self.serf.values().status().lag.map(|lag| lag.as_secs()),
            failing_templates: failures.map(|(file, step)| FailingTemplate { file, step }).collect(),
        }
    }
}

/// The time of a condition is left out: its conversion to a date differs slightly from call to call.
fn hash_members(serf: &Serf) -> u64 {
    let mut hasher = DefaultHasher::new();
    for (member, condition) in serf.conditions() {
        (member.name.as_bytes(), &member.addr, &member.meta, discriminant(&member.status)).hash(&mut hasher);
        (condition.is_unreachable, condition.cause.as_str()).hash(&mut hasher);
    }
    // A member's invitation can arrive after the member.
    for verified in serf.trust().members() {
        (verified.member.name.as_bytes(), verified.role.name()).hash(&mut hasher);
    }
    hasher.finish()
}
