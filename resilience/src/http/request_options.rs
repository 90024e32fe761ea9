//! [`call_options`]: derives [`CallOptions`] from the method and headers of an HTTP request.

use ::http::{HeaderMap, Method, Request};

use crate::pipeline::CallOptions;

/// The header that lets a server deduplicate retries (draft-ietf-httpapi-idempotency-key-header).
const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// Returns options that mark `request` as idempotent if its method is idempotent (RFC 9110, section
/// 9.2.2) or it has a non-empty `Idempotency-Key` header.
///
/// Any other request is marked as non-idempotent, overriding the pipeline's setting, and is retried
/// only if it was refused.
///
/// # Examples
///
/// ```
/// use greenroom_resilience::http;
/// use greenroom_resilience::pipeline::CallOptions;
/// use ::http::Request;
///
/// let order = || Request::post("/orders");
/// let with_key = order().header("Idempotency-Key", "8e03978e-40d5").body(())?;
/// assert_eq!(http::call_options(&with_key), CallOptions::new().idempotent());
/// assert_eq!(http::call_options(&order().body(())?), CallOptions::new().non_idempotent());
/// # Ok::<(), ::http::Error>(())
/// ```
///
/// With a tower layer, use `pipeline.layer().options(http::call_options)`.
pub fn call_options<B>(request: &Request<B>) -> CallOptions {
    if is_idempotent(request.method(), request.headers()) {
        CallOptions::new().idempotent()
    } else {
        CallOptions::new().non_idempotent()
    }
}

/// Returns whether a request with `method` and `headers` is safe to send more than once.
pub(crate) fn is_idempotent(method: &Method, headers: &HeaderMap) -> bool {
    // A server cannot deduplicate by an empty key, and may treat it as absent.
    let key = headers.get(IDEMPOTENCY_KEY);
    method.is_idempotent() || key.is_some_and(|key| !key.as_bytes().trim_ascii().is_empty())
}
