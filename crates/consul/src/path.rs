//! Paths with empty or relative segments. As in Consul, they are redirected, except for those of keys.

use axum::http::StatusCode;
use axum::http::header::LOCATION;
use axum::response::{IntoResponse, Response};
use percent_encoding::percent_decode_str;

/// The redirect to the clean form of a path, unless the path has that form.
pub(crate) fn redirect_to_clean(path: &str, query: &str) -> Option<Response> {
    // A browser would read `/\name` as another host.
    let mut location = cleaned(path)?.replace('\\', "%5C");
    if !query.is_empty() {
        location = format!("{location}?{query}");
    }

    let message = "the path has '//', '.' or '..'; repeat the request with the path in the header Location";
    Some((StatusCode::MOVED_PERMANENTLY, [(LOCATION, location)], message).into_response())
}

/// The key in the clean form of a path. It is served without a redirect, because a client such as `curl -f` would take
/// the redirect for a successful write.
///
/// `None` for a path with `..`, which could leave the prefix that a proxy has allowed.
pub(crate) fn clean_key(path: &str) -> Option<String> {
    if !path.starts_with("/v1/kv/") || path.split('/').any(|segment| segment == "..") {
        return None;
    }

    let clean = cleaned(path)?;
    Some(percent_decode_str(clean.strip_prefix("/v1/kv/")?).decode_utf8_lossy().into_owned())
}

/// Escapes stay as they are, so that clients can still name a key such as `a//b`.
fn cleaned(path: &str) -> Option<String> {
    if !path.contains("//") && !path.contains("/.") {
        return None;
    }

    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => segments.truncate(segments.len().saturating_sub(1)),
            name => segments.push(name),
        }
    }
    if path.ends_with('/') {
        segments.push("");
    }

    let clean = format!("/{}", segments.join("/"));
    (clean != path).then_some(clean)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_empty_and_relative_segments_are_redirected_and_never_to_another_host() {
        for (path, wanted) in
            [("//a///b//", "/a/b/"), ("/a/./b/../c/.", "/a/c"), ("/../..//", "/"), ("//\\host", "/%5Chost")]
        {
            let response = redirect_to_clean(path, "x=//").expect(path);
            assert_eq!(response.headers()[LOCATION], format!("{wanted}?x=//"));
        }
        for path in ["/", "/a/", "/a/.b/...", "/a/%2Fb"] {
            assert_eq!(cleaned(path), None);
        }
    }
}
