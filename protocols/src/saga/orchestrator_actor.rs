//! [`OrchestratorActor`]: starts sagas, deduplicates them by ID and retains their outcomes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use greenroom::prelude::*;
use greenroom::supervision::RestartType;
use greenroom_protocols_core::saga::{Input, Saga, SagaLogRecord, SagaOutcome};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::definition::SagaDefinition;
use super::history::{self, HistoryEvent, RecordBatch};
use super::idempotency_keys::Executor;
use super::input::{SagaInput, warn_unreadable};
use super::orchestrator_handle::SagaError;
use super::saga_io::{
    RECORDS_KEYSPACE, SAGAS_KEYSPACE, SagaHeader, SagaHost, record_range, saga_of_record,
};
use crate::actor_factory::once;
use crate::driver::{Driver, DriverMsg};
use crate::journal::{Journal, WriteBatch};

/// The number of finished sagas to retain. While a saga is retained, repeating its ID returns its
/// outcome instead of starting a new saga.
const MAX_FINISHED_SAGAS: usize = 10_000;

/// A message to the [`OrchestratorActor`].
pub(super) enum OrchestratorMsg<I> {
    /// Runs a saga and replies with its outcome. Carries the input both decoded and encoded.
    Run(String, SagaInput<I>, Vec<u8>, OutcomeReply),
    /// Asks the saga with the given ID to cancel, or to retry its stuck compensations. The reply is
    /// whether the saga is running.
    Control(String, Input<Bytes>, Reply<bool>),
    /// Lists the unfinished sagas.
    InFlight(Reply<Vec<ActiveSaga>>),
    /// Requests the numbers of completed and of compensated sagas.
    OutcomeCounts(Reply<(u64, u64)>),
    /// Reads the history of a saga.
    History(String, Reply<Result<Option<Vec<HistoryEvent>>, SagaError>>),
    Finished(String, SagaOutcome),
    /// A compensation exhausted its retries. Carries the saga ID and the step name.
    CompensationStuck(String, String),
    /// The actor that runs this saga has terminated.
    HostTerminated(String),
}

/// The reply channel of a request to run a saga. It receives the saga's outcome, or `None` if the
/// saga ID was used with a different input.
pub(super) type OutcomeReply = Reply<Option<SagaOutcome>>;

/// An orchestrated saga that has not finished.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActiveSaga {
    /// The ID of the saga.
    pub id: String,
    /// The steps whose compensation has exhausted its retries. An operator must fix the cause and
    /// call [`resume`](super::Orchestrator::resume).
    pub failed_compensations: Vec<String>,
}

/// A saga read from the journal: its number, its header and, if it is unfinished, its log records.
pub(super) type RecoveredSaga = (u64, SagaHeader, Vec<SagaLogRecord<Bytes>>);

/// Spawns one child actor per saga ID and tracks the outcomes.
pub(super) struct OrchestratorActor<I: Send + Sync + 'static> {
    /// The current saga definition, which new sagas use, followed by its previous versions.
    definitions: Vec<Arc<SagaDefinition<I>>>,
    executor: Arc<Executor>,
    journal: Journal,
    /// The sagas read from the journal, held until the actor's `started` hook restores them.
    recovered: Vec<RecoveredSaga>,
    sagas: BTreeMap<String, SagaEntry<I>>,
    /// The IDs of the finished sagas, oldest first.
    finished: VecDeque<String>,
    /// The number of sagas that have completed since this actor started.
    completed: u64,
    /// The number of sagas that have been compensated since this actor started.
    compensated: u64,
}

struct SagaEntry<I: Send + Sync + 'static> {
    number: u64,
    /// The definition that the saga was started with. `None` if the saga has finished and that
    /// definition is no longer registered.
    definition: Option<Arc<SagaDefinition<I>>>,
    /// A hash of the saga's input, to detect reuse of the saga ID with a different input. `None` if
    /// the saga has finished and its input no longer decodes.
    input_digest: Option<u64>,
    state: State<I>,
    waiters: Vec<OutcomeReply>,
    failed_compensations: BTreeSet<String>,
}

enum State<I: Send + Sync + 'static> {
    Running(ActorRef<DriverMsg<SagaHost<I>>>),
    Finished(SagaOutcome),
}

