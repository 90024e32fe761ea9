//! [`Service`]: does its own steps of sagas that nobody leads.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use greenroom::prelude::*;
use greenroom::{SlowSubscriber, Topic};
use greenroom_machine::Timers;
use greenroom_protocols_core::saga::{Progress, SagaOutcome, StepAction, StepGraph, StepStatus};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::choreography::SagaStatus;
use super::context::{StepError, StepWrites};
use super::definition::SagaDefinition;
use super::executor::Executor;
use super::input::{SagaInput, warn_unreadable};
use super::orchestrator::SagaError;
use super::telling::ProgressMessage;
use crate::journal::{Batch, Journal};

/// On this shelf is each saga, by its number.
pub(super) const SAGAS_KEYSPACE: u8 = 0;
/// On this one what has become of the service's own steps: after the saga's number, the step's.
pub(super) const STEP_STATUS_KEYSPACE: u8 = 1;

pub(super) const STEP_INDEX_BITS: u32 = 16;

/// How often others are asked whether they know more, if nothing was heard.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// What a service is told.
pub(super) enum ServiceMsg<I> {
    Run(String, SagaInput<I>, Bytes, Reply<Option<SagaOutcome>>),
    Progress(ProgressMessage),
    /// That there is this saga is durable.
    StartPersisted(String),
    /// This has come of a step.
    StepFinished(
        String,
        usize,
        StepAction,
        Result<Bytes, StepError>,
        StepWrites,
    ),
    /// That is durable.
    StepPersisted(String, usize, StepStatus<Bytes>),
    /// The end of a saga is durable.
    OutcomePersisted(String),
    /// It is time to try steps again.
    RetryTimer,
    SyncTimer,
    InFlight(Reply<Vec<SagaStatus>>),
    JournalFailed(Failure),
}

/// What was found of a saga.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct SagaHeader {
    pub(super) id: String,
    /// Of the plan with which it was begun.
    pub(super) fingerprint: u32,
    pub(super) input: Bytes,
    pub(super) is_finished: bool,
    pub(super) progress: Progress<Bytes>,
}

/// A saga, as this service knows it.
pub(super) struct SagaEntry<I> {
    pub(super) number: u64,
    pub(super) input: Arc<I>,
    digest: u64,
    pub(super) header: SagaHeader,
    /// The own steps that are under way.
    pub(super) steps_in_flight: BTreeSet<usize>,
    pub(super) attempts: u32,
    /// Whether it is durable that there is this saga.
    pub(super) is_persisted: bool,
    /// Whether its end is being written down.
    pub(super) is_finishing: bool,
    /// The steps of those who have written down the end.
    pub(super) acked_steps: BTreeSet<usize>,
    /// Whether nothing was heard of it since the last reminder.
    pub(super) is_idle: bool,
    pub(super) waiters: Vec<Reply<Option<SagaOutcome>>>,
}

pub(super) struct ChoreographyService<I: Send + Sync + 'static> {
    pub(super) definition: SagaDefinition<I>,
    pub(super) own_steps: BTreeSet<usize>,
    pub(super) executor: Arc<Executor>,
    pub(super) journal: Journal,
    pub(super) topic: Topic<ProgressMessage>,
    pub(super) recovered: BTreeMap<u64, SagaHeader>,
    pub(super) sagas: BTreeMap<String, SagaEntry<I>>,
    pub(super) finished: VecDeque<String>,
    /// The names of ended sagas whose input no longer decodes. They must not run again.
    unreadable: BTreeSet<String>,
    /// How many steps are under way, and when which are tried again.
    pub(super) steps_in_flight: usize,
    pub(super) retries: Timers<(String, usize)>,
    pub(super) started_at: Instant,
    /// The last saga that others were asked about.
    pub(super) sync_cursor: String,
}

