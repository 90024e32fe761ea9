//! [`AdminState`]: the components of a node that an operator can control, without their types.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use futures::FutureExt;
use futures::future::BoxFuture;
use greenroom::{ActorRef, AdminToken, AskError};
use greenroom_protocols::replicated_log::{
    MemberKind, NodeName, ProposeError, RaftStatus, ReplicaId, ReplicatedLog, ReplicatedLogExt,
    StateMachine,
};
use greenroom_protocols::two_phase::{
    Decision, InDoubt, Participant, ResourceManager, TransactionId,
};
use parking_lot::Mutex;

use super::admin_agent::AgentMsg;

#[derive(Default)]
pub(crate) struct AdminState {
    pub(crate) address: OnceLock<SocketAddr>,
    pub(crate) token: OnceLock<AdminToken>,
    pub(crate) agent: OnceLock<ActorRef<AgentMsg>>,
    /// The logs that run on the embedded Raft.
    pub(crate) replicas: Mutex<BTreeMap<String, Arc<dyn AnyReplica>>>,
    pub(crate) participants: Mutex<BTreeMap<String, Arc<dyn AnyParticipant>>>,
    /// The results of the last verification of the replicas. `None` for one that is running.
    pub(crate) verified: Mutex<BTreeMap<String, Option<Result<u64, ProposeError>>>>,
}

pub(crate) trait AnyReplica: Send + Sync {
    fn status(&self) -> BoxFuture<'_, Result<RaftStatus, ProposeError>>;

    fn transfer_leader(&self, to: ReplicaId) -> BoxFuture<'_, Result<(), ProposeError>>;

    fn verify(&self) -> BoxFuture<'_, Result<u64, ProposeError>>;

    fn set_members(
        &self,
        members: BTreeMap<NodeName, MemberKind>,
    ) -> BoxFuture<'_, Result<(), ProposeError>>;
}

pub(crate) trait AnyParticipant: Send + Sync {
    fn list(&self) -> BoxFuture<'_, Result<Vec<InDoubt>, AskError>>;

    fn resolve(&self, id: TransactionId, decision: Decision)
    -> BoxFuture<'_, Result<(), AskError>>;
}

impl AdminState {
    pub(crate) fn add_log<A: StateMachine>(&self, name: &str, log: &ReplicatedLog<A>) {
        if log.raft_handle().is_some() {
            self.add_replica(name, Arc::new(log.clone()));
        }
    }

    fn add_replica(&self, name: &str, replica: Arc<dyn AnyReplica>) {
        self.replicas.lock().insert(name.to_owned(), replica);
    }

    pub(crate) fn remove_log(&self, name: &str) {
        // The binding makes the replica outlive the lock.
        let _removed = self.replicas.lock().remove(name);
    }

    pub(crate) fn add_participant<P: ResourceManager>(&self, name: &str, handle: &Participant<P>) {
        let handle = Arc::new(handle.clone());
        self.participants.lock().insert(name.to_owned(), handle);
    }
}

impl<A: StateMachine> AnyReplica for ReplicatedLog<A> {
    fn status(&self) -> BoxFuture<'_, Result<RaftStatus, ProposeError>> {
        let raft = self.raft_handle().expect("only Raft logs are added");
        raft.status().boxed()
    }

    fn transfer_leader(&self, to: ReplicaId) -> BoxFuture<'_, Result<(), ProposeError>> {
        let raft = self.raft_handle().expect("only Raft logs are added");
        raft.transfer_leader(to).boxed()
    }

    fn verify(&self) -> BoxFuture<'_, Result<u64, ProposeError>> {
        let raft = self.raft_handle().expect("only Raft logs are added");
        raft.verify().boxed()
    }

    fn set_members(
        &self,
        members: BTreeMap<NodeName, MemberKind>,
    ) -> BoxFuture<'_, Result<(), ProposeError>> {
        self.change_membership(members).boxed()
    }
}

impl<P: ResourceManager> AnyParticipant for Participant<P> {
    fn list(&self) -> BoxFuture<'_, Result<Vec<InDoubt>, AskError>> {
        self.in_doubt().boxed()
    }

    fn resolve(
        &self,
        id: TransactionId,
        decision: Decision,
    ) -> BoxFuture<'_, Result<(), AskError>> {
        self.resolve_heuristically(id, decision).boxed()
    }
}
