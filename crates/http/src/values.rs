//! `/v1/kv`: shared values.

use std::convert::Infallible;

use axum::Json;
use axum::body::{Body, Bytes};
use axum::extract::Path;
use axum::http::header::{CONTENT_TYPE, IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use axum_extra::extract::Query;
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use serfdom::SharedValue;
use serfdom_agent_core::core::values::error::ValueError;
use serfdom_agent_core::core::values::history::with_origin;
use serfdom_agent_core::operations::values::{ListValues, ReadValue, WriteValue};
use serfdom_client::remote::values::{Change, Durability, ListVersions, Value, ValueDocument, ValueHistory};
use serfdom_client::remote::wire::KeyRequest;
use serfdom_support::text::{quote, rfc3339};
use tokio::task::yield_now;
use utoipa::{IntoParams, ToSchema};

use crate::connection::Context;
use crate::error::{ApiResult, bad_request, failed, value_error};
use crate::parameters::not_empty;

/// A list is sent in pieces of about this many bytes. The node waits while the agent encodes a piece.
const PIECE_BYTES: usize = 256 << 10;

const NO_CONDITIONS: &str = "the key-value store has no locks and no conditional writes: the last write wins";

#[derive(Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct ListParameters {
    /// The text that the keys begin with. Default: all keys.
    prefix: String,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct HistoryParameters {
    /// The key.
    #[param(min_length = 1)]
    key: String,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct KeyParameter {
    /// The key, if the path has `-` in its place. Browsers and proxies change a path with `//`, `.` or `..`.
    #[param(min_length = 1)]
    #[serde(default, deserialize_with = "not_empty")]
    full_key: Option<String>,
}

/// Values in the key-value store, sorted by key.
#[derive(ToSchema)]
#[expect(dead_code, reason = "`list_values` writes this document in pieces")]
struct SharedValueList {
    values: Vec<ValueDocument>,
}

/// The bytes of a value.
#[derive(ToSchema)]
#[schema(value_type = String, format = Binary)]
#[expect(dead_code, reason = "it only describes a body")]
struct ValueBytes(Vec<u8>);

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct WriteParameters {
    /// Respond when this many members have the write, the agent included. Default: when two disks have it.
    #[param(minimum = 1)]
    #[serde(default, deserialize_with = "not_empty")]
    copies: Option<usize>,
    /// A number to store with the value. Default: 0.
    #[param(format = "uint64")]
    #[serde(default, deserialize_with = "not_empty")]
    flags: Option<u64>,
    // `KeyParameter` describes it.
    #[param(ignore)]
    #[serde(default, deserialize_with = "not_empty")]
    full_key: Option<String>,
    // Consul's clients send these. They get a better error than unknown parameters.
    #[param(ignore)]
    cas: Option<String>,
    #[param(ignore)]
    acquire: Option<String>,
    #[param(ignore)]
    release: Option<String>,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct RevertParameters {
    /// Respond when this many members have the write, the agent included. Default: when two disks have it.
    #[param(minimum = 1)]
    #[serde(default, deserialize_with = "not_empty")]
    copies: Option<usize>,
}

/// The result of a write.
#[derive(Serialize, ToSchema)]
struct WrittenValue {
    /// The key.
    key: String,
}

/// List the values in the key-value store
///
/// Returns the same document as `serf kv list -format=json`. The status is 503 until the agent has caught up with its
/// cluster.
#[utoipa::path(get, path = "/v1/kv", params(ListParameters),
    responses((status = 200, description = "The values, sorted by key.", body = SharedValueList)))]
pub(crate) async fn list_values(cx: Context, Query(parameters): Query<ListParameters>) -> ApiResult {
    let values = cx.access().run::<ListValues>(parameters.prefix).await.map_err(failed)?;

    let pieces = stream::unfold(values.into_iter().enumerate(), async |mut values| {
        yield_now().await;
        let piece = next_piece(&mut values);
        if piece.is_empty() { None } else { Some((piece, values)) }
    });
    let document =
        stream::iter([br#"{"values":["#.to_vec()]).chain(pieces).chain(stream::iter([b"]}".to_vec()]));

    let body = Body::from_stream(document.map(Ok::<_, Infallible>));
    Ok(([(CONTENT_TYPE, "application/json")], body).into_response())
}

/// Encodes the next values of a list, which come with their positions. Empty at the end of the list.
fn next_piece(values: &mut impl Iterator<Item = (usize, SharedValue)>) -> Vec<u8> {
    let mut piece = Vec::new();
    while piece.len() < PIECE_BYTES
        && let Some((position, value)) = values.next()
    {
        if position > 0 {
            piece.push(b',');
        }
        serde_json::to_writer(&mut piece, &with_origin(value)).expect("the output is in memory");
    }
    piece
}

/// Read a value
///
/// The status is 404 if the key does not exist, and 503 until the agent has caught up with its cluster.
#[utoipa::path(get, path = "/v1/kv/{key}",
    params(("key" = String, Path, description = "The key. It may contain slashes."), KeyParameter),
    responses((status = 200, description = "The bytes of the value.", body = ValueBytes,
        content_type = "application/octet-stream",
        headers(("x-serf-flags" = String, description = "The number that the writer has stored with the value."),
            ("x-serf-time" = String, description = "The date of the write by RFC 3339, in UTC."),
            ("x-serf-writer" = String,
                description = "The percent-encoded name of the member that has written the value. Absent if it is unknown.")))))]
pub(crate) async fn get_value(
    cx: Context,
    Path(key): Path<String>,
    Query(parameters): Query<KeyParameter>,
) -> ApiResult {
    let key = requested_key(key, parameters.full_key.as_deref())?;

    let Some(value) = cx.access().run::<ReadValue>(key.clone()).await.map_err(failed)? else {
        return Err((StatusCode::NOT_FOUND, format!("the key {} does not exist", quote(key.as_bytes()))));
    };

    // Other members write the values. A browser must not render them.
    let content_type = [(CONTENT_TYPE, "application/octet-stream")];
    let details = [("x-serf-flags", value.flags.to_string()), ("x-serf-time", rfc3339(value.time))];
    let writer = value.writer.map(|writer| [("x-serf-writer", percent_encoded(&writer))]);
    Ok((content_type, details, writer, Bytes::from_owner(value.bytes)).into_response())
}

fn requested_key(in_path: String, full_key: Option<&str>) -> ApiResult<String> {
    match full_key {
        None => Ok(in_path),
        Some(key) if in_path == "-" => Ok(key.to_owned()),
        Some(_) => Err(bad_request(
            "the path and 'full_key' both name a key; with 'full_key', use the path /v1/kv/-",
        )),
    }
}

/// A name can have any bytes, and a header only visible ASCII.
fn percent_encoded(name: &str) -> String {
    let mut text = String::new();
    for byte in name.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            text.push(char::from(byte));
        } else {
            text += &format!("%{byte:02X}");
        }
    }
    text
}

