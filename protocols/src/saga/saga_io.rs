//! [`SagaHost`]: the I/O side of one orchestrated saga, which writes its log and runs its steps.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use greenroom::{ActorRef, ActorResult, Context, Failure, Reply};
use greenroom_protocols_core::saga::{
    Input, Output, Saga, SagaLogRecord, SagaOutcome, StepOutcome,
};
use serde::{Deserialize, Serialize};
use tokio::time::{Timeout, timeout};

use super::any_definition::AnyDefinition;
use super::archive::{Details, RECORDS_KEYSPACE, SAGAS_KEYSPACE};
use super::history::{HistoryEvent, RecordBatch};
use super::idempotency_keys::Executor;
use super::input::AnyInput;
use super::orchestrator_actor::OrchestratorMsg;
use super::step_context::{StepContext, StepError, StepWrites};
use crate::host::{Driver, DriverMsg, Host};
use crate::journal::{Journal, LeaseCheck, WriteBatch};

/// The number of low bits of a journal record index that hold the saga's write counter. The high
/// bits hold the saga number.
pub(super) const RECORD_INDEX_BITS: u32 = 24;

/// Returns the range of record indices that belong to `saga`.
pub(super) const fn record_range(saga: u64) -> std::ops::Range<u64> {
    saga << RECORD_INDEX_BITS..(saga + 1) << RECORD_INDEX_BITS
}

/// Returns the number of the saga that the record index belongs to.
pub(super) const fn saga_of_record(record: u64) -> u64 {
    record >> RECORD_INDEX_BITS
}

/// The journal record that describes a saga: its ID, definition, input, start time and outcome.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct SagaHeader {
    pub(super) id: String,
    /// The checksum of the step graph that the saga was started with, to detect a changed
    /// definition.
    pub(super) fingerprint: u32,
    pub(super) input: Vec<u8>,
    /// The start time in milliseconds since the Unix epoch.
    pub(super) started_at_millis: u64,
    pub(super) outcome: Option<SagaOutcome>,
}

/// Writes the log and runs the step handlers of one orchestrated saga, on behalf of its state
/// machine.
pub(super) struct SagaHost {
    pub(super) definition: Arc<AnyDefinition>,
    pub(super) executor: Arc<Executor>,
    pub(super) journal: Journal,
    pub(super) orchestrator: ActorRef<OrchestratorMsg>,
    pub(super) number: u64,
    pub(super) header: SagaHeader,
    pub(super) input: Arc<AnyInput>,
    /// The sequence number of this saga's next write to its log.
    pub(super) next_record: u64,
    pub(super) outputs: Arc<BTreeMap<String, Bytes>>,
    /// The history so far, which replaces the saga's log in the archive.
    pub(super) history: Vec<HistoryEvent>,
    /// The journal writes that step handlers have requested, to be committed with each step's
    /// outcome. Keyed by step index and by whether they come from the step's compensation.
    pub(super) step_writes: BTreeMap<(usize, bool), StepWrites>,
    pub(super) has_lease: Option<LeaseCheck>,
    pub(super) is_writing: bool,
    /// The callers that wait until the saga's state is durable.
    pub(super) awaiting_write: Vec<Reply<()>>,
}

impl SagaHost {
    /// Limits the duration of an attempt, and keeps it from starting without the lease.
    fn guard<F: Future>(&self, attempt: F) -> Timeout<impl Future<Output = F::Output> + use<F>> {
        let has_lease = self.has_lease.clone();
        timeout(self.definition.config.attempt_timeout, async move {
            // Checked within the task, which a paused process may start much later.
            match has_lease.is_none_or(|has_lease| has_lease()) {
                true => attempt.await,
                false => pending().await,
            }
        })
    }

