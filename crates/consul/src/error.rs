//! Errors as responses. The body is plain text, which Consul's clients show to their users.

use axum::http::StatusCode;
use serfdom::{Error, StateError};
use serfdom_agent_core::core::values::error::ValueError;
use serfdom_agent_core::operations::error::Failure;
use serfdom_discovery::local::error::RegistryError;
pub(crate) use serfdom_http::error::{ApiError, ApiResult, bad_request, forbidden};

pub(crate) fn not_found(message: impl ToString) -> ApiError {
    (StatusCode::NOT_FOUND, message.to_string())
}

/// Consul's clients keep what they have after this error, and try again.
pub(crate) fn server_error(message: impl ToString) -> ApiError {
    (StatusCode::INTERNAL_SERVER_ERROR, message.to_string())
}

/// An operation has failed.
pub(crate) fn failed(failure: Failure) -> ApiError {
    match failure {
        Failure::Refused(refusal) => forbidden(refusal),
        Failure::Registry(error) => registry_error(error),
        Failure::Values(error) => value_error(error),
        other => server_error(other),
    }
}

fn registry_error(error: RegistryError) -> ApiError {
    match error {
        RegistryError::Invalid(_) | RegistryError::Configured(_) => bad_request(error),
        RegistryError::Refused(_) => forbidden(error),
        RegistryError::Unknown(_) | RegistryError::UnknownCheck(_) => not_found(error),
        RegistryError::NotSaved(_) | RegistryError::NotAnnounced(_) | RegistryError::ShuttingDown => {
            server_error(error)
        }
    }
}

/// Clients retry after 500 and 503, so only errors that can pass get those.
pub(crate) fn value_error(error: ValueError) -> ApiError {
    let status = match error {
        ValueError::State(StateError::KeyLength(_)) => StatusCode::BAD_REQUEST,
        ValueError::State(
            StateError::ValueTooLong(_)
            | StateError::TooManyBytes(_)
            | StateError::TooManyKeys
            | StateError::TooManyDeletions,
        ) => StatusCode::PAYLOAD_TOO_LARGE,
        ValueError::Node(Error::Failed(serfdom::Failure::Trust(ref cause))) if cause.is_early() => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        ValueError::Node(Error::Failed(serfdom::Failure::Trust(_))) => StatusCode::FORBIDDEN,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    (status, error.to_string())
}
