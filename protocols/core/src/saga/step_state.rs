//! Step outcomes and step states.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The outcome of one attempt of a step or of its compensation.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum StepOutcome<R> {
    /// The attempt to run the saga step succeeded with this result.
    Completed(R),
    /// The receiver refused the step, which had no effect and never will.
    Refused,
    /// The attempt may or may not have taken effect, because no response arrived in time.
    Unknown,
}

/// The state of a step. The counters are the number of attempts so far.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum StepState<R> {
    /// The step has not started.
    Pending,
    /// The step has started and may have taken effect.
    Executing(u32),
    /// The step's outcome is unknown, so the service that runs it is being asked to return the
    /// result or refuse the step permanently.
    Resolving(u32),
    /// The step waits until this time, which is measured from the start of the saga.
    Waiting(Duration),
    /// The step has completed with this result, or has received this signal.
    Completed(R),
    /// The step has waited for its whole time.
    Elapsed,
    /// The step has no remaining effect: it was refused, or its compensation has undone it.
    Compensated,
    /// The step is being undone by its compensation.
    Compensating(u32),
    /// The compensation exhausted its retries and needs an operator.
    Stuck,
}

impl<R> StepState<R> {
    pub(super) const fn is_done(&self) -> bool {
        matches!(self, Self::Completed(_) | Self::Elapsed)
    }

    pub(super) const fn has_no_effect(&self) -> bool {
        matches!(self, Self::Pending | Self::Compensated)
    }

    /// Returns whether a request for the step can be repeated.
    pub(super) const fn is_unsettled(&self) -> bool {
        matches!(
            self,
            Self::Executing(_) | Self::Resolving(_) | Self::Compensating(_) | Self::Stuck
        )
    }
}
