//! [`Pushback`]: a server's instruction on whether and when to retry.

use std::time::Duration;

use ::http::{HeaderMap, HeaderName};

/// The trailer in which a server delays or forbids a retry (gRFC A6).
pub const RETRY_PUSHBACK: HeaderName = HeaderName::from_static("grpc-retry-pushback-ms");

/// The trailer that carries a retry delay that would outlast the request's deadline.
/// `grpc-retry-pushback-ms` is then -1, so that standard clients do not wait for the delay.
pub(super) const RETRY_AFTER_MS: HeaderName = HeaderName::from_static("retry-after-ms");

/// A server's instruction on whether and when to retry a failed call (gRFC A6).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pushback {
    /// The client may retry after this delay.
    After(Duration),
    /// The client must not retry.
    Stop,
}

impl Pushback {
    /// Returns the pushback in `trailers`, or `None` if there is none. A negative or malformed
    /// value is [`Stop`](Self::Stop).
    ///
    /// If a delay would outlast the request's `grpc-timeout`, the server layer sends -1 and puts
    /// the delay in `retry-after-ms`. That is read as [`After`](Self::After), because the timeout
    /// may have been that of a single attempt.
    #[must_use]
    pub fn from_headers(trailers: &HeaderMap) -> Option<Self> {
        if !trailers.contains_key(RETRY_PUSHBACK) {
            return None;
        }

        let parse_millis = |name| trailers.get(name)?.to_str().ok()?.parse().ok();
        match parse_millis(RETRY_PUSHBACK).or_else(|| parse_millis(RETRY_AFTER_MS)) {
            Some(millis) => Some(Self::After(Duration::from_millis(millis))),
            None => Some(Self::Stop),
        }
    }

    /// Returns the delay before a retry, or `None` if the client must not retry.
    #[must_use]
    pub const fn delay(self) -> Option<Duration> {
        match self {
            Self::After(delay) => Some(delay),
            Self::Stop => None,
        }
    }

    /// Removes a pushback delay from `trailers`, because clients can take one as proof that the
    /// call had no effect. An instruction not to retry is kept.
    pub(super) fn remove_delay(trailers: &mut HeaderMap) {
        if let Some(Self::After(_)) = Self::from_headers(trailers) {
            trailers.remove(RETRY_PUSHBACK);
            trailers.remove(RETRY_AFTER_MS);
        }
    }
}
