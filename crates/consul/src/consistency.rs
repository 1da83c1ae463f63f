//! The parameters that choose who answers a read. Here the agent always does, as its own leader and without a cache.

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use serfdom::duration::GoDuration;

use crate::error::{ApiResult, bad_request};
use crate::request::Context;

/// The name of the requested mode.
///
/// Consul also refuses an invalid `max_stale`, and `consistent` beside `max_stale` or `cached`. Release 0.1.0 served
/// those requests, and the answer is the same in each mode.
pub(crate) fn mode(cx: &Context) -> ApiResult<&'static str> {
    let max_stale = cx.value("max_stale").and_then(|text| text.parse::<GoDuration>().ok());
    let has_max_stale = max_stale.is_some_and(|duration| duration.as_nanos() > 0);

    match (cx.has("consistent"), cx.has("stale")) {
        (true, true) => Err(bad_request("'stale' and 'consistent' cannot be used together; remove one")),
        (true, false) => Ok("consistent"),
        (false, is_stale) => Ok(if is_stale || has_max_stale { "stale" } else { "leader" }),
    }
}

pub(crate) fn set_headers(cx: &Context, headers: &mut HeaderMap) -> ApiResult<()> {
    headers.insert(
        const { HeaderName::from_static("x-consul-effective-consistency") },
        HeaderValue::from_static(mode(cx)?),
    );
    if cx.has("cached") {
        headers.insert("x-cache", const { HeaderValue::from_static("MISS") });
    }
    Ok(())
}
