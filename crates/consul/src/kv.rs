//! `/v1/kv`: the shared values as Consul's key/value store.
//!
//! The keys with the versions and minimums of services are no part of it. Any local user can reach this API, and a restore
//! through it would set them back.

use std::sync::Arc;

use axum::Router;
use axum::extract::Path;
use axum::routing::get;
use base64ct::{Base64, Encoding};
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use serde::Serialize;
use serfdom::proto::serf::state::KEY_MAX;
use serfdom::proto::serf::trust::PLAN_PREFIX;
use serfdom::{Error, Serf, SharedValue, StateError};
use serfdom_agent_core::core::Core;
use serfdom_agent_core::core::values::error::ValueError;
use serfdom_agent_core::core::values::versions::{ChangedKeys, Version};
use serfdom_agent_core::operations::values::{Keys, OpenValues, ReadableKeys, WriteValue};
use serfdom_client::remote::values::{Change, DeleteValues, Durability, Value, check_key};
use serfdom_client::remote::wire::PrefixRequest;
use serfdom_support::text::quote;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::answer::{Answer, Indexed};
use crate::blocking::Source;
use crate::error::{ApiError, ApiResult, bad_request, failed, forbidden, value_error};
use crate::refusals::check_unconditional;
use crate::request::{Context, parse_flag};
use crate::revision::{Basis, Hashes};

pub(crate) fn routes() -> Router {
    let methods = get(read).put(write).delete(delete);
    Router::new()
        .route("/v1/kv/{*key}", methods.clone())
        .route("/v1/kv/", methods.clone())
        .route("/v1/kv", methods)
}

/// The source of blocking queries for keys.
pub(crate) struct Values;

/// What a client reads.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Query {
    keys: ReadableKeys,
    form: Form,
    is_pretty: bool,
}

#[derive(Clone, PartialEq, Eq, Hash)]
enum Form {
    /// The pair of one key.
    Pair,
    /// The bytes of one key.
    Raw,
    /// The pairs with a prefix.
    Pairs,
    /// The keys with a prefix. Unless the separator is empty, they end at its first occurrence after the prefix.
    Keys { separator: String },
}

/// Answers come from the node, so that the values exist only once. They are at least as recent as the version.
#[derive(Clone)]
pub(crate) struct State {
    serf: Serf,
    version: Version,
}

/// A key with its value.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Pair<'a> {
    lock_index: u64,
    key: &'a str,
    flags: u64,
    /// In base64. `None` if it is empty.
    value: Option<String>,
    /// Both indexes are equal, because nodes keep no time of creation.
    create_index: u64,
    modify_index: u64,
}

async fn read(cx: Context, key: Option<Path<String>>) -> ApiResult {
    let key = requested_key(&cx, key)?;
    check_unreserved(&key)?;
    let form = if cx.has("keys") {
        // Consul still accepts its first spelling.
        let separator = cx.value("separator").or_else(|| cx.value("seperator"));
        Form::Keys { separator: separator.unwrap_or_default().to_owned() }
    } else if cx.has("recurse") {
        Form::Pairs
    } else {
        check_key(&key).map_err(state_error)?;
        if cx.has("raw") { Form::Raw } else { Form::Pair }
    };

    let keys = match form {
        Form::Pair | Form::Raw => Keys::One(key),
        Form::Pairs | Form::Keys { .. } => Keys::Prefix(key),
    };
    let keys = cx.access().run::<OpenValues>(keys).await.map_err(failed)?.without_plans();

    let query = Query { keys, form, is_pretty: cx.is_pretty() };
    cx.results().values.read(&cx, query).await
}

async fn write(cx: Context, key: Option<Path<String>>, body: Bytes) -> ApiResult {
    check_unconditional(|name| cx.has(name))?;

    let mut value = Value::new(requested_key(&cx, key)?, body).map_err(state_error)?;
    if let Some(flags) = cx.value("flags") {
        value.flags = flags.parse().map_err(|_| {
            bad_request(format!(
                "'flags' is {}; give a number from 0 to {}",
                quote(flags.as_bytes()),
                u64::MAX
            ))
        })?;
    }

    // `consul kv import` writes each key of a backup, and would stop at an error status.
    if value.key.starts_with(PLAN_PREFIX) {
        cx.warn("/v1/kv", &format!("ignored a write: {}", reserved()));
        return Ok(cx.json(&false));
    }
    cx.access().run::<WriteValue>((Change::Put(value), Durability::Disks)).await.map_err(failed)?;
    Ok(cx.json(&true))
}

fn reserved() -> String {
    format!(
        "Consul's API has no access to the keys under '{PLAN_PREFIX}'; use `serf deploy`, `serf services minimum` or `serf kv`"
    )
}

fn check_unreserved(key: &str) -> ApiResult<()> {
    if key.starts_with(PLAN_PREFIX) {
        Err(forbidden(format!("Permission denied: {}", reserved())))
    } else {
        Ok(())
    }
}

