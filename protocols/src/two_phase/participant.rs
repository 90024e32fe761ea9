//! The 2PC participant: its public handle, and the [`Host`] that runs its state machine.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use greenroom::{
    ActorRef, ActorResult, AskError, Context, Failure, Reply, SpawnError, System, codec,
};
use greenroom_protocols_core::two_phase::{
    BranchOutcome, Decision, Participant as Machine, ParticipantInput, ParticipantOutput,
    TwoPhaseConfig,
};
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use tokio::time::sleep;

use super::coordinator::drain_local_coordinators;
use super::decision_log::{DecisionLog, bind_participant};
use super::discovery::{
    EncodedOperations, EndpointDirectory, EndpointName, ParticipantKey, TwoPhasePacket,
    validate_name,
};
use super::recovery_supervisor::{Recover, RecoveryMsg, RecoverySupervisor};
use super::resource_manager::{RawRecord, ResourceManager};
use super::{NoVoteReason, TransactionId, Vote};
use crate::host::{Driver, DriverMsg, Host};
use crate::lock::Locks;
use crate::replicated_log::ReplicatedLog;
use crate::statistics::{Sample, samples};

/// A handle to a two-phase commit participant, which runs until its system shuts down. Cheap to
/// clone.
///
/// If its resource is [shared](ResourceManager::is_shared), it may be a standby for the participant
/// on another node. A standby has no transactions.
pub struct Participant<P: ResourceManager> {
    resource: Arc<P>,
    supervisor: ActorRef<RecoveryMsg<ParticipantHost<P>>>,
}

/// An in-doubt transaction: the participant has voted yes and is waiting for the decision.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct InDoubt {
    /// The ID of the transaction. It names the coordinator that has made, or will make, the
    /// decision.
    pub id: TransactionId,
    /// The other participants, which may know the decision.
    pub other_participants: Vec<EndpointName>,
    /// The time that the transaction has been in doubt since this participant last started.
    pub age: Duration,
    /// Descriptions of the locks that the transaction holds.
    pub locks: Vec<String>,
}

/// Starts a [`Participant`] without a `Cluster`.
pub trait ParticipantKeyExt<W> {
    /// Recovers `resource` and starts a participant for it under this key's name.
    ///
    /// # Errors
    ///
    /// Returns a [`SpawnError`] if recovery fails, or if the name is invalid or taken.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the participant is not started.
    fn open<P: ResourceManager<Operation = W>>(
        &self,
        system: &System,
        resource: Arc<P>,
        config: TwoPhaseConfig,
    ) -> impl Future<Output = Result<Participant<P>, SpawnError>> + Send;

    /// Like [`open`](Self::open), but makes sure that only one node is the participant.
    ///
    /// For a [shared](ResourceManager::is_shared) resource, that is the holder of a lock in
    /// `locks`, and the others stand by. Otherwise it is the first `node`, which `decisions`
    /// records.
    ///
    /// # Errors
    ///
    /// Also fails if the resource is not shared, and the participant belongs to another node.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the participant is not started, but may belong to this node.
    fn open_exclusive<P: ResourceManager<Operation = W>>(
        &self,
        node: &str,
        decisions: &ReplicatedLog<DecisionLog>,
        locks: &ReplicatedLog<Locks>,
        resource: Arc<P>,
        config: TwoPhaseConfig,
    ) -> impl Future<Output = Result<Participant<P>, SpawnError>> + Send;
}

#[doc(hidden)]
impl<W> ParticipantKeyExt<W> for ParticipantKey<W> {
    async fn open<P: ResourceManager<Operation = W>>(
        &self,
        system: &System,
        resource: Arc<P>,
        config: TwoPhaseConfig,
    ) -> Result<Participant<P>, SpawnError> {
        Participant::spawn(system, self.name(), resource, config, None).await
    }

    async fn open_exclusive<P: ResourceManager<Operation = W>>(
        &self,
        node: &str,
        decisions: &ReplicatedLog<DecisionLog>,
        locks: &ReplicatedLog<Locks>,
        resource: Arc<P>,
        config: TwoPhaseConfig,
    ) -> Result<Participant<P>, SpawnError> {
        let name = validate_name(self.name()).map_err(|error| SpawnError::Failed(error.into()))?;
        let locks = if resource.is_shared() {
            Some(locks.clone())
        } else {
            let bound = bind_participant(decisions, name, node).await;
            bound.map_err(SpawnError::Failed)?;
            None
        };

        Participant::spawn(decisions.system(), self.name(), resource, config, locks).await
    }
}

