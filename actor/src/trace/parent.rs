//! [`TraceParent`]: a span, in a form that can be stored and sent to other nodes.

use std::fmt;

/// The IDs of a span, as in [W3C Trace Context](https://www.w3.org/TR/trace-context/). It is
/// displayed as the value of a `traceparent` header.
///
/// ```
/// use greenroom::trace::TraceParent;
///
/// let header = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
/// let parent = TraceParent::parse(header).expect("a valid header");
/// assert_eq!(parent.span_id(), 0x00f0_67aa_0ba9_02b7);
/// assert_eq!(parent.to_string(), header);
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "remote", derive(serde::Serialize, serde::Deserialize))]
pub struct TraceParent {
    /// The 128-bit trace ID, most significant half first.
    trace_id: [u64; 2],
    span_id: u64,
    flags: u8,
}

impl TraceParent {
    /// Creates a context from its parts. The lowest bit of `flags` says that the trace is sampled.
    #[must_use]
    pub const fn new(trace_id: u128, span_id: u64, flags: u8) -> Self {
        Self {
            trace_id: [(trace_id >> 64) as u64, trace_id as u64],
            span_id,
            flags,
        }
    }

    /// Returns the ID of the trace.
    #[must_use]
    pub const fn trace_id(self) -> u128 {
        (self.trace_id[0] as u128) << 64 | self.trace_id[1] as u128
    }

    /// Returns the ID of the span.
    #[must_use]
    pub const fn span_id(self) -> u64 {
        self.span_id
    }

    /// Returns the trace flags.
    #[must_use]
    pub const fn flags(self) -> u8 {
        self.flags
    }

    /// Parses the value of a `traceparent` header. Returns `None` unless it is valid for version 0.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let parts: Vec<_> = text.split('-').collect();
        let ["00", trace_id, span_id, flags] = parts[..] else {
            return None;
        };

        let (high, low) = trace_id.split_at_checked(16)?;
        let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        let is_hex = |part: &str, length| part.len() == length && part.bytes().all(is_digit);
        if !is_hex(trace_id, 32) || !is_hex(span_id, 16) || !is_hex(flags, 2) {
            return None;
        }

        let parse_hex = |part| u64::from_str_radix(part, 16).ok();
        let parent = Self {
            trace_id: [parse_hex(high)?, parse_hex(low)?],
            span_id: parse_hex(span_id)?,
            flags: u8::from_str_radix(flags, 16).ok()?,
        };

        // The standard forbids these IDs.
        (parent.trace_id() != 0 && parent.span_id != 0).then_some(parent)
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
            "00-00000000000000000000000000000000-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-0000000000000000-01",
            "00-4BF92F3577B34DA6A3CE929D0E0E4736-00f067aa0ba902b7-01",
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
