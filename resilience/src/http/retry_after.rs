//! [`retry_after`]: parses the `Retry-After` header.

use std::time::Duration;

use ::http::header::{DATE, HeaderMap, HeaderName, RETRY_AFTER};
use httpdate::parse_http_date;

/// Returns the delay requested by the `Retry-After` header (RFC 9110, section 10.2.3), which holds
/// either a number of seconds or a date.
///
/// A date is measured from the `Date` header of the same response, so clock skew between client and
/// server has no effect. `Date` is optional in a 5xx response. A date before `Date` gives a zero
/// delay.
///
/// Returns `None` if the header is missing or malformed, or if it holds a date and there is no
/// valid `Date` header.
///
/// The delay is not capped here. Each policy applies its own `max_retry_after`.
#[must_use]
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let header_str = |name: HeaderName| headers.get(name)?.to_str().ok();
    let value = header_str(RETRY_AFTER)?.trim();
    if value.bytes().all(|byte| byte.is_ascii_digit()) {
        // A value that overflows `u64` is treated as malformed.
        return value.parse().ok().map(Duration::from_secs);
    }

    let retry_at = parse_http_date(value).ok()?;
    let sent_at = parse_http_date(header_str(DATE)?).ok()?;
    Some(retry_at.duration_since(sent_at).unwrap_or_default())
}