impl<P: ResourceManager> Participant<P> {
    async fn spawn(
        system: &System,
        name: &str,
        resource: Arc<P>,
        config: TwoPhaseConfig,
        locks: Option<ReplicatedLog<Locks>>,
    ) -> Result<Self, SpawnError> {
        let factory = ParticipantFactory {
            resource: Arc::clone(&resource),
            config,
        };
        let supervisor = RecoverySupervisor::spawn(system, name, factory, locks).await?;
        Ok(Self {
            resource,
            supervisor,
        })
    }

    /// Returns `true` if this node waits to take over from the participant on another node.
    ///
    /// # Errors
    ///
    /// Returns an [`AskError`] if the participant has stopped, or its recovery takes too long.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: it has no side effects.
    pub async fn is_standby(&self) -> Result<bool, AskError> {
        self.supervisor.ask(RecoveryMsg::IsStandby).await
    }

    /// Returns the in-doubt transactions and their locks, oldest first.
    ///
    /// # Errors
    ///
    /// Returns an [`AskError`] if the participant has stopped or its resource is currently
    /// unavailable.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: it has no side effects.
    pub async fn in_doubt(&self) -> Result<Vec<InDoubt>, AskError> {
        if self.is_standby().await? {
            return Ok(Vec::new());
        }

        let query = DriverMsg::query(|machine: &Machine<EndpointName, EncodedOperations>, now| {
            let in_doubt = machine.in_doubt().map(|transaction| InDoubt {
                id: transaction.id.clone(),
                // A sole participant that must not decide by itself finds the coordinator among
                // them.
                other_participants: (transaction.other_participants.iter())
                    .filter(|other| **other != transaction.id.coordinator)
                    .cloned()
                    .collect(),
                age: now.saturating_sub(transaction.since),
                locks: Vec::new(),
            });
            in_doubt.collect::<Vec<_>>()
        });

        let mut in_doubt = self
            .supervisor
            .ask(|reply| RecoveryMsg::Forward(query(reply)))
            .await?;

        for transaction in &mut in_doubt {
            transaction.locks = self.resource.locks(&transaction.id).await;
        }

        in_doubt.sort_by_key(|transaction| std::cmp::Reverse(transaction.age));
        Ok(in_doubt)
    }

    #[doc(hidden)]
    pub async fn samples(&self) -> Result<Vec<Sample>, AskError> {
        let query = DriverMsg::query(|machine: &Machine<EndpointName, EncodedOperations>, _| {
            machine.coordinator_usage()
        });
        let is_standby = self.is_standby().await?;
        let mut all = samples! {
            /// 1 if this node runs the participant, and 0 if it is a standby.
            "greenroom_participant_active" => u64::from(!is_standby),
        };
        if is_standby {
            return Ok(all);
        }

        let (count, limit) = self
            .supervisor
            .ask(|reply| RecoveryMsg::Forward(query(reply)))
            .await?;

        all.extend(samples! {
            /// Coordinators whose transactions the participant remembers.
            "greenroom_participant_coordinators" => count,
            /// The number of coordinators at which the participant refuses new ones.
            "greenroom_participant_coordinators_limit" => limit,
        });
        Ok(all)
    }

    /// Forces `decision` on the [in-doubt](Self::in_doubt) transaction `id` (a heuristic decision).
    ///
    /// This is for operators, when the decision was lost with a journal or in a restore, and no
    /// other participant knows the outcome. First find out what the other participants did: a
    /// decision that differs from theirs breaks atomicity.
    ///
    /// If the transaction was committed but this participant has lost its record of it, this method
    /// marks it as finished.
    ///
    /// # Errors
    ///
    /// Returns an [`AskError`] if the participant has stopped or is a standby.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the decision may or may not be applied.
    pub async fn resolve_heuristically(
        &self,
        id: TransactionId,
        decision: Decision,
    ) -> Result<(), AskError> {
        let resolve = |reply| {
            RecoveryMsg::Forward(DriverMsg::Host(ParticipantMsg::ResolveHeuristically(
                id, decision, reply,
            )))
        };
        self.supervisor.ask(resolve).await
    }

