//! What is wrong or unfinished on one node, for its readiness and for simulations.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use super::EntityRuntime;
use crate::engine::Engine;
use crate::handle::SharedEngine;
use crate::wall_time::WallTime;

impl EntityRuntime {
    /// Describes a write that `partition` of the store has not acknowledged within `limit`.
    #[doc(hidden)]
    #[must_use]
    pub fn overdue_write(&self, partition: usize, limit: Duration) -> Option<String> {
        self.engines().into_iter().find_map(|engine| {
            let uptime = engine.uptime();
            engine.read(|engine| engine.overdue_write(uptime, partition, limit))
        })
    }

    /// Describes the entity types of which this node owns shards, but cannot open any.
    #[doc(hidden)]
    #[must_use]
    pub fn unusable_types(&self) -> Vec<String> {
        let engines = self.engines().into_iter();
        engines
            .filter_map(|engine| engine.read(Engine::unusable_shards))
            .collect()
    }

    /// Describes this node's unfinished writes and messages, and its timers that are `due_by` then.
    #[doc(hidden)]
    #[must_use]
    pub fn unfinished(&self, due_by: SystemTime) -> Vec<String> {
        let due_by = WallTime::from(due_by);

        let mut unfinished = Vec::new();
        for engine in self.engines() {
            let now = engine.wall_time();
            unfinished.extend(engine.read(|engine| engine.unfinished(now, due_by)));
        }

        unfinished.sort_unstable();
        unfinished
    }

    /// Makes each type check the invariants of its state in memory after each change. `report` gets
    /// the description of one that does not hold.
    #[doc(hidden)]
    pub fn check_invariants(&self, report: impl Fn(String) + Send + Sync + 'static) {
        self.node().on_violation.get_or_init(|| Box::new(report));
    }

    pub(super) fn engines(&self) -> Vec<Arc<SharedEngine>> {
        let types = self.shared.types.read();
        let engines = types.values().map(|registered| &registered.engine);
        engines.cloned().collect()
    }
}
