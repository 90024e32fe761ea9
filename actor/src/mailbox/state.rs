//! The [`Mailbox`] type and the state behind its lock.

use std::ops::{Deref, DerefMut};
use std::sync::OnceLock;
use std::task::Waker;

use once_cell::race::OnceBox;

use super::admission::{Admission, Gate, IsInsider, Wakers};
use super::config::{Classifier, MailboxConfig, MailboxPolicy, Overflow};
use super::dequeued_count::DequeuedCount;
use super::ordered_signals::OrderedSignals;
use super::pool_role::PoolRole;
use super::queue::Queue;
use super::side_queue::SideQueue;
use crate::sync::{SpinGuard, SpinLock};

/// A bounded queue of messages with one consumer.
pub(crate) struct Mailbox<M> {
    /// Use [`lock`](Self::lock), unless the side queue does not matter.
    pub(super) state: SpinLock<State<M>>,
    pub(super) extension: OnceBox<Extension<M>>,
    /// The consumer's waker. The consumer is always the same task, so the waker is stored once and
    /// woken by reference outside the lock. Cloning and dropping it for each message would cost as
    /// much as the queue operations.
    pub(super) consumer: OnceLock<Waker>,
}

/// The part of a mailbox that senders use without the lock. Most mailboxes have none.
#[expect(clippy::large_enum_variant, reason = "the enum is always boxed")]
pub(super) enum Extension<M> {
    Classifier(Box<Classifier<M>>),
    SideQueue(SideQueue<M>),
    Pool {
        role: PoolRole<M>,
        classifier: Option<Box<Classifier<M>>>,
    },
}

/// The reason for which a mailbox is locked.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LockPurpose {
    /// The consumer parks if it finds nothing more.
    MayPark,
    Other,
}

/// The locked state of a mailbox, including the messages that were sent to its side queue.
pub(super) struct Locked<'a, M> {
    state: SpinGuard<'a, State<M>>,
    side_queue: Option<&'a SideQueue<M>>,
}

impl<M> Locked<'_, M> {
    /// Rejects all further messages, and returns the wakers of the waiting senders.
    pub(super) fn close(&mut self) -> Wakers {
        self.close_side_queue();
        self.state.admission.close()
    }

    /// Rejects further messages from outsiders, and returns the wakers of the waiting senders.
    pub(super) fn start_draining(&mut self) -> Wakers {
        self.close_side_queue();
        self.state.admission.start_draining()
    }

    fn close_side_queue(&mut self) {
        if let Some(side_queue) = self.side_queue {
            side_queue.close(&mut self.state);
        }
    }
}

impl<M> Deref for Locked<'_, M> {
    type Target = State<M>;

    fn deref(&self) -> &State<M> {
        &self.state
    }
}

impl<M> DerefMut for Locked<'_, M> {
    fn deref_mut(&mut self) -> &mut State<M> {
        &mut self.state
    }
}

impl<M> Drop for Locked<'_, M> {
    #[inline]
    fn drop(&mut self) {
        if let Some(side_queue) = self.side_queue {
            side_queue.issue_permits(&mut self.state);
        }
    }
}

pub(super) struct State<M> {
    pub(super) queue: Queue<M>,
    pub(super) admission: Admission,
    pub(super) signals: Option<Box<OrderedSignals<M>>>,
}

impl<M> Mailbox<M> {
    pub(crate) fn new(policy: MailboxPolicy<M>) -> Self {
        let MailboxPolicy {
            capacity,
            overflow,
            batching_disabled,
            classifier,
            pool_role,
        } = policy;

        let unbounded = capacity.is_none();
        let slots = capacity.unwrap_or(MailboxConfig::<M>::DEFAULT_CAPACITY);
        let capacity = u32::try_from(slots).unwrap_or(u32::MAX);

        let queue = match &classifier {
            None => Queue::fifo(),
            Some(classifier) => Queue::Lanes((classifier.new_lanes)(
                &classifier.weights,
                classifier.max_bytes,
                classifier.shed,
            )),
        };

        let batching_disabled = batching_disabled
            || overflow == Overflow::DropOldest
            || classifier
                .as_ref()
                .is_some_and(|classifier| classifier.disables_batching());

        let state = State {
            queue,
            admission: Admission {
                capacity,
                unbounded,
                reserved: 0,
                overflow,
                gate: Gate::Open,
                consumer_parked: false,
                batching_disabled,
                waiters: None,
            },
            signals: None,
        };

        let extend = |extension| OnceBox::with_value(Box::new(extension));
        let extension = match (pool_role, classifier) {
            (Some(role), classifier) => extend(Extension::Pool { role, classifier }),
            (None, Some(classifier)) => extend(Extension::Classifier(classifier)),
            (None, None) => OnceBox::new(),
        };

        Self {
            state: SpinLock::new(state),
            extension,
            consumer: OnceLock::new(),
        }
    }

