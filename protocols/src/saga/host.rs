//! [`Run`]: what is around the machine of one saga: its part of the journal, and its steps.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use greenroom::{ActorRef, ActorResult, Context, Failure};
use greenroom_protocols_core::saga::{
    Input, Output, Saga, SagaLogRecord, SagaOutcome, StepOutcome,
};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::context::{StepContext, StepError, StepWrites};
use super::definition::SagaDefinition;
use super::executor::Executor;
use super::history::RecordBatch;
use super::orchestrator_actor::OrchestratorMsg;
use crate::driver::{Driver, DriverMsg, Host};
use crate::journal::{Batch, Journal};

/// On this shelf is what is known of each saga, by its number.
pub(super) const SAGAS_KEYSPACE: u8 = 0;
/// On this one what its machine has written down: after the saga's number, that of the write.
pub(super) const RECORDS_KEYSPACE: u8 = 1;

/// For so many writes of a saga there is room.
const RECORD_INDEX_BITS: u32 = 24;

/// The numbers of a saga's records.
pub(super) const fn record_range(saga: u64) -> std::ops::Range<u64> {
    saga << RECORD_INDEX_BITS..(saga + 1) << RECORD_INDEX_BITS
}

/// Whose record this is.
pub(super) const fn saga_of_record(record: u64) -> u64 {
    record >> RECORD_INDEX_BITS
}

/// What is known of a saga besides its records.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct SagaHeader {
    pub(super) id: String,
    /// Of the plan with which it was begun.
    pub(super) fingerprint: u32,
    pub(super) input: Vec<u8>,
    /// When it began, in milliseconds since 1970.
    pub(super) started_at_millis: u64,
    pub(super) outcome: Option<SagaOutcome>,
}

/// What is around the machine of one saga.
pub(super) struct SagaHost<I: Send + Sync + 'static> {
    pub(super) definition: Arc<SagaDefinition<I>>,
    pub(super) executor: Arc<Executor>,
    pub(super) journal: Journal,
    pub(super) orchestrator: ActorRef<OrchestratorMsg<I>>,
    pub(super) number: u64,
    pub(super) header: SagaHeader,
    pub(super) input: Arc<I>,
    /// The next write.
    pub(super) next_record: u64,
    pub(super) outputs: Arc<BTreeMap<String, Bytes>>,
    /// What steps have to write down with their ends: when they are done, and when they are undone.
    pub(super) step_writes: BTreeMap<(usize, bool), StepWrites>,
}

