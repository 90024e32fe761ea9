//! [`BulkheadConfig`]: the concurrency limit, queue length and maximum wait of a bulkhead.

use std::time::Duration;

use crate::config_error::ConfigError;

/// The largest valid value of [`BulkheadConfig::max_queued`].
///
/// This bounds memory: each queue slot takes about 80 bytes and is kept for the lifetime of the
/// bulkhead. A queue of this length already indicates overload.
pub const MAX_QUEUE_LEN: usize = 1_000_000;

/// The highest priority, which is served first. Larger values are clamped to it.
///
/// The four levels, 0 to 3, are enough to distinguish background, normal, interactive and critical
/// work. Each level costs 32 bytes per bulkhead.
pub const HIGHEST_PRIORITY: u8 = 3;

/// The configuration of a [`Bulkhead`](super::Bulkhead): a concurrency limit and an optional
/// bounded wait queue.
///
/// By default there is no queue, and a caller is rejected immediately if no permit is free.
/// Queueing helps only if calls are short compared with the caller's timeout, which depends on the
/// application.
///
/// The builder methods never fail. [`validate`](Self::validate) checks the configuration, and
/// [`Bulkhead::new`](super::Bulkhead::new) rejects an invalid one.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::BulkheadConfig;
///
/// let config = BulkheadConfig::max_concurrent_calls(64)
///     .max_queued(128)
///     .max_wait(Duration::from_millis(50));
/// config.validate()?;
/// # Ok::<(), greenroom_resilience::ConfigError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BulkheadConfig {
    pub(super) max_concurrent: usize,
    pub(super) max_queued: usize,
    /// How long a queued caller waits for a permit. `None` until set, so that `validate` can detect
    /// a queue without it.
    pub(super) max_wait: Option<Duration>,
    pub(super) order: QueueOrder,
}

/// The order in which waiters of equal priority are served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum QueueOrder {
    /// Oldest waiter first.
    Fifo,
    /// Newest waiter first.
    Lifo,
}

impl BulkheadConfig {
    /// Creates a configuration that allows at most `limit` concurrent calls.
    ///
    /// Callers do not wait for a permit unless [`max_queued`](Self::max_queued) and
    /// [`max_wait`](Self::max_wait) are set. `limit` has no default, because it depends on the
    /// capacity of the dependency.
    #[must_use]
    pub const fn max_concurrent_calls(limit: usize) -> Self {
        Self {
            max_concurrent: limit,
            max_queued: 0,
            max_wait: None,
            order: QueueOrder::Fifo,
        }
    }

    /// Sets the maximum number of callers that may wait for a permit. Default: 0.
    ///
    /// A queue requires [`max_wait`](Self::max_wait), and `limit` must not exceed
    /// [`MAX_QUEUE_LEN`]. Queue memory is allocated on demand.
    #[must_use]
    pub const fn max_queued(mut self, limit: usize) -> Self {
        self.max_queued = limit;
        self
    }

    /// Sets how long a queued caller waits for a permit before it is rejected.
    ///
    /// There is no default, because `wait` must leave enough of the caller's timeout for the call
    /// itself. Use `Duration::MAX` to wait indefinitely if callers enforce their own timeout.
    #[must_use]
    pub const fn max_wait(mut self, wait: Duration) -> Self {
        self.max_wait = Some(wait);
        self
    }

    /// Serves the newest waiter of each priority first (LIFO). Default: oldest first (FIFO), which
    /// is fair and minimizes the longest wait.
    ///
    /// LIFO helps under overload. With a long queue, FIFO serves each caller just before or after
    /// it gives up, whereas LIFO serves some callers promptly and lets the others time out.
    #[must_use]
    pub const fn lifo(mut self) -> Self {
        self.order = QueueOrder::Lifo;
        self
    }

    /// Returns `max_wait`, or `None` if it is unset or unbounded.
    pub(crate) fn finite_max_wait(&self) -> Option<Duration> {
        self.max_wait.filter(|wait| *wait < Duration::MAX)
    }

    /// Returns the maximum numbers of running calls and of queued calls.
    pub(crate) const fn limits(&self) -> (usize, usize) {
        (self.max_concurrent, self.max_queued)
    }

    /// Returns whether the bulkhead has a queue that is served in FIFO order.
    pub(crate) const fn has_fifo_queue(&self) -> bool {
        self.max_queued > 0 && matches!(self.order, QueueOrder::Fifo)
    }
}

