//! [`Damage`]: a file of a state or of its snapshot no longer has the content that was written.

use std::io;

use thiserror::Error;

/// The error with which [`StateMachine::check`](crate::replicated_log::StateMachine::check) asks
/// for a repair.
#[derive(Debug, Clone, Error)]
#[error(
    "{reason}; the replica repairs itself from another voter; if none has an intact copy, keep \
     the data directory and restore a backup"
)]
#[doc(hidden)]
pub struct Damage {
    /// Names the file.
    pub(crate) reason: String,
    /// Whether all commands have been applied correctly, so that only reads of that file fail.
    pub is_state_valid: bool,
}

impl Damage {
    /// Returns damage that has affected no command.
    #[doc(hidden)]
    #[must_use]
    pub const fn of_file(reason: String) -> Self {
        Self {
            reason,
            is_state_valid: true,
        }
    }
}

impl From<Damage> for io::Error {
    fn from(damage: Damage) -> Self {
        Self::new(io::ErrorKind::InvalidData, damage)
    }
}
