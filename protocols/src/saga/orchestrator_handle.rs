//! [`Orchestrator`]: the public handle for running orchestrated sagas.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use greenroom::codec::CodecError;
use greenroom::supervision::RestartType;
use greenroom::{ActorRef, SpawnError, System, TopicError};
use greenroom_protocols_core::saga::{Input, SagaOutcome};
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

use super::definition::SagaDefinition;
use super::history::HistoryEvent;
use super::idempotency_keys::Executor;
use super::input::SagaInput;
use super::orchestrator_actor::{ActiveSaga, OrchestratorActor, OrchestratorMsg, recover};
use crate::actor_factory::once;
use crate::journal::{Journal, JournalError};

/// A handle to the orchestrator that runs the sagas of one [`SagaDefinition`]. Cheap to clone.
#[doc(alias = "process manager")]
pub struct Orchestrator<I> {
    actor: ActorRef<OrchestratorMsg<I>>,
    version: u32,
}

/// An error from an [`Orchestrator`] or a [`Choreography`](super::Choreography).
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum SagaError {
    /// The journal could not be claimed, read or written.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// The journal contains records that are not saga records of this definition.
    #[error("cannot decode the journal's records as sagas of this definition: {0}")]
    JournalMismatch(#[from] postcard::Error),
    /// An unfinished saga was started with a different definition. For an orchestrator, register
    /// that definition with [`SagaDefinition::with_previous_version`].
    #[error(
        "cannot resume unfinished saga {id:?}: the steps of `{definition}` have changed since it \
         started"
    )]
    DefinitionChanged {
        /// The ID of the saga.
        id: String,
        /// The name of the saga definition that has changed since the saga started.
        definition: String,
    },
    /// An input cannot be encoded or decoded. No saga was started or resumed.
    #[error(transparent)]
    Input(#[from] CodecError),
    /// A saga with this ID already exists. Either it has a different input, or it has finished and
    /// its input no longer decodes.
    #[error("a saga with this ID already exists with a different input")]
    DuplicateId,
    /// The definition has no step with the given name.
    #[error("saga definition `{definition}` has no step `{step}`")]
    UnknownStep {
        /// The name of the step.
        step: String,
        /// The name of the saga definition that lacks the step.
        definition: String,
    },
    /// The choreography's progress topic could not be created.
    #[error(transparent)]
    Topic(#[from] TopicError),
    /// The orchestrator or service actor could not be spawned.
    #[error(transparent)]
    Spawn(#[from] SpawnError),
    /// The orchestrator or choreography service has stopped. Its sagas resume when it is opened
    /// again; then repeat the request with the same ID.
    #[error("the saga orchestrator or choreography service has stopped; reopen it and retry")]
    Stopped,
}

impl<I: Serialize + DeserializeOwned + Send + Sync + 'static> Orchestrator<I> {
    /// Starts an orchestrator for `definition` and resumes the unfinished sagas in `journal`. The
    /// orchestrator needs exclusive use of the journal.
    ///
    /// # Errors
    ///
    /// Returns a [`SagaError`] if the journal fails or contains sagas of another definition, or if
    /// the input of an unfinished saga cannot be decoded.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the orchestrator is not started.
    pub async fn open(
        system: &System,
        definition: SagaDefinition<I>,
        journal: Journal,
    ) -> Result<Self, SagaError> {
        let version = definition.version;
        let definition_name = definition.graph.name().to_owned();
        let definitions = definition.into_all_versions();
        let owners = definitions
            .iter()
            .map(|definition| format!("sagas {:?}", definition.graph.name()));
        let owners: Vec<_> = owners.collect();
        let journal = journal
            .claim_with_former_owners(&owners[0], &owners)
            .await?;
        let recovered = recover(&journal).await?;
        let fingerprints = definitions
            .iter()
            .map(|definition| definition.graph.fingerprint());
        let fingerprints: BTreeSet<_> = fingerprints.collect();
        let active = || {
            recovered
                .iter()
                .filter(|(_, header, _)| header.outcome.is_none())
        };
        if let Some((_, header, _)) =
            active().find(|saga| !fingerprints.contains(&saga.1.fingerprint))
        {
            return Err(SagaError::DefinitionChanged {
                id: header.id.clone(),
                definition: definition_name,
            });
        }
        // Check all inputs before any saga resumes.
        for (_, header, _) in active() {
            definitions[0].decode_input(&header.id, &header.input)?;
        }
        let next_number = recovered.last().map_or(0, |(number, ..)| number + 1);
        let active = active().map(|(number, ..)| *number).collect();
        let executor =
            Executor::open(system, &definition_name, &journal, next_number, active).await?;
        let name = format!("sagas-{definition_name}");
        let actor = OrchestratorActor::new(definitions, executor, journal, recovered);
        let spawn = system.spawn(name, once(actor));
        let actor = spawn.restart(RestartType::Temporary).await?;
        Ok(Self { actor, version })
    }

    /// Runs the saga `id` with `input` and waits for its outcome.
    ///
    /// The call is idempotent: repeating it waits for the same saga or returns its recorded
    /// outcome. This holds for all unfinished sagas and the 10,000 most recently finished ones. An
    /// older ID would start a new saga, so do not reuse it.
    ///
    /// # Errors
    ///
    /// Returns [`SagaError::Stopped`] if the orchestrator has stopped, [`SagaError::DuplicateId`]
    /// if `id` was used with a different input, or [`SagaError::Input`] if `input` cannot be
    /// encoded.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the saga keeps running.
    pub async fn run(&self, id: impl Into<String>, input: I) -> Result<SagaOutcome, SagaError> {
        let id = id.into();
        let (record, input) = SagaInput::encode(&id, self.version, &input)?;
        let run = self
            .actor
            .ask(|reply| OrchestratorMsg::Run(id, input, record, reply));
        let outcome = run.timeout(Duration::MAX).await;
        let outcome = outcome.map_err(|_| SagaError::Stopped)?;
        outcome.ok_or(SagaError::DuplicateId)
    }

    /// Returns the sagas that have not finished.
    ///
    /// # Errors
    ///
    /// Returns [`SagaError::Stopped`] if the orchestrator has stopped.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: it has no side effects.
    pub async fn in_flight(&self) -> Result<Vec<ActiveSaga>, SagaError> {
        let sagas = self.actor.ask(OrchestratorMsg::InFlight).await;
        sagas.map_err(|_| SagaError::Stopped)
    }

    /// Returns the numbers of sagas that have completed and been compensated since `open`.
    pub(crate) async fn outcome_counts(&self) -> Result<(u64, u64), SagaError> {
        let counts = self.actor.ask(OrchestratorMsg::OutcomeCounts).await;
        counts.map_err(|_| SagaError::Stopped)
    }
}

impl<I: Send + 'static> Orchestrator<I> {
    /// Requests compensation of the saga `id`, unless its outcome is already decided. Returns
    /// `false` if the saga is not running.
    ///
    /// If the node crashes right after the call, the request can be lost and the saga may still
    /// complete. Check [`history`](Self::history) to find out.
    ///
    /// # Errors
    ///
    /// Returns [`SagaError::Stopped`] if the orchestrator has stopped.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the saga may or may not be cancelled.
    pub async fn cancel(&self, id: impl Into<String>) -> Result<bool, SagaError> {
        self.send_input(id.into(), Input::Cancel).await
    }

    /// Retries the compensations of the saga `id` that are stuck (have exhausted their retries).
    /// Call this after fixing the cause. Returns `false` if the saga is not running.
    ///
    /// # Errors
    ///
    /// Returns [`SagaError::Stopped`] if the orchestrator has stopped.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the compensations may or may not be retried.
    pub async fn resume(&self, id: impl Into<String>) -> Result<bool, SagaError> {
        self.send_input(id.into(), Input::Resume).await
    }

    /// Finishes the saga `id` with `outcome`, without running any more steps or compensations.
    /// Returns `false` if the saga is not running.
    ///
    /// This is for a saga that cannot finish, such as one that was [restored](crate::backup#sagas)
    /// after it had finished. The caller must make its effects agree with `outcome`.
    ///
    /// # Errors
    ///
    /// Returns [`SagaError::Stopped`] if the orchestrator has stopped.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the saga may or may not be finished.
    pub async fn force_finish(
        &self,
        id: impl Into<String>,
        outcome: SagaOutcome,
    ) -> Result<bool, SagaError> {
        self.send_input(id.into(), Input::ForceFinish(outcome))
            .await
    }

    async fn send_input(&self, id: String, input: Input<Bytes>) -> Result<bool, SagaError> {
        let result = self
            .actor
            .ask(|reply| OrchestratorMsg::Control(id, input, reply))
            .await;
        result.map_err(|_| SagaError::Stopped)
    }

    /// Returns the history of the saga `id`, or `None` if it is unknown. History is available for
    /// unfinished sagas and the 10,000 most recently finished ones.
    ///
    /// # Errors
    ///
    /// Returns [`SagaError::Stopped`] if the orchestrator has stopped, and
    /// [`SagaError::Journal`] or [`SagaError::JournalMismatch`] if a record cannot be read.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: it has no side effects.
    pub async fn history(
        &self,
        id: impl Into<String>,
    ) -> Result<Option<Vec<HistoryEvent>>, SagaError> {
        let id = id.into();
        let events = self
            .actor
            .ask(|reply| OrchestratorMsg::History(id, reply))
            .await;
        events.map_err(|_| SagaError::Stopped)?
    }
}

impl<I> Clone for Orchestrator<I> {
    fn clone(&self) -> Self {
        Self {
            actor: self.actor.clone(),
            version: self.version,
        }
    }
}

impl<I> fmt::Debug for Orchestrator<I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Orchestrator")
    }
}
