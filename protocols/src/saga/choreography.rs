//! [`Choreography`]: sagas without a central orchestrator.

use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::remote::{Node, ShareError};
use greenroom::supervision::RestartType;
use greenroom::{ActorRef, Failure, SlowSubscriber, SpawnError, System, Topic};
use greenroom_protocols_core::saga::SagaOutcome;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::any_definition::AnyDefinition;
use super::archive::Archive;
use super::choreography_service::{
    ChoreographyService, ProgressMessage, STEP_INDEX_BITS, ServiceMsg, recover,
};
use super::definition::SagaDefinition;
use super::error::SagaError;
use super::idempotency_keys::Executor;
use super::input::SagaInput;
use crate::actor_factory::once;
use crate::journal::Journal;

/// A handle to one service in a choreographed saga, which has no central orchestrator. Cheap to
/// clone.
///
/// Each service has the whole definition but runs only its own steps. It executes a step once it
/// learns that all of the step's dependencies have completed, and compensates the step once it
/// learns that another step was refused. Services exchange their progress over a topic, which nodes
/// must [share](Self::share).
///
/// A step is retried indefinitely, until it completes or is refused. So of the settings, only the
/// backoff, `attempt_timeout` and the [retention periods](super#retention) apply. Give all services
/// the same retention periods. No step can sleep or wait for a signal.
///
/// ```
/// use greenroom::testkit;
/// use greenroom::journal::{JournalStore, MemoryStorage};
/// use greenroom::saga::{Choreography, SagaOutcome, SagaDefinition, StepError};
///
/// fn trip() -> SagaDefinition<u32> {
///     let trip = SagaDefinition::builder("trip").compensatable(
///         "hotel",
///         [],
///         // The record is stored if and only if the step completes.
///         async |step| Ok::<_, StepError>(step.persist_with_step(16, 7, b"booked".to_vec())),
///         async |_| Ok(()),
///     );
///     let trip = trip.retriable("payment", ["hotel"], async |_| Ok::<_, StepError>(()));
///     trip.build().unwrap()
/// }
///
/// testkit::run(7, async |system| {
///     let storage = MemoryStorage::default();
///     let journals = JournalStore::open(&system, "journals", storage).await.unwrap();
///     let (hotel_log, bank_log) = (journals.journal("hotel"), journals.journal("bank"));
///     let hotel = Choreography::open(&system, trip(), ["hotel"], hotel_log.clone());
///     let hotel = hotel.await.unwrap();
///     let bank = Choreography::open(&system, trip(), ["payment"], bank_log).await.unwrap();
///     assert_eq!(bank.run("trip-1", 3).await.unwrap(), SagaOutcome::Completed);
///     assert_eq!(hotel_log.read_all(16).await.unwrap(), [(7, b"booked".to_vec())]);
///     # let _ = hotel;
/// });
/// ```
pub struct Choreography<I> {
    service: ActorRef<ServiceMsg>,
    topic: Topic<ProgressMessage>,
    version: u32,
    input: PhantomData<fn(I)>,
}

/// The progress of a choreographed saga, as known to one service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SagaStatus {
    /// The ID of the saga.
    pub id: String,
    /// The steps that have completed.
    pub completed: Vec<String>,
    /// The saga steps that were refused (failed permanently without effect) or have been
    /// compensated.
    pub compensated: Vec<String>,
    /// The steps whose outcome this service does not know yet.
    pub pending: Vec<String>,
}

