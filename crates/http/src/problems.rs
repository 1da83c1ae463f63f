//! `/v1/problems`: what is wrong in the cluster now.

use axum::Json;
use axum_extra::extract::Query;
use serde::Serialize;
use serfdom_agent_core::model::selection::Errors;
use serfdom_agent_core::operations::problems::ListPublicProblems;
use serfdom_client::remote::problems::Problem;
use utoipa::ToSchema;

use crate::connection::Context;
use crate::error::{ApiResult, failed};
use crate::parameters::NoParameters;
use crate::services::errors_for;

#[derive(Serialize, ToSchema)]
struct ProblemList {
    problems: Vec<Problem>,
}

/// List the problems of the cluster
///
/// Returns the problems that `serf status` shows, each with its next step, but without text that may be secret. A
/// listener that has neither a token nor a loopback address also leaves out the errors of checks.
#[utoipa::path(get, path = "/v1/problems",
    responses((status = 200, description = "The problems, errors first.", body = ProblemList)))]
pub(crate) async fn list_problems(cx: Context, _: Query<NoParameters>) -> ApiResult {
    let has_errors = matches!(errors_for(&cx), Errors::Included);
    let problems = cx.access().run::<ListPublicProblems>(has_errors).await.map_err(failed)?;

    cx.expensive_on_thread(move || Json(ProblemList { problems })).await
}