impl<I: Serialize + DeserializeOwned + Send + Sync + 'static> OrchestratorActor<I> {
    pub(super) const fn new(
        definitions: Vec<Arc<SagaDefinition<I>>>,
        executor: Arc<Executor>,
        journal: Journal,
        recovered: Vec<RecoveredSaga>,
    ) -> Self {
        Self {
            definitions,
            executor,
            journal,
            recovered,
            sagas: BTreeMap::new(),
            finished: VecDeque::new(),
            completed: 0,
            compensated: 0,
        }
    }

    /// Returns the registered definition that the saga in `header` was started with, if there is
    /// one.
    fn definition_for(&self, header: &SagaHeader) -> Option<Arc<SagaDefinition<I>>> {
        let has_fingerprint = |definition: &&Arc<SagaDefinition<I>>| {
            definition.graph.fingerprint() == header.fingerprint
        };
        self.definitions.iter().find(has_fingerprint).cloned()
    }

    /// Starts a new saga, or resumes one from its log records.
    async fn start(
        &mut self,
        (number, header, saved_records): RecoveredSaga,
        input: SagaInput<I>,
        waiters: Vec<OutcomeReply>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        let age =
            Duration::from_millis(history::unix_millis().saturating_sub(header.started_at_millis));
        let started_at = Instant::now();
        let started_at = started_at.checked_sub(age).unwrap_or(started_at);
        let definition = self
            .definition_for(&header)
            .expect("`open` checked that every unfinished saga has a definition");
        let id = header.id.clone();
        let mut host = SagaHost {
            definition: Arc::clone(&definition),
            executor: Arc::clone(&self.executor),
            journal: self.journal.clone(),
            orchestrator: ctx.myself(),
            number,
            header,
            input: Arc::new(input.value),
            // Every write holds at least one record, so this write number is unused.
            next_record: saved_records.len() as u64,
            outputs: Arc::default(),
            step_writes: BTreeMap::new(),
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
            waiters,
            failed_compensations: BTreeSet::new(),
        };
        self.sagas.insert(id, entry);
        Ok(())
    }

    async fn run(
        &mut self,
        id: String,
        (input, encoded_input): (SagaInput<I>, Vec<u8>),
        reply: OutcomeReply,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        let Some(entry) = self.sagas.get_mut(&id) else {
            let header = SagaHeader {
                id,
                fingerprint: self.definitions[0].graph.fingerprint(),
                input: encoded_input,
                started_at_millis: history::unix_millis(),
                outcome: None,
            };
            let new_saga = (self.executor.start_saga(), header, Vec::new());
            return self.start(new_saga, input, vec![reply], ctx).await;
        };
        match entry.state {
            _ if entry.input_digest != Some(input.digest) => reply.send(None),
            State::Finished(outcome) => reply.send(Some(outcome)),
            State::Running(_) => entry.waiters.push(reply),
        }
        Ok(())
    }

    async fn finish(&mut self, id: String, outcome: SagaOutcome) -> ActorResult {
        if let Some(entry) = self.sagas.get_mut(&id) {
            entry.state = State::Finished(outcome);
            entry
                .waiters
                .drain(..)
                .for_each(|reply| reply.send(Some(outcome)));
            self.executor.finish_saga(entry.number);
            self.finished.push_back(id);
            match outcome {
                SagaOutcome::Completed => self.completed += 1,
                SagaOutcome::Compensated => self.compensated += 1,
            }
        }
        if self.finished.len() > MAX_FINISHED_SAGAS
            && let Some(oldest) = self.finished.pop_front()
            && let Some(SagaEntry { number, .. }) = self.sagas.remove(&oldest)
            // Keep the latest saga in the journal: recovery derives the next number from it.
            && !self.executor.is_latest(number)
        {
            let mut batch = WriteBatch::default();
            batch.delete_range(SAGAS_KEYSPACE, number..=number);
            batch.delete_range(RECORDS_KEYSPACE, record_range(number));
            // No need to wait: if the deletion is lost, the saga is only retained for longer.
            drop(self.journal.submit(batch).await?);
        }
        Ok(())
    }

    /// Reads the history of a saga in a background task and sends it to `reply`.
    fn history(
        &self,
        id: &str,
        reply: Reply<Result<Option<Vec<HistoryEvent>>, SagaError>>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        let entry = self.sagas.get(id);
        let Some((number, definition)) =
            entry.and_then(|entry| Some((entry.number, entry.definition.clone()?)))
        else {
            reply.send(Ok(None));
            return Ok(());
        };
        let journal = self.journal.clone();
        ctx.spawn_task(async move {
            let events = |batch: RecordBatch| batch.into_events(&definition.graph);
            let batches = read_records(&journal, number).await;
            reply.send(batches.map(|batches| Some(batches.into_iter().flat_map(events).collect())));
        })?;
        Ok(())
    }
}

