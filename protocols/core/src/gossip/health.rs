//! Lifeguard's local health multiplier.

/// The cap on the score. A node that is slower than this is also slow from its peers' point of
/// view.
const MAX_SCORE: u32 = 8;

/// Lifeguard's local health score, where 0 is healthy. A node that gets no responses from any peer
/// may itself be at fault, so it waits longer before it suspects another member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct LocalHealth(u32);

impl LocalHealth {
    /// Returns the factor applied to the probe interval and the probe timeout.
    pub(super) const fn multiplier(self) -> u32 {
        self.0 + 1
    }

    /// Lowers the score after a successful probe.
    pub(super) const fn improve(&mut self) {
        self.0 = self.0.saturating_sub(1);
    }

    /// Raises the score by `delta`, the number of failures that the local node may have caused.
    pub(super) fn degrade(&mut self, delta: usize) {
        let delta = u32::try_from(delta).unwrap_or(MAX_SCORE);
        self.0 = self.0.saturating_add(delta).min(MAX_SCORE);
    }
}
