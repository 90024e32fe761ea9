//! [`WorkerAvailability`]: makes senders wait while a pool has no live worker.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use super::shared::Shared;
use crate::id::ActorId;
use crate::mailbox::{Envelope, RefusalReason, Refused, Reservation};
use crate::refs::{AnyActor, DeadRef, Deliver, Forwarder, Undelivered};
use crate::sync::Mutex;

/// The delivery target of a pool that has no live worker. Senders wait here while the pool
/// restarts, and are refused once no further worker is expected. It holds no messages.
pub(super) struct WorkerAvailability<M> {
    dead_ref: Arc<DeadRef>,
    pool: Weak<Shared<M>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Whether no further worker is expected. Resizing the pool resets this flag.
    closed: bool,
    last_waiter_id: u64,
    wakers: BTreeMap<u64, Waker>,
}

impl<M> WorkerAvailability<M> {
    pub(super) fn new(dead_ref: DeadRef, pool: Weak<Shared<M>>) -> Self {
        Self {
            dead_ref: Arc::new(dead_ref),
            pool,
            state: Mutex::default(),
        }
    }

    /// Wakes all senders that are waiting for a pool worker, so that they check for one again. Also
    /// reverts an earlier [`close`](Self::close).
    pub(super) fn notify_workers_changed(&self) {
        self.set_closed_and_wake(false);
    }

    /// Refuses current and future senders, because the pool or every worker has terminated.
    pub(super) fn close(&self) {
        self.set_closed_and_wake(true);
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state.lock().closed
    }

    fn set_closed_and_wake(&self, closed: bool) {
        let wakers = {
            let mut state = self.state.lock();
            state.closed = closed;
            std::mem::take(&mut state.wakers)
        };
        wakers.into_values().for_each(Waker::wake);
    }
}

impl<M: Send + 'static> Forwarder for WorkerAvailability<M> {
    fn own_id(&self) -> ActorId {
        self.dead_ref.id()
    }

    fn target(&self) -> &dyn AnyActor {
        &*self.dead_ref
    }

    fn target_arc(&self) -> Arc<dyn AnyActor> {
        Arc::clone(&self.dead_ref) as _
    }
}

impl<M: Send + 'static> Deliver<M> for WorkerAvailability<M> {
    fn push(&self, envelope: Envelope<M>) -> Result<(), Undelivered<M>> {
        let reason = if self.is_closed() {
            RefusalReason::Stopped
        } else {
            RefusalReason::Full { may_wait: true }
        };

        Err(Refused { envelope, reason }.into())
    }

    /// Waits until the pool has a live worker or expects none. Never reserves capacity: it then
    /// returns `Stopped`, which makes the sender select a worker again.
    fn poll_reserve(
        &self,
        reservation: &mut Reservation,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), RefusalReason>> {
        let waker = cx.waker().clone();
        let mut state = self.state.lock();
        let pool = self.pool.upgrade();
        if state.closed || pool.is_none_or(|pool| pool.has_workers()) {
            drop(state);
            self.release(reservation);
            return Poll::Ready(Err(RefusalReason::Stopped));
        }

        let waiter_id = match reservation {
            Reservation::Waiting(waiter_id) => *waiter_id,
            _ => {
                state.last_waiter_id += 1;
                state.last_waiter_id
            }
        };
        *reservation = Reservation::Waiting(waiter_id);

        let old_waker = state.wakers.insert(waiter_id, waker);
        // Drop the waker outside the lock, because it may run user code.
        drop((state, old_waker));
        Poll::Pending
    }

    fn push_reserved(
        &self,
        _reservation: &mut Reservation,
        envelope: Envelope<M>,
    ) -> Result<(), Undelivered<M>> {
        self.push(envelope)
    }

    fn release(&self, reservation: &mut Reservation) {
        if let Reservation::Waiting(waiter_id) = std::mem::take(reservation) {
            let waker = self.state.lock().wakers.remove(&waiter_id);
            drop(waker);
        }
    }
}
