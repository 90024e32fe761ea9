//! [`ResponseClassifier`]: classifies the attempts of one request.
//!
//! # Design
//!
//! No result is classified as refused by default. reqwest follows redirects below the middleware,
//! and neither a response nor an error shows whether it did: an error has the URL of the original
//! request, and a redirect can lead back to that URL. The client's redirect policy cannot be read.
//! A streaming request body could record whether it was sent, but reqwest would then stop following
//! 307 and 308, and inner middleware could no longer read the body to sign it.

use std::error::Error as _;
use std::iter::successors;
use std::time::Duration;

use ::reqwest::{Method, Response, StatusCode};
use parking_lot::Mutex;
use reqwest_middleware::{Error, Result};

use super::error_ext::ErrorExt;
use crate::call_effect::Outcome;
use crate::classification::Classification;
use crate::http::{classify_status, refuses_repeat, retry_after};
use crate::pipeline::Classify;

/// A closure that replaces the default classification of the results for which it returns `Some`.
pub(super) type Override = dyn Fn(&Result<Response>) -> Option<Classification> + Send + Sync;

/// The classifier that decides which responses and errors of one HTTP request count as failures.
pub(super) struct ResponseClassifier<'a> {
    pub(super) method: Method,
    pub(super) custom: Option<&'a Override>,
    /// Set on each classification: to the status error of a 4xx or 5xx response, otherwise `None`.
    /// The pipeline drops a failed response before the next attempt, but a later rejection has to
    /// report its status.
    pub(super) last_failure: &'a Mutex<Option<::reqwest::Error>>,
}

impl Classify<Response, Error> for ResponseClassifier<'_> {
    fn classify(&self, result: &Result<Response>) -> Classification {
        *self.last_failure.lock() = match result {
            Ok(response) => response.error_for_status_ref().err(),
            Err(_) => None,
        };

        if let Some(classification) = self.custom.and_then(|custom| custom(result)) {
            return classification;
        }

        match result {
            Ok(response) => match classify_status(response.status(), response.headers()) {
                // The response may follow a redirect, after the original request was processed.
                Classification::Refused => Classification::Unknown,
                classification => classification,
            },
            Err(error) if is_unrelated_to_health(error) => Classification::Ignored,
            Err(_) => Classification::Unknown,
        }
    }

    fn retry_after(&self, result: &Result<Response>) -> Option<Duration> {
        let delay = retry_after(result.as_ref().ok()?.headers())?;
        (self.classify(result).is_transient() || self.may_answer_repeat(result)).then_some(delay)
    }

    fn may_answer_repeat(&self, result: &Result<Response>) -> bool {
        let is_refusal = result
            .as_ref()
            .is_ok_and(|response| match response.status() {
                StatusCode::NOT_FOUND | StatusCode::GONE => self.method == Method::DELETE,
                status => refuses_repeat(status) && !self.method.is_safe(),
            });
        is_refusal && self.custom.is_none_or(|custom| custom(result).is_none())
    }
}

/// Returns whether `error` was caused by the request, the client's settings or an inner pipeline,
/// rather than by a failing server.
fn is_unrelated_to_health(error: &Error) -> bool {
    let has_failed_request_body = || {
        successors(error.source(), |&cause| cause.source())
            .filter_map(|cause| cause.downcast_ref::<::reqwest::Error>())
            .any(::reqwest::Error::is_body)
    };
    let rejected = error.rejected();

    error.is_builder()
        || error.is_redirect()
        || (error.is_request() && has_failed_request_body())
        || rejected.is_some_and(|rejected| rejected.outcome() == Outcome::Refused)
}
