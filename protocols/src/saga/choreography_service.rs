//! [`ChoreographyService`]: the actor that runs one service's steps of choreographed sagas.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use greenroom::prelude::*;
use greenroom::{SlowSubscriber, Topic};
use greenroom_machine::Timers;
use greenroom_protocols_core::saga::{
    IdempotencyKey, Progress, SagaOutcome, StepAction, StepGraph, StepKind, StepStatus,
};
use serde::{Deserialize, Serialize};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout};

use super::StepError;
use super::any_definition::AnyDefinition;
use super::archive::{Archive, Details, FinishedSaga, RECORDS_KEYSPACE, Retained, SAGAS_KEYSPACE};
use super::choreography::SagaStatus;
use super::error::SagaError;
use super::idempotency_keys::Executor;
use super::input::{AnyInput, SagaInput};
use super::retention::{Retention, repeat_outcome};
use super::step_context::{StepContext, StepWrites};
use crate::compact_encoding::Opaque;
use crate::journal::{Journal, WriteBatch};

/// The number of low bits that hold the step in the index of the status of one of this service's
/// steps. The high bits hold the saga number.
pub(super) const STEP_INDEX_BITS: u32 = 16;

/// The interval at which other services are asked about sagas with no recent updates.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

type OutcomeReply = Reply<Result<SagaOutcome, SagaError>>;

/// A request that starts a saga, unless that has finished before.
enum Request {
    Run(SagaInput, Bytes, OutcomeReply),
    Progress(ProgressUpdate),
}

/// A message to the [`ChoreographyService`].
pub(super) enum ServiceMsg {
    Run(String, SagaInput, Bytes, OutcomeReply),
    Progress(ProgressMessage),
    /// The start of the saga with this ID, including its input, is durable in the journal.
    StartPersisted(String),
    /// An attempt to execute or compensate a step has finished.
    StepFinished(
        String,
        usize,
        StepAction,
        Result<Bytes, StepError>,
        StepWrites,
    ),
    /// A step's new status is durable. Carries the saga ID, the step index and the status.
    StepPersisted(String, usize, StepStatus<Bytes>),
    /// The outcome of the saga with this ID is durable in the journal.
    OutcomePersisted(String),
    /// The timer for retrying failed saga steps has fired.
    RetryTimer,
    SyncTimer,
    InFlight(Reply<Vec<SagaStatus>>),
    /// A lookup of finished sagas has ended, or is due.
    LookedUp(Result<(), Failure>),
    JournalFailed(Failure),
}

/// The stored state of a saga.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct SagaHeader {
    pub(super) id: String,
    /// The checksum of the step graph that the saga was started with, to detect a changed
    /// definition.
    pub(super) fingerprint: u32,
    pub(super) input: Bytes,
    pub(super) is_finished: bool,
    progress: Progress<Bytes>,
}

impl SagaHeader {
    fn durable_outcome(&self) -> Option<SagaOutcome> {
        self.progress.outcome().filter(|_| self.is_finished)
    }
}

/// This service's in-memory state for one saga.
struct SagaEntry {
    number: u64,
    input: Arc<AnyInput>,
    digest: u64,
    header: SagaHeader,
    /// This service's steps that are running or waiting for a retry.
    steps_in_flight: BTreeSet<usize>,
    attempts: u32,
    /// Whether the saga's start, including its ID and input, is durable. No step runs before that.
    is_persisted: bool,
    /// Whether the write of the saga's outcome has been started.
    is_finishing: bool,
    /// The saga's steps that are run by a service known to have persisted the saga's outcome.
    acked_steps: BTreeSet<usize>,
    /// Whether no other service has sent an update on this saga since the last periodic progress
    /// sync.
    is_idle: bool,
    waiters: Vec<OutcomeReply>,
}

