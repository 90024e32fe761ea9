//! [`Verdict`]: what a call came to, in the eyes of the policies around it.

use crate::outcome::Outcome;

/// How the policies around a call count what came of it.
///
/// Without a classifier an `Ok` is a success and an `Err` a failure of unknown effect. A classifier
/// can say otherwise of both: an HTTP answer of 503 is an `Ok` and a failure, a "not found" is an
/// `Err` of a service that works.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[doc(alias = "ShouldHandle")]
#[doc(alias = "PredicateBuilder")]
pub enum Classification {
    /// The service did its work.
    Success,
    /// It failed, and certainly had no effect: it may be repeated.
    Refused,
    /// It failed, and may have had its effect.
    Unknown,
    /// It says nothing about the service: the caller's own mistake, for example. No policy counts
    /// it, nor repeats it.
    Ignored,
}

impl Classification {
    /// The verdict on a result nobody has classified.
    pub fn from_result<T, E>(result: &Result<T, E>) -> Self {
        if result.is_ok() {
            Self::Success
        } else {
            Self::Unknown
        }
    }

    /// Whether it counts against the service.
    #[must_use]
    pub const fn is_failure(self) -> bool {
        matches!(self, Self::Refused | Self::Unknown)
    }

    /// The verdict on an attempt that may not have `begun`, that is, not have come as far as the
    /// service: then it certainly had no effect.
    #[inline]
    pub(crate) const fn for_attempt(self, started: bool) -> Self {
        match self {
            Self::Unknown if !started => Self::Refused,
            classification => classification,
        }
    }

    /// What is known about the effect of a call that ended in an error with this verdict.
    #[must_use]
    pub const fn outcome(self) -> Outcome {
        match self {
            Self::Success | Self::Ignored => Outcome::Done,
            Self::Refused => Outcome::Refused,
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
        assert!(!Classification::Success.is_failure());
        assert!(Classification::Refused.is_failure() && Classification::Unknown.is_failure());
    }
}
