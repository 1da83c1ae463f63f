//! Lists and watches of shared values.
//!
//! The client opens a reader, which belongs to its connection, and then requests one page after another. So a list
//! shows one moment whatever its size, and a slow client loses no change: the node merges them until the next request.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use serfdom::{StateError, ValueWatch};
use serfdom_client::Client;

use crate::api::rpc::calls::{CallError, Outcome, call, decode, encode};
use crate::core::Core;
use crate::core::values::document::{Change, Value};

/// The call that opens a reader.
pub(in crate::api::rpc) const OPEN: &str = "values-open";
/// The call that returns the next page of a reader.
pub(in crate::api::rpc) const NEXT: &str = "values-next";

/// A page ends when it has this many bytes. The node waits while the agent encodes a page.
const PAGE_BYTES: usize = 256 << 10;
/// The bytes of JSON around a key and its value.
const CHANGE_OVERHEAD: usize = 32;

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct OpenRequest {
    prefix: String,
    /// Whether changes follow the current values.
    is_watch: bool,
}

#[derive(Deserialize, Serialize)]
struct Opened {
    reader: u64,
    is_caught_up: bool,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct NextRequest {
    reader: u64,
}

#[derive(Deserialize, Serialize)]
struct Page {
    changes: Vec<Change>,
    /// Whether the next page is ready.
    has_more: bool,
}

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
        let opened: Opened = call(client, OPEN, &OpenRequest { prefix: prefix.to_owned(), is_watch }).await?;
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
            let page: Page = call(&self.client, NEXT, &NextRequest { reader: self.reader }).await?;
            changes.extend(page.changes);
            if !page.has_more {
                return Ok(changes);
            }
        }
    }
}

/// The agent's side of a list or a watch.
pub(in crate::api::rpc) struct Reader {
    unsent: VecDeque<Change>,
    /// `None` for a list.
    watch: Option<ValueWatch>,
}

impl Reader {
    /// Executes [`OPEN`]. Returns the reader, and the result that gives the client its `number`.
    pub(in crate::api::rpc) async fn open(
        core: &Core,
        number: u64,
        body: &[u8],
    ) -> Result<(Self, Vec<u8>), String> {
        let OpenRequest { prefix, is_watch } = decode(body)?;
        let mut reader = Self { unsent: VecDeque::new(), watch: None };
        let mut opened = Opened { reader: number, is_caught_up: true };

        if is_watch {
            let values = core.settled_values().await;
            opened.is_caught_up = values.get(&prefix) != Err(StateError::NotCaughtUp);
            reader.watch = Some(values.watch(prefix));
        } else {
            let values = core.list_values(&prefix).await.map_err(|error| error.to_string())?;
            reader.unsent = values.into_iter().map(Change::Put).collect();
        }
        Ok((reader, encode(&opened)?))
    }

    /// The number of the reader that the body of [`NEXT`] names.
    pub(in crate::api::rpc) fn number(body: &[u8]) -> Result<u64, String> {
        decode(body).map(|request: NextRequest| request.reader)
    }

    /// Executes [`NEXT`].
    pub(in crate::api::rpc) async fn next_page(&mut self) -> Outcome {
        if let (true, Some(watch)) = (self.unsent.is_empty(), &mut self.watch) {
            let changes = watch.changed().await.map_err(|error| error.to_string())?;
            self.unsent = changes.into_iter().map(Change::of).collect();
        }

        let mut changes = Vec::new();
        let mut size = 0;
        while size < PAGE_BYTES
            && let Some(change) = self.unsent.pop_front()
        {
            size +=
                CHANGE_OVERHEAD + change.key().len() + change.value().map_or(0, |value| value.bytes.len());
            changes.push(change);
        }
        encode(&Page { changes, has_more: !self.unsent.is_empty() })
    }

    pub(in crate::api::rpc) fn has_ended(&self) -> bool {
        self.watch.is_none() && self.unsent.is_empty()
    }
}
