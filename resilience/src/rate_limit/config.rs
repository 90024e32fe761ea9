//! [`RateLimiterConfig`]: the rate, burst, algorithm and maximum wait of a rate limiter.

use std::time::Duration;

use crate::config_error::ConfigError;

/// The maximum number of log entries in a sliding window (3.2 MB). Larger limits do not need exact
/// counting.
const MAX_LOG_ENTRIES: u64 = 100_000;

/// The maximum number of log entries across all keys of a keyed limiter. This is 320 MB if the
/// limiter is at capacity and every key uses its full limit.
const MAX_KEYED_LOG_ENTRIES: u64 = 10_000_000;

/// The configuration of a rate limit: how many calls may start per period.
///
/// Use it to create a [`RateLimiter`](super::RateLimiter), or a
/// [`KeyedRateLimiter`](super::KeyedRateLimiter) for a separate limit per client. The [module
/// documentation](super) compares the two algorithms.
///
/// The builder methods never fail. Call [`validate`](Self::validate) on a configuration built from
/// user input. The limiters' constructors also validate it.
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
/// let quota = RateLimiterConfig::per(1_000, Duration::from_secs(3_600)).sliding_window();
/// quota.validate()?;
/// # Ok::<(), greenroom_resilience::ConfigError>(())
/// ```
#[derive(Debug, Clone, PartialEq)]
pub struct RateLimiterConfig {
    pub(super) permits: u32,
    pub(super) period: Duration,
    /// The capacity of the token bucket. `None` until set, so that `validate` can detect a burst
    /// that has no effect.
    pub(super) burst: Option<u32>,
    pub(super) algorithm: Algorithm,
    pub(super) max_wait: Duration,
}

/// The rate limiting algorithm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Algorithm {
    /// A continuously refilled token bucket, implemented with GCRA.
    TokenBucket,
    /// A log of the calls admitted in the last period.
    SlidingWindow,
}

impl RateLimiterConfig {
    /// Creates a token bucket configuration with an average rate of `permits` per second and a
    /// burst of `permits`.
    ///
    /// This is equivalent to [`per`](Self::per) with a period of one second.
    #[must_use]
    pub const fn per_second(permits: u32) -> Self {
        Self::per(permits, Duration::from_secs(1))
    }

    /// Creates a token bucket configuration with an average rate of `permits` per `period` and a
    /// burst of `permits`.
    ///
    /// The rate is exactly `permits / period` and does not drift: 3 per second is not rounded to
    /// one per 333,333,333 ns.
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

    /// Sets the capacity of the token bucket: the number of permits that can be acquired at once
    /// after an idle period. `burst` must be at least 1. Default: the permits of one period, so
    /// that a limit of 100 per second admits 100 simultaneous calls.
    ///
    /// At most `burst + t × permits / period` permits are acquired in any interval of length `t`. A
    /// burst of 1 spaces calls evenly. A call that costs more than the burst is never admitted.
    ///
    /// [`validate`](Self::validate) rejects a burst combined with a [sliding
    /// window](Self::sliding_window).
    #[must_use]
    pub const fn burst(mut self, burst: u32) -> Self {
        self.burst = Some(burst);
        self
    }

    /// Selects the sliding window algorithm, which admits at most `permits` in *any* interval of
    /// length `period`. The default token bucket can admit almost twice as many in such an
    /// interval.
    ///
    /// A sliding window stores 32 bytes for each call in the last period, whereas a token bucket
    /// stores one integer.
    #[must_use]
    pub const fn sliding_window(mut self) -> Self {
        self.algorithm = Algorithm::SlidingWindow;
        self
    }

    /// Sets how long a call may wait for its permits.
    ///
    /// Default: zero, so a call that cannot start now is rejected immediately with a retry-after
    /// time. An unexpected wait looks like a slow service, holds the caller's memory and hides that
    /// the limit is too low.
    ///
    /// Calls wait in FIFO order. A call that would have to wait longer than `max_wait` is rejected
    /// immediately, without waiting first.
    #[must_use]
    pub const fn max_wait(mut self, max_wait: Duration) -> Self {
        self.max_wait = max_wait;
        self
    }

    /// Returns the configured `max_wait`.
    pub(crate) const fn wait_limit(&self) -> Duration {
        self.max_wait
    }

    /// Returns the maximum number of permits granted within `interval`. The limit must be valid.
    pub(crate) fn max_permits_within(&self, interval: Duration) -> u128 {
        let interval = interval.as_nanos();
        let period = self.period.as_nanos();
        let permits = u128::from(self.permits);
        match self.algorithm {
            Algorithm::TokenBucket => u128::from(self.capacity()) + interval * permits / period,
            Algorithm::SlidingWindow => interval.div_ceil(period) * permits,
        }
    }

    /// Returns the maximum number of permits that can be acquired at once.
    pub(super) const fn capacity(&self) -> u32 {
        match (self.algorithm, self.burst) {
            (Algorithm::TokenBucket, Some(burst)) => burst,
            (Algorithm::TokenBucket, None) | (Algorithm::SlidingWindow, _) => self.permits,
        }
    }
}

