//! [`Plan`]: which steps a saga has, and what each of them does.

use std::collections::BTreeMap;
use std::fmt;
use std::future::ready;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use greenroom::codec::{self, CodecError, Stored};
use greenroom_protocols_core::saga::{
    Definition, DefinitionBuilder, InvalidDefinition, Key, Kind, Settings,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::call::{Call, StepError};
use super::input::{Migrate, SagaInput};

pub(super) type Action<I, R> =
    Box<dyn Fn(Call<I>) -> BoxFuture<'static, Result<R, StepError>> + Send + Sync>;

/// What is done about one step.
pub(super) struct Actions<I> {
    pub(super) perform: Action<I, Bytes>,
    /// Says what became of it, and refuses it for ever if nothing did.
    pub(super) settle: Action<I, Bytes>,
    pub(super) undo: Action<I, ()>,
}

/// Which steps a saga has, and what each of them does, for an input of this type.
pub struct Plan<I> {
    pub(super) definition: Arc<Definition>,
    pub(super) settings: Settings,
    pub(super) version: u32,
    migrate: Migrate<I>,
    pub(super) steps: Vec<Actions<I>>,
    /// Those with which older sagas were begun.
    pub(super) earlier: Vec<Self>,
}

/// A plan being written; see [`Plan::named`].
#[must_use = "it is checked by `build`"]
pub struct PlanBuilder<I> {
    definition: DefinitionBuilder,
    settings: Settings,
    version: u32,
    migrate: Migrate<I>,
    steps: Vec<Actions<I>>,
    /// The steps of each part.
    parts: BTreeMap<String, Vec<String>>,
}

fn action<I, R, S, F>(
    act: impl Fn(Call<I>) -> F + Send + Sync + 'static,
    written: fn(&R, u32, &Key) -> S,
) -> Action<I, S>
where
    I: Send + Sync + 'static,
    R: Send + 'static,
    S: Send + 'static,
    F: Future<Output = Result<R, StepError>> + Send + 'static,
{
    let act = Arc::new(act);
    Box::new(move |call| {
        let act = Arc::clone(&act);
        // All of it within the task: it may panic.
        async move {
            let (version, key) = (call.version, Arc::clone(&call.key));
            Ok(written(&act(call).await?, version, &key))
        }
        .boxed()
    })
}

/// Encodes the result of a step. The step has taken effect even if that fails, so it is then recorded
/// as completed with an empty result, which [`Call::result`] reports as an error.
fn written<R: Serialize + DeserializeOwned>(result: &R, version: u32, key: &Key) -> Bytes {
    let record = codec::encode(version, result).inspect_err(|error| {
        tracing::error!(%key, %error, "cannot store the result of a completed saga step");
    });
    record.unwrap_or_default().into()
}

impl<I: Serialize + DeserializeOwned> Plan<I> {
    pub(super) fn decode_input(
        &self,
        saga: &str,
        record: &[u8],
    ) -> Result<SagaInput<I>, CodecError> {
        SagaInput::decode(saga, record, self.version, self.migrate)
    }
}

impl<I: Send + Sync + 'static> Plan<I> {
    /// Begins a plan. Another name, and another order of its steps, is another plan.
    pub fn named(name: impl Into<String>) -> PlanBuilder<I> {
        PlanBuilder {
            definition: Definition::named(name),
            settings: Settings::default(),
            version: 1,
            migrate: |stored| stored.unsupported(),
            steps: Vec::new(),
            parts: BTreeMap::new(),
        }
    }

    /// Lets sagas that were begun with an earlier plan go on with it. New ones begin with this one.
    #[must_use]
    pub fn after(mut self, earlier: Self) -> Self {
        self.earlier.push(earlier);
        self
    }

    /// This plan, and the earlier ones.
    pub(super) fn all(self) -> Vec<Arc<Self>> {
        let mut plans = vec![self];
        let mut next = 0;
        while let Some(plan) = plans.get_mut(next) {
            let earlier = std::mem::take(&mut plan.earlier);
            plans.extend(earlier);
            next += 1;
        }
        plans.into_iter().map(Arc::new).collect()
    }
}

