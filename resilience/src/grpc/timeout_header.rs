//! The `grpc-timeout` header, as defined in "gRPC over HTTP2".

use std::time::Duration;

use ::http::{HeaderMap, HeaderName, HeaderValue};
use thiserror::Error;

/// The request header that carries the time until the client's deadline.
pub const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

/// The maximum number of digits in a `grpc-timeout` value.
const MAX_DIGITS: usize = 8;
const MAX_VALUE: u128 = 99_999_999;

/// The time units of `grpc-timeout`, shortest first.
const UNITS: [(u8, Duration); 6] = [
    (b'n', Duration::from_nanos(1)),
    (b'u', Duration::from_micros(1)),
    (b'm', Duration::from_millis(1)),
    (b'S', Duration::from_secs(1)),
    (b'M', Duration::from_secs(60)),
    (b'H', Duration::from_secs(3600)),
];

/// The error for a malformed `grpc-timeout` header.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("invalid grpc-timeout header: expected 1 to 8 digits followed by H, M, S, m, u or n")]
#[non_exhaustive]
pub struct InvalidTimeout;

/// Returns the value of the `grpc-timeout` header for `timeout`, in the shortest unit that fits.
///
/// The value is rounded down, so the server's timeout is not longer than the client's. The protocol
/// requires a positive value, so zero becomes one nanosecond. The maximum is 99,999,999 hours.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::grpc;
///
/// assert_eq!(grpc::encode_timeout(Duration::from_millis(200)), "200000u");
/// ```
#[must_use]
#[expect(clippy::missing_panics_doc, reason = "the value is always valid")]
pub fn encode_timeout(timeout: Duration) -> HeaderValue {
    let (value, unit) = UNITS
        .iter()
        .map(|(unit, length)| (timeout.as_nanos() / length.as_nanos(), *unit))
        .find(|(value, _)| *value <= MAX_VALUE)
        .unwrap_or((MAX_VALUE, b'H'));

    let text = format!("{}{}", value.max(1), char::from(unit));
    HeaderValue::try_from(text).expect("digits and a letter form a valid header value")
}

/// Returns the timeout in the `grpc-timeout` header, or `None` if `headers` has none.
///
/// # Errors
///
/// Returns [`InvalidTimeout`] if the value is malformed. Zero is accepted, because clients send it
/// when their deadline has expired.
pub fn parse_timeout(headers: &HeaderMap) -> Result<Option<Duration>, InvalidTimeout> {
    headers
        .get(GRPC_TIMEOUT)
        .map(|value| parse_value(value).ok_or(InvalidTimeout))
        .transpose()
}

/// Parses the value of a `grpc-timeout` header. Returns `None` if it is malformed.
fn parse_value(value: &HeaderValue) -> Option<Duration> {
    let (unit, digits) = value.as_bytes().split_last()?;
    let (_, length) = UNITS.iter().find(|(known, _)| known == unit)?;
    if !(1..=MAX_DIGITS).contains(&digits.len()) {
        return None;
    }

    let mut count = 0;
    for &digit in digits {
        count = count * 10 + char::from(digit).to_digit(10)?;
    }
    Some(*length * count)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parse(value: &[u8]) -> Result<Option<Duration>, InvalidTimeout> {
        let value = HeaderValue::from_bytes(value).expect("the test's header value is valid");
        parse_timeout(&HeaderMap::from_iter([(GRPC_TIMEOUT, value)]))
    }

    #[test]
    fn every_unit_is_parsed() {
        for (value, expected) in [
            ("0n", Duration::ZERO),
            ("7n", Duration::from_nanos(7)),
            ("200000u", Duration::from_millis(200)),
            ("201m", Duration::from_millis(201)),
            ("101S", Duration::from_secs(101)),
            ("02M", Duration::from_secs(120)),
            ("99999999H", Duration::from_secs(99_999_999 * 3600)),
        ] {
            assert_eq!(parse(value.as_bytes()), Ok(Some(expected)), "{value}");
        }

        assert_eq!(parse_timeout(&HeaderMap::new()), Ok(None));
    }

    #[test]
    fn malformed_values_are_errors() {
        for value in [
            "",
            "S",
            "1",
            "1s",
            "-1S",
            "+1S",
            "1.5S",
            "1 S",
            "100000000n",
            "1é",
        ] {
            assert_eq!(parse(value.as_bytes()), Err(InvalidTimeout), "{value}");
        }
    }

    #[test]
    fn extreme_timeouts_are_clamped() {
        assert_eq!(encode_timeout(Duration::ZERO), "1n");
        assert_eq!(
            encode_timeout(Duration::from_nanos(99_999_999)),
            "99999999n"
        );
        assert_eq!(encode_timeout(Duration::from_millis(100)), "100000u");
        assert_eq!(encode_timeout(Duration::MAX), "99999999H");
    }

    proptest! {
        #[test]
        fn encoding_rounds_down_by_at_most_ten_parts_per_million(nanos: u64, shift in 0..64) {
            let timeout = Duration::from_nanos(u64::max(nanos >> shift, 1));
            let parsed = parse(encode_timeout(timeout).as_bytes());
            let parsed = parsed.expect("the value is valid").expect("the header is set");
            prop_assert!(parsed <= timeout && parsed + timeout / 100_000 >= timeout);
        }
    }
}