pub(super) struct ChoreographyService {
    definition: Arc<AnyDefinition>,
    own_steps: BTreeSet<usize>,
    executor: Arc<Executor>,
    journal: Journal,
    topic: Topic<ProgressMessage>,
    recovered: BTreeMap<u64, SagaHeader>,
    /// The sagas whose outcome some service has not acknowledged.
    sagas: BTreeMap<String, SagaEntry>,
    /// All other sagas, by their caller-supplied IDs.
    retention: Retention<Request>,
    /// The number of running step attempts across all sagas.
    steps_in_flight: usize,
    retries: Timers<(String, usize)>,
    started_at: Instant,
    /// The ID of the last saga whose progress was periodically requested from the other services.
    /// The next round continues from there.
    sync_cursor: String,
}

impl ChoreographyService {
    pub(super) fn new(
        definition: AnyDefinition,
        own_steps: BTreeSet<usize>,
        executor: Arc<Executor>,
        journal: Journal,
        topic: Topic<ProgressMessage>,
        recovered: BTreeMap<u64, SagaHeader>,
        archive: Archive,
    ) -> Self {
        Self {
            definition: Arc::new(definition),
            own_steps,
            executor,
            journal,
            topic,
            recovered,
            sagas: BTreeMap::new(),
            retention: Retention::new(archive),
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
        input: SagaInput,
        is_persisted: bool,
    ) {
        let entry = SagaEntry {
            number,
            input: input.value,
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

    /// Registers a saga that was started on this or another service. No step runs until the saga's
    /// start is durable; otherwise a crash could leave a step that is never compensated.
    fn start_saga(
        &mut self,
        id: &str,
        encoded_input: Bytes,
        input: SagaInput,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        let header = SagaHeader {
            id: id.to_owned(),
            fingerprint: self.definition.fingerprint,
            input: encoded_input,
            is_finished: false,
            progress: Progress::new(&self.definition.graph),
        };
        let (number, mut batch) = (self.executor.start_run(), WriteBatch::default());
        batch.put(SAGAS_KEYSPACE, number, postcard::to_allocvec(&header)?);
        self.insert_saga(number, header, input, false);
        persist(
            &self.journal,
            batch,
            ServiceMsg::StartPersisted(id.to_owned()),
            ctx,
        )
    }

    /// Returns the sagas in memory with the caller-supplied ID `name`, by internal ID. That
    /// includes the input's digest, so that concurrent starts with different inputs stay separate.
    fn sagas_named(&self, name: &str) -> impl Iterator<Item = (&String, &SagaEntry)> {
        let prefix = format!("{name}#");
        let sagas = self.sagas.range(prefix.clone()..);
        let sagas = sagas.take_while(move |(id, _)| id.starts_with(&prefix));
        sagas.filter(move |(id, _)| name_of(id) == name)
    }

    /// Handles `request`, or queues it for a lookup. `finished` is the result of that lookup.
    async fn serve(
        &mut self,
        name: String,
        request: Request,
        finished: Option<Vec<Retained>>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        let could_start = match &request {
            Request::Run(..) => self.sagas_named(&name).next().is_none(),
            Request::Progress(update) => {
                !update.is_finished && !self.sagas.contains_key(&update.id)
            }
        };
        match (request, finished) {
            (request, None) if could_start => self.retention.enqueue(name, request),
            (Request::Run(input, _, reply), Some(sagas)) if !sagas.is_empty() => {
                let reply = |outcome| reply.send(outcome);
                repeat_outcome(sagas, name, input.digest, &self.definition, ctx, reply)?;
            }
            (Request::Run(input, encoded_input, reply), _) => {
                self.run(&name, input, encoded_input, reply, ctx)?;
            }
            // All services have acknowledged the outcome. Either the update was delayed, or its
            // sender has forgotten the saga, and the new one must wait until this service has too.
            (Request::Progress(update), Some(sagas))
                if could_start && sagas.iter().any(|it| it.digest == digest_of(&update.id)) =>
            {
                if update.wants_reply {
                    tracing::warn!(
                        saga = name,
                        "another service repeats a saga that this one still retains; ignoring it"
                    );
                }
            }
            (Request::Progress(update), _) => self.handle_progress(update, ctx).await?,
        }
        Ok(())
    }

    async fn serve_resolved(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        for (name, request, finished) in self.retention.take_resolved().await? {
            self.serve(name, request, finished, ctx).await?;
        }
        Ok(())
    }

    /// Starts the saga `name` unless it is in memory, and replies once it has finished.
    fn run(
        &mut self,
        name: &str,
        input: SagaInput,
        encoded_input: Bytes,
        reply: OutcomeReply,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        let digest = input.digest;
        if self.sagas_named(name).next().is_none() {
            self.start_saga(&format!("{name}#{digest:016x}"), encoded_input, input, ctx)?;
        }
        let same_input = self.sagas_named(name).find(|(_, it)| it.digest == digest);
        let id = same_input.map(|(id, _)| id.clone());
        match id.and_then(|id| self.sagas.get_mut(&id)) {
            Some(entry) => match entry.header.durable_outcome() {
                Some(outcome) => reply.send(Ok(outcome)),
                None => entry.waiters.push(reply),
            },
            None => reply.send(Err(SagaError::DuplicateId)),
        }
        Ok(())
    }

    /// Moves the saga `id` out of memory if all services have persisted its outcome. Until then,
    /// one of them may need its progress.
    fn retain_if_acked(&mut self, id: &str) {
        let step_count = self.definition.graph.steps().count();
        let entry = self.sagas.get(id);
        if entry.is_some_and(|it| it.header.is_finished && it.acked_steps.len() == step_count)
            && let Some(entry) = self.sagas.remove(id)
        {
            self.retain(entry.number, entry.header);
        }
    }

    fn retain(&self, number: u64, header: SagaHeader) {
        if let Some(outcome) = header.durable_outcome() {
            self.retention.retain(FinishedSaga {
                number,
                id: name_of(&header.id).to_owned(),
                digest: digest_of(&header.id),
                outcome,
                details: Details {
                    input: header.input,
                },
            });
        }
    }

    fn statuses(&self) -> Vec<SagaStatus> {
        let active = self
            .sagas
            .iter()
            .filter(|(_, entry)| !entry.header.is_finished);
        let status_of = |(id, entry): (&String, &SagaEntry)| {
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

/// Writes `batch`, and sends `on_persisted` to the service once it is durable.
fn persist(
    journal: &Journal,
    batch: WriteBatch,
    on_persisted: ServiceMsg,
    ctx: &mut Context<ChoreographyService>,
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

impl Actor for ChoreographyService {
    type Msg = ServiceMsg;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        self.topic
            .subscribe_as(ctx, SlowSubscriber::Miss, ServiceMsg::Progress)?;
        for (number, header) in std::mem::take(&mut self.recovered) {
            let (id, is_finished) = (header.id.clone(), header.is_finished);
            let is_outdated = header.fingerprint != self.definition.fingerprint;
            let input = match self.definition.decode_input(name_of(&id), &header.input) {
                Ok(input) if !is_outdated => input,
                Err(error) if !is_finished => return Err(error.into()),
                // The saga has finished, and this release cannot exchange its progress.
                _ => {
                    self.retain(number, header);
                    continue;
                }
            };
            self.insert_saga(number, header, input, true);
            if !is_finished {
                self.publish_progress(&id, true).await;
                self.advance(&id, ctx)?;
            }
        }
        ctx.set_interval("sync", SYNC_INTERVAL, || ServiceMsg::SyncTimer)?;
        self.retention.start(ctx, ServiceMsg::JournalFailed)
    }

    async fn handle(&mut self, message: ServiceMsg, ctx: &mut Context<Self>) -> ActorResult {
        match message {
            ServiceMsg::Run(name, input, encoded_input, reply) => {
                let request = Request::Run(input, encoded_input, reply);
                self.serve(name, request, None, ctx).await
            }
            ServiceMsg::LookedUp(Ok(())) => self.serve_resolved(ctx).await,
            ServiceMsg::StartPersisted(id) => {
                if let Some(entry) = self.sagas.get_mut(&id) {
                    entry.is_persisted = true;
                }
                self.publish_progress(&id, false).await;
                self.advance(&id, ctx)
            }
            ServiceMsg::Progress(update) => {
                let update = Arc::unwrap_or_clone(update.0.0);
                let name = name_of(&update.id).to_owned();
                self.serve(name, Request::Progress(update), None, ctx).await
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
            ServiceMsg::OutcomePersisted(id) => {
                self.on_outcome_persisted(&id).await;
                Ok(())
            }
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
            ServiceMsg::LookedUp(Err(failure)) | ServiceMsg::JournalFailed(failure) => Err(failure),
        }?;
        if self.retention.is_full() {
            self.serve_resolved(ctx).await?;
        }
        self.retention.look_up(ctx, ServiceMsg::LookedUp)
    }

    fn is_traced(_: &Self::Msg) -> bool {
        false
    }
}

/// Returns the caller-supplied part of an internal saga ID.
fn name_of(id: &str) -> &str {
    id.rsplit_once('#').map_or(id, |(name, _)| name)
}

/// Returns the digest of the input that is part of an internal saga ID.
fn digest_of(id: &str) -> Option<u64> {
    u64::from_str_radix(id.rsplit_once('#')?.1, 16).ok()
}

/// Reads the sagas in `journal` that are not archived, with the statuses of this service's steps.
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
    for (index, status) in journal.read_all(RECORDS_KEYSPACE).await? {
        let step = index & ((1 << STEP_INDEX_BITS) - 1);
        if let Some(header) = sagas.get_mut(&(index >> STEP_INDEX_BITS)) {
            header
                .progress
                .record(step as usize, postcard::from_bytes(&status)?);
        }
    }
    Ok(sagas)
}

/// The maximum number of concurrent step attempts in one service. Further steps are started later.
const MAX_STEPS_IN_FLIGHT: usize = 2_000;

impl ChoreographyService {
    /// Starts the steps and compensations that are ready, or persists the outcome if there is one.
    fn advance(&mut self, id: &str, ctx: &mut Context<Self>) -> ActorResult {
        let Some(entry) = self.sagas.get_mut(id) else {
            return Ok(());
        };
        let graph = &self.definition.graph;
        if entry.header.progress.outcome().is_some() {
            if std::mem::replace(&mut entry.is_finishing, true) {
                return Ok(());
            }
            let header = SagaHeader {
                is_finished: true,
                ..entry.header.clone()
            };
            let mut batch = WriteBatch::default();
            batch.put(
                SAGAS_KEYSPACE,
                entry.number,
                postcard::to_allocvec(&header)?,
            );
            return persist(
                &self.journal,
                batch,
                ServiceMsg::OutcomePersisted(id.to_owned()),
                ctx,
            );
        }
        for &step in &self.own_steps {
            let action = entry.header.progress.next_action(graph, step);
            let Some(action) =
                action.filter(|_| entry.is_persisted && entry.steps_in_flight.insert(step))
            else {
                continue;
            };
            if self.steps_in_flight == MAX_STEPS_IN_FLIGHT {
                let retry_at =
                    self.started_at.elapsed() + self.definition.plan.config(step).initial_backoff;
                self.retries.set((id.to_owned(), step), retry_at);
                continue;
            }
            self.steps_in_flight += 1;
            let key = self
                .executor
                .idempotency_key((entry.number, entry.number), graph.name_of(step));
            spawn_step(&self.definition, entry, key, (step, action), ctx)?;
        }
        self.set_retry_timer(ctx)
    }

    /// Sets the timer for the earliest pending retry.
    fn set_retry_timer(&self, ctx: &mut Context<Self>) -> ActorResult {
        if let Some(deadline) = self.retries.next_deadline() {
            let delay = deadline.saturating_sub(self.started_at.elapsed());
            ctx.set_timer("retry", delay, ServiceMsg::RetryTimer)?;
        }
        Ok(())
    }

    /// Handles a finished attempt to execute or compensate a saga step: persists the step's new
    /// status, or schedules a retry.
    fn on_step_finished(
        &mut self,
        id: String,
        step: usize,
        action: StepAction,
        result: Result<Bytes, StepError>,
        writes: &StepWrites,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        self.steps_in_flight -= 1;
        let Some(entry) = self.sagas.get_mut(&id) else {
            return Ok(());
        };
        let is_retriable = self.definition.graph.kind_of(step) == Some(StepKind::Retriable);
        let status = match (action, result) {
            (StepAction::Execute, Ok(output)) => StepStatus::Completed(output),
            (StepAction::Compensate, Ok(_)) => StepStatus::Compensated,
            (StepAction::Execute, Err(StepError::Refused(_))) if !is_retriable => {
                StepStatus::Compensated
            }
            (_, Err(error)) => {
                tracing::debug!(saga = id, step, %error, "saga step attempt failed; retrying");
                entry.attempts += 1;
                let (config, random) = (self.definition.plan.config(step), ctx.system().random());
                let backoff = config.retry_delay(entry.attempts, error.requested_delay(), random);
                self.retries.set(
                    (id, step),
                    self.started_at.elapsed().saturating_add(backoff),
                );
                return self.set_retry_timer(ctx);
            }
        };
        let mut batch = WriteBatch::default();
        for (keyspace, index, record) in writes.lock().drain(..) {
            batch.put(keyspace, index, record);
        }
        let index = (entry.number << STEP_INDEX_BITS) + step as u64;
        batch.put(RECORDS_KEYSPACE, index, postcard::to_allocvec(&status)?);
        persist(
            &self.journal,
            batch,
            ServiceMsg::StepPersisted(id, step, status),
            ctx,
        )
    }
}

/// Runs one attempt to execute or compensate a step of this service.
fn spawn_step(
    definition: &AnyDefinition,
    entry: &SagaEntry,
    key: IdempotencyKey,
    (step, action): (usize, StepAction),
    ctx: &mut Context<ChoreographyService>,
) -> ActorResult {
    let (names, progress) = (definition.graph.steps().enumerate(), &entry.header.progress);
    let output_of = |(step, name): (usize, &str)| match progress.get(step) {
        Some(StepStatus::Completed(record)) => {
            Some((name.to_owned(), definition.output(step, record.clone())))
        }
        _ => None,
    };
    let outputs = Arc::new(names.filter_map(output_of).collect());
    let writes = StepWrites::default();
    let context = StepContext::new(
        name_of(&entry.header.id).into(),
        Arc::clone(&entry.input),
        Arc::new(key),
        outputs,
        Arc::clone(&writes),
        definition.version,
        None,
    );
    let kind = definition.graph.kind_of(step);
    let handlers = &definition.steps[step];
    let id = entry.header.id.clone();
    let on_finished = move |result: Result<Result<Result<Bytes, StepError>, Elapsed>, Failure>| {
        let unknown = |reason: String| Err(StepError::Unknown(reason));
        let result =
            result.map(|attempt| attempt.unwrap_or_else(|elapsed| unknown(elapsed.to_string())));
        let result = result.unwrap_or_else(|failure| unknown(failure.to_string()));
        ServiceMsg::StepFinished(id, step, action, result, writes)
    };
    let attempt_timeout = definition.plan.config(step).attempt_timeout;
    match action {
        StepAction::Execute => ctx.pipe_to_self(
            timeout(attempt_timeout, (handlers.execute)(context)),
            on_finished,
        )?,
        // There is nothing to compensate: had this pivot or retriable step started, the saga would
        // not be compensating.
        StepAction::Compensate if kind != Some(StepKind::Compensatable) => {
            ctx.pipe_to_self(ready(Ok(Ok(Bytes::new()))), on_finished)?
        }
        StepAction::Compensate => {
            let compensation = (handlers.compensate)(context);
            let compensation = async { compensation.await.map(|()| Bytes::new()) };
            ctx.pipe_to_self(timeout(attempt_timeout, compensation), on_finished)?
        }
    };
    Ok(())
}

/// The maximum number of sagas whose progress is requested from the other services per sync round.
const MAX_SYNC_BATCH: usize = 100;

/// One service's view of a saga's progress, published to all other services.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ProgressMessage(Opaque<Arc<ProgressUpdate>>);

#[derive(Debug, Clone, Serialize, Deserialize)]
struct ProgressUpdate {
    id: String,
    /// The checksum of the sending service's step graph, to detect a different saga definition.
    fingerprint: u32,
    input: Bytes,
    progress: Progress<Bytes>,
    /// The indices of the saga steps that the sending service runs. They identify that service,
    /// because each step belongs to exactly one.
    sender_steps: BTreeSet<usize>,
    /// Whether the sending service has persisted the saga's outcome.
    is_finished: bool,
    /// Whether the sending service asks the other services to reply with their progress on the
    /// saga.
    wants_reply: bool,
}

impl ChoreographyService {
    async fn publish_progress(&self, id: &str, wants_reply: bool) {
        let Some(entry) = self.sagas.get(id) else {
            return;
        };
        let update = ProgressUpdate {
            id: id.to_owned(),
            fingerprint: self.definition.fingerprint,
            input: entry.header.input.clone(),
            progress: entry.header.progress.clone(),
            sender_steps: self.own_steps.clone(),
            is_finished: entry.header.is_finished,
            wants_reply,
        };
        self.topic
            .publish(ProgressMessage(Opaque(Arc::new(update))))
            .await;
    }

    async fn handle_progress(
        &mut self,
        update: ProgressUpdate,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        if update.fingerprint != self.definition.fingerprint {
            tracing::warn!(
                saga = update.id,
                "ignoring saga progress from a service with a different saga definition"
            );
            return Ok(());
        }
        let is_own = update.sender_steps == self.own_steps;
        let is_unknown = !self.sagas.contains_key(&update.id);
        if is_unknown && update.is_finished {
            // The saga was archived here after all services had acknowledged its outcome.
            if update.wants_reply && !is_own {
                let (sender_steps, wants_reply) = (self.own_steps.clone(), false);
                let reply = ProgressUpdate {
                    sender_steps,
                    wants_reply,
                    ..update
                };
                self.topic
                    .publish(ProgressMessage(Opaque(Arc::new(reply))))
                    .await;
            }
            return Ok(());
        }
        if is_unknown {
            match self.definition.decode_input(&update.id, &update.input) {
                Ok(input) => self.start_saga(&update.id, update.input.clone(), input, ctx)?,
                Err(error) => {
                    tracing::error!(
                        saga = update.id, %error,
                        "cannot decode the input of a saga from another service; ignoring it"
                    );
                    return Ok(());
                }
            }
        }
        let Some(entry) = self.sagas.get_mut(&update.id) else {
            return Ok(());
        };
        entry.is_idle &= is_own;
        if update.is_finished {
            entry.acked_steps.extend(&update.sender_steps);
        }
        let is_new = entry.header.progress.merge(&update.progress);
        let is_sender_behind = update.progress.clone().merge(&entry.header.progress);
        if update.wants_reply && !is_own && (is_sender_behind || entry.header.is_finished) {
            self.publish_progress(&update.id, false).await;
        }
        self.retain_if_acked(&update.id);
        match is_new || is_unknown {
            true => self.advance(&update.id, ctx),
            false => Ok(()),
        }
    }

    /// Replies to the waiting callers, and publishes the outcome.
    async fn on_outcome_persisted(&mut self, id: &str) {
        if let Some(entry) = self.sagas.get_mut(id)
            && let Some(outcome) = entry.header.progress.outcome()
        {
            entry.header.is_finished = true;
            entry.acked_steps.extend(&self.own_steps);
            entry
                .waiters
                .drain(..)
                .for_each(|reply| reply.send(Ok(outcome)));
            self.executor.end_run(entry.number);
        }
        self.publish_progress(id, false).await;
        self.retain_if_acked(id);
    }

    /// Requests the other services' progress on sagas that have had no recent update and are
    /// unfinished, or whose outcome some service has not acknowledged.
    async fn sync_idle_sagas(&mut self) {
        let last = Bound::Excluded(&self.sync_cursor);
        let next = self.sagas.range::<String, _>((last, Bound::Unbounded));
        let sagas = next.chain(self.sagas.range::<String, _>(..=&self.sync_cursor));
        let idle = sagas.filter(|(_, entry)| entry.is_persisted && entry.is_idle);
        let idle: Vec<_> = idle
            .map(|(id, _)| id.clone())
            .take(MAX_SYNC_BATCH)
            .collect();
        self.sagas
            .values_mut()
            .for_each(|entry| entry.is_idle = true);
        if let Some(last) = idle.last() {
            self.sync_cursor.clone_from(last);
        }
        for id in idle {
            self.publish_progress(&id, true).await;
        }
    }
}
