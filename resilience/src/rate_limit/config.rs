//! [`RateLimit`]: how many calls may start in how much time, as a value.

use std::time::Duration;

use thiserror::Error;

/// How many calls a sliding window may have to remember: 3.2 MB, for a limit of 100,000 in its
/// period. Whoever needs more does not need it exact to the call.
const MAX_LOG_ENTRIES: u64 = 100_000;

/// How many calls the sliding windows of all keys together may have to remember: 320 MB, when
/// every key there is room for uses its limit up.
const MAX_KEYED_LOG_ENTRIES: u64 = 10_000_000;

/// How many calls may start in how much time: plain data, without state.
///
/// A [`RateLimiter`](super::RateLimiter) is made from it, or a [`Keyed`](super::Keyed) for a limit
/// of each client's own. See the [module](super) for the two kinds of limit and when to take which.
///
/// Building one cannot fail. Whoever takes one from a user calls [`check`](Self::check) and reports
/// its error; what makes a limiter from it does so too.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::RateLimiterConfig;
///
/// let api = RateLimiterConfig::per_second(100).burst(20).max_wait(Duration::from_millis(50));
/// api.validate()?;
///
/// let contract = RateLimiterConfig::per(1_000, Duration::from_secs(3_600)).sliding_window();
/// contract.validate()?;
/// # Ok::<(), greenroom_resilience::rate_limit::RateLimiterConfigError>(())
/// ```
#[derive(Debug, Clone, PartialEq)]
pub struct RateLimiterConfig {
    pub(super) permits: u32,
    pub(super) period: Duration,
    /// `None` until set, so that `check` can tell a burst that nothing uses.
    pub(super) burst: Option<u32>,
    pub(super) algorithm: Algorithm,
    pub(super) max_wait: Duration,
}

/// What is counted, and over which time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Algorithm {
    /// A bucket that refills evenly, as GCRA.
    TokenBucket,
    /// A log of what was admitted in the period that ends now.
    SlidingWindow,
}

impl RateLimiterConfig {
    /// At most `permits` in a second on average, with a burst of as many.
    ///
    /// The same as [`per(permits, 1 s)`](Self::per).
    #[must_use]
    pub const fn per_second(permits: u32) -> Self {
        Self::per(permits, Duration::from_secs(1))
    }

    /// At most `permits` in each `period`: a token bucket, with a burst of as many.
    ///
    /// The rate is the fraction `permits / period` exactly, at any length of the run: 3 in a second
    /// are 3, not 1 in 333,333,333 ns.
    #[must_use]
    pub const fn per(permits: u32, period: Duration) -> Self {
        Self {
            permits,
            period,
            burst: None,
            algorithm: Algorithm::TokenBucket,
            max_wait: Duration::ZERO,
        }
    }

    /// Sets how many permits may be taken at once after a time of rest: what the bucket holds. At
    /// least 1; as many as there are in a period by default, since who says "100 in a second" means
    /// that 100 calls which come together in that second are admitted.
    ///
    /// In any time `t` at most `burst + t × permits / period` are taken. With a burst of 1 calls
    /// are spaced evenly. A call that costs more than the burst is never admitted.
    ///
    /// A [sliding window](Self::sliding_window) has no use for it; [`check`](Self::check) says so.
    #[must_use]
    pub const fn burst(mut self, burst: u32) -> Self {
        self.burst = Some(burst);
        self
    }

    /// Counts exactly: at most `permits` in *any* stretch as long as the period, also in one that
    /// begins in the middle of a burst. A token bucket lets through almost twice as many there.
    ///
    /// It remembers each call of the last period, 32 bytes for each. A token bucket, which is the
    /// default, remembers one number.
    #[must_use]
    pub const fn sliding_window(mut self) -> Self {
        self.algorithm = Algorithm::SlidingWindow;
        self
    }

    /// Sets how long a call may wait for its turn. Zero by default: a call that cannot start now is
    /// rejected at once and told when to come back. A wait that nobody asked for looks like a slow
    /// service, holds the caller's memory meanwhile, and hides that the limit is too low.
    ///
    /// Calls wait in the order in which they came, and no longer than this: whose turn would come
    /// later is rejected at once, not after a wait in vain.
    #[must_use]
    pub const fn max_wait(mut self, max_wait: Duration) -> Self {
        self.max_wait = max_wait;
        self
    }

    /// How long a call may have to wait for its turn.
    pub(crate) const fn wait_limit(&self) -> Duration {
        self.max_wait
    }

    /// How many permits can be taken at one instant, at most.
    pub(super) const fn capacity(&self) -> u32 {
        match (self.algorithm, self.burst) {
            (Algorithm::TokenBucket, Some(burst)) => burst,
            (Algorithm::TokenBucket, None) | (Algorithm::SlidingWindow, _) => self.permits,
        }
    }
}

