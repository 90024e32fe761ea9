//! [`Eviction`]: selects the entities to passivate, with bounded work per activation.
//!
//! # Design
//!
//! This is the CLOCK approximation of LRU (Corbató, *A Paging Experiment with the Multics System*,
//! 1968). An exact order would need a shared write for each message, or a sort of all entities.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::Instant;

use crate::runtime::CELL_REFS_HELD_BY_TASK;
use crate::sync::Mutex;
use crate::tree::{ActorState, AnyCell, flag};

/// The most entities that one activation inspects. If all were used, it passivates the last one.
const MAX_INSPECTED: usize = 16;

/// The evicted entities that one activation tries to remove. More than one, to catch up.
const REMOVALS_PER_ACTIVATION: usize = 4;

/// The idle timeout, the limit on active entities, and the entities that count toward it.
pub(super) struct Eviction {
    pub(super) passivate_after: Duration,
    max_active: usize,
    lists: Mutex<Lists>,
}

#[derive(Default)]
struct Lists {
    /// Includes entities that have passivated themselves, until they are next inspected.
    active: VecDeque<Active>,
    /// The entities that were asked to passivate, and can be removed once they have.
    evicted: VecDeque<Weak<dyn AnyCell>>,
}

struct Active {
    entity: Weak<dyn AnyCell>,
    /// The number of messages that the entity had handled when it was last found in use.
    handled: u64,
    used_at: Instant,
    /// Whether it was found in use since an activation last inspected it.
    is_referenced: bool,
}

impl Active {
    /// Records whether the entity has been used. Returns it, unless it is no longer active.
    fn inspect(&mut self, now: Instant) -> Option<Arc<dyn AnyCell>> {
        let entity = self.entity.upgrade()?;
        let header = entity.header();
        // Cleared first, so that an activation right after the check tracks the entity again.
        header.clear_flags(flag::TRACKED);
        if header.stats.state() == ActorState::Passivated
            || header.stop_reason().is_some()
            || header.set_flags(flag::TRACKED) != 0
        {
            return None;
        }
        let handled = header.stats.handled.load(Ordering::Relaxed);
        if handled > self.handled || entity.load() > 0 {
            (self.handled, self.used_at, self.is_referenced) = (handled, now, true);
        }
        Some(entity)
    }
}

impl Eviction {
    pub(super) fn new(passivate_after: Duration, max_active: usize) -> Self {
        Self {
            passivate_after,
            max_active,
            lists: Mutex::default(),
        }
    }

    /// Counts `entity` as active, and passivates another one if that exceeds the limit.
    pub(super) fn record_activation(&self, entity: &Arc<dyn AnyCell>) {
        if entity.header().set_flags(flag::TRACKED) != 0 {
            return;
        }
        let (now, mut lists) = (Instant::now(), self.lists.lock());
        for step in 1..=MAX_INSPECTED {
            if lists.active.len() < self.max_active {
                break;
            }
            let Some(mut oldest) = lists.active.pop_front() else {
                break;
            };
            match oldest.inspect(now) {
                Some(_) if std::mem::take(&mut oldest.is_referenced) && step < MAX_INSPECTED => {
                    lists.active.push_back(oldest);
                    continue;
                }
                Some(unused) => evict(&*unused),
                None => {}
            }
            lists.evicted.push_back(oldest.entity);
        }
        lists.active.push_back(Active {
            entity: Arc::downgrade(entity),
            // The message that activates an entity does not show that it will be used again.
            handled: entity.header().stats.handled.load(Ordering::Relaxed) + 1,
            used_at: now,
            is_referenced: false,
        });
        for _ in 0..lists.evicted.len().min(REMOVALS_PER_ACTIVATION) {
            let evicted = lists.evicted.pop_front().and_then(|it| it.upgrade());
            match evicted {
                Some(evicted) if evicted.header().stats.state() == ActorState::Passivated => {
                    remove_if_unused(evicted);
                }
                // An entity that is tracked again is queued again when it is next evicted.
                Some(evicted) if !evicted.header().has_flag(flag::TRACKED | flag::FINALIZING) => {
                    lists.evicted.push_back(Arc::downgrade(&evicted));
                }
                _ => {}
            }
        }
    }

    /// Passivates the entities that have been idle for the timeout.
    pub(super) fn passivate_idle(&self) {
        let (now, mut lists) = (Instant::now(), self.lists.lock());
        // The caller removes the unused entities.
        lists.evicted = VecDeque::new();
        lists.active.retain_mut(|active| match active.inspect(now) {
            Some(idle) if now - active.used_at >= self.passivate_after => {
                evict(&*idle);
                false
            }
            entity => entity.is_some(),
        });
        let len = lists.active.len();
        lists.active.shrink_to(2 * len);
    }
}

fn evict(entity: &dyn AnyCell) {
    entity.header().clear_flags(flag::TRACKED);
    entity.header().set_flags(flag::PASSIVATE);
    entity.wake();
}

/// Stops `entity` and frees its name, unless it is in use. A later sweep then removes it.
fn remove_if_unused(entity: Arc<dyn AnyCell>) {
    let header = entity.header();
    let Some(supervisor) = &header.parent else {
        return;
    };
    let removed = (supervisor.header()).with_children(|children| {
        is_unused(&entity, 1).then(|| children.remove(&header.name, header.id))?
    });
    if removed.flatten().is_some() {
        entity.stop();
    }
}

/// Returns whether `entity` is passivated, has an empty mailbox, and is neither referenced nor
/// watched. The caller has `own_refs` references, and must hold the lock on its parent's children.
pub(super) fn is_unused(entity: &Arc<dyn AnyCell>, own_refs: usize) -> bool {
    // Check the reference count first: while a reference exists, a message could activate the
    // entity after its state was read.
    Arc::strong_count(entity) == CELL_REFS_HELD_BY_TASK + 1 + own_refs
        && !entity.header().is_watched()
        && entity.len_and_capacity().0 == 0
        && entity.header().stats.state() == ActorState::Passivated
}
