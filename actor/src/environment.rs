//! State shared by all parts of one system: timers, RNG, dead letters, services and actor ids.

use std::fmt;
use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use greenroom_resilience::logging;
use rand_chacha::ChaCha12Rng;
use rand_core::{Rng, SeedableRng};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

use crate::dead_letters::DeadLetterSink;
use crate::failure::{Failure, catch_panic};
use crate::id::{ActorId, ActorPath};
use crate::lost_work::Losses;
use crate::process::TaskSpawner;
use crate::service_registry::{MAX_GROUPS, MAX_SERVICES, ServiceRegistry};
use crate::shutdown_hooks::ShutdownState;
use crate::sync::Mutex;
use crate::time::TimerDriver;
use crate::trace::Tracer;
use crate::watch_channel;
use crate::watchdog::{Thresholds, Watchdog};

/// The default of [`SystemBuilder::default_timeout`](crate::SystemBuilder::default_timeout): 5 s.
///
/// This is longer than any pause of a healthy actor, and short enough to detect a stuck one before
/// users notice.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// The shared state of one system. Different systems share nothing.
pub(crate) struct Environment {
    pub(crate) name: String,
    pub(crate) timer_driver: Arc<TimerDriver>,
    pub(crate) watchdog: Arc<Watchdog>,
    pub(crate) dead_letters: DeadLetterSink,
    /// The timeout of the tells and asks that set none.
    pub(crate) default_timeout: Duration,
    /// The time that an actor has to finish its work in a graceful stop.
    pub(crate) stop_grace: Duration,
    /// The time a killed actor may take to reach its next await point before it is abandoned.
    pub(crate) kill_grace: Duration,
    pub(crate) limits: Limits,
    /// The receptionist's services and the topics, by type and name.
    pub(crate) services: ServiceRegistry,
    /// The groups, which peers can create and which therefore have a limit of their own.
    pub(crate) groups: ServiceRegistry,
    pub(crate) origin: Instant,
    pub(crate) wall_clock: WallClock,
    pub(crate) tracer: Tracer,
    rng: Mutex<ChaCha12Rng>,
    next_id: AtomicU64,
    /// The spawns that needed no wait, since the last one that waited for its actor to run anyway.
    pub(crate) unawaited_spawns: AtomicU64,
    runtime: OnceLock<Handle>,
    pub(crate) runtime_choice: RuntimeChoice,
    pub(crate) spawner: TaskSpawner,
    /// A callback that runs once the system is bound to a runtime.
    on_runtime_ready: Mutex<Option<RuntimeReadyHook>>,
    /// Actors that did not terminate when killed and whose tasks are still running.
    pub(crate) abandoned: Mutex<Vec<(ActorId, ActorPath)>>,
    /// The number of `System` values that refer to this system.
    pub(crate) handles: AtomicUsize,
    pub(crate) shutdown: Mutex<ShutdownState>,
    /// Starts the shutdown. It is a callback, because the shutdown is in a higher layer.
    pub(crate) start_shutdown: OnceLock<Box<dyn Fn() + Send + Sync>>,
    pub(crate) losses: Losses,
    /// The first failure passed to `System::fail`, which marks the whole system as failed.
    pub(crate) fatal: watch_channel::Sender<Option<Failure>>,
    pub(crate) shutdown_on_fatal_error: bool,
    pub(crate) world: World,
    pub(crate) totals: Totals,
}

/// Where a system runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum World {
    Real,
    /// In the test kit, whose runs depend on nothing but their seed.
    #[cfg(feature = "testkit")]
    Simulated,
}

/// The limits that the builder of a system sets, with their defaults.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) shutdown_timeout: Duration,
    pub(crate) max_timers: usize,
    pub(crate) max_tasks: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            shutdown_timeout: Duration::from_secs(25),
            max_timers: 100_000,
            max_tasks: 100_000,
        }
    }
}

/// Which runtime a system binds to when it is first used.
#[derive(Debug)]
pub(crate) enum RuntimeChoice {
    Given(Handle),
    /// The runtime of the first use. Outside of any, the one in which the system was created.
    Current {
        created_in: Option<Handle>,
    },
}

impl RuntimeChoice {
    fn handle(&self) -> Option<Handle> {
        match self {
            Self::Given(handle) => Some(handle.clone()),
            Self::Current { created_in } => {
                Handle::try_current().ok().or_else(|| created_in.clone())
            }
        }
    }
}

/// System-wide counters. Terminated actors add their counts here, so the totals never decrease.
#[derive(Debug, Default)]
pub(crate) struct Totals {
    pub(crate) spawned: AtomicU64,
    pub(crate) handled: AtomicU64,
    pub(crate) failed: AtomicU64,
    pub(crate) restarts: AtomicU64,
    /// The timers and tasks that were refused because their actor was at its limit.
    pub(crate) limit_refusals: AtomicU64,
    #[cfg(feature = "remote")]
    pub(crate) streams: StreamTotals,
    /// The published messages that currently wait to be sent to other nodes.
    #[cfg(feature = "remote")]
    pub(crate) in_outboxes: AtomicU64,
}