impl<I: Send + Sync + 'static> PlanBuilder<I> {
    /// Sets the schema version of the input and of step results, and the hook that converts inputs of
    /// other versions. Raise it for an [incompatible change](codec). Steps convert results with
    /// [`Call::result_with`]. A plan that is used as a [`part`](Self::part) has the version of the
    /// enclosing plan. Default: 1, with no migration.
    pub fn version(
        mut self,
        version: u32,
        migrate: fn(Stored<'_>) -> Result<I, CodecError>,
    ) -> Self {
        (self.version, self.migrate) = (version, migrate);
        self
    }

    /// Sets how often something is tried, and for how long.
    pub fn settings(mut self, settings: Settings) -> Self {
        self.settings = settings;
        self
    }

    /// Adds a step that can be undone, done once all of those named are. `undo` is also asked to
    /// undo what was never done, and says then that it has.
    pub fn compensatable<'a, R, F, U>(
        self,
        name: &str,
        after: impl IntoIterator<Item = &'a str>,
        perform: impl Fn(Call<I>) -> F + Send + Sync + 'static,
        undo: impl Fn(Call<I>) -> U + Send + Sync + 'static,
    ) -> Self
    where
        R: Serialize + DeserializeOwned + Send + 'static,
        F: Future<Output = Result<R, StepError>> + Send + 'static,
        U: Future<Output = Result<(), StepError>> + Send + 'static,
    {
        let undo = action(undo, |(), _, _| ());
        self.add(name, Kind::Compensatable, after, perform, never(), undo)
    }

    /// Adds the step that decides: what comes before it is undone if it is refused, and nothing is
    /// once it is done. `settle` is asked when nobody knows that: it says what became of the step,
    /// and if nothing did, it is refused for ever.
    pub fn pivot<'a, R, F, G>(
        self,
        name: &str,
        after: impl IntoIterator<Item = &'a str>,
        perform: impl Fn(Call<I>) -> F + Send + Sync + 'static,
        settle: impl Fn(Call<I>) -> G + Send + Sync + 'static,
    ) -> Self
    where
        R: Serialize + DeserializeOwned + Send + 'static,
        F: Future<Output = Result<R, StepError>> + Send + 'static,
        G: Future<Output = Result<R, StepError>> + Send + 'static,
    {
        let settle = action(settle, written);
        self.add(name, Kind::Pivot, after, perform, settle, never())
    }

    /// Adds a step that succeeds in the end, and so comes after all that can be undone.
    pub fn retriable<'a, R, F>(
        self,
        name: &str,
        after: impl IntoIterator<Item = &'a str>,
        perform: impl Fn(Call<I>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        R: Serialize + DeserializeOwned + Send + 'static,
        F: Future<Output = Result<R, StepError>> + Send + 'static,
    {
        self.add(name, Kind::Retriable, after, perform, never(), never())
    }

    /// Adds all steps of another plan, done once all of those named are. They are steps of this
    /// saga like the others: undone with it, in their order. What comes after them names this part.
    ///
    /// ```
    /// use greenroom_protocols::saga::{Plan, StepError};
    ///
    /// # async fn book<T>(_: T) -> Result<(), StepError> { Ok(()) }
    /// let travel = Plan::<u32>::named("travel")
    ///     .compensatable("flight", [], book, book)
    ///     .compensatable("car", ["flight"], book, book)
    ///     .build()?;
    /// let trip = Plan::<String>::named("trip")
    ///     .part("travel", [], travel, |name| name.len() as u32)
    ///     .compensatable("hotel", ["travel"], book, book)
    ///     .build()?;
    /// # let _ = trip;
    /// # Ok::<(), greenroom_protocols::saga::InvalidDefinition>(())
    /// ```
    pub fn part<'a, J: Send + Sync + 'static>(
        mut self,
        name: &str,
        after: impl IntoIterator<Item = &'a str>,
        plan: Plan<J>,
        input: impl Fn(&I) -> J + Send + Sync + 'static,
    ) -> Self {
        let (before, input) = (self.steps_of(after), Arc::new(input));
        let steps: Vec<_> = plan.definition.describe().collect();
        let own = |step: &str| format!("{name}/{step}");
        for (step, kind, after) in &steps {
            // All wait for what the whole part waits for.
            let after = after.iter().map(|it| own(it)).chain(before.iter().cloned());
            let after: Vec<_> = after.collect();
            let after = after.iter().map(String::as_str);
            self.definition = self.definition.step(own(step), *kind, after);
        }
        let all = steps.iter().map(|(step, ..)| own(step)).collect();
        self.parts.insert(name.to_owned(), all);
        let part: Arc<str> = name.into();
        let steps = plan.steps.into_iter();
        self.steps.extend(steps.map(|actions| Actions {
            perform: within(&part, &input, actions.perform),
            settle: within(&part, &input, actions.settle),
            undo: within(&part, &input, actions.undo),
        }));
        self
    }

    /// The steps of these names, or of the parts that have them.
    fn steps_of<'a>(&self, names: impl IntoIterator<Item = &'a str>) -> Vec<String> {
        let steps = names.into_iter().map(|name| match self.parts.get(name) {
            Some(steps) => steps.clone(),
            None => vec![name.to_owned()],
        });
        steps.flatten().collect()
    }

    fn add<'a, R, F>(
        mut self,
        name: &str,
        kind: Kind,
        after: impl IntoIterator<Item = &'a str>,
        perform: impl Fn(Call<I>) -> F + Send + Sync + 'static,
        settle: Action<I, Bytes>,
        undo: Action<I, ()>,
    ) -> Self
    where
        R: Serialize + DeserializeOwned + Send + 'static,
        F: Future<Output = Result<R, StepError>> + Send + 'static,
    {
        let after = self.steps_of(after);
        let after = after.iter().map(String::as_str);
        self.definition = self.definition.step(name, kind, after);
        self.steps.push(Actions {
            perform: action(perform, written),
            settle,
            undo,
        });
        self
    }

    /// Checks it.
    ///
    /// # Errors
    ///
    /// [`InvalidDefinition`], which names the steps.
    pub fn build(self) -> Result<Plan<I>, InvalidDefinition> {
        Ok(Plan {
            definition: Arc::new(self.definition.build()?),
            settings: self.settings,
            version: self.version,
            migrate: self.migrate,
            steps: self.steps,
            earlier: Vec::new(),
        })
    }
}

/// What is done for a step of a part, whose input comes from that of the saga.
fn within<I: Send + Sync + 'static, J: Send + Sync + 'static, R: 'static>(
    part: &Arc<str>,
    input: &Arc<impl Fn(&I) -> J + Send + Sync + 'static>,
    action: Action<J, R>,
) -> Action<I, R> {
    let (part, input, action) = (Arc::clone(part), Arc::clone(input), Arc::new(action));
    Box::new(move |call: Call<I>| {
        let (part, input, action) = (Arc::clone(&part), Arc::clone(&input), Arc::clone(&action));
        async move {
            let own = input(call.input());
            action(call.within(&part, own)).await
        }
        .boxed()
    })
}

/// Nobody asks a step of this kind for that.
fn never<I, R: Send + 'static>() -> Action<I, R> {
    let error = StepError::Unknown(String::new());
    Box::new(move |_| ready(Err(error.clone())).boxed())
}

impl<I> fmt::Debug for Plan<I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Plan")
            .field(&self.definition.name())
            .finish()
    }
}

impl<I> fmt::Debug for PlanBuilder<I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PlanBuilder")
            .field(&self.definition)
            .finish()
    }
}
