//! Where the agent is, and which members are local to it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serfdom::proto::serf::is_site_name;

use super::instance::Instance;
use super::node::Node;

/// The tag with the site of a member.
pub(crate) const SITE_TAG: &str = "site";
/// The tag with the zone of a member.
pub(crate) const ZONE_TAG: &str = "zone";

/// The settings `site`, `zone`, `site_failover` and `local_minimum`. Without a site, all members are local.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Locality {
    pub(crate) site: Option<String>,
    pub(crate) zone: Option<String>,
    /// The sites that are added to the own one, in this order.
    pub(crate) failover: Vec<String>,
    /// The number of available instances that a group needs, at least 1.
    pub(crate) minimum: usize,
}

/// A set of members around the agent. Each group includes all lower ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Group {
    /// The own zone of the own site.
    Zone,
    /// The own site.
    Site,
    /// The own site, and the failover sites up to this index.
    Failover(usize),
    /// All members.
    All,
}

impl Default for Locality {
    fn default() -> Self {
        Self { site: None, zone: None, failover: Vec::new(), minimum: 1 }
    }
}

impl Locality {
    /// The site of a member, in lower case. A member without a valid tag is in the agent's site. `None` if the agent
    /// has no site.
    pub(crate) fn site_of(&self, node: &Node) -> Option<String> {
        let own = self.site.as_ref()?;
        let tagged = node.tags.get(SITE_TAG).map(str::to_ascii_lowercase);
        Some(tagged.filter(|name| is_site_name(name)).unwrap_or_else(|| own.clone()))
    }

    /// The groups of this agent, the smallest first.
    pub(crate) fn groups(&self) -> Vec<Group> {
        let mut groups = Vec::new();
        if self.site.is_some() {
            if self.zone.is_some() {
                groups.push(Group::Zone);
            }
            groups.push(Group::Site);
            groups.extend((0..self.failover.len()).map(Group::Failover));
        }

        groups.push(Group::All);
        groups
    }

    /// The smallest group that includes a member.
    pub(crate) fn group_of(&self, node: &Node) -> Group {
        let Some(site) = self.site_of(node) else { return Group::All };
        if self.site.as_ref() != Some(&site) {
            let index = self.failover.iter().position(|other| *other == site);
            return index.map_or(Group::All, Group::Failover);
        }

        match (&self.zone, node.tags.get(ZONE_TAG)) {
            (Some(own), Some(zone)) if zone.eq_ignore_ascii_case(own) => Group::Zone,
            _ => Group::Site,
        }
    }

    /// The first group that has enough instances, or else [`Group::All`]. The argument has the member of each instance
    /// that is in service. Unreachable members do not count.
    pub(crate) fn group_in_use<'a>(&self, in_service: impl IntoIterator<Item = &'a Node>) -> Group {
        let mut counts = BTreeMap::<Group, usize>::new();
        for node in in_service.into_iter().filter(|node| node.outage.is_none()) {
            *counts.entry(self.group_of(node)).or_default() += 1;
        }

        let mut total = 0;
        for (group, count) in counts {
            total += count;
            if total >= self.minimum {
                return group;
            }
        }
        Group::All
    }

    /// Keeps the instances, with any status, that are in the group in use of their service.
    pub(crate) fn retain_local(&self, selection: &mut Vec<Instance<'_>>) {
        if self.site.is_none() {
            return;
        }

        let mut in_service = BTreeMap::<String, Vec<&Node>>::new();
        for instance in selection.iter().filter(|instance| instance.is_in_service()) {
            in_service.entry(instance.service.lower_name()).or_default().push(instance.node);
        }
        let in_use: BTreeMap<String, Group> =
            in_service.into_iter().map(|(name, nodes)| (name, self.group_in_use(nodes))).collect();

        selection.retain(|instance| {
            let group = in_use.get(&instance.service.lower_name());
            group.is_none_or(|group| self.group_of(instance.node) <= *group)
        });
    }
}
