//! [`Failure`]: the status and classification of an attempt that did not end with `OK`.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use std::{iter, mem};

use ::http::header::CONTENT_TYPE;
use ::http::{HeaderMap, Response, StatusCode};
use tonic::metadata::MetadataMap;
use tonic::{Code, ConnectError, Status, TimeoutExpired};

use crate::classification::Classification;
use crate::grpc::Pushback;
use crate::grpc::status_mapping::refuses_repeat;
use crate::http::StatusClassifier;
use crate::logging;
use crate::pipeline::{CallError, Classify};

const STATUS_DETAILS: &str = "grpc-status-details-bin";

pub(super) type BoxError = Box<dyn Error + Send + Sync>;

/// A closure that classifies the error codes sent by the server.
pub(super) type ClassifyCode = dyn Fn(Code, Option<Pushback>) -> Classification + Send + Sync;

/// The error of a gRPC attempt: its status, its classification and the server's pushback.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) status: Status,
    pub(super) classification: Classification,
    pub(super) pushback: Option<Pushback>,
}

impl Failure {
    pub(super) const fn new(status: Status, classification: Classification) -> Self {
        Self {
            status,
            classification,
            pushback: None,
        }
    }

    /// Returns an error unless the status in `trailers` is `OK`.
    pub(super) fn check(trailers: &mut HeaderMap, classify: &ClassifyCode) -> Result<(), Self> {
        remove_invalid_details(trailers);
        match Status::from_header_map(trailers) {
            Some(status) if status.code() == Code::Ok => Ok(()),
            Some(status) => Err(Self::from_status(status, classify)),
            None => {
                let status = Status::unknown("response ended without a grpc-status trailer");
                Err(Self::new(status, Classification::Unknown))
            }
        }
    }

    fn from_status(status: Status, classify: &ClassifyCode) -> Self {
        let pushback = Pushback::from_headers(status.metadata().as_ref());
        Self {
            classification: classify(status.code(), pushback),
            status,
            pushback,
        }
    }

    /// Returns an error if `response`, which has no status in its headers, is not gRPC, such as the
    /// error page of a proxy. The codes are those of gRPC's "HTTP to gRPC Status Code Mapping".
    pub(super) fn check_http<B>(response: Response<B>) -> Result<Response<B>, Self> {
        let http_status = response.status();
        let content_type = response.headers().get(CONTENT_TYPE);
        let is_grpc =
            content_type.is_none_or(|value| value.as_bytes().starts_with(b"application/grpc"));
        if http_status == StatusCode::OK && is_grpc {
            return Ok(response);
        }

        let code = match http_status.as_u16() {
            400 => Code::Internal,
            401 => Code::Unauthenticated,
            403 => Code::PermissionDenied,
            404 => Code::Unimplemented,
            429 | 502..=504 => Code::Unavailable,
            _ => Code::Unknown,
        };

        let content_type = content_type.and_then(|value| value.to_str().ok());
        let message = format!(
            "expected a gRPC response, but received HTTP status {http_status} with content type {}",
            content_type.unwrap_or("none")
        );

        let result = Ok::<_, ()>(response);
        let classification = match http_status.as_u16() {
            400.. => StatusClassifier.classify(&result),
            _ => Classification::Unknown,
        };
        Err(Self {
            status: Status::new(code, message),
            classification,
            pushback: StatusClassifier.retry_after(&result).map(Pushback::After),
        })
    }

    /// Classifies an error that the channel returned instead of response headers, and converts it
    /// to a `Failure`. A transport error is `Refused` if it proves that the server did not process
    /// the request, and otherwise `Unknown`. A status from an inner layer is classified like a
    /// server's.
    pub(super) fn from_channel_error(error: BoxError, classify: &ClassifyCode) -> Self {
        let status = match error.downcast::<Status>() {
            // A layer between the pipeline and the transport answered in place of the server.
            // If that is another pipeline, the source only says why it gave up.
            Ok(status) if causes(&status).all(<dyn Error>::is::<CallError<Status>>) => {
                return Self::from_status(*status, classify);
            }
            Ok(status) => *status,
            Err(error) => Status::from_error(error),
        };

        if causes(&status).any(is_unprocessed) {
            Self::new(
                with_code(status, Code::Unavailable),
                Classification::Refused,
            )
        } else {
            Self::from_body_error(status)
        }
    }

