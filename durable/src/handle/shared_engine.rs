//! [`SharedEngine`]: locks an [`Engine`], calls it, unlocks it, and performs the effects.

use std::sync::{Arc, Weak};
use std::time::Duration;

use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::Instant;

use super::invariant_checks::InvariantChecks;
use super::node::NodeContext;
use crate::attempt::TaskKind;
use crate::config::DurableConfig;
use crate::effects::{Action, Wakeup};
use crate::engine::Engine;
use crate::invariant::Violation;
use crate::losses::Losses;
use crate::shard::commit::Progress;
use crate::shard::context::MessageIds;
use crate::shard::settings::Settings;
use crate::store::task_records::TaskSummary;
use crate::wall_time::{Now, WallTime};

const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The engine of one type, for the tasks and actors that share it.
pub(crate) struct SharedEngine {
    engine: Mutex<Engine>,
    pub(crate) node: Arc<NodeContext>,
    pub(crate) settings: Arc<Settings>,
    pub(crate) ids: Arc<MessageIds>,
    signals: Signals,
    warnings: Mutex<WarningLimiter<&'static str>>,
    started_at: Instant,
    checks: InvariantChecks,
    this: Weak<Self>,
}

/// One for each [`Wakeup`], except for the writers, which serve all types.
#[derive(Default)]
struct Signals {
    availability: Notify,
    expiry: Notify,
    sender: Notify,
    task_runner: Notify,
    permits: Notify,
    partitions: Vec<PartitionSignals>,
}

#[derive(Default)]
struct PartitionSignals {
    claims: Notify,
    reads: Notify,
    timers: Notify,
    projectors: Notify,
}

impl SharedEngine {
    pub(crate) fn new(
        node: &Arc<NodeContext>,
        name: &str,
        config: DurableConfig,
        task_kinds: &[TaskKind],
    ) -> Arc<Self> {
        let settings = Arc::new(Settings::new(name, config, &*node.store, &node.partitions));
        let ids = Arc::default();
        let engine = Engine::new(
            &settings,
            &ids,
            task_kinds,
            &node.memory.work,
            node.system.random(),
        );

        Arc::new_cyclic(|this| Self {
            engine: Mutex::new(engine),
            node: Arc::clone(node),
            settings,
            ids,
            signals: Signals {
                partitions: node.partitions.defaults(),
                ..Signals::default()
            },
            warnings: Mutex::new(WarningLimiter::new(WARNING_INTERVAL)),
            started_at: Instant::now(),
            checks: InvariantChecks::default(),
            this: Weak::clone(this),
        })
    }

    /// Runs `transition` under the lock, and then its effects. Read the time before the call,
    /// because the wall clock takes a lock and can log.
    pub(crate) fn update<T>(&self, transition: impl FnOnce(&mut Engine) -> T) -> T {
        let mut engine = self.engine.lock();
        let result = transition(&mut engine);
        self.finish(engine);
        result
    }

    pub(crate) fn read<T>(&self, query: impl FnOnce(&Engine) -> T) -> T {
        query(&self.engine.lock())
    }

    /// Returns a future that completes at the next `wakeup`.
    ///
    /// Create it before asking the engine, or a wake-up that has several listeners can be missed.
    pub(crate) fn woken(&self, wakeup: Wakeup) -> Notified<'_> {
        self.signal(wakeup).notified()
    }

    pub(crate) fn name(&self) -> &Arc<str> {
        &self.settings.name
    }

    pub(crate) fn config(&self) -> &DurableConfig {
        &self.settings.config
    }

    pub(crate) fn now(&self) -> Now {
        Now {
            uptime: self.uptime(),
            wall: self.wall_time(),
        }
    }

    pub(crate) fn uptime(&self) -> Duration {
        self.started_at.elapsed()
    }

    /// Returns the instant of `uptime`, unless that is too far away to matter.
    pub(crate) fn instant_of(&self, uptime: Duration) -> Option<Instant> {
        self.started_at.checked_add(uptime)
    }

    pub(crate) fn wall_time(&self) -> WallTime {
        WallTime::from(self.node.sharding.wall_time())
    }

    /// Returns whether an attempt of `task` may have run before its current one.
    pub(crate) fn earlier_progress(&self, task: &TaskSummary) -> Progress {
        let may_be_lost = Losses::of(&self.node.sharding).may_include(task.seed.earliest);
        if task.attempts > 0 || may_be_lost {
            Progress::MayHaveRun
        } else {
            Progress::NotStarted
        }
    }

    /// Returns the number of suppressed warnings, if one of this `kind` may be logged now.
    pub(crate) fn admit_warning(&self, kind: &'static str) -> Option<u64> {
        self.warnings.lock().admit_key(kind)
    }

    /// Ends a transition. It is not generic, so that it is compiled once.
    fn finish(&self, mut engine: MutexGuard<'_, Engine>) {
        let effects = engine.take_effects();
        let violation = self
            .checks
            .run(&self.node, || engine.size(), || engine.check_invariants());
        drop(engine);

        self.report_violation(violation);
        for wakeup in effects.wakeups {
            self.wake(wakeup);
        }
        for action in effects.actions {
            self.perform(action);
        }
    }

    pub(crate) fn report_violation(&self, violation: Option<Violation>) {
        if let Some(Violation(invariant)) = violation
            && let Some(observer) = self.node.on_violation.get()
        {
            let name = self.name();
            observer(format!("{name:?} breaks the invariant that {invariant}"));
        }
    }

    fn wake(&self, wakeup: Wakeup) {
        match wakeup {
            Wakeup::Writer(partition) => {
                self.node.writer_queues[partition].push_back(Weak::clone(&self.this));
            }
            Wakeup::Availability | Wakeup::Projectors(_) => self.signal(wakeup).notify_waiters(),
            _ => self.signal(wakeup).notify_one(),
        }
    }

    fn signal(&self, wakeup: Wakeup) -> &Notify {
        let signals = &self.signals;
        match wakeup {
            Wakeup::Availability => &signals.availability,
            Wakeup::Writer(partition) => &self.node.writer_queues[partition].added,
            Wakeup::Claims(partition) => &signals.partitions[partition].claims,
            Wakeup::Reads(partition) => &signals.partitions[partition].reads,
            Wakeup::Timers(partition) => &signals.partitions[partition].timers,
            Wakeup::Projectors(partition) => &signals.partitions[partition].projectors,
            Wakeup::Expiry => &signals.expiry,
            Wakeup::Sender => &signals.sender,
            Wakeup::TaskRunner => &signals.task_runner,
            Wakeup::Permits => &signals.permits,
        }
    }

    fn perform(&self, action: Action) {
        match action {
            Action::Answer(waiter, result) => waiter(result),
            Action::Reply(reply, result) => reply.send(result),
            Action::DropReply(reply) => drop(reply),
            Action::Interrupt(attempt) => attempt.abort(),
            // Each is logged, because an effect may have happened of which nothing else knows.
            Action::LogUnnoticed(task) => logging::warn!(
                entity_type = &**self.name(),
                key = &*task.entity,
                task = task.name,
                idempotency_key = task.idempotency_key(),
                error = task.error,
                "a task without a handler has not succeeded"
            ),
            Action::LogHeldErasure(held) => {
                let cause = held.cause.describe();
                if let Some(suppressed) = self.admit_warning(cause) {
                    logging::warn!(
                        entity_type = &**self.name(),
                        projection = &*held.projection,
                        cause,
                        remedy = held.remedy(self.name()),
                        suppressed,
                        "a projection holds up the erasure of deleted entities"
                    );
                }
            }
        }
    }
}
