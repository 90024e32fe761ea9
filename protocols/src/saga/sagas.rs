//! [`Sagas`]: runs sagas of one plan.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use greenroom::codec::CodecError;
use greenroom::supervision::ChildKind;
use greenroom::{ActorRef, SpawnError, System, TopicError};
use greenroom_protocols_core::saga::{End, Input};
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

use super::desk::{Desk, Open, Told, found};
use super::executor::Executor;
use super::history::Event;
use super::input::SagaInput;
use super::plan::Plan;
use crate::journal::{Journal, JournalError};

/// Runs sagas of one plan. Cheap to clone.
pub struct Sagas<I> {
    orchestrator: ActorRef<Told<I>>,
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
    Foreign(#[from] postcard::Error),
    /// This saga was begun with another plan, and has not ended: let the new one come
    /// [after](Plan::after) that.
    #[error("the saga {id:?} was begun when `{plan}` had other steps, and has not ended")]
    Changed {
        /// The saga.
        id: String,
        /// The plan.
        plan: String,
    },
    /// An input cannot be encoded or decoded. No saga was started or resumed.
    #[error(transparent)]
    Input(#[from] CodecError),
    /// There is a saga of this id already, which was begun with another input, or has ended and has an
    /// input that no longer decodes.
    #[error("there is a saga of this id already, with another input")]
    Taken,
    /// The plan has no such step.
    #[error("`{plan}` has no step `{step}`")]
    Unknown {
        /// The step.
        step: String,
        /// The plan.
        plan: String,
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
    Ended,
}

impl<I: Serialize + DeserializeOwned + Send + Sync + 'static> Sagas<I> {
    /// Goes on with all sagas in this journal, which nobody else uses, and begins new ones there.
    ///
    /// # Errors
    ///
    /// [`SagaError`]: the journal can't be used, or holds sagas of another plan.
    ///
    /// # Cancel safety
    ///
    /// Dropped, nothing has begun.
    #[expect(
        clippy::missing_panics_doc,
        reason = "a temporary actor is started once"
    )]
    pub async fn open(system: &System, plan: Plan<I>, journal: Journal) -> Result<Self, SagaError> {
        let version = plan.version;
        let plan_name = plan.definition.name().to_owned();
        let plans = plan.all();
        let owners = plans
            .iter()
            .map(|plan| format!("sagas {:?}", plan.definition.name()));
        let owners: Vec<_> = owners.collect();
        let journal = journal.claim_from(&owners[0], &owners).await?;
        let found = found(&journal).await?;
        let known = plans.iter().map(|it| it.definition.fingerprint());
        let known: BTreeSet<_> = known.collect();
        let open = || found.iter().filter(|(_, head, _)| head.end.is_none());
        if let Some((_, head, _)) = open().find(|it| !known.contains(&it.1.fingerprint)) {
            return Err(SagaError::Changed {
                id: head.id.clone(),
                plan: plan_name,
            });
        }
        // Before any saga resumes.
        for (_, head, _) in open() {
            plans[0].decode_input(&head.id, &head.input)?;
        }
        let next = found.last().map_or(0, |(number, ..)| number + 1);
        let open = open().map(|(number, ..)| *number).collect();
        let executor = Executor::open(system, &plan_name, &journal, next, open).await?;
        let name = format!("sagas-{plan_name}");
        let mut desk = Some(Desk::new(plans, executor, journal, found));
        let desk = system.spawn(name, move || desk.take().expect("it is started once"));
        let orchestrator = desk.kind(ChildKind::Temporary).await?;
        Ok(Self {
            orchestrator,
            version,
        })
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
    pub async fn run(&self, id: impl Into<String>, input: I) -> Result<End, SagaError> {
        let id = id.into();
        let (written, input) = SagaInput::encode(&id, self.version, &input)?;
        let run = self
            .orchestrator
            .ask(|reply| Told::Run(id, input, written, reply));
        let end = run.timeout(Duration::MAX).await;
        let end = end.map_err(|_| SagaError::Ended)?;
        end.ok_or(SagaError::Taken)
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
    pub async fn in_flight(&self) -> Result<Vec<Open>, SagaError> {
        let sagas = self.orchestrator.ask(Told::InFlight).await;
        sagas.map_err(|_| SagaError::Ended)
    }
}

impl<I: Send + 'static> Sagas<I> {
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
        self.happens(id.into(), Input::Cancel).await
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
        self.happens(id.into(), Input::Resume).await
    }

    async fn happens(&self, id: String, input: Input<Bytes>) -> Result<bool, SagaError> {
        let told = self
            .orchestrator
            .ask(|reply| Told::Happens(id, input, reply))
            .await;
        told.map_err(|_| SagaError::Ended)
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
    pub async fn history(&self, id: impl Into<String>) -> Result<Option<Vec<Event>>, SagaError> {
        let id = id.into();
        let events = self
            .orchestrator
            .ask(|reply| Told::History(id, reply))
            .await;
        events.map_err(|_| SagaError::Ended)
    }
}

impl<I> Clone for Sagas<I> {
    fn clone(&self) -> Self {
        Self {
            orchestrator: self.orchestrator.clone(),
            version: self.version,
        }
    }
}

impl<I> fmt::Debug for Sagas<I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sagas")
    }
}
