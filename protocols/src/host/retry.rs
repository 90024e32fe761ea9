//! [`Retry`]: the delays and the time limit of a retry loop.
//!
//! # Design
//!
//! Callers that fail together must not retry together, so all delays have jitter. A [`Retry`] waits
//! for a recovery, so its jitter only shortens a delay, and never prolongs a failover. The
//! attempts of tasks, messages, projections and saga steps are counted, and use [`retry_delay`].

use std::ops::RangeInclusive;
use std::time::Duration;

use greenroom::System;
use greenroom_machine::SeededRng;
use greenroom_resilience::{Backoff, Jitter};
use tokio::time::{Instant, Sleep, sleep};

/// The longest delay that a receiver can ask for. It keeps the time of a retry within the range of
/// every clock.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The most earlier delays from which decorrelated jitter derives the next one.
const MAX_REPLAYED_DELAYS: u32 = 16;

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

/// Returns the delay after a number of `failures`, with jitter from `random`.
///
/// It is at least `retry_after`, which the receiver has asked for, up to a year. That is extended
/// by up to half, because a short backoff would hardly spread the retries after it.
#[doc(hidden)]
#[must_use]
pub fn retry_delay(
    backoff: &Backoff,
    failures: u32,
    retry_after: Duration,
    random: u64,
) -> Duration {
    let fraction = fraction(random);

    // Only the number of failures is stored, but decorrelated jitter needs the previous delay.
    let last = failures.saturating_sub(1);
    let previous = (last.saturating_sub(MAX_REPLAYED_DELAYS)..last)
        .fold(None, |previous, attempt| {
            Some(backoff.delay(attempt, previous, fraction))
        });
    let delay = backoff.delay(last, previous, fraction);

    let requested = retry_after.min(MAX_RETRY_AFTER);
    delay.saturating_add(requested.mul_f64(1.0 + fraction / 2.0))
}

/// Maps a random number to the range from 0 to 1, inclusive.
fn fraction(random: u64) -> f64 {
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
    fn counted_delays_follow_the_backoff_and_are_never_shorter_than_the_receiver_asks() {
        let equal = Backoff::exponential(MS * 100..=MS * 1_000).jitter(Jitter::Equal);
        let decorrelated = equal.clone().jitter(Jitter::Decorrelated);
        let year = MAX_RETRY_AFTER;
        for (backoff, failures, retry_after, shortest, longest) in [
            (&equal, 1, Duration::ZERO, MS * 50, MS * 100),
            (&equal, 2, Duration::ZERO, MS * 100, MS * 200),
            (&equal, u32::MAX, Duration::ZERO, MS * 500, MS * 1_000),
            (&equal, 1, MS * 1_000, MS * 1_050, MS * 1_600),
            (
                &equal,
                1,
                Duration::MAX,
                year + MS * 50,
                year * 3 / 2 + MS * 100,
            ),
            (&decorrelated, 2, Duration::ZERO, MS * 100, MS * 900),
        ] {
            let delay = |random| retry_delay(backoff, failures, retry_after, random);
            assert_eq!([0, u64::MAX].map(delay), [shortest, longest]);
        }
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
