//! The idempotency key of a saga step.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The unique identifier of a saga step. Its `Display` form is the same for every attempt and for
/// the compensation, and can be passed to external services as their idempotency key. `Eq` and
/// `Hash` also cover the other fields, which can change between attempts.
///
/// A *run* is the part of a saga from its start or the end of a wait, until it finishes or only
/// waits again. A step is repeated only within its run, so receivers can then forget it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct IdempotencyKey {
    /// The name of the executor that runs the saga.
    pub executor: String,
    /// The saga's number, which is unique for the executor.
    pub saga: u64,
    /// The name of the step.
    pub step: String,
    /// The executor's epoch. A receiver that has seen a later epoch rejects earlier ones.
    pub epoch: u64,
    /// The number of the saga's current run, which increases monotonically per executor.
    pub run: u64,
    /// Whether the step completed in an earlier run. Only the key of a compensation can say so.
    pub completed_earlier: bool,
    /// The number below which all runs have ended, except those in `open_below_watermark`.
    pub watermark: u64,
    /// Ascending ranges, each from its first number up to but excluding its second, that contain
    /// all runs below `watermark` that have not ended.
    pub open_below_watermark: Vec<(u64, u64)>,
    /// A hash of the saga's name, ID and input, or of its cause if an entity has started it. It
    /// identifies the saga in the `Display` form, because it stays the same if the saga is started
    /// again after a restore. `None` only if a release with format 1 or 2 has started the saga.
    #[serde(default)]
    pub cause: Option<[u64; 2]>,
}

impl fmt::Display for IdempotencyKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.cause {
            // The executor gets another name if the backup is older than its first saga.
            Some([high, low]) => write!(f, "{high:016x}{low:016x}/{}", self.step),
            None => write!(f, "{}/{}/{}", self.executor, self.saga, self.step),
        }
    }
}
