//! The shared values, as clients read and write them.

pub mod error;
pub mod history;
mod status;
pub mod versions;

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use serfdom::proto::serf::Readiness;
use serfdom::proto::serf::trust::is_spared;
use serfdom::{Error, Failure, Serf, SharedValue, SharedValues, StateError};
use serfdom_client::remote::values;
use serfdom_client::remote::values::{Change, Durability, Status, check_key};
use serfdom_config::Config;
use serfdom_support::text::logged_name;
use tokio::sync::RwLock;

use self::error::ValueError;
use self::history::{DeletedValue, RevertedFirstWrites};
use self::versions::{Version, Versions};
use super::Core;

/// Maximum wait for the copies of all values. A restored backup can have 64 MiB.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(60);

/// Writes shared values. [`Core::settled_values`] reads them.
pub struct ValueStore {
    serf: Serf,
    /// The setting `write_disks`.
    disks: AtomicUsize,
    /// Each write of a client shares this lock until it is confirmed.
    writes: RwLock<()>,
    /// `None` until a client has asked for a version.
    versions: Mutex<Option<Versions>>,
    pub(crate) reverted: RevertedFirstWrites,
}

/// A way out of a trouble that the node does not take by itself, because it can lose or revive values.
#[derive(Debug, Clone, Copy)]
pub enum Decision {
    Accept,
    Merge,
    Discard,
    ForceDiscard,
    Forget,
}

impl ValueStore {
    pub(super) fn new(serf: &Serf, config: &Config) -> Self {
        Self {
            serf: serf.clone(),
            disks: AtomicUsize::new(config.write_disks),
            writes: RwLock::new(()),
            versions: Mutex::new(None),
            reverted: RevertedFirstWrites::default(),
        }
    }

    pub fn set_disks(&self, disks: usize) {
        self.disks.store(disks, Relaxed);
    }

    pub fn is_writing(&self) -> bool {
        self.writes.try_write().is_err()
    }

    /// Waits until the writes that have begun have their disks, or have failed.
    pub async fn finish_writes(&self) {
        drop(self.writes.write().await);
    }

    async fn with_durability(&self, durability: Durability) -> SharedValues<'_> {
        if let Durability::Copies(copies) = durability {
            return self.serf.values().with_copies(copies);
        }

        let disks = self.disks.load(Relaxed);
        if disks > 0 {
            // An agent that has just started would count too few members.
            self.serf.wait_for_readiness(Readiness::HasMembers).await;
        }
        self.serf.values().with_disks(disks)
    }

    /// Puts or deletes a key, and waits until enough members have that. The writer of the value names the client's `token`.
    pub(crate) async fn write(
        &self,
        change: &Change,
        durability: Durability,
        token: Option<&str>,
    ) -> Result<(), ValueError> {
        self.write_to(self.with_durability(durability).await, change, token).await
    }

    /// Like [`Self::write`], with the larger quotas of a restore. A token gets no further room.
    pub(crate) async fn restore(
        &self,
        change: &Change,
        durability: Durability,
        token: Option<&str>,
    ) -> Result<(), ValueError> {
        let values = self.with_durability(durability).await;
        self.write_to(if token.is_none() { values.restoring() } else { values }, change, token).await
    }

    async fn write_to(
        &self,
        values: SharedValues<'_>,
        change: &Change,
        token: Option<&str>,
    ) -> Result<(), ValueError> {
        let _pending = self.writes.read().await;
        let client = token.map(client_of);
        let values = client.as_deref().map_or(values, |client| values.for_client(client));
        let result = match change.value() {
            Some(value) => values.with_flags(value.flags).put(&value.key, &*value.bytes).await,
            None => values.delete(change.key()).await,
        };
        self.explained(result)?;

        log::debug!(target: "agent::private", "wrote a value: key={}", logged_name(change.key().as_bytes()));
        Ok(())
    }

    /// Fails if too few members can keep the values. It waits for none of them.
    pub(crate) async fn check_copies(&self, durability: Durability) -> Result<(), ValueError> {
        match self.with_durability(durability).await.with_timeout(Duration::ZERO).flush().await {
            Err(Error::Failed(Failure::State(StateError::TooFewCopies { .. }))) => Ok(()),
            result => self.explained(result),
        }
    }

    /// Waits until enough members have stored all values and deletions of this node.
    pub(crate) async fn flush(&self, durability: Durability) -> Result<(), ValueError> {
        let result = self.with_durability(durability).await.with_timeout(FLUSH_TIMEOUT).flush().await;
        self.explained(result)
    }

    /// Executes an operator's decision, and logs it.
    pub(crate) async fn decide(&self, decision: Decision) -> Result<(), ValueError> {
        let values = self.serf.values();
        let (result, command) = match decision {
            Decision::Accept => (values.accept().await, "accept"),
            Decision::Merge => (values.merge().await, "merge"),
            Decision::Discard => (values.discard().await, "discard"),
            Decision::ForceDiscard => (values.force_discard().await, "discard -force"),
            Decision::Forget => (values.forget_deletions().await, "forget"),
        };
        self.explained(result)?;

        log::info!(target: "agent", "executed a command for the key-value store: command={command}");
        Ok(())
    }

    fn explained<T>(&self, result: Result<T, impl Into<Error>>) -> Result<T, ValueError> {
        result.map_err(|error| ValueError::of(&self.serf, error))
    }

    /// The version that includes all writes so far.
    pub fn version(&self) -> Version {
        self.with_versions(Versions::current)
    }

    /// Waits for the first change after this call. The error means that the node has shut down, or has no values.
    pub fn next_change(&self) -> impl Future<Output = Result<(), Error>> + Send + use<> {
        self.with_versions(Versions::next_change)
    }

    fn with_versions<T>(&self, work: impl FnOnce(&mut Versions) -> T) -> T {
        let mut versions = self.versions.lock().unwrap_or_else(PoisonError::into_inner);
        work(versions.get_or_insert_with(|| Versions::new(self.serf.values().watch(""))))
    }
}

