//! The routes that describe this agent and its members.

pub(super) fn routes() -> axum::Router {
    axum::Router::new()
}
