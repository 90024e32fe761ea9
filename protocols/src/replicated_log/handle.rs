//! [`ReplicatedLog`]: the handle for proposing commands and reading the state machine.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::ops::RangeInclusive;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use greenroom::remote::Node;
use greenroom::{System, codec};
use greenroom_machine::NodeName;
use greenroom_protocols_core::raft::MemberKind;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::any_backend::AnyBackend;
use super::any_state::{AnyRead, AnyState, AnyValue, downcast, downcast_state};
use super::builder::ReplicatedLogBuilder;
use super::error::ProposeError;
use super::leader::leadership::Leadership;
use super::leader::lease::LeaderInfo;
use super::raft::handle::RaftHandle;
use super::starting::StartingLog;
use super::state_machine::StateMachine;
use crate::host::Retry;
use crate::membership::MemberId;

/// How long a request waits for a leader. Long enough for several elections.
pub(super) const LEADER_WAIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The delay between attempts while there is no leader.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The delays between attempts of a proposal in the background.
const BACKGROUND_RETRY_DELAYS: RangeInclusive<Duration> =
    Duration::from_millis(250)..=Duration::from_secs(1);

/// The maximum number of attempts with an unknown outcome, after which the log is presumed to have
/// no quorum.
const MAX_ATTEMPTS: u32 = 5;

/// A handle to the local replica of a log and its state machine `A`. Cheap to clone.
#[doc(alias = "Raft", alias = "consensus")]
pub struct ReplicatedLog<A: StateMachine> {
    pub(super) backend: Arc<dyn AnyBackend>,
    observations: Arc<OnceLock<Box<dyn Any + Send + Sync>>>,
    state_machine: PhantomData<fn() -> A>,
}

/// A query of the state machine.
type AnyQuery = Box<dyn FnOnce(&dyn AnyState) -> AnyValue + Send>;

/// The response to a command that was proposed until its outcome was known.
pub(crate) struct Retried<R> {
    pub(crate) response: R,
    /// Whether an earlier attempt may have been applied too.
    pub(super) is_repeat: bool,
}

impl<A: StateMachine> ReplicatedLog<A> {
    /// Returns whether the log's election knows that `member` has stopped all of its actors.
    pub(crate) fn has_exited(&self, member: &MemberId) -> bool {
        self.backend.has_exited(member)
    }

    /// Creates a log on `backend`, whose state machine must be an `A`.
    pub(super) fn new(backend: Arc<dyn AnyBackend>) -> Self {
        Self {
            backend,
            observations: Arc::default(),
            state_machine: PhantomData,
        }
    }

    pub(crate) fn system(&self) -> &System {
        self.backend.system()
    }

    /// Returns a new seed for the jitter of a retry loop.
    pub(crate) fn jitter_seed(&self) -> u64 {
        self.backend.jitter_seed()
    }

