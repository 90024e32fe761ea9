//! [`Deadline`]: an instant on tokio's clock.

use std::time::Duration;

use tokio::time::Instant;

/// The maximum duration from which a deadline is created: about 30 years.
///
/// `Instant` has no maximum to saturate at, and its range depends on the platform. tokio's timers
/// also use 30 years as a duration that every platform can represent.
pub(crate) const FAR_FUTURE: Duration = Duration::from_secs(30 * 365 * 24 * 60 * 60);

/// The instant after which the caller no longer needs a response.
///
/// Deadlines use tokio's clock, so they follow paused time in tests. An earlier deadline compares
/// as less than a later one. A deadline is valid only within one process: send
/// [`remaining`](Self::remaining) to the peer and create a new deadline there with
/// [`after`](Self::after).
///
/// See the [module documentation](super) for how a deadline propagates through a task.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::Deadline;
/// use tokio::time::advance;
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() {
/// let deadline = Deadline::after(Duration::from_secs(5));
/// advance(Duration::from_secs(2)).await;
/// assert_eq!(deadline.remaining(), Duration::from_secs(3));
///
/// advance(Duration::from_secs(3)).await;
/// assert!(deadline.is_expired());
/// # }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Deadline {
    at: Instant,
}

impl Deadline {
    /// Creates a deadline that expires `duration` from now.
    ///
    /// `duration` is capped at about 30 years, so `Duration::MAX` effectively never expires. A zero
    /// duration is expired immediately.
    #[must_use]
    pub fn after(duration: Duration) -> Self {
        // Always cap the duration, not only on overflow, so that a longer duration never produces
        // an earlier deadline.
        Self {
            at: Instant::now() + duration.min(FAR_FUTURE),
        }
    }

    /// Creates a deadline that expires at `instant`, which may be in the past.
    #[must_use]
    pub const fn at(instant: Instant) -> Self {
        Self { at: instant }
    }

    /// Returns the instant at which the deadline expires, for use with tokio's timers.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::{future::pending, time::Duration};
    ///
    /// use greenroom_resilience::Deadline;
    /// use tokio::time::timeout_at;
    ///
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() {
    /// let deadline = Deadline::after(Duration::from_secs(5));
    /// assert!(timeout_at(deadline.instant(), pending::<()>()).await.is_err());
    /// # }
    /// ```
    #[must_use]
    pub const fn instant(self) -> Instant {
        self.at
    }

    /// Returns the time until the deadline, or zero if it has expired.
    #[must_use]
    pub fn remaining(self) -> Duration {
        self.at.saturating_duration_since(Instant::now())
    }

    /// Returns whether the deadline has been reached. This is true exactly when
    /// [`remaining`](Self::remaining) is zero.
    #[must_use]
    pub fn is_expired(self) -> bool {
        self.at <= Instant::now()
    }

    /// Returns the deadline that expires first, `self` or `other`.
    #[must_use]
    pub fn earlier(self, other: Self) -> Self {
        self.min(other)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tokio::time::advance;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn remaining_decreases_and_saturates_at_zero() {
        let deadline = Deadline::after(2 * SECOND);
        assert_eq!(deadline.remaining(), 2 * SECOND);

        advance(SECOND).await;
        assert_eq!(deadline.remaining(), SECOND);

        advance(5 * SECOND).await;
        assert_eq!(deadline.remaining(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn deadline_expires_exactly_at_its_instant() {
        let deadline = Deadline::after(SECOND);
        advance(SECOND - Duration::from_millis(1)).await;
        assert!(!deadline.is_expired());

        advance(Duration::from_millis(1)).await;
        assert!(deadline.is_expired());

        advance(SECOND).await;
        assert!(deadline.is_expired());
    }

    #[tokio::test(start_paused = true)]
    async fn zero_duration_is_immediately_expired() {
        assert!(Deadline::after(Duration::ZERO).is_expired());
    }

    #[tokio::test(start_paused = true)]
    async fn at_round_trips_instant() {
        let instant = Instant::now() + SECOND;
        assert_eq!(Deadline::at(instant).instant(), instant);
        assert_eq!(Deadline::at(instant), Deadline::after(SECOND));
    }

    #[tokio::test(start_paused = true)]
    async fn deadline_in_the_past_is_expired() {
        let past = Deadline::at(Instant::now());
        advance(SECOND).await;
        assert!(past.is_expired());
        assert_eq!(past.remaining(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn earlier_is_commutative() {
        let near = Deadline::after(SECOND);
        let far = Deadline::after(2 * SECOND);
        assert_eq!(near.earlier(far), near);
        assert_eq!(far.earlier(near), near);
    }

    #[tokio::test(start_paused = true)]
    async fn longest_duration_saturates_far_in_the_future() {
        let never = Deadline::after(Duration::MAX);
        assert_eq!(never.remaining(), FAR_FUTURE);
        assert_eq!(Deadline::after(FAR_FUTURE + SECOND), never);
    }

    #[tokio::test]
    async fn timers_accept_the_farthest_deadline() {
        let never = Deadline::after(Duration::MAX);
        let ready = std::future::ready(7);
        assert_eq!(tokio::time::timeout_at(never.instant(), ready).await, Ok(7));

        tokio::select! {
            biased;
            () = tokio::time::sleep_until(never.instant()) => panic!("the timer must not fire"),
            () = tokio::task::yield_now() => {}
        }
    }

    proptest! {
        #[test]
        fn after_is_monotonic_in_duration(
            a in (any::<u64>(), 0_u32..64),
            b in (any::<u64>(), 0_u32..64),
        ) {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .start_paused(true)
                .build()
                .unwrap();
            let [a, b] = [a, b].map(|(secs, shift)| Duration::from_secs(secs >> shift));
            runtime.block_on(async {
                let (first, second) = (Deadline::after(a), Deadline::after(b));
                prop_assert_eq!(first.remaining(), a.min(FAR_FUTURE));
                prop_assert_eq!(first.cmp(&second), a.min(FAR_FUTURE).cmp(&b.min(FAR_FUTURE)));
                Ok(())
            })?;
        }
    }
}
