//! [`Choreography`]: sagas without a central orchestrator.
//!
//! # Design
//!
//! A choreography consists of durable entities, and has no storage or retries of its own.
//!
//! 1. The [`Entry`] of an ID keeps the input, so that the saga starts once.
//! 2. One of the [`Runs`] numbers it, for its idempotency keys.
//! 3. Each step has a [`Participant`], which runs it as a task and tells the others the outcome.
//!    Each step is an entity type of its own, so that it runs only on the nodes of its service.
//! 4. The participant of the first step reports the outcome to the entry.
//!
//! The entities implement their trait by hand, because `#[entity]` refers to the facade crate.

mod entry;
mod participant;
mod runs;

use std::fmt;
use std::marker::PhantomData;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use greenroom::codec::{self, Stored};
use greenroom_protocols_core::saga::SagaOutcome;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::entry::{Entry, EntryCommand, EntryState, Start};
use self::participant::Participant;
use self::runs::Runs;
use super::any_definition::AnyDefinition;
use super::definition::SagaDefinition;
use super::error::SagaError;
use crate::client::stored_work::{StoredWork, Visitor};
use crate::client::subscription::Update;
use crate::config::DurableConfig;
use crate::entity::definition::{CommandTarget, DurableEntity};
use crate::error::CommandError;
use crate::losses::Losses;
use crate::runtime::EntityRuntime;
use crate::sagas::check_size;
use crate::wall_time::WallTime;

/// Leaves room for the name of the choreography in the key of an entity.
const MAX_ID_LEN: usize = 512;

/// The start of the name of each step's entity type.
pub(crate) const STEP_TYPE_PREFIX: &str = "greenroom.steps.";

/// A handle to one service in a choreographed saga, which has no central orchestrator. Cheap to
/// clone.
///
/// See `docs/entities/sagas.md#choreography`.
///
/// Each service has the whole definition but runs only its own steps. It executes a step once it
/// learns that all of the step's dependencies have completed, and compensates the step once it
/// learns that another step was refused.
///
/// A step is retried indefinitely, until it completes or any step is refused. So of the settings,
/// only `attempt_timeout`, `retention` and the backoff apply, which jitter shortens by up to half.
///
/// Its steps cannot store records. After its retention, only the ID of a saga remains, for 400
/// days, so that the next one with that ID gets other idempotency keys.
///
/// After a restore, a step that the lost cluster may have run is retried until its receiver
/// completes it or confirms a refusal. `greenroom tasks cancel` lets any refusal count again.
///
/// ```no_run
/// # use greenroom::prelude::*;
/// # use greenroom::saga::SagaDefinition;
/// # async fn demo(cluster: Cluster, trip: SagaDefinition<u32>) -> ActorResult {
/// let trips = cluster.choreography("trips", trip, &["hotel"]).await?;
/// let outcome = trips.run("trip-1", 3).await?;
/// # Ok(()) }
/// ```
///
/// # Limits
///
/// - A saga needs the store of the entities, and waits while no node runs one of its steps.
///   `greenroom tasks list` lists the steps that fail.
/// - With *n* steps, it sends about *n*² messages. Its ID is retained for at least a minute.
/// - Its input and each result are limited to a quarter of a commit, divided by *n* + 1: about 60
///   kB for three steps in a replicated log. A step with a larger result completes and logs an
///   error. A later step that reads the result fails until a release stops reading it.
/// - To change the steps, first give all services the new definition as a
///   [previous version](SagaDefinition::with_previous_version), and swap the two in the next
///   release. A node that lacks the definition of a saga parks its messages.
pub struct Choreography<I> {
    runtime: EntityRuntime,
    service: Arc<Service>,
    input: PhantomData<fn(I)>,
}

/// What the handle and the participants of one node share.
struct Service {
    name: String,
    /// The current version first.
    definitions: Vec<Arc<AnyDefinition>>,
    steps: Vec<String>,
    max_write_size: usize,
}