    /// Returns a future that completes when the local state may have changed, or the replica stops.
    pub(crate) fn applied(&self) -> BoxFuture<'static, ()> {
        self.backend.applied()
    }

    /// Replicates `command`, and returns the state machine's response once it is applied. It can be
    /// called on any replica: a follower forwards the command to the leader. Waits up to 5 s for a
    /// leader to be elected.
    ///
    /// # Errors
    ///
    /// Returns a [`ProposeError`]. After [`Unknown`](ProposeError::Unknown), the command may or may
    /// not be applied.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the command may or may not be applied.
    pub async fn propose(&self, command: &A::Command) -> Result<A::Response, ProposeError> {
        let command = encode::<A>(command)?;
        Ok(downcast(propose_encoded(&*self.backend, &command).await?))
    }

    /// Proposes an idempotent `command`, and retries it while its outcome is unknown.
    pub(crate) fn propose_with_retry(
        &self,
        command: &A::Command,
    ) -> impl Future<Output = Result<Retried<A::Response>, ProposeError>> + Send + use<A> {
        let proposal = propose_with_retry(Arc::clone(&self.backend), encode::<A>(command));
        async move {
            let Retried {
                response,
                is_repeat,
            } = proposal.await?;
            Ok(Retried {
                response: downcast(response),
                is_repeat,
            })
        }
    }

    /// Proposes an idempotent `command` from a destructor, and repeats it during an outage for up
    /// to `limit`. What it frees must also expire by itself, because this process can crash.
    ///
    /// `guard` is dropped when that has ended.
    pub(crate) fn propose_in_background(
        &self,
        command: &A::Command,
        limit: Duration,
        guard: impl Send + 'static,
    ) {
        if let Ok(command) = encode::<A>(command) {
            propose_in_background(Arc::clone(&self.backend), command, limit, Box::new(guard));
        }
    }

    /// Returns what this node has observed about the log over time, which a state machine cannot
    /// do. All clones of the handle share it. Each state machine must use only one type `T`.
    pub(crate) fn observations<T: Default + Send + Sync + 'static>(&self) -> &T {
        self.observations
            .get_or_init(|| Box::<T>::default())
            .downcast_ref()
            .expect("a log has one type of observations")
    }

    /// Runs `query` on the local state machine and returns its result. The read is linearizable: it
    /// sees every command that completed on any node before this call.
    ///
    /// # Errors
    ///
    /// Returns [`NoLeader`](ProposeError::NoLeader) if there is no leader or the read times out,
    /// [`QueryPanicked`](ProposeError::QueryPanicked) if `query` panics, and another
    /// [`ProposeError`] if this replica cannot serve reads. A failed read has no effect.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn read<R: Send + 'static>(
        &self,
        query: impl Fn(&A) -> R + Clone + Send + 'static,
    ) -> Result<R, ProposeError> {
        let query = Box::new(move || erase_query(query.clone()));
        Ok(downcast(read_with_retry(&*self.backend, query).await?))
    }

    /// Runs `query` on the local state machine as it is, without contacting another node. The read
    /// is eventually consistent: it sees a prefix of the committed commands, which can be
    /// arbitrarily old, and can be shorter after a restart. For the levels between this and
    /// [`read`](Self::read), see the `consistency` module.
    ///
    /// # Errors
    ///
    /// Returns [`QueryPanicked`](ProposeError::QueryPanicked) if `query` panics,
    /// [`Overloaded`](ProposeError::Overloaded) if the replica does not respond in time, and
    /// another [`ProposeError`] if it cannot serve local reads. A failed read has no effect.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn read_local<R: Send + 'static>(
        &self,
        query: impl FnOnce(&A) -> R + Send + 'static,
    ) -> Result<R, ProposeError> {
        Ok(downcast(
            read_local(&*self.backend, erase_query(query)).await?,
        ))
    }

    /// Returns a future that completes when the local state may have changed since this call. Call
    /// it before a read, and await it afterwards, to read again only when that is useful.
    ///
    /// With the built-in Raft, it completes when this replica applies an entry or stops. With an
    /// external store, and once the replica has stopped, it completes after 100 ms.
    ///
    /// ```
    /// # use greenroom::replicated_log::{KeyValue, ProposeError, ReplicatedLog};
    /// # async fn demo(log: ReplicatedLog<KeyValue>) -> Result<(), ProposeError> {
    /// loop {
    ///     let changed = log.changed();
    ///     if log.read(|store| store.get("ready").is_some()).await? {
    ///         break;
    ///     }
    ///     changed.await;
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub fn changed(&self) -> impl Future<Output = ()> + Send + use<A> {
        self.backend.changed()
    }

    /// Returns the leader as last known to this node, which may be out of date. Use it for
    /// monitoring and request routing. For work that only the leader may do, use
    /// [`leadership`](Self::leadership).
    ///
    /// # Errors
    ///
    /// Returns [`Stopped`](ProposeError::Stopped) if the replica has stopped.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it has no side effects.
    pub async fn leader(&self) -> Result<Option<LeaderInfo>, ProposeError> {
        self.backend.leader().await
    }

    /// Returns this node's [`Leadership`] if it is the leader and its lease is valid.
    #[must_use]
    pub fn leadership(&self) -> Option<Leadership> {
        self.backend.lease().leadership()
    }
}

