//! [`Engine`]: the state of one type of entities or sagas on one node, as a state machine.
//!
//! # Design
//!
//! The shards, the delivery, the tasks and the projections are one value, because a commit must
//! change all of them atomically. Each *transition* is a method that takes an event and the time.
//! It never locks, logs, wakes or awaits. What must happen afterward is among its [`Effects`],
//! which the caller collects with [`Engine::take_effects`].
//!
//! Each file has the transitions of one concern. No transition has to know which worker does the
//! work that it adds: the tables note that work has arrived, and `wakeups` asks them.

mod calls;
mod claims;
mod commits;
mod delivery;
mod invariants;
mod limits;
mod projection_control;
mod projection_erasure;
mod projections;
mod reads;
mod statistics;
mod tasks;
mod timers;
mod wakeups;
mod writes;

#[cfg(test)]
mod tests;

use std::sync::Arc;

pub(crate) use self::delivery::{Deliveries, DeliveryReport};
pub(crate) use self::limits::BacklogLimit;
pub(crate) use self::projections::undelivered;
pub(crate) use self::reads::{FeedLookup, Lookup, PendingPage};
pub(crate) use self::statistics::Counter;
use self::statistics::Counters;
pub(crate) use self::tasks::{AttemptResult, Beginning, Jobs, Lease};
pub(crate) use self::timers::DueEntries;
pub(crate) use self::writes::LostWrites;
use crate::attempt::TaskKind;
use crate::cursor::table::ProjectionTable;
use crate::delivery::dispatcher::MessageDispatcher;
use crate::delivery::queues::ShardQueues;
use crate::effects::Effects;
use crate::memory::WorkShare;
use crate::shard::context::{CommitContext, MessageIds};
use crate::shard::settings::Settings;
use crate::shard::state::Ownership;
use crate::shard::table::ShardTable;
use crate::task::table::TaskTable;
use crate::wall_time::{Now, WallTime};
pub(crate) use statistics::with_label;

pub(crate) struct Engine {
    settings: Arc<Settings>,
    ids: Arc<MessageIds>,
    shards: ShardTable,
    dispatcher: MessageDispatcher,
    queues: ShardQueues,
    tasks: TaskTable,
    projections: ProjectionTable,
    counters: Counters,
    /// The latest due time of an outcome in the queue, up to which a simulation waits.
    latest_outcome: Option<WallTime>,
    /// The effects of the current transition.
    effects: Effects,
}

impl Engine {
    /// Creates an engine without shards. `seed` is for the jitter of retries.
    pub(crate) fn new(
        settings: &Arc<Settings>,
        ids: &Arc<MessageIds>,
        task_kinds: &[TaskKind],
        memory: &Arc<WorkShare>,
        seed: u64,
    ) -> Self {
        let Settings {
            name,
            config,
            partitions,
            can_pipeline,
            ..
        } = &**settings;

        Self {
            settings: Arc::clone(settings),
            ids: Arc::clone(ids),
            shards: ShardTable::new(Arc::clone(name), partitions, *can_pipeline),
            dispatcher: MessageDispatcher::new(config.clone(), partitions, seed),
            queues: ShardQueues::new(partitions),
            tasks: TaskTable::new(task_kinds, config.max_running_tasks, memory),
            projections: ProjectionTable::new(!seed),
            counters: Counters::default(),
            latest_outcome: None,
            effects: Effects::default(),
        }
    }

    fn context(&self, now: Now, ownership: Ownership) -> CommitContext<'_> {
        CommitContext::new(&self.settings, &self.ids, ownership, now.wall)
    }

    fn partition_of(&self, shard: u32) -> usize {
        self.settings.partitions.of_shard(shard)
    }
}
