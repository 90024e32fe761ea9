//! [`AnyBackend`]: the interface between a log and the built-in Raft or an external store.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use greenroom::System;
use greenroom_machine::NodeName;
use greenroom_protocols_core::gossip::MemberId;
use greenroom_protocols_core::raft::{GroupId, MemberKind};
use tokio::time::sleep;

use super::any_state::{AnyRead, AnyValue};
use super::error::ProposeError;
use super::leader::lease::{LeaderInfo, LeaderLease};

/// How often a backend that cannot report its changes is assumed to have changed.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What runs a [`ReplicatedLog`](super::ReplicatedLog) on one node. It does not have the type of
/// the state machine, so that it is compiled once.
///
/// The methods do not wait for a leader election. While there is no leader they return
/// [`ProposeError::NoLeader`], and the log retries.
pub(super) trait AnyBackend: Any + Debug + Send + Sync {
    /// The caller has verified that `command` decodes.
    fn propose(&self, command: Bytes) -> BoxFuture<'_, Result<AnyValue, ProposeError>>;

    /// Runs `read` once the local state has every entry that was committed before this call.
    fn read(&self, read: AnyRead) -> BoxFuture<'_, Result<(), ProposeError>>;

    /// Runs `read` on the local state as it is, without contacting another node.
    fn read_local(&self, read: AnyRead) -> BoxFuture<'_, Result<(), ProposeError>>;

    fn leader(&self) -> BoxFuture<'_, Result<Option<LeaderInfo>, ProposeError>>;

    /// See [`ReplicatedLog::changed`](super::ReplicatedLog::changed).
    fn changed(&self) -> BoxFuture<'static, ()> {
        Box::pin(sleep(POLL_INTERVAL))
    }

    /// Like `changed`, for a caller that only waits for the local state to change.
    fn applied(&self) -> BoxFuture<'static, ()> {
        self.changed()
    }

    fn lease(&self) -> &Arc<LeaderLease>;

    /// Returns the scope of the fencing tokens of the leader in `term`, if it is known.
    fn token_scope(&self, _term: u64) -> Option<GroupId> {
        None
    }

    fn system(&self) -> &System;

    /// Waits until the replica has started or has failed to. Until then, `lease` is a placeholder.
    fn started(&self) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }

    /// Returns a new seed for the jitter of a retry loop.
    fn jitter_seed(&self) -> u64 {
        self.system().random()
    }

    /// Announces that the health in the lease may have changed.
    fn health_changed(&self) {}

    /// Returns whether another node would take over if this leader resigned.
    fn has_successor(&self) -> BoxFuture<'_, bool> {
        Box::pin(ready(false))
    }

    /// Returns whether the backend knows that `member` has stopped all of its actors.
    fn has_exited(&self, _member: &MemberId) -> bool {
        false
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
