//! Graceful shutdown, which runs hooks in phases before and after stopping the actors.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, Either, select};
use greenroom_resilience::logging;
use tokio::time::{Instant, timeout_at};

use super::system::System;
use crate::failure::Failure;
use crate::id::ActorPath;
use crate::refs::{AnyActor, current_actor};
use crate::shutdown_hooks::{
    ShutdownError, ShutdownHook, ShutdownPhase, ShutdownResult, run_hooks,
};
use crate::time::saturating_instant_add;
use crate::watch_channel;

/// The times at which the steps after the `Announce` hooks are cut short. Each leaves time for the
/// later ones.
struct Deadlines {
    drain_hooks: Instant,
    graceful_stop: Instant,
    kill: Instant,
    close_hooks: Instant,
}

impl Deadlines {
    fn new(time_left: Duration) -> Self {
        Self {
            drain_hooks: after_percent(time_left, 80),
            graceful_stop: after_percent(time_left, 90),
            kill: after_percent(time_left, 95),
            close_hooks: after_percent(time_left, 100),
        }
    }
}

fn after_percent(duration: Duration, percent: u32) -> Instant {
    saturating_instant_add(Instant::now(), duration / 100 * percent)
}

/// Drops the hooks that have not run if the runtime drops the shutdown task. They often hold the
/// system, which would otherwise never be freed.
struct DropHooksOnDrop(System);

impl Drop for DropHooksOnDrop {
    fn drop(&mut self) {
        let hooks = std::mem::take(&mut self.0.environment().shutdown.lock().hooks);
        drop(hooks);
    }
}

