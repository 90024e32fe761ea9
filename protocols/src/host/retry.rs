//! [`Retry`]: the delays and the time limit of a retry loop.

use std::ops::RangeInclusive;
use std::time::Duration;

use greenroom::System;
use greenroom_resilience::{Backoff, Jitter};
use tokio::time::{Instant, Sleep, sleep};

/// The state of one retry loop. Use [`run`](Self::run) to repeat a single operation, and
/// [`wait`](Self::wait) or [`next_delay`](Self::next_delay) in a loop or an actor of your own.
///
/// The delays are reproducible: they have no jitter, or take it from the seed of a [`System`].
#[derive(Debug)]
pub struct Retry {
    backoff: Backoff,
    random: Option<System>,
    /// The start and the length of the time limit.
    limit: Option<(Instant, Duration)>,
    retries: u32,
}

impl Retry {
    /// Creates a loop whose delay doubles from the start of `delays` up to its end. The end bounds
    /// how late the loop notices a recovery.
    #[must_use]
    pub const fn new(delays: RangeInclusive<Duration>) -> Self {
        Self {
            backoff: Backoff::exponential(delays).jitter(Jitter::None),
            random: None,
            limit: None,
            retries: 0,
        }
    }

    /// Creates a loop that always waits for `delay`. It suits cheap attempts during a failover,
    /// which a growing delay would prolong.
    #[must_use]
    pub const fn fixed(delay: Duration) -> Self {
        Self::new(delay..=delay)
    }

    /// Scales each delay by a random fraction from `system`, for callers that conflict with each
    /// other.
    #[must_use]
    pub fn jitter(mut self, system: &System) -> Self {
        self.backoff = self.backoff.jitter(Jitter::Full);
        self.random = Some(system.clone());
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
        let random = self.random.as_ref().map_or(0, System::random);
        let fraction = f64::from(random as u32) / f64::from(u32::MAX);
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

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn delay_doubles_up_to_the_maximum_until_a_reset() {
        let mut retry = Retry::new(MS * 10..=MS * 50);
        let delays = [(); 5].map(|()| retry.next_delay().as_millis());
        assert_eq!(delays, [10, 20, 40, 50, 50]);
        retry.reset();
        assert_eq!(retry.next_delay(), MS * 10);
    }

    #[tokio::test(start_paused = true)]
    async fn run_ends_at_a_permanent_error_or_at_the_limit() {
        for (permanent, last, elapsed) in [(2, 2, MS * 40), (9, 4, MS * 100)] {
            let (start, mut attempts) = (Instant::now(), 0);
            let attempt = || {
                attempts += 1;
                ready(Err::<(), u32>(attempts))
            };
            let retry = Retry::fixed(MS * 40).limit(MS * 100);
            let result = retry.run(attempt, |error| *error != permanent).await;
            assert_eq!((result, start.elapsed()), (Err(last), elapsed));
        }
    }
}
