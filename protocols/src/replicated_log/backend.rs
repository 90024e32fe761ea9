//! [`ReplicatedLog`]: what a [`Log`] needs of the engine that keeps it.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::MemberKind;
use serde::{Deserialize, Serialize};

use super::error::ProposeError;
#[cfg(doc)]
use super::handle::ReplicatedLog;
use super::leadership::LeaderLease;
use super::state_machine::StateMachine;

/// What a [`Log`] needs of the engine that keeps it, at one node: the embedded Raft of
/// [`Log::of`], or another one, for [`Log::on`].
///
/// Nothing waits here for somebody to lead: what comes while nobody does is refused with
/// [`ProposeError::NoLeader`], and the log tries again.
pub trait ConsensusBackend<A: StateMachine>: Any + Debug + Send + Sync {
    /// Has a command carried out by all replicas, wherever the log is led, and says what came of
    /// it. The command is a [`codec`](greenroom::codec) record. The engine must refuse one that
    /// does not decode, before it appends it.
    fn propose(&self, command: Bytes) -> BoxFuture<'_, Result<A::Response, ProposeError>>;

    /// Looks at the application of this node once it has all that was committed before the call.
    fn read(&self, read: ReadFn<A>) -> BoxFuture<'_, Result<(), ProposeError>>;

    /// Who leads, as far as this node knows.
    fn leader(&self) -> BoxFuture<'_, Result<Option<LeaderInfo>, ProposeError>>;

    /// Until when this node leads, and in which epoch.
    fn lease(&self) -> &Arc<LeaderLease>;

    /// Lets these nodes keep the log from now on, of those that do or learn to; see
    /// [`Log::change`].
    fn change_membership(
        &self,
        members: BTreeMap<NodeName, MemberKind>,
    ) -> BoxFuture<'_, Result<(), ProposeError>>;
}

/// A node that leads a log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderInfo {
    /// Its name.
    pub node: String,
    /// In which term. It rises with each election, and no two nodes lead in the same.
    pub term: u64,
}

/// Looks at an application.
pub type ReadFn<A> = Box<dyn FnOnce(&A) + Send>;
