//! [`BulkheadConfigError`]: what can be wrong with a bulkhead, and the check for it.

use std::time::Duration;

use thiserror::Error;

use super::config::{BulkheadConfig, MAX_QUEUE_LEN, QueueOrder};

/// Why [`Bulkhead::check`](Bulkhead::check) refused a bulkhead. No gate was made or changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BulkheadConfigError {
    /// There is no place at all, so that every call would be rejected. Give at least one.
    #[error("bulkhead has no places: every call would be rejected")]
    ZeroConcurrency,
    /// The queue is longer than [`MAX_QUEUE_LEN`]. Make it shorter: what is called could not serve so
    /// many within anybody's patience.
    #[error("bulkhead queue of {max_queued} callers is longer than {max}")]
    QueueTooLong {
        /// The queue as given.
        max_queued: usize,
        /// The longest there may be.
        max: usize,
    },
    /// There is a queue, but nobody may wait in it: no wait was set, or a wait of zero. Set
    /// [`Bulkhead::max_wait`], or leave the queue out.
    #[error("bulkhead has a queue of {max_queued} callers but no time to wait in it")]
    QueueWithoutWait {
        /// The queue as given.
        max_queued: usize,
    },
    /// A wait was set, but there is no queue to wait in. Set [`Bulkhead::queue`], or leave the wait
    /// out.
    #[error("bulkhead has a wait of {max_wait:?} but no queue to wait in")]
    WaitWithoutQueue {
        /// The wait as given.
        max_wait: Duration,
    },
    /// An order was set, but there is no queue to be in order. Set [`Bulkhead::queue`], or leave
    /// [`Bulkhead::lifo`] out.
    #[error("bulkhead serves the newest first but has no queue")]
    OrderWithoutQueue,
}

impl BulkheadConfig {
    /// Says whether this bulkhead makes sense.
    ///
    /// # Errors
    ///
    /// The first that applies, of [`BulkheadConfigError`]:
    ///
    /// - [`NoPlaces`](BulkheadConfigError::NoPlaces): no call could ever run.
    /// - [`QueueTooLong`](BulkheadConfigError::QueueTooLong): longer than [`MAX_QUEUE_LEN`].
    /// - [`QueueWithoutWait`](BulkheadConfigError::QueueWithoutWait): nobody may wait in the queue.
    /// - [`WaitWithoutQueue`](BulkheadConfigError::WaitWithoutQueue): nothing to wait in.
    /// - [`OrderWithoutQueue`](BulkheadConfigError::OrderWithoutQueue): nothing to be in order.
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
            max_concurrent: places,
            max_queued: queue,
            max_wait,
            order,
        } = *self;
        validate_max_concurrent(places)?;
        if queue > MAX_QUEUE_LEN {
            return Err(BulkheadConfigError::QueueTooLong {
                max_queued: queue,
                max: MAX_QUEUE_LEN,
            });
        }
        if queue > 0 {
            return match max_wait {
                None | Some(Duration::ZERO) => {
                    Err(BulkheadConfigError::QueueWithoutWait { max_queued: queue })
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

/// The part of the check that concerns a number of places alone.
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
        let expected = "bulkhead has a queue of 3 callers but no time to wait in it";
        assert_eq!(error.to_string(), expected);
        let error = BulkheadConfig::max_concurrent_calls(1)
            .max_wait(WAIT)
            .validate()
            .unwrap_err();
        let expected = "bulkhead has a wait of 50ms but no queue to wait in";
        assert_eq!(error.to_string(), expected);
    }
}