/// Starts a [`ReplicatedLog`] without a `Cluster`, and manages its replicas.
pub trait ReplicatedLogExt<A: StateMachine> {
    /// Returns a builder for the replica of the log `name` on `node`.
    fn builder(node: &Node, name: &str) -> ReplicatedLogBuilder<A>;

    /// Returns a handle that is without a leader until `start` has returned the replica, and the
    /// task that runs `start`. If that returns `None` or is dropped, the log has stopped.
    fn starting(
        system: &System,
        start: BoxFuture<'static, Option<ReplicatedLog<A>>>,
    ) -> (ReplicatedLog<A>, BoxFuture<'static, ()>);

    /// Returns the operations specific to the built-in Raft, or `None` if the log is in an
    /// [external](super::external) store or is still [starting](Self::starting).
    #[must_use]
    fn raft_handle(&self) -> Option<&RaftHandle>;

    /// Atomically reconfigures the log to consist of `members`. Current members that are not listed
    /// are removed.
    ///
    /// This cannot add a node. A new node joins automatically when it starts, and becomes a voter
    /// once it has caught up. Call this on the [leader](ReplicatedLog::wait_for_leadership); other
    /// replicas reject it.
    ///
    /// # Errors
    ///
    /// Returns a [`ProposeError`]. After [`Unknown`](ProposeError::Unknown), the change may or may
    /// not take effect.
    ///
    /// # Cancel safety
    ///
    /// If cancelled, the change may or may not take effect.
    fn change_membership(
        &self,
        members: BTreeMap<NodeName, MemberKind>,
    ) -> impl Future<Output = Result<(), ProposeError>> + Send;
}

#[doc(hidden)]
impl<A: StateMachine> ReplicatedLogExt<A> for ReplicatedLog<A> {
    fn builder(node: &Node, name: &str) -> ReplicatedLogBuilder<A> {
        ReplicatedLogBuilder::new(node, name)
    }

    fn starting(
        system: &System,
        start: BoxFuture<'static, Option<Self>>,
    ) -> (Self, BoxFuture<'static, ()>) {
        let (backend, end) = StartingLog::new(system);
        let task = async move {
            if let Some(log) = start.await {
                end.finish(log.backend);
            }
        };
        (Self::new(backend), Box::pin(task))
    }

    fn raft_handle(&self) -> Option<&RaftHandle> {
        let mut backend: &dyn Any = &*self.backend;
        if let Some(starting) = backend.downcast_ref::<StartingLog>() {
            backend = starting.replica().ok()?;
        }

        backend.downcast_ref()
    }

    async fn change_membership(
        &self,
        members: BTreeMap<NodeName, MemberKind>,
    ) -> Result<(), ProposeError> {
        self.backend.change_membership(members).await
    }
}

/// Encodes `command`, and verifies that it decodes. A committed one that does not would halt every
/// replica.
pub(super) fn encode<A: StateMachine>(command: &A::Command) -> Result<Bytes, ProposeError> {
    let record = codec::encode(A::VERSION, command).map_err(ProposeError::InvalidCommand)?;
    Ok(record.into())
}

fn erase_query<A: StateMachine, R: Send + 'static>(
    query: impl FnOnce(&A) -> R + Send + 'static,
) -> AnyQuery {
    Box::new(move |state| Box::new(query(downcast_state(state))))
}

/// Unlike the futures below, this one is not boxed, which saves an allocation per command.
async fn propose_encoded(log: &dyn AnyBackend, command: &Bytes) -> Result<AnyValue, ProposeError> {
    retry_until_leader(log, || log.propose(command.clone())).await
}

fn propose_with_retry(
    log: Arc<dyn AnyBackend>,
    command: Result<Bytes, ProposeError>,
) -> BoxFuture<'static, Result<Retried<AnyValue>, ProposeError>> {
    Box::pin(async move {
        let command = command?;
        let mut is_repeat = false;
        for _ in 0..MAX_ATTEMPTS {
            match propose_encoded(&*log, &command).await {
                Ok(response) => {
                    return Ok(Retried {
                        response,
                        is_repeat,
                    });
                }
                Err(ProposeError::Unknown) => is_repeat = true,
                // This attempt was rejected, but an earlier one may still have been applied.
                Err(ProposeError::NoLeader | ProposeError::Overloaded) if is_repeat => {}
                Err(error @ (ProposeError::ResponseUnavailable(_) | ProposeError::Halted(_))) => {
                    return Err(error);
                }
                Err(_) if is_repeat => break,
                Err(error) => return Err(error),
            }
        }

        Err(ProposeError::Unknown)
    })
}

