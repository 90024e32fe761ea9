//! What must hold between any two transitions. Simulations check it.

use super::Engine;
use crate::invariant::{Violation, ensure};
use crate::shard::state::Shard;

impl Engine {
    /// Checks each table, and that they agree. It takes time in proportion to [`size`](Self::size).
    pub(crate) fn check_invariants(&self) -> Result<(), Violation> {
        self.shards.check_invariants()?;
        self.dispatcher.check_invariants()?;
        self.queues.check_invariants()?;
        self.tasks.check_invariants()?;
        self.projections.check_invariants(&self.shards)?;

        let open = self.shards.values().filter(|shard| shard.is_open());
        ensure(
            open.map(Shard::ownership).eq(self.queues.ownerships()),
            "exactly the open shards have a queue",
        )?;

        let mut with_tasks = self.tasks.ownerships();
        ensure(
            with_tasks.all(|ownership| self.ownership_of(ownership.shard) == Some(ownership)),
            "tasks run only under the current claim of their shard",
        )?;

        for (route, first, is_parked) in self.dispatcher.heads() {
            ensure(
                self.shards.get(route.shard).is_some_and(Shard::is_open),
                "only an open shard has channels",
            )?;
            ensure(
                is_parked == self.queues.is_parked(route.shard, first.position),
                "a channel is parked exactly if its first message is",
            )?;
        }

        Ok(())
    }

    /// Returns the number of shards, messages, timers and keys of tasks in memory.
    pub(crate) fn size(&self) -> usize {
        let task_keys: usize = self.tasks.kinds().map(|queue| queue.key_count()).sum();
        self.shards.values().len() + self.dispatcher.len() + task_keys
    }
}
