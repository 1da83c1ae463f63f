//! Errors as responses. The body is plain text, which Consul's clients show to their users.

use axum::http::StatusCode;

pub(super) use crate::api::http::error::{ApiError, ApiResult, bad_request, forbidden};

pub(super) fn not_found(message: impl ToString) -> ApiError {
    (StatusCode::NOT_FOUND, message.to_string())
}

/// Consul's clients keep what they have after this error, and try again.
pub(super) fn server_error(message: impl ToString) -> ApiError {
    (StatusCode::INTERNAL_SERVER_ERROR, message.to_string())
}
