//! The catalog as documents for other programs: in the formats that Prometheus and Traefik poll, or by a template.

pub(crate) mod prometheus;
mod targets;
pub(crate) mod traefik;

use axum::extract::Path;
use axum::http::StatusCode;
use axum_extra::extract::Query;
use serde::{Deserialize, Deserializer};
use serfdom_agent_core::core::rendering::RenderError;
use serfdom_agent_core::operations::agent::RenderTemplate;
use serfdom_agent_core::operations::error::Failure;
use serfdom_client::remote::services::Selection;
use serfdom_templates::TemplateError;

use crate::connection::Context;
use crate::error::{ApiResult, bad_request, failed, try_later, unavailable};
use crate::parameters::NoParameters;
use crate::services;

/// Reads an optional parameter. By default an empty one counts as missing, which would hide an unset variable.
fn given<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    String::deserialize(input).map(Some)
}

/// The services that the parameters `service`, `tag` and `local` select. `None` without these parameters.
fn service_selection(name: Option<String>, tags: Vec<String>, local: bool) -> ApiResult<Option<Selection>> {
    match name.as_deref() {
        None if tags.is_empty() && local => {
            Err(bad_request("'local' selects instances; add 'service' with a name, or * for all"))
        }
        None if tags.is_empty() => Ok(None),
        None | Some("*") => services::selection(None, tags, local).map(Some),
        Some("") => Err(bad_request("'service' is empty; give the name of a service, or * for all")),
        Some(_) => services::selection(name, tags, local).map(Some),
    }
}

/// Render a template
///
/// Only templates with a `name` in the configuration are served. The status is 503 while `needs` is not met.
#[utoipa::path(get, path = "/v1/render/{name}",
    params(("name" = String, Path, description = "The name of the template.")),
    responses((status = 200, description = "The result.", body = String, content_type = "text/plain")))]
pub(crate) async fn render(
    cx: Context,
    Path(name): Path<String>,
    _: Query<NoParameters>,
) -> ApiResult<String> {
    let error = match cx.access().run::<RenderTemplate>(name.clone()).await {
        Err(Failure::Render(error)) => error,
        other => return other.map_err(failed),
    };

    Err(match error {
        RenderError::UnknownName(_) => (StatusCode::NOT_FOUND, error.to_string()),
        RenderError::Incomplete(_) => try_later(error),
        RenderError::Template(TemplateError::Needs(..)) | RenderError::Interrupted(_) => unavailable(error),
        RenderError::Template(_) => {
            cx.api.logs.protocol.log(format_args!("cannot render template '{name}': {error}"));
            (StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
        }
    })
}
