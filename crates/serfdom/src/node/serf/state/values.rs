//! Shared values: keys that every member can read and write.

use std::sync::Arc;
use std::time::Duration;

use serfdom_proto::serf::state::{Entry, StateError, Write};
use serfdom_proto::serf::{Command, Node};
use serfdom_proto::swim::Name;

use crate::driver::Driver;
use crate::node::error::Error;
use crate::node::serf::handler::SerfHandler;
use crate::node::serf::state::watch::{Subject, Unread, Watch};

/// The shared values of a cluster. Returned by [`Serf::values`](crate::Serf::values).
///
/// Any member puts and deletes keys, and the last write wins. There are no locks and no transactions, and both sides
/// of a partition can write. Every Serfdom member has all values, so reads are local and immediate. The
/// [limits](crate::proto::serf::state#constants) are 512 bytes for a key, 64 KiB for a value, and 100,000 keys and
/// 16 MiB together. A deleted key still counts, so keys cannot serve as a queue.
///
/// ```
/// use serfdom::Serf;
///
/// async fn switch_on(serf: &Serf) -> Result<(), serfdom::Error> {
///     serf.values().with_copies(2).put("flags/dark-mode", "on").await?;
///
///     serf.caught_up().await?;
///     for flag in serf.values().list("flags/")? {
///         println!("{}: {:?}", flag.key, flag.text());
///     }
///     Ok(())
/// }
/// ```
#[derive(Clone, Copy, derive_more::Debug)]
pub struct SharedValues<'a> {
    #[debug(skip)]
    driver: &'a Driver<SerfHandler>,
    flags: u64,
    copies: usize,
    timeout: Option<Duration>,
}

/// A shared value with its key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SharedValue {
    /// The key.
    pub key: String,
    /// The value. It may be empty.
    pub bytes: Arc<[u8]>,
    /// The number that the writer has set with [`SharedValues::with_flags`].
    pub flags: u64,
    /// Orders the versions of this key. It is the writer's time in nanoseconds since 1970, or more if the former
    /// version had that stamp already. The writer reads the date once, and does not follow later steps of its clock.
    pub stamp: u64,
}

impl SharedValue {
    /// The value, if it is UTF-8.
    pub fn text(&self) -> Option<&str> {
        str::from_utf8(&self.bytes).ok()
    }

    /// `None` for a deleted key.
    fn of(entry: Entry) -> Option<Self> {
        Some(Self { key: key_text(&entry.key), bytes: entry.value?, flags: entry.flags, stamp: entry.stamp })
    }
}

/// The node stores only keys in UTF-8.
fn key_text(key: &Name) -> String {
    String::from_utf8_lossy(key.as_bytes()).into_owned()
}

impl<'a> SharedValues<'a> {
    pub(crate) fn new(driver: &'a Driver<SerfHandler>) -> Self {
        Self { driver, flags: 0, copies: 1, timeout: None }
    }

    /// Lets a put or a delete wait until this many members have it, this node included. A member with a data directory
    /// has stored it by then. Default: 1.
    #[must_use]
    pub fn with_copies(self, copies: usize) -> Self {
        Self { copies, ..self }
    }

    /// Limits the wait for [copies](SharedValues::with_copies). Default: 5 s.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    /// Lets a put store a number with its value. Default: 0.
    #[must_use]
    pub fn with_flags(self, flags: u64) -> Self {
        Self { flags, ..self }
    }

    /// Sets a value. Returns when this node has it, and has stored it in its data directory if it has one. Writing the
    /// value that the key has wakes no watch. Without copies, it normally sends nothing.
    ///
    /// # Errors
    /// A [`StateError`]: the write exceeds a limit, the disk has refused it, or it has too few copies. Or the node has
    /// shut down.
    pub async fn put(self, key: impl Into<String>, value: impl Into<Vec<u8>>) -> Result<(), Error> {
        self.write(Write::put(key, value)).await
    }

    /// Deletes a key. It stays deleted, however long a node with the old value was away. A missing key is not an error.
    ///
    /// # Errors
    /// See [`SharedValues::put`].
    pub async fn delete(self, key: impl Into<String>) -> Result<(), Error> {
        self.write(Write::delete(key)).await
    }

