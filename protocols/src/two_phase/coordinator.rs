//! The 2PC coordinator: its public handle, and the [`Host`] that runs its state machine.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use greenroom::codec::{self, CodecError};
use greenroom::{
    ActorRef, ActorResult, AskError, Context, Failure, Outcome, Reply, ServiceKey, SpawnError,
    System,
};
use greenroom_protocols_core::ConfigError;
use greenroom_protocols_core::two_phase::{
    CommitError, Coordinator as Machine, CoordinatorInput, CoordinatorOutput, NoVoteReason,
    TwoPhaseConfig,
};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::decision_log::{DecisionBackend, DecisionLog, DecisionStore};
use super::discovery::{
    EncodedOperations, EndpointDirectory, EndpointName, ParticipantKey, PeerEvent, validate_name,
};
use super::recovery_supervisor::{Recover, RecoveryMsg, RecoverySupervisor};
use crate::host::{Driver, DriverMsg, Host, Retry};
use crate::journal::{Journal, JournalExt, cluster_id_of, token_floor};
use crate::replicated_log::ReplicatedLog;

/// The backoff range for retries after a lock conflict. A conflicting transaction typically takes
/// about a millisecond.
const CONFLICT_BACKOFF: RangeInclusive<Duration> =
    Duration::from_millis(1)..=Duration::from_millis(200);

/// The most bytes of a transaction's operations for one participant. They travel in one remote
/// message, whose limit of 4 MiB also has to hold the names of the other participants.
const MAX_OPERATIONS_SIZE: usize = 4_000_000;

/// The most bytes that the length of an operation takes in that message.
const LENGTH_PREFIX_SIZE: usize = 4;

/// The coordinators of this system. One that is sent a `Reply` stops taking transactions, and
/// replies once it has finished those that it has.
static LOCAL_COORDINATORS: ServiceKey<Reply<()>> = ServiceKey::new("greenroom/local-coordinators");

/// A handle to a two-phase commit coordinator, which commits a transaction at all of its
/// participants or at none. Cheap to clone.
#[derive(Clone)]
#[doc(alias = "2PC", alias = "transaction manager")]
pub struct Coordinator {
    supervisor: ActorRef<RecoveryMsg<CoordinatorHost>>,
    system: System,
    /// The time for which a transaction is retried after lock conflicts.
    conflict_retry_timeout: Duration,
    outcomes: Arc<Mutex<TransactionsInfo>>,
}

/// The results that [`Transaction::commit`] has returned since a coordinator was opened. Retries
/// after lock conflicts and transactions with invalid input are not counted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TransactionsInfo {
    /// The number of transactions that were committed.
    pub committed: u64,
    /// The number of transactions that were aborted or that the coordinator did not start.
    pub aborted: u64,
    /// The number of transactions that ended with [`TransactionError::Unknown`].
    pub unknown: u64,
}

