//! [`SystemBuilder`], which configures an actor system.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use greenroom_resilience::logging;
use tokio::runtime::Handle;

use super::system::System;
use crate::environment::{DEFAULT_TIMEOUT, Environment, Limits, RuntimeChoice, WallClock, World};
use crate::process::TaskSpawner;
use crate::supervision::Strategy;
use crate::trace::{Propagator, Tracer};
use crate::watchdog::Thresholds;

/// A builder for a [`System`], created by [`System::builder`].
///
/// ```
/// use std::time::Duration;
/// use greenroom::System;
/// use greenroom::supervision::Strategy;
///
/// let system = System::builder("shop")
///     .supervision(Strategy::one_for_one().intensity(10, Duration::from_secs(60)))
///     .stop_grace(Duration::from_secs(2))
///     .build();
/// assert_eq!(system.name(), "shop");
/// ```
#[derive(Debug)]
#[must_use = "call `build` to create the system"]
pub struct SystemBuilder {
    name: String,
    seed: Option<[u8; 32]>,
    wall_clock: WallClock,
    tracer: Tracer,
    default_timeout: Duration,
    stop_grace: Duration,
    kill_grace: Duration,
    limits: Limits,
    runtime: Option<Handle>,
    thresholds: Thresholds,
    strategy: Strategy,
    spawner: TaskSpawner,
    shutdown_on_fatal_error: bool,
    world: World,
}

impl SystemBuilder {
    pub(super) fn new(name: String) -> Self {
        Self {
            name,
            seed: None,
            wall_clock: WallClock::default(),
            tracer: Tracer::default(),
            default_timeout: DEFAULT_TIMEOUT,
            stop_grace: Duration::from_secs(5),
            kill_grace: Duration::from_secs(5),
            limits: Limits::default(),
            runtime: None,
            thresholds: Thresholds::default(),
            strategy: Strategy::unlimited(),
            spawner: TaskSpawner::default(),
            shutdown_on_fatal_error: true,
            world: World::Real,
        }
    }

    /// Marks the system as one of the test kit.
    #[cfg(feature = "testkit")]
    pub(crate) const fn simulated(mut self) -> Self {
        self.world = World::Simulated;
        self
    }

    /// Sets the tokio runtime that runs the actors, whichever thread spawns them. It must have its
    /// timers enabled.
    ///
    /// Default: the runtime in which the first actor is spawned. Outside of any, the runtime in
    /// which the system was created.
    ///
    /// ```
    /// # use greenroom::prelude::*;
    /// # #[derive(Default)] struct Cache;
    /// # #[actor] impl Cache {}
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let runtime = tokio::runtime::Runtime::new()?;
    /// let system = System::builder("client").runtime(runtime.handle().clone()).build();
    /// let cache = system.spawn("cache", Cache::default).start()?;
    /// # Ok(()) }
    /// ```
    pub fn runtime(mut self, runtime: Handle) -> Self {
        self.runtime = Some(runtime);
        self
    }

    /// Sets the seed for all of the system's randomness, including generated names, jitter and
    /// random routing. The same seed produces the same choices. Default: 32 random bytes from the
    /// operating system.
    ///
    /// Use a fixed seed only for tests and reproducible runs. The secret keys of references
    /// exported to other nodes are also derived from it, so an attacker that knows the seed can
    /// guess them.
    pub fn seed(mut self, seed: [u8; 32]) -> Self {
        self.seed = Some(seed);
        self
    }

    /// Sets the source of [`System::wall_time`]. Default: [`SystemTime::now`].
    pub fn wall_clock(mut self, now: impl Fn() -> SystemTime + Send + Sync + 'static) -> Self {
        self.wall_clock = WallClock(Box::new(now));
        self
    }

    /// Sets how long a tell waits for mailbox capacity, and an ask for its reply, unless the call
    /// has a timeout of its own. Default: [5 s](DEFAULT_TIMEOUT). The minimum is 1 ms, and
    /// `Duration::MAX` disables the timeout.
    ///
    /// It applies to the references that this system creates, including those to remote actors.
    pub fn default_timeout(mut self, timeout: Duration) -> Self {
        self.default_timeout = timeout.max(Duration::from_millis(1));
        self
    }

    /// Sets the time limit of the whole [shutdown](System::shutdown). Default: 25 s, which ends it
    /// before Kubernetes kills the process after 30 s.
    ///
    /// So that a step that hangs leaves time for the later ones, the `Announce` hooks are canceled
    /// after 90% of `timeout`. Of the time that they leave, the `Drain` hooks can use 80%, and the
    /// actors are killed after 90%.
    pub fn shutdown_timeout(mut self, timeout: Duration) -> Self {
        self.limits.shutdown_timeout = timeout;
        self
    }

    /// Sets how many timers each actor can have at a time, unless it has a
    /// [limit of its own](crate::Spawn::max_timers). Default: 100,000, which allows one per pending
    /// request and takes about 20 MB.
    pub fn max_timers(mut self, limit: usize) -> Self {
        self.limits.max_timers = limit;
        self
    }

