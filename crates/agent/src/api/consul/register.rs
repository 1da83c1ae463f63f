//! The routes that change the services of this node.

pub(super) fn routes() -> axum::Router {
    axum::Router::new()
}
