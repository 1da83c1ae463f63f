//! Shared values: keys that every member can read and write.

use std::future::poll_fn;
use std::num::NonZeroUsize;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_core::Stream;
use serfdom_proto::serf::state::{Decision, Entry, StateError, Status, Write};
use serfdom_proto::serf::{Command, Node};
use serfdom_proto::swim::Name;

use crate::driver::Driver;
use crate::mutex::Mutex;
use crate::node::error::Error;
use crate::node::serf::handler::SerfHandler;
use crate::node::serf::state_watch::{Subject, Topics, Unread, Watch};
use crate::store;
use crate::store::state::DataDirError;

/// The shared values of a cluster. Returned by [`Serf::values`](crate::Serf::values).
///
/// Any member puts and deletes keys, and the last write wins. There are no locks and no transactions, and both sides
/// of a partition can write. Every Serfdom member has all values, so reads are local and immediate. The
/// [limits](crate::proto::serf::state#constants) are 512 bytes for a key, 64 KiB for a value, and 100,000 keys and
/// 16 MiB together. Deleted keys have a room of their own, until the cluster forgets them.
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
    #[debug(skip)]
    topics: &'a Arc<Mutex<Topics>>,
    flags: u64,
    copies: usize,
    /// Replaces `copies`.
    disks: Option<usize>,
    timeout: Option<Duration>,
    is_restore: bool,
    client: Option<&'a str>,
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
    /// version had that stamp already.
    pub stamp: u64,
    /// The name of the node that has written it. `None` if it was written or passed on by Serfdom 0.1. The name
    /// of its [client](SharedValues::for_client) may follow.
    pub writer: Option<String>,
    /// When it was written, by the clock of its writer.
    pub time: SystemTime,
}

/// A value that a key has or has had, or its deletion.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ValueVersion {
    /// The key.
    pub key: String,
    /// `None` for a deletion.
    pub value: Option<SharedValue>,
    /// See [`SharedValue::writer`].
    pub writer: Option<String>,
    /// See [`SharedValue::time`].
    pub time: SystemTime,
}

impl ValueVersion {
    fn of(entry: Entry) -> Self {
        let (writer, time) = origin(&entry);
        Self { key: key_text(&entry.key), writer, time, value: SharedValue::of(entry) }
    }
}

fn origin(entry: &Entry) -> (Option<String>, SystemTime) {
    let writer = Some(entry.writer.to_string()).filter(|name| !name.is_empty());
    (writer, UNIX_EPOCH + Duration::from_nanos(entry.time))
}

impl SharedValue {
    /// The value, if it is UTF-8.
    pub fn text(&self) -> Option<&str> {
        str::from_utf8(&self.bytes).ok()
    }

    /// `None` for a deleted key.
    pub(crate) fn of(entry: Entry) -> Option<Self> {
        let (writer, time) = origin(&entry);
        let Entry { key, stamp, flags, value, .. } = entry;
        Some(Self { key: key_text(&key), bytes: value?, flags, stamp, writer, time })
    }
}

/// The node stores only keys in UTF-8.
fn key_text(key: &Name) -> String {
    String::from_utf8_lossy(key.as_bytes()).into_owned()
}

impl<'a> SharedValues<'a> {
    pub(crate) fn new(driver: &'a Driver<SerfHandler>, topics: &'a Arc<Mutex<Topics>>) -> Self {
        Self {
            driver,
            topics,
            flags: 0,
            copies: 1,
            disks: None,
            timeout: None,
            is_restore: false,
            client: None,
        }
    }

    /// Lets a put or a delete wait until this many members have it, this node included. A member with a data directory
    /// has stored it by then. Default: 1.
    #[must_use]
    pub fn with_copies(self, copies: usize) -> Self {
        Self { copies, disks: None, ..self }
    }

