//! [`Orchestrator`]: the public handle for running orchestrated sagas.

use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use greenroom::codec::CodecError;
use greenroom::supervision::RestartType;
use greenroom::{ActorRef, AskError, Reply, SpawnError, StopReason, System, TopicError};
use greenroom_protocols_core::saga::{Input, SagaOutcome};
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

use super::any_definition::AnyDefinition;
use super::archive::Archive;
use super::definition::SagaDefinition;
use super::history::HistoryEvent;
use super::idempotency_keys::Executor;
use super::input::{AnyInput, SagaInput};
use super::orchestrator_actor::{
    ActiveSaga, HostReply, Hosting, OrchestratorActor, OrchestratorMsg, OutcomeCounts, Request,
    SagaState, recover,
};
use super::saga_io::{RECORD_INDEX_BITS, SagaHostMsg};
use crate::actor_factory::once;
use crate::host::DriverMsg;
use crate::journal::{Journal, JournalError};

/// A handle to the orchestrator that runs the sagas of one [`SagaDefinition`]. Cheap to clone.
#[doc(alias = "process manager")]
pub struct Orchestrator<I: ?Sized + Send + Sync + 'static> {
    pub(super) actor: ActorRef<OrchestratorMsg>,
    pub(super) version: u32,
    pub(crate) counts: Arc<OutcomeCounts>,
    pub(super) input: PhantomData<fn(&I)>,
}

/// An error from an [`Orchestrator`], [`Sagas`](super::Sagas) or a
/// [`Choreography`](super::Choreography).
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
    /// The node that hosts this saga cannot resume it. Nothing is lost: it continues once that node
    /// runs a release that can, or another node takes it over.
    #[error(
        "saga {id:?} is suspended: {reason}; run a release that has its definition on all nodes, \
         see `SagaDefinition::with_previous_version`"
    )]
    Suspended {
        /// The ID of the saga.
        id: String,
        /// The reason why the node cannot resume the saga.
        reason: String,
    },
    /// No node has served the request, for the given reason. It may have taken effect. Repeat it
    /// with the same ID.
    #[error("the sagas are unavailable: {0}")]
    Unavailable(String),
    /// This node has more sagas to submit than the cluster [can finish](super#overload). The call
    /// sent nothing, so the saga has not started, unless another call with its ID has started it.
    #[error("the saga was not submitted because of overload; retry after {retry_after:.1?}")]
    Overloaded {
        /// The time to wait before repeating the call: about how long the queue takes to drain.
        retry_after: Duration,
    },
    /// The saga with this ID was started, but its record is gone: it finished so long before this
    /// node could ask that it is no longer retained, or the store was restored from a backup.
    /// Repeating the request would run it again.
    #[error("the outcome of saga {0:?} is no longer retained")]
    NotRetained(String),
    /// An input cannot be encoded or decoded. No saga was started or resumed.
    #[error(transparent)]
    Input(#[from] CodecError),
    /// A saga with this ID already exists. Either it has a different input, or it has finished and
    /// its input can no longer be [compared](super#retention).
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

impl SagaError {
    /// Converts the error of a request to an orchestrator or a choreography service.
    pub(super) fn unanswered(error: &AskError) -> Self {
        match error {
            AskError::Expired | AskError::Timeout | AskError::Full => Self::Unavailable(
                "the request timed out, or the caller's deadline passed".to_owned(),
            ),
            _ => Self::Stopped,
        }
    }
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
        let opened = Orchestrator::spawn(system, definition.into_all_versions(), journal).await?;
        Ok(Self {
            actor: opened.actor,
            version: opened.version,
            counts: opened.counts,
            input: PhantomData,
        })
    }

    /// Runs the saga `id` with `input` and waits for its outcome.
    ///
    /// The call is idempotent: repeating it waits for the same saga or returns its recorded
    /// outcome. This holds until the saga has been finished for the
    /// [retention period](super#retention), 24 hours by default. The ID then starts a new saga.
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
        let run = |reply| Request::Run(input, record, reply);
        self.request(id, run).await??.ok_or(SagaError::Stopped)
    }
}