/// An error returned by [`Transaction::commit`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TransactionError {
    /// A participant voted no. The transaction was aborted.
    #[error("transaction aborted: participant {participant} voted no: {reason}")]
    Refused {
        /// The name of the participant.
        participant: String,
        /// The reason the participant voted no.
        reason: NoVoteReason,
    },
    /// This participant did not vote within `prepare_timeout`, or was not running. The transaction
    /// was aborted.
    #[error("transaction aborted: timed out waiting for the vote of {0}")]
    PrepareTimeout(String),
    /// The coordinator has too many transactions in flight. The transaction was not started.
    #[error("transaction not started: the coordinator is overloaded")]
    Overloaded,
    /// The coordinator has stopped or is stopping. The transaction was not started, or was aborted.
    #[error("transaction not committed: the coordinator has stopped")]
    CoordinatorStopped,
    /// The coordinator was lost, or the sole participant did not respond. The transaction commits
    /// at all participants or at none, but the outcome is unknown.
    #[error("transaction outcome unknown: no response from the coordinator or sole participant")]
    Unknown,
    /// An operation cannot be encoded and decoded again, or those for one participant have over
    /// 4 MB. The transaction was not started.
    #[error("transaction not started: invalid operation: {0}")]
    Encode(#[from] CodecError),
    /// A participant name is invalid. The transaction was not started.
    #[error(transparent)]
    InvalidName(#[from] ConfigError),
}

impl From<CommitError<EndpointName>> for TransactionError {
    fn from(error: CommitError<EndpointName>) -> Self {
        match error {
            CommitError::Refused(participant, reason) => Self::Refused {
                participant: participant.to_string(),
                reason,
            },
            CommitError::Overloaded => Self::Overloaded,
            CommitError::Unknown(_) => Self::Unknown,
            CommitError::PrepareTimeout(participant) => {
                Self::PrepareTimeout(participant.to_string())
            }
            CommitError::Stopped => Self::CoordinatorStopped,
        }
    }
}

impl Coordinator {
    fn open_boxed<'a>(
        system: &'a System,
        name: &'a str,
        journal: Journal,
        config: TwoPhaseConfig,
    ) -> BoxFuture<'a, Result<Self, SpawnError>> {
        Box::pin(async move {
            validate_name(name).map_err(|error| SpawnError::Failed(error.into()))?;
            let journal = journal
                .claim(&format!("coordinator {name:?}"))
                .await
                .map_err(|error| SpawnError::Failed(error.into()))?;
            Self::spawn(system, name, DecisionBackend::Journal(journal), config).await
        })
    }

    fn open_replicated_boxed<'a>(
        system: &'a System,
        name: &'a str,
        log: &'a ReplicatedLog<DecisionLog>,
        config: TwoPhaseConfig,
    ) -> BoxFuture<'a, Result<Self, SpawnError>> {
        Box::pin(async move {
            Self::spawn(system, name, DecisionBackend::Log(log.clone()), config).await
        })
    }

    async fn spawn(
        system: &System,
        name: &str,
        backend: DecisionBackend,
        config: TwoPhaseConfig,
    ) -> Result<Self, SpawnError> {
        let conflict_retry_timeout = config.values().prepare_timeout;
        let factory = CoordinatorFactory {
            backend,
            config,
            new_journal_id: system.random(),
        };

        Ok(Self {
            supervisor: RecoverySupervisor::spawn(system, name, factory, None).await?,
            system: system.clone(),
            conflict_retry_timeout,
            outcomes: Arc::default(),
        })
    }

    /// Creates an empty transaction. No participant is contacted until [`Transaction::commit`].
    pub fn begin(&self) -> Transaction<'_> {
        Transaction {
            coordinator: self,
            operations: BTreeMap::new(),
            error: None,
        }
    }

    async fn commit(
        &self,
        operations: BTreeMap<EndpointName, EncodedOperations>,
    ) -> Result<(), TransactionError> {
        let request = |reply| {
            RecoveryMsg::Forward(DriverMsg::Host(CoordinatorMsg::Commit(CommitRequest {
                operations,
                reply,
            })))
        };

        match self.supervisor.ask(request).timeout(Duration::MAX).await {
            Ok(outcome) => Ok(outcome?),
            Err(error) => Err(map_ask_error(&error)),
        }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn outcomes(&self) -> TransactionsInfo {
        *self.outcomes.lock()
    }
}

/// Starts a [`Coordinator`] without a `Cluster`.
pub trait CoordinatorExt: Sized {
    /// Starts the coordinator `name` and recovers the unfinished transactions in `journal`.
    ///
    /// The coordinator needs exclusive use of the journal. Participants identify the coordinator by
    /// `name`, which must be unique in the cluster.
    ///
    /// # Errors
    ///
    /// Returns a [`SpawnError`] if the journal fails or has another owner, or if `name` is invalid.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the coordinator is not started.
    fn open(
        system: &System,
        name: &str,
        journal: Journal,
        config: TwoPhaseConfig,
    ) -> impl Future<Output = Result<Self, SpawnError>> + Send;

