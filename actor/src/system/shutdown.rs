//! Graceful shutdown, which runs hooks in phases before and after stopping the actors.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, Either, select};

use super::system::System;
use crate::refs::AnyActor;
use crate::shutdown_hooks::{ShutdownError, ShutdownHook, ShutdownPhase, run_phase};
use crate::watch_channel;

impl System {
    /// Registers `hook` to run in the given shutdown `phase`, for at most `timeout`. A hook that is
    /// registered after the shutdown has started never runs.
    ///
    /// If the hook panics or times out, its `name` is listed in the [`ShutdownError`].
    ///
    /// ```
    /// # use std::time::Duration;
    /// use greenroom::{ShutdownPhase, System};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let system = System::new("shop");
    /// system.on_shutdown(ShutdownPhase::Close, "store", Duration::from_secs(3), || async {
    ///     // Flush the data that the actors have written.
    /// });
    /// system.shutdown().await?;
    /// # Ok(()) }
    /// ```
    pub fn on_shutdown<F, T>(&self, phase: ShutdownPhase, name: &str, timeout: Duration, hook: F)
    where
        F: FnOnce() -> T + Send + 'static,
        T: Future<Output = ()> + Send + 'static,
    {
        let hook = ShutdownHook::new(phase, name.to_owned(), timeout, hook);
        self.environment().shutdown.lock().hooks.push(hook);
    }

    /// Shuts the system down gracefully. A second call waits for the first to complete.
    ///
    /// This runs the `Announce` and `Drain` hooks, stops all actors in reverse start order, and
    /// then runs the `Close` hooks. Each actor drains its mailbox within its own grace period.
    ///
    /// Siblings stop one at a time, so in the worst case their grace periods add up. Pool workers,
    /// keyed actors and [independent](crate::supervision::Strategy::independent) children stop
    /// concurrently.
    ///
    /// The state of a killed or abandoned actor may be dropped shortly after this method returns.
    /// Do not await this method in a handler: the actor would wait for its own termination until it
    /// is killed at the end of its grace period. Call it from a separate task instead.
    ///
    /// # Errors
    ///
    /// Returns a [`ShutdownError`] that lists the actors that had to be abandoned, the failure that
    /// had already stopped the system, if any, and the hooks that panicked or timed out.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the shutdown continues in the background.
    pub async fn shutdown(&self) -> Result<(), ShutdownError> {
        self.shutdown_boxed().await
    }

    fn shutdown_boxed(&self) -> BoxFuture<'_, Result<(), ShutdownError>> {
        Box::pin(async move {
            let Some(runtime) = self.environment().runtime() else {
                return Ok(());
            };

            let (mut result, first_call) = {
                let mut shutdown = self.environment().shutdown.lock();
                match &shutdown.result {
                    Some(result) => (result.clone(), None),
                    None => {
                        let (sender, receiver) = watch_channel::channel(None);
                        shutdown.result = Some(receiver.clone());
                        let hooks = std::mem::take(&mut shutdown.hooks);
                        (receiver, Some((sender, hooks)))
                    }
                }
            };

            // Spawn outside the lock: a runtime that is shutting down drops the task immediately,
            // and with it the user's hooks.
            if let Some((sender, hooks)) = first_call {
                let system = self.clone();
                let task = async move {
                    let result = system.run_shutdown(hooks).await;
                    sender.replace(Some(result));
                };
                self.environment().spawner.spawn(runtime, Box::pin(task));
            }

            // An error means that the runtime is shutting down and has dropped the shutdown task.
            let _ = result.wait_for(Option::is_some).await;
            result.get().unwrap_or(Ok(()))
        })
    }

    /// Waits for SIGTERM or SIGINT (Ctrl-C on non-Unix platforms) or for the system to fail, and
    /// then shuts down. Call this at the end of a service's `main`.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`shutdown`](Self::shutdown), including the failure that stopped
    /// the system, if any. If the signal handlers cannot be installed, this logs the error and
    /// shuts down immediately.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future before a signal has arrived has no effect.
    pub async fn shutdown_on_signal(&self) -> Result<(), ShutdownError> {
        self.shutdown_on_signal_boxed().await
    }

    fn shutdown_on_signal_boxed(&self) -> BoxFuture<'_, Result<(), ShutdownError>> {
        Box::pin(async move {
            let signal = pin!(wait_for_signal());
            let terminated = pin!(self.terminated());
            if let Either::Left((Err(error), _)) = select(signal, terminated).await {
                tracing::error!(%error, "failed to listen for shutdown signals; shutting down now");
            }

            self.shutdown().await
        })
    }

    async fn run_shutdown(&self, mut hooks: Vec<ShutdownHook>) -> Result<(), ShutdownError> {
        let mut error = ShutdownError::default();
        let spawner = &self.environment().spawner;
        for phase in [ShutdownPhase::Announce, ShutdownPhase::Drain] {
            let failed = run_phase(phase, &mut hooks, spawner).await;
            error.failed_hooks.extend(failed);
        }

        AnyActor::stop(Arc::clone(self.root()) as _);
        let reason = self.terminated().await;

        let failed = run_phase(ShutdownPhase::Close, &mut hooks, spawner).await;
        error.failed_hooks.extend(failed);

        error.failure = reason.failure().cloned();
        let abandoned = self.environment().abandoned.lock().clone();
        error.abandoned = abandoned.into_iter().map(|(_, path)| path).collect();

        if error.failure.is_none() && error.abandoned.is_empty() && error.failed_hooks.is_empty() {
            Ok(())
        } else {
            Err(error)
        }
    }
}

#[cfg(unix)]
async fn wait_for_signal() -> std::io::Result<()> {
    use tokio::signal::unix::{SignalKind, signal};

    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;

    let terminate = pin!(terminate.recv());
    let interrupt = pin!(interrupt.recv());
    select(terminate, interrupt).await;

    Ok(())
}

#[cfg(not(unix))]
async fn wait_for_signal() -> std::io::Result<()> {
    tokio::signal::ctrl_c().await
}
