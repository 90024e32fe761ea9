//! [`Tasks`]: the supervisor of a node's background tasks.
//!
//! # Design
//!
//! A node that has lost a background task would look healthy while, for example, no transaction is
//! taken over.
//! A panic is therefore a fatal error. The task is not restarted, because its state is unknown.
//!
//! Work for a single request is not a background task: its failure is the response.

use std::future::poll_fn;
use std::mem;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared, join_all, select};
use greenroom::panic::catch_panic;
use greenroom::{Actor, Context, Failure, ShutdownPhase, System};
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use crate::error::ClusterError;

/// How long a shutdown waits for the cancelled tasks. Only one that blocks its thread needs it.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of a task, which any number of callers can await.
pub(crate) type SharedResult<T> = Shared<BoxFuture<'static, Result<T, ClusterError>>>;

/// Starts the background tasks of a node, and fails the node if one panics. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Tasks {
    system: System,
    running: Arc<Mutex<Vec<JoinHandle<()>>>>,
}

impl Tasks {
    pub(super) fn new(system: &System) -> Self {
        let running = Arc::<Mutex<Vec<JoinHandle<()>>>>::default();
        let tasks = Arc::clone(&running);
        let wait = move || join_all(mem::take(&mut *tasks.lock())).map(drop);
        let name = "cluster tasks";
        system.on_shutdown(ShutdownPhase::Close, name, CANCEL_TIMEOUT, wait);

        Self {
            system: system.clone(),
            running,
        }
    }

    /// Runs `task` until it ends or all actors have stopped. A shutdown waits until it is dropped.
    pub(crate) fn spawn(&self, name: &str, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(self.supervise(name, task.boxed()).map(drop).boxed());
    }

    /// Like [`spawn`](Self::spawn), but returns the result of `task`.
    pub(crate) fn spawn_shared<T: Clone + Send + Sync + 'static>(
        &self,
        name: &str,
        task: impl Future<Output = Result<T, ClusterError>> + Send + 'static,
    ) -> SharedResult<T> {
        // Supervised inside the shared future, because any caller that awaits it may poll it.
        let task = self.supervise(name, task.boxed());
        let result = async move { task.await? }.boxed().shared();
        self.spawn_boxed(result.clone().map(drop).boxed());
        result
    }

    /// Runs a `task` that notices the shutdown by itself, and then has `timeout` to release what
    /// the node holds in an external system.
    #[cfg(any(feature = "etcd", feature = "kubernetes", feature = "postgres"))]
    pub(crate) fn spawn_with_cleanup(
        &self,
        name: &str,
        timeout: Duration,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let supervised = self.supervise(name, task.boxed());
        let handle = self.system.spawn_task(supervised.map(drop));

        let wait = async move || {
            let _ = handle.await;
        };
        self.system
            .on_shutdown(ShutdownPhase::Close, name, timeout, wait);
    }

    /// Runs `task` until it ends or the actor of `ctx` stops. The actor alone would only log a
    /// panic.
    pub(crate) fn spawn_in<A: Actor>(
        &self,
        ctx: &mut Context<A>,
        name: &str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> Result<(), Failure> {
        ctx.spawn_task(self.supervise(name, task.boxed()).map(drop))?;
        Ok(())
    }

    fn spawn_boxed(&self, task: BoxFuture<'static, ()>) {
        let system = self.system.clone();
        let task = self.system.spawn_task(async move {
            select(pin!(system.terminated()), task).await;
        });

        let mut running = self.running.lock();
        running.retain(|task| !task.is_finished());
        running.push(task);
    }

    fn supervise<T: 'static>(
        &self,
        name: &str,
        mut task: BoxFuture<'static, T>,
    ) -> impl Future<Output = Result<T, ClusterError>> + Send + use<T> {
        let system = self.system.clone();
        let name = name.to_owned();
        poll_fn(move |cx| match catch_panic(|| task.poll_unpin(cx)) {
            Ok(poll) => poll.map(Ok),
            Err(failure) => {
                let task = name.clone();
                let error = ClusterError::Task { task, failure };
                system.fail(error.clone());
                Poll::Ready(Err(error))
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn panic_in_a_background_task_fails_the_node() {
        let system = System::new("shop");
        Tasks::new(&system).spawn("check", async { panic!("the check is broken") });

        let failure = system.failed().await;
        let is_task = matches!(failure.downcast_ref(), Some(ClusterError::Task { .. }));
        assert!(is_task, "expected the error of a task, got {failure}");

        let text = failure.to_string();
        assert!(
            text.contains("task `check`") && text.contains("is broken"),
            "{text}"
        );
        assert!(system.shutdown().await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn background_tasks_have_ended_when_the_shutdown_returns() {
        let system = System::new("shop");
        let owned = Arc::new(());
        let held = Arc::clone(&owned);
        Tasks::new(&system).spawn("check", async move {
            let _held = held;
            pending::<()>().await;
        });

        system.shutdown().await.expect("a task is no accepted work");
        assert_eq!(Arc::strong_count(&owned), 1);
    }
}
