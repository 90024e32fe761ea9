//! [`TraceParent`]: the sender's span, in a form that can be propagated between nodes.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A span identifier in the format of [W3C Trace Context](https://www.w3.org/TR/trace-context/).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct TraceParent {
    /// The 128-bit trace ID, most significant half first.
    trace_id: [u64; 2],
    span_id: u64,
    flags: u8,
}

impl TraceParent {
    /// Parses the value of a `traceparent` header.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let parts: Vec<_> = text.split('-').collect();
        let ["00", trace_id, span_id, flags] = parts[..] else {
            return None;
        };
        let (high, low) = trace_id.split_at_checked(16)?;
        let is_hex = |part: &str, length| {
            part.len() == length && part.bytes().all(|byte| byte.is_ascii_hexdigit())
        };
        if !is_hex(trace_id, 32) || !is_hex(span_id, 16) || !is_hex(flags, 2) {
            return None;
        }
        let parse_hex = |part| u64::from_str_radix(part, 16).ok();
        Some(Self {
            trace_id: [parse_hex(high)?, parse_hex(low)?],
            span_id: parse_hex(span_id)?,
            flags: u8::from_str_radix(flags, 16).ok()?,
        })
    }
}

impl fmt::Display for TraceParent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            trace_id: [high, low],
            span_id: span,
            flags,
        } = self;
        write!(f, "00-{high:016x}{low:016x}-{span:016x}-{flags:02x}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traceparent_round_trips_and_invalid_input_is_rejected() {
        let parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        let round_tripped = TraceParent::parse(parent).map(|trace| trace.to_string());
        assert_eq!(round_tripped.as_deref(), Some(parent));
        for invalid in [
            "",
            "00-4bf9-00f067aa0ba902b7-01",
            "01-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01-x",
            "00-4bf92f3577b34da6a3ce929d0e0e473+-00f067aa0ba902b7-01",
            "00-ääääääääääääääää-00f067aa0ba902b7-01",
        ] {
            assert_eq!(TraceParent::parse(invalid), None, "{invalid}");
        }
    }
}
