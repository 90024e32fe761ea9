//! How a node gives up the leadership of a log, for a while or for good.

use std::sync::Arc;
use std::time::Duration;

use greenroom::{ShutdownPhase, System};
use greenroom_protocols_core::Health;
use tokio::time::timeout;

use super::any_backend::AnyBackend;
use super::handle::ReplicatedLog;
use super::state_machine::StateMachine;

/// How long a resignation waits for the singletons, and then for the successor. Both usually take
/// milliseconds, and the node is no worse off than in a crash if it goes on without them.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the node then stays for the election, which may need its vote.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(3);

/// The time between two checks that the successor is still there, which no event announces.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl<A: StateMachine> ReplicatedLog<A> {
    /// Sets the health with which this node stands for election. A leader hands over to a node that
    /// it [yields to](Health::yields_to), and stays if there is none. A `Cluster` calls this for
    /// all its logs. It has no effect on a [custom backend](Self::from_backend).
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
        self.0.lease().set_health(health);
        self.0.health_changed();
    }

    /// Makes this node [withdrawn](Health::Withdrawn) for good. If it is the leader and another
    /// node can take over, this stops its singletons gracefully and waits until it has handed over,
    /// for up to 10 s each, and up to 3 s more until another node is elected. The replica keeps
    /// running. A system shutdown does this before it stops any actor.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the singletons may have stopped while the node still leads. Call it again.
    pub async fn resign(&self) {
        resign(&*self.0).await;
    }
}

async fn resign(log: &dyn AnyBackend) {
    let lease = log.lease();
    let must_hand_over = async || lease.is_elected() && log.has_successor().await;
    let had_successor = timeout(STEP_TIMEOUT, must_hand_over()).await == Ok(true);
    if had_successor {
        _ = timeout(STEP_TIMEOUT, lease.stop_singletons()).await;
    }
    lease.resign();
    log.health_changed();
    let hand_over = async {
        loop {
            let changed = lease.changed();
            if !must_hand_over().await {
                return;
            }
            _ = timeout(CHECK_INTERVAL, changed).await;
        }
    };
    if timeout(STEP_TIMEOUT, hand_over).await.is_err() {
        tracing::warn!(?log, "no other node has taken over the leadership");
    }
    let election = async {
        loop {
            let changed = log.changed();
            if !had_successor || !matches!(log.leader().await, Ok(None)) {
                return;
            }
            _ = timeout(CHECK_INTERVAL, changed).await;
        }
    };
    _ = timeout(ELECTION_TIMEOUT, election).await;
}

pub(super) fn resign_on_shutdown(system: &System, log: &Arc<dyn AnyBackend>) {
    let log = Arc::downgrade(log);
    let hook = async move || {
        if let Some(log) = log.upgrade() {
            resign(&*log).await;
        }
    };
    system.on_shutdown(
        ShutdownPhase::Announce,
        "leadership",
        4 * STEP_TIMEOUT,
        hook,
    );
}
