//! [`StatusClassifier`]: what a response means to policies, by its status.

use std::time::Duration;

use ::http::header::RETRY_AFTER;
use ::http::{Response, StatusCode};

use super::retry_after;
use crate::classification::Classification;
use crate::pipeline::Classify;

/// What an HTTP response means to policies, by its status.
///
/// | result | verdict | reason |
/// | --- | --- | --- |
/// | 429 | refused | a limit turned it away before it was begun |
/// | 503 with `Retry-After` | refused | who asks to be called again has not done the work |
/// | other 5xx, 503 without | unknown | proxies say 503 also when a connection broke in the middle |
/// | all else | success | the service works, even if the caller has made a mistake |
/// | an error | unknown | it may have been on its way |
///
/// A failure's `Retry-After` is told to the policies; see [`retry_after`].
///
/// An error that tells that there was no connection was *refused*; which that is only the client
/// knows: see [`refused`](Self::refused).
#[derive(Debug, Clone, Copy, Default)]
pub struct StatusClassifier;

impl<B, E> Classify<Response<B>, E> for StatusClassifier {
    fn classify(&self, result: &Result<Response<B>, E>) -> Classification {
        let Ok(response) = result else {
            return Classification::Unknown;
        };
        let has_retry_after = response.headers().contains_key(RETRY_AFTER);
        match response.status() {
            StatusCode::TOO_MANY_REQUESTS => Classification::Refused,
            StatusCode::SERVICE_UNAVAILABLE if has_retry_after => Classification::Refused,
            status if status.is_server_error() => Classification::Unknown,
            _ => Classification::Success,
        }
    }

    fn retry_after(&self, result: &Result<Response<B>, E>) -> Option<Duration> {
        if !self.classify(result).is_failure() {
            return None;
        }
        retry_after(result.as_ref().ok()?.headers())
    }
}

impl StatusClassifier {
    /// The same, and errors of which this is true were *refused*: the request was not sent, so it
    /// may be repeated whatever it is.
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
    /// let answer: Result<_, Error> = Ok(http::Response::new("hello"));
    /// assert_eq!(classify.classify(&answer), Classification::Success);
    /// ```
    pub const fn refused_if<E, F: Fn(&E) -> bool>(
        self,
        is_refused: F,
    ) -> StatusOrErrorClassifier<F> {
        StatusOrErrorClassifier { is_refused }
    }
}

/// By its status, or by an error that says that a request was not sent; made by
/// [`StatusClassifier::refused`].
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
}
