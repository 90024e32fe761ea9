//! The [`Pool`] handle, which supports `tell` and `ask` like an actor reference.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::join_all;
use greenroom_resilience::Pipeline;

use super::routing::{Routing, RoutingKind, Worker, rendezvous};
use super::spawn::PoolError;
use super::supervisor::PoolSupervisorMsg;
use super::worker_availability::WorkerAvailability;
use crate::refs::{
    ActorRef, Ask, AskError, Deliver, GuardedRef, Reply, Route, Router, SendError, Target, Tell,
    TrySendError,
};
use crate::sync::Mutex;

/// A handle to a group of identical worker actors. See [`System::pool`](crate::System::pool).
///
/// The handle is cheap to clone, and dropping it does not stop the workers. The call methods that
/// `#[actor]` generates work on a pool as they do on a reference.
///
/// A worker is selected when the message is sent, not when the future is created. While a worker
/// restarts, its messages stay queued. If a worker stops while a sender is waiting for its mailbox,
/// the message is routed to another worker. A restart of the whole pool keeps the
/// queued messages too.
#[doc(alias = "Router", alias = "PoolRouter", alias = "StatelessWorker")]
pub struct Pool<M> {
    pub(super) shared: Arc<Shared<M>>,
    pub(super) supervisor: ActorRef<PoolSupervisorMsg>,
}

pub(super) struct Shared<M> {
    pub(super) routing: Routing<M>,
    /// The workers. The list is copy-on-write, so senders hold the lock only to clone the `Arc`.
    pub(super) workers: Mutex<Arc<[Worker<M>]>>,
    pub(super) availability: Arc<WorkerAvailability<M>>,
    /// `availability` as a trait object: the target of messages while there is no live worker.
    pub(super) fallback: Arc<dyn Deliver<M>>,
    pub(super) next_index: AtomicUsize,
}

/// The result of [`Pool::broadcast`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct BroadcastReport {
    /// The number of workers that accepted the message.
    pub delivered: usize,
    /// The number of workers that did not, because they had stopped or their mailbox stayed full
    /// until the timeout.
    pub refused: usize,
}

impl<M: Send + 'static> Router<M> for Shared<M> {
    fn select(&self, message: &M) -> Arc<dyn Deliver<M>> {
        let workers = Arc::clone(&self.workers.lock());
        if workers.is_empty() {
            return Arc::clone(&self.fallback);
        }

        let next = || self.next_index.fetch_add(1, Ordering::Relaxed) % workers.len();
        let index = match &self.routing.0 {
            RoutingKind::RoundRobin => next(),
            RoutingKind::Random => {
                let random = self.fallback.environment().random();
                (random % workers.len() as u64) as usize
            }
            RoutingKind::LeastLoaded => {
                let first = next();
                (first..workers.len())
                    .chain(0..first)
                    .min_by_key(|index| workers[*index].actor.inner().load())
                    .unwrap_or(first)
            }
            // A panic in the user's closure propagates to the sender.
            RoutingKind::ByKey(key_fn) => rendezvous(&workers, &key_fn(message)),
        };

        // Skip workers that have stopped but are still in the list. A key instead waits until its
        // worker has terminated, because that may still be handling earlier messages.
        let candidates = if self.routing.is_by_key() {
            1
        } else {
            workers.len()
        };
        let live = workers[index..]
            .iter()
            .chain(&workers[..index])
            .take(candidates)
            .map(|worker| worker.actor.inner())
            .find(|target| target.admits_sender());
        Arc::clone(live.unwrap_or(&self.fallback))
    }

    fn utilization(&self) -> f64 {
        self.mean_utilization()
    }

    fn is_closed(&self) -> bool {
        self.availability.is_closed()
    }

    fn fallback(&self) -> &Arc<dyn Deliver<M>> {
        &self.fallback
    }
}

impl<M: Send + 'static> Shared<M> {
    /// Returns whether every message would find a worker that accepts it.
    pub(super) fn has_workers(&self) -> bool {
        let workers = Arc::clone(&self.workers.lock());
        let is_running = |worker: &Worker<M>| !worker.actor.is_stopped();

        if self.routing.is_by_key() {
            !workers.is_empty() && workers.iter().all(is_running)
        } else {
            workers.iter().any(is_running)
        }
    }

    /// Returns the mean utilization of the workers' mailboxes, from 0 to 1.
    pub(super) fn mean_utilization(&self) -> f64 {
        let workers = Arc::clone(&self.workers.lock());
        let total: f64 = workers
            .iter()
            .map(|worker| worker.actor.mailbox_utilization())
            .sum();
        total / workers.len().max(1) as f64
    }
}

