//! The agent's side of lists and watches of shared values. A reader belongs to a connection, and returns pages.

use std::collections::VecDeque;

use serfdom::{Error, StateError, ValueWatch};
use serfdom_client::remote::values::Change;
use serfdom_client::remote::wire::{OpenRequest, Opened, Page};

use crate::api::call::encode;
use crate::core::Core;

/// A page ends when it has this many bytes. The node waits while the agent encodes a page.
const PAGE_BYTES: usize = 256 << 10;
/// The bytes of JSON around a key and its value.
const CHANGE_OVERHEAD: usize = 32;

/// The agent's side of a list or a watch.
pub(in crate::api::rpc) struct Reader {
    unsent: VecDeque<Change>,
    /// `None` for a list.
    watch: Option<ValueWatch>,
}

impl Reader {
    /// Returns the reader, and the result that gives the client its `number`.
    pub(in crate::api::rpc) async fn open(
        core: &Core,
        number: u64,
        request: OpenRequest,
    ) -> Result<(Self, Vec<u8>), Error> {
        let OpenRequest { prefix, is_watch } = request;
        let mut reader = Self { unsent: VecDeque::new(), watch: None };
        let mut opened = Opened { reader: number, is_caught_up: true };

        if is_watch {
            let values = core.settled_values().await;
            opened.is_caught_up = values.get(&prefix) != Err(StateError::NotCaughtUp);
            reader.watch = Some(values.watch(prefix));
        } else {
            let values = core.list_values(&prefix).await?;
            reader.unsent = values.into_iter().map(Change::Put).collect();
        }
        Ok((reader, encode(&opened)))
    }

    pub(in crate::api::rpc) async fn next_page(&mut self) -> Result<Vec<u8>, Error> {
        if let (true, Some(watch)) = (self.unsent.is_empty(), &mut self.watch) {
            let changes = watch.changed().await?;
            self.unsent = changes.into_iter().map(Change::from).collect();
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
        Ok(encode(&Page { changes, has_more: !self.unsent.is_empty() }))
    }

    pub(in crate::api::rpc) fn has_ended(&self) -> bool {
        self.watch.is_none() && self.unsent.is_empty()
    }
}