/// Why [`RateLimit::check`], or what makes a limiter, refused a rate limit.
///
/// There is no error for numbers that are too large: rate, period, burst and wait may each be the
/// largest of its type, and all of them at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RateLimiterConfigError {
    /// The rate is zero, so no call would ever be admitted. Use a rate of at least 1, over a longer
    /// period if it is to be a low one.
    #[error("rate limit admits nothing: 0 permits per {period:?}")]
    ZeroRate {
        /// The period as given.
        period: Duration,
    },
    /// The period is zero, in which any rate is without bound. Use a positive one, or no limiter.
    #[error("rate limit has no bound: {permits} permits per 0s")]
    ZeroPeriod {
        /// The rate as given.
        permits: u32,
    },
    /// The burst is zero, so not even one call would fit. Use 1 for calls that are spaced evenly.
    #[error("rate limit admits nothing: burst is 0")]
    ZeroBurst,
    /// A burst was set for a sliding window, which has none: all its permits may be taken at once.
    /// Leave the burst out, or take the token bucket.
    #[error("burst {burst} has no effect with a sliding window")]
    UnusedBurst {
        /// The burst as given.
        burst: u32,
    },
    /// The sliding window would have to remember too many calls: its permits, once more for each
    /// period that a call may wait, and that for each key. Use a token bucket, which remembers one
    /// number, or a shorter period or wait, or fewer keys.
    #[error("sliding window would remember {calls} calls, more than {limit}")]
    WindowTooLarge {
        /// What it would remember, at most `u64::MAX`.
        calls: u64,
        /// What it may.
        limit: u64,
    },
    /// A keyed limiter has room for no key, or for more than `u32::MAX` less one. Give it room for
    /// as many clients as are active at a time.
    #[error("keyed rate limit has a capacity of {capacity} keys")]
    InvalidCapacity {
        /// The capacity as given.
        capacity: usize,
    },
}

impl RateLimiterConfig {
    /// Says whether this limit makes sense. For whoever takes one from a user.
    ///
    /// # Errors
    ///
    /// The first that applies, of [`RateLimiterConfigError`]:
    ///
    /// - [`ZeroRate`](RateLimiterConfigError::ZeroRate): no permits in a period.
    /// - [`ZeroPeriod`](RateLimiterConfigError::ZeroPeriod): a period without length.
    /// - [`UnusedBurst`](RateLimiterConfigError::UnusedBurst): a burst of a sliding window.
    /// - [`ZeroBurst`](RateLimiterConfigError::ZeroBurst): a bucket that holds nothing.
    /// - [`WindowTooLarge`](RateLimiterConfigError::WindowTooLarge): a sliding window of over 100,000 calls.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use greenroom_resilience::RateLimiterConfig;
    /// use greenroom_resilience::rate_limit::RateLimiterConfigError;
    ///
    /// let error = RateLimiterConfig::per_second(0).validate().unwrap_err();
    /// assert_eq!(error, RateLimiterConfigError::ZeroRate { period: Duration::from_secs(1) });
    /// ```
    pub fn validate(&self) -> Result<(), RateLimiterConfigError> {
        let &Self {
            permits,
            period,
            burst,
            algorithm: kind,
            ..
        } = self;
        if permits == 0 {
            return Err(RateLimiterConfigError::ZeroRate { period });
        }
        if period.is_zero() {
            return Err(RateLimiterConfigError::ZeroPeriod { permits });
        }
        match (kind, burst) {
            (Algorithm::SlidingWindow, Some(burst)) => {
                Err(RateLimiterConfigError::UnusedBurst { burst })
            }
            (Algorithm::TokenBucket, Some(0)) => Err(RateLimiterConfigError::ZeroBurst),
            (Algorithm::SlidingWindow, None) => {
                validate_log_size(self.max_log_entries(), MAX_LOG_ENTRIES)
            }
            (Algorithm::TokenBucket, _) => Ok(()),
        }
    }

    /// As [`check`](Self::check), for a limiter with room for `capacity` keys.
    pub(super) fn validate_keyed(&self, capacity: usize) -> Result<(), RateLimiterConfigError> {
        self.validate()?;
        let error = RateLimiterConfigError::InvalidCapacity { capacity };
        let keys = match u32::try_from(capacity) {
            Ok(keys) if keys > 0 && keys < u32::MAX => keys,
            _ => return Err(error),
        };
        if self.algorithm == Algorithm::SlidingWindow {
            let calls = self.max_log_entries().saturating_mul(u64::from(keys));
            validate_log_size(calls, MAX_KEYED_LOG_ENTRIES)?;
        }
        Ok(())
    }

