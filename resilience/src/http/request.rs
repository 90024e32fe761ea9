//! [`options`]: what a request asks of the policies, by its method and headers.

use ::http::Request;

use crate::pipeline::CallOptions;

/// The header that carries a key by which a receiver knows a repeat
/// (draft-ietf-httpapi-idempotency-key-header).
const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// Whether a request may be repeated where its effect is unknown: if its method is idempotent (RFC
/// 9110, section 9.2.2), or it carries an `Idempotency-Key`. Others are repeated only where they
/// were refused, whatever the pipeline says.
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
/// As a tower layer: `pipeline.layer().options(http::options)`.
pub fn call_options<B>(request: &Request<B>) -> CallOptions {
    let has_key = request.headers().contains_key(IDEMPOTENCY_KEY);
    match request.method().is_idempotent() || has_key {
        true => CallOptions::new().idempotent(),
        false => CallOptions::new().non_idempotent(),
    }
}
