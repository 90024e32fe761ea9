//! Shutdown phases, hooks and errors.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use futures::future::join_all;
use greenroom_resilience::logging;
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout};

use crate::failure::Failure;
use crate::id::ActorPath;
use crate::lost_work::LostWork;
use crate::process::TaskSpawner;
use crate::watch_channel;

/// The number of actors that the text of a [`ShutdownError`] names for lost work.
const MAX_NAMED_ACTORS: usize = 10;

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
#[derive(Clone, Default, Error)]
#[non_exhaustive]
pub struct ShutdownError {
    /// The [fatal error](crate::System::fail), or the failure that escalated to the root.
    #[source]
    pub failure: Option<Failure>,
    /// The actors that were abandoned because their handlers never yielded. Their threads are still
    /// busy. Check the handlers for busy loops and blocking calls, and move blocking work to
    /// `spawn_blocking_actor`.
    pub abandoned: Vec<ActorPath>,
    /// The actors that did not finish the work that they had accepted, in the order of their paths.
    /// Give them more time with [`stop_grace`](crate::Spawn::stop_grace), or see the log for their
    /// failures.
    pub lost_work: Vec<LostWork>,
    /// The names of the shutdown hooks that timed out, panicked or were skipped.
    pub failed_hooks: Vec<String>,
    /// Whether actors were killed to meet the
    /// [`shutdown_timeout`](crate::SystemBuilder::shutdown_timeout).
    pub timed_out: bool,
}

impl ShutdownError {
    /// Returns `Ok` if there was no problem.
    pub(crate) fn into_result(self) -> Result<(), Self> {
        let is_clean = self.failure.is_none()
            && self.abandoned.is_empty()
            && self.lost_work.is_empty()
            && self.failed_hooks.is_empty()
            && !self.timed_out;
        if is_clean { Ok(()) } else { Err(self) }
    }
}

/// Shows the message. `main` prints its error this way, and the fields can list a million actors.
impl fmt::Debug for ShutdownError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ShutdownError({self})")
    }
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

        if self.timed_out {
            parts.push("the remaining actors were killed at the `shutdown_timeout`".to_owned());
        }

        if !self.lost_work.is_empty() {
            let named = self.lost_work.iter().take(MAX_NAMED_ACTORS);
            let mut actors: Vec<_> = named.map(LostWork::to_string).collect();
            if self.lost_work.len() > actors.len() {
                actors.push(format!("and {} more", self.lost_work.len() - actors.len()));
            }
            parts.push(format!("actors lost work: {}", actors.join(", ")));
        }

        if !self.failed_hooks.is_empty() {
            let hooks = self.failed_hooks.join(", ");
            parts.push(format!(
                "shutdown hooks timed out, panicked or were skipped: {hooks}"
            ));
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

    /// Runs the hook, at most until `deadline`. Returns its name if it did not complete.
    async fn execute(self, spawner: &TaskSpawner, deadline: Instant) -> Option<String> {
        let Self { name, run, .. } = self;
        let time_left = deadline.saturating_duration_since(Instant::now());
        let hook_timeout = self.timeout.min(time_left);

        // Run each hook in its own task to isolate panics.
        let run = async move { run().await };
        let mut task = spawner.spawn(&Handle::current(), Box::pin(run));

        match timeout(hook_timeout, &mut task).await {
            Ok(Ok(())) => None,
            Ok(Err(error)) => {
                logging::error!(hook = name, %error, "shutdown hook failed");
                Some(name)
            }
            Err(_) => {
                task.abort();
                logging::error!(hook = name, ?hook_timeout, "shutdown hook timed out");
                Some(name)
            }
        }
    }
}

/// The registered shutdown hooks, and the result channel once a shutdown has started.
#[derive(Default)]
pub(crate) struct ShutdownState {
    pub(crate) hooks: Vec<ShutdownHook>,
    /// Whether the last hooks have started, so that no further one can run.
    is_closing: bool,
    /// The names of the hooks that were registered after that.
    pub(crate) skipped_hooks: Vec<String>,
    pub(crate) result: Option<ShutdownResult>,
}

/// Yields the result of the shutdown once it has ended.
pub(crate) type ShutdownResult = watch_channel::Receiver<Option<Result<(), ShutdownError>>>;

impl ShutdownState {
    /// Adds `hook`, or returns it if it comes too late to run.
    pub(crate) fn register(&mut self, hook: ShutdownHook) -> Option<ShutdownHook> {
        if self.is_closing {
            self.skipped_hooks.push(hook.name.clone());
            return Some(hook);
        }

        self.hooks.push(hook);
        None
    }

    /// Removes and returns the hooks of `phase`, and those that came too late for an earlier one.
    pub(crate) fn start_phase(&mut self, phase: ShutdownPhase) -> Vec<ShutdownHook> {
        self.hooks
            .extract_if(.., |hook| hook.phase <= phase)
            .collect()
    }

    /// Removes and returns the hooks that were registered during the last phase, and refuses more.
    pub(crate) fn close(&mut self) -> Vec<ShutdownHook> {
        self.is_closing = true;
        std::mem::take(&mut self.hooks)
    }
}

impl fmt::Debug for ShutdownState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShutdownState")
            .field("hooks", &self.hooks.len())
            .finish_non_exhaustive()
    }
}

/// Runs `hooks` concurrently, at most until `deadline`. Returns the names of those that timed out
/// or panicked.
pub(crate) async fn run_hooks(
    hooks: Vec<ShutdownHook>,
    spawner: &TaskSpawner,
    deadline: Instant,
) -> Vec<String> {
    let futures = hooks
        .into_iter()
        .map(|hook| hook.execute(spawner, deadline));
    join_all(futures).await.into_iter().flatten().collect()
}