    /// Converts a transport error to a `Failure` classified as `Unknown`, because the server may
    /// have executed the call. A timeout gets the code `DEADLINE_EXCEEDED`, and a broken connection
    /// `UNAVAILABLE`.
    pub(super) fn from_body_error(status: Status) -> Self {
        let is_reset =
            |cause: &(dyn Error + 'static)| cause.downcast_ref().is_some_and(h2::Error::is_reset);

        let status = if causes(&status).any(|cause| cause.is::<TimeoutExpired>()) {
            with_code(status, Code::DeadlineExceeded)
        } else if matches!(status.code(), Code::Unknown | Code::Cancelled)
            && !causes(&status).any(is_reset)
        {
            // gRPC specifies `UNAVAILABLE` for a broken connection.
            with_code(status, Code::Unavailable)
        } else {
            status
        };

        Self::new(status, Classification::Unknown)
    }
}

/// Converts the pipeline's error to the gRPC `Status` that the caller receives.
pub(super) fn into_status(error: CallError<Failure>) -> Status {
    let error = match error {
        CallError::Inner(failure, outcome, reason) => {
            CallError::Inner(failure.status, outcome, reason)
        }
        CallError::Rejected(rejected, last) => {
            CallError::Rejected(rejected, last.map(|failure| Box::new(failure.status)))
        }
    };
    Status::from(error)
}

/// Removes status details that are not base64, which tonic cannot decode.
fn remove_invalid_details(trailers: &mut HeaderMap) {
    let mut metadata = MetadataMap::from_headers(mem::take(trailers));
    let details = metadata.get_bin(STATUS_DETAILS);
    if details.is_some_and(|details| details.to_bytes().is_err()) {
        logging::warn!("ignoring {STATUS_DETAILS} in a gRPC response: the value is not base64");
        metadata.remove_bin(STATUS_DETAILS);
    }

    *trailers = metadata.into_headers();
}

fn causes(status: &Status) -> impl Iterator<Item = &(dyn Error + 'static)> {
    iter::successors(status.source(), |&cause| cause.source())
}

/// Returns whether `cause` proves that the server did not process the request (RFC 9113, section
/// 8.7). h2 reports a peer's GOAWAY only to the streams that it excludes.
fn is_unprocessed(cause: &(dyn Error + 'static)) -> bool {
    if cause.is::<ConnectError>() {
        return true;
    }

    let Some(error) = cause.downcast_ref::<h2::Error>() else {
        return false;
    };
    let is_refusal = error.is_go_away() || error.reason() == Some(h2::Reason::REFUSED_STREAM);
    error.is_remote() && is_refusal
}

/// Returns a status with `code` and the message of `status`. If the code differs, the result has
/// `status` as its source, and no metadata or details.
fn with_code(status: Status, code: Code) -> Status {
    if status.code() == code {
        return status;
    }

    let mut changed = Status::new(code, status.message());
    changed.set_source(Arc::new(status));
    changed
}

/// The classifier that reads the classification stored in a [`Failure`].
pub(super) struct FailureClassifier;

impl<T> Classify<T, Failure> for FailureClassifier {
    fn classify(&self, result: &Result<T, Failure>) -> Classification {
        match result {
            Ok(_) => Classification::Success,
            Err(failure) => failure.classification,
        }
    }

    fn retry_after(&self, result: &Result<T, Failure>) -> Option<Duration> {
        result.as_ref().err()?.pushback?.delay()
    }

    fn may_answer_repeat(&self, result: &Result<T, Failure>) -> bool {
        result.as_ref().is_err_and(|failure| {
            !failure.classification.is_transient() && refuses_repeat(failure.status.code())
        })
    }
}
