//! A supervisor's record of recent restarts.

use std::collections::VecDeque;
use std::time::Duration;

/// The recent restarts of one child, or of a group of children that restart together.
///
/// The history holds no more entries than the restart intensity allows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RestartHistory {
    /// The times at which the restarts within the window were decided, oldest first.
    pub(super) restarts: VecDeque<Duration>,
    /// The number of consecutive restarts since the backoff was last reset.
    pub(super) attempt: u32,
    /// The delay before the last restart.
    pub(super) previous_delay: Option<Duration>,
}

impl RestartHistory {
    /// Returns the number of restarts within the intensity window, as of the last decision.
    #[must_use]
    pub fn restart_count(&self) -> usize {
        self.restarts.len()
    }
}
