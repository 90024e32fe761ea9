//! Steps whose receiver is a durable entity.
//!
//! # Design
//!
//! A request ID is not enough for a step. It cannot tell a compensation whether the step took
//! effect, and it expires while a saga waits. So the entity stores one outcome for each step, with
//! the handler's commit, and each request returns the outcome that the step then has.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use greenroom::codec;
use greenroom::panic::catch_panic;
use greenroom_protocols_core::saga::StepKind;
use greenroom_resilience::logging;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::StepError;
use super::definition::{SagaDefinitionBuilder, StepFn, StepHandlers};
use super::step_context::StepContext;
use crate::client::calls::{Call, DurableEntities, EntityRef, StepCall};
use crate::entity::definition::DurableEntity;
use crate::entity::instance::migrate_reply;
use crate::error::CommandError;
use crate::store::records::{StepOutcome, StepReply};
use crate::wire::StepAction;

type EntityFn<I, E> = Arc<dyn Fn(&StepContext<I>) -> EntityRef<E> + Send + Sync>;

/// Returns the call of a step. If the user's closure has failed, it has no command.
type CallFn<I> = Arc<dyn Fn(&StepContext<I>) -> (StepCall, Option<StepError>) + Send + Sync>;

impl From<CommandError> for StepError {
    fn from(error: CommandError) -> Self {
        Self::Unknown(error.to_string())
    }
}

/// Lets the command of a step on an entity be a plain call.
///
/// See `docs/entities/sagas.md#steps-on-entities`.
impl<R> From<Call<R>> for Result<Call<R>, StepError> {
    fn from(call: Call<R>) -> Self {
        Ok(call)
    }
}

impl<I: Send + Sync + 'static, O> SagaDefinitionBuilder<I, O> {
    /// Adds a [compensatable](Self::compensatable) step that calls one of `entities`. See
    /// `docs/entities/sagas.md#steps-on-entities` for an example and the guarantees.
    ///
    /// `key` selects the entity, and must return the same key for each attempt. `execute` and
    /// `compensate` return a [`Call`] to the entity that they get, or a `Result` of one. An `Err`
    /// reply to `execute` refuses the step, and one to `compensate` is retried. The result of the
    /// step is the reply to `execute`.
    ///
    /// - A `Failure` or a panic of the handler is no reply, so the step is retried.
    /// - A closure can return a [`StepError`] instead of a call, to refuse or to be retried. A call
    ///   to another entity than the one that it gets is an error. A command that is too large or
    ///   cannot be encoded refuses the step.
    /// - While the entity is busy or overloaded, the step waits, and uses up no attempts. An
    ///   attempt fails if the entity's node or store does not answer, or its handler exceeds
    ///   `DurableConfig::call_timeout`.
    /// - The entity keeps the outcome of the step until the saga has finished, even if that takes
    ///   months or the entity is deleted. The outcome is removed within
    ///   `DurableConfig::request_retention` after that.
    ///
    /// A plain step that calls an entity with a request ID is no substitute. The ID expires, and
    /// cannot tell a compensation whether there is anything to undo.
    pub fn compensatable_on<'a, E, R, U, C, D>(
        self,
        name: &str,
        dependencies: impl IntoIterator<Item = &'a str>,
        entities: &DurableEntities<E>,
        key: impl Fn(&StepContext<I>) -> E::Key + Send + Sync + 'static,
        execute: impl Fn(&EntityRef<E>, &StepContext<I>) -> C + Send + Sync + 'static,
        compensate: impl Fn(&EntityRef<E>, &StepContext<I>) -> D + Send + Sync + 'static,
    ) -> SagaDefinitionBuilder<I, R>
    where
        E: DurableEntity,
        R: Serialize + DeserializeOwned + Send + 'static,
        U: 'static,
        C: Into<Result<Call<R>, StepError>>,
        D: Into<Result<Call<U>, StepError>>,
    {
        let entity = entity_fn(entities, key);
        let execute = handler(call_fn(&entity, execute), StepAction::Execute);
        let handlers = StepHandlers {
            compensate: compensation(call_fn(&entity, compensate)),
            ..StepHandlers::on_entity(execute, migrate_reply::<E>)
        };
        self.add_step(name, StepKind::Compensatable, dependencies, handlers)
    }

    /// Adds a [pivot](Self::pivot) that calls one of `entities`. If its outcome is unknown, the
    /// entity decides it. The arguments are those of [`compensatable_on`](Self::compensatable_on).
    pub fn pivot_on<'a, E, R, C>(
        self,
        name: &str,
        dependencies: impl IntoIterator<Item = &'a str>,
        entities: &DurableEntities<E>,
        key: impl Fn(&StepContext<I>) -> E::Key + Send + Sync + 'static,
        execute: impl Fn(&EntityRef<E>, &StepContext<I>) -> C + Send + Sync + 'static,
    ) -> SagaDefinitionBuilder<I, R>
    where
        E: DurableEntity,
        R: Serialize + DeserializeOwned + Send + 'static,
        C: Into<Result<Call<R>, StepError>>,
    {
        let call = call_fn(&entity_fn(entities, key), execute);
        let execute = handler(Arc::clone(&call), StepAction::Execute);
        let handlers = StepHandlers {
            resolve: handler(call, StepAction::Resolve),
            ..StepHandlers::on_entity(execute, migrate_reply::<E>)
        };
        self.add_step(name, StepKind::Pivot, dependencies, handlers)
    }

    /// Adds a [retriable](Self::retriable) step that calls one of `entities`. It is repeated for as
    /// long as the handler returns an `Err`. The arguments are those of
    /// [`compensatable_on`](Self::compensatable_on).
    pub fn retriable_on<'a, E, R, C>(
        self,
        name: &str,
        dependencies: impl IntoIterator<Item = &'a str>,
        entities: &DurableEntities<E>,
        key: impl Fn(&StepContext<I>) -> E::Key + Send + Sync + 'static,
        execute: impl Fn(&EntityRef<E>, &StepContext<I>) -> C + Send + Sync + 'static,
    ) -> SagaDefinitionBuilder<I, R>
    where
        E: DurableEntity,
        R: Serialize + DeserializeOwned + Send + 'static,
        C: Into<Result<Call<R>, StepError>>,
    {
        let call = call_fn(&entity_fn(entities, key), execute);
        let execute = handler(call, StepAction::ExecuteRetriable);
        let handlers = StepHandlers::on_entity(execute, migrate_reply::<E>);
        self.add_step(name, StepKind::Retriable, dependencies, handlers)
    }
}

