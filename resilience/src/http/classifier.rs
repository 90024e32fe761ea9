//! [`StatusClassifier`]: classifies HTTP responses by status code.

use std::time::Duration;

use ::http::header::RETRY_AFTER;
use ::http::{HeaderMap, Response, StatusCode};

use super::retry_after;
use crate::classification::Classification;
use crate::pipeline::Classify;

/// A classifier that maps an HTTP status code to a [`Classification`].
///
/// | Result | Classification | Reason |
/// | --- | --- | --- |
/// | 429 | `Refused` | A rate limit rejected the request before processing. |
/// | 503 with `Retry-After` | `Refused` | A server that asks for a retry did not process it. |
/// | Any other 5xx | `Unknown` | Proxies also return 503 if a connection breaks mid-request. |
/// | Any other status | `Success` | The service is healthy, even if the request was invalid. |
/// | `Err` | `Unknown` | The request may have been sent. |
///
/// The `Retry-After` header of a failed response is passed to the policies; see [`retry_after`].
/// A 409 or 412 [may only answer a repeat](Classify::may_answer_repeat).
///
/// A request that failed to connect was never sent, but only the HTTP client can identify such
/// errors. Use [`refused_if`](Self::refused_if) to classify them as refused.
#[derive(Debug, Clone, Copy, Default)]
pub struct StatusClassifier;

impl<B, E> Classify<Response<B>, E> for StatusClassifier {
    fn classify(&self, result: &Result<Response<B>, E>) -> Classification {
        match result {
            Ok(response) => classify_status(response.status(), response.headers()),
            Err(_) => Classification::Unknown,
        }
    }

    fn retry_after(&self, result: &Result<Response<B>, E>) -> Option<Duration> {
        if !self.classify(result).is_failure() && !self.may_answer_repeat(result) {
            return None;
        }
        retry_after(result.as_ref().ok()?.headers())
    }

    fn may_answer_repeat(&self, result: &Result<Response<B>, E>) -> bool {
        result
            .as_ref()
            .is_ok_and(|response| refuses_repeat(response.status()))
    }
}

/// Returns whether a server gives `status` to the repeat of a write that is running or has
/// happened.
pub(crate) fn refuses_repeat(status: StatusCode) -> bool {
    matches!(
        status,
        StatusCode::CONFLICT | StatusCode::PRECONDITION_FAILED
    )
}

/// Classifies a response as described for [`StatusClassifier`].
pub(crate) fn classify_status(status: StatusCode, headers: &HeaderMap) -> Classification {
    let has_retry_after = headers.contains_key(RETRY_AFTER);
    match status {
        StatusCode::TOO_MANY_REQUESTS => Classification::Refused,
        StatusCode::SERVICE_UNAVAILABLE if has_retry_after => Classification::Refused,
        status if status.is_server_error() => Classification::Unknown,
        _ => Classification::Success,
    }
}

impl StatusClassifier {
    /// Returns a classifier that also classifies an error as refused if `is_refused` returns `true`
    /// for it. The predicate must match only errors for which the request was not sent, because
    /// refused requests are retried even if they are not idempotent.
    ///
    /// Do not pass `reqwest::Error::is_connect`, or its equivalent in any client that follows
    /// redirects. It also matches a POST that was processed and then redirected to a host that is
    /// down, so the POST would be repeated. For reqwest, use the middleware of the `reqwest`
    /// feature.
    ///
    /// # Examples
    ///
    /// ```
    /// use greenroom_resilience::Classification;
    /// use greenroom_resilience::http::StatusClassifier;
    /// use greenroom_resilience::pipeline::Classify;
    /// use hyper_util::client::legacy::Error;
    ///
    /// let classify = StatusClassifier.refused_if(Error::is_connect);
    /// let result: Result<_, Error> = Ok(http::Response::new("hello"));
    /// assert_eq!(classify.classify(&result), Classification::Success);
    /// ```
    pub const fn refused_if<E, F: Fn(&E) -> bool>(
        self,
        is_refused: F,
    ) -> StatusOrErrorClassifier<F> {
        StatusOrErrorClassifier { is_refused }
    }
}

/// A [`StatusClassifier`] that also recognizes errors for requests that were never sent. Created by
/// [`StatusClassifier::refused_if`].
#[derive(Debug, Clone, Copy)]
pub struct StatusOrErrorClassifier<F> {
    is_refused: F,
}

impl<B, E, F: Fn(&E) -> bool> Classify<Response<B>, E> for StatusOrErrorClassifier<F> {
    fn classify(&self, result: &Result<Response<B>, E>) -> Classification {
        match result {
            Err(error) if (self.is_refused)(error) => Classification::Refused,
            _ => StatusClassifier.classify(result),
        }
    }

    fn retry_after(&self, result: &Result<Response<B>, E>) -> Option<Duration> {
        StatusClassifier.retry_after(result)
    }

    fn may_answer_repeat(&self, result: &Result<Response<B>, E>) -> bool {
        StatusClassifier.may_answer_repeat(result)
    }
}
