//! [`Eviction`]: selects the actors to passivate, with bounded work per activation.
//!
//! # Design
//!
//! This is the CLOCK approximation of LRU (Corbató, *A Paging Experiment with the Multics System*,
//! 1968). An exact order would need a shared write for each message, or a sort of all actors.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::Instant;

use super::activity::Activity;
use crate::runtime::CELL_REFS_HELD_BY_TASK;
use crate::sync::Mutex;
use crate::tree::{ActorState, AnyCell, flag};

/// The most actors that one activation inspects. If all were used, it passivates the last one,
/// unless that has a busy descendant.
const MAX_INSPECTED: usize = 16;

/// The evicted actors that one activation tries to remove. More than one, to catch up.
const REMOVALS_PER_ACTIVATION: usize = 4;

/// The idle timeout, the limit on active actors, and the actors that count toward it.
pub(super) struct Eviction {
    pub(super) passivate_after: Duration,
    max_active: usize,
    lists: Mutex<Lists>,
}

#[derive(Default)]
struct Lists {
    /// Includes actors that have passivated themselves, until they are next inspected.
    active: VecDeque<Active>,
    /// The actors that were asked to passivate, and can be removed once they have.
    evicted: VecDeque<Weak<dyn AnyCell>>,
}

struct Active {
    actor: Weak<dyn AnyCell>,
    /// The [`Activity::use_count`] when the actor was last found in use.
    use_count: u64,
    used_at: Instant,
    /// Whether it was found in use since an activation last inspected it.
    is_referenced: bool,
    /// Whether the last inspection found a descendant in the middle of its work.
    has_busy_descendant: bool,
}

impl Active {
    /// Records whether the actor has been used. Returns it, unless it is no longer active.
    fn inspect(&mut self, now: Instant) -> Option<Arc<dyn AnyCell>> {
        let actor = self.actor.upgrade()?;
        let header = actor.header();

        // Cleared first, so that an activation right after the check tracks the actor again.
        header.clear_flags(flag::TRACKED);
        let is_passivated = header.stats.state() == ActorState::Passivated;
        if is_passivated || header.stop_reason().is_some() {
            return None;
        }

        let was_tracked = header.set_flags(flag::TRACKED) != 0;
        if was_tracked {
            return None;
        }

        let activity = Activity::of(&*actor);
        self.has_busy_descendant = activity.has_busy_descendant;
        if activity.has_work || activity.use_count != self.use_count {
            self.use_count = activity.use_count;
            self.used_at = now;
            self.is_referenced = true;
        }

        Some(actor)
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

    /// Counts `actor` as active, and passivates another one if that exceeds the limit.
    pub(super) fn record_activation(&self, actor: &Arc<dyn AnyCell>) {
        let was_tracked = actor.header().set_flags(flag::TRACKED) != 0;
        if was_tracked {
            return;
        }

        let now = Instant::now();
        let mut lists = self.lists.lock();
        for step in 1..=MAX_INSPECTED {
            if lists.active.len() < self.max_active {
                break;
            }

            let Some(mut oldest) = lists.active.pop_front() else {
                break;
            };

            if let Some(candidate) = oldest.inspect(now) {
                let was_referenced = std::mem::take(&mut oldest.is_referenced);
                if oldest.has_busy_descendant || (was_referenced && step < MAX_INSPECTED) {
                    lists.active.push_back(oldest);
                    continue;
                }
                evict(&*candidate, flag::EVICT);
            }

            lists.evicted.push_back(oldest.actor);
        }

        lists.active.push_back(Active {
            actor: Arc::downgrade(actor),
            // The message that activates an actor does not show that it will be used again.
            use_count: actor.header().use_count().wrapping_add(1),
            used_at: now,
            is_referenced: false,
            has_busy_descendant: false,
        });

        for _ in 0..lists.evicted.len().min(REMOVALS_PER_ACTIVATION) {
            let Some(evicted) = lists.evicted.pop_front().and_then(|weak| weak.upgrade()) else {
                continue;
            };

            if evicted.header().stats.state() == ActorState::Passivated {
                remove_if_unused(evicted);
            } else if !evicted.header().has_flag(flag::TRACKED | flag::FINALIZING) {
                // An actor that is tracked again is queued again when it is next evicted.
                lists.evicted.push_back(Arc::downgrade(&evicted));
            }
        }
    }

    /// Passivates the actors that have been idle for the timeout.
    pub(super) fn passivate_idle(&self) {
        let now = Instant::now();
        let mut lists = self.lists.lock();

        // The caller removes the unused actors.
        lists.evicted = VecDeque::new();
        lists.active.retain_mut(|active| {
            let Some(actor) = active.inspect(now) else {
                return false;
            };

            let is_idle = now - active.used_at >= self.passivate_after;
            if is_idle {
                evict(&*actor, flag::PASSIVATE);
            }
            !is_idle
        });

        let len = lists.active.len();
        lists.active.shrink_to(2 * len);
    }
}

/// Asks `actor` to passivate, with the control flag `request`.
fn evict(actor: &dyn AnyCell, request: u32) {
    actor.header().clear_flags(flag::TRACKED);
    actor.header().set_flags(request);
    actor.wake();
}

/// Stops `actor` and frees its name, unless it is in use. A later sweep then removes it.
fn remove_if_unused(actor: Arc<dyn AnyCell>) {
    let header = actor.header();
    let Some(supervisor) = &header.parent else {
        return;
    };

    let removed = supervisor.header().with_children(|children| {
        if is_unused(&actor, 1) {
            children.remove(&header.name, header.id)
        } else {
            None
        }
    });
    if removed.flatten().is_some() {
        actor.stop();
    }
}

/// Returns whether `actor` is passivated, has an empty mailbox, and is neither referenced nor
/// watched. The caller has `own_refs` references, and must hold the lock on its parent's children.
pub(super) fn is_unused(actor: &Arc<dyn AnyCell>, own_refs: usize) -> bool {
    // The parent's list of children holds one more reference.
    let expected_refs = CELL_REFS_HELD_BY_TASK + 1 + own_refs;

    // Check the reference count first: while a reference exists, a message could activate the
    // actor after its state was read.
    Arc::strong_count(actor) == expected_refs
        && !actor.header().is_watched()
        && actor.len_and_capacity().0 == 0
        && !actor.header().has_flag(flag::ACTIVATE)
        && actor.header().stats.state() == ActorState::Passivated
}
