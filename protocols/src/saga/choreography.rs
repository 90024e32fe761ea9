//! [`Choreography`]: sagas that nobody leads.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use greenroom::remote::{Node, ShareError};
use greenroom::supervision::RestartType;
use greenroom::{ActorRef, SlowSubscriber, System, Topic};
use greenroom_protocols_core::saga::SagaOutcome;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::definition::SagaDefinition;
use super::executor::Executor;
use super::input::SagaInput;
use super::orchestrator::SagaError;
use super::service::{ChoreographyService, ProgressMessage, ServiceMsg, recover};
use crate::factory::once;
use crate::journal::Journal;

/// Sagas that nobody leads: each service does the steps that are its own, once it hears that all is
/// done that comes before them, and undoes them once it hears that one was refused. Cheap to clone.
///
/// Each of them has the whole plan, and acts for its own steps alone. Of its settings it has the
/// pause and the patience: a step is tried until it is done or refused, however long that takes.
/// What they tell each other goes over a topic, which nodes [share](Self::share).
///
/// ```
/// use greenroom::testkit;
/// use greenroom_protocols::journal::{JournalStore, MemoryStorage};
/// use greenroom_protocols::saga::{Choreography, SagaOutcome, SagaDefinition, StepError};
///
/// fn trip() -> SagaDefinition<u32> {
///     let trip = SagaDefinition::builder("trip").compensatable(
///         "hotel",
///         [],
///         // This is there if and only if the step is done.
///         async |call| Ok::<_, StepError>(call.persist_with_step(16, 7, b"booked".to_vec())),
///         async |_| Ok(()),
///     );
///     let trip = trip.retriable("payment", ["hotel"], async |_| Ok::<_, StepError>(()));
///     trip.build().unwrap()
/// }
///
/// testkit::run(7, async |system| {
///     let journals = JournalStore::open(&system, "journals", MemoryStorage::default()).await.unwrap();
///     let (one, other) = (journals.journal("hotel"), journals.journal("bank"));
///     let hotel = Choreography::open(&system, trip(), ["hotel"], one.clone()).await.unwrap();
///     let bank = Choreography::open(&system, trip(), ["payment"], other).await.unwrap();
///     assert_eq!(bank.run("ann's", 3).await.unwrap(), SagaOutcome::Completed);
///     assert_eq!(one.read_all(16).await.unwrap(), [(7, b"booked".to_vec())]);
///     # let _ = hotel;
/// });
/// ```
pub struct Choreography<I> {
    service: ActorRef<ServiceMsg<I>>,
    topic: Topic<ProgressMessage>,
    version: u32,
}

/// Where a saga stands, as far as a service knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SagaStatus {
    /// The saga.
    pub id: String,
    /// The steps that are done.
    pub completed: Vec<String>,
    /// Those that were refused, or are undone.
    pub compensated: Vec<String>,
    /// Those of which nothing is known yet.
    pub pending: Vec<String>,
}

impl<I: Serialize + DeserializeOwned + Send + Sync + 'static> Choreography<I> {
    /// Does these steps of all sagas of a plan from now on, with what is in this journal, which
    /// nobody else uses. Each step is one service's. A service with sagas that have not ended can't
    /// have another plan.
    ///
    /// # Errors
    ///
    /// [`SagaError`]: the journal can't be used or holds something else, or the plan has no such
    /// step.
    ///
    /// # Cancel safety
    ///
    /// Dropped, nothing has begun.
    pub async fn open<'a>(
        system: &System,
        definition: SagaDefinition<I>,
        steps: impl IntoIterator<Item = &'a str>,
        journal: Journal,
    ) -> Result<Self, SagaError> {
        let index_of = |name: &str| {
            let index = definition.graph.steps().position(|step| step == name);
            index.ok_or_else(|| SagaError::UnknownStep {
                step: name.to_owned(),
                definition: definition.graph.name().to_owned(),
            })
        };
        let own_steps: BTreeSet<usize> =
            steps.into_iter().map(index_of).collect::<Result<_, _>>()?;
        let (name, version) = (definition.graph.name(), definition.version);
        let journal = journal.claim(&format!("choreography {name:?}")).await?;
        let recovered = recover(&journal, &definition.graph).await?;
        let next_number = recovered
            .last_key_value()
            .map_or(0, |(saga_number, _)| saga_number + 1);
        let active = recovered.iter().filter(|(_, header)| !header.is_finished);
        let active = active.map(|(saga_number, _)| *saga_number).collect();
        let executor = Executor::open(system, name, &journal, next_number, active).await?;
        let topic = system.topic(&format!("greenroom/saga/{}", definition.graph.name()))?;
        // There can be several in one system, each with steps of its own.
        let first = own_steps.first().copied().unwrap_or_default();
        let name = format!("choreography-{}-{first}", definition.graph.name());
        let service = ChoreographyService::new(
            definition,
            own_steps,
            executor,
            journal,
            topic.clone(),
            recovered,
        );
        let service = system.spawn(name, once(service));
        let service = service.restart(RestartType::Temporary).await?;
        Ok(Self {
            service,
            topic,
            version,
        })
    }

    /// Begins a saga, and waits for its end. There is one of each id and input, wherever it was
    /// begun, as of [`Orchestrator`](super::Orchestrator::run).
    ///
    /// # Errors
    ///
    /// [`SagaError`]: this service has ended, or that id is another saga's.
    ///
    /// # Cancel safety
    ///
    /// Dropped, the saga goes on by itself.
    pub async fn run(&self, id: impl Into<String>, input: I) -> Result<SagaOutcome, SagaError> {
        let id = id.into();
        let (record, input) = SagaInput::encode(&id, self.version, &input)?;
        let run = self
            .service
            .ask(|reply| ServiceMsg::Run(id, input, record.into(), reply));
        let outcome = run.timeout(Duration::MAX).await;
        let outcome = outcome.map_err(|_| SagaError::Stopped)?;
        outcome.ok_or(SagaError::DuplicateId)
    }
}

impl<I: Send + 'static> Choreography<I> {
    /// Lets services at other nodes that do this hear what those here have done.
    ///
    /// # Errors
    ///
    /// [`ShareError`]: the system takes no more names, or is about to end.
    pub async fn share(&self, node: &Node) -> Result<(), ShareError> {
        // What is missed is told again.
        node.share_topic(&self.topic, SlowSubscriber::Miss).await
    }

    /// Where all sagas stand that have not ended, as far as this service knows.
    ///
    /// # Errors
    ///
    /// [`SagaError::Ended`]
    ///
    /// # Cancel safety
    ///
    /// Looking changes nothing.
    pub async fn in_flight(&self) -> Result<Vec<SagaStatus>, SagaError> {
        let active = self.service.ask(ServiceMsg::InFlight).await;
        active.map_err(|_| SagaError::Stopped)
    }
}

impl<I> Clone for Choreography<I> {
    fn clone(&self) -> Self {
        Self {
            service: self.service.clone(),
            topic: self.topic.clone(),
            version: self.version,
        }
    }
}

impl<I> fmt::Debug for Choreography<I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Choreography")
    }
}
