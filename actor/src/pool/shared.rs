//! The state that a pool's handles share with its supervisor, and the selection of a worker.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::routing::{Routing, RoutingKind, Worker, rendezvous};
use super::worker_availability::WorkerAvailability;
use crate::mailbox::{MailboxConfig, PoolMember, PoolRole, SharedQueue};
use crate::refs::{AnyActor, Deliver, Router};
use crate::sync::Mutex;
use crate::tree::ActorCell;

pub(super) struct Shared<M> {
    pub(super) routing: Routing<M>,
    /// The queue of all workers. `None` if the routing selects a worker for each message.
    pub(super) queue: Option<Arc<SharedQueue<M>>>,
    /// The workers. The list is copy-on-write, so senders hold the lock only to clone the `Arc`.
    pub(super) workers: Mutex<Arc<[Worker<M>]>>,
    pub(super) availability: Arc<WorkerAvailability<M>>,
    /// `availability` as a trait object: the target of messages while there is no live worker.
    pub(super) fallback: Arc<dyn Deliver<M>>,
    pub(super) next_index: AtomicUsize,
}

impl<M: Send + 'static> Shared<M> {
    pub(super) fn workers(&self) -> Arc<[Worker<M>]> {
        Arc::clone(&self.workers.lock())
    }

    /// Adds what the routing needs to the mailbox of a new worker.
    pub(super) fn connect(&self, mailbox: MailboxConfig<M>) -> MailboxConfig<M> {
        match (&self.queue, &self.routing.0) {
            // Jobs can be due between any two of the worker's own messages.
            (Some(queue), _) => {
                let member = Box::new(PoolMember::join(Arc::clone(queue)));
                mailbox
                    .disable_batching()
                    .pool_role(PoolRole::Worker(member))
            }
            // The router must see every waiting message, so none may be hidden in a batch.
            (None, RoutingKind::LeastLoaded) => mailbox.disable_batching(),
            (None, _) => mailbox,
        }
    }

    /// Returns the one of `workers` that gets `message`, unless the sender has to wait for one.
    pub(super) fn select_from<'a>(
        &self,
        workers: &'a [Worker<M>],
        message: &M,
    ) -> Option<&'a Worker<M>> {
        if workers.is_empty() {
            return None;
        }

        let next = || self.next_index.fetch_add(1, Ordering::Relaxed) % workers.len();
        let index = match &self.routing.0 {
            RoutingKind::SharedQueue => unreachable!("workers with a shared queue take their jobs"),
            RoutingKind::RoundRobin => next(),
            RoutingKind::Random => {
                let random = self.fallback.environment().random();
                (random % workers.len() as u64) as usize
            }
            RoutingKind::LeastLoaded => {
                let first = next();
                (first..workers.len())
                    .chain(0..first)
                    .min_by_key(|index| workers[*index].cell.load())
                    .unwrap_or(first)
            }
            // A panic in the user's closure propagates to the sender.
            RoutingKind::ByKey(key_fn) => rendezvous(workers, &key_fn(message)),
        };

        // Skip workers that have stopped but are still in the list. A key instead waits until its
        // worker has terminated, because that may still be handling earlier messages.
        let candidates = if self.routing.is_by_key() {
            1
        } else {
            workers.len()
        };
        workers[index..]
            .iter()
            .chain(&workers[..index])
            .take(candidates)
            .find(|worker| worker.cell.admits_sender())
    }

    /// Returns whether every message would find a worker that accepts it.
    pub(super) fn has_workers(&self) -> bool {
        self.has_workers_that(|worker| !worker.is_stopped())
    }

    /// Returns whether every message would find a worker for which `accepts` is true.
    pub(super) fn has_workers_that(&self, accepts: impl Fn(&ActorCell<M>) -> bool) -> bool {
        let workers = self.workers();
        let accepts = |worker: &Worker<M>| accepts(&worker.cell);

        if self.routing.is_by_key() {
            !workers.is_empty() && workers.iter().all(accepts)
        } else {
            workers.iter().any(accepts)
        }
    }

    /// Returns the utilization of the queue, or else the mean of the workers' mailboxes.
    pub(super) fn utilization(&self) -> f64 {
        if let Some(queue) = &self.queue {
            return queue.jobs().utilization();
        }

        let workers = self.workers();
        let total: f64 = workers.iter().map(|worker| worker.cell.utilization()).sum();
        total / workers.len().max(1) as f64
    }
}

impl<M: Send + 'static> Router<M> for Shared<M> {
    fn select(&self, message: &M) -> Arc<dyn Deliver<M>> {
        match self.select_from(&self.workers(), message) {
            Some(worker) => Arc::clone(&worker.cell) as _,
            None => Arc::clone(&self.fallback),
        }
    }

    fn utilization(&self) -> f64 {
        Self::utilization(self)
    }

    fn is_closed(&self) -> bool {
        self.availability.is_closed()
    }

    fn fallback(&self) -> &Arc<dyn Deliver<M>> {
        &self.fallback
    }
}
