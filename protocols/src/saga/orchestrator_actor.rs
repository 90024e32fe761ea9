//! [`Desk`]: begins sagas, each once, and knows how they have ended.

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
use super::executor::Executor;
use super::history::{self, HistoryEvent, RecordBatch};
use super::host::{
    RECORDS_KEYSPACE, SAGAS_KEYSPACE, SagaHeader, SagaHost, record_range, saga_of_record,
};
use super::input::{SagaInput, warn_unreadable};
use super::orchestrator::SagaError;
use crate::driver::{Driver, DriverMsg};
use crate::factory::once;
use crate::journal::{Batch, Journal, JournalError};

/// Of so many sagas that have ended it is known how. So long a client can ask for the end of one
/// again, and does not begin another.
const MAX_FINISHED_SAGAS: usize = 10_000;

/// What a desk is told.
pub(super) enum OrchestratorMsg<I> {
    /// Somebody wants this saga to be run, and to know its end.
    /// Its input is there as it is written, too.
    Run(String, SagaInput<I>, Vec<u8>, OutcomeReply),
    /// Something happens to a saga. The answer says whether it is open.
    Control(String, Input<Bytes>, Reply<bool>),
    /// Somebody wants to know which have not ended.
    InFlight(Reply<Vec<ActiveSaga>>),
    /// Somebody wants to know what has happened to this one.
    History(String, Reply<Option<Vec<HistoryEvent>>>),
    Finished(String, SagaOutcome),
    /// This step of a saga can't be undone.
    CompensationStuck(String, String),
    /// The actor of this saga is no more.
    HostTerminated(String),
}

/// Who waits for the end of a saga. There is none for another input.
pub(super) type OutcomeReply = Reply<Option<SagaOutcome>>;

/// A saga that has not ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActiveSaga {
    /// Which one.
    pub id: String,
    /// Its steps that can't be undone: somebody has to look after them, and to
    /// [resume](super::Orchestrator::resume).
    pub failed_compensations: Vec<String>,
}

/// What was found of a saga: its number, and what it has written down, if it has not ended.
pub(super) type RecoveredSaga = (u64, SagaHeader, Vec<SagaLogRecord<Bytes>>);

/// Begins sagas, each once.
pub(super) struct OrchestratorActor<I: Send + Sync + 'static> {
    /// The first one is for new sagas.
    definitions: Vec<Arc<SagaDefinition<I>>>,
    executor: Arc<Executor>,
    journal: Journal,
    /// What was found in the journal.
    recovered: Vec<RecoveredSaga>,
    sagas: BTreeMap<String, SagaEntry<I>>,
    /// Those that have ended, in their order.
    finished: VecDeque<String>,
}

struct SagaEntry<I: Send + Sync + 'static> {
    number: u64,
    /// None, if it had ended before its plan was given up.
    definition: Option<Arc<SagaDefinition<I>>>,
    /// The digest of its input. `None` if it has ended and the input no longer decodes.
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
        }
    }

    /// The plan with which a saga was begun.
    fn definition_for(&self, header: &SagaHeader) -> Option<Arc<SagaDefinition<I>>> {
        let has_fingerprint = |definition: &&Arc<SagaDefinition<I>>| {
            definition.graph.fingerprint() == header.fingerprint
        };
        self.definitions.iter().find(has_fingerprint).cloned()
    }

    /// Begins a saga, or goes on with what it has written down.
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
        let definition = self.definition_for(&header).expect("it was looked for");
        let id = header.id.clone();
        let mut host = SagaHost {
            definition: Arc::clone(&definition),
            executor: Arc::clone(&self.executor),
            journal: self.journal.clone(),
            orchestrator: ctx.myself(),
            number,
            header,
            input: Arc::new(input.value),
            // More than was written, however it was put together.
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
        }
        if self.finished.len() > MAX_FINISHED_SAGAS
            && let Some(oldest) = self.finished.pop_front()
            && let Some(SagaEntry { number, .. }) = self.sagas.remove(&oldest)
            // By that the next life knows which numbers were given.
            && !self.executor.is_latest(number)
        {
            let mut batch = Batch::default();
            batch.delete_range(SAGAS_KEYSPACE, number..=number);
            batch.delete_range(RECORDS_KEYSPACE, record_range(number));
            // Should that be lost, it is known for longer.
            drop(self.journal.submit(batch).await?);
        }
        Ok(())
    }

    /// Looks up what has happened to a saga.
    fn history(
        &self,
        id: &str,
        reply: Reply<Option<Vec<HistoryEvent>>>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        let entry = self.sagas.get(id);
        let Some((number, definition)) =
            entry.and_then(|entry| Some((entry.number, entry.definition.clone()?)))
        else {
            reply.send(None);
            return Ok(());
        };
        let journal = self.journal.clone();
        ctx.spawn_task(async move {
            let batches = read_records(&journal, number)
                .await
                .unwrap_or_default()
                .into_iter();
            let events = batches.flat_map(|batch| batch.into_events(&definition.graph));
            reply.send(Some(events.collect()));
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
                    // What it has written down is not known: all begin again with what the journal
                    // holds.
                    Some(State::Running(..)) => Err(SagaError::Stopped.into()),
                    _ => Ok(()),
                }
            }
        }
    }
}

/// What a saga has written down.
async fn read_records(journal: &Journal, saga: u64) -> Result<Vec<RecordBatch>, JournalError> {
    let (mut batches, end) = (Vec::new(), Bound::Excluded(record_range(saga).end));
    let mut next = Bound::Included(record_range(saga).start);
    loop {
        let page = journal.read(RECORDS_KEYSPACE, (next, end)).await?;
        let Some((last, _)) = page.last() else {
            return Ok(batches);
        };
        next = Bound::Excluded(*last);
        let page = page.iter();
        batches.extend(page.filter_map(|(_, record)| postcard::from_bytes(record).ok()));
    }
}

/// What is in a journal: the sagas by their numbers, with their records.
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
