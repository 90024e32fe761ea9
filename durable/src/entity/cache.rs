//! [`StateCache`]: the entities of one type that are in memory, in the order of their last use.
//!
//! # Design
//!
//! An actor borrows its entity for each request, and returns it afterward. So any entity that is
//! not in a handler can be dropped at once when memory is short, without a message to its actor.
//!
//! Only the most recently used entities have an actor. When that stops, its entity stays here as
//! an [`IdleState`], which takes a tenth of the memory, and whose size is known exactly.

use std::sync::Arc;
use std::time::Duration;

use greenroom::panic::catch_panic;
use hashlink::LinkedHashMap;
use parking_lot::Mutex;
use smol_str::SmolStr;
use tokio::time::{Instant, sleep, timeout};

use super::activation::Activation;
use super::activation::request_filter::RequestFilter;
use super::idle::IdleState;
use crate::handle::SharedEngine;
use crate::memory::{Evict, MemoryBudget};
use crate::shard::state::Ownership;

/// The memory of an entry besides what it points to: its list node, and its place in the map.
const ENTRY_SIZE: usize = 192;

/// The shortest time between two sweeps, each of which may visit all entries.
const MIN_SWEEP_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct StateCache {
    entries: Mutex<LinkedHashMap<SmolStr, Entry>>,
    memory: Arc<MemoryBudget>,
}

/// What a node remembers about one entity.
pub(super) struct Entry {
    /// The claim of the shard under which it is valid.
    pub(super) ownership: Ownership,
    pub(super) used_at: Instant,
    pub(super) state: Option<CachedState>,
    pub(super) requests: Option<Box<RequestFilter>>,
}

pub(super) enum CachedState {
    Active(Box<Activation>),
    Idle(IdleState),
}

impl Entry {
    pub(super) fn size(&self, key: &str) -> usize {
        let state = match &self.state {
            Some(CachedState::Active(activation)) => activation.size.estimate(),
            Some(CachedState::Idle(idle)) => idle.size(),
            None => 0,
        };
        let requests = self.requests.as_ref().map_or(0, |filter| filter.size());
        ENTRY_SIZE + key.len() + state + requests
    }
}

impl StateCache {
    pub(super) fn new(memory: &Arc<MemoryBudget>) -> Arc<Self> {
        let cache = Arc::new(Self {
            entries: Mutex::default(),
            memory: Arc::clone(memory),
        });
        memory.add_cache(&cache);
        cache
    }

    /// Removes the entry of `key`. Its size stays in the budget, until the caller passes that to
    /// [`put`](Self::put) or removes it.
    pub(super) fn take(&self, key: &str) -> Option<Entry> {
        self.entries.lock().remove(key)
    }

    /// Adds `entry` as the most recently used one. `charged` is what the budget has of it already.
    pub(super) fn put(&self, key: &str, entry: Entry, charged: usize) {
        self.memory.states.resize(charged, entry.size(key));
        // First, so that a state which exceeds the budget by itself is not loaded for each command.
        self.memory.evict_states();

        let replaced = self.entries.lock().insert(key.into(), entry);
        debug_assert!(replaced.is_none(), "an entity has one actor at a time");
    }

    /// Replaces the active entity `key` by its idle form, without changing its place in the order.
    pub(super) fn deactivate(&self, key: &str) {
        let mut entries = self.entries.lock();
        let Some(entry) = entries.get_mut(key) else {
            return;
        };
        let is_active = |state: &mut CachedState| matches!(state, CachedState::Active(_));
        let Some(CachedState::Active(activation)) = entry.state.take_if(is_active) else {
            return;
        };
        drop(entries);

        self.memory.states.resize(activation.size.estimate(), 0);
        // A state that cannot be encoded is loaded again when it is needed.
        let Ok(idle) = IdleState::new(activation) else {
            return;
        };

        // It may have been evicted meanwhile.
        if let Some(entry) = self.entries.lock().get_mut(key) {
            self.memory.states.resize(0, idle.size());
            entry.state = Some(CachedState::Idle(idle));
        }
    }

    pub(super) fn remove(&self, key: &str) {
        if let Some(entry) = self.take(key) {
            self.discard(key, entry);
        }
    }

    /// Drops an entry that has left the map. That runs user code, perhaps in another actor.
    pub(super) fn discard(&self, key: &str, entry: Entry) {
        self.memory.states.resize(entry.size(key), 0);
        drop(catch_panic(move || drop(entry)));
    }

    /// Drops the entities that have been idle for `passivate_after`, and those of lost shards.
    pub(super) async fn run_sweeps(self: Arc<Self>, engine: Arc<SharedEngine>) -> ! {
        let passivate_after = engine.config().passivate_after;
        let sharding = &engine.node.sharding;
        let mut epochs = sharding.assigned_epochs(engine.name());

        loop {
            let moved = sharding.routes_changed();
            let previous = std::mem::replace(&mut epochs, sharding.assigned_epochs(engine.name()));
            let is_lost = |(old, new): (&Option<u64>, _)| old.is_some() && old != new;
            if previous.iter().zip(&epochs).any(is_lost) {
                self.remove_lost(&epochs);
            }
            self.remove_idle(passivate_after);

            sleep(MIN_SWEEP_INTERVAL).await;
            _ = timeout(passivate_after / 4, moved).await;
        }
    }

    /// Drops the entities whose shards no longer have these `epochs`.
    fn remove_lost(&self, epochs: &[Option<u64>]) {
        let is_lost = |Ownership { shard, owner, .. }| epochs[shard as usize] != Some(owner.epoch);

        let entries = self.entries.lock();
        let lost = entries.iter().filter(|(_, entry)| is_lost(entry.ownership));
        let lost: Vec<_> = lost.map(|(key, _)| key.clone()).collect();
        drop(entries);

        for key in lost {
            self.remove(&key);
        }
    }

    fn remove_idle(&self, limit: Duration) {
        let now = Instant::now();
        let is_idle = |used_at| now.saturating_duration_since(used_at) >= limit;
        while self.oldest_use().is_some_and(is_idle) {
            self.evict_oldest();
        }

        let mut entries = self.entries.lock();
        if entries.len() < entries.capacity() / 4 {
            entries.shrink_to_fit();
        }
    }
}

impl Evict for StateCache {
    fn oldest_use(&self) -> Option<Instant> {
        let entries = self.entries.lock();
        entries.front().map(|(_, entry)| entry.used_at)
    }

    fn evict_oldest(&self) {
        let oldest = self.entries.lock().pop_front();
        if let Some((key, entry)) = oldest {
            self.discard(&key, entry);
        }
    }
}

impl Drop for StateCache {
    fn drop(&mut self) {
        for (key, entry) in std::mem::take(self.entries.get_mut()) {
            self.discard(&key, entry);
        }
    }
}
