//! [`Retry`]: the delays and the time limit of a retry loop.
//!
//! # Design
//!
//! Callers that fail together must not retry together, so all delays have jitter. A [`Retry`] waits
//! for a recovery, so its jitter only shortens a delay, and never prolongs a failover. Attempts
//! that are counted use [`delay_after`] instead, whose jitter leaves their mean total unchanged.

use std::ops::RangeInclusive;
use std::time::Duration;

use greenroom::System;
use greenroom_machine::SeededRng;
use greenroom_resilience::{Backoff, Jitter};
use tokio::time::{Instant, Sleep, sleep};

/// The state of one retry loop. Use [`run`](Self::run) to repeat a single operation, and
/// [`wait`](Self::wait) or [`next_delay`](Self::next_delay) in a loop or an actor of your own.
///
/// Each delay is random between half of its nominal value and all of it. The delays are
/// reproducible, because they come from the seed of a [`System`].
#[derive(Debug)]
pub struct Retry {
    backoff: Backoff,
    random: Random,
    /// The start and the length of the time limit.
    limit: Option<(Instant, Duration)>,
    retries: u32,
}

#[derive(Debug)]
enum Random {
    System(System),
    /// The seed of the next number. A generator would add 300 bytes to the future of each call.
    Seed(u64),
}

impl Random {
    fn next(&mut self) -> u64 {
        match self {
            Self::System(system) => system.random(),
            Self::Seed(seed) => {
                *seed = SeededRng::new(*seed).next_u64();
                *seed
            }
        }
    }
}

impl Retry {
    /// Creates a loop whose delay doubles from the start of `delays` up to its end. The end bounds
    /// how late the loop notices a recovery.
    #[must_use]
    pub fn new(delays: RangeInclusive<Duration>, system: &System) -> Self {
        Self::with(delays, Jitter::Equal, Random::System(system.clone()))
    }

    /// Creates a loop that always waits for up to `delay`. It suits cheap attempts during a
    /// failover, which a growing delay would prolong.
    #[must_use]
    pub fn fixed(delay: Duration, system: &System) -> Self {
        Self::new(delay..=delay, system)
    }

    /// Creates a loop without jitter, for a single task that waits for something on its own node.
    #[must_use]
    pub const fn polling(interval: Duration) -> Self {
        Self::with(interval..=interval, Jitter::None, Random::Seed(0))
    }

    /// Like [`new`](Self::new), for a caller that has no [`System`].
    pub(crate) const fn seeded(delays: RangeInclusive<Duration>, seed: u64) -> Self {
        Self::with(delays, Jitter::Equal, Random::Seed(seed))
    }

    const fn with(delays: RangeInclusive<Duration>, jitter: Jitter, random: Random) -> Self {
        Self {
            backoff: Backoff::exponential(delays).jitter(jitter),
            random,
            limit: None,
            retries: 0,
        }
    }

    /// Lets the delays be as short as zero, for callers that conflict with each other.
    pub(crate) const fn full_jitter(mut self) -> Self {
        self.backoff = self.backoff.jitter(Jitter::Full);
        self
    }

    /// Gives up once `limit` has passed from now. No delay extends beyond it, so the last attempt
    /// starts at the limit at the latest. Default: no limit.
    #[must_use]
    pub fn limit(mut self, limit: Duration) -> Self {
        self.limit = Some((Instant::now(), limit));
        self
    }

    /// Returns whether the time limit has passed.
    #[must_use]
    pub fn is_expired(&self) -> bool {
        self.remaining().is_zero()
    }

    /// Returns the number of delays since the start or the last [`reset`](Self::reset).
    #[must_use]
    pub const fn retries(&self) -> u32 {
        self.retries
    }

    /// Returns to the shortest delay, after a success. The time limit is unchanged.
    pub const fn reset(&mut self) {
        self.retries = 0;
    }

    /// Counts a failed attempt, and returns the delay before the next one.
    pub fn next_delay(&mut self) -> Duration {
        let fraction = fraction(self.random.next());
        let delay = self.backoff.delay(self.retries, None, fraction);
        self.retries = self.retries.saturating_add(1);
        delay.min(self.remaining())
    }

