//! [`Activity`]: what a keyed actor and its descendants are doing, as seen from outside.

use crate::tree::{ActorState, AnyCell, flag};

/// A sample of a keyed actor and its descendants.
pub(super) struct Activity {
    /// A number that changes when any of them handles a message.
    pub(super) use_count: u64,
    /// Whether any of them has a message, a task, a stream or a timer that fires once.
    pub(super) has_work: bool,
    /// Whether a descendant has a message, a task or a stream. An evicted actor waits for its own,
    /// but would stop its children in the middle of theirs.
    pub(super) has_busy_descendant: bool,
}

impl Activity {
    pub(super) fn of(actor: &dyn AnyCell) -> Self {
        let mut activity = Self {
            use_count: actor.header().use_count(),
            has_work: is_busy(actor) || actor.header().has_flag(flag::HAS_TIMER),
            has_busy_descendant: false,
        };

        let children_of = |cell: &dyn AnyCell| {
            let children = cell.header().with_children(|children| children.unordered());
            children.unwrap_or_default()
        };

        let mut remaining = children_of(actor);
        while let Some(descendant) = remaining.pop() {
            let header = descendant.header();
            let is_busy = is_busy(&*descendant) || header.stats.state() == ActorState::Starting;

            activity.use_count = activity.use_count.wrapping_add(header.use_count());
            activity.has_work |= is_busy || header.has_flag(flag::HAS_TIMER);
            activity.has_busy_descendant |= is_busy;
            remaining.extend(children_of(&*descendant));
        }

        activity
    }
}

fn is_busy(cell: &dyn AnyCell) -> bool {
    cell.load() > 0 || cell.header().has_background_work()
}
