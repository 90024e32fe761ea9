//! [`SingletonLease`]: what the election of a singleton needs of this node and of a log.

use std::sync::Arc;
use std::time::Duration;

use greenroom_protocols_core::raft::GroupId;
use greenroom_protocols_core::{Epoch, Health};

use super::lease::{LeaderLease, WorkGuard};
use crate::replicated_log::handle::ReplicatedLog;
use crate::replicated_log::state_machine::StateMachine;

/// The lease with which a singleton runs on this node, beside that of a log's leader.
#[derive(Debug)]
pub(crate) struct SingletonLease(Arc<LeaderLease>);

/// Makes a graceful stop wait until it is dropped.
pub(crate) struct StopBlocker(#[expect(dead_code, reason = "only dropped")] WorkGuard);

impl<A: StateMachine> ReplicatedLog<A> {
    /// Returns the scope of the fencing tokens of the leader in `term`, if the backend knows it.
    pub(crate) fn token_scope(&self, term: u64) -> Option<GroupId> {
        self.backend.token_scope(term)
    }
}

impl SingletonLease {
    pub(crate) fn new<A: StateMachine>(log: &ReplicatedLog<A>) -> Self {
        Self(log.backend.lease().for_singleton())
    }

    pub(crate) const fn lease(&self) -> &Arc<LeaderLease> {
        &self.0
    }

    /// Returns the token with which this node has the singleton, even if its lease has expired.
    pub(crate) fn token(&self) -> Option<u64> {
        self.0.tenure().map(|(epoch, _)| epoch.number())
    }

    /// Returns the term in which this node leads the log with a valid lease.
    pub(crate) fn own_term(&self) -> Option<u64> {
        Some(self.0.root().leadership()?.epoch()?.number())
    }

    /// Returns a future that completes when this node next gains or loses the log's leadership.
    pub(crate) fn leadership_changed(&self) -> impl Future<Output = ()> {
        self.0.root().changed()
    }

    /// Waits until this node does not lead the log.
    pub(crate) async fn stepped_down(&self) {
        let root = self.0.root();
        root.wait_until(|| !root.is_elected()).await;
    }

    /// Returns the health of this node as far as it concerns only this singleton.
    pub(crate) fn own_health(&self) -> Health {
        if self.0.is_impaired() {
            Health::Impaired
        } else {
            Health::Healthy
        }
    }

    /// Takes the singleton as `epoch` for as long as this node leads the log in `term`.
    pub(crate) fn hold_as_leader(&self, term: u64, epoch: Epoch<GroupId>) {
        self.0.root().share(term, &self.0, epoch);
    }

    /// Returns the time on the clock of [`LeaderLease::extend`].
    pub(crate) fn now(&self) -> Duration {
        self.0.now()
    }

    /// Returns `None` if the singleton is stopping already.
    pub(crate) fn block_stop(&self) -> Option<StopBlocker> {
        let work = self.0.singleton_work().expect("the lease is a singleton's");
        let guard = self.0.root().start_work(work, Duration::ZERO);
        guard.map(StopBlocker)
    }
}
