//! [`MemoryBudget`]: the bytes that the entities of all types may keep in memory on one node.
//!
//! # Design
//!
//! The store's buffers come off the top, and each other use has a fixed share of the rest. If they
//! borrowed from each other, the process would grow to the sum of their peaks, because an allocator
//! returns little memory. Each use has its own way to stay within its share:
//!
//! | Use | Share | At the limit |
//! | --- | --- | --- |
//! | States | 1/2 | The least recently used ones are dropped. |
//! | Running tasks and sagas | Half of that of the states | Tasks wait, and sagas are refused. |
//! | Calls that have no reply yet | 1/4 | New calls are refused. |
//! | Writes that are not durable yet | 1/8 | Entities wait before their next command. |
//! | Bodies of undelivered messages | 1/8 | They are read again when they are sent. |

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use greenroom_resilience::logging;
use parking_lot::RwLock;
use tokio::time::Instant;

/// The budget of a node that has not been given one.
pub(crate) const DEFAULT_BUDGET: usize = 1 << 30;

/// The memory of the actor of an entity, with its task and its mailbox.
pub(crate) const ACTOR_SIZE: usize = 1_400;

/// The most bytes of writes, and of messages, that one type keeps. More would only add latency.
pub(crate) const MAX_BUFFER_SIZE: usize = 32 << 20;

/// The states of one type.
pub(crate) trait Evict: Send + Sync {
    /// Returns when the least recently used state was used.
    fn oldest_use(&self) -> Option<Instant>;

    /// Drops the least recently used state.
    fn evict_oldest(&self);
}

pub(crate) struct MemoryBudget {
    pub(crate) total: usize,
    /// The part that is left to the store.
    pub(crate) store: usize,
    pub(crate) states: Share,
    pub(crate) calls: Share,
    pub(crate) work: Arc<WorkShare>,
    caches: RwLock<Vec<Weak<dyn Evict>>>,
}

/// The bytes that one use has, and may have.
pub(crate) struct Share {
    used: AtomicUsize,
    limit: usize,
}

impl Share {
    const fn new(limit: usize) -> Self {
        let used = AtomicUsize::new(0);
        Self { used, limit }
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Notes that something which took `before` bytes now takes `after`.
    pub(crate) fn resize(&self, before: usize, after: usize) {
        if after > before {
            self.used.fetch_add(after - before, Ordering::Relaxed);
        } else if after < before {
            let used = self.used.fetch_sub(before - after, Ordering::Relaxed);
            debug_assert!(used >= before - after, "only added bytes can be removed");
        }
    }

    /// Returns the fraction of the limit that is in use. It can exceed 1.
    pub(crate) fn utilization(&self) -> f64 {
        self.used() as f64 / self.limit.max(1) as f64
    }
}

/// The memory of running tasks and sagas.
///
/// Half of it goes to whoever asks first. Each account can always use an equal part of the other
/// half, so that a slow kind of work cannot hold up the others.
pub(crate) struct WorkShare {
    common: Share,
    accounts: AtomicUsize,
}

impl WorkShare {
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            common: Share::new(limit / 2),
            accounts: AtomicUsize::new(0),
        })
    }

    pub(crate) fn used(&self) -> usize {
        self.common.used()
    }

    pub(crate) fn open_account(self: &Arc<Self>) -> WorkAccount {
        self.accounts.fetch_add(1, Ordering::Relaxed);
        WorkAccount {
            share: Arc::clone(self),
            used: 0,
        }
    }
}

/// The memory of one kind of task, or of one bucket of sagas. Dropping it frees that.
pub(crate) struct WorkAccount {
    share: Arc<WorkShare>,
    used: usize,
}

impl WorkAccount {
    pub(crate) const fn used(&self) -> usize {
        self.used
    }

    /// Notes that something which took `before` bytes now takes `after`.
    pub(crate) fn resize(&mut self, before: usize, after: usize) {
        self.used = self.used + after - before;
        self.share.common.resize(before, after);
    }

    /// Returns the bytes that are left if the limits are multiplied by `factor`. An account without
    /// room has work of its own, so it need not learn when another one frees memory.
    pub(crate) fn room(&self, factor: usize) -> usize {
        let common = &self.share.common;
        let limit = common.limit.saturating_mul(factor);
        let own_limit = (limit / self.share.accounts.load(Ordering::Relaxed)).max(1);

        let own_room = own_limit.saturating_sub(self.used);
        own_room.max(limit.saturating_sub(common.used()))
    }
}

impl Drop for WorkAccount {
    fn drop(&mut self) {
        self.resize(self.used, 0);
        self.share.accounts.fetch_sub(1, Ordering::Relaxed);
    }
}

impl MemoryBudget {
    /// Divides `total` bytes, of which the store asks for `store`.
    pub(crate) fn new(total: usize, store: usize) -> Self {
        // A store cannot be told to use less, and the entities cannot work with nothing.
        let rest = total.saturating_sub(store).max(total / 4);
        if store + rest > total {
            logging::warn!(
                budget = total,
                store,
                "the store needs most of the memory budget, so the entities can exceed it; raise \
                 `memory.budget`, or the memory limit of the container"
            );
        }

        Self {
            total,
            store,
            states: Share::new(rest / 2),
            calls: Share::new(rest / 4),
            work: WorkShare::new(rest / 4),
            caches: RwLock::default(),
        }
    }

    /// Returns the most bytes of writes, and of messages, for each of `type_count` types.
    pub(crate) fn buffer_size(&self, type_count: usize) -> usize {
        let share = self.calls.limit / 2;
        (share / type_count.max(1)).min(MAX_BUFFER_SIZE)
    }

    /// Returns the most actors of a type that is started after `earlier_types` others. Actors
    /// cannot be evicted. Each further type gets fewer, so that many leave room for the states.
    pub(crate) fn max_actors(&self, earlier_types: usize) -> usize {
        (self.states.limit / 8 / (earlier_types + 1) / ACTOR_SIZE).max(1)
    }

    pub(crate) fn add_cache(&self, cache: &Arc<impl Evict + 'static>) {
        let cache = Arc::downgrade(cache);
        self.caches.write().push(cache);
    }

    /// Drops the least recently used states of all types until the others fit.
    pub(crate) fn evict_states(&self) {
        while self.states.used() + self.work.used() > self.states.limit {
            let Some(cache) = self.cache_with_oldest_state() else {
                return;
            };
            cache.evict_oldest();
        }
    }

    fn cache_with_oldest_state(&self) -> Option<Arc<dyn Evict>> {
        let caches = self.caches.read();
        let caches = caches.iter().filter_map(Weak::upgrade);
        let uses = caches.filter_map(|cache| Some((cache.oldest_use()?, cache)));
        let (_, cache) = uses.min_by_key(|(used_at, _)| *used_at)?;
        Some(cache)
    }
}
