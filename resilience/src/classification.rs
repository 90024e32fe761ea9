//! [`Classification`]: how policies interpret the result of a call.

use crate::call_effect::Outcome;

/// The classification of a call's result, which determines how policies count it and whether they
/// retry it.
///
/// Without a classifier, `Ok` is a success and `Err` is a failure with an unknown outcome. A
/// classifier can override both. For example, an HTTP 503 response is an `Ok` but a failure, and
/// "not found" is an `Err` from a healthy service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[doc(alias = "ShouldHandle")]
#[doc(alias = "PredicateBuilder")]
pub enum Classification {
    /// The service handled the call.
    Success,
    /// The call failed and definitely had no effect, so it is safe to retry.
    Refused,
    /// The call failed, but may have taken effect.
    Unknown,
    /// The call lost to a concurrent one and had no effect, as after a database deadlock. It is
    /// retried like `Refused`, but the service is healthy, so policies do not count it.
    Conflict,
    /// The result is unrelated to the service's health, such as an invalid request. Policies
    /// neither count nor retry it.
    Ignored,
}

impl Classification {
    /// Returns the default classification: `Success` for `Ok`, and `Unknown` for `Err`.
    pub fn from_result<T, E>(result: &Result<T, E>) -> Self {
        if result.is_ok() {
            Self::Success
        } else {
            Self::Unknown
        }
    }

    /// Returns whether this counts as a failure of the service.
    #[must_use]
    pub const fn is_failure(self) -> bool {
        matches!(self, Self::Refused | Self::Unknown)
    }

    /// Returns whether another attempt could succeed: after a failure of the service or a conflict.
    #[inline]
    pub(crate) const fn is_transient(self) -> bool {
        matches!(self, Self::Refused | Self::Unknown | Self::Conflict)
    }

    /// Returns whether the policies that track the health of the service count this result.
    #[inline]
    pub(crate) const fn is_counted(self) -> bool {
        !matches!(self, Self::Conflict | Self::Ignored)
    }

    /// Turns `Unknown` into `Refused` if the attempt never `started`, because an attempt that did
    /// not reach the service had no effect.
    #[inline]
    pub(crate) const fn for_attempt(self, started: bool) -> Self {
        match self {
            Self::Unknown if !started => Self::Refused,
            classification => classification,
        }
    }

    /// Returns the outcome of a call whose error has this classification.
    #[must_use]
    pub const fn outcome(self) -> Outcome {
        match self {
            Self::Success | Self::Ignored => Outcome::Done,
            Self::Refused | Self::Conflict => Outcome::Refused,
            Self::Unknown => Outcome::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unclassified_error_has_unknown_outcome() {
        assert_eq!(
            Classification::from_result(&Ok::<_, ()>(1)),
            Classification::Success
        );

        let classification = Classification::from_result(&Err::<(), _>("no answer"));
        assert_eq!(classification, Classification::Unknown);
        assert_eq!(classification.outcome(), Outcome::Unknown);
    }

    #[test]
    fn only_refused_and_unknown_count_as_failures() {
        assert!(!Classification::Ignored.is_failure());
        assert!(!Classification::Conflict.is_failure());
        assert!(!Classification::Success.is_failure());
        assert!(Classification::Refused.is_failure() && Classification::Unknown.is_failure());
    }
}
