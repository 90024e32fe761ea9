//! Mailbox configuration errors.

use greenroom_resilience::shed::LoadShedderConfigError;
use thiserror::Error;

/// An invalid mailbox configuration. The actor is not spawned.
#[derive(Debug, Clone, Copy, PartialEq, Error)]
#[non_exhaustive]
pub enum MailboxConfigError {
    /// The capacity is zero, so no message could ever be delivered.
    #[error("mailbox `capacity` must be at least 1")]
    ZeroCapacity,
    /// The byte limit is zero, so every message would be refused.
    #[error("mailbox `max_bytes` must be at least 1")]
    ZeroBytes,
    /// The number of priority lanes is not between 2 and 8. For a single lane, omit `priority`.
    #[error("mailbox `priority` requires 2 to 8 lanes, got {0}")]
    InvalidLaneCount(usize),
    /// The number of weights differs from the number of lanes, or a weight is zero.
    #[error("mailbox `weights` needs one nonzero weight per lane, got {weights} for {lanes} lanes")]
    InvalidWeights {
        /// The number of lanes.
        lanes: usize,
        /// The number of nonzero weights that were passed to `MailboxConfig::weights`.
        weights: usize,
    },
    /// The load shedding configuration is invalid.
    #[error("invalid mailbox `shed` configuration: {0}")]
    Shed(#[from] LoadShedderConfigError),
}