impl<I: Serialize + DeserializeOwned + Send + Sync + 'static> Choreography<I> {
    /// Starts the saga `id` with `input` and waits for its outcome. The ID has 1 to 512 bytes.
    ///
    /// Calls with the same ID and input refer to the same saga, on whichever service they are made.
    ///
    /// # Errors
    ///
    /// Returns [`SagaError::DuplicateId`] if `id` was used with a different input, and
    /// [`SagaError::Input`] if either is too large or cannot be encoded. Repeat the call after
    /// [`SagaError::Unavailable`] or [`SagaError::Overloaded`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the saga keeps running.
    pub async fn run(&self, id: impl Into<String>, input: I) -> Result<SagaOutcome, SagaError> {
        let id = id.into();
        let input = codec::encode(self.service.definitions[0].version, &input)
            .map_err(|error| error.in_record(format_args!("input of saga {id:?}")))?;

        self.service.run(&self.runtime, id, input.into()).await
    }
}

/// Starts a [`Choreography`] without a `Cluster`.
pub trait ChoreographyExt<I>: Sized {
    /// Runs the named `steps` of the sagas `name` on this node. Nodes that have the same step share
    /// its work, and take over from each other.
    ///
    /// # Errors
    ///
    /// Returns a [`SagaError`] if `name` is invalid, this node already runs one of `steps`, or
    /// `definition` lacks one of them or has a step that waits or is on an entity.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, some of the steps may run on this node.
    fn open<O>(
        runtime: &EntityRuntime,
        name: &str,
        definition: SagaDefinition<I, O>,
        steps: &[&str],
    ) -> impl Future<Output = Result<Self, SagaError>> + Send;

    /// Returns the entity types that this service hosts.
    #[must_use]
    fn entity_types(&self) -> Vec<String>;
}

#[doc(hidden)]
impl<I: Serialize + DeserializeOwned + Send + Sync + 'static> ChoreographyExt<I>
    for Choreography<I>
{
    async fn open<O>(
        runtime: &EntityRuntime,
        name: &str,
        definition: SagaDefinition<I, O>,
        steps: &[&str],
    ) -> Result<Self, SagaError> {
        let definitions = definition.inner.into_all_versions();
        let service = Arc::new(Service {
            name: name.to_owned(),
            steps: steps
                .iter()
                .map(|step| stored_name(&definitions, step))
                .collect(),
            definitions,
            max_write_size: runtime.store().max_write_size(),
        });

        Arc::clone(&service).host(runtime).await?;
        Ok(Self {
            runtime: runtime.clone(),
            service,
            input: PhantomData,
        })
    }

    fn entity_types(&self) -> Vec<String> {
        let steps = self.service.steps.iter();
        let steps = steps.map(|step| self.service.entity_type(step));
        steps.chain([Entry::NAME.to_owned()]).collect()
    }
}