impl<I: Serialize + DeserializeOwned + Send + Sync + 'static> Actor for OrchestratorActor<I> {
    type Msg = OrchestratorMsg<I>;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        for recovered in std::mem::take(&mut self.recovered) {
            let (number, header, _) = &recovered;
            let input = self.definitions[0].decode_input(&header.id, &header.input);
            match header.outcome {
                Some(outcome) => {
                    let entry = SagaEntry {
                        number: *number,
                        definition: self.definition_for(header),
                        input_digest: input.inspect_err(warn_unreadable).ok().map(|it| it.digest),
                        state: State::Finished(outcome),
                        waiters: Vec::new(),
                        failed_compensations: BTreeSet::new(),
                    };
                    self.finished.push_back(header.id.clone());
                    self.sagas.insert(header.id.clone(), entry);
                }
                None => {
                    self.start(recovered, input?, Vec::new(), ctx).await?;
                }
            }
        }
        Ok(())
    }

    async fn handle(
        &mut self,
        message: OrchestratorMsg<I>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        match message {
            OrchestratorMsg::Run(id, input, encoded_input, reply) => {
                self.run(id, (input, encoded_input), reply, ctx).await
            }
            OrchestratorMsg::Control(id, input, reply) => {
                let is_resume = input == Input::Resume;
                let entry = self.sagas.get_mut(&id);
                let notified = entry.filter(|entry| {
                    matches!(&entry.state, State::Running(host)
                        if host.try_tell(DriverMsg::Input(input)).is_ok())
                });
                reply.send(notified.is_some());
                if let Some(entry) = notified.filter(|_| is_resume) {
                    entry.failed_compensations.clear();
                }
                Ok(())
            }
            OrchestratorMsg::InFlight(reply) => {
                let sagas = self.sagas.iter();
                let active = sagas.filter(|(_, entry)| matches!(entry.state, State::Running(..)));
                let active = active.map(|(id, entry)| ActiveSaga {
                    id: id.clone(),
                    failed_compensations: entry.failed_compensations.iter().cloned().collect(),
                });
                reply.send(active.collect());
                Ok(())
            }
            OrchestratorMsg::OutcomeCounts(reply) => {
                reply.send((self.completed, self.compensated));
                Ok(())
            }
            OrchestratorMsg::CompensationStuck(id, step) => {
                if let Some(entry) = self.sagas.get_mut(&id) {
                    entry.failed_compensations.insert(step);
                }
                Ok(())
            }
            OrchestratorMsg::History(id, reply) => self.history(&id, reply, ctx),
            OrchestratorMsg::Finished(id, outcome) => self.finish(id, outcome).await,
            OrchestratorMsg::HostTerminated(id) => {
                match self.sagas.get(&id).map(|entry| &entry.state) {
                    // The saga's persisted state is unknown. Fail, so that all sagas are recovered
                    // from the journal when the orchestrator is reopened.
                    Some(State::Running(..)) => Err(SagaError::Stopped.into()),
                    _ => Ok(()),
                }
            }
        }
    }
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

/// Reads all sagas in `journal`, ordered by number.
pub(super) async fn recover(journal: &Journal) -> Result<Vec<RecoveredSaga>, SagaError> {
    let mut sagas: BTreeMap<u64, (SagaHeader, Vec<SagaLogRecord<Bytes>>)> = BTreeMap::new();
    for (number, header) in journal.read_all(SAGAS_KEYSPACE).await? {
        sagas.insert(number, (postcard::from_bytes(&header)?, Vec::new()));
    }
    for (index, batch) in journal.read_all(RECORDS_KEYSPACE).await? {
        let batch: RecordBatch = postcard::from_bytes(&batch)?;
        if let Some((SagaHeader { outcome: None, .. }, saga_records)) =
            sagas.get_mut(&saga_of_record(index))
        {
            saga_records.extend(batch.records);
        }
    }
    let sagas = sagas.into_iter();
    Ok(sagas
        .map(|(number, (header, saved_records))| (number, header, saved_records))
        .collect())
}