/// Counters for the streams that cross nodes.
#[cfg(feature = "remote")]
#[derive(Debug, Default)]
pub(crate) struct StreamTotals {
    /// The streams that this system has sent to other nodes and still serves.
    pub(crate) active: AtomicU64,
    pub(crate) items_sent: AtomicU64,
    /// The streams from other nodes that ended with an error.
    pub(crate) failures: AtomicU64,
}

/// The source of the wall-clock time.
pub(crate) struct WallClock(pub(crate) Box<dyn Fn() -> SystemTime + Send + Sync>);

impl Default for WallClock {
    #[expect(
        clippy::disallowed_methods,
        reason = "all components read the wall clock through this"
    )]
    fn default() -> Self {
        Self(Box::new(SystemTime::now))
    }
}

impl fmt::Debug for WallClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WallClock").finish_non_exhaustive()
    }
}

type RuntimeReadyHook = Box<dyn FnOnce(&Handle) + Send>;

impl Environment {
    pub(crate) fn new(
        name: String,
        seed: [u8; 32],
        stop_grace: Duration,
        kill_grace: Duration,
        spawner: TaskSpawner,
        thresholds: Thresholds,
    ) -> Self {
        let origin = Instant::now();
        let timer_driver = Arc::new(TimerDriver::new(origin));
        let (fatal, _) = watch_channel::channel(None);

        Self {
            name,
            watchdog: Watchdog::new(thresholds, &timer_driver),
            timer_driver,
            dead_letters: DeadLetterSink::default(),
            default_timeout: DEFAULT_TIMEOUT,
            stop_grace,
            kill_grace,
            limits: Limits::default(),
            services: ServiceRegistry::new(MAX_SERVICES),
            groups: ServiceRegistry::new(MAX_GROUPS),
            origin,
            wall_clock: WallClock::default(),
            tracer: Tracer::default(),
            rng: Mutex::new(ChaCha12Rng::from_seed(seed)),
            next_id: AtomicU64::new(0),
            unawaited_spawns: AtomicU64::new(0),
            runtime: OnceLock::new(),
            runtime_choice: RuntimeChoice::Current {
                created_in: Handle::try_current().ok(),
            },
            spawner,
            on_runtime_ready: Mutex::new(None),
            abandoned: Mutex::new(Vec::new()),
            handles: AtomicUsize::new(0),
            shutdown: Mutex::new(ShutdownState::default()),
            start_shutdown: OnceLock::new(),
            losses: Losses::default(),
            fatal,
            shutdown_on_fatal_error: true,
            world: World::Real,
            totals: Totals::default(),
        }
    }

    /// Returns the system's runtime. The system binds to it on the first call that finds one with
    /// timers enabled.
    pub(crate) fn runtime(&self) -> Option<&Handle> {
        if self.runtime.get().is_none() {
            let handle = self.runtime_choice.handle()?;
            let _entered = handle.enter();

            // Creating a timer is the only way to detect the time driver: it panics without one.
            catch_panic(|| drop(sleep(Duration::ZERO))).ok()?;

            if self.runtime.set(handle.clone()).is_ok() {
                self.timer_driver.start(&handle);
                let hook = self.on_runtime_ready.lock().take();
                if let Some(hook) = hook {
                    hook(&handle);
                }
            }
        }

        self.runtime.get()
    }

    /// Sets the callback that runs once the system is bound to a runtime.
    pub(crate) fn set_on_runtime_ready(&self, hook: impl FnOnce(&Handle) + Send + 'static) {
        *self.on_runtime_ready.lock() = Some(Box::new(hook));
    }

    /// Records a fatal error, unless there is one already, and starts the shutdown.
    pub(crate) fn fail(&self, failure: &Failure) {
        {
            // The lock makes the check and the update one step.
            let _shutdown = self.shutdown.lock();
            if self.fatal.get().is_some() {
                return;
            }
            self.fatal.replace(Some(failure.clone()));
        }

        let next = if self.shutdown_on_fatal_error {
            "shutting down the system"
        } else {
            "the system keeps running because `shutdown_on_fatal_error` is disabled"
        };
        logging::error!(
            system = self.name,
            failure = format_args!("{failure:#}"),
            "fatal error; {next}"
        );

        if self.shutdown_on_fatal_error
            && let Some(start_shutdown) = self.start_shutdown.get()
        {
            start_shutdown();
        }
    }

    pub(crate) fn next_id(&self) -> ActorId {
        ActorId::new(self.next_id.fetch_add(1, Ordering::Relaxed))
    }

    pub(crate) fn random(&self) -> u64 {
        self.rng.lock().next_u64()
    }

    /// Returns a random number in `[0, 1)`.
    pub(crate) fn jitter(&self) -> f64 {
        // An `f64` has 53 bits of precision, so this uses the top 53 random bits.
        (self.random() >> 11) as f64 / (1u64 << 53) as f64
    }

    /// Returns the time since the system was created.
    pub(crate) fn uptime(&self) -> Duration {
        self.origin.elapsed()
    }
}