    /// Waits until no transaction is in doubt or in progress, for example after a restart or before
    /// inspecting the resource. Under continuous load, this may never return.
    ///
    /// # Errors
    ///
    /// Returns an [`AskError`] if the participant has stopped or its resource is currently
    /// unavailable.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: it has no side effects.
    pub async fn wait_idle(&self) -> Result<(), AskError> {
        let is_standby = self.supervisor.ask(RecoveryMsg::IsStandby);
        if is_standby.timeout(Duration::MAX).await? {
            return Ok(());
        }

        let wait_idle =
            |reply| RecoveryMsg::Forward(DriverMsg::Host(ParticipantMsg::WaitIdle(reply)));
        self.supervisor.ask(wait_idle).timeout(Duration::MAX).await
    }
}

impl<P: ResourceManager> Clone for Participant<P> {
    fn clone(&self) -> Self {
        Self {
            resource: Arc::clone(&self.resource),
            supervisor: self.supervisor.clone(),
        }
    }
}

impl<P: ResourceManager> fmt::Debug for Participant<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Participant")
            .field(&self.supervisor.path())
            .finish()
    }
}

/// The cap on a participant's `max_in_flight` setting, because each transaction may need a
/// background task. Once this many tasks are running, the participant awaits commits and aborts
/// that need not be durable (unforced writes) instead of spawning more tasks.
const MAX_IN_FLIGHT: usize = 5_000;

/// The interval at which `wait_idle` checks the participant.
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A message to the [`ParticipantHost`].
enum ParticipantMsg {
    Peer(TwoPhasePacket),
    /// A resource manager call has finished, possibly with an input for the state machine.
    TaskFinished(Result<Option<ParticipantInput<EndpointName, EncodedOperations>>, Failure>),
    /// Commits or aborts an in-doubt transaction as decided by an operator instead of its
    /// coordinator.
    ResolveHeuristically(TransactionId, Decision, Reply<()>),
    /// Replies once no transaction is in doubt or in progress.
    WaitIdle(Reply<()>),
}

/// Sends messages and calls the resource manager on behalf of the participant's state machine.
struct ParticipantHost<P> {
    resource: Arc<P>,
    directory: EndpointDirectory,
    /// The number of resource manager calls in progress.
    tasks_in_flight: usize,
    limit_warnings: WarningLimiter,
}

/// The resource manager and configuration from which a participant is recovered.
struct ParticipantFactory<P> {
    resource: Arc<P>,
    config: TwoPhaseConfig,
}

impl<P: ResourceManager> Recover for ParticipantFactory<P> {
    type Host = ParticipantHost<P>;

    async fn recover(
        &self,
        name: &EndpointName,
        jitter_seed: u64,
    ) -> Result<(EndpointName, Driver<ParticipantHost<P>>), Failure> {
        let Self { resource, config } = self;
        let log = resource.recover(name).await?;

        let max_in_flight = config.values().max_in_flight.min(MAX_IN_FLIGHT);
        let config = config.clone().max_in_flight(max_in_flight);
        let machine = Machine::open(Duration::ZERO, log.0, config).with_jitter(jitter_seed);

        let host = ParticipantHost {
            resource: Arc::clone(resource),
            directory: EndpointDirectory::new(Arc::clone(name)),
            tasks_in_flight: 0,
            limit_warnings: WarningLimiter::default(),
        };

        Ok((EndpointName::clone(name), Driver::new(machine, host)))
    }

    async fn drain(participant: &ActorRef<DriverMsg<Self::Host>>, system: &System) -> ActorResult {
        // They may stop later, but their transactions need this participant.
        drain_local_coordinators(system).await;

        let drain = participant.tell(DriverMsg::Input(ParticipantInput::Drain));
        drain.await.map_err(|error| error.without_message())?;

        let wait_idle = participant.ask(|reply| DriverMsg::Host(ParticipantMsg::WaitIdle(reply)));
        wait_idle.timeout(system.stop_grace()).await.map_err(|error| {
            Failure::message(format!(
                "the participant could not finish all its transactions, so they keep their locks \
                 until it runs again and reaches their coordinator: {error}"
            ))
        })
    }
}

