//! [`PoolMember`]: how one worker chooses between its pool's queue and its own mailbox.
//!
//! # Design
//!
//! A worker's own mailbox holds broadcasts, ticks, signals and the results of its tasks. As for any
//! actor, these do not overtake earlier messages. So the worker notes where the pool's queue ends
//! when it finds them, and takes jobs until the queue has passed that point.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use super::admission::Gate;
use super::envelope::{Attachment, Envelope};
use super::pool_role::{JobSource, Receiver, StashState};
use super::receiver::Received;
use super::shared_queue::{Departure, MemberId, SharedQueue, Taken};
use super::state::Mailbox;
use crate::sync::SpinLock;

/// A worker's membership of a [`SharedQueue`], which ends when its mailbox closes.
pub(crate) struct PoolMember<M> {
    queue: Arc<SharedQueue<M>>,
    id: MemberId,
    state: SpinLock<MemberState>,
    /// Whether `state` is known to be [blank](MemberState::is_blank), which saves its lock. Only
    /// the worker's task uses this.
    is_blank: AtomicBool,
}

#[derive(Default)]
struct MemberState {
    /// The worker's place among the idle ones.
    idle_ticket: Option<u64>,
    fence: Option<Fence>,
    /// Whether the queue may have a record of the worker's stash.
    has_reported_stash: bool,
    /// The attachment of the job that the worker is handling, for the search for ask cycles.
    attachment: Option<Weak<dyn Attachment>>,
}

impl MemberState {
    /// Returns whether this is the default, as it is between the tells that a busy worker takes.
    fn is_blank(&self) -> bool {
        self.idle_ticket.is_none()
            && self.fence.is_none()
            && !self.has_reported_stash
            && self.attachment.is_none()
    }
}

/// The jobs that must start before the next items of the worker's own mailbox.
struct Fence {
    /// The end of the pool's queue when the worker found those items.
    positions: Vec<u64>,
    items: usize,
}

impl<M> PoolMember<M> {
    pub(crate) fn join(queue: Arc<SharedQueue<M>>) -> Self {
        Self {
            id: queue.join(),
            queue,
            state: SpinLock::new(MemberState::default()),
            is_blank: AtomicBool::new(true),
        }
    }

    /// Receives the next job or item, without waiting.
    #[inline(always)]
    fn try_recv(
        &self,
        own: &Mailbox<M>,
        receiver: &mut Receiver<'_, M>,
        cx: &Context<'_>,
    ) -> Attempt<M> {
        // Taken out of its lock, because the steps below wake other tasks.
        let mut state = if self.is_blank.load(Relaxed) {
            MemberState::default()
        } else {
            std::mem::take(&mut *self.state.lock())
        };
        let was_woken = self.return_ticket(state.idle_ticket.take());
        let (own_items, gate) = own.items_and_gate();

        // A running worker without a stash, which is the usual one, need not consult the roster.
        let has_stash = receiver.stash != StashState::Empty;
        let is_usual = gate == Gate::Open && !has_stash && !state.has_reported_stash;
        let takes_jobs = is_usual || self.queue.report_stash(self.id, receiver.stash, cx.waker());
        state.has_reported_stash = has_stash;

        let taken = if own_items == 0 {
            state.fence = None;
            takes_jobs.then(|| self.queue.take(None)).flatten()
        } else if takes_jobs && !has_stash {
            self.take_before_own_items(&mut state.fence, own_items)
        } else {
            // The items may be what the stash is waiting for.
            state.fence = None;
            None
        };

        state.attachment = match &taken {
            Some(Taken::Job(job)) => job.attachment.as_ref().map(Arc::downgrade),
            Some(Taken::Shed(_)) | None => None,
        };
        self.is_blank.store(state.is_blank(), Relaxed);
        if !state.is_blank() {
            *self.state.lock() = state;
        }

        if taken.is_none() && was_woken {
            self.pass_on_wakeup();
        }

        match taken {
            Some(Taken::Job(job)) => {
                receiver.dequeued.record_dequeued(1);
                Attempt::Received(Received::Message(job))
            }
            Some(Taken::Shed(job)) => Attempt::Received(Received::Shed(job)),
            None if own_items > 0 || gate == Gate::Closed => {
                Attempt::Received(own.try_recv(receiver.batch, receiver.dequeued))
            }
            None if takes_jobs => Attempt::AwaitJobOrItem,
            None => Attempt::AwaitItem,
        }
    }

