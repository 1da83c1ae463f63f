//! `/` and `/v1/status`. There are no servers, so each agent names itself as the leader and as the only peer.

use std::net::SocketAddr;

use axum::Router;
use axum::http::Method;
use axum::routing::get;

use crate::request::Context;

/// The port of Consul's servers. Clients expect it in these addresses, and do not connect to it.
const SERVER_PORT: u16 = 8300;

pub(crate) fn routes() -> Router {
    Router::new()
        // Clients and checks recognize an agent by this text.
        .route("/", get("Consul Agent"))
        .route("/v1/status/leader", get(async |cx: Context| cx.json(&own_address(&cx))))
        .route("/v1/status/peers", get(async |cx: Context| cx.json(&[own_address(&cx)])))
}

/// Whether a request needs no token, as with Consul. Spring's health indicator sends none, even if it has one.
pub(crate) fn is_public(method: &Method, path: &str) -> bool {
    matches!(*method, Method::GET | Method::HEAD) && matches!(path, "/v1/status/leader" | "/v1/status/peers")
}

pub(crate) fn own_address(cx: &Context) -> SocketAddr {
    let advertised = cx.core().node().advertise_addr().host.ip();
    SocketAddr::new(advertised.unwrap_or_else(|| cx.listener().ip()), SERVER_PORT)
}
