//! Warnings about the parameters that release 0.1.0 read differently. Later releases read them as Consul does, and no
//! answer suits the clients of both.

use super::request::{Context, parse_flag};

/// Logs each such parameter of a `GET` request.
pub(super) fn warn_of_parameters(cx: &Context, path: &str) {
    let warn = |text: &str| {
        cx.warn(path, &format!("{text}, as in Consul but unlike in Serfdom 0.1.0; remove the parameter"))
    };

    for name in ["raw", "keys", "recurse", "wan"] {
        if cx.value(name).and_then(parse_flag) == Some(false) {
            warn(&format!("'{name}=false' counts as true"));
        }
    }

    if path == "/v1/catalog/services" || path.starts_with("/v1/health/checks/") {
        if cx.values("tag").any(|tag| !tag.is_empty()) {
            warn("'tag' has no effect on this route");
        }
    } else if cx.values("tag").any(str::is_empty) {
        warn("an empty 'tag' selects only the instances with an empty tag");
    }

    if cx.values("node-meta").any(str::is_empty) {
        warn("an empty 'node-meta' selects no node");
    }
}
