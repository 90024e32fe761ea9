//! [`State`]: how far a step is.

use serde::{Deserialize, Serialize};

/// What has come of a step, or of an attempt to undo it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum StepOutcome<R> {
    /// It is done, with this result.
    Done(R),
    /// It is not done, and will not be.
    Refused,
    /// Nobody knows: there was no answer, or none in time.
    Unknown,
}

/// How far a step is.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum StepState<R> {
    /// It was not begun.
    Pending,
    /// It was tried so often. It may be done.
    Executing(u32),
    /// It is asked whether it is done, and never will be if it is not.
    Resolving(u32),
    Completed(R),
    /// It is not done, or not any more.
    Compensated,
    /// It was tried so often to undo it.
    Compensating(u32),
    /// Somebody has to look after it.
    Stuck,
}
