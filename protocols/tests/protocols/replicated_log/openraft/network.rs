//! [`TestNetwork`]: an in-memory network between openraft replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use greenroom_protocols::replicated_log::StateMachine;
use greenroom_protocols::replicated_log::openraft::Openraft;
use openraft::error::{InstallSnapshotError, RPCError, RaftError, RemoteError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::{BasicNode, Raft, RaftNetwork, RaftNetworkFactory};
use parking_lot::Mutex;

use super::TestTypeConfig;

/// An in-memory network in which nodes can be isolated.
pub(super) struct TestNetwork<A: StateMachine>(Arc<Mutex<State<A>>>);

struct State<A: StateMachine> {
    replicas: BTreeMap<u64, Replica<A>>,
    isolated: BTreeSet<u64>,
}

type Replica<A> = (Raft<TestTypeConfig>, Openraft<A, TestTypeConfig>);

/// One node's access to the network.
pub(super) struct Endpoint<A: StateMachine>(u64, TestNetwork<A>);

/// A connection to another node.
pub(super) struct Connection<A: StateMachine>(u64, Endpoint<A>);

impl<A: StateMachine> TestNetwork<A> {
    pub(super) fn add(
        &self,
        id: u64,
        raft: Raft<TestTypeConfig>,
        replica: Openraft<A, TestTypeConfig>,
    ) {
        self.0.lock().replicas.insert(id, (raft, replica));
    }

    pub(super) fn endpoint(&self, id: u64) -> Endpoint<A> {
        Endpoint(id, self.clone())
    }

    pub(super) fn isolate(&self, id: u64) {
        self.0.lock().isolated.insert(id);
    }

    pub(super) fn heal(&self) {
        self.0.lock().isolated.clear();
    }
}

impl<A: StateMachine> Endpoint<A> {
    pub(super) fn connect(&self, target: u64) -> Result<Replica<A>, Unreachable> {
        let state = self.1.0.lock();
        let is_isolated = [self.0, target]
            .iter()
            .any(|id| state.isolated.contains(id));
        let replica = state
            .replicas
            .get(&target)
            .filter(|_| !is_isolated)
            .cloned();
        replica.ok_or_else(|| Unreachable::new(&io::Error::from(io::ErrorKind::HostUnreachable)))
    }
}

type RpcResult<T, E = openraft::error::Infallible> =
    Result<T, RPCError<u64, BasicNode, RaftError<u64, E>>>;

impl<A: StateMachine> Connection<A> {
    async fn call<T, E: std::error::Error>(
        &self,
        call: impl AsyncFnOnce(Raft<TestTypeConfig>) -> Result<T, RaftError<u64, E>>,
    ) -> RpcResult<T, E> {
        let Self(to, endpoint) = self;
        let (raft, _) = endpoint.connect(*to)?;
        let response = call(raft).await;
        // Drops the response if either node was isolated during the call.
        endpoint.connect(*to)?;
        response.map_err(|error| RemoteError::new(*to, error).into())
    }
}

impl<A: StateMachine> RaftNetwork<TestTypeConfig> for Connection<A> {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TestTypeConfig>,
        _: RPCOption,
    ) -> RpcResult<AppendEntriesResponse<u64>> {
        self.call(async |raft| raft.append_entries(request).await)
            .await
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<TestTypeConfig>,
        _: RPCOption,
    ) -> RpcResult<InstallSnapshotResponse<u64>, InstallSnapshotError> {
        self.call(async |raft| raft.install_snapshot(request).await)
            .await
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        _: RPCOption,
    ) -> RpcResult<VoteResponse<u64>> {
        self.call(async |raft| raft.vote(request).await).await
    }
}

impl<A: StateMachine> RaftNetworkFactory<TestTypeConfig> for Endpoint<A> {
    type Network = Connection<A>;

    async fn new_client(&mut self, target: u64, _: &BasicNode) -> Connection<A> {
        Connection(target, self.clone())
    }
}

impl<A: StateMachine> Clone for TestNetwork<A> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<A: StateMachine> Clone for Endpoint<A> {
    fn clone(&self) -> Self {
        self.1.endpoint(self.0)
    }
}

impl<A: StateMachine> Default for TestNetwork<A> {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(State {
            replicas: BTreeMap::new(),
            isolated: BTreeSet::new(),
        })))
    }
}
