//! [`OrchestratorActor`]: starts sagas and deduplicates them by ID.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::supervision::RestartType;
use greenroom_protocols_core::saga::{Saga, SagaOutcome};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::any_definition::AnyDefinition;
use super::archive::{Archive, Details, FinishedSaga, RECORDS_KEYSPACE, Retained, SAGAS_KEYSPACE};
use super::history::{self, HistoryEvent, RecordBatch};
use super::idempotency_keys::Executor;
use super::input::SagaInput;
use super::orchestrator_handle::SagaError;
use super::retention::{Retention, repeat_outcome};
use super::saga_io::{SagaHeader, SagaHost, record_range, saga_of_record};
use crate::actor_factory::once;
use crate::host::{Driver, DriverMsg};
use crate::journal::{Journal, LeaseCheck};

/// A request about one saga.
pub(super) enum Request {
    /// Runs the saga and replies with its outcome. Carries the input both decoded and encoded.
    Run(SagaInput, Vec<u8>, OutcomeReply),
    /// Like `Run`, but replies with the saga's actor instead of waiting for its outcome.
    Start(SagaInput, Vec<u8>, HostReply),
    /// Requests the actor of a running saga. Callers send to it themselves: it waits for capacity
    /// in this actor's mailbox, so this actor must not wait for capacity in the saga's.
    Host(HostReply),
    /// Replies once the saga has finished.
    Outcome(OutcomeReply),
    Status(Reply<Option<SagaState>>),
    History(HistoryReply),
}

/// A message to the [`OrchestratorActor`]. The first `String` is the ID of a saga.
pub(super) enum OrchestratorMsg {
    Request(String, Request),
    /// Lists the unfinished sagas.
    InFlight(Reply<Vec<ActiveSaga>>),
    /// The saga's outcome is durable.
    Finished(String, SagaOutcome, Details),
    /// A lookup of finished sagas has ended, or is due.
    LookedUp(Result<(), Failure>),
    ArchiveFailed(Failure),
    /// A compensation exhausted its retries. Carries the saga ID and the step name.
    CompensationStuck(String, String),
    /// The saga is retrying its stuck compensations.
    Resumed(String),
    /// The actor that runs this saga has terminated.
    HostTerminated(String),
}

/// The reply channel for a saga's outcome. It receives `None` if there is no such saga.
pub(super) type OutcomeReply = Reply<Result<Option<SagaOutcome>, SagaError>>;

/// The reply channel for a saga's history. It receives `None` if that is unknown.
type HistoryReply = Reply<Result<Option<Vec<HistoryEvent>>, SagaError>>;

/// The actor that runs one saga.
pub(super) type HostRef = ActorRef<DriverMsg<SagaHost>>;

/// The reply channel for a saga's actor. It receives `None` if the saga is not running.
pub(super) type HostReply = Reply<Result<Option<HostRef>, SagaError>>;

/// An orchestrated saga that has not finished.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActiveSaga {
    /// The ID of the saga.
    pub id: String,
    /// The steps whose compensation has exhausted its retries. An operator must fix the cause and
    /// call [`resume`](super::Orchestrator::resume).
    pub failed_compensations: Vec<String>,
    /// The reason why the saga's node cannot resume it, if it is
    /// [suspended](SagaError::Suspended).
    pub suspended: Option<String>,
}

/// The state of an orchestrated saga.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SagaState {
    /// The saga has not finished.
    Active(ActiveSaga),
    /// The saga has finished with this outcome.
    Finished(SagaOutcome),
}

/// The numbers of sagas that have finished in this process, by outcome.
#[derive(Debug, Default)]
pub(crate) struct OutcomeCounts {
    pub(crate) completed: AtomicU64,
    pub(crate) compensated: AtomicU64,
    /// The number of requests that have waited for finished sagas to be archived.
    pub(crate) throttled: Arc<AtomicU64>,
}

/// The settings in which a partition of sharded sagas differs from a standalone orchestrator.
#[derive(Default)]
pub(super) struct Hosting {
    /// The check of the partition's lease.
    pub(super) has_lease: Option<LeaseCheck>,
    pub(super) counts: Arc<OutcomeCounts>,
}

/// A saga read from the journal: its number, its header and its log.
pub(super) type RecoveredSaga = (u64, SagaHeader, Vec<RecordBatch>);

/// Spawns one child actor per saga ID and tracks the outcomes.
pub(super) struct OrchestratorActor {
    /// The current saga definition, which new sagas use, followed by its previous versions.
    definitions: Vec<Arc<AnyDefinition>>,
    executor: Arc<Executor>,
    journal: Journal,
    /// The sagas read from the journal, held until the actor's `started` hook restores them.
    recovered: Vec<RecoveredSaga>,
    /// The unfinished sagas.
    sagas: BTreeMap<String, SagaEntry>,
    retention: Retention<Request>,
    hosting: Hosting,
}

