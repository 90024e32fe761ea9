//! Hybrid logical clocks.

use std::time::Duration;

use thiserror::Error;

/// A timestamp from a [`HybridClock`]. The ordering of timestamps is consistent with causality.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HybridTime {
    /// The physical component, in milliseconds since the Unix epoch: the highest wall-clock time
    /// that the node has read or received.
    pub millis: u64,
    /// The logical component, which orders events with the same `millis`.
    pub counter: u32,
}

/// The error returned when a remote timestamp is too far ahead of the local wall clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error(
    "remote timestamp is {offset:?} ahead of the local clock, limit {max_offset:?}: \
     synchronize the clocks of the two nodes"
)]
#[non_exhaustive]
pub struct ClockSkewError {
    /// The amount by which the remote timestamp is ahead of the local wall clock.
    pub offset: Duration,
    /// The furthest that a remote timestamp may be ahead of the local wall clock.
    pub max_offset: Duration,
}

/// A hybrid logical clock, whose timestamps respect causality and stay close to wall-clock time.
///
/// The caller supplies the wall-clock time. Timestamps keep increasing even if the wall clock stops
/// or jumps backward. A remote timestamp that is too far ahead is rejected, because a single node
/// with a fast clock would otherwise advance the clocks of all others.
///
/// See Kulkarni et al., *Logical Physical Clocks* (2014).
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_protocols_core::HybridClock;
///
/// let mut clock = HybridClock::new(Duration::from_millis(500));
/// let first = clock.tick(1_000);
/// let second = clock.tick(990); // The wall clock jumped backward.
/// assert!(second > first);
///
/// let mut other = HybridClock::new(Duration::from_millis(500));
/// let received = other.observe(800, second)?;
/// assert!(received > second);
/// assert!(other.observe(100, second).is_err()); // 900 ms ahead.
/// # Ok::<(), greenroom_protocols_core::ClockSkewError>(())
/// ```
#[doc(alias = "HLC")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct HybridClock {
    last: HybridTime,
    max_offset: Duration,
}

impl HybridClock {
    /// Creates a clock that accepts remote timestamps up to `max_offset` ahead of the local wall
    /// clock.
    ///
    /// Choose a value above the skew expected under NTP, such as 500 ms, and below the clock error
    /// that the application can tolerate.
    #[must_use]
    pub const fn new(max_offset: Duration) -> Self {
        let last = HybridTime {
            millis: 0,
            counter: 0,
        };
        Self { last, max_offset }
    }

    /// Advances the clock and returns the timestamp of a local event. `wall_millis` is the local
    /// wall-clock time in milliseconds since the Unix epoch.
    pub fn tick(&mut self, wall_millis: u64) -> HybridTime {
        let wall = HybridTime {
            millis: wall_millis,
            counter: 0,
        };

        self.last = if wall > self.last {
            wall
        } else {
            successor(self.last)
        };

        self.last
    }

    /// Advances the clock past `remote`, typically the timestamp of a received message, and returns
    /// the timestamp of the receive event. `wall_millis` is as for [`tick`](Self::tick).
    ///
    /// # Errors
    ///
    /// Returns [`ClockSkewError`] if `remote` is more than `max_offset` ahead of `wall_millis`. The
    /// clock is left unchanged.
    pub fn observe(
        &mut self,
        wall_millis: u64,
        remote: HybridTime,
    ) -> Result<HybridTime, ClockSkewError> {
        let offset = Duration::from_millis(remote.millis.saturating_sub(wall_millis));
        if offset > self.max_offset {
            return Err(ClockSkewError {
                offset,
                max_offset: self.max_offset,
            });
        }

        self.last = self.last.max(remote);
        Ok(self.tick(wall_millis))
    }
}

fn successor(time: HybridTime) -> HybridTime {
    match time.counter.checked_add(1) {
        Some(counter) => HybridTime { counter, ..time },
        None => HybridTime {
            millis: time.millis.saturating_add(1),
            counter: 0,
        },
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MAX_OFFSET: u64 = 50;

    proptest! {
        #[test]
        fn timestamps_respect_causality_and_track_the_wall_clock(
            // The wall clocks are skewed and sometimes jump backward.
            steps in prop::collection::vec(
                (0..4_usize, prop::option::of(0..4_usize), 0..20_u64, 0..MAX_OFFSET),
                1..200,
            )
        ) {
            let mut clocks = [HybridClock::new(Duration::from_millis(MAX_OFFSET)); 4];
            let mut now = 1_000;
            let mut latest = 0;
            for (node, from, elapsed, skew) in steps {
                now += elapsed;
                let wall = now - skew;
                latest = wall.max(latest);
                let remote = from.map(|from| clocks[from].last).unwrap_or_default();
                let before = clocks[node].last;
                match clocks[node].observe(wall, remote) {
                    Ok(time) => {
                        prop_assert!(time > before && time > remote);
                        prop_assert!(time.millis <= latest, "must not exceed every wall clock");
                    }
                    Err(error) => {
                        prop_assert!(error.offset > error.max_offset);
                        prop_assert_eq!(clocks[node].last, before);
                    }
                }
            }
        }
    }

    #[test]
    fn counter_overflow_advances_to_the_next_millisecond() {
        let full = HybridTime {
            millis: 5,
            counter: u32::MAX,
        };
        let mut clock = HybridClock::new(Duration::ZERO);
        clock.observe(5, full).expect("the offset is zero");
        assert_eq!(
            clock.last,
            HybridTime {
                millis: 6,
                counter: 0
            }
        );
        assert!(clock.tick(5) > full);
    }
}