    /// Sets how many tasks and streams each actor can have at a time, unless it has a
    /// [limit of its own](crate::Spawn::max_tasks). Default: 100,000, which allows one per pending
    /// request.
    pub fn max_tasks(mut self, limit: usize) -> Self {
        self.limits.max_tasks = limit;
        self
    }

    /// Sets how long an actor has to finish its work when it is asked to stop. It then completes
    /// its current handler and drops the rest. The hooks `stopping` and `stopped` each get the same
    /// time again, and a handler that runs for a whole period is interrupted.
    ///
    /// [`Spawn::stop_grace`](crate::Spawn::stop_grace) overrides this for one actor. Default: 5 s,
    /// which is enough for any healthy handler to finish.
    pub fn stop_grace(mut self, grace: Duration) -> Self {
        self.stop_grace = grace;
        self
    }

    /// Sets how long a killed actor may take to reach an await point before it is abandoned.
    /// Default: 5 s, which is far longer than any handler should run without yielding.
    pub fn kill_grace(mut self, grace: Duration) -> Self {
        self.kill_grace = grace;
        self
    }

    /// Sets how long an actor may block a thread of the runtime before it is reported in the log.
    /// Default: 1 s. The minimum is 1 ms, and `Duration::MAX` disables the report.
    pub fn blocked_thread_threshold(mut self, threshold: Duration) -> Self {
        self.thresholds.blocked = threshold;
        self
    }

    /// Sets how long a handler may run, including its awaits, before it is reported in the log.
    /// Default: 10 s, twice the default timeout of an ask. The minimum is 1 ms, and `Duration::MAX`
    /// disables the report. It does not apply to dedicated threads, or to actors with a
    /// [threshold of their own](crate::Spawn::slow_handler_threshold).
    pub fn slow_handler_threshold(mut self, threshold: Duration) -> Self {
        self.thresholds.slow = threshold;
        self
    }

    /// Sets the supervision strategy for top-level actors. A failure that escalates at this level
    /// is a [fatal error](System::fail).
    ///
    /// Default: a failed actor is restarted alone and for as long as it takes, so that an outage of
    /// one dependency stops nothing else. The backoff grows from 20 ms to 5 s, and is reset once an
    /// instance has lasted for 1 s.
    pub fn supervision(mut self, strategy: Strategy) -> Self {
        self.strategy = strategy;
        self
    }

    /// Sets whether a [fatal error](System::fail) shuts the system down. If `false`, await
    /// [`System::failed`] and handle it yourself. Default: `true`.
    pub fn shutdown_on_fatal_error(mut self, shutdown: bool) -> Self {
        self.shutdown_on_fatal_error = shutdown;
        self
    }

    /// Creates a [span](crate::trace) for each message of all actors, entities and sagas. Default:
    /// disabled, because a span costs more than most handlers.
    pub fn trace_messages(mut self) -> Self {
        self.tracer.enable();
        self
    }

    /// Sets what connects spans across nodes and restarts. Default: with the `opentelemetry`
    /// feature and [`trace_messages`](Self::trace_messages), `tracing-opentelemetry`; otherwise
    /// nothing.
    pub fn trace_propagator(mut self, propagator: impl Propagator) -> Self {
        self.tracer.propagator = Some(Box::new(propagator));
        self
    }

    /// Sets the task spawner, which assigns the system's tasks to a simulated process.
    #[cfg(all(feature = "testkit", feature = "remote"))]
    pub(crate) fn spawner(mut self, spawner: TaskSpawner) -> Self {
        self.spawner = spawner;
        self
    }

    /// Creates the system. This does not require a tokio runtime.
    #[must_use]
    pub fn build(self) -> System {
        // Fall back to a fixed seed if the operating system provides no randomness. TLS cannot work
        // in that case either, so no node that relies on secret keys will use this seed.
        let seed = self.seed.unwrap_or_else(|| {
            let mut seed = [0; 32];
            #[expect(
                clippy::disallowed_methods,
                reason = "all components draw their randomness from this seed"
            )]
            if let Err(error) = getrandom::fill(&mut seed) {
                logging::warn!(%error, "failed to get randomness from the OS; using a fixed seed");
            }
            seed
        });

        // The system's time starts on the clock of its runtime, which may be paused.
        let _entered = self.runtime.as_ref().map(Handle::enter);
        let mut environment = Environment::new(
            self.name,
            seed,
            self.stop_grace,
            self.kill_grace,
            self.spawner,
            self.thresholds,
        );
        if let Some(runtime) = &self.runtime {
            environment.runtime_choice = RuntimeChoice::Given(runtime.clone());
        }
        environment.world = self.world;
        environment.limits = self.limits;
        environment.wall_clock = self.wall_clock;
        environment.tracer = self.tracer;
        environment.default_timeout = self.default_timeout;
        environment.shutdown_on_fatal_error = self.shutdown_on_fatal_error;

        System::from_environment(&Arc::new(environment), self.strategy)
    }
}