impl BulkheadConfig {
    /// Checks that this configuration is valid.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if the concurrency limit is zero, `max_queued` exceeds
    /// [`MAX_QUEUE_LEN`], a queue has no nonzero `max_wait`, or `max_wait` or `lifo` is set without
    /// a queue.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let Self {
            max_concurrent,
            max_queued,
            max_wait,
            order,
        } = *self;

        validate_max_concurrent(max_concurrent)?;

        if max_queued > MAX_QUEUE_LEN {
            return Err(ConfigError::new(
                "bulkhead.max_queued",
                &format!("{max_queued} exceeds the maximum of {MAX_QUEUE_LEN}"),
            ));
        }

        if max_queued > 0 {
            return match max_wait {
                None | Some(Duration::ZERO) => Err(ConfigError::new(
                    "bulkhead.max_queued",
                    &format!("a queue of {max_queued} requires a nonzero `max_wait`"),
                )),
                Some(_) => Ok(()),
            };
        }

        if let Some(max_wait) = max_wait {
            return Err(ConfigError::new(
                "bulkhead.max_wait",
                &format!("a wait of {max_wait:?} requires a nonzero `max_queued`"),
            ));
        }

        if order == QueueOrder::Lifo {
            return Err(ConfigError::new(
                "bulkhead.order",
                "`lifo` requires a nonzero `max_queued`",
            ));
        }

        Ok(())
    }
}

/// Checks only the concurrency limit, which is all that `Bulkhead::resize` changes.
pub(super) fn validate_max_concurrent(max_concurrent: usize) -> Result<(), ConfigError> {
    if max_concurrent == 0 {
        return Err(ConfigError::new(
            "bulkhead.max_concurrent_calls",
            "must be at least 1",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAIT: Duration = Duration::from_millis(50);

    #[test]
    fn validate_accepts_valid_configs() {
        for config in [
            BulkheadConfig::max_concurrent_calls(1),
            BulkheadConfig::max_concurrent_calls(usize::MAX),
            BulkheadConfig::max_concurrent_calls(1)
                .max_queued(1)
                .max_wait(WAIT),
            BulkheadConfig::max_concurrent_calls(1)
                .max_queued(MAX_QUEUE_LEN)
                .max_wait(Duration::MAX),
            BulkheadConfig::max_concurrent_calls(64)
                .max_queued(128)
                .max_wait(WAIT)
                .lifo(),
        ] {
            assert_eq!(config.validate(), Ok(()), "{config:?}");
        }
    }

    #[test]
    fn validate_rejects_zero_concurrency() {
        let closed = BulkheadConfig::max_concurrent_calls(0)
            .max_queued(1)
            .max_wait(WAIT);
        assert_eq!(
            closed.validate().unwrap_err().key(),
            "bulkhead.max_concurrent_calls"
        );
    }

    #[test]
    fn validate_rejects_oversized_queue() {
        let max_queued = MAX_QUEUE_LEN + 1;
        let long = BulkheadConfig::max_concurrent_calls(1)
            .max_queued(max_queued)
            .max_wait(WAIT);
        assert_eq!(long.validate().unwrap_err().key(), "bulkhead.max_queued");
    }

    #[test]
    fn validate_rejects_queue_without_max_wait() {
        let unset = BulkheadConfig::max_concurrent_calls(1).max_queued(3);
        assert_eq!(unset.validate().unwrap_err().key(), "bulkhead.max_queued");
        assert_eq!(
            unset.max_wait(Duration::ZERO).validate().unwrap_err().key(),
            "bulkhead.max_queued"
        );
    }

    #[test]
    fn validate_rejects_max_wait_without_queue() {
        assert_eq!(
            BulkheadConfig::max_concurrent_calls(1)
                .max_wait(WAIT)
                .validate()
                .unwrap_err()
                .key(),
            "bulkhead.max_wait"
        );

        let emptied = BulkheadConfig::max_concurrent_calls(1)
            .max_queued(5)
            .max_wait(WAIT)
            .max_queued(0);
        assert_eq!(emptied.validate().unwrap_err().key(), "bulkhead.max_wait");
    }

    #[test]
    fn validate_rejects_lifo_without_queue() {
        assert_eq!(
            BulkheadConfig::max_concurrent_calls(1)
                .lifo()
                .validate()
                .unwrap_err()
                .key(),
            "bulkhead.order"
        );
    }

    #[test]
    fn error_messages_include_values() {
        let error = BulkheadConfig::max_concurrent_calls(1)
            .max_queued(3)
            .validate()
            .unwrap_err();
        let expected = "a queue of 3 requires a nonzero `max_wait`";
        assert_eq!(error.reason(), expected);

        let error = BulkheadConfig::max_concurrent_calls(1)
            .max_wait(WAIT)
            .validate()
            .unwrap_err();
        let expected = "a wait of 50ms requires a nonzero `max_queued`";
        assert_eq!(error.reason(), expected);
    }
}
