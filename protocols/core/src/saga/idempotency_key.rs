//! The idempotency key of a saga step.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The unique identifier of a saga step. Its `Display` form is the same for every attempt, and can
/// be passed to external services as their idempotency key. `Eq` and `Hash` also cover the epoch
/// and the watermark, which can change between attempts.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct IdempotencyKey {
    /// The name of the executor that runs the saga.
    pub executor: String,
    /// The saga's number, which increases monotonically per executor.
    pub saga: u64,
    /// The name of the step.
    pub step: String,
    /// The executor's epoch. A receiver that has seen a later epoch rejects earlier ones.
    pub epoch: u64,
    /// The number below which all sagas have finished, except those in `open_below_watermark`.
    /// Receivers can discard the outcomes of finished sagas.
    pub watermark: u64,
    /// The numbers of the sagas below `watermark` that are still running. Receivers must keep their
    /// step outcomes.
    pub open_below_watermark: Vec<u64>,
}

impl fmt::Display for IdempotencyKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.executor, self.saga, self.step)
    }
}
