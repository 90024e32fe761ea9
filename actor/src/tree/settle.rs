//! Lets the descendants of a stopping actor finish their work before any of them is stopped.
//!
//! # Design
//!
//! Children pass work to each other, directly or through their parent, and in any order. One that
//! is idle when it is asked to stop terminates at once, and would refuse the work that a busy
//! sibling is about to give it. So the parent first waits until its whole subtree is idle.
//!
//! Outsiders can keep the children busy, so the wait takes at most half of the grace period:
//! that of the parent, or that of the busy descendant if it is shorter.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::cell::AnyCell;
use super::cell_header::flag;
use super::insiders::wake_soon;
use super::stop_timer;

/// Returns whether the stopping actor `cell` must wait for its descendants to become idle. If so,
/// it is woken soon to ask again.
pub(crate) fn awaits_descendants(cell: &Arc<dyn AnyCell>) -> bool {
    let grace = cell.header().stop_grace();
    let waited = grace.saturating_sub(stop_timer::remaining(&**cell));
    if waited >= grace / 2 || !needs_settling(&**cell) {
        return false;
    }

    // A message can move from an actor that a walk has not reached to one that it has passed.
    let first_walk = handled_if_idle(&**cell, waited);
    if first_walk.is_some() && first_walk == handled_if_idle(&**cell, waited) {
        return false;
    }

    wake_soon(cell);
    true
}

fn needs_settling(cell: &dyn AnyCell) -> bool {
    let header = cell.header();

    // Top-level actors and the workers of a pool get their work from outside, which a stop must
    // refuse at once.
    let Some(parent) = &header.parent else {
        return false;
    };
    let is_pool = header.with_children(|children| children.strategy.keeps_children) == Some(true);

    let parent = parent.header();
    let has_settled = parent.parent.is_some() && parent.has_flag(flag::STOPPING_CHILDREN);

    !is_pool && !has_settled
}

/// Returns the number of messages that the descendants have handled, unless one has any left. Skips
/// those that the parent has `waited` for long enough.
fn handled_if_idle(cell: &dyn AnyCell, waited: Duration) -> Option<u64> {
    let children_of = |cell: &dyn AnyCell| {
        let children = cell.header().with_children(|children| children.unordered());
        children.unwrap_or_default()
    };

    let mut handled = 0;
    let mut remaining = children_of(cell);
    while let Some(descendant) = remaining.pop() {
        if waited >= descendant.header().stop_grace() / 2 {
            continue;
        }

        if descendant.load() > 0 {
            return None;
        }

        handled += descendant.header().stats.handled.load(Ordering::Acquire);
        remaining.extend(children_of(&*descendant));
    }

    Some(handled)
}
