//! [`answer`]: a rejection as an HTTP response.

use std::time::Duration;

use ::http::header::RETRY_AFTER;
use ::http::{HeaderValue, Response, StatusCode};

use crate::outcome::Outcome;
use crate::pipeline::{RejectReason, Rejected};

/// The response for a call that a policy has ended, with an empty body.
///
/// - 429 where a rate limit was used up, 503 where the call was *refused* otherwise. Both have a
///   `Retry-After` with the time that the policy knows, in whole seconds rounded up, or 1 where it
///   knows none, as a bulkhead: it is what tells a caller that the call may be repeated.
/// - 413 where it costs more than the rate limit ever admits: to come again is in vain.
/// - 504 where the effect of the call is *unknown*, as after a time-out.
///
/// Nothing of the pipeline is told to the outside, not even its name.
#[must_use]
#[expect(
    clippy::needless_pass_by_value,
    reason = "it is handed over as `rejected(answer)`"
)]
pub fn rejection_response<B: Default>(rejected: Rejected) -> Response<B> {
    let mut response = Response::new(B::default());
    *response.status_mut() = match (rejected.outcome(), rejected.reason) {
        (Outcome::Unknown | Outcome::Done, _) => StatusCode::GATEWAY_TIMEOUT,
        (Outcome::Refused, RejectReason::RateLimit) => StatusCode::TOO_MANY_REQUESTS,
        (Outcome::Refused, RejectReason::InsufficientCapacity { .. }) => {
            StatusCode::PAYLOAD_TOO_LARGE
        }
        (Outcome::Refused, _) => StatusCode::SERVICE_UNAVAILABLE,
    };
    let is_retryable = !matches!(rejected.reason, RejectReason::InsufficientCapacity { .. });
    if rejected.outcome() == Outcome::Refused && is_retryable {
        let retry_after = ceil_seconds(rejected.retry_after.unwrap_or_default()).max(1);
        let retry_after = HeaderValue::from(retry_after);
        response.headers_mut().insert(RETRY_AFTER, retry_after);
    }
    response
}

/// Rounded up, as who comes earlier comes too early.
fn ceil_seconds(duration: Duration) -> u64 {
    let round_up = u64::from(duration.subsec_nanos() > 0);
    duration.as_secs().saturating_add(round_up)
}
