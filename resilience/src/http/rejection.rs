//! [`rejection_response`]: converts a policy rejection to an HTTP response.

use std::time::Duration;

use ::http::header::RETRY_AFTER;
use ::http::{HeaderValue, Response, StatusCode};

use crate::call_effect::Outcome;
use crate::pipeline::{RejectReason, Rejected};

/// Converts `rejected` to an HTTP response with an empty body.
///
/// - 429 if the rate limit was exceeded, and 503 if the call was refused for another reason. Both
///   carry a `Retry-After` header, which signals that the request is safe to retry. Its value is
///   the policy's delay rounded up to whole seconds, or 1 if the policy provides none, as for a
///   bulkhead.
/// - 413 if the call's cost exceeds the capacity of the rate limit, so a retry cannot succeed.
/// - 504 if the caller's deadline expired, or if the outcome of the call is unknown, for example
///   after a timeout. This takes precedence over the other cases.
///
/// The response exposes no details of the pipeline, not even its name.
#[must_use]
#[expect(
    clippy::needless_pass_by_value,
    reason = "the signature must match `PipelineLayer::on_rejection`"
)]
pub fn rejection_response<B: Default>(rejected: Rejected) -> Response<B> {
    let mut response = Response::new(B::default());
    *response.status_mut() = match (rejected.outcome(), rejected.reason) {
        (Outcome::Unknown | Outcome::Done, _) | (_, RejectReason::DeadlineExceeded) => {
            StatusCode::GATEWAY_TIMEOUT
        }
        (Outcome::Refused, RejectReason::RateLimit) => StatusCode::TOO_MANY_REQUESTS,
        (Outcome::Refused, RejectReason::InsufficientCapacity { .. }) => {
            StatusCode::PAYLOAD_TOO_LARGE
        }
        (Outcome::Refused, _) => StatusCode::SERVICE_UNAVAILABLE,
    };

    if matches!(
        response.status(),
        StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE
    ) {
        let seconds = ceil_seconds(rejected.retry_after.unwrap_or_default()).max(1);
        response
            .headers_mut()
            .insert(RETRY_AFTER, HeaderValue::from(seconds));
    }

    response
}

/// Rounds `duration` up to whole seconds for the `Retry-After` header, so that the client does not
/// retry too early.
fn ceil_seconds(duration: Duration) -> u64 {
    if duration.subsec_nanos() > 0 {
        duration.as_secs().saturating_add(1)
    } else {
        duration.as_secs()
    }
}
