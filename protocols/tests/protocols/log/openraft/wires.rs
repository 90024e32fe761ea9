//! [`Wires`]: a network between replicas of openraft's.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use greenroom_protocols::log::Application;
use greenroom_protocols::log::openraft::Openraft;
use openraft::error::{InstallSnapshotError, RPCError, RaftError, RemoteError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::{BasicNode, Raft, RaftNetwork, RaftNetworkFactory};
use parking_lot::Mutex;

use super::Types;

/// A network in memory, from which nodes can be cut off.
pub(super) struct Wires<A: Application>(Arc<Mutex<State<A>>>);

struct State<A: Application> {
    replicas: BTreeMap<u64, Replica<A>>,
    cut: BTreeSet<u64>,
}

type Replica<A> = (Raft<Types>, Openraft<A, Types>);

/// The network as one node sees it.
pub(super) struct Wire<A: Application>(u64, Wires<A>);

/// The way to another node.
pub(super) struct Way<A: Application>(u64, Wire<A>);

impl<A: Application> Wires<A> {
    pub(super) fn add(&self, id: u64, raft: Raft<Types>, replica: Openraft<A, Types>) {
        self.0.lock().replicas.insert(id, (raft, replica));
    }

    pub(super) fn of(&self, id: u64) -> Wire<A> {
        Wire(id, self.clone())
    }

    pub(super) fn cut(&self, id: u64) {
        self.0.lock().cut.insert(id);
    }

    pub(super) fn mend(&self) {
        self.0.lock().cut.clear();
    }
}

impl<A: Application> Wire<A> {
    pub(super) fn reach(&self, other: u64) -> Result<Replica<A>, Unreachable> {
        let state = self.1.0.lock();
        let is_cut = [self.0, other].iter().any(|id| state.cut.contains(id));
        let replica = state.replicas.get(&other).filter(|_| !is_cut).cloned();
        replica.ok_or_else(|| Unreachable::new(&io::Error::from(io::ErrorKind::HostUnreachable)))
    }
}

type Answer<T, E = openraft::error::Infallible> =
    Result<T, RPCError<u64, BasicNode, RaftError<u64, E>>>;

impl<A: Application> Way<A> {
    async fn call<T, E: std::error::Error>(
        &self,
        call: impl AsyncFnOnce(Raft<Types>) -> Result<T, RaftError<u64, E>>,
    ) -> Answer<T, E> {
        let Self(to, wire) = self;
        let (raft, _) = wire.reach(*to)?;
        let answer = call(raft).await;
        // It may have been cut meanwhile.
        wire.reach(*to)?;
        answer.map_err(|error| RemoteError::new(*to, error).into())
    }
}

impl<A: Application> RaftNetwork<Types> for Way<A> {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Answer<AppendEntriesResponse<u64>> {
        self.call(async |raft| raft.append_entries(request).await)
            .await
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<Types>,
        _: RPCOption,
    ) -> Answer<InstallSnapshotResponse<u64>, InstallSnapshotError> {
        self.call(async |raft| raft.install_snapshot(request).await)
            .await
    }

    async fn vote(&mut self, request: VoteRequest<u64>, _: RPCOption) -> Answer<VoteResponse<u64>> {
        self.call(async |raft| raft.vote(request).await).await
    }
}

impl<A: Application> RaftNetworkFactory<Types> for Wire<A> {
    type Network = Way<A>;

    async fn new_client(&mut self, target: u64, _: &BasicNode) -> Way<A> {
        Way(target, self.clone())
    }
}

impl<A: Application> Clone for Wires<A> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<A: Application> Clone for Wire<A> {
    fn clone(&self) -> Self {
        self.1.of(self.0)
    }
}

impl<A: Application> Default for Wires<A> {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(State {
            replicas: BTreeMap::new(),
            cut: BTreeSet::new(),
        })))
    }
}
