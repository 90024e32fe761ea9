//! The metrics of an entity type on one node, and its unfinished work.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use super::EntityRuntime;
use super::hosted_type::HostedType;
use crate::durable::client::calls::DurableEntities;
use crate::durable::entity::definition::DurableEntity;
use crate::durable::projection::ProjectionRef;
use crate::durable::schedule::unix_millis;
use crate::durable::shard::state::Shard;
use crate::durable::task::table::KindQueue;
use crate::statistics::{Sample, Statistics, samples};

impl<E: DurableEntity> Statistics for DurableEntities<E> {
    const KIND: &'static str = "entities";

    async fn samples(&self) -> Option<Vec<Sample>> {
        Some(self.runtime.host(E::NAME)?.samples())
    }
}

impl<E: DurableEntity> Statistics for ProjectionRef<E> {
    const KIND: &'static str = "projections";

    async fn samples(&self) -> Option<Vec<Sample>> {
        self.runtime.host(E::NAME)?.projection_samples(&self.name)
    }
}

impl HostedType {
    fn projection_samples(&self, name: &str) -> Option<Vec<Sample>> {
        let now = self.wall_time();
        let state = self.state.lock();
        let shards = state.shards.values();
        let cursors = || {
            shards.clone().filter_map(|it| {
                let cursor = state.projections.cursor(it.ownership().shard, name)?;
                Some((cursor, it.feed()))
            })
        };
        let behind = cursors().map(|(it, feed)| feed.durable.saturating_sub(it.stored.offset));
        let since = cursors().filter_map(|(it, _)| it.behind_since).min();
        let failing = cursors().filter(|(it, _)| it.stored.error.is_some());
        let paused = cursors().filter(|(it, _)| it.stored.is_paused);
        Some(samples! {
            /// The items in this node's shards that the projection has not handled.
            "greenroom_projection_lag" => behind.sum::<u64>(),
            /// The age of the oldest of those items.
            "greenroom_projection_lag_seconds" => now.saturating_sub(since.unwrap_or(now)) / 1_000,
            /// Shards of this node in which the projection is paused.
            "greenroom_projection_paused_shards" => paused.count(),
            /// Shards of this node in which the projection's last attempt failed.
            "greenroom_projection_failing_shards" => failing.count(),
            /// Failed attempts of the projection.
            "greenroom_projection_failures_total" => state.projections.failures(name)?,
        })
    }

    pub(crate) fn samples(&self) -> Vec<Sample> {
        let now = self.wall_time();
        let state = self.state.lock();
        let waiting = state
            .dispatcher
            .heads()
            .filter(|(_, _, is_parked)| !is_parked);
        let numbers = || state.shards.values().map(|it| it.ownership().shard);
        let unread = numbers().filter_map(|shard| state.queues.next_due(shard));
        let oldest = waiting.map(|(_, it, _)| it.since).chain(unread).min();
        let age = now.saturating_sub(oldest.unwrap_or(now));
        let unwritten = state.shards.unwritten_size();
        let uptime = self.uptime();
        let ages = (0..self.partitions().count()).map(|it| state.shards.unwritten_age(it, uptime));
        let parked = state.queues.parked_count();
        let cursors = numbers().flat_map(|shard| state.projections.cursors(shard));
        let names = cursors.map(|(name, _)| name);
        let absent: BTreeSet<_> = names
            .filter(|name| !state.projections.is_running(name))
            .collect();
        let mut samples = samples! {
            /// Undelivered messages and due timers in memory, including parked ones.
            "greenroom_entity_backlog" => state.dispatcher.len(),
            /// The number of undelivered messages at which commands that send more are refused.
            "greenroom_entity_backlog_limit" => self.config.max_backlog,
            /// How long the oldest message or due timer that is not parked has waited.
            "greenroom_entity_backlog_age_seconds" => age / 1_000,
            /// Messages and timers that failed too often, and wait for an operator.
            "greenroom_entity_parked" => parked,
            /// Projections that are registered in this node's shards, but that it does not run.
            "greenroom_entity_absent_projections" => absent.len(),
            /// The size of the commits that are not durable yet.
            "greenroom_entity_unwritten_bytes" => unwritten,
            /// How long the oldest write that the store has not acknowledged has waited.
            "greenroom_entity_unwritten_age_seconds" => ages.max().unwrap_or_default().as_secs(),
            /// Durable commits of commands, messages and timers.
            "greenroom_entity_commits_total" => state.counters.commits,
            /// Repeated commands that got their stored reply.
            "greenroom_entity_duplicates_total" => state.counters.duplicates,
            /// Request IDs that were looked up in the store.
            "greenroom_entity_request_lookups_total" => state.counters.request_lookups,
            /// Pages of events that projections have read from the store instead of from memory.
            "greenroom_entity_projection_reads_total" => state.counters.projection_reads,
            /// Commands that were refused because of the backlog, of too many tasks, or of a full
            /// disk.
            "greenroom_entity_refusals_total" => state.counters.refusals,
            /// Messages that their recipients have handled.
            "greenroom_entity_delivered_total" => state.counters.delivered,
            /// Failed attempts to handle a message or a timer.
            "greenroom_entity_delivery_failures_total" => state.counters.failures,
        };
        for (handler, count) in &state.counters.timeouts {
            let timeouts = samples! {
                /// Handlers that were cancelled at `call_timeout` or `attempt_timeout`.
                "greenroom_entity_handler_timeouts_total" => *count,
            };
            let label = || Some(("handler".into(), (*handler).into()));
            samples.extend(timeouts.into_iter().map(|it| Sample {
                label: label(),
                ..it
            }));
        }
        samples.extend(state.tasks.kinds().flat_map(|it| task_samples(it, now)));
        samples
    }
}

