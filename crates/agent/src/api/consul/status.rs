//! The routes about servers, which this agent answers for itself.

pub(super) fn routes() -> axum::Router {
    axum::Router::new()
}