fn propose_in_background(
    log: Arc<dyn AnyBackend>,
    command: Bytes,
    limit: Duration,
    guard: Box<dyn Send>,
) {
    let Ok(runtime) = Handle::try_current() else {
        return;
    };

    let propose = async move {
        let attempt = || propose_encoded(&*log, &command);
        let retry = Retry::seeded(BACKGROUND_RETRY_DELAYS, log.jitter_seed());
        let _ = retry.run(attempt, ProposeError::is_transient).await;
        drop(guard);
    };
    runtime.spawn(async move { timeout(limit, propose).await });
}

/// Runs a linearizable read. `query` returns the query for each attempt.
pub(super) fn read_with_retry(
    log: &dyn AnyBackend,
    query: Box<dyn Fn() -> AnyQuery + Send>,
) -> BoxFuture<'_, Result<AnyValue, ProposeError>> {
    Box::pin(retry_until_leader(log, move || {
        let (query, rx) = with_result(query());
        async move {
            match log.read(query).await {
                Ok(()) => rx.await.map_err(|_| ProposeError::QueryPanicked),
                // A read has no effect, so one that got no response is safe to retry.
                Err(ProposeError::Unknown) => Err(ProposeError::NoLeader),
                Err(error) => Err(error),
            }
        }
    }))
}

fn read_local(
    log: &dyn AnyBackend,
    query: AnyQuery,
) -> BoxFuture<'_, Result<AnyValue, ProposeError>> {
    let (query, rx) = with_result(query);
    Box::pin(async move {
        match log.read_local(query).await {
            Ok(()) => rx.await.map_err(|_| ProposeError::QueryPanicked),
            Err(ProposeError::Unknown) => Err(ProposeError::Overloaded),
            Err(error) => Err(error),
        }
    })
}

/// Returns a closure that runs `query`, and the receiver of its result.
fn with_result(query: AnyQuery) -> (AnyRead, oneshot::Receiver<AnyValue>) {
    let (tx, rx) = oneshot::channel();
    let read = Box::new(move |state_machine: &dyn AnyState| {
        // A panic must not fail the backend. It drops `tx`, so the caller does not hang.
        if let Ok(value) = catch_unwind(AssertUnwindSafe(|| query(state_machine))) {
            let _ = tx.send(value);
        }
    });
    (read, rx)
}

/// Retries `attempt` while it returns `NoLeader`, for up to [`LEADER_WAIT_TIMEOUT`].
async fn retry_until_leader<R, F: Future<Output = Result<R, ProposeError>>>(
    log: &dyn AnyBackend,
    mut attempt: impl FnMut() -> F,
) -> Result<R, ProposeError> {
    // The time starts at the first failure, and the last attempt follows the timeout.
    let mut retry = None;
    let limit = LEADER_WAIT_TIMEOUT + RETRY_DELAY;
    loop {
        let result = attempt().await;
        if !matches!(result, Err(ProposeError::NoLeader)) {
            return result;
        }

        let start = || Retry::seeded(RETRY_DELAY..=RETRY_DELAY, log.jitter_seed()).limit(limit);
        let retry = retry.get_or_insert_with(start);
        if retry.is_expired() {
            return result;
        }

        retry.wait().await;
    }
}

impl<A: StateMachine> Clone for ReplicatedLog<A> {
    fn clone(&self) -> Self {
        Self {
            backend: Arc::clone(&self.backend),
            observations: Arc::clone(&self.observations),
            state_machine: PhantomData,
        }
    }
}

impl<A: StateMachine> fmt::Debug for ReplicatedLog<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ReplicatedLog").field(&self.backend).finish()
    }
}
