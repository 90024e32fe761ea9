//! [`Orchestrator`]: runs sagas of one plan.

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
use super::executor::Executor;
use super::history::HistoryEvent;
use super::input::SagaInput;
use super::orchestrator_actor::{ActiveSaga, OrchestratorActor, OrchestratorMsg, recover};
use crate::factory::once;
use crate::journal::{Journal, JournalError};

/// Runs sagas of one plan. Cheap to clone.
#[doc(alias = "process manager")]
pub struct Orchestrator<I> {
    actor: ActorRef<OrchestratorMsg<I>>,
    version: u32,
}

/// Why sagas can't be run.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum SagaError {
    /// The journal can't be used.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// The journal holds something else.
    #[error("there is something else than sagas of this plan in the journal: {0}")]
    JournalMismatch(#[from] postcard::Error),
    /// This saga was begun with another plan, and has not ended: let the new one come
    /// [after](Plan::after) that.
    #[error("the saga {id:?} was begun when `{definition}` had other steps, and has not ended")]
    DefinitionChanged {
        /// The saga.
        id: String,
        /// The plan.
        definition: String,
    },
    /// An input cannot be encoded or decoded. No saga was started or resumed.
    #[error(transparent)]
    Input(#[from] CodecError),
    /// There is a saga of this id already, which was begun with another input, or has ended and has an
    /// input that no longer decodes.
    #[error("there is a saga of this id already, with another input")]
    DuplicateId,
    /// The plan has no such step.
    #[error("`{definition}` has no step `{step}`")]
    UnknownStep {
        /// The step.
        step: String,
        /// The plan.
        definition: String,
    },
    /// There can't be such a topic.
    #[error(transparent)]
    Topic(#[from] TopicError),
    /// There can't be such an actor.
    #[error(transparent)]
    Spawn(#[from] SpawnError),
    /// Whoever runs sagas here has ended. The saga goes on when it is started again; ask for it
    /// once more then, by the same id.
    #[error("nobody runs sagas here any more")]
    Stopped,
}

impl<I: Serialize + DeserializeOwned + Send + Sync + 'static> Orchestrator<I> {
    /// Goes on with all sagas in this journal, which nobody else uses, and begins new ones there.
    ///
    /// # Errors
    ///
    /// [`SagaError`]: the journal can't be used, or holds sagas of another plan.
    ///
    /// # Cancel safety
    ///
    /// Dropped, nothing has begun.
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
        // Before any saga resumes.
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

    /// Runs a saga, and waits for its end. There is one saga of each id: whoever asks for it again
    /// waits for the same one, or is told how it has ended. That is so for all that are open and
    /// the last 10,000 that have ended, so an id is not to be used again after that.
    ///
    /// # Errors
    ///
    /// [`SagaError`]: sagas can't be run here any more, or that id is another saga's.
    ///
    /// # Cancel safety
    ///
    /// Dropped, the saga goes on by itself.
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

    /// Those that have not ended.
    ///
    /// # Errors
    ///
    /// [`SagaError::Ended`]
    ///
    /// # Cancel safety
    ///
    /// Looking changes nothing.
    pub async fn in_flight(&self) -> Result<Vec<ActiveSaga>, SagaError> {
        let sagas = self.actor.ask(OrchestratorMsg::InFlight).await;
        sagas.map_err(|_| SagaError::Stopped)
    }
}

impl<I: Send + 'static> Orchestrator<I> {
    /// Has a saga undone, unless it is decided already. False, if it is not open. If its node dies
    /// right then, it may go on all the same: [`history`](Self::history) tells.
    ///
    /// # Errors
    ///
    /// [`SagaError::Ended`]
    ///
    /// # Cancel safety
    ///
    /// Dropped, it may be undone or not.
    pub async fn cancel(&self, id: impl Into<String>) -> Result<bool, SagaError> {
        self.send_input(id.into(), Input::Cancel).await
    }

    /// Tries again to undo what could not be undone, after somebody has looked after it. False, if
    /// the saga is not open.
    ///
    /// # Errors
    ///
    /// [`SagaError::Ended`]
    ///
    /// # Cancel safety
    ///
    /// Dropped, it may be tried or not.
    pub async fn resume(&self, id: impl Into<String>) -> Result<bool, SagaError> {
        self.send_input(id.into(), Input::Resume).await
    }

    async fn send_input(&self, id: String, input: Input<Bytes>) -> Result<bool, SagaError> {
        let result = self
            .actor
            .ask(|reply| OrchestratorMsg::Control(id, input, reply))
            .await;
        result.map_err(|_| SagaError::Stopped)
    }

    /// What has happened to a saga, also to one of the last 10,000 that have ended; `None`, if
    /// nobody knows it.
    ///
    /// # Errors
    ///
    /// [`SagaError::Ended`]
    ///
    /// # Cancel safety
    ///
    /// Looking changes nothing.
    pub async fn history(
        &self,
        id: impl Into<String>,
    ) -> Result<Option<Vec<HistoryEvent>>, SagaError> {
        let id = id.into();
        let events = self
            .actor
            .ask(|reply| OrchestratorMsg::History(id, reply))
            .await;
        events.map_err(|_| SagaError::Stopped)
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
        f.write_str("Sagas")
    }
}