    /// Like [`open`](Self::open), but stores the decisions in the replicated `log`.
    ///
    /// If this node fails, another node that runs
    /// [`run_coordinator_failover`](super::run_coordinator_failover) finishes its transactions, so
    /// participants do not stay in doubt for long.
    ///
    /// # Errors
    ///
    /// Returns a [`SpawnError`] if the local replica of `log` has stopped or `name` is invalid.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the coordinator is not started.
    fn open_replicated(
        system: &System,
        name: &str,
        log: &ReplicatedLog<DecisionLog>,
        config: TwoPhaseConfig,
    ) -> impl Future<Output = Result<Self, SpawnError>> + Send;
}

#[doc(hidden)]
impl CoordinatorExt for Coordinator {
    async fn open(
        system: &System,
        name: &str,
        journal: Journal,
        config: TwoPhaseConfig,
    ) -> Result<Self, SpawnError> {
        Self::open_boxed(system, name, journal, config).await
    }

    async fn open_replicated(
        system: &System,
        name: &str,
        log: &ReplicatedLog<DecisionLog>,
        config: TwoPhaseConfig,
    ) -> Result<Self, SpawnError> {
        Self::open_replicated_boxed(system, name, log, config).await
    }
}

fn map_ask_error(error: &AskError) -> TransactionError {
    if matches!(error, AskError::Stopped) {
        return TransactionError::CoordinatorStopped;
    }

    match error.outcome() {
        Outcome::Refused => TransactionError::Overloaded,
        _ => TransactionError::Unknown,
    }
}

/// A set of operations to commit atomically, created by [`Coordinator::begin`].
#[must_use = "a transaction does nothing until `commit` is called"]
pub struct Transaction<'a> {
    coordinator: &'a Coordinator,
    operations: BTreeMap<EndpointName, EncodedOperations>,
    /// The encoding error of a failed `enlist`, reported by `commit`.
    error: Option<CodecError>,
}

impl<'a> Transaction<'a> {
    /// Adds `operation` for `participant`. A participant executes its operations in the order in
    /// which they were enlisted. The participants take their turns in the order of their names, so
    /// transactions cannot deadlock across them.
    ///
    /// The operations for one participant can have up to 4 MB together, wherever it runs.
    pub fn enlist<W: Serialize + DeserializeOwned>(
        mut self,
        participant: &ParticipantKey<W>,
        operation: &W,
    ) -> Self {
        match codec::encode(1, operation) {
            Ok(operation) => {
                self.operations
                    .entry(participant.name().into())
                    .or_default()
                    .push(operation.into());
            }
            Err(error) => self.error = Some(error),
        }

        self
    }

    /// Runs two-phase commit, so that all participants apply their operations or none does.
    ///
    /// On success, every participant has applied the commit, with two exceptions. The call does not
    /// wait for a participant that is slow to acknowledge (see
    /// [`TwoPhaseConfig::resend_interval`]), and it waits for none under presumed commit (see
    /// [`TwoPhaseConfig::presumption`]).
    ///
    /// After a lock conflict, the transaction is retried until [`TwoPhaseConfig::prepare_timeout`]
    /// has elapsed. For that time it also waits, without any lock, for a participant that is not
    /// running or whose node is down. A shutdown gives it half of the system's
    /// [`stop_grace`](System::stop_grace) to collect its votes, and then aborts it.
    ///
    /// # Errors
    ///
    /// Returns a [`TransactionError`] if the commit is not confirmed. Unless the error is
    /// [`Unknown`](TransactionError::Unknown), the transaction had no effect.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the transaction may or may not commit, but it stays atomic.
    pub async fn commit(self) -> Result<(), TransactionError> {
        self.commit_boxed().await
    }

