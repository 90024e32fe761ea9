//! The metrics of an entity type on one node, and its unfinished work.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use greenroom_protocols::internal::{Sample, samples};

use super::Engine;
use crate::shard::state::Shard;
use crate::task::table::KindQueue;
use crate::wall_time::{Now, WallTime};

/// For how long a task that is backing off still counts as unfinished. It is the
/// longest default delay.
const TASK_HORIZON: Duration = Duration::from_mins(1);

#[derive(Default)]
pub(super) struct Counters {
    pub(super) commits: u64,
    duplicates: u64,
    request_lookups: u64,
    pub(super) projection_reads: u64,
    pub(super) refusals: u64,
    pub(super) delivered: u64,
    pub(super) failures: u64,
    /// The handlers that were cancelled at their timeout, by the name of their command.
    timeouts: BTreeMap<&'static str, u64>,
}

/// Something that happens in an entity, and that only the metrics need to know.
#[derive(Clone, Copy)]
pub(crate) enum Counter {
    Duplicate,
    RequestLookup,
    Refusal,
    /// With the name of the handler's command.
    HandlerTimeout(&'static str),
}

impl Engine {
    pub(crate) fn count(&mut self, counter: Counter) {
        let counters = &mut self.counters;
        match counter {
            Counter::Duplicate => counters.duplicates += 1,
            Counter::RequestLookup => counters.request_lookups += 1,
            Counter::Refusal => counters.refusals += 1,
            Counter::HandlerTimeout(handler) => *counters.timeouts.entry(handler).or_default() += 1,
        }
    }

    pub(crate) fn unwritten_size(&self) -> usize {
        self.shards.unwritten_size()
    }

    /// Returns the bytes of the undelivered messages whose bodies are in memory.
    pub(crate) const fn message_size(&self) -> usize {
        self.dispatcher.cached_size()
    }

    pub(crate) fn projection_samples(&self, now: WallTime, name: &str) -> Option<Vec<Sample>> {
        let shards = self.shards.values();
        let cursors = || {
            shards.clone().filter_map(|shard| {
                let cursor = self.projections.cursor(shard.ownership().shard, name)?;
                Some((cursor, shard.feed()))
            })
        };

        let behind =
            cursors().map(|(cursor, feed)| feed.durable.saturating_sub(cursor.stored.offset));
        let since = cursors()
            .filter_map(|(cursor, _)| cursor.behind_since)
            .min();
        let failing = cursors().filter(|(cursor, _)| cursor.stored.error.is_some());
        let paused = cursors().filter(|(cursor, _)| cursor.stored.is_paused);

        Some(samples! {
            /// The items in this node's shards that the projection has not handled.
            "greenroom_projection_lag" => behind.sum::<u64>(),
            /// The age of the oldest of those items.
            "greenroom_projection_lag_seconds" => now.since(since.unwrap_or(now)).as_secs(),
            /// Shards of this node in which the projection is paused.
            "greenroom_projection_paused_shards" => paused.count(),
            /// Shards of this node in which the projection's last attempt failed.
            "greenroom_projection_failing_shards" => failing.count(),
            /// Failed attempts of the projection.
            "greenroom_projection_failures_total" => self.projections.failures(name)?,
        })
    }

    /// Returns for how long the oldest message or due timer that is not parked has
    /// waited at the wall time `now`.
    fn backlog_age(&self, now: WallTime) -> Duration {
        let heads = self.dispatcher.heads();
        let waiting = heads.filter(|(_, _, is_parked)| !is_parked);
        let waiting = waiting.map(|(_, first, _)| first.since);

        let numbers = self.shards.values().map(|shard| shard.ownership().shard);
        let unread = numbers.filter_map(|shard| self.queues.next_due(shard));

        let oldest = waiting.chain(unread).min();
        now.since(oldest.unwrap_or(now))
    }