impl<I: Serialize + DeserializeOwned + Send + Sync + 'static> ChoreographyService<I> {
    pub(super) fn new(
        definition: SagaDefinition<I>,
        own_steps: BTreeSet<usize>,
        executor: Arc<Executor>,
        journal: Journal,
        topic: Topic<ProgressMessage>,
        recovered: BTreeMap<u64, SagaHeader>,
    ) -> Self {
        Self {
            definition,
            own_steps,
            executor,
            journal,
            topic,
            recovered,
            sagas: BTreeMap::new(),
            finished: VecDeque::new(),
            unreadable: BTreeSet::new(),
            steps_in_flight: 0,
            retries: Timers::new(),
            started_at: Instant::now(),
            sync_cursor: String::new(),
        }
    }

    fn insert_saga(
        &mut self,
        number: u64,
        header: SagaHeader,
        input: SagaInput<I>,
        is_persisted: bool,
    ) {
        let entry = SagaEntry {
            number,
            input: Arc::new(input.value),
            digest: input.digest,
            steps_in_flight: BTreeSet::new(),
            attempts: 0,
            is_persisted,
            is_finishing: header.is_finished,
            acked_steps: BTreeSet::new(),
            is_idle: false,
            waiters: Vec::new(),
            header,
        };
        self.sagas.insert(entry.header.id.clone(), entry);
    }

    /// Somebody has begun a saga, here or elsewhere. Nothing is done for it before that is durable,
    /// or nobody might know what to undo.
    pub(super) fn start_saga(
        &mut self,
        id: &str,
        encoded_input: Bytes,
        input: SagaInput<I>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        let header = SagaHeader {
            id: id.to_owned(),
            fingerprint: self.definition.graph.fingerprint(),
            input: encoded_input,
            is_finished: false,
            progress: Progress::new(&self.definition.graph),
        };
        let (number, mut batch) = (self.executor.start_saga(), Batch::default());
        batch.put(SAGAS_KEYSPACE, number, postcard::to_allocvec(&header)?);
        self.insert_saga(number, header, input, false);
        persist(
            &self.journal,
            batch,
            ServiceMsg::StartPersisted(id.to_owned()),
            ctx,
        )
    }

    /// Returns the id by which services know a saga, or `None` if `name` has another input. The id
    /// includes the digest, so that concurrent starts with different inputs stay separate.
    fn internal_id(&self, name: &str, digest: u64) -> Option<String> {
        if self.unreadable.contains(name) {
            return None;
        }
        let prefix = format!("{name}#");
        let sagas = self
            .sagas
            .range(prefix.clone()..)
            .take_while(|(id, _)| id.starts_with(&prefix));
        let mut same_name = sagas.filter(|(id, _)| name_of(id) == name).peekable();
        if same_name.peek().is_none() {
            return Some(format!("{prefix}{digest:016x}"));
        }
        same_name
            .find(|(_, saga)| saga.digest == digest)
            .map(|(id, _)| id.clone())
    }

    fn statuses(&self) -> Vec<SagaStatus> {
        let active = self
            .sagas
            .iter()
            .filter(|(_, entry)| !entry.header.is_finished);
        let status_of = |(id, entry): (&String, &SagaEntry<I>)| {
            let steps_where = |predicate: fn(Option<&StepStatus<Bytes>>) -> bool| {
                let steps = self.definition.graph.steps().enumerate();
                let steps = steps.filter(|(step, _)| predicate(entry.header.progress.get(*step)));
                steps.map(|(_, name)| name.to_owned()).collect()
            };
            SagaStatus {
                id: name_of(id).to_owned(),
                completed: steps_where(|status| matches!(status, Some(StepStatus::Completed(_)))),
                compensated: steps_where(|status| matches!(status, Some(StepStatus::Compensated))),
                pending: steps_where(|status| status.is_none()),
            }
        };
        active.map(status_of).collect()
    }
}

/// Writes this down, and tells the service when it is durable.
pub(super) fn persist<I: Serialize + DeserializeOwned + Send + Sync + 'static>(
    journal: &Journal,
    batch: Batch,
    on_persisted: ServiceMsg<I>,
    ctx: &mut Context<ChoreographyService<I>>,
) -> ActorResult {
    let journal = journal.clone();
    let write = async move { journal.write(batch).await };
    ctx.pipe_to_self(write, |result| match result {
        Ok(Ok(())) => on_persisted,
        Ok(Err(error)) => ServiceMsg::JournalFailed(error.into()),
        Err(failure) => ServiceMsg::JournalFailed(failure),
    })?;
    Ok(())
}