struct SagaEntry {
    number: u64,
    /// The definition that the saga was started with, unless that is not registered.
    definition: Option<Arc<AnyDefinition>>,
    /// A hash of the saga's input, to detect reuse of the saga ID with a different input. `None` if
    /// the saga is suspended.
    input_digest: Option<u64>,
    state: State,
    waiters: Vec<OutcomeReply>,
    failed_compensations: BTreeSet<String>,
}

enum State {
    Running(HostRef),
    /// This process cannot resume the saga, for the given reason. Its records stay unchanged.
    Suspended(String),
}

impl SagaEntry {
    fn status(&self, id: &str) -> ActiveSaga {
        ActiveSaga {
            id: id.to_owned(),
            failed_compensations: self.failed_compensations.iter().cloned().collect(),
            suspended: match &self.state {
                State::Running(_) => None,
                State::Suspended(reason) => Some(reason.clone()),
            },
        }
    }
}

fn suspended(id: &str, reason: &str) -> SagaError {
    SagaError::Suspended {
        id: id.to_owned(),
        reason: reason.to_owned(),
    }
}

impl OrchestratorActor {
    pub(super) fn new(
        definitions: Vec<Arc<AnyDefinition>>,
        executor: Arc<Executor>,
        journal: Journal,
        recovered: Vec<RecoveredSaga>,
        archive: Archive,
        hosting: Hosting,
    ) -> Self {
        Self {
            definitions,
            executor,
            journal,
            recovered,
            sagas: BTreeMap::new(),
            retention: Retention::new(archive, Arc::clone(&hosting.counts.throttled)),
            hosting,
        }
    }

    /// Returns the registered definition that the saga in `header` was started with, if there is
    /// one.
    fn definition_for(&self, header: &SagaHeader) -> Option<Arc<AnyDefinition>> {
        let has_fingerprint =
            |definition: &&Arc<AnyDefinition>| definition.graph.fingerprint() == header.fingerprint;
        self.definitions.iter().find(has_fingerprint).cloned()
    }

    /// Starts a new saga, or resumes one from its log records.
    async fn start(
        &mut self,
        (number, header, log): RecoveredSaga,
        input: SagaInput,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        let age = Duration::from_millis(
            history::unix_millis(&ctx.system()).saturating_sub(header.started_at_millis),
        );
        let started_at = Instant::now();
        let started_at = started_at.checked_sub(age).unwrap_or(started_at);
        let definition = self
            .definition_for(&header)
            .expect("only sagas with a definition are started");
        let id = header.id.clone();
        let saved_records = log.iter().flat_map(|batch| batch.records.clone());
        let saved_records: Vec<_> = saved_records.collect();
        let mut host = SagaHost {
            definition: Arc::clone(&definition),
            executor: Arc::clone(&self.executor),
            journal: self.journal.clone(),
            orchestrator: ctx.myself(),
            number,
            header,
            input: input.value,
            // Every write holds at least one record, so this write number is unused.
            next_record: saved_records.len() as u64,
            outputs: Arc::default(),
            history: events(log, &definition),
            step_writes: BTreeMap::new(),
            has_lease: self.hosting.has_lease.clone(),
            is_writing: false,
            awaiting_write: Vec::new(),
        };
        saved_records
            .iter()
            .for_each(|record| host.record_output(record));
        let graph = Arc::clone(&definition.graph);
        let saga = Saga::open(
            started_at.elapsed(),
            graph,
            saved_records,
            definition.config.clone(),
        );
        let driver = Driver::with_start_time(started_at, saga, host);
        let actor = ctx.spawn(format!("saga-{number}"), once(driver));
        let actor = actor.restart(RestartType::Temporary).await?;
        ctx.watch_with(&actor, OrchestratorMsg::HostTerminated(id.clone()));
        let entry = SagaEntry {
            number,
            definition: Some(definition),
            input_digest: Some(input.digest),
            state: State::Running(actor),
            waiters: Vec::new(),
            failed_compensations: BTreeSet::new(),
        };
        self.sagas.insert(id, entry);
        Ok(())
    }

    /// Starts the saga `id`, which must not have finished, unless it is running or suspended.
    /// Returns `false` if it has a different input.
    async fn ensure_started(
        &mut self,
        id: &str,
        (input, encoded_input): (SagaInput, Vec<u8>),
        ctx: &mut Context<Self>,
    ) -> Result<bool, Failure> {
        if let Some(entry) = self.sagas.get(id) {
            return Ok(entry.input_digest.is_none_or(|it| it == input.digest));
        }
        let header = SagaHeader {
            id: id.to_owned(),
            fingerprint: self.definitions[0].graph.fingerprint(),
            input: encoded_input,
            started_at_millis: history::unix_millis(&ctx.system()),
            outcome: None,
        };
        let new_saga = (self.executor.start_saga(), header, Vec::new());
        self.start(new_saga, input, ctx).await?;
        Ok(true)
    }

