//! Classification of gRPC status codes, and conversion of pipeline errors to [`Status`].

use std::sync::Arc;
use std::time::Duration;

use ::http::HeaderMap;
use tonic::{Code, Status};

use super::pushback::Pushback;
use crate::call_effect::Outcome;
use crate::classification::Classification;
use crate::pipeline::{CallError, Classify, RejectReason, Rejected};

/// Returns the classification of a call that ended with `code` and `pushback`.
///
/// | Code | Classification |
/// | --- | --- |
/// | `UNAVAILABLE` or `RESOURCE_EXHAUSTED` with a pushback delay | `Refused` |
/// | These without a delay; `CANCELLED`, `DATA_LOSS`, `DEADLINE_EXCEEDED` | `Unknown` |
/// | `INTERNAL`, `UNKNOWN` | `Unknown` |
/// | Any other code | `Success`: the service is healthy, even if the request was invalid |
///
/// A code alone never shows that a call had no effect: a connection that breaks during the call is
/// also `UNAVAILABLE`, and an oversized response is `RESOURCE_EXHAUSTED`. `CANCELLED` is a failure
/// because tonic reports its timeouts with that code.
#[must_use]
pub const fn classify_code(code: Code, pushback: Option<Pushback>) -> Classification {
    match (code, pushback) {
        (Code::Unavailable | Code::ResourceExhausted, Some(Pushback::After(_))) => {
            Classification::Refused
        }
        (
            Code::Unavailable
            | Code::ResourceExhausted
            | Code::Cancelled
            | Code::DataLoss
            | Code::DeadlineExceeded
            | Code::Internal
            | Code::Unknown,
            _,
        ) => Classification::Unknown,
        _ => Classification::Success,
    }
}

/// A classifier for results whose error is a [`Status`]. It applies [`classify_code`], and passes a
/// pushback delay to the policies.
///
/// Unlike the [client layer](super::client), it cannot follow a negative pushback, so an
/// idempotent call is still retried.
#[derive(Debug, Clone, Copy, Default)]
pub struct CodeClassifier;

impl<T> Classify<T, Status> for CodeClassifier {
    fn classify(&self, result: &Result<T, Status>) -> Classification {
        match result {
            Ok(_) => Classification::Success,
            Err(status) => {
                let pushback = Pushback::from_headers(status.metadata().as_ref());
                classify_code(status.code(), pushback)
            }
        }
    }

    fn retry_after(&self, result: &Result<T, Status>) -> Option<Duration> {
        let status = result.as_ref().err()?;
        Pushback::from_headers(status.metadata().as_ref())?.delay()
    }

    fn may_answer_repeat(&self, result: &Result<T, Status>) -> bool {
        result
            .as_ref()
            .is_err_and(|status| refuses_repeat(status.code()))
    }
}

/// Converts a policy's rejection to a gRPC `Status` whose `source()` is the rejection.
///
/// | Rejection | Code |
/// | --- | --- |
/// | A timeout or an expired deadline | `DEADLINE_EXCEEDED` |
/// | Any other, if an attempt may have taken effect | `UNKNOWN` |
/// | Rate limit, bulkhead, load shedding, adaptive limit, throttle | `RESOURCE_EXHAUSTED` |
/// | Circuit breaker, full keyed pipeline, injected fault | `UNAVAILABLE` |
///
/// The message exposes no details of the pipeline, and the source is not sent to clients. The
/// status has no pushback, because a handler that returns it may already have had other effects.
impl From<Rejected> for Status {
    fn from(rejected: Rejected) -> Self {
        let mut status = match rejected.reason {
            reason if reason.is_timeout() => Self::deadline_exceeded("deadline exceeded"),
            _ if rejected.outcome() != Outcome::Refused => {
                Self::unknown("call failed and may have taken effect")
            }
            RejectReason::RateLimit => Self::resource_exhausted("rate limit exceeded"),
            RejectReason::InsufficientCapacity { .. } => {
                Self::resource_exhausted("call costs more than the rate limit allows")
            }
            RejectReason::Bulkhead(_)
            | RejectReason::LoadShed(_)
            | RejectReason::Throttle(_)
            | RejectReason::Adaptive(_) => Self::resource_exhausted("service overloaded"),
            _ => Self::unavailable("service unavailable"),
        };

        status.set_source(Arc::new(rejected));
        status
    }
}

/// Converts the error of a call to the `Status` of its last attempt. If a policy rejected the call
/// before any attempt returned a status, if the call timed out, or if the last status may only
/// answer a repeat, the status is created from that rejection instead.
///
/// If the retry policy gave up, the status's `source()` is the `CallError`, which says why.
///
/// A pushback delay is removed if any attempt may have taken effect.
impl From<CallError<Self>> for Status {
    fn from(error: CallError<Self>) -> Self {
        let outcome = error.outcome();
        let mut status = match error {
            CallError::Inner(status, _, None) => status,
            CallError::Inner(mut status, outcome, reason) => {
                let source = CallError::Inner(status.clone(), outcome, reason);
                status.set_source(Arc::new(source));
                status
            }
            CallError::Rejected(rejected, last)
                if rejected.reason == RejectReason::RepeatRefused =>
            {
                rejected.with_source(last.map(|last| *last)).into()
            }
            CallError::Rejected(rejected, Some(last)) if !rejected.reason.is_timeout() => *last,
            CallError::Rejected(rejected, _) => rejected.into(),
        };

        if outcome != Outcome::Refused {
            Pushback::remove_delay(status.metadata_mut().as_mut());
        }

        status
    }
}

/// Returns the `grpc-status` code in `headers`, or `None` if they have no status.
pub(super) fn status_code(headers: &HeaderMap) -> Option<Code> {
    Some(Code::from_bytes(headers.get("grpc-status")?.as_bytes()))
}

/// Returns whether a server gives `code` to the repeat of a write that is running or has happened.
pub(super) const fn refuses_repeat(code: Code) -> bool {
    matches!(
        code,
        Code::AlreadyExists | Code::Aborted | Code::FailedPrecondition
    )
}
