//! [`ApiError`]: an error response.

use std::fmt;

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};

use super::responses::ErrorBody;

/// The result of a handler.
pub(super) type ApiResult<T> = Result<Json<T>, ApiError>;

/// A status code, and a message that says what went wrong and how to correct it.
#[derive(Debug)]
pub(super) struct ApiError(pub(super) StatusCode, pub(super) String);

impl ApiError {
    pub(super) fn not_found(message: impl fmt::Display) -> Self {
        Self(StatusCode::NOT_FOUND, message.to_string())
    }

    /// The request is unsafe or does not apply. Nothing was changed.
    pub(super) fn refused(message: impl fmt::Display) -> Self {
        Self(StatusCode::CONFLICT, message.to_string())
    }

    /// The request may or may not have taken effect, and can be repeated.
    pub(super) fn unavailable(message: impl fmt::Display) -> Self {
        Self(StatusCode::SERVICE_UNAVAILABLE, message.to_string())
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        (self.0, Json(ErrorBody { error: self.1 })).into_response()
    }
}
