//! Lists and watches of shared values.
//!
//! The client opens a reader, which belongs to its connection, and then requests one page after another. So a list
//! shows one moment whatever its size, and a slow client loses no change: the node merges them until the next request.

use super::document::{Change, Value};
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
        let opened: Opened =
            call(client, name::VALUES_OPEN, &OpenRequest { prefix: prefix.to_owned(), is_watch }).await?;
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
        let mut changes = Vec::new();
        loop {
            let page: Page<Change> =
                call(&self.client, name::VALUES_NEXT, &NextRequest { reader: self.reader }).await?;
            changes.extend(page.changes);
            if !page.has_more {
                return Ok(changes);
            }
        }
    }
}
