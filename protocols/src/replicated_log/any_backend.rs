//! [`AnyBackend`]: a [`ConsensusBackend`] without the type of its state machine.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::MemberKind;
use tokio::time::sleep;

use super::any_state::{AnyRead, AnyValue};
use super::backend::{ConsensusBackend, LeaderInfo};
use super::error::ProposeError;
use super::leader_lease::LeaderLease;
use super::state_machine::StateMachine;

/// How often a backend that cannot report its changes is assumed to have changed.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The methods of a [`ConsensusBackend`]. The built-in backends implement only this trait, so that
/// they are compiled once.
pub(super) trait AnyBackend: Any + Debug + Send + Sync {
    /// The caller has verified that `command` decodes.
    fn propose(&self, command: Bytes) -> BoxFuture<'_, Result<AnyValue, ProposeError>>;

    fn read(&self, read: AnyRead) -> BoxFuture<'_, Result<(), ProposeError>>;

    fn read_local(&self, read: AnyRead) -> BoxFuture<'_, Result<(), ProposeError>>;

    fn leader(&self) -> BoxFuture<'_, Result<Option<LeaderInfo>, ProposeError>>;

    /// See [`ReplicatedLog::changed`](super::ReplicatedLog::changed).
    fn changed(&self) -> BoxFuture<'static, ()> {
        Box::pin(sleep(POLL_INTERVAL))
    }

    fn lease(&self) -> &Arc<LeaderLease>;

    /// Returns a new seed for the jitter of a retry loop.
    fn jitter_seed(&self) -> u64;

    /// Announces that the health in the lease may have changed.
    fn health_changed(&self) {}

    /// Returns whether another node would take over if this leader resigned.
    fn has_successor(&self) -> BoxFuture<'_, bool> {
        Box::pin(ready(false))
    }

    /// Returns the longest time until an election starts. The default is etcd's shortest TTL.
    fn election_timeout(&self) -> Duration {
        Duration::from_secs(2)
    }

    fn change_membership(
        &self,
        members: BTreeMap<NodeName, MemberKind>,
    ) -> BoxFuture<'_, Result<(), ProposeError>>;
}

/// A backend that the application has implemented, and the last seed for its jitter. It belongs to
/// no system, so the seeds are consecutive.
pub(super) struct CustomBackend<A: StateMachine>(
    pub(super) Box<dyn ConsensusBackend<A>>,
    pub(super) AtomicU64,
);

impl<A: StateMachine> AnyBackend for CustomBackend<A> {
    fn jitter_seed(&self) -> u64 {
        self.1.fetch_add(1, Ordering::Relaxed)
    }

    fn propose(&self, command: Bytes) -> BoxFuture<'_, Result<AnyValue, ProposeError>> {
        let response = self.0.propose(command);
        Box::pin(async move { Ok(Box::new(response.await?) as AnyValue) })
    }

    fn read(&self, read: AnyRead) -> BoxFuture<'_, Result<(), ProposeError>> {
        self.0.read(Box::new(move |state: &A| read(state)))
    }

    fn read_local(&self, read: AnyRead) -> BoxFuture<'_, Result<(), ProposeError>> {
        self.0.read_local(Box::new(move |state: &A| read(state)))
    }

    fn leader(&self) -> BoxFuture<'_, Result<Option<LeaderInfo>, ProposeError>> {
        self.0.leader()
    }

    fn lease(&self) -> &Arc<LeaderLease> {
        self.0.lease()
    }

    fn change_membership(
        &self,
        members: BTreeMap<NodeName, MemberKind>,
    ) -> BoxFuture<'_, Result<(), ProposeError>> {
        self.0.change_membership(members)
    }
}

impl<A: StateMachine> Debug for CustomBackend<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
