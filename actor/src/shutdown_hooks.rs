//! Shutdown phases, hooks and errors.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use futures::future::join_all;
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::time::timeout;

use crate::failure::Failure;
use crate::id::ActorPath;
use crate::process::TaskSpawner;
use crate::watch_channel;

/// The shutdown phase in which a hook runs. Phases run in order, and the hooks of one phase run
/// concurrently.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
#[doc(alias = "CoordinatedShutdown")]
pub enum ShutdownPhase {
    /// The first phase. Notify clients and peers of the shutdown, so that they stop sending
    /// requests.
    Announce,
    /// The second phase. Stop accepting external requests, and finish those in flight.
    Drain,
    /// The last phase, after all actors have terminated. Flush buffers, and close files and
    /// connections.
    Close,
}

/// The problems that occurred during a shutdown. The system has stopped regardless.
#[derive(Debug, Clone, Default, Error)]
#[non_exhaustive]
pub struct ShutdownError {
    /// The [fatal error](crate::System::fail), or the failure that escalated to the root.
    #[source]
    pub failure: Option<Failure>,
    /// The actors that were abandoned because their handlers never yielded. Their threads are still
    /// busy. Check the handlers for busy loops and blocking calls, and move blocking work to
    /// `spawn_blocking_actor`.
    pub abandoned: Vec<ActorPath>,
    /// The names of the hooks that timed out or panicked.
    pub failed_hooks: Vec<String>,
}

impl fmt::Display for ShutdownError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = Vec::new();
        if let Some(failure) = &self.failure {
            parts.push(format!("the system stopped after a fatal error: {failure}"));
        }

        if !self.abandoned.is_empty() {
            let paths: Vec<_> = self.abandoned.iter().map(ActorPath::as_str).collect();
            let paths = paths.join(", ");
            parts.push(format!(
                "actors abandoned because their handlers did not yield: {paths}"
            ));
        }

        if !self.failed_hooks.is_empty() {
            let hooks = self.failed_hooks.join(", ");
            parts.push(format!("shutdown hooks timed out or panicked: {hooks}"));
        }

        f.write_str(&parts.join("; "))
    }
}

type HookFn = Box<dyn FnOnce() -> Pin<Box<dyn Future<Output = ()> + Send>> + Send>;

/// A named callback that runs in one shutdown phase, with a timeout.
pub(crate) struct ShutdownHook {
    phase: ShutdownPhase,
    name: String,
    timeout: Duration,
    run: HookFn,
}

impl ShutdownHook {
    pub(crate) fn new<F, T>(phase: ShutdownPhase, name: String, timeout: Duration, hook: F) -> Self
    where
        F: FnOnce() -> T + Send + 'static,
        T: Future<Output = ()> + Send + 'static,
    {
        Self {
            phase,
            name,
            timeout,
            run: Box::new(move || Box::pin(hook()) as _),
        }
    }

    /// Runs the hook. Returns its name if it timed out or panicked.
    async fn execute(self, spawner: &TaskSpawner) -> Option<String> {
        let Self {
            name,
            timeout: hook_timeout,
            run,
            ..
        } = self;

        // Run each hook in its own task to isolate panics.
        let run = async move { run().await };
        let mut task = spawner.spawn(&Handle::current(), Box::pin(run));

        match timeout(hook_timeout, &mut task).await {
            Ok(Ok(())) => None,
            Ok(Err(error)) => {
                tracing::error!(hook = name, %error, "shutdown hook failed");
                Some(name)
            }
            Err(_) => {
                task.abort();
                tracing::error!(hook = name, ?hook_timeout, "shutdown hook timed out");
                Some(name)
            }
        }
    }
}

/// The registered shutdown hooks, and the result channel once a shutdown has started.
#[derive(Default)]
pub(crate) struct ShutdownState {
    pub(crate) hooks: Vec<ShutdownHook>,
    pub(crate) result: Option<watch_channel::Receiver<Option<Result<(), ShutdownError>>>>,
}

impl fmt::Debug for ShutdownState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShutdownState")
            .field("hooks", &self.hooks.len())
            .finish_non_exhaustive()
    }
}

/// Removes the hooks of `phase` from `hooks` and runs them concurrently. Returns the names of those
/// that timed out or panicked.
pub(crate) async fn run_phase(
    phase: ShutdownPhase,
    hooks: &mut Vec<ShutdownHook>,
    spawner: &TaskSpawner,
) -> Vec<String> {
    let (current, remaining): (Vec<_>, _) = std::mem::take(hooks)
        .into_iter()
        .partition(|hook| hook.phase == phase);
    *hooks = remaining;

    let futures = current.into_iter().map(|hook| hook.execute(spawner));
    join_all(futures).await.into_iter().flatten().collect()
}
