//! [`HybridClock`]: an order that no cause contradicts, close to the time of day.

use std::time::Duration;

use thiserror::Error;

/// When an event was, by a [`HybridClock`]. Ordered as causes and effects are.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HybridTime {
    /// Of the wall clock, in milliseconds since 1970: that of this node, or a later one that it has
    /// heard of.
    pub millis: u64,
    /// Which of the events of that millisecond.
    pub counter: u32,
}

/// A time from another node that can't be believed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error(
    "the clock of another node is {offset:?} ahead, {max_offset:?} at most: set one of the two"
)]
pub struct ClockSkewError {
    /// How far it is ahead of this node's.
    pub offset: Duration,
    /// How far it may be.
    pub max_offset: Duration,
}

/// A clock whose times are ordered as causes and effects are, and near the wall clock: by Kulkarni
/// and others, *Logical Physical Clocks* (2014).
///
/// The wall clock is handed in. It may stand still or go back: the times go on. A time that is too
/// far ahead is refused, since one node whose clock is a year ahead would else take all others with
/// it.
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_protocols_core::HybridClock;
///
/// let mut clock = HybridClock::new(Duration::from_millis(500));
/// let first = clock.tick(1_000);
/// let second = clock.tick(990); // It was set back.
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
    /// A clock that believes others which are ahead by so much at most: more than clocks differ
    /// that are kept by NTP, as 500 ms, and less than the program can bear to be wrong by.
    #[must_use]
    pub const fn new(max_offset: Duration) -> Self {
        let last = HybridTime {
            millis: 0,
            counter: 0,
        };
        Self { last, max_offset }
    }

    /// The time of an event at this node, at `millis` of its wall clock since 1970.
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

    /// The time of an event that was caused by one of another node, such as a message that has come
    /// with its time.
    ///
    /// # Errors
    ///
    /// [`ClockSkewError`]: the other clock is further ahead than it may be. This one stays as it was.
    pub fn observe(
        &mut self,
        wall_millis: u64,
        remote: HybridTime,
    ) -> Result<HybridTime, ClockSkewError> {
        let offset = Duration::from_millis(remote.millis.saturating_sub(wall_millis));
        if offset > self.max_offset {
            let max_offset = self.max_offset;
            return Err(ClockSkewError { offset, max_offset });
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
            // Nodes whose clocks differ, and sometimes go back.
            steps in prop::collection::vec(
                (0..4_usize, prop::option::of(0..4_usize), 0..20_u64, 0..MAX_OFFSET),
                1..200,
            )
        ) {
            let mut clocks = [HybridClock::new(Duration::from_millis(MAX_OFFSET)); 4];
            let (mut now, mut latest) = (1_000, 0);
            for (node, from, elapsed, skew) in steps {
                now += elapsed;
                let wall = now - skew;
                latest = wall.max(latest);
                let remote = from.map(|from| clocks[from].last).unwrap_or_default();
                let before = clocks[node].last;
                match clocks[node].observe(wall, remote) {
                    Ok(time) => {
                        prop_assert!(time > before && time > remote);
                        prop_assert!(time.millis <= latest, "no clock was there yet");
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
        clock.observe(5, full).expect("it is not ahead");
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
