//! The unreachable members that an agent has listed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use serfdom_client::{Pairs, message};
use serfdom_discovery::outages::{Outage, withdrawn};

/// The unreachable members of a cluster at one time.
///
/// ```
/// # use serfdom_templates::outages::Outages;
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
    pub(crate) by_name: BTreeMap<String, Outage>,
}

impl Outages {
    /// Finds the unreachable members in the conditions that an agent has sent.
    #[must_use]
    pub fn of_records(conditions: &Pairs<message::Condition>) -> Self {
        let mut by_name = BTreeMap::new();
        for (name, condition) in conditions.iter().filter(|(_, condition)| condition.is_unreachable) {
            let since = UNIX_EPOCH.checked_add(Duration::from_millis(condition.since));
            let outage = Outage::new(
                since.unwrap_or(UNIX_EPOCH),
                &condition.cause.to_string(),
                condition.reason.to_string(),
            );
            by_name.insert(name.to_string(), outage);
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
        if self.by_name.is_empty() {
            return BTreeSet::new();
        }
        let rank = |name: &str| self.by_name.get(name).map(|outage| outage.rank);
        withdrawn(selection.into_iter().map(|name| (name, rank(name))))
    }
}