    /// Makes the result of a completed step available to later steps.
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
        let mut batch = WriteBatch::default();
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
        let records = RecordBatch::now(&ctx.system(), records);
        batch.put(RECORDS_KEYSPACE, index, postcard::to_allocvec(&records)?);
        let events = records.into_events(&self.definition.graph);
        self.history.extend(events);
        if outcome.is_some() || self.next_record == 0 {
            self.header.outcome = outcome;
            batch.put(
                SAGAS_KEYSPACE,
                self.number,
                postcard::to_allocvec(&self.header)?,
            );
        }
        self.next_record += 1;
        self.is_writing = true;
        let journal = self.journal.clone();
        let write = async move { journal.write(batch).await };
        ctx.pipe_to_self(write, move |result| match result {
            Ok(Ok(())) => DriverMsg::Host(SagaHostMsg::Persisted(seq)),
            Ok(Err(error)) => DriverMsg::Host(SagaHostMsg::JournalFailed(error.into())),
            Err(failure) => DriverMsg::Host(SagaHostMsg::JournalFailed(failure)),
        })?;
        Ok(())
    }

    fn step_context(&self, step: usize, writes: &StepWrites) -> StepContext<AnyInput> {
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

    /// Runs one attempt of a step's `execute` or `resolve` handler, and feeds the outcome to the
    /// state machine.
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
        let attempt = self.guard(handler(self.step_context(step, &writes)));
        ctx.pipe_to_self(attempt, move |result| {
            let timed_out = |_| Err(StepError::Unknown("attempt timed out".to_owned()));
            let failed = |failure: Failure| Err(StepError::Unknown(failure.to_string()));
            let outcome =
                match result.map_or_else(failed, |result| result.unwrap_or_else(timed_out)) {
                    Ok(output) => StepOutcome::Completed(output),
                    Err(error) => {
                        tracing::debug!(saga = id, step, %error, "saga step attempt failed");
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
        let attempt = self.guard(compensation);
        ctx.pipe_to_self(attempt, move |result| {
            let input = Input::CompensationFinished(step, matches!(result, Ok(Ok(Ok(())))));
            DriverMsg::Host(SagaHostMsg::StepFinished(input, writes))
        })?;
        Ok(())
    }
}

/// A message to a [`SagaHost`].
pub(super) enum SagaHostMsg {
    /// An attempt to run a step handler has finished. Carries the outcome, as an input for the
    /// state machine, and the journal writes to commit with it.
    StepFinished(Input<Bytes>, StepWrites),
    /// Passes an input, if any, to the state machine, and replies once its state is durable.
    Control(Option<Input<Bytes>>, Reply<()>),
    /// The journal write with this sequence number is durable.
    Persisted(u64),
    /// A journal write failed.
    JournalFailed(Failure),
}

impl Host for SagaHost {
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
                // Discard the writes of unsuccessful attempts. If two attempts complete the step,
                // keep those of the first.
                match &input {
                    Input::StepFinished(step, StepOutcome::Completed(_)) => {
                        self.step_writes.entry((*step, false)).or_insert(writes);
                    }
                    Input::CompensationFinished(step, true) => {
                        drop(self.step_writes.insert((*step, true), writes))
                    }
                    _ => {}
                }
                Ok(Some(input))
            }
            SagaHostMsg::Control(input, reply) => {
                if input == Some(Input::Resume) {
                    let resumed = OrchestratorMsg::Resumed(self.header.id.clone());
                    let _ = self.orchestrator.tell(resumed).timeout(Duration::MAX).await;
                }
                self.awaiting_write.push(reply);
                Ok(input)
            }
            SagaHostMsg::Persisted(seq) => {
                self.is_writing = false;
                Ok(Some(Input::Persisted(seq)))
            }
            SagaHostMsg::JournalFailed(failure) => Err(failure),
        }
    }

    fn after_outputs(&mut self) {
        // With no write in flight, the state machine holds back only completions of steps, for
        // which no caller waits.
        if !self.is_writing {
            self.awaiting_write
                .drain(..)
                .for_each(|reply| reply.send(()));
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
                tracing::error!(
                    saga = id,
                    step,
                    "saga compensation exhausted its retries; fix the cause and resume the saga"
                );
                let send = self
                    .orchestrator
                    .tell(OrchestratorMsg::CompensationStuck(id, step));
                let _ = send.timeout(Duration::MAX).await;
            }
            Output::Finished(outcome) => {
                let details = Details {
                    input: std::mem::take(&mut self.header.input).into(),
                    history: Some(std::mem::take(&mut self.history)),
                };
                let finished = OrchestratorMsg::Finished(self.header.id.clone(), outcome, details);
                let send = self.orchestrator.tell(finished);
                // If the orchestrator has stopped, no caller is waiting for the outcome.
                let _ = send.timeout(Duration::MAX).await;
                ctx.stop();
            }
        }
        Ok(())
    }
}