    pub(crate) fn samples(&self, Now { uptime, wall: now }: Now) -> Vec<Sample> {
        let age = self.backlog_age(now);
        let parked = self.queues.parked_count();

        let unwritten = self.shards.unwritten_size();
        let partitions = 0..self.settings.partitions.count();
        let ages = partitions.map(|partition| self.shards.unwritten_age(partition, uptime));

        let numbers = self.shards.values().map(|shard| shard.ownership().shard);
        let cursors = numbers.flat_map(|shard| self.projections.cursors(shard));
        let names = cursors.map(|(name, _)| name);
        let absent: BTreeSet<_> = names
            .filter(|name| !self.projections.is_running(name))
            .collect();

        let mut samples = samples! {
            /// Undelivered messages and due timers in memory, including parked ones.
            "greenroom_entity_backlog" => self.dispatcher.len(),
            /// The number of undelivered messages at which commands that send more are refused.
            "greenroom_entity_backlog_limit" => self.settings.config.max_backlog,
            /// How long the oldest message or due timer that is not parked has waited.
            "greenroom_entity_backlog_age_seconds" => age.as_secs(),
            /// Messages and timers that failed too often, and wait for an operator.
            "greenroom_entity_parked" => parked,
            /// Projections that are registered in this node's shards, but that it does not run.
            "greenroom_entity_absent_projections" => absent.len(),
            /// The size of the commits that are not durable yet.
            "greenroom_entity_unwritten_bytes" => unwritten,
            /// How long the oldest write that the store has not acknowledged has waited.
            "greenroom_entity_unwritten_age_seconds" => ages.max().unwrap_or_default().as_secs(),
            /// Durable commits of commands, messages and timers.
            "greenroom_entity_commits_total" => self.counters.commits,
            /// Repeated commands that got their stored reply.
            "greenroom_entity_duplicates_total" => self.counters.duplicates,
            /// Request IDs that were looked up in the store.
            "greenroom_entity_request_lookups_total" => self.counters.request_lookups,
            /// Pages of events that projections have read from the store instead of from memory.
            "greenroom_entity_projection_reads_total" => self.counters.projection_reads,
            /// Commands that were refused because of the backlog, of too many tasks, or of a full
            /// disk.
            "greenroom_entity_refusals_total" => self.counters.refusals,
            /// Messages that their recipients have handled.
            "greenroom_entity_delivered_total" => self.counters.delivered,
            /// Failed attempts to handle a message or a timer.
            "greenroom_entity_delivery_failures_total" => self.counters.failures,
        };

        for (handler, count) in &self.counters.timeouts {
            let timeouts = samples! {
                /// Handlers that were cancelled at `call_timeout` or `attempt_timeout`.
                "greenroom_entity_handler_timeouts_total" => *count,
            };
            samples.extend(with_label(timeouts, "handler", handler));
        }

        let kinds = self.tasks.kinds();
        samples.extend(kinds.flat_map(|queue| task_samples(queue, now)));
        samples
    }
}

fn task_samples(queue: &KindQueue, now: WallTime) -> impl Iterator<Item = Sample> {
    let age = now.since(queue.first_due().unwrap_or(now));
    let samples = samples! {
        /// Tasks that are being read, attempted or ended.
        "greenroom_entity_tasks_running" => queue.slots,
        /// Keys for which tasks wait. `max_task_keys` limits them.
        "greenroom_entity_task_keys" => queue.key_count(),
        /// How long the oldest task that is due has waited for a slot.
        "greenroom_entity_task_delay_seconds" => age.as_secs(),
        /// Attempts of tasks that have ended.
        "greenroom_entity_task_attempts_total" => queue.counters.attempts,
        /// Attempts of tasks that have failed or were refused.
        "greenroom_entity_task_failures_total" => queue.counters.failures,
        /// Tasks that have succeeded.
        "greenroom_entity_tasks_completed_total" => queue.counters.completed,
        /// Tasks that were refused, exhausted or cancelled.
        "greenroom_entity_tasks_unsuccessful_total" => queue.counters.unsuccessful,
    };

    with_label(samples, "task", queue.kind.name)
}

pub(crate) fn with_label(
    samples: Vec<Sample>,
    name: &'static str,
    value: &'static str,
) -> impl Iterator<Item = Sample> {
    samples.into_iter().map(move |mut sample| {
        sample.label = Some((name.into(), value.into()));
        sample
    })
}

// What is wrong or unfinished, for the health of a node and for simulations.
impl Engine {
    /// Describes a write that `partition` of the store has not acknowledged within `limit`.
    pub(crate) fn overdue_write(
        &self,
        uptime: Duration,
        partition: usize,
        limit: Duration,
    ) -> Option<String> {
        let age = self.shards.unwritten_age(partition, uptime);
        if age <= limit {
            return None;
        }

        let name = &self.settings.name;
        let seconds = age.as_secs();
        let outage = self.shards.outage(partition);
        let cause = outage.map(|error| format!(": {error}")).unwrap_or_default();
        Some(format!(
            "a write of {name:?} has not been acknowledged for {seconds} s{cause}"
        ))
    }