impl<I: Serialize + DeserializeOwned + Send + Sync + 'static> Choreography<I> {
    /// Starts a service that runs the named `steps` of every saga of `definition`, and resumes the
    /// unfinished sagas in `journal`.
    ///
    /// The service needs exclusive use of `journal`. Each step must belong to exactly one service.
    /// A service cannot change its definition while it has unfinished sagas.
    ///
    /// # Errors
    ///
    /// Returns a [`SagaError`] if the journal fails or contains other data, or if `definition`
    /// lacks one of `steps` or has a step that waits or is on an entity.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the service is not started.
    pub async fn open<'a, O>(
        system: &System,
        definition: SagaDefinition<I, O>,
        steps: impl IntoIterator<Item = &'a str>,
        journal: Journal,
    ) -> Result<Self, SagaError> {
        let definition = definition.inner.into_current_version();
        if let Some((step, ..)) = definition.graph.describe().find(|it| it.1.is_wait()) {
            return Err(SagaError::CannotWait(step.to_owned()));
        }
        if let Some(step) = definition
            .steps
            .iter()
            .position(|it| it.migrate_reply.is_some())
        {
            let step = definition.graph.name_of(step);
            return Err(SagaError::Spawn(SpawnError::Failed(Failure::message(
                format!(
                    "step `{step}` is on an entity, which a choreography does not support; run the \
                 definition as `Sagas`"
                ),
            ))));
        }
        let index_of = |name: &str| {
            let index = definition.graph.steps().position(|step| step == name);
            index.ok_or_else(|| SagaError::UnknownStep {
                step: name.to_owned(),
                definition: definition.graph.name().to_owned(),
            })
        };
        let own_steps: BTreeSet<usize> =
            steps.into_iter().map(index_of).collect::<Result<_, _>>()?;
        let version = definition.version;
        let (service, topic) = spawn_service(system, definition, own_steps, journal).await?;
        Ok(Self {
            service,
            topic,
            version,
            input: PhantomData,
        })
    }

    /// Starts the saga `id` with `input` and waits for its outcome.
    ///
    /// Calls with the same ID and input refer to the same saga, on whichever service they are made.
    ///
    /// # Errors
    ///
    /// Returns [`SagaError::Stopped`] if this service has stopped, [`SagaError::DuplicateId`] if
    /// `id` was used with a different input, or [`SagaError::Input`] if `input` cannot be encoded.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the saga keeps running.
    pub async fn run(&self, id: impl Into<String>, input: I) -> Result<SagaOutcome, SagaError> {
        let id = id.into();
        let (record, input) = SagaInput::encode(&id, self.version, &input)?;
        let run = self
            .service
            .ask(|reply| ServiceMsg::Run(id, input, record.into(), reply));
        let outcome = run.timeout(Duration::MAX).await;
        outcome.map_err(|error| SagaError::unanswered(&error))?
    }
}

/// A service's actor and its progress topic.
type SpawnedService = (ActorRef<ServiceMsg>, Topic<ProgressMessage>);

/// The future is boxed so that its code is compiled in this crate, and not in each caller's.
fn spawn_service(
    system: &System,
    definition: AnyDefinition,
    own_steps: BTreeSet<usize>,
    journal: Journal,
) -> BoxFuture<'_, Result<SpawnedService, SagaError>> {
    Box::pin(async move {
        let name = definition.graph.name();
        let journal = journal.claim(&format!("choreography {name:?}")).await?;
        let recovered = recover(&journal, &definition.graph).await?;
        let next_number = recovered
            .last_key_value()
            .map_or(0, |(saga_number, _)| saga_number + 1);
        let (config, seed) = (&definition.config, system.random());
        let archive = Archive::open(&journal, config, STEP_INDEX_BITS, seed).await?;
        let next_number = next_number.max(archive.next_number());
        let active = recovered.iter().filter(|(_, header)| !header.is_finished);
        let active = active.map(|(saga_number, _)| *saga_number).collect();
        let executor = Executor::open(system, name, &journal, next_number, active).await?;
        let topic = system.topic(&format!("greenroom/saga/{}", definition.graph.name()))?;
        // One system can run several services of a definition, so the name includes a step.
        let first = own_steps.first().copied().unwrap_or_default();
        let name = format!("choreography-{}-{first}", definition.graph.name());
        let service = ChoreographyService::new(
            definition,
            own_steps,
            executor,
            journal,
            topic.clone(),
            recovered,
            archive,
        );
        let service = system.spawn(name, once(service));
        let service = service.restart(RestartType::Temporary).await?;
        Ok((service, topic))
    })
}

impl<I: Send + 'static> Choreography<I> {
    /// Shares the progress topic through `node`, so that services on this node exchange progress
    /// with those on other nodes that also call `share`.
    ///
    /// # Errors
    ///
    /// Returns a [`ShareError`] if the system has reached its limit on names or is shutting down.
    pub async fn share(&self, node: &Node) -> Result<(), ShareError> {
        // Missed updates are recovered by the periodic sync.
        node.share_topic(&self.topic, SlowSubscriber::Miss).await
    }

    /// Returns the status of every unfinished saga, as known to this service.
    ///
    /// # Errors
    ///
    /// Returns [`SagaError::Stopped`] if this service has stopped.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: it has no side effects.
    pub async fn in_flight(&self) -> Result<Vec<SagaStatus>, SagaError> {
        let active = self.service.ask(ServiceMsg::InFlight).await;
        active.map_err(|error| SagaError::unanswered(&error))
    }
}

impl<I> Clone for Choreography<I> {
    fn clone(&self) -> Self {
        Self {
            service: self.service.clone(),
            topic: self.topic.clone(),
            version: self.version,
            input: PhantomData,
        }
    }
}

impl<I> fmt::Debug for Choreography<I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Choreography")
    }
}
