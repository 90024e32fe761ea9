//! [`LamportClock`]: an order of events that no cause contradicts.

/// A clock that counts events, by Lamport's *Time, Clocks, and the Ordering of Events in a
/// Distributed System* (1978).
///
/// What caused something has a smaller number than that. The reverse says nothing: a smaller number
/// may be of something that neither has caused the other nor knew of it. [`VectorClock`] tells that
/// apart, at the cost of a number for each node.
///
/// ```
/// use greenroom_protocols_core::LamportClock;
///
/// let (mut one, mut other) = (LamportClock::default(), LamportClock::default());
/// let sent = one.tick();
/// let received = other.observe(sent);
/// assert!(received > sent);
/// ```
///
/// [`VectorClock`]: crate::VectorClock
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct LamportClock(u64);

impl LamportClock {
    /// The number of an event at this node, such as a message that is sent.
    pub const fn tick(&mut self) -> u64 {
        self.observe(0)
    }

    /// The number of an event at this node that was caused by one of another, such as a message
    /// that has come with its number. It stays at the highest number once it is there, after more
    /// events than there can be.
    pub const fn observe(&mut self, remote: u64) -> u64 {
        let latest = if remote > self.0 { remote } else { self.0 };
        self.0 = latest.saturating_add(1);
        self.0
    }

    /// The number of the last event.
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
