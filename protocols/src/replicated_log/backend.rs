//! [`ConsensusBackend`]: the interface between a [`ReplicatedLog`] and its consensus engine.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::future::ready;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::MemberKind;
use serde::{Deserialize, Serialize};

use super::error::ProposeError;
#[cfg(doc)]
use super::handle::ReplicatedLog;
use super::leader_lease::LeaderLease;
use super::state_machine::StateMachine;

/// A consensus engine that runs a [`ReplicatedLog`] on one node, in place of the built-in Raft of
/// [`ReplicatedLog::builder`]. Pass it to [`ReplicatedLog::from_backend`].
///
/// The methods do not wait for a leader election. While there is no leader they must return
/// [`ProposeError::NoLeader`], and the log retries.
pub trait ConsensusBackend<A: StateMachine>: Any + Debug + Send + Sync {
    /// Replicates `command` through the leader, which may be another node, and returns the state
    /// machine's response. The command is a [`codec`](greenroom::codec) record. The engine must
    /// reject one that does not decode, before it appends it.
    fn propose(&self, command: Bytes) -> BoxFuture<'_, Result<A::Response, ProposeError>>;

    /// Runs `read` on the local state machine once it has applied every entry that was committed
    /// before this call.
    fn read(&self, read: ReadFn<A>) -> BoxFuture<'_, Result<(), ProposeError>>;

    /// Runs `read` on the local state machine as it is, without contacting another node. The state
    /// must contain only committed commands. Default: fails with
    /// [`ProposeError::LocalReadUnsupported`].
    fn read_local(&self, read: ReadFn<A>) -> BoxFuture<'_, Result<(), ProposeError>> {
        drop(read);
        Box::pin(ready(Err(ProposeError::LocalReadUnsupported)))
    }

    /// Returns the leader as last known to this node.
    fn leader(&self) -> BoxFuture<'_, Result<Option<LeaderInfo>, ProposeError>>;

    /// Returns this node's leader lease, which the engine must keep up to date.
    fn lease(&self) -> &Arc<LeaderLease>;

    /// Reconfigures the log to consist of `members`, each of which must already be a member or a
    /// learner. See [`ReplicatedLog::change_membership`].
    fn change_membership(
        &self,
        members: BTreeMap<NodeName, MemberKind>,
    ) -> BoxFuture<'_, Result<(), ProposeError>>;
}

/// The leader of a replicated log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderInfo {
    /// The name of the leader's node.
    pub node: String,
    /// The leader's term. Terms increase with each election, and each has at most one leader.
    pub term: u64,
}

/// A closure that reads the state machine.
pub type ReadFn<A> = Box<dyn FnOnce(&A) + Send>;
