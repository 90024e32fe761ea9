//! [`HandlerTimer`]: enforces an actor's limit on the time of a handler.
//!
//! # Design
//!
//! A handler can be canceled only while it is suspended, so its time counts from its first
//! suspension, and one that never suspends pays nothing. The timer is not canceled when a handler
//! ends either. It only wakes the task, which then sets it again for the handler that is running.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::Instant;

use super::cell::AnyCell;
use crate::sync::Mutex;
use crate::time::{TimerCallback, TimerDriver, TimerId, instant_after};

/// The limit of one actor, and the timer for it. Only the actor's task uses it.
pub(crate) struct HandlerTimer {
    pub(crate) limit: Duration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// When the time of the last handler that has suspended ends.
    deadline: Option<Instant>,
    wakeup: Option<Scheduled>,
}

struct Scheduled {
    id: TimerId,
    due: Instant,
}

/// Wakes an actor's task. It must not keep the cell alive, or a keyed actor would count as in use.
struct Wakeup(Weak<dyn AnyCell>);

impl HandlerTimer {
    pub(crate) fn new(limit: Duration) -> Self {
        Self {
            limit,
            state: Mutex::new(State::default()),
        }
    }

    /// Starts the time of a handler that has suspended for the first time.
    pub(crate) fn start(&self) {
        self.state.lock().deadline = Some(instant_after(self.limit));
    }

    /// Returns whether the suspended handler has used up its time. If not, the task of `cell` is
    /// woken by then.
    pub(crate) fn poll_expired(&self, cell: &Arc<dyn AnyCell>) -> bool {
        let now = Instant::now();
        let mut state = self.state.lock();
        let deadline = state.deadline.expect("a suspended handler has started");
        if now >= deadline {
            return true;
        }

        // The wakeup for an earlier handler comes in time too.
        if state.wakeup.as_ref().is_none_or(|wakeup| wakeup.due <= now) {
            let wakeup = Arc::new(Wakeup(Arc::downgrade(cell)));
            let id = cell.environment().timer_driver.schedule(deadline, wakeup);
            state.wakeup = Some(Scheduled { id, due: deadline });
        }

        false
    }

    /// Cancels the wakeup of an actor that has terminated.
    pub(crate) fn cancel(&self, driver: &TimerDriver) {
        let wakeup = self.state.lock().wakeup.take();
        if let Some(wakeup) = wakeup {
            driver.cancel(wakeup.id);
        }
    }
}

impl TimerCallback for Wakeup {
    fn fire(self: Arc<Self>) {
        if let Some(cell) = self.0.upgrade() {
            cell.wake();
        }
    }
}
