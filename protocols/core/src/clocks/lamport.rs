//! Lamport clocks.

/// A Lamport clock: a counter that orders events consistently with causality.
///
/// If one event happened before another, it has the smaller timestamp. The converse does not hold:
/// events with different timestamps may be concurrent. A [`VectorClock`] detects concurrency, at
/// the cost of one counter per node.
///
/// See Lamport, *Time, Clocks, and the Ordering of Events in a Distributed System* (1978).
///
/// ```
/// use greenroom_protocols_core::LamportClock;
///
/// let mut sender = LamportClock::default();
/// let mut receiver = LamportClock::default();
/// let sent = sender.tick();
/// let received = receiver.observe(sent);
/// assert!(received > sent);
/// ```
///
/// [`VectorClock`]: crate::VectorClock
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct LamportClock(u64);

impl LamportClock {
    /// Advances the clock and returns the timestamp of a local event, such as sending a message.
    pub const fn tick(&mut self) -> u64 {
        self.observe(0)
    }

    /// Advances the clock past `remote`, typically the timestamp of a received message, and returns
    /// the timestamp of the receive event. Saturates at `u64::MAX`, which counting events never
    /// reaches in practice.
    pub const fn observe(&mut self, remote: u64) -> u64 {
        let latest = if remote > self.0 { remote } else { self.0 };
        self.0 = latest.saturating_add(1);
        self.0
    }

    /// Returns the timestamp of the latest event.
    #[must_use]
    pub const fn now(self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn timestamps_respect_causality(
            events in prop::collection::vec((0..4_usize, prop::option::of(0..4_usize)), 1..100)
        ) {
            let mut clocks = [LamportClock::default(); 4];
            for (node, from) in events {
                let remote = from.map_or(0, |from| clocks[from].tick());
                let before = clocks[node].now();
                let now = clocks[node].observe(remote);
                prop_assert!(now > before && now > remote);
            }
        }
    }
}