/// List the versions of a value
///
/// Returns the same document as `serf kv history -format=json`. The status is 404 if the agent has no version of the
/// key, and 503 until it has caught up with its cluster.
#[utoipa::path(get, path = "/v1/kv-history", params(HistoryParameters),
    responses((status = 200, description = "The versions that this agent has seen.", body = ValueHistory)))]
pub(crate) async fn value_history(cx: Context, Query(parameters): Query<HistoryParameters>) -> ApiResult {
    let key = parameters.key;

    let versions = cx.access().run::<ListVersions>(KeyRequest { key: key.clone() }).await.map_err(failed)?;
    if versions.is_empty() {
        let message = format!("this agent has no version of the key {}", quote(key.as_bytes()));
        return Err((StatusCode::NOT_FOUND, message));
    }
    Ok(Json(ValueHistory::new(&key, versions)).into_response())
}

/// The version of a key to go back to.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ValueRevert {
    /// The key.
    #[schema(min_length = 1)]
    key: String,
    /// The `number` of the version in this agent's `/v1/kv-history`. 1 undoes the latest change.
    version: usize,
    /// The `time` of that version. Each write renumbers the versions, so send it to be sure of getting the one you saw.
    time: Option<String>,
    /// The `time` of version 0. Send it too, because writes in quick succession can have the same time.
    current_time: Option<String>,
}

/// Restore an earlier version of a value
///
/// Writes that version again with its flags, or deletes the key if the version is a deletion. The status is 404 if the
/// agent has no such version, and 409 if `time` or `current_time` does not match.
#[utoipa::path(post, path = "/v1/kv-revert", params(RevertParameters), request_body = ValueRevert,
    responses((status = 200, description = "The version is the current one again.", body = WrittenValue)))]
