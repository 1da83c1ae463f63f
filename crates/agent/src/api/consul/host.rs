//! `/v1/agent/host`: the machine of the agent, as far as all systems report it.

use std::env::consts::{ARCH, OS};
use std::time::UNIX_EPOCH;

use axum::response::Response;
use serde_json::json;

use super::request::Context;

/// As in Consul, a part that was not collected is `null`.
pub(super) async fn describe(cx: Context) -> Response {
    let os = if OS == "macos" { "darwin" } else { OS };
    cx.json(&json!({
        "Host": {"hostname": gethostname::gethostname().to_string_lossy(), "os": os, "kernelArch": ARCH},
        "Memory": null,
        "CPU": null,
        "Disk": null,
        "CollectionTime": UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos() as u64,
        "Errors": null,
    }))
}
