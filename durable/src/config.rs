//! [`DurableConfig`]: the settings of one entity type on one node.

use std::time::Duration;

use greenroom_protocols_core::ConfigError;
use greenroom_resilience::{Backoff, Jitter};

/// The settings of one durable entity type on one node. Nodes can differ.
///
/// If the store has several [partitions](crate::store::EntityStore::partition_of), `max_backlog`
/// applies to the recipients in each. `max_in_flight` and `max_concurrent_recipients` apply to each
/// pair of the sender's and the recipient's partition.
///
/// ```
/// # use std::time::Duration;
/// # use greenroom::durable::DurableConfig;
/// let config = DurableConfig::default().request_retention(Duration::from_secs(3_600));
/// ```
#[derive(Debug, Clone, PartialEq)]
#[must_use]
#[non_exhaustive]
pub struct DurableConfig {
    pub(crate) passivate_after: Duration,
    pub(crate) max_active: usize,
    pub(crate) mailbox_capacity: usize,
    /// `None` if snapshots follow the size of the state.
    pub(crate) snapshot_interval: Option<u64>,
    pub(crate) event_retention: Option<Duration>,
    pub(crate) request_retention: Duration,
    pub(crate) max_cached_request_ids: usize,
    pub(crate) projection_buffer_size: usize,
    pub(crate) call_timeout: Duration,
    pub(crate) max_timers: usize,
    pub(crate) max_tasks: usize,
    pub(crate) max_running_tasks: usize,
    pub(crate) max_task_keys: usize,
    pub(crate) task_retention: Duration,
    pub(crate) max_backlog: usize,
    pub(crate) max_in_flight: usize,
    pub(crate) max_concurrent_recipients: usize,
    pub(crate) attempt_timeout: Duration,
    pub(crate) max_attempts: u32,
    pub(crate) backoff: Backoff,
}

impl Default for DurableConfig {
    fn default() -> Self {
        let delays = Duration::from_millis(150)..=Duration::from_secs(60);
        Self {
            passivate_after: Duration::from_secs(120),
            max_active: 2_048,
            mailbox_capacity: 1_024,
            snapshot_interval: None,
            event_retention: None,
            request_retention: Duration::from_secs(24 * 60 * 60),
            max_cached_request_ids: 10_000_000,
            projection_buffer_size: 16 << 20,
            call_timeout: Duration::from_secs(30),
            max_timers: 100,
            max_tasks: 1_000,
            max_running_tasks: 1_024,
            max_task_keys: 100_000,
            task_retention: Duration::from_secs(24 * 60 * 60),
            max_backlog: 500_000,
            max_in_flight: 32,
            max_concurrent_recipients: 1_024,
            attempt_timeout: Duration::from_secs(30),
            max_attempts: 15,
            backoff: Backoff::exponential(delays).jitter(Jitter::Equal),
        }
    }
}

impl DurableConfig {
    /// Sets the idle time after which an entity is removed from memory. Default: 2 min.
    pub const fn passivate_after(mut self, duration: Duration) -> Self {
        self.passivate_after = duration;
        self
    }

    /// Sets the most entities that have an actor. The others stay in memory as their encoded
    /// states, as far as the node's memory budget allows, and the part of them that is not stored
    /// is created again for their next command. A small budget lowers this limit. Default: 2,048.
    ///
    /// See `docs/capacity.md#memory`.
    pub const fn max_active(mut self, count: usize) -> Self {
        self.max_active = count;
        self
    }

    /// Sets the most requests in the mailbox of an entity. Further ones wait in the buffer of its
    /// shard. Default: 1,024.
    pub const fn mailbox_capacity(mut self, count: usize) -> Self {
        self.mailbox_capacity = count;
        self
    }

    /// Sets the number of events between two snapshots. Default: 100, and more for a large state,
    /// whose next snapshot waits until the events since the last one take as much space as that.
    ///
    /// See `docs/entities/events.md#how-it-works`.
    pub const fn snapshot_interval(mut self, count: u64) -> Self {
        self.snapshot_interval = Some(count);
        self
    }

    /// Sets for how long events are kept after a snapshot has included them. They are also kept
    /// until all projections have handled them. With a retention, a state cannot be rebuilt.
    /// Default: `None`, or forever.
    ///
    /// See `docs/entities/events.md#history` and `docs/entities/events.md#rebuilding-a-state`.
    pub fn event_retention(mut self, duration: impl Into<Option<Duration>>) -> Self {
        self.event_retention = duration.into();
        self
    }

    /// Sets for how long the reply to a caller's own [request ID](crate::Call::request_id) is kept,
    /// by the wall clock. The record of a message or a saga step is kept for at least as long, and
    /// until its sender has finished with it. Default: 24 h.
    pub const fn request_retention(mut self, duration: Duration) -> Self {
        self.request_retention = duration;
        self
    }

    /// Sets the most stored request IDs of which the entities in memory keep a hash, at about 8
    /// bytes each. With those, a new ID needs no lookup in the store. Up to half of them can be
    /// [traces](crate::Call::request_id). Default: 10,000,000.
    pub const fn max_cached_request_ids(mut self, count: usize) -> Self {
        self.max_cached_request_ids = count;
        self
    }

    /// Sets the most bytes of recent events that are kept in memory until the projections have
    /// handled them. They read the others from the store. Default: 16 MiB.
    pub const fn projection_buffer_size(mut self, bytes: usize) -> Self {
        self.projection_buffer_size = bytes;
        self
    }

