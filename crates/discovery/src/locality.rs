//! Where the agent is, and which members are local to it.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serfdom_proto::serf::is_site_name;

use crate::instance::Instance;
use crate::node::Node;

/// The tag with the site of a member.
pub const SITE_TAG: &str = "site";
/// The tag with the zone of a member.
pub const ZONE_TAG: &str = "zone";

/// The settings `site`, `zone`, `site_failover` and `local_minimum`. Without a site, all members are local.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Locality {
    pub site: Option<String>,
    pub zone: Option<String>,
    /// The sites to fall back on when the agent's own has too few instances, in this order.
    pub failover: Vec<String>,
    /// The number of available instances that a group needs, at least 1.
    pub minimum: usize,
}

/// A set of members around the agent. Each group includes all lower ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Group {
    /// The agent's zone within its site.
    Zone,
    /// The agent's site.
    Site,
    /// The agent's site, and the failover sites up to this index.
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
    pub fn site_of(&self, node: &Node) -> Option<String> {
        self.site_of_tag(node.tags.get(SITE_TAG)).map(Cow::into_owned)
    }

    /// Whether [`Self::site_of`] a member is this one. It allocates nothing for a valid tag.
    pub fn is_in_site(&self, node: &Node, site: &str) -> bool {
        self.site_of_tag(node.tags.get(SITE_TAG)).is_some_and(|found| found == site)
    }

    fn site_of_tag<'a>(&'a self, tag: Option<&'a str>) -> Option<Cow<'a, str>> {
        let own = self.site.as_deref()?;
        let tag = tag.unwrap_or(own);
        if is_site_name(tag) {
            return Some(Cow::Borrowed(tag));
        }

        let lower = tag.to_ascii_lowercase();
        Some(if is_site_name(&lower) { Cow::Owned(lower) } else { Cow::Borrowed(own) })
    }

    /// The groups of this agent, the smallest first.
    pub fn groups(&self) -> Vec<Group> {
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

    /// The name of one of [`Self::groups`] for operators, such as `sites ams, fra`.
    pub fn describe(&self, group: Group) -> String {
        let site = self.site.as_deref().unwrap_or_default();
        match group {
            Group::Zone => format!("zone {}", self.zone.as_deref().unwrap_or_default()),
            Group::Site => format!("site {site}"),
            Group::Failover(last) => format!("sites {site}, {}", self.failover[..=last].join(", ")),
            Group::All => "all".to_owned(),
        }
    }

    /// The smallest group that includes a member.
    pub fn group_of(&self, node: &Node) -> Group {
        self.group_of_tags(node.tags.get(SITE_TAG), node.tags.get(ZONE_TAG))
    }

    /// Like [`Self::group_of`], for the values of a member's tags `site` and `zone`.
    pub fn group_of_tags(&self, site: Option<&str>, zone: Option<&str>) -> Group {
        let Some(site) = self.site_of_tag(site) else { return Group::All };
        let site: &str = &site;
        if self.site.as_deref() != Some(site) {
            let index = self.failover.iter().position(|other| other == site);
            return index.map_or(Group::All, Group::Failover);
        }

        match (&self.zone, zone) {
            (Some(own), Some(zone)) if zone.eq_ignore_ascii_case(own) => Group::Zone,
            _ => Group::Site,
        }
    }

    /// The smallest group that has enough instances, or else [`Group::All`]. The argument has the member of
    /// each [dependable](Instance::is_dependable) instance.
    pub fn group_in_use<'a>(&self, dependable: impl IntoIterator<Item = &'a Node>) -> Group {
        self.first_sufficient(dependable.into_iter().map(|node| self.group_of(node)))
    }

    /// Like [`Self::group_in_use`], but the argument has the smallest group of each instance that counts.
    pub fn first_sufficient(&self, groups: impl IntoIterator<Item = Group>) -> Group {
        let mut counts = BTreeMap::<Group, usize>::new();
        for group in groups {
            *counts.entry(group).or_default() += 1;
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

    /// For each service, keeps the instances of any status that are in the smallest group with enough
    /// dependable ones.
    pub fn retain_local(&self, selection: &mut Vec<Instance<'_>>) {
        if self.site.is_none() {
            return;
        }

        let mut dependable = BTreeMap::<String, Vec<&Node>>::new();
        for instance in selection.iter().filter(|instance| instance.is_dependable()) {
            dependable.entry(instance.service.lower_name()).or_default().push(instance.node);
        }
        let in_use: BTreeMap<String, Group> =
            dependable.into_iter().map(|(name, nodes)| (name, self.group_in_use(nodes))).collect();

        selection.retain(|instance| {
            let group = in_use.get(&instance.service.lower_name());
            group.is_none_or(|group| self.group_of(instance.node) <= *group)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::Locality;
    use crate::testing::{catalog_with_outages, locality};

    const MEMBERS: [&str; 6] = [
        "a 10.0.0.1 alive site=ams zone=Z1 | web 80",
        "b 10.0.0.2 alive site=AMS zone=z2 | web 80",
        "c 10.0.0.3 alive site=fra zone=z1 | web 80",
        "d 10.0.0.4 alive site=lon | web 80",
        "e 10.0.0.5 alive site=nyc | web 80",
        "f 10.0.0.6 alive site=nyc | web 80",
    ];

    /// The members of the available local instances.
    fn local(locality: Locality, members: &[impl AsRef<str>], unreachable: &[&str]) -> String {
        let catalog = catalog_with_outages(members, unreachable).with_locality(locality.into());
        let mut instances = catalog.local_instances(|_, _| true);
        instances.retain(|instance| instance.is_available());
        instances.iter().map(|instance| instance.node.name.as_str()).collect()
    }

    #[test]
    fn answer_widens_as_instances_fail() {
        let mut members = MEMBERS.map(String::from);
        for (position, wanted) in ["a", "b", "c", "d", "ef", "f"].into_iter().enumerate() {
            assert_eq!(local(locality(), &members, &[]), wanted);
            members[position].push_str(" failing");
        }
    }

    #[test]
    fn group_needs_the_minimum_of_reachable_instances() {
        let with_minimum = |minimum| Locality { minimum, ..locality() };

        assert_eq!(local(with_minimum(2), &MEMBERS, &[]), "ab");
        assert_eq!(local(with_minimum(2), &MEMBERS, &["a 1 silent"]), "bc");
        assert_eq!(local(with_minimum(3), &MEMBERS, &["c 1 site"]), "abd");
        assert_eq!(local(with_minimum(9), &MEMBERS, &[]), "abcdef");
    }

    #[test]
    fn suspect_counts_towards_no_group() {
        let members = ["a 10.0.0.1 alive | web 80 suspect=errors", "b 10.0.0.2 alive site=fra | web 80"];
        assert_eq!(local(locality(), &members, &[]), "b");
    }

    #[test]
    fn each_service_has_its_own_group() {
        let members = ["a 10.0.0.1 alive | web 80", "b 10.0.0.2 alive site=fra | db 1 | web 80"];
        assert_eq!(local(locality(), &members, &[]), "ab");
    }

    #[test]
    fn member_without_a_valid_site_is_in_the_own_one() {
        let members = ["a 10.0.0.1 alive | web 80", "b 10.0.0.2 alive site=x.y | web 80", MEMBERS[2]];
        assert_eq!(local(locality(), &members, &[]), "ab");
    }

    #[test]
    fn all_members_are_local_without_a_site() {
        assert_eq!(local(Locality::default(), &MEMBERS, &[]), "abcdef");
    }
}
