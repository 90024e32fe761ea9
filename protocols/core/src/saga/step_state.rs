//! Step outcomes and step states.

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
pub(super) enum StepState<R> {
    /// The step has not started.
    Pending,
    /// The step has started and may have taken effect.
    Executing(u32),
    /// The step's outcome is unknown, so the service that runs it is being asked to return the
    /// result or refuse the step permanently.
    Resolving(u32),
    Completed(R),
    /// The step has no remaining effect: it was refused, or its compensation has undone it.
    Compensated,
    /// The step is being undone by its compensation.
    Compensating(u32),
    /// The compensation exhausted its retries and needs an operator.
    Stuck,
}
