//! Lists and watches of shared values.
//!
//! The client opens a reader, which belongs to its connection, and then requests one page after another. So a list
//! shows one moment whatever its size, and a slow client loses no change: the node merges them until the next request.

use serde::de::DeserializeOwned;

use super::document::{Change, Value, Version};
use super::fallback::call_or;
use crate::Client;
use crate::remote::call::{CallError, call};
use crate::remote::wire::{NextRequest, OpenRequest, Opened, Page, name};

/// Follows shared values. Returned by [`watch`]. The agent frees it when the connection closes.
#[derive(Debug)]
pub struct Watch {
    client: Client,
    reader: u64,
    was_caught_up: bool,
}

/// The values whose keys begin with `prefix`, sorted by key. The empty prefix selects all.
///
/// # Errors
///
/// The agent has not caught up with its cluster, or the connection has failed.
pub async fn list(client: &Client, prefix: &str) -> Result<Vec<Value>, CallError> {
    let changes = Watch::open(client, prefix, false).await?.changed().await?;
    Ok(changes.iter().filter_map(Change::value).cloned().collect())
}

/// Like [`list`], with the writer and the time of each value. The result has no deletions.
///
/// # Errors
///
/// See [`list`].
pub async fn list_versions(client: &Client, prefix: &str) -> Result<Vec<Version>, CallError> {
    let request = OpenRequest { prefix: prefix.to_owned(), is_watch: false, has_versions: true };
    let opened: Opened = call_or(client, name::VALUES_OPEN_VERSIONS, name::VALUES_OPEN, &request).await?;
    read_pages(client, opened.reader).await
}

/// Follows the values whose keys begin with `prefix`.
///
/// # Errors
///
/// The connection has too many watches, or has failed.
pub async fn watch(client: &Client, prefix: &str) -> Result<Watch, CallError> {
    Watch::open(client, prefix, true).await
}

impl Watch {
    async fn open(client: &Client, prefix: &str, is_watch: bool) -> Result<Self, CallError> {
        let request = OpenRequest { prefix: prefix.to_owned(), is_watch, has_versions: false };
        let opened: Opened = call(client, name::VALUES_OPEN, &request).await?;
        Ok(Self { client: client.clone(), reader: opened.reader, was_caught_up: opened.is_caught_up })
    }

    /// Whether the agent had the values of its cluster when the watch began. If not, [`Self::changed`] waits for them.
    pub fn was_caught_up(&self) -> bool {
        self.was_caught_up
    }

    /// The first call returns all values, which may be none. Each later call waits for changes, and returns the latest
    /// one of each key. Both are sorted by key. This method is not cancel safe: a dropped call loses its changes.
    ///
    /// # Errors
    ///
    /// The agent has stopped, or the connection has failed.
    pub async fn changed(&mut self) -> Result<Vec<Change>, CallError> {
        read_pages(&self.client, self.reader).await
    }
}

/// Requests pages until the reader has no further one ready.
async fn read_pages<T: DeserializeOwned>(client: &Client, reader: u64) -> Result<Vec<T>, CallError> {
    let mut changes = Vec::new();
    loop {
        let page: Page<T> = call(client, name::VALUES_NEXT, &NextRequest { reader }).await?;
        changes.extend(page.changes);
        if !page.has_more {
            return Ok(changes);
        }
    }
}