pub(crate) async fn revert_value(
    cx: Context,
    Query(parameters): Query<RevertParameters>,
    Json(revert): Json<ValueRevert>,
) -> ApiResult {
    let durability = durability(parameters.copies)?;
    let ValueRevert { key, version: number, time, current_time } = revert;
    let versions = cx.access().run::<ListVersions>(KeyRequest { key: key.clone() }).await.map_err(failed)?;

    let has_newer = current_time.is_some() && versions.first().is_some_and(|it| it.time != current_time);

    let subject = format!("version {number} of the key {}", quote(key.as_bytes()));
    let Some(version) = versions.into_iter().nth(number) else {
        return Err((
            StatusCode::NOT_FOUND,
            format!("this agent has no {subject}; look at its history again"),
        ));
    };
    if has_newer || (time.is_some() && time != version.time) {
        let message = format!(
            "{subject} is not the one that you saw, so the key may have changed; look at its history again"
        );
        return Err((StatusCode::CONFLICT, message));
    }

    cx.access().run::<WriteValue>((version.change, durability)).await.map_err(failed)?;
    Ok(Json(WrittenValue { key }).into_response())
}

/// Write a value
///
/// The body is the value, whatever its content type, with at most 64 KiB. The last write wins. The status is 413 if the
/// cluster is full, and 503 if too few members with a disk, or fewer members than `copies`, are alive. It is 504 if too few members have confirmed their
/// copies in time; the write is then in effect.
#[utoipa::path(put, path = "/v1/kv/{key}",
    params(("key" = String, Path, description = "The key. It may contain slashes."), KeyParameter, WriteParameters),
    request_body(content = Option<ValueBytes>, content_type = "application/octet-stream"),
    responses((status = 200, description = "Enough members have the value.", body = WrittenValue)))]
pub(crate) async fn put_value(
    cx: Context,
    Path(key): Path<String>,
    Query(parameters): Query<WriteParameters>,
    headers: HeaderMap,
    body: Bytes,
) -> ApiResult {
    let key = requested_key(key, parameters.full_key.as_deref())?;
    let mut value = Value::new(key, body).map_err(ValueError::State).map_err(value_error)?;
    value.flags = parameters.flags.unwrap_or_default();
    write(&cx, Change::Put(value), &parameters, &headers).await
}

/// Delete a value
///
/// A key that does not exist is not an error.
#[utoipa::path(delete, path = "/v1/kv/{key}",
    params(("key" = String, Path, description = "The key. It may contain slashes."), KeyParameter,
        ("copies" = Option<usize>, Query, minimum = 1,
            description = "Respond when this many members have the deletion, the agent included. Default: when two disks have it.")),
    responses((status = 200, description = "The key is deleted.", body = WrittenValue)))]
pub(crate) async fn delete_value(
    cx: Context,
    Path(key): Path<String>,
    Query(parameters): Query<WriteParameters>,
    headers: HeaderMap,
) -> ApiResult {
    if parameters.flags.is_some() {
        return Err(bad_request("a deleted key has no 'flags'"));
    }

    let key = requested_key(key, parameters.full_key.as_deref())?;
    write(&cx, Change::Delete(key), &parameters, &headers).await
}

async fn write(cx: &Context, change: Change, parameters: &WriteParameters, headers: &HeaderMap) -> ApiResult {
    let WriteParameters { copies, cas, acquire, release, .. } = parameters;
    let has_condition =
        [IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE].iter().any(|it| headers.contains_key(it));
    if has_condition || cas.is_some() || acquire.is_some() || release.is_some() {
        return Err(bad_request(NO_CONDITIONS));
    }

    let key = change.key().to_owned();
    cx.access().run::<WriteValue>((change, durability(*copies)?)).await.map_err(failed)?;
    Ok(Json(WrittenValue { key }).into_response())
}

fn durability(copies: Option<usize>) -> ApiResult<Durability> {
    match copies {
        None => Ok(Durability::Disks),
        Some(0) => Err(bad_request("'copies' is 0; this agent counts as one copy, so give at least 1")),
        Some(copies) => Ok(Durability::Copies(copies)),
    }
}

#[cfg(test)]
mod tests {
    use serfdom::StateError;
    use serfdom_agent_core::core::values::error::ValueError;

    use super::*;

    #[test]
    fn full_store_is_no_fault_of_the_request() {
        for error in [StateError::TooManyKeys, StateError::TooManyDeletions] {
            assert_eq!(failed(ValueError::State(error).into()).0, StatusCode::PAYLOAD_TOO_LARGE);
        }
    }

    #[test]
    fn any_name_of_a_writer_fits_into_a_header() {
        assert_eq!(percent_encoded("web-1.a %\r\n\u{e9}"), "web-1.a%20%25%0D%0A%C3%A9");
    }
}
