//! The senders that a stopping actor still accepts, because they help to finish its work.
//!
//! These *insiders* are the actor itself, its descendants, and the ancestors that are stopping it.
//! A task whose result an actor awaits counts as that actor.
//!
//! # Design
//!
//! A child that reports to its parent often gets its next job in return. If it terminated as soon
//! as its mailbox was empty, that job would be refused. So a child that its ancestors are stopping
//! first waits until they have handled what it has sent them.
//!
//! That wait polls, because a notification at the end of each handler would slow down all actors.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::cell::AnyCell;
use super::cell_header::{CellHeader, flag};
use crate::refs::current_actor;
use crate::time::{TimerCallback, instant_after};

/// The resolution of the timer driver.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Returns whether the current sender is an insider of `recipient`. Takes no lock.
pub(crate) fn is_insider(recipient: &CellHeader) -> bool {
    let Some(sender) = current_actor::sender() else {
        return false;
    };

    // Actor IDs are unique only within a system.
    if !Arc::ptr_eq(sender.environment(), &recipient.environment) {
        return false;
    }

    if sender.branch_of(recipient.id).is_some() {
        sender.record_sent_to_ancestor();
        return true;
    }

    let is_stopping_ancestor = |ancestor: &Arc<dyn AnyCell>| {
        ancestor.id() == sender.id() && ancestor.header().has_flag(flag::STOPPING_CHILDREN)
    };
    sender.id() == recipient.id || recipient.ancestors().any(is_stopping_ancestor)
}

/// An ancestor that may still have to handle a message from this actor.
pub(super) struct AwaitedAncestor {
    cell: Arc<dyn AnyCell>,
    /// Its count of handled messages once it has handled that one.
    until_handled: u64,
}

impl AwaitedAncestor {
    fn new(cell: &Arc<dyn AnyCell>) -> Self {
        // In this order, a message that finishes in between is counted twice instead of never.
        let unhandled = cell.load() as u64;
        Self {
            cell: Arc::clone(cell),
            until_handled: unhandled + handled(&**cell),
        }
    }

    fn is_pending(&self) -> bool {
        self.cell.header().has_flag(flag::STOPPING_CHILDREN)
            && self.cell.load() > 0
            && handled(&*self.cell) < self.until_handled
    }
}

fn handled(cell: &dyn AnyCell) -> u64 {
    cell.header().stats.handled.load(Ordering::Acquire)
}

/// Returns whether the stopping actor `cell` must wait for an ancestor to handle its messages. If
/// so, the actor is woken soon to ask again.
pub(crate) fn awaits_ancestor(cell: &Arc<dyn AnyCell>) -> bool {
    let header = cell.header();
    if !header.has_flag(flag::SENT_TO_ANCESTOR | flag::AWAITS_ANCESTOR) {
        return false;
    }

    let control = &header.links().control;
    let mut awaited = std::mem::take(&mut control.lock().awaited_ancestors);
    let was_set = header.clear_flags(flag::SENT_TO_ANCESTOR | flag::AWAITS_ANCESTOR);
    if was_set & flag::SENT_TO_ANCESTOR != 0 {
        awaited = header.ancestors().map(AwaitedAncestor::new).collect();
    }

    awaited.retain(AwaitedAncestor::is_pending);
    if awaited.is_empty() {
        return false;
    }

    control.lock().awaited_ancestors = awaited;
    header.set_flags(flag::AWAITS_ANCESTOR);

    wake_soon(cell);
    true
}

/// Wakes `cell`, which waits for something that sends no notification.
pub(super) fn wake_soon(cell: &Arc<dyn AnyCell>) {
    let wakeup = Arc::new(Wakeup(Arc::downgrade(cell)));
    let driver = &cell.environment().timer_driver;
    driver.schedule(instant_after(POLL_INTERVAL), wakeup);
}

struct Wakeup(Weak<dyn AnyCell>);

impl TimerCallback for Wakeup {
    fn fire(self: Arc<Self>) {
        if let Some(cell) = self.0.upgrade() {
            cell.wake();
        }
    }
}