impl<P: ResourceManager> ParticipantHost<P> {
    /// Runs a resource manager call in the background, and delivers its result to the participant
    /// actor as `TaskFinished`.
    fn spawn_task(
        &mut self,
        task: impl Future<
            Output = Result<Option<ParticipantInput<EndpointName, EncodedOperations>>, Failure>,
        > + Send
        + 'static,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        self.tasks_in_flight += 1;
        ctx.pipe_until_stop(task, |result| {
            DriverMsg::Host(ParticipantMsg::TaskFinished(result.unwrap_or_else(Err)))
        })?;
        Ok(())
    }

    fn prepare(
        &mut self,
        record: RawRecord,
        operations: &EncodedOperations,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        let id = record.id().clone();
        let operations: Result<Vec<P::Operation>, _> = operations
            .iter()
            .map(|operation| codec::decode(operation, 1, |stored| stored.unsupported()))
            .collect();

        let resource = Arc::clone(&self.resource);
        let prepare = async move {
            let vote = match operations {
                Ok(operations) if matches!(record, RawRecord::Finished(..)) => {
                    resource.commit_one_phase(record.into(), operations).await?
                }
                Ok(operations) => resource.prepare(record.into(), operations).await?,
                Err(error) => Vote::No(NoVoteReason::Declined(error.to_string())),
            };
            Ok(Some(ParticipantInput::Prepared(id, vote)))
        };

        self.spawn_task(prepare, ctx)
    }
}

impl<P: ResourceManager> Host for ParticipantHost<P> {
    type Machine = Machine<EndpointName, EncodedOperations>;
    type Message = ParticipantMsg;

    async fn started(&mut self, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        let wrap = |packet| DriverMsg::Host(ParticipantMsg::Peer(packet));
        self.directory.register(ctx, wrap)
    }

    async fn handle_message(
        &mut self,
        message: ParticipantMsg,
        machine: &Self::Machine,
        ctx: &mut Context<Driver<Self>>,
    ) -> Result<Option<ParticipantInput<EndpointName, EncodedOperations>>, Failure> {
        match message {
            ParticipantMsg::Peer(packet) => {
                let received = packet.open();
                Ok(received.map(|(from, message)| ParticipantInput::Received(from, message)))
            }
            ParticipantMsg::TaskFinished(result) => {
                self.tasks_in_flight -= 1;
                result
            }
            ParticipantMsg::ResolveHeuristically(id, decision, reply) => {
                reply.send(());
                Ok(Some(ParticipantInput::HeuristicDecision(id, decision)))
            }
            ParticipantMsg::WaitIdle(reply) => {
                if self.tasks_in_flight == 0 && machine.is_idle() {
                    reply.send(());
                } else {
                    ctx.pipe_until_stop(sleep(IDLE_POLL_INTERVAL), |_| {
                        DriverMsg::Host(ParticipantMsg::WaitIdle(reply))
                    })?;
                }
                Ok(None)
            }
        }
    }

    fn before_outputs(&mut self, machine: &Self::Machine) {
        let (count, limit) = machine.coordinator_usage();
        if count >= limit && self.limit_warnings.admit().is_some() {
            logging::error!(
                limit,
                "participant refuses the transactions of new coordinators; raise \
                 `TwoPhaseConfig::max_coordinators`, and give coordinators stable names"
            );
        }
    }

    async fn handle_output(
        &mut self,
        output: ParticipantOutput<EndpointName, EncodedOperations>,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        match output {
            ParticipantOutput::Send(to, message) => self.directory.send(&to, message),
            ParticipantOutput::Prepare(record, operations) => {
                self.prepare(record, &operations, ctx)?
            }
            ParticipantOutput::Finish { record, is_forced } => {
                let resource = Arc::clone(&self.resource);
                let RawRecord::Finished(id, BranchOutcome::Decided(decision)) = record.clone()
                else {
                    unreachable!("a transaction is finished only with a decision");
                };

                let finish = async move {
                    resource.finish(record.into(), decision).await?;
                    Ok(is_forced.then_some(ParticipantInput::Finished(id)))
                };

                if self.tasks_in_flight >= MAX_IN_FLIGHT && !is_forced {
                    finish.await?;
                } else {
                    self.spawn_task(finish, ctx)?;
                }
            }
            ParticipantOutput::PreparedStateLost(id) => logging::error!(
                transaction = %id,
                "participant has no record of a committed transaction: its storage was lost or \
                 restored from an old copy; repair the data if possible, then call \
                 `Participant::resolve_heuristically`"
            ),
        }

        Ok(())
    }
}