    /// Sleeps for the [next delay](Self::next_delay). With a time limit, check
    /// [`is_expired`](Self::is_expired) first.
    pub fn wait(&mut self) -> Sleep {
        sleep(self.next_delay())
    }

    /// Repeats `attempt` while it fails with an error for which `is_transient` returns `true`.
    ///
    /// # Errors
    ///
    /// Returns the first error that is not transient, or the last error at the time limit.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe if `attempt` is.
    pub async fn run<T, E, F: Future<Output = Result<T, E>>>(
        mut self,
        mut attempt: impl FnMut() -> F,
        mut is_transient: impl FnMut(&E) -> bool,
    ) -> Result<T, E> {
        loop {
            match attempt().await {
                Err(error) if !self.is_expired() && is_transient(&error) => {}
                result => return result,
            }
            self.wait().await;
        }
    }

    fn remaining(&self) -> Duration {
        self.limit.map_or(Duration::MAX, |(start, limit)| {
            limit.saturating_sub(start.elapsed())
        })
    }
}

/// Returns the delay after a number of `failures`, which is at least 1. Its mean doubles from the
/// start of `delays` up to its end, and `random` moves it by up to half in either direction.
pub(crate) fn delay_after(
    failures: u32,
    delays: RangeInclusive<Duration>,
    random: u64,
) -> Duration {
    let backoff = Backoff::exponential(delays);
    let attempt = failures.saturating_sub(1);
    let spread = backoff.delay(attempt, None, fraction(random));
    let mean = backoff.jitter(Jitter::None).delay(attempt, None, 0.0);
    (mean / 2).saturating_add(spread)
}

/// Maps a random number to the range from 0 to 1, inclusive.
pub(crate) fn fraction(random: u64) -> f64 {
    f64::from(random as u32) / f64::from(u32::MAX)
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn delay_doubles_up_to_the_maximum_until_a_reset() {
        let mut retry = Retry::with(MS * 10..=MS * 50, Jitter::None, Random::Seed(0));
        let delays = [(); 5].map(|()| retry.next_delay().as_millis());
        assert_eq!(delays, [10, 20, 40, 50, 50]);
        retry.reset();
        assert_eq!(retry.next_delay(), MS * 10);
    }

    #[test]
    fn jitter_depends_on_the_seed_and_never_prolongs_a_delay() {
        let delays = |seed| {
            let mut retry = Retry::seeded(MS * 100..=MS * 100, seed);
            [(); 32].map(|()| retry.next_delay().as_millis())
        };
        assert_eq!(delays(1), delays(1));
        assert_ne!(delays(1), delays(2));
        assert!(delays(1).iter().all(|delay| (50..=100).contains(delay)));
        assert!(
            delays(1).iter().any(|delay| *delay < 60) && delays(1).iter().any(|delay| *delay > 90)
        );
    }

    #[test]
    fn counted_delays_spread_around_their_mean_also_at_the_maximum() {
        for (failures, shortest, longest) in [(1, 50, 150), (2, 100, 300), (u32::MAX, 500, 1_500)] {
            let delays =
                [0, u64::MAX].map(|random| delay_after(failures, MS * 100..=MS * 1_000, random));
            assert_eq!(delays, [MS * shortest, MS * longest]);
        }

        let endless = Duration::MAX..=Duration::MAX;
        assert_eq!(delay_after(1, endless, u64::MAX), Duration::MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn run_ends_at_a_permanent_error_or_at_the_limit() {
        for (permanent, last, elapsed) in [(2, 2, MS * 40), (9, 4, MS * 100)] {
            let start = Instant::now();
            let mut attempts = 0;
            let attempt = || {
                attempts += 1;
                ready(Err::<(), u32>(attempts))
            };
            let retry = Retry::polling(MS * 40).limit(MS * 100);
            let result = retry.run(attempt, |error| *error != permanent).await;
            assert_eq!((result, start.elapsed()), (Err(last), elapsed));
        }
    }
}
