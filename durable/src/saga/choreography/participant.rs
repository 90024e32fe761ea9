//! [`Participant`]: one step of one choreographed saga.

use std::sync::Arc;

use bytes::Bytes;
use greenroom::Failure;
use greenroom::codec::{self, CodecError};
use greenroom_protocols::sharding::Sharding;
use greenroom_protocols_core::saga::{IdempotencyKey, Progress, StepAction, StepKind, StepStatus};
use greenroom_resilience::logging;
use serde::{Deserialize, Serialize};

use super::Service;
use super::entry::{Entry, EntryCommand};
use crate::attempt::{
    AttemptFuture, MAX_UNCONFIRMED_REFUSALS, StepError, Task, TaskError, TaskKind, TaskOutcome,
};
use crate::entity::context::EntityContext;
use crate::entity::context::starts::{NewTask, Then};
use crate::entity::definition::{CommandTarget, DurableEntity, EncodedOutcome, NoEvents, Output};
use crate::losses::Losses;
use crate::runtime::EntityRuntime;
use crate::saga::input::AnyInput;
use crate::saga::{AnyDefinition, SagaError, StepContext, StepWrites};
use crate::wall_time::WallTime;

/// The kinds of the tasks, which are also their names.
const EXECUTE: &str = "execute";
const COMPENSATE: &str = "compensate";

