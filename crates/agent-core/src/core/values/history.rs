//! The writers, the times and the earlier versions of shared values.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use serfdom::{SharedValue, SharedValues, StateError, ValueVersion};
use serfdom_client::remote::values::{Change, Value, Version, check_key};
use serfdom_support::text::rfc3339;
use tokio::task::coop::consume_budget;

/// Most reverts of a first write that are remembered. A command is repeated soon, if at all.
const REVERTED_MAX: usize = 1024;

/// The keys and stamps of the first writes that a revert has deleted, oldest first. The history can't tell that from another deletion.
#[derive(Default)]
pub(crate) struct RevertedFirstWrites(Mutex<VecDeque<(String, u64)>>);

impl RevertedFirstWrites {
    /// Whether the last value of a key is its first, which this revert deletes or an earlier one has deleted.
    pub(crate) fn begin(&self, values: SharedValues<'_>, key: &str, is_dry_run: bool) -> bool {
        let Some(last) = values.history(key).into_iter().find_map(|version| version.value) else {
            return false;
        };
        let write = (last.key, last.stamp);
        let is_new = values.is_new_key(key);

        let mut reverted = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if is_new && !is_dry_run {
            if reverted.len() == REVERTED_MAX {
                reverted.pop_front();
            }
            reverted.push_back(write);
            return true;
        }
        is_new || reverted.contains(&write)
    }
}

/// A deleted key whose last value the node still has.
pub(crate) struct DeletedValue {
    pub(crate) value: Value,
    /// The date of the deletion.
    pub(crate) time: SystemTime,
}

/// A live value with its writer and time.
pub fn with_origin(mut value: SharedValue) -> Version {
    let (writer, time) = (value.writer.take(), value.time);
    version(Change::Put(value.into()), writer, time)
}

fn version(change: Change, writer: Option<String>, time: SystemTime) -> Version {
    let mut version = Version::from(change);
    version.writer = writer;
    version.time = Some(rfc3339(time));
    version
}

/// The versions of a key. The current one is first, so that a position is the number of steps back.
pub(super) fn versions_of(values: SharedValues<'_>, key: &str) -> Result<Vec<Version>, StateError> {
    check_key(key)?;
    let history = values.history(key);
    let exists = values.get(key)?.is_some();

    let mut versions = Vec::new();
    let is_deletion_forgotten = !exists && history.first().is_some_and(|newest| newest.value.is_some());
    if is_deletion_forgotten {
        versions.push(Version::from(Change::Delete(key.to_owned())));
    }

    for ValueVersion { key, value, writer, time, .. } in history {
        let change = match value {
            Some(value) => Change::Put(value.into()),
            None => Change::Delete(key),
        };
        versions.push(version(change, writer, time));
    }
    Ok(versions)
}

/// The keys of the latest deletion under a prefix, or of all deletions within `since` before now. Sorted by key.
pub(super) fn deleted_under(
    values: SharedValues<'_>,
    prefix: &str,
    since: Option<Duration>,
) -> Result<Vec<DeletedValue>, StateError> {
    let pairs = values.deleted(prefix)?.into_iter();
    let mut deleted: Vec<_> =
        pairs.map(|(deletion, value)| DeletedValue { value: value.into(), time: deletion.time }).collect();

    let start = match since {
        Some(since) => SystemTime::now().checked_sub(since),
        None => deleted.iter().map(|deleted| deleted.time).max(),
    };
    deleted.retain(|deleted| start.is_none_or(|start| deleted.time >= start));
    Ok(deleted)
}

/// A live key under a prefix that was deleted after `time`, and has come back.
pub(crate) async fn revived_after(
    values: SharedValues<'_>,
    prefix: &str,
    time: SystemTime,
) -> Option<String> {
    let live = values.list(prefix).ok()?;
    for value in live {
        if values.history(&value.key).iter().any(|version| version.value.is_none() && version.time > time) {
            return Some(value.key);
        }
        consume_budget().await;
    }
    None
}
