//! The [`Pool`] handle, which supports `tell` and `ask` like an actor reference.

use std::fmt;
use std::sync::Arc;

use futures::future::join_all;
use greenroom_resilience::Pipeline;

use super::shared::Shared;
use super::spawn::PoolError;
use super::supervisor::PoolSupervisorMsg;
use crate::refs::{
    ActorRef, Ask, AskError, GuardedRef, Reply, Route, SendError, Target, Tell, TrySendError,
};

/// A handle to a group of identical worker actors. See [`System::pool`](crate::System::pool).
///
/// The handle is cheap to clone, and dropping it does not stop the workers. The call methods that
/// `#[actor]` generates work on a pool as they do on a reference. For code that takes an
/// [`ActorRef`], use [`actor_ref`](Self::actor_ref).
///
/// By default, the workers take their messages from one queue. Any other
/// [`Routing`](crate::Routing) selects a worker when the message is sent, not when the future is
/// created. If that worker stops while the sender is waiting for its mailbox, another is selected.
/// Queued messages survive the restart of a worker, and that of the whole pool.
#[doc(alias = "Router", alias = "PoolRouter", alias = "StatelessWorker")]
pub struct Pool<M> {
    pub(super) shared: Arc<Shared<M>>,
    pub(super) supervisor: ActorRef<PoolSupervisorMsg>,
    pub(super) reference: ActorRef<M>,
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

impl<M: Send + 'static> Pool<M> {
    /// Returns the pool as an ordinary reference, which can be registered, published, subscribed,
    /// watched and sent to other nodes. All references to one pool are equal.
    ///
    /// Stopping or killing the reference applies to the whole pool, and its watchers are notified
    /// when the pool terminates. [`ActorRef::restart_instance`] restarts each worker.
    ///
    /// If the [`Routing`](crate::Routing) selects workers, a sender that reserves capacity before
    /// it has its message waits until each of them has room. Adapters and other nodes do that, as
    /// does any sender that has found its worker full.
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # struct Worker;
    /// # #[actor] impl Worker { #[message] fn double(&mut self, n: u32) -> u32 { 2 * n } }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let system = System::new("demo");
    /// let pool = system.pool("workers", 4, || Worker).await?;
    /// let worker: ActorRef<WorkerMsg> = pool.actor_ref();
    /// assert_eq!(worker.double(21).await?, 42);
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn actor_ref(&self) -> ActorRef<M> {
        self.reference.clone()
    }

    /// Sends `message` to one of the workers. See [`ActorRef::tell`].
    pub fn tell(&self, message: M) -> Tell<'static, M> {
        Tell::new(self.route(), message)
    }

    /// Sends `message` to one of the workers, without waiting for capacity.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`ActorRef::try_tell`].
    pub fn try_tell(&self, message: M) -> Result<(), TrySendError<M>> {
        self.reference.try_tell(message)
    }

    /// Sends a request to one of the workers, and waits for the reply. See [`ActorRef::ask`].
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
        match self.shared.queue {
            Some(_) => self.reference.guarded(pipeline),
            None => GuardedRef::from_pool(Arc::clone(&self.shared) as _, pipeline),
        }
    }

    fn route(&self) -> Route<'static, M> {
        match self.shared.queue {
            Some(_) => Route::Resolved(Arc::clone(self.reference.inner())),
            None => Route::Unresolved(Arc::clone(&self.shared) as _),
        }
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

    /// Returns the utilization of the pool's queue, or else the mean of its workers' mailboxes,
    /// from 0 to 1. See [`ActorRef::mailbox_utilization`].
    #[must_use]
    pub fn mailbox_utilization(&self) -> f64 {
        self.shared.utilization()
    }

    /// Changes the number of workers while the pool is running.
    ///
    /// The most recently started workers are removed first. They still handle the messages in
    /// their own mailboxes, but the future does not wait for that. An
    /// [autoscaling](crate::SpawnPool::autoscale) pool continues from the new size.
    ///
    /// # Errors
    ///
    /// Returns a [`PoolError`] if `workers` is zero, the pool routes [by
    /// key](crate::Routing::by_key) or does not respond, or a new worker fails to start. In the
    /// last case the pool keeps the workers it has.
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
            .map(|worker| Arc::clone(&worker.cell).into_ref())
            .collect()
    }

    /// Returns the number of workers.
    #[must_use]
    pub fn size(&self) -> usize {
        self.shared.workers.lock().len()
    }

    /// Stops the pool permanently. The workers first handle the queued messages, and then stop
    /// concurrently. Returns immediately.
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
        let message = message.expect("the first attempt has its arguments");
        match self.shared.queue {
            // Unlike `self.tell`, this borrows the reference.
            Some(_) => self.reference.tell(message),
            None => self.tell(message),
        }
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
            reference: self.reference.clone(),
        }
    }
}

impl<M> From<Pool<M>> for ActorRef<M> {
    fn from(pool: Pool<M>) -> Self {
        pool.reference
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
