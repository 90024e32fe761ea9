//! Converts an [`AskError`] to an HTTP response or a gRPC status (features `axum` and `tonic`).

use super::error::AskError;

/// What a failed ask means to the client of a server.
#[derive(Clone, Copy)]
enum Kind {
    Overloaded,
    Unavailable,
    DeadlineExceeded,
    Internal,
}

impl Kind {
    fn of(error: &AskError) -> Self {
        match error {
            AskError::Full | AskError::Displaced | AskError::Shed => Self::Overloaded,
            AskError::Stopped | AskError::Unreachable => Self::Unavailable,
            AskError::Expired | AskError::Timeout => Self::DeadlineExceeded,
            // `NodeLost` is not `Unavailable`, which many clients retry: the handler may have run.
            AskError::SelfFull
            | AskError::Cycle(_)
            | AskError::Unprocessable
            | AskError::ZeroTimeout
            | AskError::NoReply
            | AskError::Failed(_)
            | AskError::Killed
            | AskError::NodeLost => Self::Internal,
        }
    }

    /// Returns the text for the client. The error's own text may contain a panic message.
    fn message(self) -> &'static str {
        match self {
            Self::Overloaded => "service overloaded",
            Self::Unavailable => "service unavailable",
            Self::DeadlineExceeded => "deadline exceeded",
            Self::Internal => "internal error",
        }
    }
}

/// Converts a failed ask to an HTTP response (feature `axum`), so that a handler can use `?`.
///
/// | Error | Status |
/// | --- | --- |
/// | `Full`, `Displaced`, `Shed`, `Stopped`, `Unreachable` | 503 |
/// | `Expired`, `Timeout` | 504 |
/// | Any other | 500 |
///
/// The body is a fixed text that exposes no details of the error. A 503 has no `Retry-After`
/// header, which would tell the client that the whole request had no effect: the HTTP handler may
/// have changed something before this ask.
///
/// # Examples
///
/// ```
/// # use greenroom::prelude::*;
/// # struct Stock;
/// # #[actor] impl Stock { #[message] fn count(&mut self) -> u64 { 3 } }
/// use axum::extract::State;
/// use axum::{Json, Router, routing};
///
/// async fn count(State(stock): State<ActorRef<StockMsg>>) -> Result<Json<u64>, AskError> {
///     Ok(Json(stock.count().await?))
/// }
///
/// fn routes(stock: ActorRef<StockMsg>) -> Router {
///     Router::new().route("/count", routing::get(count)).with_state(stock)
/// }
/// ```
#[cfg(feature = "axum")]
impl axum::response::IntoResponse for AskError {
    fn into_response(self) -> axum::response::Response {
        use axum::http::StatusCode;

        let kind = Kind::of(&self);
        let status = match kind {
            Kind::Overloaded | Kind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Kind::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
            Kind::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        };
        (status, kind.message()).into_response()
    }
}

/// Converts a failed ask to a gRPC status (feature `tonic`), so that a handler can use `?`.
///
/// | Error | Code |
/// | --- | --- |
/// | `Full`, `Displaced`, `Shed` | `RESOURCE_EXHAUSTED` |
/// | `Stopped`, `Unreachable` | `UNAVAILABLE` |
/// | `Expired`, `Timeout` | `DEADLINE_EXCEEDED` |
/// | Any other | `INTERNAL` |
///
/// The message is a fixed text. The error is the status's `source()`, which is not sent to the
/// client. The status has no retry pushback, because the gRPC handler may have changed something
/// before this ask.
///
/// # Examples
///
/// ```
/// # use greenroom::prelude::*;
/// # struct Stock;
/// # #[actor] impl Stock { #[message] fn count(&mut self) -> u64 { 3 } }
/// use tonic::{Response, Status};
///
/// async fn count(stock: &ActorRef<StockMsg>) -> Result<Response<u64>, Status> {
///     Ok(Response::new(stock.count().await?))
/// }
/// ```
#[cfg(feature = "tonic")]
impl From<AskError> for tonic::Status {
    fn from(error: AskError) -> Self {
        let kind = Kind::of(&error);
        let code = match kind {
            Kind::Overloaded => tonic::Code::ResourceExhausted,
            Kind::Unavailable => tonic::Code::Unavailable,
            Kind::DeadlineExceeded => tonic::Code::DeadlineExceeded,
            Kind::Internal => tonic::Code::Internal,
        };

        let mut status = Self::new(code, kind.message());
        status.set_source(std::sync::Arc::new(error));
        status
    }
}