    /// How many calls a sliding window has to remember: each stretch of one period holds `permits`
    /// at most, and it looks one period back and `max_wait` ahead.
    fn max_log_entries(&self) -> u64 {
        let periods_ahead = self.max_wait.as_nanos().div_ceil(self.period.as_nanos());
        let calls = (periods_ahead + 1).saturating_mul(u128::from(self.permits));
        u64::try_from(calls).unwrap_or(u64::MAX)
    }
}

fn validate_log_size(calls: u64, limit: u64) -> Result<(), RateLimiterConfigError> {
    if calls > limit {
        return Err(RateLimiterConfigError::WindowTooLarge { calls, limit });
    }
    Ok(())
}

#[cfg(test)]
mod tests {

    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[test]
    fn validate_accepts_valid_configs() {
        let valid = [
            RateLimiterConfig::per_second(1),
            RateLimiterConfig::per_second(100).burst(1).max_wait(HOUR),
            RateLimiterConfig::per_second(1).burst(1_000),
            RateLimiterConfig::per(u32::MAX, Duration::MAX)
                .burst(u32::MAX)
                .max_wait(Duration::MAX),
            RateLimiterConfig::per(u32::MAX, Duration::from_nanos(1)),
            RateLimiterConfig::per(100_000, HOUR).sliding_window(),
            RateLimiterConfig::per(50_000, HOUR)
                .sliding_window()
                .max_wait(HOUR),
        ];
        for config in valid {
            assert_eq!(config.validate(), Ok(()), "{config:?}");
        }
    }

    #[test]
    fn validate_rejects_zero_rate_period_or_burst() {
        let zero_rate = Err(RateLimiterConfigError::ZeroRate { period: HOUR });
        assert_eq!(RateLimiterConfig::per(0, HOUR).validate(), zero_rate);
        assert_eq!(
            RateLimiterConfig::per(0, HOUR).sliding_window().validate(),
            zero_rate
        );
        let zero_period = Err(RateLimiterConfigError::ZeroPeriod { permits: 7 });
        assert_eq!(
            RateLimiterConfig::per(7, Duration::ZERO).validate(),
            zero_period
        );
        let zero_burst = Err(RateLimiterConfigError::ZeroBurst);
        assert_eq!(
            RateLimiterConfig::per_second(1).burst(0).validate(),
            zero_burst
        );
    }

    #[test]
    fn validate_rejects_burst_on_sliding_window() {
        for burst in [0, 5] {
            let config = RateLimiterConfig::per_second(1)
                .burst(burst)
                .sliding_window();
            assert_eq!(
                config.validate(),
                Err(RateLimiterConfigError::UnusedBurst { burst })
            );
        }
    }

    #[test]
    fn validate_rejects_oversized_sliding_window() {
        let limit = 100_000;
        let window = |permits| RateLimiterConfig::per(permits, HOUR).sliding_window();
        let too_large = |calls| Err(RateLimiterConfigError::WindowTooLarge { calls, limit });
        assert_eq!(window(100_001).validate(), too_large(100_001));
        assert_eq!(
            window(40_000).max_wait(HOUR * 2).validate(),
            too_large(120_000)
        );
        let longer = HOUR + Duration::from_nanos(1);
        assert_eq!(
            window(40_000).max_wait(longer).validate(),
            too_large(120_000)
        );
        let unbounded = RateLimiterConfig::per(u32::MAX, Duration::from_nanos(1))
            .sliding_window()
            .max_wait(Duration::MAX);
        assert_eq!(unbounded.validate(), too_large(u64::MAX));
    }

    #[test]
    fn validate_keyed_rejects_invalid_capacity() {
        let config = RateLimiterConfig::per_second(1);
        for capacity in [0, u32::MAX as usize, usize::MAX] {
            let expected = Err(RateLimiterConfigError::InvalidCapacity { capacity });
            assert_eq!(config.validate_keyed(capacity), expected);
        }
        assert_eq!(config.validate_keyed(1), Ok(()));
        assert_eq!(config.validate_keyed(u32::MAX as usize - 1), Ok(()));

        let window = RateLimiterConfig::per_second(101).sliding_window();
        let (calls, limit) = (10_100_000, 10_000_000);
        assert_eq!(
            window.validate_keyed(100_000),
            Err(RateLimiterConfigError::WindowTooLarge { calls, limit })
        );
        assert_eq!(window.validate_keyed(99_000), Ok(()));
    }

    #[test]
    fn error_messages_include_values() {
        let error = RateLimiterConfig::per_second(0).validate().unwrap_err();
        assert_eq!(
            error.to_string(),
            "rate limit admits nothing: 0 permits per 1s"
        );
    }
}
