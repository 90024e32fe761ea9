//! [`AnyLog`]: a log without the type of its state machine, so that its users are compiled once.

use futures::FutureExt;
use futures::future::BoxFuture;
use greenroom_protocols::replicated_log::{
    LeaderInfo, ProposeError, RaftHandle, ReplicatedLog, ReplicatedLogExt, StateMachine,
};

/// See the methods of [`ReplicatedLog`].
pub(crate) trait AnyLog: Send + Sync {
    fn raft_handle(&self) -> Option<&RaftHandle>;

    fn leader(&self) -> BoxFuture<'_, Result<Option<LeaderInfo>, ProposeError>>;

    /// Runs a linearizable read that returns nothing.
    fn catch_up(&self) -> BoxFuture<'_, Result<(), ProposeError>>;
}

impl<A: StateMachine> AnyLog for ReplicatedLog<A> {
    fn raft_handle(&self) -> Option<&RaftHandle> {
        ReplicatedLogExt::raft_handle(self)
    }

    fn leader(&self) -> BoxFuture<'_, Result<Option<LeaderInfo>, ProposeError>> {
        self.leader().boxed()
    }

    fn catch_up(&self) -> BoxFuture<'_, Result<(), ProposeError>> {
        self.read(|_| ()).boxed()
    }
}
