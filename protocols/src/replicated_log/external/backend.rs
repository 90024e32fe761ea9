//! The backend that passes requests to the replica of an external log.

use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::future::ready;
use std::pin::pin;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Either, select};
use greenroom::System;
use tokio::sync::{Notify, mpsc, oneshot};

use super::replica::{LocalRead, MAX_BATCH_SIZE, Replica, Reply, Request};
use super::store::LogStore;
use crate::membership::MemberId;
use crate::replicated_log::any_backend::AnyBackend;
use crate::replicated_log::any_state::{AnyRead, AnyValue, StateType};
use crate::replicated_log::leader::resignation::resign_on_shutdown;
use crate::replicated_log::{
    GroupId, LeaderInfo, LeaderLease, MemberKind, NodeName, ProposeError, ReplicatedLog,
    StateMachine,
};

/// The number of queued requests above which callers wait, and the most requests in one batch.
const QUEUE_CAPACITY: usize = 1_024;

/// This node's part in a leader election that runs outside Raft. It elects the leader of an
/// [external log](crate::replicated_log::external), or is used
/// [on its own](crate::replicated_log::LeaderElection::new).
pub trait Election: Debug + Send + Sync + 'static {
    /// Returns this node's lease, which the election keeps up to date.
    fn lease(&self) -> &Arc<LeaderLease>;

    /// Returns the leader as last known to this node.
    fn leader(&self) -> Option<LeaderInfo>;

    /// Returns the scope of the leaders' fencing tokens, which a singleton on another node than the
    /// leader needs. Default: `None`.
    fn scope(&self) -> Option<GroupId> {
        None
    }

    /// Called when the [health](LeaderLease::health) of this node may have changed. Default: does
    /// nothing, so the leadership does not follow it.
    fn health_changed(&self) {}

    /// Returns whether another node would take over if this leader were withdrawn. A shutdown then
    /// waits for that. Default: `false`.
    fn has_successor(&self) -> BoxFuture<'_, bool> {
        Box::pin(ready(false))
    }

    /// Returns whether `member` has certainly stopped all of its actors, so that a new leader need
    /// not wait for its leases. Default: `false`.
    fn has_exited(&self, _member: &MemberId) -> bool {
        false
    }
}

struct Backend {
    system: System,
    name: String,
    requests: mpsc::Sender<Request>,
    local_reads: mpsc::Sender<LocalRead>,
    election: Box<dyn Election>,
    /// Notified when the replica has applied entries, and when it has stopped.
    applied: Arc<Notify>,
    /// The error that stopped the replica, if it is more specific than `Stopped`.
    halted: Arc<OnceLock<ProposeError>>,
}

/// Starts a [`ReplicatedLog`] in an external store.
pub trait ExternalLogExt {
    /// Starts a replica of the [external log](crate::replicated_log::external) `name` in `store`.
    /// It catches up in the background, and runs until `system` stops or all handles are dropped.
    ///
    /// `token_floor` is passed to [`StateMachine::raise_tokens`] on all replicas before the first
    /// command from this one, and soon after it has caught up if there is none. Use 0, unless the
    /// store was restored from a backup.
    ///
    /// Commands are limited to 1 MiB. While the store is unavailable, requests other than
    /// [local reads](ReplicatedLog::read_local) fail with [`ProposeError::NoLeader`]. An entry
    /// that is lost, does not decode or panics is a [fatal error](System::fail).
    ///
    /// # Panics
    ///
    /// Panics if called outside of a tokio runtime.
    fn from_store(
        system: &System,
        name: &str,
        store: impl LogStore,
        election: impl Election,
        token_floor: u64,
    ) -> Self;
}

#[doc(hidden)]
impl<A: StateMachine> ExternalLogExt for ReplicatedLog<A> {
    fn from_store(
        system: &System,
        name: &str,
        store: impl LogStore,
        election: impl Election,
        token_floor: u64,
    ) -> Self {
        let store = Arc::new(store);
        let election = Box::new(election);
        let state_type = StateType::of::<A>();
        let backend = Backend::start(system, name, store, election, token_floor, state_type);
        let backend: Arc<dyn AnyBackend> = Arc::new(backend);
        resign_on_shutdown(system, &backend);

        Self::new(backend)
    }
}

