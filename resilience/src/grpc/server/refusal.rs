//! [`rejection_status`]: tells a client whether and when to retry a rejected call.

use std::time::Duration;

use ::http::HeaderValue;
use tonic::{Code, Status};

use crate::call_effect::Outcome;
use crate::grpc::pushback::{RETRY_AFTER_MS, RETRY_PUSHBACK};
use crate::pipeline::{RejectReason, Rejected};

/// The pushback delay if the rejecting policy provides none. Pushback replaces the client's
/// backoff, so zero would cause immediate retries, while a second would exceed many deadlines.
const DEFAULT_DELAY: Duration = Duration::from_millis(100);

/// The `grpc-retry-pushback-ms` value that tells a client not to retry.
const STOP: HeaderValue = HeaderValue::from_static("-1");

/// Converts `rejected` to a status, with pushback if the handler was not called and the rejection
/// is not a timeout. `remaining` is the time until the client's deadline.
pub(super) fn rejection_status(rejected: Rejected, remaining: Option<Duration>) -> Status {
    let outcome = rejected.outcome();
    let reason = rejected.reason;
    let delay = rejected.retry_after.unwrap_or(DEFAULT_DELAY);

    let mut status = Status::from(rejected);
    if outcome != Outcome::Refused || status.code() == Code::DeadlineExceeded {
        return status;
    }

    // gRFC A6 defines the value as a signed 32-bit integer.
    let millis = i32::try_from(delay.as_nanos().div_ceil(1_000_000)).unwrap_or(i32::MAX);
    let trailers = status.metadata_mut().as_mut();
    if matches!(reason, RejectReason::InsufficientCapacity { .. }) {
        trailers.insert(RETRY_PUSHBACK, STOP);
    } else if remaining.is_some_and(|remaining| remaining <= delay) {
        // Given the delay, a client would wait for its deadline and report `DEADLINE_EXCEEDED`.
        trailers.insert(RETRY_PUSHBACK, STOP);
        trailers.insert(RETRY_AFTER_MS, millis.into());
    } else {
        trailers.insert(RETRY_PUSHBACK, millis.into());
    }

    status
}