    #[inline]
    pub(super) fn lock(&self) -> Locked<'_, M> {
        self.lock_inner(LockPurpose::Other)
    }

    /// Locks the mailbox for a consumer that parks if it finds nothing more. It must have
    /// registered its waker, because the senders of the side queue do not wait for the lock.
    #[inline]
    pub(super) fn lock_to_park(&self) -> Locked<'_, M> {
        self.lock_inner(LockPurpose::MayPark)
    }

    #[inline]
    fn lock_inner(&self, purpose: LockPurpose) -> Locked<'_, M> {
        let mut state = self.state.lock();
        // Checked after locking, because the side queue opens under the lock.
        let side_queue = self.side_queue();
        if let Some(side_queue) = side_queue {
            side_queue.on_lock(&mut state, purpose);
        }

        Locked { state, side_queue }
    }

    /// Locks the mailbox for a sender that needs a free slot.
    pub(super) fn lock_for_slot(&self) -> Locked<'_, M> {
        let mut locked = self.lock();
        if let Some(side_queue) = locked.side_queue {
            side_queue.reclaim_permit(&mut locked.state);
        }
        locked
    }

    /// Returns the side queue if it is open.
    #[inline]
    pub(super) fn side_queue(&self) -> Option<&SideQueue<M>> {
        match self.extension.get()? {
            Extension::SideQueue(side_queue) if side_queue.is_open() => Some(side_queue),
            _ => None,
        }
    }

    /// Opens the side queue, unless the mailbox is stopping, has lanes or evicts messages.
    #[cold]
    pub(super) fn open_side_queue(&self) {
        let state = &mut *self.state.lock();
        if state.admission.gate != Gate::Open || state.admission.overflow == Overflow::DropOldest {
            return;
        }

        // A mailbox with lanes or in a pool already has another extension.
        let create = || Box::new(Extension::SideQueue(SideQueue::new(state)));
        if let Extension::SideQueue(side_queue) = self.extension.get_or_init(create) {
            side_queue.open(state);
        }
    }

    /// Returns the number of queued messages and the capacity, which is `usize::MAX` if unbounded.
    ///
    /// A pool's queue counts for its supervisor, and for each worker that has to finish it.
    pub(crate) fn len_and_capacity(&self) -> (usize, usize) {
        let (len, capacity) = self.own_len_and_capacity();
        match self.pool_role() {
            None | Some(PoolRole::Queue) => (len, capacity),
            Some(PoolRole::Worker(jobs)) => (len + jobs.owed_jobs(), capacity),
            Some(PoolRole::Supervisor(backlog)) => {
                let (jobs, capacity) = backlog.len_and_capacity();
                (len + jobs, capacity)
            }
        }
    }

    fn own_len_and_capacity(&self) -> (usize, usize) {
        let state = self.lock();
        let capacity = if state.admission.unbounded {
            usize::MAX
        } else {
            state.admission.capacity as usize
        };
        (state.queue.len(), capacity)
    }

    /// Returns the number of messages ever queued (`None` unless the queue is FIFO), and the number
    /// that have not started yet, including those in `dequeued`.
    pub(crate) fn progress(&self, dequeued: &DequeuedCount) -> (Option<u64>, usize) {
        let jobs = self
            .backlog()
            .map_or(0, |backlog| backlog.len_and_capacity().0);

        // Receiving updates both the queue length and `dequeued` under this lock.
        let state = self.lock();
        let len = state.queue.len();
        let total_enqueued = match &state.queue {
            Queue::Fifo { total_removed, .. } => Some(total_removed + len as u64),
            Queue::Lanes(_) => None,
        };
        (total_enqueued, jobs + len + dequeued.get())
    }

    /// Returns the fraction of the capacity in use, from 0 to 1, by message count or by bytes,
    /// whichever is higher. The message count is ignored if the mailbox is unbounded.
    pub(crate) fn utilization(&self) -> f64 {
        let state = self.lock();
        state.admission.utilization(state.queue.occupancy())
    }

    /// Returns the number of messages that have been shed.
    pub(crate) fn shed_count(&self) -> u64 {
        if let Some(backlog) = self.backlog() {
            return backlog.shed_count();
        }

        match &self.lock().queue {
            Queue::Fifo { .. } => 0,
            Queue::Lanes(lanes) => lanes.index.shed_count(),
        }
    }

    /// Returns whether the mailbox is open to the current sender.
    pub(crate) fn admits(&self, is_insider: IsInsider<'_>) -> bool {
        self.lock().admission.gate.admits(is_insider)
    }

    /// Returns whether the mailbox is closed and empty.
    pub(crate) fn is_drained(&self) -> bool {
        if self.job_source().is_some_and(|jobs| jobs.owed_jobs() > 0) {
            return false;
        }

        let state = self.lock();
        state.admission.gate == Gate::Closed && state.is_empty()
    }

    /// Returns the number of queued messages and signals, and the senders that can add to them.
    pub(super) fn items_and_gate(&self) -> (usize, Gate) {
        let state = self.lock();
        let signals = state.signals.as_deref().map_or(0, OrderedSignals::len);
        (state.queue.len() + signals, state.admission.gate)
    }

    /// Returns whether neither a message nor a signal is queued.
    pub(crate) fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }
}

impl<M> State<M> {
    pub(super) fn is_empty(&self) -> bool {
        self.queue.len() == 0 && self.signals.is_none()
    }

    pub(super) fn has_capacity(&self) -> bool {
        self.admission.has_capacity(self.queue.occupancy())
    }

    /// Grants free slots to waiting senders. The caller must wake them after releasing the lock.
    pub(super) fn grant(&mut self) -> Wakers {
        match self.admission.waiters {
            None => Wakers::default(),
            Some(_) => self.admission.grant(self.queue.occupancy()),
        }
    }
}
