//! The parameters that choose who answers a read. Here the agent always does, as its own leader and without a cache.

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use serfdom::duration::GoDuration;

use super::error::{ApiResult, bad_request};
use super::request::{Context, invalid};

/// The name of the requested mode. Fails if the parameters contradict each other.
pub(super) fn mode(cx: &Context) -> ApiResult<&'static str> {
    let mut has_max_stale = false;
    if let Some(text) = cx.value("max_stale").filter(|text| !text.is_empty()) {
        let remedy = "use a duration with a unit, such as 30s";
        let duration = text.parse::<GoDuration>().map_err(|_| invalid("max_stale", text, remedy))?;
        has_max_stale = duration.as_nanos() > 0;
    }

    if !cx.has("consistent") {
        return Ok(if has_max_stale || cx.has("stale") { "stale" } else { "leader" });
    }

    let other = ["stale", "cached"].into_iter().find(|name| cx.has(name));
    match if has_max_stale { Some("max_stale") } else { other } {
        Some(name) => Err(bad_request(format!("'{name}' and 'consistent' exclude each other; remove one"))),
        None => Ok("consistent"),
    }
}

pub(super) fn set_headers(cx: &Context, headers: &mut HeaderMap) -> ApiResult<()> {
    headers.insert(
        const { HeaderName::from_static("x-consul-effective-consistency") },
        HeaderValue::from_static(mode(cx)?),
    );
    if cx.has("cached") {
        headers.insert("x-cache", const { HeaderValue::from_static("MISS") });
    }
    Ok(())
}
