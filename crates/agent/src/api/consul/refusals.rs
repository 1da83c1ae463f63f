//! The routes that need Consul's servers.

pub(super) fn routes() -> axum::Router {
    axum::Router::new()
}