    /// Deletes the keys with this prefix that this node has. A key that a peer writes at the same time stays. The call
    /// does not wait for copies.
    ///
    /// # Errors
    /// This node has not [caught up](crate::Serf::caught_up), the disk has refused the write, or the node has shut down.
    pub async fn delete_prefix(self, prefix: impl Into<String>) -> Result<(), Error> {
        self.write(Write::delete_prefix(prefix)).await
    }

    async fn write(self, write: Write) -> Result<(), Error> {
        let mut write = write.with_flags(self.flags).with_copies(self.copies);
        if let Some(timeout) = self.timeout {
            write = write.with_timeout(timeout);
        }
        self.driver.requests().execute(|id| Command::Write { id, write }).await?;
        Ok(())
    }

    /// The value of a key. `None` if the key does not exist, or is deleted.
    ///
    /// # Errors
    /// This node has not [caught up](crate::Serf::caught_up), so it cannot tell.
    ///
    /// # Panics
    /// If a [callback](crate::Serf#callbacks) of this node calls it.
    pub fn get(self, key: &str) -> Result<Option<SharedValue>, StateError> {
        let entry = self.driver.read(|node| node.value(key).map(Option::<&Entry>::cloned))?;
        Ok(entry.and_then(SharedValue::of))
    }

    /// The values whose keys begin with `prefix`, sorted by key. The empty prefix selects all.
    ///
    /// # Errors
    /// See [`SharedValues::get`].
    ///
    /// # Panics
    /// If a [callback](crate::Serf#callbacks) of this node calls it.
    pub fn list(self, prefix: &str) -> Result<Vec<SharedValue>, StateError> {
        let entries: Vec<Entry> =
            self.driver.read(|node| node.values(prefix).map(|entries| entries.cloned().collect()))?;
        Ok(entries.into_iter().filter_map(SharedValue::of).collect())
    }

    /// Follows the values whose keys begin with `prefix`.
    pub fn watch(self, prefix: impl Into<String>) -> ValueWatch {
        let prefix = prefix.into();
        ValueWatch { watch: SerfHandler::watch(self.driver, Subject::Values(prefix.clone())), prefix }
    }
}

/// Follows shared values. Returned by [`SharedValues::watch`]. It does not keep the node running.
///
/// ```
/// use serfdom::Serf;
///
/// async fn follow_flags(serf: &Serf) {
///     let mut watch = serf.values().watch("flags/");
///     while let Ok(changes) = watch.changed().await {
///         for change in changes {
///             match change.value {
///                 Some(value) => println!("{} is {:?}", change.key, value.text()),
///                 None => println!("{} is deleted", change.key),
///             }
///         }
///     }
/// }
/// ```
#[derive(derive_more::Debug)]
pub struct ValueWatch {
    #[debug(skip)]
    watch: Watch,
    prefix: String,
}

/// A key that has changed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ValueChange {
    /// The key.
    pub key: String,
    /// Its current value. `None` if it is deleted.
    pub value: Option<SharedValue>,
}

impl ValueWatch {
    /// The first call returns all values, which may be none, as soon as this node has
    /// [caught up](crate::Serf::caught_up). Each later call waits for changes, and returns the keys that have changed
    /// since the former call. Both are sorted by key. A key that has changed several times appears once, with its
    /// current value. This method is cancel safe.
    ///
    /// # Errors
    /// The node has shut down, or it [exchanges no state](StateError::Unmarked).
    pub async fn changed(&mut self) -> Result<Vec<ValueChange>, Error> {
        let entries = self.watch.next(|node, unread| read_entries(node, &self.prefix, unread)).await?;
        let convert = |(key, entry): (Name, Option<Entry>)| ValueChange {
            key: key_text(&key),
            value: entry.and_then(SharedValue::of),
        };
        Ok(entries.into_iter().map(convert).collect())
    }
}

fn read_entries(node: &Node, prefix: &str, unread: Unread) -> Result<Vec<(Name, Option<Entry>)>, StateError> {
    let Unread::Keys(keys) = unread else {
        return Ok(node.values(prefix)?.map(|entry| (entry.key.clone(), Some(entry.clone()))).collect());
    };

    let mut entries = Vec::new();
    for key in keys {
        let entry = node.value(&String::from_utf8_lossy(key.as_bytes()))?.cloned();
        entries.push((key, entry));
    }
    Ok(entries)
}