fn entity_fn<I, E: DurableEntity>(
    entities: &DurableEntities<E>,
    key: impl Fn(&StepContext<I>) -> E::Key + Send + Sync + 'static,
) -> EntityFn<I, E> {
    let entities = entities.clone();
    Arc::new(move |step| entities.get(&key(step)))
}

fn call_fn<I: 'static, E: DurableEntity, R, C: Into<Result<Call<R>, StepError>>>(
    entity: &EntityFn<I, E>,
    call: impl Fn(&EntityRef<E>, &StepContext<I>) -> C + Send + Sync + 'static,
) -> CallFn<I> {
    let entity = Arc::clone(entity);
    Arc::new(move |step| {
        let id = step.step.clone();
        let id = id.expect("a choreography refuses steps on entities");
        let entity = entity(step);

        let call = catch_panic(|| call(&entity, step).into());
        let call = call.unwrap_or_else(|panic| Err(StepError::unknown(panic)));

        let call = call.map(|call| call.for_step(id.clone()));
        checked(call, entity.without_command().for_step(id))
    })
}

/// Returns `call` if it can be sent to the step's entity, and otherwise the `empty` call to that
/// entity.
fn checked(call: Result<StepCall, StepError>, empty: StepCall) -> (StepCall, Option<StepError>) {
    let error = match call {
        Ok(call) if call.target() == empty.target() => match call.command_error() {
            None => return (call, None),
            // No retry would help, and without a call the step could not even be resolved.
            Some(error) => StepError::refused(CommandError::Invalid(error.clone())),
        },
        // Another entity does not know the step, and would skip its compensation.
        Ok(_) => StepError::refused(
            "the closure of the step has called another entity than the one that it gets; give \
             that entity a step of its own, or send it a message from the handler",
        ),
        Err(error) => error,
    };
    (empty, Some(error))
}

/// Returns the handler that asks for `action`, and turns the outcome into the step's result.
fn handler<I: Send + Sync + 'static>(call: CallFn<I>, action: StepAction) -> StepFn<I, Bytes> {
    Box::new(move |step| {
        let call = Arc::clone(&call);
        // The closures run inside the future, so that a panic is caught by the task that runs it.
        async move {
            let (call, error) = call(&step);
            let names = (step.id(), &*step.key.step);
            execute(call, action, error, step.attempt_timeout, names).await
        }
        .boxed()
    })
}

async fn execute(
    call: StepCall,
    action: StepAction,
    error: Option<StepError>,
    limit: Duration,
    (saga, step): (&str, &str),
) -> Result<Bytes, StepError> {
    let (action, reason) = match (action, error) {
        // An earlier attempt may have taken effect, so only the entity can confirm a refusal.
        (
            StepAction::Execute | StepAction::Resolve,
            Some(StepError::Refused(reason) | StepError::ConfirmedRefusal(reason)),
        ) => (StepAction::Resolve, Some(reason)),
        (StepAction::Resolve, _) | (_, None) => (action, None),
        (_, Some(error)) => return Err(error),
    };

    let entity_type = call
        .target()
        .map(|(name, _)| name.to_owned())
        .unwrap_or_default();
    let command = call.command();
    match call.send(action, limit).await? {
        StepOutcome::Done(reply) => {
            let reply = StepReply {
                entity_type,
                command,
                reply,
            };
            Ok(reply.encode())
        }
        StepOutcome::Refused(reason) => Err(StepError::ConfirmedRefusal(reason)),
        StepOutcome::Skipped => {
            let reason = "the entity was deleted after it had started the saga";
            logging::warn!(saga, step, entity_type, "skipped a step, because {reason}");

            match action {
                // The saga cannot be undone anymore, so it goes on.
                StepAction::ExecuteRetriable => Ok(codec::encode(1, &())?.into()),
                _ => Err(StepError::confirmed_refusal(reason)),
            }
        }
        StepOutcome::Cancelled => {
            let default = "the step was given up before it reached its entity";
            Err(StepError::confirmed_refusal(
                reason.as_deref().unwrap_or(default),
            ))
        }
    }
}

fn compensation<I: Send + Sync + 'static>(call: CallFn<I>) -> StepFn<I, ()> {
    Box::new(move |step| {
        let call = Arc::clone(&call);
        async move {
            let (call, error) = call(&step);
            compensate(call, error, step.attempt_timeout).await
        }
        .boxed()
    })
}

async fn compensate(
    call: StepCall,
    error: Option<StepError>,
    limit: Duration,
) -> Result<(), StepError> {
    // A step that has not taken effect needs no command to undo it.
    let action = match error {
        Some(_) => StepAction::Resolve,
        None => StepAction::Compensate,
    };

    let outcome = call.send(action, limit).await?;
    match (outcome, error) {
        (StepOutcome::Done(_), Some(error)) => Err(error),
        _ => Ok(()),
    }
}
