//! [`Bulkhead`]: how many calls may run at once, how many may wait, and how long.

use std::time::Duration;

use thiserror::Error;

/// The most callers that a queue may be made for.
///
/// A bound on memory: some fifty bytes for each, for as long as the bulkhead lives. A queue that
/// long is a symptom already.
pub const MAX_QUEUE_LEN: usize = 1_000_000;

/// The priority that is served before all others; a higher number counts as this one.
///
/// Four classes, 0 to 3: as many as distinguish work that nobody waits for, ordinary work, work
/// that somebody waits for, and work without which nothing else goes on. Each costs a few bytes.
pub const HIGHEST_PRIORITY: u8 = 3;

/// The settings of a bulkhead: a number of places, and a bounded queue for those who find none.
///
/// Plain data. A [`Gate`](super::Gate) made from it is what callers go through.
///
/// Unless set otherwise, nobody waits: a caller who finds no free place is rejected at once. That
/// is the default because a queue is of use only where calls are short against the patience of who
/// waits, which nobody but the user knows.
///
/// Building one cannot fail. [`check`](Self::check) says whether it makes sense, and no gate is
/// made of one that doesn't.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use greenroom_resilience::BulkheadConfig;
///
/// let bulkhead = BulkheadConfig::max_concurrent_calls(64)
///     .max_queued(128)
///     .max_wait(Duration::from_millis(50));
/// bulkhead.validate()?;
/// # Ok::<(), greenroom_resilience::bulkhead::BulkheadConfigError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BulkheadConfig {
    pub(super) max_concurrent: usize,
    pub(super) max_queued: usize,
    /// `None` until set, so that `check` can tell a wait that is missing.
    pub(super) max_wait: Option<Duration>,
    pub(super) order: QueueOrder,
}

/// Who is served first of those that wait in one class.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum QueueOrder {
    /// The one that has waited longest.
    Fifo,
    /// The one that came last.
    Lifo,
}

impl BulkheadConfig {
    /// A bulkhead with `places` places: so many calls run at once, and no more.
    ///
    /// Nobody waits for a place unless [`queue`](Self::queue) and [`max_wait`](Self::max_wait) are
    /// set. There is no default for the number: it is a property of what is called.
    #[must_use]
    pub const fn max_concurrent_calls(limit: usize) -> Self {
        Self {
            max_concurrent: limit,
            max_queued: 0,
            max_wait: None,
            order: QueueOrder::Fifo,
        }
    }

    /// Sets how many callers may wait for a place. 0 by default: see [`Bulkhead`].
    ///
    /// A queue needs a [`max_wait`](Self::max_wait), and is at most [`MAX_QUEUE_LEN`] long. Memory is
    /// taken when callers wait, and not before.
    #[must_use]
    pub const fn max_queued(mut self, limit: usize) -> Self {
        self.max_queued = limit;
        self
    }

    /// Sets how long a caller waits for a place before it is rejected.
    ///
    /// There is no default, since a good one is a part of the caller's own patience: whoever has
    /// waited that long must still have time for the call. `Duration::MAX` waits without an end,
    /// for callers that have one of their own.
    #[must_use]
    pub const fn max_wait(mut self, wait: Duration) -> Self {
        self.max_wait = Some(wait);
        self
    }

    /// Serves those that wait newest first. Oldest first by default, which is fair, and has the
    /// shortest longest wait.
    ///
    /// For overload: when all wait long, oldest first serves each just before it gives up, or just
    /// after; newest first serves some at once and lets the others time out.
    #[must_use]
    pub const fn lifo(mut self) -> Self {
        self.order = QueueOrder::Lifo;
        self
    }

    /// How long a caller may have to wait; `None` where it never waits, or says itself when to end.
    pub(crate) fn finite_max_wait(&self) -> Option<Duration> {
        self.max_wait.filter(|wait| *wait < Duration::MAX)
    }

    /// Whether callers wait in it, the oldest first.
    pub(crate) const fn has_fifo_queue(&self) -> bool {
        self.max_queued > 0 && matches!(self.order, QueueOrder::Fifo)
    }
}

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