impl RateLimiterConfig {
    /// Checks that this configuration is valid. Call it on a configuration built from user input.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if the permits, the period or the burst are zero, or if a sliding
    /// window has a burst or would store more than 100,000 calls. It stores `permits` calls for the
    /// last period and for each period of `max_wait`. No value is too large for a token bucket.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let &Self {
            permits,
            period,
            burst,
            algorithm,
            ..
        } = self;

        if permits == 0 {
            return Err(ConfigError::new(
                "rate_limit.permits",
                &format!("must allow at least 1 permit per {period:?}"),
            ));
        }

        if period.is_zero() {
            return Err(ConfigError::new(
                "rate_limit.period",
                "must be greater than zero",
            ));
        }

        match (algorithm, burst) {
            (Algorithm::SlidingWindow, Some(burst)) => Err(ConfigError::new(
                "rate_limit.burst",
                &format!("a burst of {burst} has no effect with a sliding window; remove it"),
            )),
            (Algorithm::TokenBucket, Some(0)) => {
                Err(ConfigError::new("rate_limit.burst", "must be at least 1"))
            }
            (Algorithm::SlidingWindow, None) => {
                validate_log_size(self.max_log_entries(), MAX_LOG_ENTRIES)
            }
            (Algorithm::TokenBucket, _) => Ok(()),
        }
    }

    /// Runs [`validate`](Self::validate) and the additional checks for a limiter with `capacity`
    /// keys.
    pub(super) fn validate_keyed(&self, capacity: usize) -> Result<(), ConfigError> {
        self.validate()?;
        let keys = match u32::try_from(capacity) {
            Ok(keys) if keys > 0 && keys < u32::MAX => keys,
            _ => {
                return Err(ConfigError::new(
                    "rate_limit.capacity",
                    &format!("must be 1 to `u32::MAX - 1` keys, but is {capacity}"),
                ));
            }
        };

        if self.algorithm == Algorithm::SlidingWindow {
            let calls = self.max_log_entries().saturating_mul(u64::from(keys));
            validate_log_size(calls, MAX_KEYED_LOG_ENTRIES)?;
        }

        Ok(())
    }

    /// Returns the maximum size of a sliding window log. Each period holds at most `permits`
    /// entries, and the log covers one past period and `max_wait` of future reservations.
    fn max_log_entries(&self) -> u64 {
        let periods_ahead = self.max_wait.as_nanos().div_ceil(self.period.as_nanos());
        let calls = (periods_ahead + 1).saturating_mul(u128::from(self.permits));
        u64::try_from(calls).unwrap_or(u64::MAX)
    }
}

fn validate_log_size(calls: u64, limit: u64) -> Result<(), ConfigError> {
    if calls > limit {
        return Err(ConfigError::new(
            "rate_limit.permits",
            &format!(
                "the sliding window would store {calls} calls, exceeding the limit of {limit}; \
                 use a token bucket"
            ),
        ));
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
        assert_eq!(
            RateLimiterConfig::per(0, HOUR)
                .validate()
                .unwrap_err()
                .key(),
            "rate_limit.permits"
        );
        assert_eq!(
            RateLimiterConfig::per(0, HOUR)
                .sliding_window()
                .validate()
                .unwrap_err()
                .key(),
            "rate_limit.permits"
        );
        assert_eq!(
            RateLimiterConfig::per(7, Duration::ZERO)
                .validate()
                .unwrap_err()
                .key(),
            "rate_limit.period"
        );
        assert_eq!(
            RateLimiterConfig::per_second(1)
                .burst(0)
                .validate()
                .unwrap_err()
                .key(),
            "rate_limit.burst"
        );
    }

    #[test]
    fn validate_rejects_burst_on_sliding_window() {
        for burst in [0, 5] {
            let config = RateLimiterConfig::per_second(1)
                .burst(burst)
                .sliding_window();
            assert_eq!(config.validate().unwrap_err().key(), "rate_limit.burst");
        }
    }

    #[test]
    fn validate_rejects_oversized_sliding_window() {
        let limit = 100_000;
        let window = |permits| RateLimiterConfig::per(permits, HOUR).sliding_window();
        let too_large = |calls| validate_log_size(calls, limit);
        assert_eq!(
            window(100_001).validate().unwrap_err().key(),
            "rate_limit.permits"
        );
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
            assert_eq!(
                config.validate_keyed(capacity).unwrap_err().key(),
                "rate_limit.capacity"
            );
        }

        assert_eq!(config.validate_keyed(1), Ok(()));
        assert_eq!(config.validate_keyed(u32::MAX as usize - 1), Ok(()));

        let window = RateLimiterConfig::per_second(101).sliding_window();
        let calls = 10_100_000;
        let limit = 10_000_000;
        assert_eq!(
            window.validate_keyed(100_000),
            validate_log_size(calls, limit)
        );
        assert_eq!(window.validate_keyed(99_000), Ok(()));
    }

    #[test]
    fn error_messages_include_values() {
        let error = RateLimiterConfig::per_second(0).validate().unwrap_err();
        assert_eq!(
            error.to_string(),
            "invalid setting `rate_limit.permits`: must allow at least 1 permit per 1s"
        );
    }
}
