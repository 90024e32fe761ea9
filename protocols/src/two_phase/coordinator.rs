//! [`Host`] of a coordinator's machine.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use greenroom::codec::{self, CodecError};
use greenroom::supervision::Backoff;
use greenroom::{
    ActorRef, ActorResult, AskError, Context, Failure, Outcome, Reply, SpawnError, System,
};
use greenroom_protocols_core::two_phase::{
    CommitError, Coordinator as Machine, CoordinatorInput, CoordinatorOutput, NoVoteReason,
    TwoPhaseConfig,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;
use tokio::time::{Instant, sleep};

use super::decision_log::{DecisionBackend, DecisionLog, DecisionStore};
use super::discovery::{
    EncodedOperations, InvalidName, ParticipantKey, PartyDirectory, PartyName, PeerEvent,
    validate_name,
};
use super::recovery::{Recover, RecoveryMsg, RecoverySupervisor};
use crate::driver::{Driver, DriverMsg, Host};
use crate::journal::Journal;
use crate::replicated_log::ReplicatedLog;

/// After a transaction was refused, since others have locked what it needs. They take about a
/// millisecond.
const CONFLICT_BACKOFF: RangeInclusive<Duration> =
    Duration::from_millis(1)..=Duration::from_millis(200);

/// Has several participants do something, or none of them, and decides which. Cheap to clone.
#[derive(Clone)]
#[doc(alias = "2PC", alias = "transaction manager")]
pub struct Coordinator {
    supervisor: ActorRef<RecoveryMsg<CoordinatorHost>>,
    system: System,
    /// For so long a transaction is begun again.
    conflict_retry_timeout: Duration,
}

/// Why a transaction was not committed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TransactionError {
    /// This participant can't do its part. Nobody does anything.
    #[error("{participant} refuses: {reason}")]
    Refused {
        /// Who.
        participant: String,
        /// Why.
        reason: NoVoteReason,
    },
    /// These have not said in time that they can do their parts. Nobody does anything.
    #[error("there is no word in time of {}", .0.join(", "))]
    PrepareTimeout(Vec<String>),
    /// There is more to do than there is room for. Nobody does anything.
    #[error("the coordinator has too much to do")]
    Overloaded,
    /// The coordinator has ended. Nobody does anything.
    #[error("the coordinator has ended")]
    CoordinatorStopped,
    /// The coordinator was lost, or the only participant does not answer. The transaction is done
    /// at all its participants, or at none.
    #[error("whether it was committed is not known: who decides is lost")]
    Unknown,
    /// An operation cannot be encoded and read back. The transaction was not started.
    #[error("the operation was refused: {0}")]
    Encode(#[from] CodecError),
    /// There can't be a participant of this name.
    #[error(transparent)]
    InvalidName(#[from] InvalidName),
}

impl From<CommitError<PartyName>> for TransactionError {
    fn from(error: CommitError<PartyName>) -> Self {
        match error {
            CommitError::Refused(participant, reason) => Self::Refused {
                participant: participant.to_string(),
                reason,
            },
            CommitError::Overloaded => Self::Overloaded,
            CommitError::Unknown(_) => Self::Unknown,
            CommitError::PrepareTimeout(participants) => {
                Self::PrepareTimeout(participants.iter().map(ToString::to_string).collect())
            }
        }
    }
}

impl Coordinator {
    /// Goes on with all transactions in this journal, which nobody else uses, and begins new ones,
    /// as the coordinator of this name. Participants know it by that: it is no one else's.
    ///
    /// # Errors
    ///
    /// [`SpawnError`]: the journal can't be used or is somebody else's, or the name can't be one.
    ///
    /// # Cancel safety
    ///
    /// Dropped, nothing has begun.
    pub async fn open(
        system: &System,
        name: &str,
        journal: Journal,
        config: TwoPhaseConfig,
    ) -> Result<Self, SpawnError> {
        validate_name(name).map_err(|error| SpawnError::Failed(error.into()))?;
        let journal = journal.claim(&format!("coordinator {name:?}")).await;
        let journal = journal.map_err(|error| SpawnError::Failed(error.into()))?;
        Self::spawn(system, name, DecisionBackend::Journal(journal), config).await
    }

    /// As [`open`](Self::open), with a log in place of the journal: if this node is gone, another
    /// one that [stands in](super::stand_in) finishes what was begun here. So nobody stays in doubt
    /// for long.
    ///
    /// # Errors
    ///
    /// [`SpawnError`]: the log's replica has ended, or the name can't be one.
    ///
    /// # Cancel safety
    ///
    /// Dropped, nothing has begun.
    pub async fn open_replicated(
        system: &System,
        name: &str,
        log: &ReplicatedLog<DecisionLog>,
        config: TwoPhaseConfig,
    ) -> Result<Self, SpawnError> {
        Self::spawn(system, name, DecisionBackend::Log(log.clone()), config).await
    }

    async fn spawn(
        system: &System,
        name: &str,
        backend: DecisionBackend,
        config: TwoPhaseConfig,
    ) -> Result<Self, SpawnError> {
        let conflict_retry_timeout = config.prepare_timeout;
        let factory = CoordinatorFactory {
            backend,
            config,
            new_journal_id: system.random(),
        };
        Ok(Self {
            supervisor: RecoverySupervisor::spawn(system, name, factory).await?,
            system: system.clone(),
            conflict_retry_timeout,
        })
    }

    /// A transaction about to begin.
    pub fn begin(&self) -> Transaction<'_> {
        Transaction {
            coordinator: self,
            operations: BTreeMap::new(),
            error: None,
        }
    }

    async fn commit(
        &self,
        conflict_retries: u32,
        operations: BTreeMap<PartyName, EncodedOperations>,
    ) -> Result<(), TransactionError> {
        let request = |reply| {
            RecoveryMsg::Forward(DriverMsg::Host(CoordinatorMsg::Commit(CommitRequest {
                conflict_retries,
                operations,
                reply,
            })))
        };
        let response = self.supervisor.ask(request).timeout(Duration::MAX).await;
        match response {
            Ok(outcome) => Ok(outcome?),
            Err(error) => Err(map_ask_error(&error)),
        }
    }
}

fn map_ask_error(error: &AskError) -> TransactionError {
    match error.outcome() {
        _ if matches!(error, AskError::Stopped) => TransactionError::CoordinatorStopped,
        Outcome::Refused => TransactionError::Overloaded,
        _ => TransactionError::Unknown,
    }
}

/// What several participants are to do, or none of them.
#[must_use = "nothing begins before `commit`"]
pub struct Transaction<'a> {
    coordinator: &'a Coordinator,
    operations: BTreeMap<PartyName, EncodedOperations>,
    /// Why one of them can't be asked for.
    error: Option<CodecError>,
}