    fn commit_boxed(self) -> BoxFuture<'a, Result<(), TransactionError>> {
        Box::pin(async move {
            let Coordinator {
                system,
                conflict_retry_timeout: retry_timeout,
                ..
            } = self.coordinator;

            for (name, operations) in &self.operations {
                validate_name(name)?;
                check_size(name, operations)?;
            }

            if let Some(error) = self.error {
                return Err(error.into());
            }

            let mut retry = Retry::new(CONFLICT_BACKOFF, system)
                .full_jitter()
                .limit(*retry_timeout);
            loop {
                let outcome = self.coordinator.commit(self.operations.clone()).await;

                // A timeout that comes before the limit is that of a participant which is absent.
                let is_transient = matches!(
                    outcome,
                    Err(TransactionError::Refused {
                        reason: NoVoteReason::LockConflict,
                        ..
                    } | TransactionError::PrepareTimeout(_))
                );
                if !is_transient || retry.is_expired() {
                    let mut outcomes = self.coordinator.outcomes.lock();
                    match outcome {
                        Ok(()) => outcomes.committed += 1,
                        Err(TransactionError::Unknown) => outcomes.unknown += 1,
                        Err(_) => outcomes.aborted += 1,
                    }
                    return outcome;
                }

                retry.wait().await;
            }
        })
    }
}

/// Fails if `operations` could not be sent to another node, even if `participant` runs on this one.
fn check_size(participant: &str, operations: &EncodedOperations) -> Result<(), CodecError> {
    let size: usize = operations
        .iter()
        .map(|operation| LENGTH_PREFIX_SIZE + operation.len())
        .sum();
    if size <= MAX_OPERATIONS_SIZE {
        return Ok(());
    }

    Err(CodecError::new(format!(
        "the operations for participant {participant} take {size} bytes, but the limit is \
         {MAX_OPERATIONS_SIZE}; store large data elsewhere and pass a reference"
    )))
}

impl fmt::Debug for Coordinator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Coordinator")
            .field(&self.supervisor.path())
            .finish()
    }
}

impl fmt::Debug for Transaction<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Transaction")
            .field(&self.operations.keys())
            .finish()
    }
}

/// A request to commit `operations` atomically.
pub(super) struct CommitRequest {
    operations: BTreeMap<EndpointName, EncodedOperations>,
    reply: Reply<Result<(), CommitError<EndpointName>>>,
}

/// A message to the [`CoordinatorHost`].
pub(super) enum CoordinatorMsg {
    Peer(PeerEvent),
    Commit(CommitRequest),
    /// Refuses new transactions, and replies once all callers have their outcome.
    Drain(Reply<()>),
    /// A write to the decision store failed.
    StoreFailed(Failure),
}

/// Sends the messages, persists the decisions and replies to the callers of the coordinator's state
/// machine.
pub(super) struct CoordinatorHost {
    directory: EndpointDirectory,
    store: DecisionStore,
    /// The callers that are waiting for an outcome, by request ID.
    waiters: BTreeMap<u64, Reply<Result<(), CommitError<EndpointName>>>>,
    last_request_id: u64,
    /// The callers that wait for the end of a drain. `None` unless one has begun.
    drain_waiters: Option<Vec<Reply<()>>>,
}

/// The storage backend and configuration from which a coordinator is recovered.
pub(super) struct CoordinatorFactory {
    pub(super) backend: DecisionBackend,
    pub(super) config: TwoPhaseConfig,
    /// The ID to append to the coordinator's name if it has no stored state yet. It distinguishes
    /// this coordinator from an earlier one with the same name whose state was lost.
    pub(super) new_journal_id: u64,
}

impl Recover for CoordinatorFactory {
    type Host = CoordinatorHost;

    async fn recover(
        &self,
        name: &EndpointName,
        jitter_seed: u64,
    ) -> Result<(EndpointName, Driver<CoordinatorHost>), Failure> {
        let first_epoch = self.config.values().first_epoch;
        let recovered =
            DecisionStore::open(&self.backend, name, self.new_journal_id, first_epoch).await?;
        let qualified_name = EndpointName::clone(&recovered.qualified_name);

        // Each restore of the coordinator's own records has raised its epoch.
        let restored_at = token_floor(cluster_id_of(recovered.epoch));
        let config = self.config.clone().first_epoch(restored_at);
        let machine = Machine::open(
            Duration::ZERO,
            qualified_name,
            recovered.epoch,
            recovered.log,
            config,
        )
        .with_jitter(jitter_seed);

        let host = CoordinatorHost {
            directory: EndpointDirectory::new(EndpointName::clone(&recovered.qualified_name)),
            store: recovered.store,
            waiters: BTreeMap::new(),
            last_request_id: 0,
            drain_waiters: None,
        };

        Ok((recovered.qualified_name, Driver::new(machine, host)))
    }

