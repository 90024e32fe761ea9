//! [`NodeContext`]: what the engines of all types on one node share.

use std::sync::{Arc, OnceLock};

use greenroom::System;
use greenroom_protocols::sharding::Sharding;

use super::writer_queue::WriterQueue;
use crate::memory::MemoryBudget;
use crate::partitions::Partitions;
use crate::store::EntityStore;

/// Receives the description of an invariant that does not hold.
type ViolationObserver = dyn Fn(String) + Send + Sync;

pub(crate) struct NodeContext {
    pub(crate) system: System,
    pub(crate) sharding: Sharding,
    pub(crate) store: Arc<dyn EntityStore>,
    pub(crate) partitions: Partitions,
    pub(crate) memory: Arc<MemoryBudget>,
    /// One for each partition.
    pub(crate) writer_queues: Vec<WriterQueue>,
    /// Held during the attempt of a task that is suspected of ending its process.
    pub(crate) suspect_turn: tokio::sync::Mutex<()>,
    /// The engines check their invariants only if it is set.
    pub(crate) on_violation: OnceLock<Box<ViolationObserver>>,
}

impl NodeContext {
    pub(crate) fn new(
        system: &System,
        sharding: &Sharding,
        store: Arc<dyn EntityStore>,
        memory_budget: usize,
    ) -> Self {
        let partitions = Partitions::new(&*store, sharding.shard_count());
        Self {
            system: system.clone(),
            sharding: sharding.clone(),
            memory: Arc::new(MemoryBudget::new(memory_budget, store.buffer_size())),
            store,
            writer_queues: partitions.defaults(),
            partitions,
            suspect_turn: tokio::sync::Mutex::default(),
            on_violation: OnceLock::new(),
        }
    }
}
