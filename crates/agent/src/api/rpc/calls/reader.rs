//! The agent's side of lists and watches of shared values. A reader belongs to a connection, and returns pages.

use std::iter;

use serfdom::{Error, StateError, ValueWatch};
use serfdom_client::remote::values::{Change, Version};
use serfdom_client::remote::wire::{OpenRequest, Opened, Page};

use crate::api::call::encode;
use crate::core::Core;
use crate::core::values::error::ValueError;
use crate::core::values::history::with_origin;

/// A page ends when it has this many bytes. The node waits while the agent encodes a page.
const PAGE_BYTES: usize = 256 << 10;
/// The bytes of JSON around a key and its value.
const CHANGE_OVERHEAD: usize = 32;

/// The agent's side of a list or a watch.
pub(in crate::api::rpc) struct Reader {
    /// The values are converted page by page, so that the node never waits for a whole list.
    unsent: Box<dyn ExactSizeIterator<Item = Version> + Send + Sync>,
    /// `None` for a list.
    watch: Option<ValueWatch>,
}

impl Reader {
    /// Returns the reader, and the result that gives the client its `number`.
    pub(in crate::api::rpc) async fn open(
        core: &Core,
        number: u64,
        request: OpenRequest,
    ) -> Result<(Self, Vec<u8>), ValueError> {
        let OpenRequest { prefix, is_watch, has_versions } = request;
        let mut reader = Self { unsent: Box::new(iter::empty()), watch: None };
        let mut opened = Opened { reader: number, is_caught_up: true };

        if is_watch {
            let values = core.settled_values().await;
            opened.is_caught_up = values.get(&prefix) != Err(StateError::NotCaughtUp);
            reader.watch = Some(values.watch(prefix));
        } else if has_versions {
            let values = core.list_values(&prefix).await?;
            reader.unsent = Box::new(values.into_iter().map(with_origin));
        } else {
            let values = core.list_values(&prefix).await?;
            reader.unsent =
                Box::new(values.into_iter().map(|value| Version::from(Change::Put(value.into()))));
        }
        Ok((reader, encode(&opened)))
    }

    pub(in crate::api::rpc) async fn next_page(&mut self) -> Result<Vec<u8>, Error> {
        if let (true, Some(watch)) = (self.unsent.len() == 0, &mut self.watch) {
            let changes = watch.changed().await?;
            self.unsent = Box::new(changes.into_iter().map(Change::from).map(Version::from));
        }

        let mut changes = Vec::new();
        let mut size = 0;
        while size < PAGE_BYTES
            && let Some(version) = self.unsent.next()
        {
            size += encoded_size(&version);
            changes.push(version);
        }
        Ok(encode(&Page { changes, has_more: self.unsent.len() > 0 }))
    }

    pub(in crate::api::rpc) fn has_ended(&self) -> bool {
        self.watch.is_none() && self.unsent.len() == 0
    }
}

/// An estimate in bytes, without escapes.
fn encoded_size(version: &Version) -> usize {
    let value = version.change.value().map_or(0, |value| value.bytes.len());
    let origin: usize = version.writer.iter().chain(&version.time).map(String::len).sum();
    CHANGE_OVERHEAD + version.change.key().len() + value + origin
}
