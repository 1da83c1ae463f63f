//! The agent's side of lists and watches. A reader belongs to a connection, and returns pages.

use std::iter;
use std::iter::Peekable;

use serfdom::{Closed, Error};
use serfdom_agent_core::core::instance_watch::InstanceWatch;
use serfdom_agent_core::core::values::history::with_origin;
use serfdom_agent_core::model::changes::Changes;
use serfdom_agent_core::operations::access::Access;
use serfdom_agent_core::operations::call::encode;
use serfdom_agent_core::operations::error::Outcome;
use serfdom_agent_core::operations::services::WatchInstances;
use serfdom_agent_core::operations::values::{ListValues, OpenWatch, WatchValues};
use serfdom_client::remote::services::Selection;
use serfdom_client::remote::values::{Change, Version};
use serfdom_client::remote::wire::{OpenRequest, Opened, Page};

/// A page ends when it has this many bytes. The node waits while the agent encodes a page.
const PAGE_BYTES: usize = 256 << 10;
/// The bytes of JSON around a key and its value.
const CHANGE_OVERHEAD: usize = 32;

/// Most changes of instances in a page.
const PAGE_INSTANCES: usize = 512;

pub(super) enum Subject {
    Values(OpenRequest),
    Instances(Selection),
}

pub(super) enum Reader {
    Values(ValueReader),
    Instances(Box<InstanceReader>),
}

pub(super) struct InstanceReader {
    unsent: Peekable<Changes>,
    /// `None` when the node has shut down.
    watch: Option<InstanceWatch>,
}

pub(super) struct ValueReader {
    /// The values are converted page by page, so that the node never waits for a whole list.
    unsent: Box<dyn ExactSizeIterator<Item = Version> + Send + Sync>,
    /// `None` for a list.
    watch: Option<OpenWatch>,
}

impl Reader {
    /// Returns the reader, and the result that gives the client its `number`.
    pub(super) async fn open(access: &Access, number: u64, subject: Subject) -> Outcome<(Self, Vec<u8>)> {
        let mut opened = Opened { reader: number, is_caught_up: true };
        let reader = match subject {
            Subject::Instances(selection) => {
                let watch = Some(access.run::<WatchInstances>(selection).await?);
                let none: Changes = Box::new(iter::empty());
                Self::Instances(Box::new(InstanceReader { unsent: none.peekable(), watch }))
            }
            Subject::Values(OpenRequest { prefix, is_watch: true, .. }) => {
                let watch = access.run::<WatchValues>(prefix).await?;
                opened.is_caught_up = watch.is_caught_up;
                Self::Values(ValueReader { unsent: Box::new(iter::empty()), watch: Some(watch) })
            }
            Subject::Values(OpenRequest { prefix, has_versions, .. }) => {
                let convert = move |value| {
                    if has_versions { with_origin(value) } else { Change::Put(value.into()).into() }
                };
                let values = access.run::<ListValues>(prefix).await?;
                Self::Values(ValueReader { unsent: Box::new(values.into_iter().map(convert)), watch: None })
            }
        };
        Ok((reader, encode(&opened)))
    }

    pub(super) async fn next_page(&mut self) -> Result<Vec<u8>, Error> {
        match self {
            Self::Values(reader) => reader.next_page().await,
            Self::Instances(reader) => Ok(reader.next_page().await.ok_or(Closed)?),
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        match self {
            Self::Values(reader) => reader.watch.is_none() && reader.unsent.len() == 0,
            Self::Instances(reader) => reader.watch.is_none(),
        }
    }
}

impl InstanceReader {
    async fn next_page(&mut self) -> Option<Vec<u8>> {
        while self.unsent.peek().is_none() {
            let (changes, watch) = self.watch.take()?.next().await?;
            (self.unsent, self.watch) = (changes.peekable(), Some(watch));
        }

        let changes = self.unsent.by_ref().take(PAGE_INSTANCES).collect();
        Some(encode(&Page { changes, has_more: self.unsent.peek().is_some() }))
    }
}

impl ValueReader {
    async fn next_page(&mut self) -> Result<Vec<u8>, Error> {
        if let (true, Some(OpenWatch { watch, keys, .. })) = (self.unsent.len() == 0, &mut self.watch) {
            let mut changes = watch.changed().await?;
            changes.retain(|change| keys.contains(&change.key));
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
}

/// An estimate in bytes, without escapes.
fn encoded_size(version: &Version) -> usize {
    let value = version.change.value().map_or(0, |value| value.bytes.len());
    let origin: usize = version.writer.iter().chain(&version.time).map(String::len).sum();
    CHANGE_OVERHEAD + version.change.key().len() + value + origin
}