impl Transaction<'_> {
    /// Asks somebody to do this, after what it was asked for before.
    pub fn enlist<W: Serialize + DeserializeOwned>(
        mut self,
        participant: &ParticipantKey<W>,
        operation: &W,
    ) -> Self {
        match codec::encode(1, operation) {
            Ok(operation) => {
                let operations = self
                    .operations
                    .entry(participant.name().into())
                    .or_default();
                operations.push(operation.into());
            }
            Err(error) => self.error = Some(error),
        }
        self
    }

    /// Has all do their parts, or none. Once this returns all have done so, but who is silent for
    /// [long](Settings::patience), or if commits are [presumed](Settings::presumption). If others
    /// have locked what it needs it is begun again, for as long as there is time to
    /// [vote](Settings::votes).
    ///
    /// # Errors
    ///
    /// [`TransactionError`]: nothing was done, unless it is [`Unknown`](TransactionError::Unknown).
    ///
    /// # Cancel safety
    ///
    /// Dropped, it may be done or not, by all or by none.
    pub async fn commit(self) -> Result<(), TransactionError> {
        let Coordinator {
            system,
            conflict_retry_timeout: patience,
            ..
        } = self.coordinator;
        for name in self.operations.keys() {
            validate_name(name)?;
        }
        if let Some(error) = self.error {
            return Err(error.into());
        }
        let (started_at, backoff) = (Instant::now(), Backoff::exponential(CONFLICT_BACKOFF));
        let mut conflict_retries = 0;
        loop {
            let outcome = self
                .coordinator
                .commit(conflict_retries, self.operations.clone())
                .await;
            let is_conflict = |error: &TransactionError| {
                let conflict = NoVoteReason::LockConflict;
                matches!(error, TransactionError::Refused { reason, .. } if *reason == conflict)
            };
            if !outcome.as_ref().is_err_and(is_conflict) || started_at.elapsed() >= *patience {
                return outcome;
            }
            let jitter = f64::from(system.random() as u32) / f64::from(u32::MAX);
            sleep(backoff.delay(conflict_retries, None, jitter)).await;
            conflict_retries += 1;
        }
    }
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