impl Orchestrator<AnyInput> {
    /// The future is boxed so that its code is compiled in this crate, and not in each caller's.
    fn spawn(
        system: &System,
        definitions: Vec<Arc<AnyDefinition>>,
        journal: Journal,
    ) -> BoxFuture<'_, Result<Self, SagaError>> {
        Box::pin(async move {
            let (version, hosting) = (definitions[0].version, Hosting::default());
            let name = format!("sagas-{}", definitions[0].graph.name());
            let counts = Arc::clone(&hosting.counts);
            let actor = Self::recover(system, definitions, journal, hosting).await?;
            let spawn = system.spawn(name, once(actor));
            Ok(Self {
                actor: spawn.restart(RestartType::Temporary).await?,
                version,
                counts,
                input: PhantomData,
            })
        })
    }

    /// Claims `journal`, and returns the actor that resumes its sagas.
    pub(super) async fn recover(
        system: &System,
        definitions: Vec<Arc<AnyDefinition>>,
        journal: Journal,
        hosting: Hosting,
    ) -> Result<OrchestratorActor, SagaError> {
        let definition_name = definitions[0].graph.name().to_owned();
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
        // A partition cannot refuse to start, so it suspends the sagas that it cannot resume.
        for (_, header, _) in active().filter(|_| hosting.has_lease.is_none()) {
            if !fingerprints.contains(&header.fingerprint) {
                return Err(SagaError::DefinitionChanged {
                    id: header.id.clone(),
                    definition: definition_name,
                });
            }
            definitions[0].decode_input(&header.id, &header.input)?;
        }
        let next_number = recovered.iter().map(|(number, ..)| number + 1).max();
        let (config, seed) = (&definitions[0].config, system.random());
        let archive = Archive::open(&journal, config, RECORD_INDEX_BITS, seed).await?;
        let next_number = next_number.unwrap_or(0).max(archive.next_number());
        let active = active().map(|(number, ..)| *number).collect();
        let executor =
            Executor::open(system, &definition_name, &journal, next_number, active).await?;
        Ok(OrchestratorActor::new(
            definitions,
            executor,
            journal,
            recovered,
            archive,
            hosting,
        ))
    }
}

impl<I: ?Sized + Send + Sync + 'static> Orchestrator<I> {
    /// Starts the saga `id` unless it exists, and waits until it is durable.
    pub(super) async fn start(
        &self,
        id: String,
        input: SagaInput,
        record: Vec<u8>,
    ) -> Result<(), SagaError> {
        let start = |reply| Request::Start(input, record, reply);
        self.control(id, start, None).await.map(drop)
    }

    pub(super) async fn status(&self, id: String) -> Result<Option<SagaState>, SagaError> {
        self.request(id, Request::Status).await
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
        sagas.map_err(|error| SagaError::unanswered(&error))
    }

    /// Requests compensation of the saga `id`, unless its outcome is already decided, and waits
    /// until the request is durable. Returns `false` if the saga is not running.
    ///
    /// # Errors
    ///
    /// Returns [`SagaError::Stopped`] if the orchestrator has stopped.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the saga may or may not be cancelled.
    pub async fn cancel(&self, id: impl Into<String>) -> Result<bool, SagaError> {
        self.control(id.into(), Request::Host, Some(Input::Cancel))
            .await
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
        self.control(id.into(), Request::Host, Some(Input::Resume))
            .await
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
        self.control(id.into(), Request::Host, Some(Input::ForceFinish(outcome)))
            .await
    }

    async fn request<T: Send + 'static>(
        &self,
        id: String,
        request: impl FnOnce(Reply<T>) -> Request,
    ) -> Result<T, SagaError> {
        let message = |reply| OrchestratorMsg::Request(id, request(reply));
        let response = self.actor.ask(message).timeout(Duration::MAX).await;
        response.map_err(|error| SagaError::unanswered(&error))
    }

    /// Passes `input` to the saga that `find` returns, and waits until its state is durable.
    /// Returns `false` if the saga is not running.
    async fn control(
        &self,
        id: String,
        find: impl FnOnce(HostReply) -> Request,
        input: Option<Input<Bytes>>,
    ) -> Result<bool, SagaError> {
        let Some(host) = self.request(id, find).await?? else {
            return Ok(false);
        };
        let control = |reply| DriverMsg::Host(SagaHostMsg::Control(input, reply));
        match host.ask(control).timeout(Duration::MAX).await {
            Ok(()) => Ok(true),
            // The saga may have finished in the meantime.
            Err(AskError::Stopped) if matches!(host.terminated().await, StopReason::Finished) => {
                Ok(false)
            }
            Err(error) => Err(SagaError::unanswered(&error)),
        }
    }

    /// Returns the history of the saga `id`, or `None` if it is unknown. The history of a finished
    /// saga is [retained](super#retention) for an hour by default.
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
        let history = |reply| OrchestratorMsg::Request(id, Request::History(reply));
        let events = self.actor.ask(history).await;
        events.map_err(|error| SagaError::unanswered(&error))?
    }
}

impl<I: ?Sized + Send + Sync + 'static> Clone for Orchestrator<I> {
    fn clone(&self) -> Self {
        Self {
            actor: self.actor.clone(),
            version: self.version,
            counts: Arc::clone(&self.counts),
            input: PhantomData,
        }
    }
}

impl<I: ?Sized + Send + Sync + 'static> fmt::Debug for Orchestrator<I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Orchestrator")
    }
}
