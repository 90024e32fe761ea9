//! How a [`Service`] does and undoes its own steps.

use std::future::ready;
use std::sync::Arc;

use bytes::Bytes;
use greenroom::prelude::*;
use greenroom_protocols_core::saga::{IdempotencyKey, StepAction, StepKind, StepStatus};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use super::context::{StepContext, StepError, StepWrites};
use super::definition::SagaDefinition;
use super::service::{
    ChoreographyService, SAGAS_KEYSPACE, STEP_INDEX_BITS, STEP_STATUS_KEYSPACE, SagaEntry,
    SagaHeader, ServiceMsg, persist,
};
use crate::journal::Batch;

/// So many steps are under way at a time; the others wait.
const MAX_STEPS_IN_FLIGHT: usize = 2_000;

impl<I: Serialize + DeserializeOwned + Send + Sync + 'static> ChoreographyService<I> {
    /// Does what is to be done by now.
    pub(super) fn advance(&mut self, id: &str, ctx: &mut Context<Self>) -> ActorResult {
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
            let mut batch = Batch::default();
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
                let retry_at = self.started_at.elapsed() + self.definition.config.initial_backoff;
                self.retries.set((id.to_owned(), step), retry_at);
                continue;
            }
            self.steps_in_flight += 1;
            let key = self
                .executor
                .idempotency_key(entry.number, graph.name_of(step));
            spawn_step(&self.definition, entry, key, (step, action), ctx)?;
        }
        self.set_retry_timer(ctx)
    }

    /// Sees to it that what is to be tried again is.
    pub(super) fn set_retry_timer(&self, ctx: &mut Context<Self>) -> ActorResult {
        if let Some(deadline) = self.retries.next_deadline() {
            let delay = deadline.saturating_sub(self.started_at.elapsed());
            ctx.set_timer("again", delay, ServiceMsg::RetryTimer)?;
        }
        Ok(())
    }

    /// What comes of an attempt, and whether it is tried again.
    pub(super) fn on_step_finished(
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
                tracing::debug!(saga = id, step, %error, "a step of a saga");
                entry.attempts += 1;
                let backoff =
                    self.definition.config.initial_backoff * (1 << entry.attempts.min(10));
                self.retries
                    .set((id, step), self.started_at.elapsed() + backoff);
                return self.set_retry_timer(ctx);
            }
        };
        let mut batch = std::mem::take(&mut *writes.lock());
        let index = (entry.number << STEP_INDEX_BITS) + step as u64;
        batch.put(STEP_STATUS_KEYSPACE, index, postcard::to_allocvec(&status)?);
        persist(
            &self.journal,
            batch,
            ServiceMsg::StepPersisted(id, step, status),
            ctx,
        )
    }
}

/// Does or undoes an own step.
fn spawn_step<I: Serialize + DeserializeOwned + Send + Sync + 'static>(
    definition: &SagaDefinition<I>,
    entry: &SagaEntry<I>,
    key: IdempotencyKey,
    (step, action): (usize, StepAction),
    ctx: &mut Context<ChoreographyService<I>>,
) -> ActorResult {
    let (names, progress) = (definition.graph.steps().enumerate(), &entry.header.progress);
    let output_of = |(step, name): (usize, &str)| match progress.get(step) {
        Some(StepStatus::Completed(output)) => Some((name.to_owned(), output.clone())),
        _ => None,
    };
    let outputs = Arc::new(names.filter_map(output_of).collect());
    let writes = StepWrites::default();
    let context = StepContext::new(
        Arc::clone(&entry.input),
        Arc::new(key),
        outputs,
        Arc::clone(&writes),
        definition.version,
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
    let attempt_timeout = definition.config.attempt_timeout;
    match action {
        StepAction::Execute => ctx.pipe_to_self(
            timeout(attempt_timeout, (handlers.execute)(context)),
            on_finished,
        )?,
        // It was not begun, or all before it would have to stay.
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