/// Somebody wants these to do their works, or none of them.
pub(super) struct CommitRequest {
    conflict_retries: u32,
    operations: BTreeMap<PartyName, EncodedOperations>,
    reply: Reply<Result<(), CommitError<PartyName>>>,
}

/// What a coordinator is told besides what happens to its machine.
pub(super) enum CoordinatorMsg {
    Peer(PeerEvent),
    Commit(CommitRequest),
    /// What it has decided can't be written down.
    StoreFailed(Failure),
}

/// What is around the machine of a coordinator.
pub(super) struct CoordinatorHost {
    directory: PartyDirectory,
    store: DecisionStore,
    /// Who waits for the end of which transaction.
    waiters: BTreeMap<u64, Reply<Result<(), CommitError<PartyName>>>>,
    last_request_id: u64,
}

/// A coordinator: where it writes down what it decides, and how long it waits for what.
pub(super) struct CoordinatorFactory {
    pub(super) backend: DecisionBackend,
    pub(super) config: TwoPhaseConfig,
    /// For a journal that is new.
    pub(super) new_journal_id: u64,
}

impl Recover for CoordinatorFactory {
    type Host = CoordinatorHost;

    async fn recover(
        &self,
        name: &PartyName,
    ) -> Result<(PartyName, Driver<CoordinatorHost>), Failure> {
        let recovered = DecisionStore::open(&self.backend, name, self.new_journal_id).await?;
        let (qualified_name, config) = (
            PartyName::clone(&recovered.qualified_name),
            self.config.clone(),
        );
        let machine = Machine::open(
            Duration::ZERO,
            qualified_name,
            recovered.epoch,
            recovered.log,
            config,
        );
        let host = CoordinatorHost {
            directory: PartyDirectory::new(PartyName::clone(&recovered.qualified_name)),
            store: recovered.store,
            waiters: BTreeMap::new(),
            last_request_id: 0,
        };
        Ok((recovered.qualified_name, Driver::new(machine, host)))
    }
}

impl Host for CoordinatorHost {
    type Machine = Machine<PartyName, EncodedOperations>;
    type Message = CoordinatorMsg;

    async fn started(&mut self, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        self.store.attach(ctx)?;
        PartyDirectory::register(ctx, |event| DriverMsg::Host(CoordinatorMsg::Peer(event)))
    }

    async fn handle_message(
        &mut self,
        message: CoordinatorMsg,
        _: &Self::Machine,
        _: &mut Context<Driver<Self>>,
    ) -> Result<Option<CoordinatorInput<PartyName, EncodedOperations>>, Failure> {
        Ok(match message {
            CoordinatorMsg::Peer(event) => {
                let received = self.directory.receive(event);
                received.map(|(from, message)| CoordinatorInput::Received(from, message))
            }
            CoordinatorMsg::Commit(CommitRequest {
                conflict_retries: age,
                operations: works,
                reply,
            }) => {
                self.last_request_id += 1;
                self.waiters.insert(self.last_request_id, reply);
                let id = self.last_request_id;
                Some(CoordinatorInput::Begin {
                    id,
                    conflict_retries: age,
                    operations: works,
                })
            }
            CoordinatorMsg::StoreFailed(failure) => return Err(failure),
        })
    }

    async fn handle_output(
        &mut self,
        output: CoordinatorOutput<PartyName, EncodedOperations>,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        match output {
            CoordinatorOutput::Send(to, message) => self.directory.send(&to, message),
            CoordinatorOutput::Persist {
                seq: number,
                record,
                ..
            } => {
                self.store.write(number, record, ctx).await?;
            }
            CoordinatorOutput::Decided(id, outcome) => {
                let waiter = self.waiters.remove(&id);
                waiter
                    .into_iter()
                    .for_each(|reply| reply.send(outcome.clone()));
            }
        }
        Ok(())
    }
}
