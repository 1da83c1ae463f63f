//! Reads and writes the shared values of a running agent.
//!
//! The last write wins. There are no locks, and every member can read and write.
//!
//! ```no_run
//! # async fn example(client: serfdom_client::Client) -> Result<(), Box<dyn std::error::Error>> {
//! use serfdom_client::remote::values::{self, Change, Value};
//!
//! values::write(&client, &Change::Put(Value::new("flags/dark-mode", "on")?), 1).await?;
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
mod reader;

use serde::{Deserialize, Serialize};

// The agent's OpenAPI document needs its schema.
#[doc(hidden)]
pub use self::document::ValueDocument;
pub use self::document::{Change, Value, check_key};
pub use self::reader::{Watch, list, watch};
use super::call::{CallError, call};
use super::wire::{KeyRequest, PrefixRequest, WriteRequest, name};
use crate::{Client, REQUEST_BYTES_MAX};

/// Maximum size of the values of one request, in bytes of JSON. The rest of the request has the remainder.
const BATCH_BYTES_MAX: usize = REQUEST_BYTES_MAX - 1024;

/// The result of [`put_batch`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Written {
    /// The number of values that the agent has written.
    pub count: usize,
    /// The first value that the agent has rejected. It has written all before this one, and maybe some after it.
    pub rejected: Option<Rejected>,
    /// A warning for the operator, such as that the agent has no data directory.
    pub warning: Option<String>,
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
    call(client, name::VALUES_GET, &KeyRequest { key: key.to_owned() }).await
}

/// Puts or deletes a key, and waits until `copies` members have that, the agent included. Returns a warning for the
/// operator, such as that the agent has no data directory.
///
/// # Errors
///
/// The write exceeds a limit, or the disk has refused it. After too few copies or a failed connection, the write may
/// be in effect.
pub async fn write(client: &Client, change: &Change, copies: usize) -> Result<Option<String>, CallError> {
    let document = change.value().map_or_else(|| change.clone().into(), ValueDocument::in_base64);
    let request = WriteRequest { changes: vec![document], copies };

    let written: Written = call(client, name::VALUES_WRITE, &request).await?;
    match written.rejected {
        Some(rejected) => Err(crate::Error::Agent(rejected.reason.into()).into()),
        None => Ok(written.warning),
    }
}

/// Puts the first values, as many as fit into one request. The agent syncs its disk once for many of them. Unless it
/// rejects one, call this again with the values after [`Written::count`].
///
/// # Errors
///
/// The connection has failed. The agent may have written any of the values in the request.
pub async fn put_batch(client: &Client, values: &[Value]) -> Result<Written, CallError> {
    let mut changes = Vec::new();
    let mut size = 0;
    for document in values.iter().map(ValueDocument::in_base64) {
        size += serde_json::to_vec(&document).map_or(0, |json| json.len()) + ",".len();
        if size > BATCH_BYTES_MAX && !changes.is_empty() {
            break;
        }
        changes.push(document);
    }

    call(client, name::VALUES_WRITE, &WriteRequest { changes, copies: 1 }).await
}

/// Deletes the keys that begin with `prefix`, and returns their number. The empty prefix deletes all keys.
///
/// # Errors
///
/// The agent has not caught up with its cluster, the disk has refused the write, or the connection has failed.
pub async fn delete_prefix(client: &Client, prefix: &str) -> Result<usize, CallError> {
    call(client, name::VALUES_DELETE_PREFIX, &PrefixRequest { prefix: prefix.to_owned() }).await
}