impl System {
    /// Registers `hook` to run in the given shutdown `phase`, for at most `timeout`.
    ///
    /// If that phase has started already, the hook runs in the next one, or right after the last.
    /// If it comes later still, panics or times out, that is logged and its `name` is listed in the
    /// [`ShutdownError`].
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
        self.register_hook(hook, name);
    }

    fn register_hook(&self, hook: ShutdownHook, name: &str) {
        let skipped = self.environment().shutdown.lock().register(hook);
        if skipped.is_some() {
            logging::warn!(
                hook = name,
                "shutdown hook is skipped, because it was registered after the last phase"
            );
        }
    }

    /// Shuts the system down gracefully. A second call waits for the first to complete.
    ///
    /// This runs the `Announce` and `Drain` hooks, stops all actors in reverse start order, and
    /// then runs the `Close` hooks. Each actor [finishes its work](crate::ActorRef::stop) within
    /// its grace period. All of it ends within the
    /// [`shutdown_timeout`](crate::SystemBuilder::shutdown_timeout), which is 25 s by default.
    ///
    /// Pool workers, keyed actors, [independent](crate::supervision::Strategy::independent)
    /// children and adjacent actors from [`spawn_value`](Self::spawn_value) stop concurrently.
    ///
    /// The shutdown waits for every handler and for the tasks of
    /// [`pipe_to_self`](crate::Context::pipe_to_self). Called from one of those, this method only
    /// starts it, like [`stop`](Self::stop), and returns `Ok`. Its result goes to the other
    /// callers.
    ///
    /// # Errors
    ///
    /// Returns a [`ShutdownError`] if an actor did not finish the work that it had accepted, a hook
    /// failed or was skipped, or the system had a [fatal error](Self::fail).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the shutdown continues in the background.
    pub async fn shutdown(&self) -> Result<(), ShutdownError> {
        self.shutdown_boxed().await
    }

    fn shutdown_boxed(&self) -> BoxFuture<'_, Result<(), ShutdownError>> {
        Box::pin(async move {
            let Some(mut result) = self.start_shutdown() else {
                return Ok(());
            };

            let is_own_actor = current_actor::sender()
                .is_some_and(|actor| Arc::ptr_eq(actor.environment(), self.environment()));
            if is_own_actor {
                return Ok(());
            }

            // An error means that the runtime is shutting down and has dropped the shutdown task.
            let _ = result.wait_for(Option::is_some).await;
            result.get().unwrap_or_else(|| {
                let failure = Failure::message("the tokio runtime shut down before the system");
                Err(ShutdownError {
                    failure: Some(failure),
                    ..ShutdownError::default()
                })
            })
        })
    }

    /// Starts a graceful [shutdown](Self::shutdown), and returns without waiting for it. It can be
    /// called on any thread and from `Drop`. The problems of the shutdown are logged.
    ///
    /// ```
    /// struct Client {
    ///     system: greenroom::System,
    /// }
    ///
    /// impl Drop for Client {
    ///     fn drop(&mut self) {
    ///         self.system.stop();
    ///     }
    /// }
    /// ```
    pub fn stop(&self) {
        self.start_shutdown();
    }

    /// Starts the shutdown, unless it has started already. Returns `None` if there is no runtime,
    /// and thus no actor.
    fn start_shutdown(&self) -> Option<ShutdownResult> {
        let environment = self.environment();
        let runtime = environment.runtime()?;

        let (sender, receiver) = watch_channel::channel(None);
        {
            let mut shutdown = environment.shutdown.lock();
            if let Some(result) = &shutdown.result {
                return Some(result.clone());
            }

            shutdown.result = Some(receiver.clone());
            environment.losses.start_recording();
        }

        // Spawn outside the lock: a runtime that is shutting down drops the task immediately.
        let guard = DropHooksOnDrop(self.clone());
        let task = async move {
            let result = guard.0.run_shutdown().await;
            sender.replace(Some(result));
        };
        environment.spawner.spawn(runtime, Box::pin(task));

        Some(receiver)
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
                logging::error!(%error, "failed to listen for shutdown signals; shutting down now");
            }

            self.shutdown().await
        })
    }

    async fn run_shutdown(&self) -> Result<(), ShutdownError> {
        let environment = self.environment();
        let timeout = environment.limits.shutdown_timeout;
        let started_at = Instant::now();
        let mut error = ShutdownError::default();

        // This phase is usually short, but may have to wait for work that must not be repeated.
        let failed = self
            .run_phase(ShutdownPhase::Announce, after_percent(timeout, 90))
            .await;
        error.failed_hooks.extend(failed);

        let deadlines = Deadlines::new(timeout.saturating_sub(started_at.elapsed()));
        let failed = self
            .run_phase(ShutdownPhase::Drain, deadlines.drain_hooks)
            .await;
        error.failed_hooks.extend(failed);

        AnyActor::stop(Arc::clone(self.root()) as _);
        let stopped = timeout_at(deadlines.graceful_stop, self.terminated()).await;
        if stopped.is_err() {
            error.timed_out = true;
            AnyActor::kill(Arc::clone(self.root()) as _);

            // Those that do not respond in time are listed below.
            let _ = timeout_at(deadlines.kill, self.terminated()).await;
        }

        let failed = self
            .run_phase(ShutdownPhase::Close, deadlines.close_hooks)
            .await;
        error.failed_hooks.extend(failed);

        // A component that was still starting has registered its hooks while the others closed.
        let late = environment.shutdown.lock().close();
        let failed = run_hooks(late, &environment.spawner, deadlines.close_hooks).await;
        error.failed_hooks.extend(failed);

        let skipped = std::mem::take(&mut environment.shutdown.lock().skipped_hooks);
        error.failed_hooks.extend(skipped);
        error.failure = environment.fatal.get();
        error.abandoned = self.stuck_actors();
        error.lost_work = environment.losses.finish_recording();

        // A fatal error has been logged already, and the caller of `stop` gets no result.
        if !error.lost_work.is_empty() || error.timed_out {
            logging::error!(system = self.name(), %error, "the shutdown did not finish all work");
        }
        error.into_result()
    }

    /// Runs the hooks of `phase`, and returns the names of those that did not complete.
    async fn run_phase(&self, phase: ShutdownPhase, deadline: Instant) -> Vec<String> {
        let environment = self.environment();
        let hooks = environment.shutdown.lock().start_phase(phase);
        run_hooks(hooks, &environment.spawner, deadline).await
    }

    /// Returns the actors that were abandoned or have not terminated, except those that only wait
    /// for their children.
    fn stuck_actors(&self) -> Vec<ActorPath> {
        let abandoned = self.environment().abandoned.lock().clone();
        let mut stuck: Vec<_> = abandoned.into_iter().map(|(_, path)| path).collect();

        let mut remaining = vec![Arc::clone(self.root())];
        while let Some(cell) = remaining.pop() {
            let header = cell.header();
            let children = header.with_children(|children| children.in_start_order());
            match children.filter(|children| !children.is_empty()) {
                Some(children) => remaining.extend(children),
                None if header.parent.is_some() => stuck.push(header.path()),
                None => {}
            }
        }

        stuck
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