    /// Sets the time after which the handler of a call is cancelled, so that its entity can
    /// continue. The call then fails, and nothing is stored. It is also the handler's deadline,
    /// unless the caller's is earlier. Default: 30 s, like `attempt_timeout`.
    pub const fn call_timeout(mut self, timeout: Duration) -> Self {
        self.call_timeout = timeout;
        self
    }

    /// Sets the most timers of one entity. Default: 100.
    pub const fn max_timers(mut self, count: usize) -> Self {
        self.max_timers = count;
        self
    }

    /// Sets the most pending tasks of one entity, which keeps their names in memory. Beyond that, a
    /// call that starts one is refused as overloaded, and other commands wait. Default: 1,000.
    ///
    /// See `docs/entities/tasks.md`.
    pub const fn max_tasks(mut self, count: usize) -> Self {
        self.max_tasks = count;
        self
    }

    /// Sets the most attempts of each kind of task on this node. Default: 1,024.
    pub const fn max_running_tasks(mut self, count: usize) -> Self {
        self.max_running_tasks = count;
        self
    }

    /// Sets the most keys of each kind of task for which tasks wait on this node. Beyond that, a
    /// command that starts a task with another key is refused as overloaded. Default: 100,000.
    pub const fn max_task_keys(mut self, count: usize) -> Self {
        self.max_task_keys = count;
        self
    }

    /// Sets for how long a task that has ended is still [listed](crate::EntityRuntime::tasks_of),
    /// without its arguments and its result. Zero stores nothing. Default: 24 h.
    pub const fn task_retention(mut self, duration: Duration) -> Self {
        self.task_retention = duration;
        self
    }

    /// Sets the most undelivered messages. One sender can have a tenth of them, and half of those
    /// for one recipient. Beyond that, a command that sends a message is refused as overloaded. The
    /// handler of a message is refused only at twice the limits. Messages count once they are
    /// durable. It also limits the due timers in memory. Default: 500,000.
    ///
    /// Parked messages, and those behind them, count separately, and so do parked timers. Only at
    /// four times the limit do they stop the others.
    ///
    /// A message whose handler sends further ones waits for room, however long that takes. Only if
    /// entities wait for each other in a cycle can it never fit. Then it fails, and is parked after
    /// a few minutes: raise the limit, and retry it.
    pub const fn max_backlog(mut self, count: usize) -> Self {
        self.max_backlog = count;
        self
    }

    /// Sets the most messages that are on their way to one recipient. Default: 32.
    ///
    /// Senders take turns, so a busy one does not starve a quiet one.
    pub const fn max_in_flight(mut self, count: usize) -> Self {
        self.max_in_flight = count;
        self
    }

    /// Sets the most recipients of one type to which messages and timers are on their way. That
    /// many slow ones hold up the others. Default: 1,024.
    pub const fn max_concurrent_recipients(mut self, count: usize) -> Self {
        self.max_concurrent_recipients = count;
        self
    }

    /// Sets the time after which the handler of one of this type's messages or timers is cancelled,
    /// which counts as a failure. It is also the handler's deadline. Default: 30 s.
    pub const fn attempt_timeout(mut self, timeout: Duration) -> Self {
        self.attempt_timeout = timeout;
        self
    }

    /// Sets the number of failures of a message after which it is parked. A recipient that is
    /// unavailable or has a full backlog causes none, unless entities wait for room in each other's
    /// backlogs, which causes one per 20 s. Default: 15, which take about 5 min.
    ///
    /// The count and the time of the next attempt are stored.
    pub const fn max_attempts(mut self, count: u32) -> Self {
        self.max_attempts = count;
        self
    }

    /// Sets the delays between the attempts of a message. Default: exponential from 150 ms to
    /// 1 min, with equal jitter, so that messages that failed together are not retried together.
    pub const fn backoff(mut self, backoff: Backoff) -> Self {
        self.backoff = backoff;
        self
    }

    /// Checks the settings, as the start of an entity type does.
    ///
    /// # Errors
    ///
    /// Returns the first setting that is invalid.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let settings = [
            ("max_active", self.max_active == 0),
            ("mailbox_capacity", self.mailbox_capacity == 0),
            ("snapshot_interval", self.snapshot_interval == Some(0)),
            ("max_running_tasks", self.max_running_tasks == 0),
            ("max_task_keys", self.max_task_keys == 0),
            ("max_backlog", self.max_backlog == 0),
            ("max_in_flight", self.max_in_flight == 0),
            (
                "max_concurrent_recipients",
                self.max_concurrent_recipients == 0,
            ),
            ("call_timeout", self.call_timeout.is_zero()),
            ("attempt_timeout", self.attempt_timeout.is_zero()),
            ("max_attempts", self.max_attempts == 0),
        ];
        if let Some((key, _)) = settings.into_iter().find(|(_, is_zero)| *is_zero) {
            return Err(ConfigError::new("entity", key, "must not be 0"));
        }

        let backoff = self.backoff.validate();
        backoff.map_err(|error| ConfigError::new("entity", "backoff", &error.to_string()))
    }
}

impl DurableConfig {
    /// Returns the fewest events between two snapshots.
    pub(crate) fn min_snapshot_interval(&self) -> u64 {
        self.snapshot_interval.unwrap_or(100)
    }

    /// Returns whether events are kept forever.
    #[doc(hidden)]
    #[must_use]
    pub fn keeps_events(&self) -> bool {
        self.event_retention.is_none()
    }
}
