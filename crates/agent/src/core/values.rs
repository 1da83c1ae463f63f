//! The shared values, as clients read and write them.

pub(crate) mod versions;

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};

use serfdom::proto::serf::Readiness;
use serfdom::{Error, Serf, SharedValues};
use serfdom_client::remote::values::{Change, Value, check_key};

use self::versions::{Version, Versions};
use super::Core;
use crate::config::Config;
use crate::support::text::logged_name;

const NO_DATA_DIR: &str = "this agent keeps the shared values only in memory, so an outage of all nodes loses them; \
    set data_dir or -data-dir";

/// Writes shared values. [`Core::settled_values`] reads them.
pub(crate) struct ValueStore {
    serf: Serf,
    /// True until the first write of an agent without a data directory.
    must_warn: AtomicBool,
    /// `None` until a client has asked for a version.
    versions: Mutex<Option<Versions>>,
}

impl ValueStore {
    pub(super) fn new(serf: &Serf, config: &Config) -> Self {
        Self {
            serf: serf.clone(),
            must_warn: AtomicBool::new(config.node.data_dir.is_none()),
            versions: Mutex::new(None),
        }
    }

    /// Puts or deletes a key, and waits until `copies` members have that. Returns a warning for the client.
    pub(crate) async fn write(&self, change: &Change, copies: usize) -> Result<Option<&'static str>, Error> {
        let values = self.serf.values().with_copies(copies);
        match change.value() {
            Some(value) => values.with_flags(value.flags).put(&value.key, &*value.bytes).await?,
            None => values.delete(change.key()).await?,
        }

        log::debug!(target: "agent", "wrote a shared value: key={}", logged_name(change.key().as_bytes()));
        Ok(self.take_warning())
    }

    /// The version that includes all writes so far.
    pub(crate) fn version(&self) -> Version {
        self.with_versions(Versions::current)
    }

    /// Waits for the first change after this call. The error means that the node has shut down, or has no values.
    pub(crate) fn next_change(&self) -> impl Future<Output = Result<(), Error>> + Send + use<> {
        self.with_versions(Versions::next_change)
    }

    fn with_versions<T>(&self, work: impl FnOnce(&mut Versions) -> T) -> T {
        let mut versions = self.versions.lock().unwrap_or_else(PoisonError::into_inner);
        work(versions.get_or_insert_with(|| Versions::new(self.serf.values().watch(""))))
    }

    fn take_warning(&self) -> Option<&'static str> {
        if !self.must_warn.swap(false, Relaxed) {
            return None;
        }
        log::warn!(target: "agent", "{NO_DATA_DIR}");
        Some(NO_DATA_DIR)
    }
}

impl Core {
    /// Waits for the short time after the start in which the node only seems to be alone, or is about to catch up.
    /// Reads then fail if the node still does not have the values of its cluster.
    pub(crate) async fn settled_values(&self) -> SharedValues<'_> {
        // The values of the data directory may be outdated, and a peer usually answers within milliseconds.
        self.serf.wait_for_readiness(Readiness::HasState).await;
        self.serf.values()
    }

    /// `None` if the key does not exist.
    pub(crate) async fn value(&self, key: &str) -> Result<Option<Value>, Error> {
        check_key(key)?;
        Ok(self.settled_values().await.get(key)?.map(Value::from))
    }

    /// The values whose keys begin with `prefix`, sorted by key.
    pub(crate) async fn list_values(&self, prefix: &str) -> Result<Vec<Value>, Error> {
        Ok(self.settled_values().await.list(prefix)?.into_iter().map(Value::from).collect())
    }

    /// Deletes the keys that begin with `prefix`. Returns their number.
    pub(crate) async fn delete_values(&self, prefix: &str) -> Result<usize, Error> {
        let values = self.settled_values().await;
        let count = values.list(prefix)?.len();
        values.delete_prefix(prefix).await?;

        log::info!(target: "agent", "deleted shared values: prefix={} keys={count}", logged_name(prefix.as_bytes()));
        Ok(count)
    }
}
