//! `/v1/kv-changes`: the stream of shared values. It has no task and no queue: it reads when its client can take more.

use std::num::NonZeroUsize;

use axum::response::sse;
use axum_extra::extract::Query;
use futures_util::{Stream, StreamExt, stream};
use serde::{Deserialize, Serialize};
use serfdom::{StateError, ValueChange, ValueWatch};
use serfdom_agent_core::core::values::history::with_origin;
use serfdom_agent_core::operations::values::{Keys, OpenValues, ReadableKeys};
use serfdom_client::remote::values::{ValueDocument, check_key};
use tokio::task::coop::consume_budget;
use utoipa::{IntoParams, ToSchema};

use crate::connection::Context;
use crate::error::{ApiResult, bad_request, failed, try_later, unavailable};
use crate::events::{event_stream, probed, server_sent};
use crate::parameters::not_empty;

/// How many keys a stream holds at a time. Thousands of streams may list a large store at once.
const PAGE_KEYS: NonZeroUsize = NonZeroUsize::new(64).unwrap();

#[derive(Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct KeyFilter {
    /// The text that the keys begin with. Default: all keys.
    prefix: String,
    /// One key, which need not exist yet. It cannot be combined with `prefix`.
    #[serde(deserialize_with = "not_empty")]
    #[param(min_length = 1)]
    key: Option<String>,
}

/// One event of the stream of values.
#[derive(Serialize, ToSchema)]
struct ValueEvent {
    /// `put`, `delete` or `synced`.
    event: &'static str,
    /// The key with its value. For `delete` it has only the key, and for `synced` it is absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<ValueDocument>)]
    entry: Option<Entry>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Entry {
    Put(ValueDocument),
    Delete { key: String },
}

/// Stream changes to the key-value store
///
/// Sends server-sent events until the client disconnects or the agent exits: `put` for each current value, then
/// `synced`, then `put` and `delete`. A slow client skips versions of a key, but always receives the latest one.
/// Until the agent has caught up with its cluster, the stream has only comments.
#[utoipa::path(get, path = "/v1/kv-changes", params(KeyFilter), responses((status = 200,
    description = "An endless stream of changes.", body = ValueEvent, content_type = "text/event-stream")))]
pub(crate) async fn stream_value_changes(cx: Context, Query(filter): Query<KeyFilter>) -> ApiResult {
    let KeyFilter { prefix, key } = filter;
    let keys = match key {
        Some(_) if !prefix.is_empty() => return Err(bad_request("give 'key' or 'prefix', not both")),
        Some(key) => {
            check_key(&key).map_err(bad_request)?;
            Keys::One(key)
        }
        None => Keys::Prefix(prefix),
    };
    let keys = cx.access().run::<OpenValues>(keys).await.map_err(failed)?;

    // An agent that has only not caught up responds with 200: an `EventSource` gives up at another status.
    let values = cx.core().settled_values().await;
    if let Err(error @ (StateError::Unmarked | StateError::ValuesOff)) = values.get(keys.as_str()) {
        return Err(unavailable(error));
    }

    let active = cx.begin_wait().map_err(try_later)?;
    let watch = values.watch(keys.as_str());
    let follower = ValueStream { watch, keys, unsent: Vec::new().into_iter(), is_synced: false };
    Ok(cx.api.pacer.pace(event_stream(probed(follower.events(), cx.socket.clone()), active)))
}

/// The position of one stream.
struct ValueStream {
    watch: ValueWatch,
    /// The watch of one key also returns the longer keys, which the client may have no right to read.
    keys: ReadableKeys,
    unsent: std::vec::IntoIter<ValueChange>,
    is_synced: bool,
}

impl ValueStream {
    fn events(self) -> impl Stream<Item = sse::Event> {
        let events = stream::unfold(self, async |mut follower| Some((follower.next().await?, follower)));
        events.map(|event| server_sent(event.event, &event))
    }

    /// `None` when the node has shut down.
    async fn next(&mut self) -> Option<ValueEvent> {
        loop {
            // The node runs between the parts of a long list.
            consume_budget().await;

            let is_wanted = |change: &ValueChange| self.keys.contains(&change.key);
            if let Some(change) = self.unsent.find(is_wanted) {
                return Some(ValueEvent::of(change));
            }
            if !self.is_synced && !self.watch.is_listing() {
                self.is_synced = true;
                return Some(ValueEvent { event: "synced", entry: None });
            }

            self.unsent = self.watch.next_page(PAGE_KEYS).await.ok()?.into_iter();
        }
    }
}

impl ValueEvent {
    fn of(change: ValueChange) -> Self {
        match change.value {
            Some(value) => Self { event: "put", entry: Some(Entry::Put(with_origin(value).into())) },
            None => Self { event: "delete", entry: Some(Entry::Delete { key: change.key }) },
        }
    }
}