impl Backend {
    fn start(
        system: &System,
        name: &str,
        store: Arc<dyn LogStore>,
        election: Box<dyn Election>,
        token_floor: u64,
        state_type: StateType,
    ) -> Self {
        let (requests, queue) = mpsc::channel(QUEUE_CAPACITY);
        let (local_reads, read_queue) = mpsc::channel(QUEUE_CAPACITY);
        let lease = Arc::clone(election.lease());
        let halted = Arc::default();

        let replica = Replica::new(
            system,
            name,
            store,
            &lease,
            token_floor,
            read_queue,
            state_type,
        );
        let applied = Arc::<Notify>::default();
        let run = replica.run(queue, Arc::clone(&halted), Arc::clone(&applied));
        let mut task = tokio::spawn(run);

        let stopped = Arc::clone(&applied);
        let watched = system.clone();
        tokio::spawn(async move {
            let terminated = pin!(watched.terminated());
            if let Either::Right((Err(error), _)) = select(terminated, &mut task).await
                && error.is_panic()
            {
                watched.fail(error);
            }

            task.abort();
            lease.close();
            stopped.notify_waiters();
        });

        Self {
            system: system.clone(),
            name: name.to_owned(),
            requests,
            local_reads,
            election,
            applied,
            halted,
        }
    }

    async fn request<T, R>(
        &self,
        queue: &mpsc::Sender<R>,
        request: impl FnOnce(Reply<T>) -> R,
    ) -> Result<T, ProposeError> {
        let (reply, response) = oneshot::channel();
        // A request that cannot be sent is dropped with its reply.
        drop(queue.send(request(reply)).await);
        response.await.unwrap_or_else(|_| Err(self.stopped()))
    }

    fn stopped(&self) -> ProposeError {
        self.halted.get().cloned().unwrap_or(ProposeError::Stopped)
    }
}

impl AnyBackend for Backend {
    fn system(&self) -> &System {
        &self.system
    }

    fn propose(&self, command: Bytes) -> BoxFuture<'_, Result<AnyValue, ProposeError>> {
        Box::pin(async move {
            if command.len() > MAX_BATCH_SIZE {
                let bytes = command.len() as u64;
                let limit = MAX_BATCH_SIZE as u64;
                return Err(ProposeError::TooLarge { bytes, limit });
            }

            self.request(&self.requests, |reply| Request::Propose(command, reply))
                .await
        })
    }

    fn read(&self, read: AnyRead) -> BoxFuture<'_, Result<(), ProposeError>> {
        self.request(&self.requests, |reply| Request::Read(read, reply))
            .boxed()
    }

    fn read_local(&self, read: AnyRead) -> BoxFuture<'_, Result<(), ProposeError>> {
        self.request(&self.local_reads, |reply| (read, reply))
            .boxed()
    }

    fn leader(&self) -> BoxFuture<'_, Result<Option<LeaderInfo>, ProposeError>> {
        let leader = if self.requests.is_closed() {
            Err(self.stopped())
        } else {
            Ok(self.election.leader())
        };
        Box::pin(ready(leader))
    }

    fn lease(&self) -> &Arc<LeaderLease> {
        self.election.lease()
    }

    fn applied(&self) -> BoxFuture<'static, ()> {
        // Created before the check, so that a replica that stops in between still completes it.
        let applied = Arc::clone(&self.applied).notified_owned();
        if self.lease().is_closed() {
            self.changed()
        } else {
            applied.boxed()
        }
    }

    fn token_scope(&self, _: u64) -> Option<GroupId> {
        self.election.scope()
    }

    fn health_changed(&self) {
        self.election.health_changed();
    }

    fn has_successor(&self) -> BoxFuture<'_, bool> {
        self.election.has_successor()
    }

    fn has_exited(&self, member: &MemberId) -> bool {
        self.election.has_exited(member)
    }

    fn change_membership(
        &self,
        _: BTreeMap<NodeName, MemberKind>,
    ) -> BoxFuture<'_, Result<(), ProposeError>> {
        let reason = "a log in an external store has no members; start or stop nodes instead";
        ready(Err(ProposeError::MembershipChange(reason.to_owned()))).boxed()
    }
}

impl Debug for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExternalLog")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}
