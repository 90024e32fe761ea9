//! The parent actor that supervises a pool's workers.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use greenroom_resilience::logging;

use super::autoscale::Autoscaler;
use super::routing::Worker;
use super::shared::Shared;
use super::spawn::{PoolError, PoolSpec};
use crate::behavior::{Actor, Context};
use crate::failure::{ActorResult, Failure};
use crate::refs::{AnyActor, Reply};
use crate::runtime::{InstanceFn, SpawnError, spawn_child};
use crate::signal::Signal;
use crate::tree::restart_halted_children;

/// The start of each worker's name. The rest is its ID.
const NAME_PREFIX: &str = "worker-";

/// A message to a pool's supervisor.
pub(super) enum PoolSupervisorMsg {
    /// Sets the number of workers.
    Resize(usize, Reply<Result<(), PoolError>>),
    /// Samples the mailbox utilization and resizes the pool if necessary.
    Autoscale,
}

/// The actor that maintains the requested number of workers and the worker list that senders route
/// by.
pub(super) struct PoolSupervisor<A: Actor> {
    spec: Arc<PoolSpec<A>>,
    shared: Arc<Shared<A::Msg>>,
    autoscaler: Option<Autoscaler>,
}

impl<A: Actor> PoolSupervisor<A> {
    pub(super) fn new(spec: Arc<PoolSpec<A>>, shared: Arc<Shared<A::Msg>>) -> Self {
        let autoscaler = spec.autoscale.map(Autoscaler::new);
        Self {
            spec,
            shared,
            autoscaler,
        }
    }

    async fn grow(&mut self, count: usize, ctx: &mut Context<Self>) -> Result<(), SpawnError> {
        let mut started = Vec::new();
        let result = self.spawn_workers(count, &mut started, ctx).await;
        // The workers that have started are listed even if a later one has failed.
        self.update_workers(|workers| workers.append(&mut started));
        result
    }

    async fn spawn_workers(
        &mut self,
        count: usize,
        started: &mut Vec<Worker<A::Msg>>,
        ctx: &mut Context<Self>,
    ) -> Result<(), SpawnError> {
        for _ in 0..count {
            let id = self.spec.next_worker_id.load(Ordering::Relaxed);
            let spec = Arc::clone(&self.spec);
            let mailbox_spec = Arc::clone(&self.spec);
            let shared = Arc::clone(&self.shared);

            let parent = ctx.cell.to_any_cell();
            let name = format!("{NAME_PREFIX}{id}");
            let factory = InstanceFn(move || (spec.factory)());
            let mut spawn = spawn_child::<A, _>(parent, Self::supervision, name, factory)
                .restart(self.spec.restart)
                .mailbox(move |mailbox| shared.connect(mailbox_spec.configure(mailbox)));
            if self.spec.has_dedicated_threads {
                spawn = spawn.on_dedicated_thread();
            }
            if let Some(limit) = self.spec.handler_timeout {
                spawn = spawn.handler_timeout(limit);
            }

            let cell = spawn.start_and_wait().await?;
            self.spec.next_worker_id.store(id + 1, Ordering::Relaxed);
            started.push(Worker { id, cell });

            // Publish the first worker immediately, then only when the list would more than double.
            // Each update copies the list, so one update per worker would take quadratic time.
            // With a partial list, keys would go to workers that do not keep them.
            let is_keyed = self.shared.routing.is_by_key();
            if !is_keyed && started.len() > self.shared.workers.lock().len() {
                self.update_workers(|workers| workers.append(started));
            }
        }

        Ok(())
    }

    fn shrink_to(&mut self, size: usize) {
        let removed = self.update_workers(|workers| workers.split_off(size));
        for worker in removed {
            worker.cell.stop();
        }
    }

    /// Removes the terminated worker `name` from the list. After a shrink it is not listed, and the
    /// list is not copied, which would take quadratic time.
    fn remove_worker(&mut self, name: &str) {
        let workers = Arc::clone(&self.shared.workers.lock());
        let id = name
            .strip_prefix(NAME_PREFIX)
            .and_then(|id| id.parse::<u64>().ok());
        if let Some(id) = id
            && let Ok(index) = workers.binary_search_by_key(&id, |worker| worker.id)
        {
            self.update_workers(|workers| workers.remove(index));
        }
    }

