//! The values of honest nodes. Each key is set once, and may be deleted.

use std::collections::BTreeSet;

use crate::check::{Verdict, ensure};
use crate::{NodeIndex, Sim};

#[derive(Default)]
pub(super) struct Values {
    count: usize,
    confirmed: BTreeSet<String>,
    /// The keys of which a deletion has begun.
    deleted: BTreeSet<String>,
    /// The keys that all nodes had at the last check.
    settled: BTreeSet<String>,
    /// The deleted keys that no node had at a check.
    gone: BTreeSet<String>,
    /// The nodes that have added records since the last check.
    admins: BTreeSet<NodeIndex>,
}

impl Values {
    pub(super) fn new_key(&mut self, prefix: &str) -> String {
        self.count += 1;
        format!("{prefix}/{}", self.count)
    }

    /// A key that an honest node has probably written.
    pub(super) fn nth_key(&self, number: usize) -> String {
        self.confirmed
            .iter()
            .nth(number % self.confirmed.len().max(1))
            .cloned()
            .unwrap_or_else(|| "app/0".into())
    }

    pub(super) fn confirm(&mut self, key: String) {
        self.confirmed.insert(key);
    }

    pub(super) fn begin_deletion(&mut self, key: &str) {
        self.deleted.insert(key.to_owned());
    }

    pub(super) fn record_admin(&mut self, at: NodeIndex) {
        self.admins.insert(at);
    }

    /// Checks nodes that agree, and have dropped their invalid values.
    pub(super) fn check(&mut self, sim: &Sim, honest: usize) -> Verdict {
        let shown_by = |at: NodeIndex| -> BTreeSet<String> {
            let entries = sim.node(at).and_then(|node| node.values("").ok());
            entries.into_iter().flatten().map(|entry| entry.key.to_string()).collect()
        };
        let shown = shown_by(0);
        for at in 1..honest {
            let other = shown_by(at);
            let keys: Vec<_> = other.symmetric_difference(&shown).collect();
            ensure!(keys.is_empty(), [0, at], "0 and {at} differ in {keys:?}");
        }

        let all: Vec<NodeIndex> = (0..honest).collect();
        for key in self.confirmed.difference(&self.deleted).filter(|key| !shown.contains(*key)) {
            let has_saved =
                |at: &NodeIndex| sim.state_disk(*at).dropped().iter().any(|entry| entry.key == **key);
            ensure!(all.iter().any(has_saved), all, "'{key}' has vanished silently");

            // A second admin may collect before it has received what the first has signed anew.
            let is_safe = self.settled.contains(key) && self.admins.len() < 2;
            ensure!(!is_safe, all, "'{key}' is dropped, although the admin had it");
        }
        for key in &self.gone {
            ensure!(!shown.contains(key), all, "the deleted key '{key}' has returned");
        }

        self.gone.extend(self.deleted.difference(&shown).cloned());
        self.settled = shown;
        self.admins.clear();
        Ok(())
    }
}
