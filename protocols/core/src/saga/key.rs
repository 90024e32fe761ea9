//! [`Key`]: how the receiver of a step knows it again.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Names a step of a saga: the same for each attempt at it, and no other step's. As a text it is
/// what other services call an idempotency key.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct IdempotencyKey {
    /// Who runs the saga.
    pub executor: String,
    /// The saga, by a number that rises.
    pub saga: u64,
    /// The step.
    pub step: String,
    /// In which life the executor is. Who has heard of a later one does nothing for an earlier one.
    pub epoch: u64,
    /// Sagas with lower numbers are over, but those that are open still. So nobody has to remember
    /// what was done for others.
    pub watermark: u64,
    /// Those that are open, although their numbers are lower.
    pub open_below_watermark: Vec<u64>,
}

impl fmt::Display for IdempotencyKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.executor, self.saga, self.step)
    }
}