    /// Like [`SharedValues::with_copies`], but only the members with a data directory count, whether or not this node is one.
    /// If the cluster has no more of them than that, one may be down or silent, so that a pair of machines survives a reboot.
    #[must_use]
    pub fn with_disks(self, disks: usize) -> Self {
        Self { disks: Some(disks), ..self }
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

    /// Lets a put exceed the quotas fourfold. A healed partition can leave that much, so a restore may need it.
    #[must_use]
    pub fn restoring(self) -> Self {
        Self { is_restore: true, ..self }
    }

    /// Names the client for which this node writes. [`SharedValue::writer`] then ends with a blank and that name.
    #[must_use]
    pub fn for_client(self, client: &'a str) -> Self {
        Self { client: Some(client), ..self }
    }

    /// Sets a value. Returns when this node has it, and has stored it in its data directory if it has one. Writing the
    /// value that the key has wakes no watch.
    ///
    /// # Errors
    /// A [`StateError`]: the write exceeds a limit, the disk has refused it, or it has too few copies. Or the node has
    /// shut down.
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn put(self, key: impl Into<String>, value: impl Into<Vec<u8>>) -> Result<(), Error> {
        self.write(Write::put(key, value)).await
    }

    /// Deletes a key. It stays deleted, however long a node with the old value was away. A missing key is not an error.
    ///
    /// # Errors
    /// See [`SharedValues::put`].
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn delete(self, key: impl Into<String>) -> Result<(), Error> {
        self.write(Write::delete(key)).await
    }

    /// Deletes the keys with this prefix that this node has. A key that a peer writes at the same time stays. The call
    /// does not wait for copies; [`SharedValues::flush`] does.
    ///
    /// # Errors
    /// This node has not [caught up](crate::Serf::caught_up), the disk has refused the write, or the node has shut down.
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn delete_prefix(self, prefix: impl Into<String>) -> Result<(), Error> {
        self.write(Write::delete_prefix(prefix)).await
    }

    /// Waits until its [copies](SharedValues::with_copies) have stored all values and deletions that this node has now.
    /// After many writes, that is cheaper than copies for each. The timeout begins again with each progress.
    ///
    /// # Errors
    /// Too few members are alive, or have confirmed in time. Or the node has shut down.
    ///
    /// # Cancel safety
    /// Dropping the future only ends the wait.
    pub async fn flush(self) -> Result<(), Error> {
        self.write(Write::flush()).await
    }

    async fn write(self, write: Write) -> Result<(), Error> {
        let mut write = write.with_flags(self.flags).with_copies(self.copies);
        if let Some(disks) = self.disks {
            write = write.with_disks(disks);
        }
        if self.is_restore {
            write = write.restoring();
        }
        if let Some(client) = self.client {
            write = write.for_client(client);
        }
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

    /// The keys of [`SharedValues::list`], each up to the first `separator` after the prefix, without repetitions.
    ///
    /// # Errors
    /// See [`SharedValues::get`].
    #[doc(hidden)]
    pub fn keys(self, prefix: &str, separator: &str) -> Result<Vec<String>, StateError> {
        let keys = self.driver.read(|node| node.value_keys(prefix, separator))?;
        Ok(keys.iter().map(key_text).collect())
    }

    /// The versions of a key that this node has seen, newest first: the current one, and up to 10 former ones. A data
    /// directory keeps them across restarts. To go back, put a former value again.
    ///
    /// # Panics
    /// If a [callback](crate::Serf#callbacks) of this node calls it.
    pub fn history(self, key: &str) -> Vec<ValueVersion> {
        let entries: Vec<Entry> = self.driver.read(|node| node.value_versions(key).cloned().collect());
        entries.into_iter().map(ValueVersion::of).collect()
    }

    /// Whether this node has created a key, and nobody has written it since.
    #[doc(hidden)]
    pub fn is_new_key(self, key: &str) -> bool {
        self.driver.read(|node| node.is_new_key(key))
    }

    /// The deleted keys that begin with `prefix` and whose last value this node has, sorted: each deletion with that value.
    /// The keys of one [`SharedValues::delete_prefix`] have the same time.
    ///
    /// # Errors
    /// See [`SharedValues::get`].
    ///
    /// # Panics
    /// If a [callback](crate::Serf#callbacks) of this node calls it.
    pub fn deleted(self, prefix: &str) -> Result<Vec<(ValueVersion, SharedValue)>, StateError> {
        let pairs: Vec<(Entry, Entry)> = self.driver.read(|node| {
            let pairs = node.deleted_values(prefix)?;
            Ok::<_, StateError>(pairs.map(|(deletion, value)| (deletion.clone(), value.clone())).collect())
        })?;
        let convert = |(deletion, value)| Some((ValueVersion::of(deletion), SharedValue::of(value)?));
        Ok(pairs.into_iter().filter_map(convert).collect())
    }

    /// How far the values of this node can be trusted, and how much room they take.
    ///
    /// # Panics
    /// If a [callback](crate::Serf#callbacks) of this node calls it.
    pub fn status(self) -> Status {
        self.driver.read(Node::values_status)
    }

    /// A hash of all values and deletions. Nodes that agree have the same one. It takes constant time.
    #[doc(hidden)]
    pub fn digest(self) -> u64 {
        let [values, _] = self.driver.read(Node::state_digests);
        values
    }

    /// Stops waiting for the [silent members and seeds](Status::awaited). The values of this node and of its live peers
    /// then count as those of the cluster.
    ///
    /// # Errors
    /// The node has shut down, or exchanges no state.
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn accept(self) -> Result<(), Error> {
        self.decide(Decision::Accept).await
    }

    /// Merges the values of this node's cluster into those of the [foreign members](Status::foreign). The last write
    /// of each key wins.
    ///
    /// # Errors
    /// No live member is foreign, or the node has shut down.
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn merge(self) -> Result<(), Error> {
        self.decide(Decision::Merge).await
    }

    /// Gives up the values of this node's cluster, and takes those of the [foreign members](Status::foreign). Each node
    /// saves its former values in its data directory.
    ///
    /// # Errors
    /// This node is not [apart](Status::is_apart), or has shut down.
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn discard(self) -> Result<(), Error> {
        self.decide(Decision::Discard).await
    }

    /// Forgets the deletions that are older than their retention now, also if most members are down. Those members
    /// give up the keys that only they have when they return. If they have forgotten deletions too, keys can return.
    ///
    /// # Errors
    /// [`StateError::NotForgotten`] with the obstacle, or the node has shut down.
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn forget_deletions(self) -> Result<(), Error> {
        self.decide(Decision::Forget).await
    }

    /// For `serf kv discard -force`.
    #[doc(hidden)]
    pub async fn force_discard(self) -> Result<(), Error> {
        self.decide(Decision::ForceDiscard).await
    }

    async fn decide(self, decision: Decision) -> Result<(), Error> {
        self.driver.requests().execute(|id| Command::Decide { id, decision }).await?;
        Ok(())
    }

    /// Follows the values whose keys begin with `prefix`.
    pub fn watch(self, prefix: impl Into<String>) -> ValueWatch {
        let prefix = prefix.into();
        let subject = Subject::Values(prefix.as_str().into());
        ValueWatch { watch: Watch::new(self.driver.machine(), self.topics, subject), prefix }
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
    /// The node has left or shut down, or it [exchanges no state](StateError::Unmarked).
    pub async fn changed(&mut self) -> Result<Vec<ValueChange>, Error> {
        self.next_page(NonZeroUsize::MAX).await
    }

    /// Like [`Self::changed`], but it returns at most `limit` keys. The next calls return the rest, and may repeat a key
    /// that has changed in the meantime.
    #[doc(hidden)]
    pub async fn next_page(&mut self, limit: NonZeroUsize) -> Result<Vec<ValueChange>, Error> {
        poll_fn(|cx| self.poll(cx, limit.get())).await
    }

    /// Whether the watch has yet to return some of the values that it has begun with.
    #[doc(hidden)]
    pub fn is_listing(&self) -> bool {
        self.watch.is_listing()
    }

    fn poll(&mut self, cx: &Context<'_>, limit: usize) -> Poll<Result<Vec<ValueChange>, Error>> {
        // One more entry tells where a listing continues.
        let read = |node: &Node, unread| read_entries(node, &self.prefix, unread, limit.saturating_add(1));
        let mut entries = ready!(self.watch.poll(cx, limit, read))?;
        if entries.len() > limit {
            self.watch.list_later(entries.remove(limit).0);
        }

        let convert = |(key, entry): (Name, Option<Entry>)| ValueChange {
            key: key_text(&key),
            value: entry.and_then(SharedValue::of),
        };
        Poll::Ready(Ok(entries.into_iter().map(convert).collect()))
    }
}

/// Has the results of [`Self::changed`], and ends at its first error.
impl Stream for ValueWatch {
    type Item = Vec<ValueChange>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll(cx, usize::MAX).map(Result::ok)
    }
}

fn read_entries(
    node: &Node,
    prefix: &str,
    unread: Unread,
    listed_max: usize,
) -> Result<Vec<(Name, Option<Entry>)>, StateError> {
    let keys = match unread {
        Unread::From(first) => {
            let listed = node.values_from(prefix, first.as_bytes())?.take(listed_max);
            return Ok(listed.map(|entry| (entry.key.clone(), Some(entry.clone()))).collect());
        }
        Unread::Keys(keys) => keys,
    };

    let mut entries = Vec::new();
    for key in keys {
        let entry = node.value(&String::from_utf8_lossy(key.as_bytes()))?.cloned();
        entries.push((key, entry));
    }
    Ok(entries)
}

/// Reads the shared values in a [data directory](crate::Config::data_dir), sorted by key. It takes no lock and changes
/// nothing, so a node may be running. It blocks while it reads.
///
/// Of a damaged file, it returns the values before the damage, and the damage. Later writes may have changed or
/// deleted those values. A directory that has only some of the values has [`DataDirError::Incomplete`] as its damage.
/// [`DataDirError::Cut`] is harmless after a crash or during a write, but also the sign of an interrupted copy.
///
/// # Errors
/// The directory has no state file, or that cannot be opened, or has a newer format.
pub fn read_data_dir(path: &Path) -> Result<(Vec<SharedValue>, Option<DataDirError>), DataDirError> {
    let (stored, damage) = store::state::read(path)?;
    let has_gaps = !stored.is_complete && !stored.values.is_empty();
    let damage = match damage {
        None | Some(DataDirError::Cut { .. }) if has_gaps => {
            Some(DataDirError::Incomplete { path: path.to_owned() })
        }
        damage => damage,
    };
    Ok((stored.values.into_iter().filter_map(SharedValue::of).collect(), damage))
}