#[derive(Clone)]
pub(super) struct Participant {
    service: Arc<Service>,
    step: Arc<str>,
    sharding: Sharding,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Saga {
    pub(super) id: String,
    pub(super) input: Bytes,
    /// That of the definition with which it has started.
    pub(super) fingerprint: u32,
    /// It lacks the step.
    pub(super) key: IdempotencyKey,
    /// The wall time of the start in milliseconds, or of the last cancellation of the step's task.
    /// If that is before a restore, the lost cluster may have got further.
    #[serde(default)]
    pub(super) earliest: WallTime,
}

/// What a participant knows.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct View {
    /// Reports can arrive before it.
    saga: Option<Saga>,
    reports: Vec<Report>,
    /// Whether the outcome of a task is outstanding.
    is_busy: bool,
    /// Whether the execution was cancelled after an attempt had begun.
    is_in_doubt: bool,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Report {
    step: usize,
    status: StepStatus<Bytes>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum ParticipantCommand {
    Begin(Saga),
    Report(Report),
    /// The task. It takes the action that follows from `progress`.
    Attempt {
        saga: Saga,
        progress: Progress<Bytes>,
    },
    Ended(Option<TaskOutcome<StepStatus<Bytes>>>),
}

impl Participant {
    pub(super) async fn host(
        runtime: &EntityRuntime,
        service: &Arc<Service>,
        step: &str,
    ) -> Result<(), SagaError> {
        let (definition, index) = service.find_step(step)?;
        let config = &definition.step_configs[index];
        let kinds = [EXECUTE, COMPENSATE].map(|name| TaskKind {
            attempt_timeout: config.attempt_timeout,
            backoff: config.backoff.clone(),
            ..TaskKind::new(name)
        });

        let participant = Self {
            service: Arc::clone(service),
            step: step.into(),
            sharding: runtime.sharding().clone(),
        };
        let name = service.entity_type(step);
        let definitions = service
            .definitions
            .iter()
            .map(|definition| definition.capability())
            .collect();

        let start = runtime.start_as(&name, kinds.into(), definitions, move |_| {
            participant.clone()
        });
        Ok(start.await?)
    }

    /// Returns the definition of `saga`, and the index of this step in it.
    fn definition(&self, saga: &Saga) -> Result<(&AnyDefinition, usize), Failure> {
        let mut definitions = self.service.definitions.iter();
        let definition = definitions.find(|definition| definition.fingerprint == saga.fingerprint);
        let found = definition.and_then(|definition| {
            let index = definition.step_index(&self.step)?;
            Some((&**definition, index))
        });

        found.ok_or_else(|| {
            Failure::from(SagaError::Suspended {
                id: saga.id.clone(),
                reason: "it was started with other steps".to_owned(),
            })
        })
    }

    /// Reports the new `status` of this step, if any, and does what follows from the progress.
    fn advance(
        &self,
        mut status: Option<StepStatus<Bytes>>,
        ctx: &mut EntityContext<Self>,
    ) -> Result<(), Failure> {
        if ctx.state().is_busy {
            return Ok(());
        }
        let Some(saga) = ctx.state().saga.clone() else {
            return Ok(());
        };

        let (definition, step) = self.definition(&saga)?;
        let mut progress = Progress::new(&definition.graph);
        for report in &ctx.state().reports {
            progress.record(report.step, report.status.clone());
        }

        let next_action = |progress: &Progress<_>| progress.next_action(&definition.graph, step);
        let has_no_effect = progress.get(step).is_none() && !ctx.state().is_in_doubt;
        if has_no_effect && next_action(&progress) == Some(StepAction::Compensate) {
            // Unless its task has just ended, the step has never been attempted.
            status.get_or_insert(StepStatus::Compensated);
        }

        if let Some(status) = status {
            progress.record(step, status.clone());
            self.report(definition, Report { step, status }, ctx);
        }

        if let Some(outcome) = progress.outcome() {
            if step == 0 {
                let run = saga.key.run;
                ctx.send::<Entry>(&Entry::key(&self.service.name, &saga.id))
                    .call_command::<()>(EntryCommand::Finished { run, outcome });
            }

            // The last report of each step has arrived.
            ctx.delete();
        } else if let Some(action) = next_action(&progress) {
            let kind = match action {
                StepAction::Execute => EXECUTE,
                StepAction::Compensate => COMPENSATE,
            };
            let attempt = ParticipantCommand::Attempt { saga, progress };
            let task = NewTask::start::<StepStatus<Bytes>>(ctx.run_named(kind), kind, "", &attempt);
            Then::set_handler(task.then(), &ParticipantCommand::Ended(None));
            ctx.state_mut().is_busy = true;
        }
        Ok(())
    }

    /// Lets refusals count again after a restore, because the task has been cancelled.
    fn clear_doubt(ctx: &mut EntityContext<Self>) {
        let now = WallTime::from(ctx.now());
        if let Some(saga) = &mut ctx.state_mut().saga {
            saga.earliest = now;
        }
    }

    fn report(&self, definition: &AnyDefinition, report: Report, ctx: &mut EntityContext<Self>) {
        for (step, entity_type) in self.service.entity_types(definition).enumerate() {
            if step != report.step {
                ctx.send_to_type::<Self>(&entity_type, ctx.key())
                    .call_command::<()>(ParticipantCommand::Report(report.clone()));
            }
        }

        ctx.state_mut().reports.push(report);
    }

    /// Returns the new status of the step. Each error is retried.
    async fn attempt(
        &self,
        saga: Saga,
        progress: Progress<Bytes>,
        task: &Task,
    ) -> Result<StepStatus<Bytes>, StepError> {
        let (definition, step) = self.definition(&saga)?;
        let context = || self.context(definition, &saga, &progress);
        let handlers = &definition.steps[step];
        let kind = definition.graph.kind_of(step);

        let compensate = async || {
            let mut context = context()?;
            context.unknown_steps = vec![definition.names[step].clone()];
            match (handlers.compensate)(context).await {
                Err(error) if error.is_refusal() => Err(StepError::unknown(error)),
                result => result.map(|()| StepStatus::Compensated),
            }
        };
        if progress.next_action(&definition.graph, step) == Some(StepAction::Compensate) {
            return compensate().await;
        }

        // A compensation would leave the later steps of a lost cluster in effect.
        let may_be_lost = Losses::of(&self.sharding).may_include(saga.earliest);
        let result = match (handlers.execute)(context()?).await {
            Err(refusal @ StepError::Refused(_)) if may_be_lost => {
                Err(refusal.after_unknown_attempt())
            }
            // An earlier attempt may have had an effect, which must be undone or looked up.
            Err(refusal @ StepError::Refused(_)) if task.may_be_repeat => match kind {
                _ if task.attempt < MAX_UNCONFIRMED_REFUSALS => {
                    Err(refusal.after_unknown_attempt())
                }
                Some(StepKind::Compensatable) => return compensate().await,
                Some(StepKind::Pivot) => {
                    let resolution = (handlers.resolve)(context()?).await;
                    resolution.map_err(StepError::after_unknown_attempt)
                }
                _ => Err(refusal),
            },
            result => result,
        };

        let limit = self.service.max_value_size(definition);
        match result {
            Ok(result) if result.len() > limit => {
                let step = &*self.step;
                let size = result.len();
                logging::error!(
                    saga.id,
                    step,
                    size,
                    limit,
                    "the result of a step is too large"
                );
                Ok(StepStatus::Completed(Bytes::new()))
            }
            Err(StepError::Refused(reason) | StepError::ConfirmedRefusal(reason)) => match kind {
                Some(StepKind::Retriable) => Err(StepError::Unknown(reason)),
                _ => Ok(StepStatus::Compensated),
            },
            result => result.map(StepStatus::Completed),
        }
    }

    fn context(
        &self,
        definition: &AnyDefinition,
        saga: &Saga,
        progress: &Progress<Bytes>,
    ) -> Result<StepContext<AnyInput>, CodecError> {
        let output_of = |(step, name): (usize, &String)| match progress.get(step) {
            Some(StepStatus::Completed(record)) => {
                Some((name.clone(), definition.output(step, record.clone())))
            }
            _ => None,
        };
        let outputs = definition.names.iter().enumerate().filter_map(output_of);

        let key = IdempotencyKey {
            step: self.step.to_string(),
            ..saga.key.clone()
        };
        Ok(StepContext::new(
            saga.id.as_str().into(),
            definition.decode_input(&saga.id, &saga.input)?.value,
            Arc::new(key),
            Arc::new(outputs.collect()),
            StepWrites::default(),
            definition.version,
            None,
        ))
    }
}

impl DurableEntity for Participant {
    /// Only for traces, because each step has a type of its own.
    const NAME: &'static str = "greenroom.steps";

    /// No key is used again, and nothing is outstanding when a participant deletes itself.
    const KEEPS_MARKS: bool = false;

    type Key = String;
    type State = View;
    type Event = NoEvents;
    type ProjectedState = !;
    type Command = ParticipantCommand;

    fn apply(_: &mut View, _: &NoEvents) {}

    fn describe(command: &ParticipantCommand) -> &'static str {
        match command {
            ParticipantCommand::Begin(_) => "Begin",
            ParticipantCommand::Report(_) => "Report",
            ParticipantCommand::Attempt { .. } => "Attempt",
            ParticipantCommand::Ended(_) => "Ended",
        }
    }

    async fn dispatch(
        &mut self,
        command: ParticipantCommand,
        ctx: &mut EntityContext<Self>,
    ) -> Result<Output, Failure> {
        let mut status = None;
        match command {
            ParticipantCommand::Begin(saga) => ctx.state_mut().saga = Some(saga),
            ParticipantCommand::Report(report) => {
                if matches!(report.status, StepStatus::Compensated) {
                    // A step that keeps failing must not hold up the compensation.
                    ctx.cancel_task(EXECUTE);
                }
                ctx.state_mut().reports.push(report);
            }
            ParticipantCommand::Ended(Some(outcome)) => {
                match outcome {
                    TaskOutcome::Done(reached) => status = Some(reached),
                    TaskOutcome::Refused(TaskError::Cancelled { .. }) => Self::clear_doubt(ctx),
                    TaskOutcome::Unknown(TaskError::Cancelled { .. }) => {
                        ctx.state_mut().is_in_doubt = true;
                        Self::clear_doubt(ctx);
                    }
                    TaskOutcome::Refused(error) | TaskOutcome::Unknown(error) => {
                        return Err(error.into());
                    }
                }
                ctx.state_mut().is_busy = false;
            }
            ParticipantCommand::Attempt { .. } | ParticipantCommand::Ended(None) => {
                return Err(Failure::message("this command belongs to a task"));
            }
        }

        self.advance(status, ctx)?;
        Output::new(Self::REPLY_VERSION, &(), None)
    }

    fn attempt_task(
        entity: Self,
        command: ParticipantCommand,
        task: Task,
    ) -> Option<AttemptFuture> {
        let ParticipantCommand::Attempt { saga, progress } = command else {
            return None;
        };

        Some(Box::pin(async move {
            let status = entity.attempt(saga, progress, &task).await?;
            Ok(codec::encode(Self::REPLY_VERSION, &status))
        }))
    }

    fn set_outcome(
        command: &mut ParticipantCommand,
        outcome: EncodedOutcome,
    ) -> Result<bool, CodecError> {
        *command = ParticipantCommand::Ended(Some(outcome.decode()?));
        Ok(true)
    }
}