    async fn resize(&mut self, workers: usize, ctx: &mut Context<Self>) -> Result<(), SpawnError> {
        let current = self.shared.workers.lock().len();
        let result = if workers >= current {
            self.grow(workers - current, ctx).await
        } else {
            self.shrink_to(workers);
            Ok(())
        };

        let size = match result {
            Ok(()) => workers,
            Err(_) => self.shared.workers.lock().len(),
        };
        self.spec.workers.store(size, Ordering::Relaxed);

        result
    }

    /// Samples the mailbox utilization and applies the size that the autoscaler chooses.
    async fn autoscale(&mut self, ctx: &mut Context<Self>) {
        let current = self.shared.workers.lock().len();
        let desired = match &mut self.autoscaler {
            Some(autoscaler) => autoscaler.next_size(current, self.shared.utilization()),
            None => current,
        };

        if desired != current
            && let Err(error) = self.resize(desired, ctx).await
        {
            logging::warn!(
                pool = %ctx.path(), error = format_args!("{:#}", Failure::from(error)),
                "autoscaling failed to add a pool worker"
            );
        }
    }

    /// Returns whether `worker` may still handle messages of its keys, even if it is stopping.
    fn holds_keys(&self, worker: &Worker<A::Msg>, ctx: &Context<Self>) -> bool {
        let name = format!("{NAME_PREFIX}{}", worker.id);
        let header = &ctx.cell.header;
        let is_child = header.with_children(|children| children.contains(&name, worker.cell.id()));

        self.shared.routing.is_by_key() && is_child == Some(true)
    }

    fn update_workers<T>(&self, update: impl FnOnce(&mut Vec<Worker<A::Msg>>) -> T) -> T {
        // The supervisor is the only writer, so it holds the lock only for the swap. The old list
        // is dropped outside the lock, because the last reference to a worker drops user closures.
        let current = Arc::clone(&self.shared.workers.lock());
        let copy = |worker: &Worker<A::Msg>| Worker {
            id: worker.id,
            cell: Arc::clone(&worker.cell),
        };
        let mut workers = current.iter().map(copy).collect();
        let result = update(&mut workers);

        let previous = std::mem::replace(&mut *self.shared.workers.lock(), workers.into());
        drop(previous);

        self.shared.availability.notify_workers_changed();
        result
    }
}

impl<A: Actor> Actor for PoolSupervisor<A> {
    type Msg = PoolSupervisorMsg;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let strategy = self.spec.strategy.clone();
        ctx.supervise(strategy.stop_concurrently().keep_children());

        // After a restart, the workers are still there with their mailboxes.
        restart_halted_children(&*ctx.cell);
        let kept = self.update_workers(|workers| {
            workers.retain(|worker| !worker.cell.is_stopped() || self.holds_keys(worker, ctx));
            workers.len()
        });

        // A new worker would take over keys that still have messages queued.
        if kept == 0 || !self.shared.routing.is_by_key() {
            let workers = self.spec.workers.load(Ordering::Relaxed);
            self.grow(workers.saturating_sub(kept), ctx).await?;
        }

        if let Some(autoscale) = &self.spec.autoscale {
            ctx.set_interval("autoscale", autoscale.sample_interval(), || {
                PoolSupervisorMsg::Autoscale
            })?;
        }

        Ok(())
    }

    async fn handle(&mut self, message: PoolSupervisorMsg, ctx: &mut Context<Self>) -> ActorResult {
        match message {
            PoolSupervisorMsg::Resize(workers, reply) => {
                let result = self.resize(workers, ctx).await;
                reply.send(result.map_err(PoolError::Spawn));
            }
            PoolSupervisorMsg::Autoscale => self.autoscale(ctx).await,
        }
        Ok(())
    }

    async fn signal(&mut self, signal: Signal, _ctx: &mut Context<Self>) -> ActorResult {
        if let Signal::ChildStopped { path, .. } = signal {
            self.remove_worker(path.name());
            let is_empty = self.shared.workers.lock().is_empty();
            if is_empty {
                self.shared.availability.close();
            }
        }
        Ok(())
    }

    fn is_traced(_: &Self::Msg) -> bool {
        false
    }
}
