//! [`LocalHealth`]: how much a node trusts itself to judge others.

/// The most that times are stretched by: a node that is so slow is slow for others too.
const MAX_SCORE: u32 = 8;

/// How much a node trusts itself to judge others; 0 is altogether. It is the local health
/// multiplier of Lifeguard: who gets no answers from anybody waits longer before it calls somebody
/// dead.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct LocalHealth(u32);

impl LocalHealth {
    /// By what its times are multiplied.
    pub(super) const fn multiplier(self) -> u32 {
        self.0 + 1
    }

    /// Something went as it has to.
    pub(super) const fn improve(&mut self) {
        self.0 = self.0.saturating_sub(1);
    }

    /// So many things went wrong that it may have been the cause of.
    pub(super) fn degrade(&mut self, delta: usize) {
        let delta = u32::try_from(delta).unwrap_or(MAX_SCORE);
        self.0 = self.0.saturating_add(delta).min(MAX_SCORE);
    }
}
