//! What a mailbox does for a pool whose workers share a queue.
//!
//! The roles are trait objects, so that only a program with such a pool compiles their code.

use std::sync::Arc;
use std::task::{Context, Poll};

use super::dequeued_count::DequeuedCount;
use super::envelope::Envelope;
use super::receive_buffer::Batch;
use super::receiver::Received;
use super::state::{Extension, Mailbox};

/// The part that a mailbox has in a pool.
pub(crate) enum PoolRole<M> {
    /// It holds the jobs, for any worker to take.
    Queue,
    /// It belongs to a worker, which also takes jobs.
    Worker(Box<dyn JobSource<M>>),
    /// It belongs to the supervisor, which stands for the pool in snapshots and in a stop.
    Supervisor(Arc<dyn Backlog>),
}

/// A pool's queue, as its supervisor sees it.
pub(crate) trait Backlog: Send + Sync {
    fn len_and_capacity(&self) -> (usize, usize);

    fn shed_count(&self) -> u64;

    /// Refuses outsiders for good, and makes the workers finish the jobs before they terminate.
    fn end(&self);
}

/// A pool's queue, as one of its workers sees it. `own` is that worker's mailbox.
pub(crate) trait JobSource<M>: Send + Sync {
    /// Receives a job, or an item of the worker's own mailbox.
    fn poll_recv(
        &self,
        own: &Mailbox<M>,
        receiver: Receiver<'_, M>,
        cx: &Context<'_>,
    ) -> Poll<Received<M>>;

    /// Does the work of [`Mailbox::poll_has_work`] for a worker.
    fn poll_has_work(&self, own: &Mailbox<M>, cx: &Context<'_>) -> Poll<bool>;

    /// Ends the worker's wait for a job. If it was woken for one, another worker is woken instead.
    fn stop_waiting(&self);

    /// Returns whether the last job that the worker took has an attachment at `address`.
    fn has_taken(&self, address: usize) -> bool;

    /// Returns the number of jobs that keep the worker from terminating.
    fn owed_jobs(&self) -> usize;

    /// Records that the worker was asked to stop.
    fn retire(&self);

    /// Leaves the pool unless the worker owes jobs, and returns whether it did.
    fn try_leave(&self) -> bool;

    /// Leaves the pool. The last worker to do so closes the queue.
    fn leave(&self);

    /// Removes a job that no worker is left for, to be recorded as a dead letter.
    fn drain_one(&self) -> Option<Envelope<M>>;
}

/// A worker's message loop, when it asks for its next item.
pub(crate) struct Receiver<'a, M> {
    pub(crate) batch: &'a mut Batch<M>,
    pub(crate) dequeued: &'a DequeuedCount,
    pub(crate) stash: StashState,
    /// Whether it looks again after a yield, and so need not be woken.
    pub(crate) is_busy: bool,
}

/// What the stashed messages of a worker are waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StashState {
    Empty,
    /// A task or a timer of the worker.
    AwaitsOwnWork,
    /// A message, which may be a job. This many are stashed.
    AwaitsMessage(usize),
}

impl<M> Mailbox<M> {
    #[inline]
    pub(super) fn pool_role(&self) -> Option<&PoolRole<M>> {
        match self.extension.get()? {
            Extension::Pool { role, .. } => Some(role),
            Extension::Classifier(_) | Extension::SideQueue(_) => None,
        }
    }

    /// Returns the pool's queue if this is the mailbox of a worker.
    #[inline]
    pub(crate) fn job_source(&self) -> Option<&dyn JobSource<M>> {
        match self.pool_role()? {
            PoolRole::Worker(jobs) => Some(&**jobs),
            PoolRole::Queue | PoolRole::Supervisor(_) => None,
        }
    }

    /// Returns the pool's queue if this is the mailbox of its supervisor.
    pub(super) fn backlog(&self) -> Option<&dyn Backlog> {
        match self.pool_role()? {
            PoolRole::Supervisor(backlog) => Some(&**backlog),
            PoolRole::Queue | PoolRole::Worker(_) => None,
        }
    }

    /// Tells the pool, if any, that this worker is occupied with something other than its mailbox.
    pub(crate) fn stop_waiting_for_jobs(&self) {
        if let Some(jobs) = self.job_source() {
            jobs.stop_waiting();
        }
    }
}
