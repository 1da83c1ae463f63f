//! Unreachable members, and the outage guard, which limits how many of them are taken out of rotation.

use std::collections::BTreeSet;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use serfdom_proto::serf::Cause;

/// The name of [`Cause::Site`] in the records of an agent.
const SITE_CAUSE: &str = "site";

/// Since when a member is unreachable, and why.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Outage {
    pub rank: Rank,
    /// A phrase for operators.
    pub reason: String,
}

/// The order in which unreachable members leave a selection, the lowest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub struct Rank {
    /// A flapping member answers, so it leaves last.
    is_flapping: bool,
    pub since: SystemTime,
    /// Whether its whole site is lost. Such a member doesn't count toward the half that may leave a
    /// selection.
    #[serde(default)]
    is_site_lost: bool,
}

impl Outage {
    /// `cause` is a word of [`Cause::as_str`].
    pub fn new(since: SystemTime, cause: &str, reason: String) -> Self {
        let is_flapping = cause == Cause::Flapping.as_str();
        Self { rank: Rank { is_flapping, since, is_site_lost: cause == SITE_CAUSE }, reason }
    }
}

/// The outage guard: returns the unreachable members that leave a selection, which are at most half of it. If
/// more are unreachable, the network is the likely cause, and the rest could not carry the load. `T`
/// identifies a member, and must sort like its name.
///
/// The members of a lost site do not count. They all leave, unless the selection has no others.
pub fn withdrawn<T: Ord>(selection: impl Iterator<Item = (T, Option<Rank>)>) -> BTreeSet<T> {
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
        unreachable.sort();
        unreachable.truncate(limit);
    }
    unreachable.into_iter().map(|(_, member)| member).chain(in_lost_sites).collect()
}

#[cfg(test)]
mod tests {
    use crate::testing::outages;

    fn withdrawn(selection: &str, unreachable: &[&str]) -> String {
        let outages = outages(unreachable);
        let with_rank = |name| (name, outages.get(name).map(|outage| outage.rank));
        let withdrawn = super::withdrawn(selection.split_whitespace().map(with_rank));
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