fn task_samples(queue: &KindQueue, now: u64) -> impl Iterator<Item = Sample> {
    let age = now.saturating_sub(queue.first_due().unwrap_or(now));
    let samples = samples! {
        /// Tasks that are being read, attempted or ended.
        "greenroom_entity_tasks_running" => queue.slots,
        /// Keys for which tasks wait. `max_task_keys` limits them.
        "greenroom_entity_task_keys" => queue.key_count(),
        /// How long the oldest task that is due has waited for a slot.
        "greenroom_entity_task_delay_seconds" => age / 1_000,
        /// Attempts of tasks that have ended.
        "greenroom_entity_task_attempts_total" => queue.counters.attempts,
        /// Attempts of tasks that have failed or were refused.
        "greenroom_entity_task_failures_total" => queue.counters.failures,
        /// Tasks that have succeeded.
        "greenroom_entity_tasks_completed_total" => queue.counters.completed,
        /// Tasks that were refused, exhausted or cancelled.
        "greenroom_entity_tasks_unsuccessful_total" => queue.counters.unsuccessful,
    };
    let label = || Some(("task".into(), queue.kind.name.into()));
    samples.into_iter().map(move |it| Sample {
        label: label(),
        ..it
    })
}

impl EntityRuntime {
    /// Describes a write that `partition` of the store has not acknowledged within `limit`.
    #[doc(hidden)]
    #[must_use]
    pub fn overdue_write(&self, partition: usize, limit: Duration) -> Option<String> {
        self.hosts().into_iter().find_map(|host| {
            let state = host.state.lock();
            let outage = state.shards.outage(partition);
            let age = state.shards.unwritten_age(partition, host.uptime());
            let name = &host.name;
            let seconds = age.as_secs();
            let cause = outage.map(|it| format!(": {it}")).unwrap_or_default();
            (age > limit).then(|| {
                format!("a write of {name:?} has not been acknowledged for {seconds} s{cause}")
            })
        })
    }

    /// Describes the entity types of which this node owns shards, but cannot open any.
    #[doc(hidden)]
    #[must_use]
    pub fn unusable_types(&self) -> Vec<String> {
        let describe = |host: Arc<HostedType>| {
            let state = host.state.lock();
            let errors = state.shards.values().map(Shard::open_error);
            let error = *errors.collect::<Option<Vec<_>>>()?.first()?;
            Some(format!(
                "no shard of {:?} can be opened: {error}",
                host.name
            ))
        };
        self.hosts().into_iter().filter_map(describe).collect()
    }

    /// Describes this node's unfinished writes and messages, and its timers that are `due_by` then.
    #[doc(hidden)]
    #[must_use]
    pub fn unfinished(&self, due_by: SystemTime) -> Vec<String> {
        let mut unfinished = Vec::new();
        for host in self.hosts() {
            let name = &host.name;
            let state = host.state.lock();
            let mut due_by = unix_millis(due_by);
            unfinished.extend(host.unfinished_tasks(&state, &mut due_by));
            for shard in state.shards.values() {
                let number = shard.ownership().shard;
                let is_due = state.queues.next_due(number).is_some_and(|it| it <= due_by);
                if !shard.is_open() || shard.has_unwritten() || is_due {
                    unfinished.push(format!("shard {number} of {name} is opening or busy"));
                }
                for (projection, cursor) in state.projections.cursors(number) {
                    let since = cursor.unsaved.map(|it| it.time).or(cursor.behind_since);
                    let is_behind = since.is_some_and(|it| it <= due_by);
                    if is_behind
                        && !cursor.stored.is_paused
                        && state.projections.is_running(projection)
                    {
                        let error = cursor.stored.error.as_deref().unwrap_or("no error");
                        unfinished.push(format!(
                            "the projection {projection} is behind in shard {number} of {name}: \
                             {error}"
                        ));
                    }
                }
            }
            let heads = state
                .dispatcher
                .heads()
                .filter(|(_, first, _)| first.position.due <= due_by);
            unfinished.extend(heads.map(|(route, _, is_parked)| {
                let kind = if route.timer.is_some() {
                    "timer"
                } else {
                    "message"
                };
                let status = if is_parked { "parked" } else { "not delivered" };
                format!(
                    "a {kind} from {name}/{} to {} is {status}",
                    route.sender, route.to
                )
            }));
        }
        unfinished.sort_unstable();
        unfinished
    }
}
