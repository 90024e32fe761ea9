//! The errors of entities and sagas as HTTP responses (feature `axum`).

use std::error::Error;
use std::time::Duration;

use axum::http::StatusCode;
use axum::http::header::RETRY_AFTER;
use axum::response::{IntoResponse, Response};
use greenroom_resilience::logging;

use crate::error::CommandError;
use crate::saga::SagaError;

/// The cause of a server error is only logged, because it can name hosts and other users' keys.
fn respond(status: StatusCode, error: &dyn Error) -> Response {
    if status.is_client_error() {
        return (status, error.to_string()).into_response();
    }

    // The others come in floods during an overload or an outage, which the node reports by itself.
    if status == StatusCode::INTERNAL_SERVER_ERROR {
        logging::error!(%status, %error, "an HTTP request failed");
    } else {
        logging::debug!(%status, %error, "an HTTP request failed");
    }
    (status, status.canonical_reason().unwrap_or_default()).into_response()
}

/// Like [`respond`], for a request that was refused because of an overload.
fn respond_overloaded(retry_after: Duration, error: &dyn Error) -> Response {
    // The header has whole seconds, and 0 would ask for a retry at once.
    let seconds = (retry_after.as_secs_f64().ceil() as u64).max(1);

    let mut response = respond(StatusCode::SERVICE_UNAVAILABLE, error);
    response.headers_mut().insert(RETRY_AFTER, seconds.into());
    response
}

/// Converts a failed command to a response (feature `axum`), so that a handler can use `?`.
///
/// | Error | Status |
/// | --- | --- |
/// | `Invalid` | 400 |
/// | `Conflict` | 422 |
/// | `Overloaded` | 503 with `Retry-After`; the command had no effect |
/// | `Unavailable` | 503; the command had no effect |
/// | `Unknown` | 504; repeating it is safe only with a request ID |
/// | Any other | 500 |
///
/// Only a 4xx response has the text of the error. That of a 500 is logged at level `ERROR`, and the
/// others at `DEBUG`.
impl IntoResponse for CommandError {
    fn into_response(self) -> Response {
        let status = match self {
            Self::Invalid(_) => StatusCode::BAD_REQUEST,
            Self::Conflict => StatusCode::UNPROCESSABLE_ENTITY,
            Self::Overloaded { retry_after, .. } => return respond_overloaded(retry_after, &self),
            Self::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
            Self::Unknown(_) => StatusCode::GATEWAY_TIMEOUT,
            Self::Failed(_) | Self::Response(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        respond(status, &self)
    }
}

/// Converts a failed request for a saga to a response (feature `axum`), so that a handler can use
/// `?`.
///
/// | Error | Status |
/// | --- | --- |
/// | `Input` | 400 |
/// | `NotFound` | 404 |
/// | `DuplicateId`, `SignalConflict` | 409 |
/// | `SignalTimedOut`, `Finished` | 410 |
/// | `Overloaded` | 503 with `Retry-After`; repeating the request is safe |
/// | `Unavailable`, `Stopped`, `Suspended` | 503; repeating the request is safe |
/// | Any other | 500 |
///
/// Only a 4xx response has the text of the error. That of a 500 is logged at level `ERROR`, and the
/// others at `DEBUG`.
impl IntoResponse for SagaError {
    fn into_response(self) -> Response {
        let status = match self {
            Self::Input(_) => StatusCode::BAD_REQUEST,
            Self::NotFound(_) => StatusCode::NOT_FOUND,
            Self::DuplicateId | Self::SignalConflict => StatusCode::CONFLICT,
            Self::SignalTimedOut | Self::Finished => StatusCode::GONE,
            Self::Overloaded { retry_after } => return respond_overloaded(retry_after, &self),
            Self::Unavailable(_) | Self::Stopped | Self::Suspended { .. } => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };

        respond(status, &self)
    }
}
