//! The routes for shared values.

pub(super) fn routes() -> axum::Router {
    axum::Router::new()
}
