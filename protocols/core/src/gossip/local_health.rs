//! Lifeguard's local health multiplier.

/// The worst local health score, which caps how far probe timeouts are stretched. A node that is
/// slower than this is also slow from its peers' point of view.
const MAX_SCORE: u32 = 8;

/// Lifeguard's local health score, where 0 is healthy. A node that gets no responses from any peer
/// may itself be at fault, so it waits longer before it suspects another member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct LocalHealth(u32);

impl LocalHealth {
    /// Returns the multiplier for the probe interval and timeout, which is 1 on a healthy node.
    pub(super) const fn multiplier(self) -> u32 {
        self.0 + 1
    }

    /// Lowers the local health score (0 is healthy) after a successful probe.
    pub(super) const fn improve(&mut self) {
        self.0 = self.0.saturating_sub(1);
    }

    /// Raises the local health score (0 is healthy) by `delta`, the number of probe failures that
    /// the local node may have caused.
    pub(super) fn degrade(&mut self, delta: usize) {
        let delta = u32::try_from(delta).unwrap_or(MAX_SCORE);
        self.0 = self.0.saturating_add(delta).min(MAX_SCORE);
    }
}
