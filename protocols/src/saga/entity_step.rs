//! Steps whose receiver is a durable entity.
//!
//! # Design
//!
//! A request ID is not enough for a step. It cannot tell a compensation whether the step took
//! effect, and it expires while a saga waits. So the entity stores one outcome for each step, with
//! the handler's commit, and each request returns the outcome that the step then has.

use std::sync::Arc;

use futures::TryFutureExt;
use futures::future::BoxFuture;
use greenroom::codec::Stored;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::definition::SagaDefinitionBuilder;
use super::step_context::{StepContext, StepError};
use crate::durable::{Call, DurableEntities, DurableEntity, EntityRef, StepAction, StepOutcome};

type StepFuture<R> = BoxFuture<'static, Result<R, StepError>>;

type EntityFn<I, E> = Arc<dyn Fn(&StepContext<I>) -> EntityRef<E> + Send + Sync>;

type CallFn<I, R> = Arc<dyn Fn(&StepContext<I>) -> Result<Call<R>, StepError> + Send + Sync>;

/// Lets the command of a [step on an entity](super#steps-on-entities) be a plain call.
impl<R> From<Call<R>> for Result<Call<R>, StepError> {
    fn from(call: Call<R>) -> Self {
        Ok(call)
    }
}

impl<I: Send + Sync + 'static, O> SagaDefinitionBuilder<I, O> {
    /// Adds a [compensatable](Self::compensatable) step that calls one of `entities`. See [steps on
    /// entities](super#steps-on-entities) for an example and the guarantees.
    ///
    /// `key` selects the entity, and must return the same key for each attempt. `execute` and
    /// `compensate` return a [`Call`] to the entity that they get, or a `Result` of one. An `Err`
    /// from the handler of `execute` refuses the step, and one from that of `compensate` is
    /// retried. The result of the step is the reply to `execute`.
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
        let compensate = call_fn(&entity, compensate);
        let compensate = move |step| {
            let outcome = send(&compensate, &step, StepAction::Compensate);
            async move { outcome?.await.map(drop) }
        };
        self.compensatable(name, dependencies, execute, compensate)
            .on_entity()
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
        let resolve = handler(Arc::clone(&call), StepAction::Resolve);
        let execute = handler(call, StepAction::Execute);
        self.pivot(name, dependencies, execute, resolve).on_entity()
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
        self.retriable(name, dependencies, execute).on_entity()
    }
}

fn entity_fn<I, E: DurableEntity>(
    entities: &DurableEntities<E>,
    key: impl Fn(&StepContext<I>) -> E::Key + Send + Sync + 'static,
) -> EntityFn<I, E> {
    let entities = entities.clone();
    Arc::new(move |step| entities.get(&key(step)))
}

fn call_fn<I: 'static, E: 'static, R, C: Into<Result<Call<R>, StepError>>>(
    entity: &EntityFn<I, E>,
    call: impl Fn(&EntityRef<E>, &StepContext<I>) -> C + Send + Sync + 'static,
) -> CallFn<I, R> {
    let entity = Arc::clone(entity);
    Arc::new(move |step| call(&entity(step), step).into())
}

fn send<I, R>(
    call: &CallFn<I, R>,
    step: &StepContext<I>,
    action: StepAction,
) -> Result<StepFuture<StepOutcome>, StepError> {
    let id = step.step.clone();
    let id = id.expect("a choreography refuses steps on entities");
    // An earlier attempt may have taken effect, so only the entity can refuse the step.
    let call = call(step).map_err(|error| match error {
        StepError::Refused(reason) => StepError::Unknown(reason),
        error => error,
    })?;
    Ok(Box::pin(call.send_step(id, action).err_into()))
}

/// Returns the handler that asks for `action`, and turns the outcome into the step's result.
fn handler<I, R: Serialize + DeserializeOwned + Send + 'static>(
    call: CallFn<I, R>,
    action: StepAction,
) -> impl Fn(StepContext<I>) -> StepFuture<R> {
    move |step| {
        let outcome = send(&call, &step, action);
        Box::pin(async move {
            match outcome?.await? {
                StepOutcome::Done(reply) => Ok(Stored::parse(&reply)?.decode()?),
                StepOutcome::Refused(reason) => Err(StepError::Refused(reason)),
                StepOutcome::Cancelled => Err(StepError::refused(
                    "the step was given up before it reached its entity",
                )),
            }
        })
    }
}
