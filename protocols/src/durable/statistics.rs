//! The metrics of an entity type on one node, and its unfinished work.

use std::time::SystemTime;

use super::client::DurableEntities;
use super::entity::DurableEntity;
use super::host::Host;
use super::runtime::EntityRuntime;
use super::schedule::unix_millis;
use crate::inspect::{Sample, Statistics, samples};

impl<E: DurableEntity> Statistics for DurableEntities<E> {
    const KIND: &'static str = "entities";

    async fn samples(&self) -> Option<Vec<Sample>> {
        Some(self.runtime.host(E::NAME)?.samples())
    }
}

impl Host {
    fn samples(&self) -> Vec<Sample> {
        let (now, state) = (self.wall_time(), self.state.lock());
        let waiting = state
            .dispatcher
            .heads()
            .filter(|(_, _, is_parked)| !is_parked);
        let unread = state
            .shards
            .values()
            .filter_map(|it| Some(it.next_due?.due));
        let oldest = waiting.map(|(_, it, _)| it.since).chain(unread).min();
        let age = now.saturating_sub(oldest.unwrap_or(now));
        let parked: usize = state.shards.values().map(|it| it.parked.len()).sum();
        samples! {
            /// Undelivered messages and due timers in memory, including parked ones.
            "greenroom_entity_backlog" => state.dispatcher.len(),
            /// The number of undelivered messages at which commands that send more are refused.
            "greenroom_entity_backlog_limit" => self.config.max_backlog,
            /// How long the oldest message or due timer that is not parked has waited.
            "greenroom_entity_backlog_age_seconds" => age / 1_000,
            /// Messages and timers that failed too often, and wait for an operator.
            "greenroom_entity_parked" => parked,
            /// The size of the commits that are not durable yet.
            "greenroom_entity_unwritten_bytes" => state.unwritten_size,
            /// Commits of commands, messages and timers.
            "greenroom_entity_commits_total" => state.counters.commits,
            /// Repeated commands that got their stored reply.
            "greenroom_entity_duplicates_total" => state.counters.duplicates,
            /// Commands that were refused because of the backlog.
            "greenroom_entity_refusals_total" => state.counters.refusals,
            /// Messages that their recipients have handled.
            "greenroom_entity_delivered_total" => state.counters.delivered,
            /// Failed attempts to handle a message or a timer.
            "greenroom_entity_delivery_failures_total" => state.counters.failures,
        }
    }
}

impl EntityRuntime {
    /// Describes this node's unfinished writes and messages, and its timers that are `due_by` then.
    #[doc(hidden)]
    #[must_use]
    pub fn unfinished(&self, due_by: SystemTime) -> Vec<String> {
        let (mut unfinished, due_by) = (Vec::new(), unix_millis(due_by));
        for host in self.hosts() {
            let (name, state) = (&host.name, host.state.lock());
            for (number, shard) in &state.shards {
                let is_due = shard.next_due.is_some_and(|it| it.due <= due_by);
                if !shard.is_open || !shard.batches.is_empty() || is_due {
                    unfinished.push(format!("shard {number} of {name} is opening or busy"));
                }
            }
            let heads = state
                .dispatcher
                .heads()
                .filter(|it| it.1.position.due <= due_by);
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