impl<I: Send + Sync + 'static> SagaHost<I> {
    /// Notes what a step has come to, for those after it.
    pub(super) fn record_output(&mut self, record: &SagaLogRecord<Bytes>) {
        if let SagaLogRecord::StepCompleted(step, output) = record {
            let name = self.definition.graph.name_of(*step).to_owned();
            Arc::make_mut(&mut self.outputs).insert(name, output.clone());
        }
    }

    fn persist(
        &mut self,
        seq: u64,
        records: Vec<SagaLogRecord<Bytes>>,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        records.iter().for_each(|record| self.record_output(record));
        let mut batch = Batch::default();
        let outcome = records.iter().find_map(|record| match record {
            SagaLogRecord::Finished(outcome) => Some(*outcome),
            _ => None,
        });
        for record in &records {
            let key = match record {
                SagaLogRecord::StepCompleted(step, _) => (*step, false),
                SagaLogRecord::StepCompensated(step) => (*step, true),
                _ => continue,
            };
            if let Some(writes) = self.step_writes.remove(&key) {
                batch.extend(std::mem::take(&mut *writes.lock()));
            }
        }
        let index = record_range(self.number).start + self.next_record;
        let record = postcard::to_allocvec(&RecordBatch::now(records))?;
        batch.put(RECORDS_KEYSPACE, index, record);
        if outcome.is_some() || self.next_record == 0 {
            self.header.outcome = outcome;
            batch.put(
                SAGAS_KEYSPACE,
                self.number,
                postcard::to_allocvec(&self.header)?,
            );
        }
        self.next_record += 1;
        let journal = self.journal.clone();
        let write = async move { journal.write(batch).await };
        ctx.pipe_to_self(write, move |result| match result {
            Ok(Ok(())) => DriverMsg::Input(Input::Persisted(seq)),
            Ok(Err(error)) => DriverMsg::Host(SagaHostMsg::JournalFailed(error.into())),
            Err(failure) => DriverMsg::Host(SagaHostMsg::JournalFailed(failure)),
        })?;
        Ok(())
    }

    fn step_context(&self, step: usize, writes: &StepWrites) -> StepContext<I> {
        let name = self.definition.graph.name_of(step);
        let key = Arc::new(self.executor.idempotency_key(self.number, name));
        let (input, outputs) = (Arc::clone(&self.input), Arc::clone(&self.outputs));
        StepContext::new(
            input,
            key,
            outputs,
            Arc::clone(writes),
            self.definition.version,
        )
    }

    /// What comes of a step is an input of the machine.
    fn execute_step(
        &self,
        step: usize,
        is_resolve: bool,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        let handlers = &self.definition.steps[step];
        let handler = if is_resolve {
            &handlers.resolve
        } else {
            &handlers.execute
        };
        let (id, writes) = (self.header.id.clone(), StepWrites::default());
        let attempt = timeout(
            self.definition.config.attempt_timeout,
            handler(self.step_context(step, &writes)),
        );
        ctx.pipe_to_self(attempt, move |result| {
            let timed_out = |_| Err(StepError::Unknown("there is no answer in time".to_owned()));
            let failed = |failure: Failure| Err(StepError::Unknown(failure.to_string()));
            let outcome =
                match result.map_or_else(failed, |result| result.unwrap_or_else(timed_out)) {
                    Ok(output) => StepOutcome::Done(output),
                    Err(error) => {
                        tracing::debug!(saga = id, step, %error, "a step of a saga");
                        match error {
                            StepError::Refused(_) => StepOutcome::Refused,
                            StepError::Unknown(_) => StepOutcome::Unknown,
                        }
                    }
                };
            DriverMsg::Host(SagaHostMsg::StepFinished(
                Input::StepFinished(step, outcome),
                writes,
            ))
        })?;
        Ok(())
    }

    fn compensate_step(&self, step: usize, ctx: &mut Context<Driver<Self>>) -> ActorResult {
        let writes = StepWrites::default();
        let compensation =
            (self.definition.steps[step].compensate)(self.step_context(step, &writes));
        let attempt = timeout(self.definition.config.attempt_timeout, compensation);
        ctx.pipe_to_self(attempt, move |result| {
            let input = Input::CompensationFinished(step, matches!(result, Ok(Ok(Ok(())))));
            DriverMsg::Host(SagaHostMsg::StepFinished(input, writes))
        })?;
        Ok(())
    }
}

/// What a run is told besides what happens to its machine.
pub(super) enum SagaHostMsg {
    /// This has come of a step, with what it wants written down.
    StepFinished(Input<Bytes>, StepWrites),
    /// The journal does not work.
    JournalFailed(Failure),
}

impl<I: Send + Sync + 'static> Host for SagaHost<I> {
    type Machine = Saga<Bytes>;
    type Message = SagaHostMsg;

    async fn handle_message(
        &mut self,
        message: SagaHostMsg,
        _: &Saga<Bytes>,
        _: &mut Context<Driver<Self>>,
    ) -> Result<Option<Input<Bytes>>, Failure> {
        match message {
            SagaHostMsg::StepFinished(input, writes) => {
                // Nothing is left of an attempt that was refused. Of two that have done the step
                // the first one has.
                match &input {
                    Input::StepFinished(step, StepOutcome::Done(_)) => {
                        self.step_writes.entry((*step, false)).or_insert(writes);
                    }
                    Input::CompensationFinished(step, true) => {
                        drop(self.step_writes.insert((*step, true), writes))
                    }
                    _ => {}
                }
                Ok(Some(input))
            }
            SagaHostMsg::JournalFailed(failure) => Err(failure),
        }
    }

    async fn handle_output(
        &mut self,
        output: Output<Bytes>,
        ctx: &mut Context<Driver<Self>>,
    ) -> ActorResult {
        match output {
            Output::Persist(seq, records) => self.persist(seq, records, ctx)?,
            Output::Execute(step) => self.execute_step(step, false, ctx)?,
            Output::ResolveOrReject(step) => self.execute_step(step, true, ctx)?,
            Output::Compensate(step) => self.compensate_step(step, ctx)?,
            Output::CompensationStuck(step) => {
                let id = self.header.id.clone();
                let step = self.definition.graph.name_of(step).to_owned();
                tracing::error!(saga = id, step, "it can't be undone: somebody has to look");
                let send = self
                    .orchestrator
                    .tell(OrchestratorMsg::CompensationStuck(id, step));
                let _ = send.timeout(Duration::MAX).await;
            }
            Output::Finished(outcome) => {
                let send = self
                    .orchestrator
                    .tell(OrchestratorMsg::Finished(self.header.id.clone(), outcome));
                // Without a desk nobody asks any more.
                let _ = send.timeout(Duration::MAX).await;
                ctx.stop();
            }
        }
        Ok(())
    }
}