impl<M: Send + 'static> Pool<M> {
    /// Sends `message` to the worker that the routing strategy selects. See [`ActorRef::tell`].
    pub fn tell(&self, message: M) -> Tell<'static, M> {
        Tell::new(self.route(), message)
    }

    /// Sends `message` to the worker that the routing strategy selects, without waiting for
    /// capacity.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`ActorRef::try_tell`].
    pub fn try_tell(&self, message: M) -> Result<(), TrySendError<M>> {
        ActorRef::new(self.shared.select(&message)).try_tell(message)
    }

    /// Sends a request to the worker that the routing strategy selects, and waits for the reply.
    /// See [`ActorRef::ask`].
    pub fn ask<R, F>(&self, make_message: F) -> Ask<'static, M, R>
    where
        R: Send + 'static,
        F: FnOnce(Reply<R>) -> M,
    {
        Ask::new(self.route(), make_message)
    }

    /// Returns a reference that sends every call to this pool through `pipeline`. Each attempt is
    /// routed separately. See [`ActorRef::guarded`].
    #[must_use]
    pub fn guarded(&self, pipeline: &Pipeline) -> GuardedRef<M> {
        GuardedRef::from_pool(Arc::clone(&self.shared) as _, pipeline)
    }

    fn route(&self) -> Route<'static, M> {
        Route::Unresolved(Arc::clone(&self.shared) as _)
    }

    /// Sends a clone of `message` to every worker, waiting concurrently for mailbox capacity for up
    /// to the default timeout.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the messages that were already enqueued stay enqueued.
    pub async fn broadcast(&self, message: M) -> BroadcastReport
    where
        M: Clone,
    {
        let workers = self.workers();
        let results = join_all(workers.iter().map(|worker| worker.tell(message.clone()))).await;
        let delivered = results.iter().filter(|result| result.is_ok()).count();

        BroadcastReport {
            delivered,
            refused: results.len() - delivered,
        }
    }

    /// Returns the mean utilization of the workers' mailboxes, from 0 to 1. See
    /// [`ActorRef::mailbox_utilization`].
    #[must_use]
    pub fn mailbox_utilization(&self) -> f64 {
        self.shared.mean_utilization()
    }

    /// Changes the number of workers while the pool is running.
    ///
    /// The most recently started workers are removed first. They still handle their queued
    /// messages, but the future does not wait for that. An
    /// [autoscaling](crate::SpawnPool::autoscale) pool continues from the new size.
    ///
    /// # Errors
    ///
    /// Returns a [`PoolError`] if `workers` is zero, the pool routes [by key](Routing::by_key) or
    /// does not respond, or a new worker fails to start. In the last case the pool keeps the
    /// workers it has.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the resize continues in the background.
    ///
    /// # Examples
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # async fn demo(pool: Pool<u8>) -> Result<(), Box<dyn std::error::Error>> {
    /// pool.resize(8).await?;
    /// assert_eq!(pool.size(), 8);
    /// let report = pool.broadcast(7).await;
    /// println!("{} delivered, {} refused", report.delivered, report.refused);
    /// # Ok(()) }
    /// ```
    pub async fn resize(&self, workers: usize) -> Result<(), PoolError> {
        if workers == 0 {
            return Err(PoolError::zero_workers());
        }

        self.shared.routing.check_resizable("workers")?;

        let request = |reply| PoolSupervisorMsg::Resize(workers, reply);
        match self.supervisor.ask(request).await {
            Ok(result) => result,
            Err(error) => Err(PoolError::NoResponse(error)),
        }
    }

    /// Returns references to the workers, in start order.
    #[must_use]
    pub fn workers(&self) -> Vec<ActorRef<M>> {
        self.shared
            .workers
            .lock()
            .iter()
            .map(|worker| worker.actor.clone())
            .collect()
    }

    /// Returns the number of workers.
    #[must_use]
    pub fn size(&self) -> usize {
        self.shared.workers.lock().len()
    }

    /// Stops the pool permanently. The workers stop concurrently, and each first handles its queued
    /// messages. Returns immediately.
    pub fn stop(&self) {
        self.supervisor.stop();
    }

    /// Waits until all workers have terminated, and returns the reason the pool stopped.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn terminated(&self) -> crate::signal::StopReason {
        self.supervisor.terminated().await
    }
}

impl<M: Send + 'static> Target for Pool<M> {
    type Msg = M;
    type TellError = SendError<M>;
    type AskError = AskError;
    type Tell<'a, A: Send + 'static> = Tell<'a, M>;
    type Ask<'a, A: Send + 'static, R: Send + 'static> = Ask<'a, M, R>;

    fn call_tell<A: Send + 'static>(
        &self,
        arguments: A,
        make_message: fn(&mut Option<A>) -> Option<M>,
    ) -> Tell<'_, M> {
        let message = make_message(&mut Some(arguments));
        self.tell(message.expect("the first attempt has its arguments"))
    }

    fn call_ask<A: Send + 'static, R: Send + 'static>(
        &self,
        arguments: A,
        make_message: fn(&mut Option<A>, Reply<R>) -> Option<M>,
    ) -> Ask<'_, M, R> {
        self.ask(|reply| {
            make_message(&mut Some(arguments), reply).expect("the first attempt has its arguments")
        })
    }
}

impl<M> Clone for Pool<M> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            supervisor: self.supervisor.clone(),
        }
    }
}

impl<M> fmt::Debug for Pool<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool")
            .field("supervisor", &self.supervisor)
            .field("routing", &self.shared.routing)
            .finish_non_exhaustive()
    }
}