impl Service {
    fn host(self: Arc<Self>, runtime: &EntityRuntime) -> BoxFuture<'_, Result<(), SagaError>> {
        Box::pin(async move {
            self.check_steps()?;

            for step in &self.steps {
                Participant::host(runtime, &self, step).await?;
            }

            let system = runtime.system().clone();
            host_shared(runtime, |_| Entry).await?;
            host_shared(runtime, move |_| Runs::new(&system)).await
        })
    }

    fn check_steps(&self) -> Result<(), SagaError> {
        for definition in &self.definitions {
            for ((step, kind, _), handlers) in definition.graph.describe().zip(&definition.steps) {
                if kind.is_wait() || handlers.migrate_reply.is_some() {
                    return Err(SagaError::NeedsOrchestrator(step.to_owned()));
                }
            }
        }

        for step in &self.steps {
            self.find_step(step)?;
        }
        Ok(())
    }

    /// Returns the newest definition that has `step`, and the index of the step in it.
    fn find_step(&self, step: &str) -> Result<(&AnyDefinition, usize), SagaError> {
        let mut definitions = self.definitions.iter();
        let found = definitions.find_map(|definition| {
            let index = definition.step_index(step)?;
            Some((&**definition, index))
        });

        found.ok_or_else(|| SagaError::UnknownStep {
            step: step.to_owned(),
            definition: self.definitions[0].graph.name().to_owned(),
        })
    }

    /// Returns the entity type of the participants of `step`.
    fn entity_type(&self, step: &str) -> String {
        // The name of a step can be any text, unlike that of an entity type.
        let label = step.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
        let checksum = crc32c::crc32c(format!("{}/{step}", self.name).as_bytes());
        format!(
            "{STEP_TYPE_PREFIX}{:.16}.{label:.16}.{checksum:08x}",
            self.name
        )
    }

    fn entity_types(&self, definition: &AnyDefinition) -> impl Iterator<Item = String> {
        definition.graph.steps().map(|step| self.entity_type(step))
    }

    /// Returns the limit on the input and on each result. A commit can have all of them in the
    /// state and in a task, and one of them in a message to each step.
    fn max_value_size(&self, definition: &AnyDefinition) -> usize {
        self.max_write_size / 4 / (definition.steps.len() + 1)
    }

    fn run<'a>(
        &'a self,
        runtime: &'a EntityRuntime,
        id: String,
        input: Bytes,
    ) -> BoxFuture<'a, Result<SagaOutcome, SagaError>> {
        Box::pin(async move {
            let definition = &self.definitions[0];
            check_size("the ID of a saga", id.len(), MAX_ID_LEN)?;
            let limit = self.max_value_size(definition);
            check_size("the input of a saga", input.len(), limit)?;

            let now = WallTime::from(runtime.sharding().wall_time());
            let start = EntryCommand::Start(Start {
                choreography: self.name.clone(),
                id: id.clone(),
                input: input.clone(),
                fingerprint: definition.fingerprint,
                participants: self.entity_types(definition).collect(),
                retention: definition.config.retention,
                cause: Some(definition.start_hash(&self.name, &id, &input)?),
                started_at: Losses::of(runtime.sharding()).earliest_time(now),
            });
            let entry = runtime.entities::<Entry>();
            let entry = entry.get(&Entry::key(&self.name, &id));
            let earlier: Option<Bytes> = entry.call_command(start).await.map_err(unanswered)?;

            let has_other_input = earlier
                .is_some_and(|earlier| definition.is_same_input(&earlier, &input) != Ok(true));
            if has_other_input {
                return Err(SagaError::DuplicateId);
            }

            let mut updates = entry.subscribe();
            loop {
                let Update::State(state) = updates.next().await.map_err(unanswered)?;
                match state {
                    EntryState::Absent | EntryState::Trace { .. } => {
                        return Err(SagaError::NotFound(id));
                    }
                    EntryState::Running(_) => {}
                    EntryState::Finished { outcome, .. } => return Ok(outcome),
                }
            }
        })
    }
}

fn stored_name(definitions: &[Arc<AnyDefinition>], step: &str) -> String {
    let mut names = definitions
        .iter()
        .flat_map(|definition| definition.names.iter().zip(definition.graph.steps()));
    names
        .find(|(name, _)| *name == step)
        .map_or(step, |(_, stored)| stored)
        .to_owned()
}

pub(crate) fn is_shared_by_choreographies(entity_type: &str) -> bool {
    [Entry::NAME, Runs::NAME].contains(&entity_type)
}

/// Visits each unfinished saga of all choreographies, once for each of its steps.
pub(crate) async fn visit_choreographies(
    runtime: &EntityRuntime,
    visit: &mut Visitor<'_>,
) -> Result<(), CommandError> {
    let mut visit = |state: &[u8]| {
        let EntryState::Running(start) = Stored::parse(state)?.decode()? else {
            return Ok(ControlFlow::Continue(()));
        };
        let work = StoredWork::Saga(start.fingerprint);
        let mut participants = start.participants.iter();
        Ok(participants.try_for_each(|entity_type| visit(entity_type, work)))
    };

    runtime.visit_states(Entry::NAME, &mut visit).await
}

/// Hosts a type that all choreographies share, unless another one has done so.
async fn host_shared<E: DurableEntity>(
    runtime: &EntityRuntime,
    factory: impl Fn(&E::Key) -> E + Send + Sync + 'static,
) -> Result<(), SagaError> {
    match runtime.start(DurableConfig::default(), factory).await {
        Err(error) if runtime.registered(E::NAME).is_none() => Err(error.into()),
        _ => Ok(()),
    }
}

fn unanswered(error: CommandError) -> SagaError {
    match error {
        CommandError::Invalid(error) => SagaError::Input(error),
        CommandError::Overloaded { retry_after, .. } => SagaError::Overloaded { retry_after },
        error => SagaError::Unavailable(error.to_string()),
    }
}

impl<I> Clone for Choreography<I> {
    fn clone(&self) -> Self {
        Self {
            runtime: self.runtime.clone(),
            service: Arc::clone(&self.service),
            input: PhantomData,
        }
    }
}

impl<I> fmt::Debug for Choreography<I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Choreography")
            .field(&self.service.name)
            .finish()
    }
}