impl<I: Serialize + DeserializeOwned + Send + Sync + 'static> Actor for ChoreographyService<I> {
    type Msg = ServiceMsg<I>;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        self.topic
            .subscribe_as(ctx, SlowSubscriber::Miss, ServiceMsg::Progress)?;
        for (number, header) in std::mem::take(&mut self.recovered) {
            let (id, is_finished) = (header.id.clone(), header.is_finished);
            let is_outdated = header.fingerprint != self.definition.graph.fingerprint();
            let input = match self.definition.decode_input(name_of(&id), &header.input) {
                Ok(input) if !is_outdated => input,
                Err(error) if !is_finished => return Err(error.into()),
                Err(error) if !is_outdated => {
                    warn_unreadable(&error);
                    self.unreadable.insert(name_of(&id).to_owned());
                    continue;
                }
                // It has ended with another plan: nobody asks for it any more.
                _ if self.executor.is_latest(number) => continue,
                _ => {
                    delete_saga(&self.journal, number).await?;
                    continue;
                }
            };
            self.insert_saga(number, header, input, true);
            match is_finished {
                true => self.finished.push_back(id),
                false => {
                    self.publish_progress(&id, true).await;
                    self.advance(&id, ctx)?;
                }
            }
        }
        ctx.set_interval("remind", SYNC_INTERVAL, || ServiceMsg::SyncTimer)?;
        Ok(())
    }

    async fn handle(&mut self, message: ServiceMsg<I>, ctx: &mut Context<Self>) -> ActorResult {
        match message {
            ServiceMsg::Run(name, input, encoded_input, reply) => {
                let Some(id) = self.internal_id(&name, input.digest) else {
                    reply.send(None);
                    return Ok(());
                };
                if !self.sagas.contains_key(&id) {
                    self.start_saga(&id, encoded_input, input, ctx)?;
                }
                if let Some(entry) = self.sagas.get_mut(&id) {
                    match entry
                        .header
                        .progress
                        .outcome()
                        .filter(|_| entry.header.is_finished)
                    {
                        Some(outcome) => reply.send(Some(outcome)),
                        None => entry.waiters.push(reply),
                    }
                }
                Ok(())
            }
            ServiceMsg::StartPersisted(id) => {
                if let Some(entry) = self.sagas.get_mut(&id) {
                    entry.is_persisted = true;
                }
                self.publish_progress(&id, false).await;
                self.advance(&id, ctx)
            }
            ServiceMsg::Progress(update) => {
                self.handle_progress(Arc::unwrap_or_clone(update.0.0), ctx)
                    .await
            }
            ServiceMsg::StepFinished(id, step, action, result, writes) => {
                self.on_step_finished(id, step, action, result, &writes, ctx)
            }
            ServiceMsg::StepPersisted(id, step, status) => {
                if let Some(entry) = self.sagas.get_mut(&id) {
                    entry.steps_in_flight.remove(&step);
                    entry.attempts = 0;
                    entry.header.progress.record(step, status);
                }
                self.publish_progress(&id, false).await;
                self.advance(&id, ctx)
            }
            ServiceMsg::OutcomePersisted(id) => self.on_outcome_persisted(id).await,
            ServiceMsg::RetryTimer => {
                let now = self.started_at.elapsed();
                while let Some((id, step)) = self.retries.pop_expired(now) {
                    if let Some(entry) = self.sagas.get_mut(&id) {
                        entry.steps_in_flight.remove(&step);
                    }
                    self.advance(&id, ctx)?;
                }
                self.set_retry_timer(ctx)
            }
            ServiceMsg::SyncTimer => {
                self.sync_idle_sagas().await;
                Ok(())
            }
            ServiceMsg::InFlight(reply) => {
                reply.send(self.statuses());
                Ok(())
            }
            ServiceMsg::JournalFailed(failure) => Err(failure),
        }
    }
}

/// Takes a saga out of a journal. Should that be lost, it is known for longer.
pub(super) async fn delete_saga(journal: &Journal, saga: u64) -> ActorResult {
    let mut batch = Batch::default();
    batch.delete_range(SAGAS_KEYSPACE, saga..=saga);
    batch.delete_range(
        STEP_STATUS_KEYSPACE,
        saga << STEP_INDEX_BITS..(saga + 1) << STEP_INDEX_BITS,
    );
    drop(journal.submit(batch).await?);
    Ok(())
}

/// The name that somebody gave it.
fn name_of(id: &str) -> &str {
    id.rsplit_once('#').map_or(id, |(name, _)| name)
}

/// What is in a journal: the sagas by their numbers, with what has become of the own steps.
pub(super) async fn recover(
    journal: &Journal,
    graph: &StepGraph,
) -> Result<BTreeMap<u64, SagaHeader>, SagaError> {
    let mut sagas: BTreeMap<u64, SagaHeader> = BTreeMap::new();
    for (number, header) in journal.read_all(SAGAS_KEYSPACE).await? {
        let header: SagaHeader = postcard::from_bytes(&header)?;
        if !header.is_finished && header.fingerprint != graph.fingerprint() {
            return Err(SagaError::DefinitionChanged {
                id: name_of(&header.id).to_owned(),
                definition: graph.name().to_owned(),
            });
        }
        sagas.insert(number, header);
    }
    for (index, status) in journal.read_all(STEP_STATUS_KEYSPACE).await? {
        let step = index & ((1 << STEP_INDEX_BITS) - 1);
        if let Some(header) = sagas.get_mut(&(index >> STEP_INDEX_BITS)) {
            header
                .progress
                .record(step as usize, postcard::from_bytes(&status)?);
        }
    }
    Ok(sagas)
}
