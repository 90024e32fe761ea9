//! [`Outcome`]: whether a call across a failure boundary took effect.

use std::fmt;

/// Whether a call to another task, process or host took effect, as far as the caller can tell.
///
/// A caller that gets no response often cannot tell whether the request or the response was lost.
/// Errors therefore distinguish three outcomes, and neither retries nor compensations ever treat
/// `Unknown` as `Refused`.
///
/// No variants will be added, so a `match` needs no wildcard.
///
/// # Examples
///
/// ```
/// use greenroom_resilience::Outcome;
///
/// fn outcome(connected: bool, replied: bool) -> Outcome {
///     match (connected, replied) {
///         (false, _) => Outcome::Refused,     // The request was never sent.
///         (true, false) => Outcome::Unknown,  // It was sent, but no response arrived.
///         (true, true) => Outcome::Done,
///     }
/// }
///
/// assert!(outcome(false, false).is_safe_to_retry());
/// assert!(!outcome(true, false).is_safe_to_retry());
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The call was executed and its effects stand, whatever result it returned.
    Done,
    /// The call had no effect and never will: it was not executed, or was rolled back. Retrying
    /// cannot duplicate its effect.
    Refused,
    /// The call may have been executed, may still be, or may never be. Examples are a timeout, or a
    /// connection lost after the request was written.
    ///
    /// Retry only if the call is idempotent, or if the receiver deduplicates requests.
    Unknown,
}

impl Outcome {
    /// Returns whether any call with this outcome can be retried without the risk of a duplicate
    /// effect.
    ///
    /// Only [`Refused`](Self::Refused) qualifies. For [`Unknown`](Self::Unknown), it depends on
    /// whether the call is idempotent or has an idempotency key, which the outcome does not record.
    #[must_use]
    pub const fn is_safe_to_retry(self) -> bool {
        matches!(self, Self::Refused)
    }
}

/// Writes the lower-case name: `done`, `refused` or `unknown`.
impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Use `pad` rather than `write_str`, so that width and alignment work in tables.
        f.pad(match self {
            Self::Done => "done",
            Self::Refused => "refused",
            Self::Unknown => "unknown",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_refused_is_safe_to_retry() {
        assert!(Outcome::Refused.is_safe_to_retry());
        assert!(!Outcome::Done.is_safe_to_retry());
        assert!(!Outcome::Unknown.is_safe_to_retry());
    }

    #[test]
    fn displays_as_lower_case_name_and_honours_width() {
        assert_eq!(Outcome::Done.to_string(), "done");
        assert_eq!(Outcome::Refused.to_string(), "refused");
        assert_eq!(Outcome::Unknown.to_string(), "unknown");
        assert_eq!(format!("[{:<8}]", Outcome::Done), "[done    ]");
    }
}
