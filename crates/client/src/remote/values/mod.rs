//! Reads and writes the shared values of a running agent.
//!
//! The last write wins. There are no locks. Every member can read, and can write unless its role forbids
//! that.
//!
//! ```no_run
//! # async fn example(client: serfdom_client::Client) -> Result<(), Box<dyn std::error::Error>> {
//! use serfdom_client::remote::values::{self, Change, Durability, Value};
//!
//! let change = Change::Put(Value::new("flags/dark-mode", "on")?);
//! values::write(&client, &change, Durability::Disks).await?;
//!
//! let mut watch = values::watch(&client, "flags/").await?;
//! loop {
//!     for change in watch.changed().await? {
//!         println!("{}: {:?}", change.key(), change.value());
//!     }
//! }
//! # }
//! ```

mod document;
mod fallback;
mod history;
mod reader;
mod status;

use serde::{Deserialize, Serialize};

pub use self::document::{Change, Value, Version, check_key};
// The hidden items are public only for the agent and the commands.
#[doc(hidden)]
pub use self::document::{ContentFault, InvalidValue, NumberedVersion, ValueDocument, ValueHistory};
use self::fallback::call_or;
#[doc(hidden)]
pub use self::history::{BeginRevert, ListVersions, RevertValues};
pub use self::history::{Reverted, history, preview_revert, revert_prefix};
pub use self::reader::{Watch, list, list_versions, watch};
#[doc(hidden)]
pub use self::status::{ForceDiscard, ValueStatus, describe_wait};
pub use self::status::{Status, accept, discard, forget_deletions, merge, status};
use super::call::{CallError, call, send};
pub use super::durability::Durability;
use super::wire::{CopiesRequest, KeyRequest, PrefixRequest, WriteRequest, name};
use crate::{Client, REQUEST_BYTES_MAX, operations};

operations! {
    pub GetValue(KeyRequest) -> Option<Value> = VALUES_GET;
    pub GetVersion(KeyRequest) -> Option<Version> = VALUES_GET_VERSION;
    pub WriteValues(WriteRequest<Change>) -> Written = VALUES_WRITE;
    pub RestoreValues(WriteRequest<Change>) -> Written = VALUES_RESTORE;
    pub DeleteValues(PrefixRequest) -> usize = VALUES_DELETE_PREFIX;
    pub CheckCopies(CopiesRequest) -> () = VALUES_CHECK_COPIES;
    pub FlushValues(CopiesRequest) -> () = VALUES_FLUSH;
}

/// Maximum size of the values of one request, in bytes of JSON. It leaves 1 KiB for the rest of the request.
const BATCH_BYTES_MAX: usize = REQUEST_BYTES_MAX - 1024;

/// The result of [`put_batch`] and [`restore_batch`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Written {
    /// The number of values that the agent has written.
    pub count: usize,
    /// The first value that the agent has rejected. It has written all before this one, and maybe some after it.
    pub rejected: Option<Rejected>,
}

/// A value that the agent has rejected.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Rejected {
    /// The key of the value.
    pub key: String,
    /// Why the agent has rejected it.
    pub reason: String,
}

/// The value of a key. `None` if the key does not exist.
///
/// # Errors
///
/// The key is invalid, the agent has not caught up with its cluster, or the connection has failed.
pub async fn get(client: &Client, key: &str) -> Result<Option<Value>, CallError> {
    send::<GetValue>(client, &KeyRequest { key: key.to_owned() }).await
}

/// Like [`get`], with the writer and the time of the value. The result is never a deletion.
///
/// # Errors
///
/// See [`get`].
pub async fn get_version(client: &Client, key: &str) -> Result<Option<Version>, CallError> {
    call_or(client, name::VALUES_GET_VERSION, name::VALUES_GET, &KeyRequest { key: key.to_owned() }).await
}

/// Puts or deletes a key, and waits until enough members have that.
///
/// # Errors
///
/// The write exceeds a limit, too few members are alive, or the disk has refused it. After too few copies or a failed connection, the write may
/// be in effect.
pub async fn write(
    client: &Client,
    change: &Change,
    durability: impl Into<Durability>,
) -> Result<(), CallError> {
    let request = WriteRequest { changes: vec![ValueDocument::of_write(change)], copies: durability.into() };

    let written: Written = call(client, name::VALUES_WRITE, &request).await?;
    match written.rejected {
        Some(rejected) => Err(crate::Error::Agent(rejected.reason.into()).into()),
        None => Ok(()),
    }
}

/// Puts the first values, as many as fit into one request, with [`Durability::Disks`]. The agent syncs its disk once for many of them. Unless it
/// rejects one, call this again with the values after [`Written::count`].
///
/// # Errors
///
/// The connection has failed. The agent may have written any of the values in the request.
pub async fn put_batch(client: &Client, values: &[Value]) -> Result<Written, CallError> {
    let request = first_batch(values.iter().map(ValueDocument::in_base64), Durability::Disks);
    call(client, name::VALUES_WRITE, &request).await
}

/// Like [`put_batch`], for the changes that restore a backup. They may exceed the quotas by
/// [`RESTORE_FACTOR`](serfdom::proto::serf::state::RESTORE_FACTOR), except on an agent of Serfdom 0.1. It waits for no
/// other member, so call [`check_copies`] before the first batch, and [`flush`] after the last.
///
/// # Errors
///
/// See [`put_batch`].
pub async fn restore_batch(client: &Client, changes: &[Change]) -> Result<Written, CallError> {
    let request = first_batch(changes.iter().map(ValueDocument::of_write), Durability::Copies(1));
    call_or(client, name::VALUES_RESTORE, name::VALUES_WRITE, &request).await
}

/// Builds a request from as many of the first documents as fit, but at least one.
fn first_batch(
    documents: impl Iterator<Item = ValueDocument>,
    copies: Durability,
) -> WriteRequest<ValueDocument> {
    let mut changes = Vec::new();
    let mut size = 0;
    for document in documents {
        size += serde_json::to_vec(&document).map_or(0, |json| json.len()) + ",".len();
        if size > BATCH_BYTES_MAX && !changes.is_empty() {
            break;
        }
        changes.push(document);
    }

    WriteRequest { changes, copies }
}

/// Checks that the cluster has enough live members for a [`flush`].
///
/// # Errors
///
/// The cluster has too few live members, the agent does not have the call, or the connection has failed.
pub async fn check_copies(client: &Client, durability: impl Into<Durability>) -> Result<(), CallError> {
    send::<CheckCopies>(client, &CopiesRequest { copies: durability.into() }).await
}

/// Waits at most a minute until enough members have stored all that the agent has now.
///
/// # Errors
///
/// Too few members are alive or have confirmed in time, the agent does not have the call, or the connection has failed.
pub async fn flush(client: &Client, durability: impl Into<Durability>) -> Result<(), CallError> {
    send::<FlushValues>(client, &CopiesRequest { copies: durability.into() }).await
}

/// Deletes the keys that begin with `prefix`, and returns their number. The empty prefix deletes all keys. It waits for
/// [`Durability::Disks`].
///
/// # Errors
///
/// The agent has not caught up with its cluster, the disk has refused the write, or the connection has failed.
pub async fn delete_prefix(client: &Client, prefix: &str) -> Result<usize, CallError> {
    send::<DeleteValues>(client, &PrefixRequest { prefix: prefix.to_owned(), copies: Durability::Disks })
        .await
}
