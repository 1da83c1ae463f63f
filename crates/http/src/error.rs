//! Errors as responses. The body is always `{"error": "…"}`.

use std::fmt::Display;

use axum::Json;
use axum::body::to_bytes;
use axum::http::StatusCode;
use axum::http::header::{
    CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE,
};
use axum::response::{IntoResponse, Response};
use serfdom::{Closed, Error, Failure, StateError};
use serfdom_agent_core::core::local::error::TagsError;
use serfdom_agent_core::core::values::error::ValueError;
use serfdom_agent_core::operations;
use serfdom_config::grants::node_error_text;
use serfdom_discovery::local::error::RegistryError;

use crate::rejection::reworded;

/// Maximum length of an error message, in bytes. Messages repeat parts of the request; longer ones are cut.
const MESSAGE_MAX: usize = 4 << 10;

/// A status and a message with the remedy. Like the errors of axum, it is text until [`error_document`] converts it.
pub type ApiError = (StatusCode, String);
pub type ApiResult<T = Response> = Result<T, ApiError>;

pub fn bad_request(message: impl ToString) -> ApiError {
    (StatusCode::BAD_REQUEST, message.to_string())
}

/// The client's token lacks a right.
pub fn forbidden(refusal: impl ToString) -> ApiError {
    (StatusCode::FORBIDDEN, refusal.to_string())
}

/// An operation has failed.
pub(crate) fn failed(failure: operations::error::Failure) -> ApiError {
    use operations::error::Failure::{InternalQuery, Node, Refused, Registry, Tags, Values};

    match failure {
        Refused(refusal) => forbidden(refusal),
        Registry(error) => registry_error(error),
        Values(error) => value_error(error),
        Node(error) => node_error(error),
        Tags(error) => tags_error(error),
        InternalQuery(error) => bad_request(error),
        other => unavailable(other),
    }
}

fn registry_error(error: RegistryError) -> ApiError {
    let status = match error {
        RegistryError::Invalid(..) => StatusCode::BAD_REQUEST,
        RegistryError::Unknown(..) | RegistryError::UnknownCheck(..) => StatusCode::NOT_FOUND,
        RegistryError::Refused(..) => StatusCode::FORBIDDEN,
        RegistryError::Configured(..) => StatusCode::CONFLICT,
        RegistryError::NotSaved(..) => StatusCode::INSUFFICIENT_STORAGE,
        RegistryError::ShuttingDown | RegistryError::NotAnnounced(_) => StatusCode::SERVICE_UNAVAILABLE,
    };
    (status, error.to_string())
}

pub(crate) fn value_error(error: ValueError) -> ApiError {
    match error {
        ValueError::NotCaughtUp(_) => unavailable(error),
        ValueError::State(ref cause) => (status_of(cause), error.to_string()),
        ValueError::Node(error) => node_error(error),
    }
}

pub(crate) fn status_of(error: &StateError) -> StatusCode {
    match error {
        StateError::TooManyWrites
        | StateError::Left
        | StateError::Unmarked
        | StateError::ValuesOff
        | StateError::Withheld
        | StateError::NoDisk
        | StateError::TooFewDisks { .. }
        | StateError::TooFewMembers { .. } => StatusCode::SERVICE_UNAVAILABLE,
        StateError::ValueTooLong(_)
        | StateError::TooManyBytes(_)
        | StateError::TooManyKeys
        | StateError::TooManyDeletions => StatusCode::PAYLOAD_TOO_LARGE,
        StateError::Storage(_) => StatusCode::INSUFFICIENT_STORAGE,
        StateError::TooFewCopies { .. } => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::BAD_REQUEST,
    }
}

/// The agent is overloaded or shuts down.
pub(crate) fn unavailable(message: impl ToString) -> ApiError {
    (StatusCode::SERVICE_UNAVAILABLE, message.to_string())
}

/// The cause will pass by itself.
pub(crate) fn try_later(cause: impl Display) -> ApiError {
    unavailable(format!("{cause}; try again later"))
}

pub(crate) fn node_error(error: Error) -> ApiError {
    match error {
        Error::Closed(_) | Error::Failed(Failure::Shutdown) => unavailable(Closed),
        Error::Failed(Failure::TooManyQueries) => unavailable(error),
        Error::Failed(Failure::Trust(cause)) if cause.is_early() => try_later(cause),
        Error::Failed(Failure::Trust(_)) => forbidden(node_error_text(&error)),
        _ => bad_request(error),
    }
}

/// The body of an error.
#[derive(serde::Serialize, utoipa::ToSchema)]
#[schema(as = Error)]
pub(crate) struct ErrorDocument {
    /// What is wrong, and the remedy.
    error: String,
}

/// Converts the text of an error response to JSON. `query` has the parameters of the request.
pub(crate) async fn error_document(response: Response, query: &str) -> Response {
    let (mut parts, body) = response.into_parts();
    let text = to_bytes(body, usize::MAX).await.unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let mut error = reworded(&text, query).unwrap_or_else(|| text.into_owned());
    error.truncate(error.floor_char_boundary(MESSAGE_MAX));

    let headers = &mut parts.headers;
    headers.remove(CONTENT_TYPE);
    headers.remove(CONTENT_LENGTH);
    if parts.status == StatusCode::METHOD_NOT_ALLOWED {
        error = "method not allowed; the header Allow lists those of this path".into();
    } else if parts.status == StatusCode::UNAUTHORIZED {
        headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer realm=\"serf\""));
    } else if parts.status == StatusCode::REQUEST_TIMEOUT {
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
    } else if parts.status == StatusCode::SERVICE_UNAVAILABLE {
        headers.insert(RETRY_AFTER, 1.into());
    }

    (parts, Json(ErrorDocument { error })).into_response()
}

fn tags_error(error: TagsError) -> ApiError {
    match error {
        TagsError::TooLong
        | TagsError::NoRoomForChecks
        | TagsError::NoRoomForServices
        | TagsError::FromSetting(_) => bad_request(error),
        TagsError::NotSaved(_) => (StatusCode::INSUFFICIENT_STORAGE, error.to_string()),
        _ => unavailable(error),
    }
}