async fn delete(cx: Context, key: Option<Path<String>>) -> ApiResult {
    check_unconditional(|name| cx.has(name))?;
    let key = requested_key(&cx, key)?;
    check_unreserved(&key)?;

    // Consul deletes the whole prefix even for `recurse=false`. Clients of this agent rely on keeping those keys.
    if cx.value("recurse").is_some_and(|value| parse_flag(value) != Some(false)) {
        cx.access()
            .run::<DeleteValues>(PrefixRequest { prefix: key, copies: Durability::Disks })
            .await
            .map_err(failed)?;
    } else {
        check_key(&key).map_err(state_error)?;
        cx.access().run::<WriteValue>((Change::Delete(key), Durability::Disks)).await.map_err(failed)?;
    }
    Ok(cx.json(&true))
}

/// Whether a path names stored keys as it is written. Its clean form would hide keys such as `/a` and `a//b`, which
/// `serf kv` and release 0.1.0 accept.
pub(crate) async fn names_stored_key(cx: &Context, path: &str) -> bool {
    let Some(encoded) = path.strip_prefix("/v1/kv/") else { return false };
    let key = percent_decode_str(encoded).decode_utf8_lossy();
    let values = cx.core().settled_values().await;

    let keys =
        if cx.has("recurse") || cx.has("keys") { Keys::Prefix(key.into()) } else { Keys::One(key.into()) };
    keys.if_readable(cx.access()).is_some_and(|keys| keys.read(&values).is_ok_and(|list| !list.is_empty()))
}

/// The key or prefix of a request. It may be empty.
fn requested_key(cx: &Context, key: Option<Path<String>>) -> ApiResult<String> {
    let key = cx.clean_key.clone().or_else(|| key.map(|Path(key)| key)).unwrap_or_default();
    if key.len() > KEY_MAX {
        return Err(state_error(StateError::KeyLength(key.len())));
    }
    Ok(key)
}

impl Source for Values {
    type Query = Query;
    type State = State;
    type Changes = ChangedKeys;

    fn next_change(core: &Core) -> impl Future<Output = Result<(), Error>> + Send + 'static {
        core.values().next_change()
    }

    async fn state(core: &Arc<Core>) -> ApiResult<State> {
        // Any read fails while the node has not caught up.
        let read = core.settled_values().await.get("");
        read.map_err(|error| value_error(ValueError::of(core.node(), error)))?;
        Ok(State { serf: core.node().clone(), version: core.values().version() })
    }

    fn changes(before: &State, after: &State) -> Option<ChangedKeys> {
        after.version.changes_since(&before.version)
    }

    fn concerns(changes: &ChangedKeys, query: &Query) -> bool {
        match query.form {
            Form::Pair | Form::Raw => changes.has(query.keys.as_str()),
            Form::Pairs | Form::Keys { .. } => changes.has_prefix(query.keys.as_str()),
        }
    }

    fn answer(state: &State, query: &Query, basis: Basis) -> ApiResult<Indexed> {
        query.answer(&state.serf, basis).map_err(|error| value_error(ValueError::of(&state.serf, error)))
    }
}

impl Query {
    fn answer(&self, serf: &Serf, basis: Basis) -> Result<Indexed, StateError> {
        if let Form::Keys { separator } = &self.form {
            let prefix = self.keys.as_str();
            let mut keys = serf.values().keys(prefix, separator)?;
            keys.retain(|key| self.keys.contains(key));

            // The list of all keys exists even if it is empty.
            let exists = prefix.is_empty() || !keys.is_empty();
            let answer = if exists { Answer::json(&keys, self.is_pretty) } else { Answer::not_found() };
            return Ok(answer.after(basis));
        }

        let values = self.keys.read(&serf.values())?;
        let Some(newest) = (0..values.len()).max_by_key(|&at| values[at].stamp) else {
            return Ok(Answer::not_found().after(basis));
        };

        let (hashes, ids) = identify(&values);
        let mut revision = basis.revise(hashes);
        let answer = if self.form == Form::Raw {
            Answer::raw(Bytes::from_owner(values[newest].bytes.clone()))
        } else {
            let indexes = revision.number_items(&ids, newest);
            let pairs = values.iter().zip(indexes).map(|(value, index)| Pair::new(value, index));
            Answer::json(&Vec::from_iter(pairs), self.is_pretty)
        };
        Ok(Indexed { revision, answer })
    }
}

/// The hashes of these values together, and an ID for the version of each.
///
/// Stamps are no part of the content: a write of the same value changes the stamp, but not a kept result.
fn identify(values: &[SharedValue]) -> (Hashes, Vec<u64>) {
    let mix = |hash, number: u64| xxh3_64_with_seed(&number.to_le_bytes(), hash);

    let mut hashes = Hashes { content: 0, writes: 0 };
    let mut ids = Vec::with_capacity(values.len());
    for value in values {
        let content =
            xxh3_64_with_seed(&value.bytes, mix(xxh3_64_with_seed(value.key.as_bytes(), 0), value.flags));
        hashes = Hashes { content: mix(hashes.content, content), writes: mix(hashes.writes, value.stamp) };
        ids.push(mix(content, value.stamp));
    }
    (hashes, ids)
}

impl<'a> Pair<'a> {
    fn new(value: &'a SharedValue, index: u64) -> Self {
        Self {
            lock_index: 0,
            key: &value.key,
            flags: value.flags,
            value: (!value.bytes.is_empty()).then(|| Base64::encode_string(&value.bytes)),
            create_index: index,
            modify_index: index,
        }
    }
}

fn state_error(error: StateError) -> ApiError {
    value_error(ValueError::State(error))
}
