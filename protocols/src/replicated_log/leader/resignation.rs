//! How a node gives up the leadership of a log, for a while or for good.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use greenroom::{ShutdownPhase, System};
use greenroom_protocols_core::Health;
use greenroom_resilience::logging;
use tokio::time::timeout;

use super::lease::Work;
use crate::replicated_log::any_backend::AnyBackend;
use crate::replicated_log::handle::ReplicatedLog;
use crate::replicated_log::state_machine::StateMachine;

/// How many election timeouts each step of a resignation may take. They usually take milliseconds,
/// and the node is no worse off than in a crash if it goes on without one.
const TIMEOUTS_PER_STEP: u32 = 5;

/// The time between two checks that the successor is still there, which no event announces.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl<A: StateMachine> ReplicatedLog<A> {
    /// Sets the health with which this node stands for election. A leader hands over to a node that
    /// it [yields to](Health::yields_to), and stays if there is none. A `Cluster` calls this for
    /// all its logs.
    ///
    /// ```
    /// use greenroom::Health;
    /// use greenroom::replicated_log::{KeyValue, ReplicatedLog};
    ///
    /// fn prepare_for_maintenance(log: &ReplicatedLog<KeyValue>) {
    ///     log.set_health(Health::Withdrawn);
    /// }
    /// ```
    pub fn set_health(&self, health: Health) {
        self.backend.lease().set_health(health);
        self.backend.health_changed();
    }

    /// Makes this node [withdrawn](Health::Withdrawn) for good. If it is the leader and another
    /// node can take over, this stops its tasks and singletons gracefully, hands over, and waits
    /// until another node is elected. Each gets the system's [`stop_grace`](System::stop_grace),
    /// and each other step five election timeouts. The replica keeps running. A system shutdown
    /// does this before it stops any actor.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, they may have stopped while the node still leads. Call it again.
    pub async fn resign(&self) {
        resign(&*self.backend).await;
    }
}

async fn resign(log: &dyn AnyBackend) {
    let lease = log.lease();
    let limit = step_timeout(log);
    let must_hand_over = async || lease.is_elected() && log.has_successor().await;
    let had_successor = timeout(limit, must_hand_over()).await == Ok(true);
    // A singleton that runs apart from the leader can move to any other node that has started it.
    if had_successor || !lease.is_elected() && lease.runs_singleton() {
        lease.stop_all_work().await;
    }

    lease.resign();
    log.health_changed();

    let hand_over = wait_while(|| lease.changed(), must_hand_over);
    if timeout(limit, hand_over).await.is_err() {
        logging::warn!(?log, "no other node has taken over the leadership");
    }

    // The election may need this node's vote.
    let is_vacant = async || had_successor && matches!(log.leader().await, Ok(None));
    _ = timeout(limit, wait_while(|| log.changed(), is_vacant)).await;
}

fn step_timeout(log: &dyn AnyBackend) -> Duration {
    log.election_timeout().saturating_mul(TIMEOUTS_PER_STEP)
}

async fn wait_while<C: Future, F: Future<Output = bool>>(
    changed: impl Fn() -> C,
    condition: impl Fn() -> F,
) {
    loop {
        let changed = changed();
        if !condition().await {
            return;
        }
        _ = timeout(CHECK_INTERVAL, changed).await;
    }
}

pub(crate) fn resign_on_shutdown(system: &System, log: &Arc<dyn AnyBackend>) {
    let log = Arc::downgrade(log);
    let hook = async move || {
        if let Some(log) = log.upgrade() {
            // The tasks need their time to finish even if no other node can take over.
            join(log.lease().stop_work(Work::Task), resign(&*log)).await;
        }
    };

    // Each step has its own limit, and their number depends on that of the singletons.
    system.on_shutdown(ShutdownPhase::Announce, "leadership", Duration::MAX, hook);
}
