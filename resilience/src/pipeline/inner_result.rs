//! [`InnerResult`]: how a call has ended, as the attempt around it sees that.

use std::time::Duration;

use super::call_options::Closure;
use crate::call_effect::Outcome;
use crate::classification::Classification;

/// What the policies of a call have learned last, and its outcome.
#[derive(Debug, Clone, Copy)]
pub(super) struct InnerResult {
    pub(super) classification: Classification,
    pub(super) retry_after: Option<Duration>,
    /// Whether it ended in an attempt, and not in a rejection or a wait.
    pub(super) attempted: bool,
    /// Whether any of its attempts may have reached the service.
    pub(super) reached_service: bool,
    pub(super) outcome: Outcome,
    /// Whether it may have had an effect, and was declared not to be idempotent.
    pub(super) forbids_repeat: bool,
    /// See [`Classify::may_answer_repeat`](super::Classify::may_answer_repeat).
    pub(super) may_answer_repeat: bool,
}

impl InnerResult {
    /// The result of a call that a policy has rejected before its first attempt.
    pub(super) const fn rejected(retry_after: Option<Duration>) -> Self {
        Self {
            classification: Classification::Ignored,
            retry_after,
            attempted: false,
            reached_service: false,
            outcome: Outcome::Refused,
            forbids_repeat: false,
            may_answer_repeat: false,
        }
    }

    /// Returns what an attempt that has ended with this call takes over from it, or `None` if its
    /// `own` classification stands. It has none if no rule covers its error.
    pub(super) fn adopt(self, closure: Closure, own: Option<Classification>) -> Option<Self> {
        let outcome = match (closure, own) {
            (Closure::OnlyInnerCall, _) => return Some(self),
            (Closure::Opaque, None) => Outcome::Unknown,
            // Whatever shape a rejection has been given, the service has not failed.
            (Closure::Opaque, Some(own)) if own.is_transient() && !self.attempted => own.outcome(),
            (Closure::Opaque, Some(_)) => return None,
        };

        Some(Self {
            outcome,
            reached_service: true,
            ..self
        })
    }

    /// Combines the results of two calls that one timeout has ended.
    pub(super) fn merge(self, other: Self) -> Self {
        let furthest = if self.attempted { self } else { other };
        Self {
            reached_service: self.reached_service || other.reached_service,
            outcome: match self.outcome {
                Outcome::Refused => other.outcome,
                outcome => outcome,
            },
            forbids_repeat: self.forbids_repeat || other.forbids_repeat,
            ..furthest
        }
    }
}