    fn wait_for_outcome(&mut self, id: &str, reply: OutcomeReply) {
        let Some(entry) = self.sagas.get_mut(id) else {
            return reply.send(Ok(None));
        };
        match &entry.state {
            State::Suspended(reason) => reply.send(Err(suspended(id, reason))),
            State::Running(_) => {
                // Callers that time out and ask again must not accumulate.
                if entry.waiters.len() == entry.waiters.capacity() {
                    entry.waiters.retain(Reply::is_awaited);
                }
                entry.waiters.push(reply);
            }
        }
    }

    fn host(&self, id: &str) -> Result<Option<HostRef>, SagaError> {
        match self.sagas.get(id).map(|entry| &entry.state) {
            Some(State::Running(host)) => Ok(Some(host.clone())),
            Some(State::Suspended(reason)) => Err(suspended(id, reason)),
            None => Ok(None),
        }
    }

    fn finish(&mut self, id: String, outcome: SagaOutcome, details: Details) {
        let Some(entry) = self.sagas.remove(&id) else {
            return;
        };
        self.retention.retain(FinishedSaga {
            number: entry.number,
            id,
            digest: entry.input_digest,
            outcome,
            details,
        });
        self.executor.finish_saga(entry.number);
        let count = match outcome {
            SagaOutcome::Completed => &self.hosting.counts.completed,
            SagaOutcome::Compensated => &self.hosting.counts.compensated,
        };
        count.fetch_add(1, Ordering::Relaxed);
        for reply in entry.waiters {
            reply.send(Ok(Some(outcome)));
        }
    }

    /// Reads the history of an unfinished saga in a background task and sends it to `reply`.
    fn history(&self, id: &str, reply: HistoryReply, ctx: &mut Context<Self>) -> ActorResult {
        let entry = self.sagas.get(id);
        let Some((number, definition)) =
            entry.and_then(|entry| Some((entry.number, entry.definition.clone()?)))
        else {
            reply.send(Ok(None));
            return Ok(());
        };
        let journal = self.journal.clone();
        ctx.spawn_task(async move {
            let log = read_records(&journal, number).await;
            reply.send(log.map(|log| Some(events(log, &definition))));
        })?;
        Ok(())
    }

    /// Answers `request`, or queues it for a lookup. `finished` is the result of that lookup.
    async fn serve(
        &mut self,
        id: String,
        request: Request,
        finished: Option<Vec<Retained>>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        match finished {
            _ if self.sagas.contains_key(&id) => {}
            Some(finished) if finished.is_empty() => {}
            Some(finished) => return self.serve_finished(id, request, finished, ctx),
            None => {
                self.retention.enqueue(id, request);
                return Ok(());
            }
        }
        match request {
            Request::Run(input, record, reply) => {
                match self.ensure_started(&id, (input, record), ctx).await? {
                    true => self.wait_for_outcome(&id, reply),
                    false => reply.send(Err(SagaError::DuplicateId)),
                }
            }
            Request::Start(input, record, reply) => {
                match self.ensure_started(&id, (input, record), ctx).await? {
                    true => reply.send(self.host(&id)),
                    false => reply.send(Err(SagaError::DuplicateId)),
                }
            }
            Request::Host(reply) => reply.send(self.host(&id)),
            Request::Outcome(reply) => self.wait_for_outcome(&id, reply),
            Request::Status(reply) => {
                let status = self.sagas.get(&id).map(|entry| entry.status(&id));
                reply.send(status.map(SagaState::Active));
            }
            Request::History(reply) => self.history(&id, reply, ctx)?,
        }
        Ok(())
    }

    fn serve_finished(
        &self,
        id: String,
        request: Request,
        mut sagas: Vec<Retained>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        let (outcome, definition) = (sagas.last().map(|it| it.outcome), &self.definitions[0]);
        match request {
            Request::Run(input, _, reply) => {
                let reply = |outcome: Result<_, _>| reply.send(outcome.map(Some));
                repeat_outcome(sagas, id, input.digest, definition, ctx, reply)?;
            }
            Request::Start(input, _, reply) => {
                let reply = |outcome: Result<_, _>| reply.send(outcome.map(|_| None));
                repeat_outcome(sagas, id, input.digest, definition, ctx, reply)?;
            }
            Request::Host(reply) => reply.send(Ok(None)),
            Request::Outcome(reply) => reply.send(Ok(outcome)),
            Request::Status(reply) => reply.send(outcome.map(SagaState::Finished)),
            Request::History(reply) => {
                let saga = sagas.pop().expect("the lookup has found a saga");
                ctx.spawn_task(async move {
                    let details = saga.details().await;
                    reply.send(details.map(|details| details?.history));
                })?;
            }
        }
        Ok(())
    }

