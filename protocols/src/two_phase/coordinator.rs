//! The 2PC coordinator: its public handle, and the [`Host`] that runs its state machine.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use greenroom::{
    ActorRef, ActorResult, AskError, Context, Failure, Outcome, Reply, ServiceKey, SpawnError,
    System,
};
use greenroom_protocols_core::two_phase::{
    CommitError, Coordinator as Machine, CoordinatorInput, CoordinatorOutput, TwoPhaseConfig,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::decision_log::{DecisionBackend, DecisionLog, DecisionStore};
use super::discovery::{
    EncodedOperations, EndpointDirectory, EndpointName, TwoPhasePacket, validate_name,
};
use super::error::TransactionError;
use super::recovery_supervisor::{Recover, RecoveryMsg, RecoverySupervisor};
use super::request_table::Opening;
use super::requests::Requests;
use crate::host::{Driver, DriverMsg, Host};
use crate::journal::{Journal, JournalExt, cluster_id_of, token_floor};
use crate::replicated_log::ReplicatedLog;

/// The coordinators of this system. One that is sent a `Reply` stops taking transactions, and
/// replies once it has finished those that it has.
static LOCAL_COORDINATORS: ServiceKey<Reply<()>> = ServiceKey::new("greenroom/local-coordinators");

/// A handle to a two-phase commit coordinator, which commits a transaction at all of its
/// participants or at none. Cheap to clone.
#[derive(Clone)]
#[doc(alias = "2PC", alias = "transaction manager")]
pub struct Coordinator {
    supervisor: ActorRef<RecoveryMsg<CoordinatorHost>>,
    pub(super) system: System,
    /// The time for which a transaction is retried after lock conflicts.
    pub(super) conflict_retry_timeout: Duration,
    /// `None` if the decisions are in a journal, which no other coordinator sees.
    pub(super) requests: Option<Requests>,
    pub(super) outcomes: Arc<Mutex<TransactionsInfo>>,
}

/// The results that `Transaction::commit` has returned since a coordinator was opened. Retries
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
        let requests = match &backend {
            DecisionBackend::Journal(_) => None,
            DecisionBackend::Log(log) => Some(Requests {
                log: log.clone(),
                coordinator: name.into(),
            }),
        };

        let factory = CoordinatorFactory {
            backend,
            config,
            new_journal_id: system.random(),
        };

        Ok(Self {
            supervisor: RecoverySupervisor::spawn(system, name, factory, None).await?,
            system: system.clone(),
            conflict_retry_timeout,
            requests,
            outcomes: Arc::default(),
        })
    }

    /// Makes one attempt to commit, which needs the `opening` of its request ID if it has one.
    pub(super) async fn commit(
        &self,
        operations: BTreeMap<EndpointName, EncodedOperations>,
        opening: Option<Opening>,
    ) -> Result<(), TransactionError> {
        let request = |reply| {
            RecoveryMsg::Forward(DriverMsg::Host(CoordinatorMsg::Commit(CommitRequest {
                operations,
                opening,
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

impl fmt::Debug for Coordinator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Coordinator")
            .field(&self.supervisor.path())
            .finish()
    }
}

/// A request to commit `operations` atomically.
pub(super) struct CommitRequest {
    operations: BTreeMap<EndpointName, EncodedOperations>,
    opening: Option<Opening>,
    reply: Reply<Result<(), CommitError<EndpointName>>>,
}

/// A message to the [`CoordinatorHost`].
pub(super) enum CoordinatorMsg {
    Peer(TwoPhasePacket),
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
    /// The openings of those whose transactions have an ID of the caller's.
    openings: BTreeMap<u64, Opening>,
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
            openings: BTreeMap::new(),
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

        let wrap = |packet| DriverMsg::Host(CoordinatorMsg::Peer(packet));
        self.directory.register(ctx, wrap)
    }

    async fn handle_message(
        &mut self,
        message: CoordinatorMsg,
        _: &Self::Machine,
        ctx: &mut Context<Driver<Self>>,
    ) -> Result<Option<CoordinatorInput<EndpointName, EncodedOperations>>, Failure> {
        Ok(match message {
            CoordinatorMsg::Peer(packet) => {
                let received = packet.open();
                received.map(|(from, message)| CoordinatorInput::Received(from, message))
            }
            CoordinatorMsg::Commit(request) if self.drain_waiters.is_some() => {
                request.reply.send(Err(CommitError::Stopped));
                None
            }
            CoordinatorMsg::Commit(CommitRequest {
                operations,
                opening,
                reply,
            }) => {
                // The others would hold their locks while the transaction waits for that one.
                if let Some(absent) = self.directory.find_absent(operations.keys()) {
                    reply.send(Err(CommitError::PrepareTimeout(absent)));
                    return Ok(None);
                }

                self.last_request_id += 1;
                let id = self.last_request_id;
                self.waiters.insert(id, reply);

                Some(match opening {
                    Some(opening) => {
                        self.openings.insert(id, opening);
                        CoordinatorInput::BeginConditional { id, operations }
                    }
                    None => CoordinatorInput::Begin { id, operations },
                })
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
            CoordinatorOutput::PersistConditional {
                seq,
                record,
                request,
            } => {
                let opening = self.openings[&request];
                self.store.write_conditional(seq, record, opening, ctx)?;
            }
            CoordinatorOutput::Decided(id, outcome) => {
                self.openings.remove(&id);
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
