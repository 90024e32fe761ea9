//! [`LocalLocks`]: this node's callers of a lock table, and how a shutdown ends them.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::{Actor, ActorResult, Context, ShutdownPhase, SpawnError, StopReason};
use greenroom_resilience::logging;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;

use super::table::Locks;
use super::waiting_room::WaitingRoom;
use crate::replicated_log::ReplicatedLog;

/// How long a stopping node waits for the release of a lock, which outlasts an election. Without a
/// quorum, the lock expires instead.
pub(super) const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// What the callers of one lock table on this node share.
#[derive(Default)]
pub(super) struct LocalLocks {
    pub(super) room: Arc<WaitingRoom>,
    /// What stands for this node in the queues: its name if others wake it, and otherwise a number.
    pub(super) node: OnceLock<String>,
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    stage: Stage,
    /// The number of tasks that are running under a lock.
    tasks: usize,
    /// The number of tickets that have not been released.
    tickets: usize,
}

/// How far the shutdown has come.
#[derive(Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    #[default]
    Running,
    /// The tasks are asked to finish. Actors can still acquire locks for their remaining work.
    Announced,
    /// No lock is acquired any more, and the tasks can finish.
    Stopping,
    /// The remaining tasks are cancelled.
    Overdue,
}

/// What a shutdown waits for.
#[derive(Clone, Copy)]
pub(super) enum Usage {
    Task,
    Ticket,
}

/// Counts a [`Usage`] until it is dropped.
pub(super) struct UsageGuard {
    locks: Arc<LocalLocks>,
    usage: Usage,
}

impl State {
    const fn count(&mut self, usage: Usage) -> &mut usize {
        match usage {
            Usage::Task => &mut self.tasks,
            Usage::Ticket => &mut self.tickets,
        }
    }
}

impl LocalLocks {
    pub(super) fn of(log: &ReplicatedLog<Locks>) -> &Arc<Self> {
        log.observations()
    }

    pub(super) fn track(self: &Arc<Self>, usage: Usage) -> UsageGuard {
        *self.state.lock().count(usage) += 1;
        let locks = Arc::clone(self);
        UsageGuard { locks, usage }
    }

    /// Waits until the shutdown has reached `stage`.
    pub(super) async fn reached(&self, stage: Stage) {
        self.wait_for(|state| state.stage >= stage).await;
    }

    fn enter(&self, stage: Stage) {
        let mut state = self.state.lock();
        state.stage = state.stage.max(stage);
        drop(state);

        self.changed.notify_waiters();
    }

    async fn wait_for(&self, condition: impl Fn(&State) -> bool) {
        loop {
            let changed = self.changed.notified();
            if condition(&self.state.lock()) {
                return;
            }
            changed.await;
        }
    }
}

impl Drop for UsageGuard {
    fn drop(&mut self) {
        let mut state = self.locks.state.lock();
        *state.count(self.usage) -= 1;

        // Only a shutdown waits for the counts.
        if state.stage != Stage::Running {
            self.locks.changed.notify_waiters();
        }
    }
}

/// Makes a shutdown wait for the tasks that hold a lock of `log`, and for the release of the locks.
/// A `Cluster` does this for each lock table.
///
/// Call it right after the start of the log. Actors stop in reverse start order, so the wait then
/// comes after the actors that use the locks, and before the replica.
///
/// # Errors
///
/// Returns a [`SpawnError`] if the system is shutting down.
///
/// # Cancel safety
///
/// If cancelled, it has no effect.
pub fn release_at_shutdown(log: &ReplicatedLog<Locks>) -> BoxFuture<'_, Result<(), SpawnError>> {
    Box::pin(async move {
        let system = log.system();
        let hook_grace = system.stop_grace().saturating_add(RELEASE_TIMEOUT * 2);
        let releaser = Releaser(Arc::clone(LocalLocks::of(log)));
        system.spawn_value(releaser).stop_grace(hook_grace).await?;

        // A holder can be an actor or a leader's task, for which the shutdown waits before that.
        let locks = Arc::clone(LocalLocks::of(log));
        let announce = async move || locks.enter(Stage::Announced);
        system.on_shutdown(ShutdownPhase::Announce, "locks", RELEASE_TIMEOUT, announce);
        Ok(())
    })
}

/// An actor that exists only for its place in the order of a shutdown.
struct Releaser(Arc<LocalLocks>);

impl Actor for Releaser {
    type Msg = ();

    async fn handle(&mut self, (): (), _: &mut Context<Self>) -> ActorResult {
        Ok(())
    }

    async fn stopped(&mut self, _: StopReason, ctx: &mut Context<Self>) -> ActorResult {
        let locks = &self.0;
        let stop_grace = ctx.system().stop_grace();

        locks.enter(Stage::Stopping);
        let finished = timeout(stop_grace, locks.wait_for(|state| state.tasks == 0)).await;
        if finished.is_err() {
            logging::warn!(
                ?stop_grace,
                "a task that holds a lock has not finished in time, and is cancelled; let it \
                 return after `LockLease::stopping`, or raise `SystemBuilder::stop_grace`"
            );
        }

        locks.enter(Stage::Overdue);
        let released = timeout(RELEASE_TIMEOUT, locks.wait_for(|state| state.tickets == 0)).await;
        if released.is_err() {
            logging::warn!("failed to release a lock in a shutdown; it stays taken for its TTL");
        }

        Ok(())
    }
}
