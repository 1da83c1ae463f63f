//! Shared values.

use utoipa_axum::router::OpenApiRouter;

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
}