    /// Takes a job that is older than the next of the worker's `own_items`. If there is none, the
    /// caller must receive that item.
    fn take_before_own_items(
        &self,
        slot: &mut Option<Fence>,
        own_items: usize,
    ) -> Option<Taken<M>> {
        let fence = slot.get_or_insert_with(|| Fence {
            positions: self.queue.end_positions(),
            items: own_items,
        });

        let taken = self.queue.take(Some(&fence.positions));
        if taken.is_none() {
            fence.items -= 1;
            slot.take_if(|fence| fence.items == 0);
        }
        taken
    }

    /// Joins the idle workers. Returns `false` if a job has arrived that may not wake this one.
    fn start_waiting(&self, cx: &Context<'_>) -> bool {
        let waker = cx.waker().clone();
        let ticket = self.queue.update_idle(|idle| idle.enqueue(waker));

        self.is_blank.store(false, Relaxed);
        let previous = self.state.lock().idle_ticket.replace(ticket);
        debug_assert!(previous.is_none(), "a worker must wait only once at a time");

        self.queue.settle_if_empty()
    }

    /// Leaves the idle workers, and returns whether a job has woken this one.
    fn return_ticket(&self, ticket: Option<u64>) -> bool {
        ticket.is_some_and(|ticket| {
            let (was_woken, _waker) = self.queue.update_idle(|idle| idle.remove(ticket));
            was_woken
        })
    }

    fn pass_on_wakeup(&self) {
        if !self.queue.jobs().is_empty() {
            self.queue.wake_worker();
        }
    }
}

/// The result of one look at both queues.
enum Attempt<M> {
    Received(Received<M>),
    AwaitJobOrItem,
    /// The worker takes no jobs for now.
    AwaitItem,
}

impl<M: Send> JobSource<M> for PoolMember<M> {
    fn poll_recv(
        &self,
        own: &Mailbox<M>,
        mut receiver: Receiver<'_, M>,
        cx: &Context<'_>,
    ) -> Poll<Received<M>> {
        loop {
            let is_parked = match self.try_recv(own, &mut receiver, cx) {
                Attempt::Received(received) => return Poll::Ready(received),
                _ if receiver.is_busy => return Poll::Ready(Received::Empty),
                Attempt::AwaitJobOrItem => own.park_if_empty(cx) && self.start_waiting(cx),
                Attempt::AwaitItem => own.park_if_empty(cx),
            };

            if is_parked {
                receiver.batch.free_buffer();
                return Poll::Pending;
            }
        }
    }

    fn poll_has_work(&self, own: &Mailbox<M>, cx: &Context<'_>) -> Poll<bool> {
        // A new instance may be slow to start, so other workers get a chance to take the job.
        self.stop_waiting();

        let is_parked = own.park_if_empty(cx);
        let (_, gate) = own.items_and_gate();
        if gate != Gate::Open {
            return Poll::Ready(!own.close_if_empty());
        }

        if is_parked && self.start_waiting(cx) {
            return Poll::Pending;
        }

        self.stop_waiting();
        Poll::Ready(true)
    }

    fn stop_waiting(&self) {
        let ticket = self.state.lock().idle_ticket.take();
        let was_woken = self.return_ticket(ticket);
        if was_woken {
            self.pass_on_wakeup();
        }
    }

    fn has_taken(&self, address: usize) -> bool {
        let outermost = self
            .state
            .lock()
            .attachment
            .as_ref()
            .and_then(Weak::upgrade);
        let mut layers = std::iter::successors(outermost.as_deref(), |layer| layer.inner());
        layers.any(|layer| std::ptr::from_ref(layer).addr() == address)
    }

    fn owed_jobs(&self) -> usize {
        self.queue.owed_by(self.id)
    }

    fn retire(&self) {
        self.queue.retire(self.id);
    }

    fn try_leave(&self) -> bool {
        self.stop_waiting();
        self.queue.leave(self.id, Departure::AfterJobs)
    }

    fn leave(&self) {
        self.queue.leave(self.id, Departure::Now);
        self.stop_waiting();
    }

    fn drain_one(&self) -> Option<Envelope<M>> {
        self.queue.drain_one()
    }
}

/// A worker whose spawn has failed early never closes its mailbox.
impl<M> Drop for PoolMember<M> {
    fn drop(&mut self) {
        self.queue.leave(self.id, Departure::Now);
    }
}
