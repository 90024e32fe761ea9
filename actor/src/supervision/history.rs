//! What a supervisor remembers of earlier restarts.

use std::collections::VecDeque;
use std::time::Duration;

/// The restarts of one child, or of a group that is restarted together.
///
/// Bounded: it keeps no more restarts than the intensity allows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RestartHistory {
    /// When the restarts within the window were decided, oldest first.
    pub(super) restarts: VecDeque<Duration>,
    /// How many restarts in a row came without a healthy period between them.
    pub(super) attempt: u32,
    /// The delay before the last restart.
    pub(super) previous_delay: Option<Duration>,
}

impl RestartHistory {
    /// How many restarts lie within the window.
    #[must_use]
    pub fn restart_count(&self) -> usize {
        self.restarts.len()
    }
}
