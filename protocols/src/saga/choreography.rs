//! [`Choreography`]: sagas that nobody leads.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use greenroom::remote::{Node, ShareError};
use greenroom::supervision::ChildKind;
use greenroom::{ActorRef, SlowSubscriber, System, Topic};
use greenroom_protocols_core::saga::End;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::executor::Executor;
use super::input::SagaInput;
use super::plan::Plan;
use super::sagas::SagaError;
use super::service::{Service, Told, found};
use super::telling::News;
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
/// use greenroom_protocols::journal::{Journals, MemoryStorage};
/// use greenroom_protocols::saga::{Choreography, End, Plan, StepError};
///
/// fn trip() -> Plan<u32> {
///     let trip = Plan::named("trip").compensatable(
///         "hotel",
///         [],
///         // This is there if and only if the step is done.
///         async |call| Ok::<_, StepError>(call.keep(16, 7, b"booked".to_vec())),
///         async |_| Ok(()),
///     );
///     let trip = trip.retriable("payment", ["hotel"], async |_| Ok::<_, StepError>(()));
///     trip.build().unwrap()
/// }
///
/// testkit::run(7, async |system| {
///     let journals = Journals::open(&system, "journals", MemoryStorage::default()).await.unwrap();
///     let (one, other) = (journals.journal("hotel"), journals.journal("bank"));
///     let hotel = Choreography::join(&system, trip(), ["hotel"], one.clone()).await.unwrap();
///     let bank = Choreography::join(&system, trip(), ["payment"], other).await.unwrap();
///     assert_eq!(bank.run("ann's", 3).await.unwrap(), End::Completed);
///     assert_eq!(one.read_all(16).await.unwrap(), [(7, b"booked".to_vec())]);
///     # let _ = hotel;
/// });
/// ```
pub struct Choreography<I> {
    service: ActorRef<Told<I>>,
    topic: Topic<News>,
    version: u32,
}

/// Where a saga stands, as far as a service knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Standing {
    /// The saga.
    pub id: String,
    /// The steps that are done.
    pub done: Vec<String>,
    /// Those that were refused, or are undone.
    pub undone: Vec<String>,
    /// Those of which nothing is known yet.
    pub open: Vec<String>,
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
    #[expect(
        clippy::missing_panics_doc,
        reason = "a temporary actor is started once"
    )]
    pub async fn join<'a>(
        system: &System,
        plan: Plan<I>,
        steps: impl IntoIterator<Item = &'a str>,
        journal: Journal,
    ) -> Result<Self, SagaError> {
        let place = |name: &str| {
            let place = plan.definition.steps().position(|it| it == name);
            place.ok_or_else(|| SagaError::Unknown {
                step: name.to_owned(),
                plan: plan.definition.name().to_owned(),
            })
        };
        let own: BTreeSet<usize> = steps.into_iter().map(place).collect::<Result<_, _>>()?;
        let (name, version) = (plan.definition.name(), plan.version);
        let journal = journal.claim(&format!("choreography {name:?}")).await?;
        let found = found(&journal, &plan.definition).await?;
        let next = found.last_key_value().map_or(0, |(number, _)| number + 1);
        let open = found.iter().filter(|(_, head)| !head.is_over);
        let open = open.map(|(number, _)| *number).collect();
        let executor = Executor::open(system, name, &journal, next, open).await?;
        let topic = system.topic(&format!("greenroom/saga/{}", plan.definition.name()))?;
        // There can be several in one system, each with steps of its own.
        let first = own.first().copied().unwrap_or_default();
        let name = format!("choreography-{}-{first}", plan.definition.name());
        let mut service = Some(Service::new(
            plan,
            own,
            executor,
            journal,
            topic.clone(),
            found,
        ));
        let service = system.spawn(name, move || service.take().expect("it is started once"));
        let service = service.kind(ChildKind::Temporary).await?;
        Ok(Self {
            service,
            topic,
            version,
        })
    }

    /// Begins a saga, and waits for its end. There is one of each id and input, wherever it was
    /// begun, as of [`Sagas`](super::Sagas::run).
    ///
    /// # Errors
    ///
    /// [`SagaError`]: this service has ended, or that id is another saga's.
    ///
    /// # Cancel safety
    ///
    /// Dropped, the saga goes on by itself.
    pub async fn run(&self, id: impl Into<String>, input: I) -> Result<End, SagaError> {
        let id = id.into();
        let (written, input) = SagaInput::encode(&id, self.version, &input)?;
        let run = self
            .service
            .ask(|reply| Told::Run(id, input, written.into(), reply));
        let end = run.timeout(Duration::MAX).await;
        let end = end.map_err(|_| SagaError::Ended)?;
        end.ok_or(SagaError::Taken)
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
    pub async fn open(&self) -> Result<Vec<Standing>, SagaError> {
        let open = self.service.ask(Told::Open).await;
        open.map_err(|_| SagaError::Ended)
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