    async fn serve_resolved(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        for (id, request, finished) in self.retention.take_resolved().await? {
            self.serve(id, request, finished, ctx).await?;
        }
        Ok(())
    }
}

impl Actor for OrchestratorActor {
    type Msg = OrchestratorMsg;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        for (number, header, log) in std::mem::take(&mut self.recovered) {
            let input = self.definitions[0].decode_input(&header.id, &header.input);
            let definition = self.definition_for(&header);
            match (header.outcome, input) {
                (Some(outcome), input) => self.retention.retain(FinishedSaga {
                    number,
                    id: header.id,
                    digest: input.ok().map(|input| input.digest),
                    outcome,
                    details: Details {
                        input: header.input.into(),
                        history: definition.map(|definition| events(log, &definition)),
                    },
                }),
                (None, Ok(input)) if definition.is_some() => {
                    self.start((number, header, log), input, ctx).await?;
                }
                (None, input) => {
                    let reason = match input {
                        Ok(_) => "it was started with steps that this release lacks".to_owned(),
                        Err(error) => error.to_string(),
                    };
                    tracing::error!("{}", suspended(&header.id, &reason));
                    let entry = SagaEntry {
                        number,
                        definition,
                        input_digest: None,
                        state: State::Suspended(reason),
                        waiters: Vec::new(),
                        failed_compensations: BTreeSet::new(),
                    };
                    self.sagas.insert(header.id, entry);
                }
            }
        }
        self.retention.start(ctx, OrchestratorMsg::ArchiveFailed)
    }

    async fn handle(&mut self, message: OrchestratorMsg, ctx: &mut Context<Self>) -> ActorResult {
        match message {
            OrchestratorMsg::Request(id, request) => self.serve(id, request, None, ctx).await?,
            OrchestratorMsg::LookedUp(Ok(())) => self.serve_resolved(ctx).await?,
            OrchestratorMsg::LookedUp(Err(failure)) | OrchestratorMsg::ArchiveFailed(failure) => {
                return Err(failure);
            }
            OrchestratorMsg::InFlight(reply) => {
                let sagas = self.sagas.iter();
                reply.send(sagas.map(|(id, entry)| entry.status(id)).collect());
            }
            OrchestratorMsg::CompensationStuck(id, step) => {
                if let Some(entry) = self.sagas.get_mut(&id) {
                    entry.failed_compensations.insert(step);
                }
            }
            OrchestratorMsg::Resumed(id) => {
                if let Some(entry) = self.sagas.get_mut(&id) {
                    entry.failed_compensations.clear();
                }
            }
            OrchestratorMsg::Finished(id, outcome, details) => self.finish(id, outcome, details),
            OrchestratorMsg::HostTerminated(id) => {
                // The saga's persisted state is unknown. Fail, so that all sagas are recovered from
                // the journal when the orchestrator is reopened.
                if let Ok(Some(_)) = self.host(&id) {
                    return Err(SagaError::Stopped.into());
                }
            }
        }
        if self.retention.is_full() {
            self.serve_resolved(ctx).await?;
        }
        self.retention.look_up(ctx, OrchestratorMsg::LookedUp)
    }
}

fn events(log: Vec<RecordBatch>, definition: &AnyDefinition) -> Vec<HistoryEvent> {
    let events = |batch: RecordBatch| batch.into_events(&definition.graph);
    log.into_iter().flat_map(events).collect()
}

/// Reads all log records of `saga`.
async fn read_records(journal: &Journal, saga: u64) -> Result<Vec<RecordBatch>, SagaError> {
    let (mut batches, end) = (Vec::new(), Bound::Excluded(record_range(saga).end));
    let mut next = Bound::Included(record_range(saga).start);
    loop {
        let page = journal.read(RECORDS_KEYSPACE, (next, end)).await?;
        let Some((last, _)) = page.last() else {
            return Ok(batches);
        };
        next = Bound::Excluded(*last);
        for (_, record) in &page {
            batches.push(postcard::from_bytes(record)?);
        }
    }
}

/// Reads the sagas in `journal` that are not archived, by number.
pub(super) async fn recover(journal: &Journal) -> Result<Vec<RecoveredSaga>, SagaError> {
    let mut sagas = BTreeMap::<u64, RecoveredSaga>::new();
    for (number, header) in journal.read_all(SAGAS_KEYSPACE).await? {
        sagas.insert(number, (number, postcard::from_bytes(&header)?, Vec::new()));
    }
    for (index, batch) in journal.read_all(RECORDS_KEYSPACE).await? {
        if let Some((_, _, log)) = sagas.get_mut(&saga_of_record(index)) {
            log.push(postcard::from_bytes(&batch)?);
        }
    }
    Ok(sagas.into_values().collect())
}
