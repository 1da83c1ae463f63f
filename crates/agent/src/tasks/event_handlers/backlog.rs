//! What a handler of values has not handled yet.

use std::collections::BTreeMap;

use serfdom::proto::serf::state::SHARED_KEYS_MAX;
use serfdom_client::remote::values::Change;

/// The quota bounds the values, but a handler that keeps failing could collect deleted keys for ever. This many are
/// enough for the deletion of a full store.
const DELETIONS_MAX: usize = SHARED_KEYS_MAX;

/// The latest change of each key since the handler's last successful run.
pub(super) struct Backlog {
    /// Whether the handler must get all current values, so that any other key does not exist.
    is_initial: bool,
    changes: BTreeMap<String, Change>,
}

impl Backlog {
    /// The first changes that it gets must be all current values.
    pub(super) fn initial() -> Self {
        Self { is_initial: true, changes: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, changes: impl IntoIterator<Item = Change>) {
        for change in changes {
            if self.is_initial && change.value().is_none() {
                self.changes.remove(change.key());
            } else {
                self.changes.insert(change.key().to_owned(), change);
            }
        }
    }

    /// Records that the handler has succeeded.
    pub(super) fn clear(&mut self) {
        self.is_initial = false;
        self.changes.clear();
    }

    pub(super) fn is_initial(&self) -> bool {
        self.is_initial
    }

    pub(super) fn is_handled(&self) -> bool {
        !self.is_initial && self.changes.is_empty()
    }

    /// Whether the handler should start again with all values, which needs no deletions.
    pub(super) fn is_overfull(&self) -> bool {
        self.changes.values().filter(|change| change.value().is_none()).count() > DELETIONS_MAX
    }

    /// Sorted by key.
    pub(super) fn changes(&self) -> Vec<Change> {
        self.changes.values().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use serfdom_client::remote::values::Value;

    use super::*;

    fn put(key: &str, text: &str) -> Change {
        Change::Put(Value::new(key, text).expect("a valid value"))
    }

    fn delete(key: &str) -> Change {
        Change::Delete(key.to_owned())
    }

    #[test]
    fn each_key_keeps_its_latest_change_until_a_run_succeeds() {
        let mut backlog = Backlog::initial();
        backlog.clear();
        backlog.add([put("b", "1"), put("c", "1"), delete("d")]);
        backlog.add([put("a", "2"), delete("b"), put("d", "2")]);
        assert_eq!(backlog.changes(), [put("a", "2"), delete("b"), put("c", "1"), put("d", "2")]);
        assert!(!backlog.is_initial() && !backlog.is_handled());

        backlog.clear();
        assert!(backlog.is_handled());
    }

    #[test]
    fn failed_first_run_is_followed_by_all_values_without_deletions() {
        let mut backlog = Backlog::initial();
        assert!(!backlog.is_handled(), "the first run is due even without values");

        backlog.add([put("a", "1"), put("b", "1")]);
        backlog.add([delete("a"), put("c", "1")]);
        assert_eq!(backlog.changes(), [put("b", "1"), put("c", "1")]);
        assert!(backlog.is_initial());
    }

    #[test]
    fn only_deletions_beyond_the_limit_overfill_it() {
        let mut backlog = Backlog::initial();
        backlog.clear();
        backlog.add((0..DELETIONS_MAX).map(|number| delete(&number.to_string())));
        backlog.add([put("a", "1")]);
        assert!(!backlog.is_overfull());

        backlog.add([delete("a")]);
        assert!(backlog.is_overfull());
    }
}
