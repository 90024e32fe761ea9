//! Stops the children of an actor: in reverse start order, or concurrently where that is allowed.
//!
//! Each termination advances the sequence, so the parent can handle messages in the meantime.

use super::cell::AnyCell;
use super::cell_header::flag;
use crate::failure::suppress_panic;

/// Refuses new children, and asks the first of the present ones to stop. Does nothing if that has
/// been done already.
pub(crate) fn start_stopping_children(parent: &dyn AnyCell) {
    let header = parent.header();
    let (group_restart, deferred_drop) = {
        let mut children = header.links().children.lock();
        let has_started = header.set_flags(flag::CLOSING) != 0;
        let Some(children) = children.as_mut().filter(|_| !has_started) else {
            return;
        };

        children.plan_stop();
        (children.group_restart.take(), children.close())
    };

    if let Some(group_restart) = &group_restart {
        group_restart.cancel();
    }
    suppress_panic(move || drop((group_restart, deferred_drop)));

    stop_next_children(parent);
}

/// Asks the next children to stop, if those before them have terminated.
pub(super) fn stop_next_children(parent: &dyn AnyCell) {
    let mut terminated = Vec::new();
    let next = parent
        .header()
        .with_children(|children| children.next_to_stop(&mut terminated));
    suppress_panic(move || drop(terminated));

    for child in next.into_iter().flatten() {
        child.stop();
    }
}