    async fn drain(
        coordinator: &ActorRef<DriverMsg<CoordinatorHost>>,
        system: &System,
    ) -> ActorResult {
        let drain = coordinator.ask(|reply| DriverMsg::Host(CoordinatorMsg::Drain(reply)));
        drain.timeout(system.stop_grace()).await.map_err(|error| {
            Failure::message(format!(
                "the coordinator could not decide all its transactions, so their participants stay \
                 in doubt until it or a replacement runs: {error}"
            ))
        })
    }
}

/// Waits until the coordinators of `system` have finished their transactions. Each one reports by
/// itself if it cannot.
pub(super) fn drain_local_coordinators(system: &System) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let coordinators = system.receptionist().find(&LOCAL_COORDINATORS);
        let drains = coordinators
            .iter()
            .map(|coordinator| coordinator.ask(|reply| reply).timeout(system.stop_grace()));
        join_all(drains).await;
    })
}

impl Host for CoordinatorHost {
    type Machine = Machine<EndpointName, EncodedOperations>;
    type Message = CoordinatorMsg;

    async fn started(&mut self, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        self.store.attach(ctx)?;

        let drain = ctx.adapt(|reply| DriverMsg::Host(CoordinatorMsg::Drain(reply)))?;
        if !ctx
            .system()
            .receptionist()
            .register(&LOCAL_COORDINATORS, &drain)
        {
            return Err(Failure::message(
                "cannot register the coordinator: too many names in the system",
            ));
        }

        EndpointDirectory::register(ctx, |event| DriverMsg::Host(CoordinatorMsg::Peer(event)))
    }

    async fn handle_message(
        &mut self,
        message: CoordinatorMsg,
        _: &Self::Machine,
        ctx: &mut Context<Driver<Self>>,
    ) -> Result<Option<CoordinatorInput<EndpointName, EncodedOperations>>, Failure> {
        Ok(match message {
            CoordinatorMsg::Peer(event) => {
                let received = self.directory.receive(event);
                received.map(|(from, message)| CoordinatorInput::Received(from, message))
            }
            CoordinatorMsg::Commit(request) if self.drain_waiters.is_some() => {
                request.reply.send(Err(CommitError::Stopped));
                None
            }
            CoordinatorMsg::Commit(CommitRequest { operations, reply }) => {
                // The others would hold their locks while the transaction waits for that one.
                if let Some(absent) = self.directory.find_absent(operations.keys()) {
                    reply.send(Err(CommitError::PrepareTimeout(absent)));
                    return Ok(None);
                }

                self.last_request_id += 1;
                let id = self.last_request_id;
                self.waiters.insert(id, reply);

                Some(CoordinatorInput::Begin { id, operations })
            }
            CoordinatorMsg::Drain(reply) => {
                if self.drain_waiters.is_none() {
                    // The other half is for the decisions that are being written.
                    let delay = ctx.system().stop_grace() / 2;
                    let abort = DriverMsg::Input(CoordinatorInput::AbortUndecided);
                    ctx.set_timer("abort", delay, abort)?;
                }

                self.drain_waiters.get_or_insert_default().push(reply);
                None
            }
            CoordinatorMsg::StoreFailed(failure) => return Err(failure),
        })
    }

    async fn handle_output(
        &mut self,
        output: CoordinatorOutput<EndpointName, EncodedOperations>,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        match output {
            CoordinatorOutput::Send(to, message) => self.directory.send(&to, message),
            CoordinatorOutput::Persist { seq, record, .. } => {
                self.store.write(seq, record, ctx).await?;
            }
            CoordinatorOutput::Decided(id, outcome) => {
                if let Some(reply) = self.waiters.remove(&id) {
                    reply.send(outcome);
                }
            }
        }

        Ok(())
    }

    fn after_outputs(&mut self) {
        if self.waiters.is_empty()
            && let Some(drain_waiters) = &mut self.drain_waiters
        {
            for reply in drain_waiters.drain(..) {
                reply.send(());
            }
        }
    }
}
