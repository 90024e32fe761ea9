//! Shutting down in order: hooks in phases around the end of the actors.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};

use super::system::System;
use crate::refs::AnyActor;
use crate::shutdown::{ShutdownError, ShutdownHook, ShutdownPhase, run_phase};
use crate::watch;

impl System {
    /// Runs `hook` in a phase of the shutdown, for at most `within`; once a shutdown has begun it
    /// is too late, and the hook never runs.
    ///
    /// A hook that panics or takes too long is named by the shutdown's error.
    ///
    /// ```
    /// # use std::time::Duration;
    /// use greenroom::{ShutdownPhase, System};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let system = System::new("shop");
    /// system.on_shutdown(ShutdownPhase::Close, "store", Duration::from_secs(3), || async {
    ///     // Flush what the actors have written.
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

    /// Shuts down: hooks of the phases `Announce` and `Drain`, then all actors in the reverse order
    /// of their starting, each after what it has queued and with its own grace, then hooks of
    /// `Close`. A second call waits for the first.
    ///
    /// Siblings end one after the other, so in the worst case their graces add up. What a killed or
    /// abandoned actor held may be dropped a little after this has returned. A handler that awaits
    /// it waits for its own end, and is killed after its grace: let a task do it.
    ///
    /// # Errors
    ///
    /// [`ShutdownError`]: names the actors that could not be ended, the failure for which the
    /// system had stopped before, and the hooks that did not end.
    ///
    /// # Cancel safety
    ///
    /// Dropped, the shutdown goes on by itself.
    pub async fn shutdown(&self) -> Result<(), ShutdownError> {
        let Some(runtime) = self.environment().runtime() else {
            return Ok(());
        };
        let (mut result, first_call) = {
            let mut shutdown = self.environment().shutdown.lock();
            match &shutdown.result {
                Some(result) => (result.clone(), None),
                None => {
                    let (sender, receiver) = watch::channel(None);
                    shutdown.result = Some(receiver.clone());
                    let hooks = std::mem::take(&mut shutdown.hooks);
                    (receiver, Some((sender, hooks)))
                }
            }
        };
        // After the lock: a runtime that is going down drops the task, and the hooks, at once.
        if let Some((sender, hooks)) = first_call {
            let system = self.clone();
            self.environment().spawner.spawn(
                runtime,
                Box::pin(async move {
                    let result = system.run_shutdown(hooks).await;
                    sender.replace(Some(result));
                }),
            );
        }
        // Else the runtime is going down, and took the shutdown with it.
        let _ = result.wait_for(Option::is_some).await;
        result.get().unwrap_or(Ok(()))
    }

    /// Waits for SIGTERM or SIGINT (ctrl-c elsewhere than on Unix), or for the system to fail, and
    /// then shuts down: what the `main` of a service ends with.
    ///
    /// # Errors
    ///
    /// As [`shutdown`](Self::shutdown), so the failure is in it if there was one. When signals
    /// can't be waited for, that is logged and the shutdown begins at once.
    ///
    /// # Cancel safety
    ///
    /// Dropped before a signal came, nothing has happened.
    pub async fn shutdown_on_signal(&self) -> Result<(), ShutdownError> {
        let (signal, terminated) = (pin!(wait_for_signal()), pin!(self.terminated()));
        if let Either::Left((Err(error), _)) = select(signal, terminated).await {
            tracing::error!(%error, "can't wait for signals: shutting down");
        }
        self.shutdown().await
    }

    async fn run_shutdown(&self, mut hooks: Vec<ShutdownHook>) -> Result<(), ShutdownError> {
        let mut error = ShutdownError::default();
        let spawner = &self.environment().spawner;
        for phase in [ShutdownPhase::Announce, ShutdownPhase::Drain] {
            error
                .failed_hooks
                .extend(run_phase(phase, &mut hooks, spawner).await);
        }
        AnyActor::stop(Arc::clone(self.root()) as _);
        let reason = self.terminated().await;
        error
            .failed_hooks
            .extend(run_phase(ShutdownPhase::Close, &mut hooks, spawner).await);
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
    let (terminate, interrupt) = (pin!(terminate.recv()), pin!(interrupt.recv()));
    select(terminate, interrupt).await;
    Ok(())
}

#[cfg(not(unix))]
async fn wait_for_signal() -> std::io::Result<()> {
    tokio::signal::ctrl_c().await
}
