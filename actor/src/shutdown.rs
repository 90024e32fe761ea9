//! What a system keeps for its shutdown: hooks by phase, and how it went.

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
use crate::watch;

/// When in a shutdown a hook runs. The phases follow each other; hooks of one run side by side.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
#[doc(alias = "CoordinatedShutdown")]
pub enum ShutdownPhase {
    /// First: tell others that this service goes, so that they send nothing more.
    Announce,
    /// Then: take nothing new from outside, and finish what is under way.
    Drain,
    /// After the actors have ended: flush, close files and connections.
    Close,
}

/// A shutdown that did not go well; the system is down all the same. It says all that went wrong.
#[derive(Debug, Clone, Default, Error)]
#[non_exhaustive]
pub struct ShutdownError {
    /// The [fatal error](crate::System::fail), or the failure that escalated to the root.
    pub failure: Option<Failure>,
    /// Handlers of these actors never yielded, so they were given up on and their threads are
    /// still busy. Look for loops and blocking calls in them; blocking work belongs into
    /// `spawn_blocking_actor`.
    pub abandoned: Vec<ActorPath>,
    /// These hooks did not end within their time-outs, or panicked.
    pub failed_hooks: Vec<String>,
}

impl fmt::Display for ShutdownError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = Vec::new();
        if let Some(failure) = &self.failure {
            parts.push(format!("the system had stopped: {failure}"));
        }
        if !self.abandoned.is_empty() {
            let paths: Vec<_> = self.abandoned.iter().map(ActorPath::as_str).collect();
            let paths = paths.join(", ");
            parts.push(format!(
                "abandoned, since their handlers did not yield: {paths}"
            ));
        }
        if !self.failed_hooks.is_empty() {
            let hooks = self.failed_hooks.join(", ");
            parts.push(format!("hooks that did not end well: {hooks}"));
        }
        f.write_str(&parts.join("; "))
    }
}

type HookFn = Box<dyn FnOnce() -> Pin<Box<dyn Future<Output = ()> + Send>> + Send>;

/// One hook.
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
}

/// The hooks of a system, and its shutdown once one is under way.
#[derive(Default)]
pub(crate) struct ShutdownState {
    pub(crate) hooks: Vec<ShutdownHook>,
    pub(crate) result: Option<watch::Receiver<Option<Result<(), ShutdownError>>>>,
}

impl fmt::Debug for ShutdownState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShutdownState")
            .field("hooks", &self.hooks.len())
            .finish_non_exhaustive()
    }
}

/// Runs the hooks of a phase side by side; the names of those that did not end well.
pub(crate) async fn run_phase(
    phase: ShutdownPhase,
    hooks: &mut Vec<ShutdownHook>,
    spawner: &TaskSpawner,
) -> Vec<String> {
    let (current, remaining) = std::mem::take(hooks)
        .into_iter()
        .partition(|hook| hook.phase == phase);
    *hooks = remaining;
    let current: Vec<ShutdownHook> = current;
    let futures = current.into_iter().map(
        async |ShutdownHook {
                   name,
                   timeout: hook_timeout,
                   run,
                   ..
               }| {
            // A task of its own, so that a panic in it is its own.
            let run = async move { run().await };
            let mut task = spawner.spawn(&Handle::current(), Box::pin(run));
            match timeout(hook_timeout, &mut task).await {
                Ok(Ok(())) => None,
                Ok(Err(error)) => {
                    tracing::error!(hook = name, %error, "a shutdown hook failed");
                    Some(name)
                }
                Err(_) => {
                    task.abort();
                    tracing::error!(hook = name, ?hook_timeout, "a shutdown hook took too long");
                    Some(name)
                }
            }
        },
    );
    join_all(futures).await.into_iter().flatten().collect()
}
