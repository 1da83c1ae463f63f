//! The members that are unreachable, and the guard that limits how many of them leave a selection.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use serfdom::proto::trees::CollectTree;
use serfdom::{Cause, Condition};
use serfdom_client::{Pairs, message};

/// The name of [`Cause::Site`] in the records of an agent.
const SITE_CAUSE: &str = "site";

/// The unreachable members of a cluster at one time.
///
/// ```
/// use serfdom_agent::catalog::Outages;
/// use serfdom_client::message::Condition;
///
/// let mut silent = Condition::default();
/// silent.is_unreachable = true;
/// let outages = Outages::of_records(&[("web-2", silent)].into_iter().collect());
///
/// assert_eq!(outages.withdrawn(["web-1", "web-2"]), ["web-2"].into());
/// assert!(outages.withdrawn(["web-2"]).is_empty());
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Outages {
    by_name: BTreeMap<String, Outage>,
}

/// Since when a member is unreachable, and why.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Outage {
    pub(crate) rank: Rank,
    /// A phrase for operators.
    pub(crate) reason: String,
}

/// The order in which unreachable members leave a selection, the lowest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub(crate) struct Rank {
    /// A flapping member answers, so it leaves last.
    is_flapping: bool,
    pub(crate) since: SystemTime,
    /// Whether its whole site is lost. The limit of one half does not apply to such a member.
    #[serde(default)]
    is_site_lost: bool,
}

impl Outage {
    /// `None` for a reachable member.
    pub(crate) fn of(condition: &Condition) -> Option<Self> {
        if !condition.is_unreachable {
            return None;
        }
        let rank = Rank {
            is_flapping: condition.cause == Cause::Flapping,
            since: condition.since,
            is_site_lost: matches!(condition.cause, Cause::Site { .. }),
        };
        Some(Self { rank, reason: condition.cause.to_string() })
    }
}

impl Outages {
    /// Finds the unreachable members in the conditions that an agent has sent.
    #[must_use]
    pub fn of_records(conditions: &Pairs<message::Condition>) -> Self {
        let mut by_name = BTreeMap::new();
        for (name, condition) in conditions.iter().filter(|(_, condition)| condition.is_unreachable) {
            let since = UNIX_EPOCH.checked_add(Duration::from_millis(condition.since));
            let is_flapping = condition.cause == Cause::Flapping.as_str();
            let is_site_lost = condition.cause == SITE_CAUSE;
            let rank = Rank { is_flapping, since: since.unwrap_or(UNIX_EPOCH), is_site_lost };
            by_name.insert(name.to_string(), Outage { rank, reason: condition.reason.to_string() });
        }
        Self { by_name }
    }

    /// The names of the unreachable members, sorted.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.by_name.keys().map(String::as_str)
    }

    /// The members that leave a selection, given by the names of its otherwise available members. They are at most
    /// half of it: those that have been unreachable longest, and flapping ones last. The members of a lost site do not
    /// count: they all leave, unless the selection has no others.
    pub fn withdrawn<'a>(&self, selection: impl IntoIterator<Item = &'a str>) -> BTreeSet<&'a str> {
        if self.is_empty() {
            return BTreeSet::new();
        }
        withdrawn(selection.into_iter().map(|name| (name, self.rank(name))))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Outage> {
        self.by_name.get(name)
    }

    /// `None` for a reachable member.
    pub(crate) fn rank(&self, name: &str) -> Option<Rank> {
        self.get(name).map(|outage| outage.rank)
    }
}

/// The guard: returns the unreachable members that leave a selection, which are at most half of it. If more are
/// unreachable, the network is the likely cause, and the rest could not carry the load. `T` identifies a member, and
/// has the order of the names.
///
/// The members of a lost site do not count. They all leave, unless the selection has no others.
pub(crate) fn withdrawn<T: Ord>(selection: impl Iterator<Item = (T, Option<Rank>)>) -> BTreeSet<T> {
    let mut size = 0;
    let mut unreachable = Vec::new();
    let mut in_lost_sites = Vec::new();
    for (member, rank) in selection {
        if rank.is_some_and(|rank| rank.is_site_lost) {
            in_lost_sites.push(member);
            continue;
        }

        size += 1;
        if let Some(rank) = rank {
            unreachable.push((rank, member));
        }
    }

    if size == 0 {
        return BTreeSet::new();
    }

    let limit = size / 2;
    if unreachable.len() > limit {
        unreachable.select_nth_unstable(limit);
        unreachable.truncate(limit);
    }
    unreachable.into_iter().map(|(_, member)| member).chain(in_lost_sites).collect_tree()
}

#[cfg(test)]
mod tests {
    use crate::model::testing::outages;

    fn withdrawn(selection: &str, unreachable: &[&str]) -> String {
        let withdrawn = outages(unreachable).withdrawn(selection.split_whitespace());
        Vec::from_iter(withdrawn).join(" ")
    }

    #[test]
    fn unreachable_members_leave_a_selection() {
        assert_eq!(withdrawn("a b c d", &[]), "");
        assert_eq!(withdrawn("a b c d", &["b 1 silent", "d 2 refused"]), "b d");
        assert_eq!(withdrawn("a b", &["b 1 flapping"]), "b");
    }

    #[test]
    fn at_least_half_of_a_selection_stays() {
        let all = ["a 1 silent", "b 2 silent", "c 3 silent", "d 4 silent", "e 5 silent"];
        for (selection, wanted) in
            [("", ""), ("a", ""), ("a b", "a"), ("a b c", "a"), ("a b c d", "a b"), ("a b c d e", "a b")]
        {
            assert_eq!(withdrawn(selection, &all), wanted, "{selection}");
        }
    }

    #[test]
    fn members_outside_the_selection_do_not_count() {
        assert_eq!(withdrawn("c d", &["a 1 silent", "b 1 silent", "d 2 silent"]), "d");
    }

    #[test]
    fn longest_outage_leaves_first_and_names_break_ties() {
        assert_eq!(withdrawn("a b c", &["a 3 silent", "b 2 silent", "c 1 silent"]), "c");
        assert_eq!(withdrawn("c b a", &["a 2 silent", "b 1 silent", "c 1 silent"]), "b");
    }

    #[test]
    fn lost_site_leaves_whatever_its_size_unless_nothing_would_stay() {
        let unreachable = ["b 9 silent", "c 9 silent", "x 1 site", "y 1 site", "z 1 site"];

        assert_eq!(withdrawn("a x y z", &unreachable), "x y z");
        assert_eq!(withdrawn("a b c x y z", &unreachable), "b x y z");
        assert_eq!(withdrawn("x y z", &unreachable), "");
    }

    #[test]
    fn flapping_member_stays_before_a_silent_one() {
        assert_eq!(withdrawn("a b", &["a 1 flapping", "b 9 silent"]), "b");
    }
}
