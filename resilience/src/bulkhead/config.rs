//! [`BulkheadConfig`]: the concurrency limit, queue length and maximum wait of a bulkhead.

use std::time::Duration;

use thiserror::Error;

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
/// # Ok::<(), greenroom_resilience::bulkhead::BulkheadConfigError>(())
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

/// The error returned by [`BulkheadConfig::validate`]. No bulkhead was created or changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BulkheadConfigError {
    /// The concurrency limit is zero, so every call would be rejected.
    #[error("bulkhead `max_concurrent_calls` must be at least 1")]
    ZeroConcurrency,
    /// `max_queued` exceeds [`MAX_QUEUE_LEN`]. Shorten the queue: the dependency could not serve
    /// that many callers in a useful time.
    #[error("bulkhead `max_queued` ({max_queued}) exceeds the maximum of {max}")]
    QueueTooLong {
        /// The configured bulkhead queue length, which exceeds the maximum.
        max_queued: usize,
        /// The largest `max_queued` that a bulkhead accepts.
        max: usize,
    },
    /// A queue is configured, but `max_wait` is unset or zero. Set [`BulkheadConfig::max_wait`] or
    /// remove the queue.
    #[error("bulkhead `max_queued` ({max_queued}) requires a nonzero `max_wait`")]
    QueueWithoutWait {
        /// The length of the bulkhead queue that was configured without a nonzero `max_wait`.
        max_queued: usize,
    },
    /// `max_wait` is set, but there is no queue. Set [`BulkheadConfig::max_queued`] or remove
    /// `max_wait`.
    #[error("bulkhead `max_wait` ({max_wait:?}) requires a nonzero `max_queued`")]
    WaitWithoutQueue {
        /// The configured `max_wait`, which has no effect because the bulkhead has no queue.
        max_wait: Duration,
    },
    /// LIFO order is set, but there is no queue. Set [`BulkheadConfig::max_queued`] or remove
    /// [`BulkheadConfig::lifo`].
    #[error("bulkhead LIFO order requires a nonzero `max_queued`")]
    OrderWithoutQueue,
}

impl BulkheadConfig {
    /// Checks that this configuration is valid.
    ///
    /// # Errors
    ///
    /// Returns the first [`BulkheadConfigError`] that applies:
    ///
    /// - [`ZeroConcurrency`](BulkheadConfigError::ZeroConcurrency): the concurrency limit is zero.
    /// - [`QueueTooLong`](BulkheadConfigError::QueueTooLong): `max_queued` exceeds
    ///   [`MAX_QUEUE_LEN`].
    /// - [`QueueWithoutWait`](BulkheadConfigError::QueueWithoutWait): there is a queue, but
    ///   `max_wait` is unset or zero.
    /// - [`WaitWithoutQueue`](BulkheadConfigError::WaitWithoutQueue): `max_wait` is set without a
    ///   queue.
    /// - [`OrderWithoutQueue`](BulkheadConfigError::OrderWithoutQueue): `lifo` is set without a
    ///   queue.
    ///
    /// # Examples
    ///
    /// ```
    /// use greenroom_resilience::{BulkheadConfig, bulkhead::BulkheadConfigError};
    ///
    /// let error = BulkheadConfig::max_concurrent_calls(4).max_queued(8).validate().unwrap_err();
    /// assert_eq!(error, BulkheadConfigError::QueueWithoutWait { max_queued: 8 });
    /// ```
    pub fn validate(&self) -> Result<(), BulkheadConfigError> {
        let Self {
            max_concurrent,
            max_queued,
            max_wait,
            order,
        } = *self;
        validate_max_concurrent(max_concurrent)?;
        if max_queued > MAX_QUEUE_LEN {
            return Err(BulkheadConfigError::QueueTooLong {
                max_queued,
                max: MAX_QUEUE_LEN,
            });
        }
        if max_queued > 0 {
            return match max_wait {
                None | Some(Duration::ZERO) => {
                    Err(BulkheadConfigError::QueueWithoutWait { max_queued })
                }
                Some(_) => Ok(()),
            };
        }
        if let Some(max_wait) = max_wait {
            return Err(BulkheadConfigError::WaitWithoutQueue { max_wait });
        }
        if order == QueueOrder::Lifo {
            return Err(BulkheadConfigError::OrderWithoutQueue);
        }
        Ok(())
    }
}

/// Checks only the concurrency limit, which is all that `Bulkhead::resize` changes.
pub(super) const fn validate_max_concurrent(
    max_concurrent: usize,
) -> Result<(), BulkheadConfigError> {
    if max_concurrent == 0 {
        return Err(BulkheadConfigError::ZeroConcurrency);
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
        assert_eq!(closed.validate(), Err(BulkheadConfigError::ZeroConcurrency));
    }

    #[test]
    fn validate_rejects_oversized_queue() {
        let (max_queued, max) = (MAX_QUEUE_LEN + 1, MAX_QUEUE_LEN);
        let long = BulkheadConfig::max_concurrent_calls(1)
            .max_queued(max_queued)
            .max_wait(WAIT);
        let expected = Err(BulkheadConfigError::QueueTooLong { max_queued, max });
        assert_eq!(long.validate(), expected);
    }

    #[test]
    fn validate_rejects_queue_without_max_wait() {
        let expected = Err(BulkheadConfigError::QueueWithoutWait { max_queued: 3 });
        let unset = BulkheadConfig::max_concurrent_calls(1).max_queued(3);
        assert_eq!(unset.validate(), expected);
        assert_eq!(unset.max_wait(Duration::ZERO).validate(), expected);
    }

    #[test]
    fn validate_rejects_max_wait_without_queue() {
        let expected = Err(BulkheadConfigError::WaitWithoutQueue { max_wait: WAIT });
        assert_eq!(
            BulkheadConfig::max_concurrent_calls(1)
                .max_wait(WAIT)
                .validate(),
            expected
        );
        let emptied = BulkheadConfig::max_concurrent_calls(1)
            .max_queued(5)
            .max_wait(WAIT)
            .max_queued(0);
        assert_eq!(emptied.validate(), expected);
    }

    #[test]
    fn validate_rejects_lifo_without_queue() {
        let expected = Err(BulkheadConfigError::OrderWithoutQueue);
        assert_eq!(
            BulkheadConfig::max_concurrent_calls(1).lifo().validate(),
            expected
        );
    }

    #[test]
    fn error_messages_include_values() {
        let error = BulkheadConfig::max_concurrent_calls(1)
            .max_queued(3)
            .validate()
            .unwrap_err();
        let expected = "bulkhead `max_queued` (3) requires a nonzero `max_wait`";
        assert_eq!(error.to_string(), expected);
        let error = BulkheadConfig::max_concurrent_calls(1)
            .max_wait(WAIT)
            .validate()
            .unwrap_err();
        let expected = "bulkhead `max_wait` (50ms) requires a nonzero `max_queued`";
        assert_eq!(error.to_string(), expected);
    }
}
