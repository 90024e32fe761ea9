//! [`DurableConfig`]: the settings of one entity type on one node.

use std::ops::RangeInclusive;
use std::time::Duration;

/// The settings of one durable entity type on one node. Nodes can differ.
///
/// If the store has several [partitions](super::store::EntityStore::partition_of), `max_backlog`
/// applies to the recipients in each. `max_in_flight` and `max_concurrent_recipients` apply to each
/// pair of the sender's and the recipient's partition.
///
/// ```
/// # use std::time::Duration;
/// # use greenroom::durable::DurableConfig;
/// let config = DurableConfig {
///     request_retention: Duration::from_secs(3_600),
///     ..DurableConfig::default()
/// };
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DurableConfig {
    /// The idle time after which an entity is removed from memory. Default: 2 min.
    pub passivate_after: Duration,
    /// The most entities in memory. Default: 100,000.
    pub max_active: usize,
    /// The most requests in the mailbox of an entity. Further ones wait in the buffer of its shard.
    /// Default: 1,024.
    pub mailbox_capacity: usize,
    /// The number of events between two snapshots. Default: 100.
    pub snapshot_interval: u64,
    /// For how long events are [kept](super#history) after a snapshot has included them. They are
    /// also kept until all projections have handled them. With a retention, a state cannot be
    /// [rebuilt](super#rebuilding-a-state). Default: `None`, or forever.
    pub event_retention: Option<Duration>,
    /// For how long the reply to a caller's own [request ID](super::Call::request_id) is kept, by
    /// the wall clock. The record of a message or a saga step is kept for at least as long, and
    /// until its sender has finished with it. Default: 24 h.
    pub request_retention: Duration,
    /// The most stored request IDs of which the active entities keep a hash, at about 8 bytes each.
    /// With those, a new ID needs no lookup in the store. Default: 10,000,000.
    pub max_cached_request_ids: usize,
    /// The most bytes of recent events that are kept in memory until the projections have handled
    /// them. They read the others from the store. Default: 16 MiB.
    pub projection_buffer_size: usize,
    /// The time after which the handler of a call is cancelled, so that its entity can continue.
    /// The call then fails, and nothing is stored. It is also the handler's deadline, unless the
    /// caller's is earlier. Default: 30 s, like `delivery_timeout`.
    pub call_timeout: Duration,
    /// The most timers of one entity. Default: 100.
    pub max_timers: usize,
    /// The most pending [tasks](super#tasks) of one entity, which keeps their names in memory.
    /// Beyond that, a command that starts one is refused as overloaded. Default: 1,000.
    pub max_tasks: usize,
    /// The most attempts of each kind of task on this node. Default: 1,024.
    pub max_running_tasks: usize,
    /// The most keys of each kind of task for which tasks wait on this node. Beyond that, a command
    /// that starts a task with another key is refused as overloaded. Default: 100,000.
    pub max_task_keys: usize,
    /// For how long a task that has ended is still [listed](super::EntityRuntime::tasks_of),
    /// without its arguments and its result. Zero stores nothing. Default: 24 h.
    pub task_retention: Duration,
    /// The most undelivered messages. One sender can have a tenth of them, and half of those for
    /// one recipient. Beyond that, a command that sends a message is refused as overloaded. The
    /// handler of a message is refused only at twice the limits. Messages count once they are
    /// durable. It also limits the due timers in memory. Default: 500,000.
    ///
    /// Parked messages, and those behind them, count separately, and so do parked timers. Only at
    /// four times the limit do they stop the others.
    pub max_backlog: usize,
    /// The most messages that are on their way to one recipient. Default: 32.
    pub max_in_flight: usize,
    /// The most recipients of one type to which messages and timers are on their way. That many
    /// slow ones hold up the others. Default: 1,024.
    pub max_concurrent_recipients: usize,
    /// The time after which the handler of one of this type's messages or timers is cancelled,
    /// which counts as a failure. It is also the handler's deadline. Default: 30 s.
    pub delivery_timeout: Duration,
    /// The number of failures of a message after which it is parked. A recipient that is
    /// unavailable causes none, and one whose own backlog stays full causes one per 20 s.
    /// Default: 15, which take about 5 min.
    pub max_attempts: u32,
    /// The first and the longest delay after a failure of a message. Each delay doubles the
    /// previous one, and then varies at random by up to half in either direction, so that messages
    /// that failed together are not retried together. Default: 100 ms to 1 min.
    pub retry_delays: RangeInclusive<Duration>,
}

impl Default for DurableConfig {
    fn default() -> Self {
        Self {
            passivate_after: Duration::from_secs(120),
            max_active: 100_000,
            mailbox_capacity: 1_024,
            snapshot_interval: 100,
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
            delivery_timeout: Duration::from_secs(30),
            max_attempts: 15,
            retry_delays: Duration::from_millis(100)..=Duration::from_secs(60),
        }
    }
}

impl DurableConfig {
    /// Returns the name of a setting that is zero but must not be.
    pub(super) fn zero_setting(&self) -> Option<&'static str> {
        let settings = [
            ("max_active", self.max_active == 0),
            ("mailbox_capacity", self.mailbox_capacity == 0),
            ("snapshot_interval", self.snapshot_interval == 0),
            ("max_running_tasks", self.max_running_tasks == 0),
            ("max_task_keys", self.max_task_keys == 0),
            ("max_backlog", self.max_backlog == 0),
            ("max_in_flight", self.max_in_flight == 0),
            (
                "max_concurrent_recipients",
                self.max_concurrent_recipients == 0,
            ),
            ("call_timeout", self.call_timeout.is_zero()),
            ("delivery_timeout", self.delivery_timeout.is_zero()),
            ("max_attempts", self.max_attempts == 0),
            (
                "retry_delays",
                self.retry_delays
                    .start()
                    .min(self.retry_delays.end())
                    .is_zero(),
            ),
        ];
        settings
            .into_iter()
            .find_map(|(name, is_zero)| is_zero.then_some(name))
    }
}