impl Core {
    /// Waits for the short time after the start in which the node only seems to be alone, or is about to catch up.
    /// Reads then fail if the node still does not have the values of its cluster.
    pub async fn settled_values(&self) -> SharedValues<'_> {
        // The values of the data directory may be outdated, and a peer usually answers within milliseconds.
        self.serf.wait_for_readiness(Readiness::HasState).await;
        self.serf.values()
    }

    /// `None` if the key does not exist.
    pub(crate) async fn value(&self, key: &str) -> Result<Option<SharedValue>, ValueError> {
        check_key(key).map_err(ValueError::State)?;
        let value = self.settled_values().await.get(key);
        self.values().explained(value)
    }

    /// The values whose keys begin with `prefix`, sorted by key.
    pub(crate) async fn list_values(&self, prefix: &str) -> Result<Vec<SharedValue>, ValueError> {
        let values = self.settled_values().await.list(prefix);
        self.values().explained(values)
    }

    /// The versions of a key. The current one is first.
    pub(crate) async fn value_history(&self, key: &str) -> Result<Vec<values::Version>, ValueError> {
        let versions = history::versions_of(self.settled_values().await, key);
        self.values().explained(versions)
    }

    /// The keys of the latest deletion under `prefix`, or of all deletions within `since` before now.
    pub(crate) async fn deleted_values(
        &self,
        prefix: &str,
        since: Option<Duration>,
    ) -> Result<Vec<DeletedValue>, ValueError> {
        let deleted = history::deleted_under(self.settled_values().await, prefix, since);
        let mut deleted = self.values().explained(deleted)?;
        deleted.retain(|deleted| !is_spared(prefix, &deleted.value.key));
        Ok(deleted)
    }

    /// The status after the same wait as that of a read, so that it also applies to the next read.
    pub(crate) async fn value_status(&self) -> Status {
        self.serf.wait_for_readiness(Readiness::HasState).await;
        let mut status = self.values.status();
        status.data_dir_problems = self.serf.data_dir_problems();
        if !status.data_dir_problems.is_empty() {
            self.examine_disk(true).await;
        }
        status
    }

    /// Deletes the keys that begin with `prefix`. Returns their number.
    pub(crate) async fn delete_values(
        &self,
        prefix: &str,
        durability: Durability,
        token: Option<&str>,
    ) -> Result<usize, ValueError> {
        self.values.check_copies(durability).await?;
        let count =
            self.list_values(prefix).await?.iter().filter(|value| !is_spared(prefix, &value.key)).count();
        let (values, client) = (self.serf.values(), token.map(client_of));
        let result =
            client.as_deref().map_or(values, |client| values.for_client(client)).delete_prefix(prefix).await;
        self.values().explained(result)?;

        log::info!(target: "agent::private", "deleted values: prefix={} keys={count}", logged_name(prefix.as_bytes()));
        self.values.flush(durability).await?;
        Ok(count)
    }
}

fn client_of(token: &str) -> String {
    format!("token={token}")
}