    /// Describes the problem if this node owns shards, but cannot open any.
    pub(crate) fn unusable_shards(&self) -> Option<String> {
        let errors = self.shards.values().map(Shard::open_error);
        let errors: Vec<_> = errors.collect::<Option<_>>()?;
        let error = errors.first()?;

        let name = &self.settings.name;
        Some(format!("no shard of {name:?} can be opened: {error}"))
    }

    /// Describes the unfinished writes, messages, tasks and projections, and the timers that are
    /// `due_by` that wall time.
    pub(crate) fn unfinished(&self, now: WallTime, due_by: WallTime) -> Vec<String> {
        // An outcome is queued like a timer, but belongs to the work that has caused it.
        let due_by = self.latest_outcome.map_or(due_by, |due| due.max(due_by));

        let mut unfinished = self.unfinished_tasks(now);
        for shard in self.shards.values() {
            self.describe_shard(shard, due_by, &mut unfinished);
        }

        let name = &self.settings.name;
        for (route, first, is_parked) in self.dispatcher.heads() {
            if first.position.due() > due_by {
                continue;
            }

            let kind = match (route.timer, is_parked) {
                (None, _) => "message",
                (Some(_), false) => "timer",
                (Some(_), true) => "timer or an outcome",
            };
            let status = if is_parked { "parked" } else { "not delivered" };
            unfinished.push(format!(
                "a {kind} from {name}/{} to {} is {status}",
                route.sender, route.to
            ));
        }
        unfinished
    }

    /// Describes the tasks that run, or that are due soon after the wall time `now`.
    pub(crate) fn unfinished_tasks(&self, now: WallTime) -> Vec<String> {
        let horizon = now + TASK_HORIZON;
        let is_discovering = self.tasks.is_discovering();

        let kinds = self.tasks.kinds();
        let busy = kinds.filter(|queue| is_discovering || queue.has_work_by(horizon));
        let busy = busy.map(|queue| queue.kind.name);

        let name = &self.settings.name;
        let describe = |kind| format!("a task `{kind}` of {name} has not ended");
        busy.chain(self.tasks.unknown_kinds())
            .map(describe)
            .collect()
    }

    fn describe_shard(&self, shard: &Shard, due_by: WallTime, unfinished: &mut Vec<String>) {
        let name = &self.settings.name;
        let number = shard.ownership().shard;

        let is_due = self
            .queues
            .next_due(number)
            .is_some_and(|due| due <= due_by);
        if !shard.is_open() || shard.has_unwritten() || is_due {
            unfinished.push(format!("shard {number} of {name} is opening or busy"));
        }

        for (projection, cursor) in self.projections.cursors(number) {
            let unsaved_since = cursor.unsaved.map(|unsaved| unsaved.time);
            let since = unsaved_since.or(cursor.behind_since);
            let is_behind = since.is_some_and(|since| since <= due_by);

            if is_behind && !cursor.stored.is_paused && self.projections.is_running(projection) {
                let error = cursor.stored.error.as_deref().unwrap_or("no error");
                unfinished.push(format!(
                    "the projection {projection} is behind in shard {number} of {name}: {error}"
                ));
            }
        }
    }

    /// Returns whether no message, parked entry or write is in memory.
    #[cfg(test)]
    pub(crate) fn is_idle(&self) -> bool {
        self.dispatcher.len() + self.queues.parked_count() + self.shards.unwritten_size() == 0
    }
}
