//! `/v1/render/NAME`: the result of a template.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum_extra::extract::Query;

use super::Api;
use super::error::ApiError;
use super::routes::NoParameters;
use crate::templates::TemplateError;
use crate::text::quote;

/// Render a template
///
/// Only templates with a `name` in the configuration are served. The status is 503 while `needs` is not met.
#[utoipa::path(
    get,
    path = "/v1/render/{name}",
    params(("name" = String, Path, description = "The name of the template.")),
    responses((status = 200, description = "The result.", body = String, content_type = "text/plain"))
)]
pub(super) async fn render(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
    _: Query<NoParameters>,
) -> Result<String, ApiError> {
    let template = api.service.templates.borrow().iter().find(|it| it.settings.name == name).cloned();
    let Some(template) = template.filter(|_| !name.is_empty()) else {
        let message =
            format!("no template has the name {}; set 'name' in 'templates'", quote(name.as_bytes()));
        return Err(ApiError::new(StatusCode::NOT_FOUND, message));
    };
    api.complete_catalog()?;
    let permit = api.renderings.clone().acquire_owned().await;
    // A rendering cannot be cancelled. The task keeps the permit even if the client disconnects.
    let task = tokio::spawn(async move {
        let result = template.render(&*api.service.catalog).await;
        drop(permit);
        result.map_err(|error| match error {
            TemplateError::Needs(..) => ApiError::unavailable(error.to_string()),
            _ => {
                api.client_errors.protocol.log(format_args!("cannot render template '{name}': {error}"));
                ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
            }
        })
    });
    task.await.map_err(|error| ApiError::unavailable(error.to_string()))?
}
