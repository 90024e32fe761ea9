//! [`SagaDefinition`]: the steps of a saga and their handlers.
//!
//! # Design
//!
//! Sagas are defined with a builder rather than a macro. A step is only a name, its dependencies
//! and two closures, and a macro would obscure where those go.

use std::collections::BTreeMap;
use std::fmt;
use std::future::ready;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
#[cfg(feature = "testkit")]
use greenroom::codec::reflection::StoredType;
use greenroom::codec::{self, CodecError, Stored};
use greenroom_protocols_core::saga::{
    IdempotencyKey, StepGraph, StepGraphBuilder, StepGraphError, StepKind,
};
use greenroom_resilience::logging;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::StepError;
use super::config::{SagaConfig, StepConfig};
use super::input::{MigrateFn, MigrateResult};
use super::step_context::StepContext;
use crate::runtime::registered::MigrateReply;

pub(crate) type StepFn<I, R> =
    Box<dyn Fn(StepContext<I>) -> BoxFuture<'static, Result<R, StepError>> + Send + Sync>;

/// Decodes the value of a signal, and returns whether it repeats an earlier one.
type SignalFn = Box<dyn Fn(Option<&[u8]>, &[u8]) -> Result<bool, CodecError> + Send + Sync>;

pub(super) type WaitFn<I> = Box<dyn Fn(&I) -> Duration + Send + Sync>;

/// For how long a step sleeps or waits: a [`Duration`], or a closure that computes one from the
/// saga's input, such as `|order: &Order| order.payment_term`.
///
/// Waits and deadlines follow the wall clock of the saga's node, with a resolution of 1 ms. Each
/// keeps the end that it got when it started, even if the definition changes.
pub trait WaitTime<I>: Send + Sync + 'static {
    /// Returns the time for a saga with `input`. A wait that has begun keeps its end.
    fn for_input(&self, input: &I) -> Duration;
}

impl<I> WaitTime<I> for Duration {
    fn for_input(&self, _: &I) -> Duration {
        *self
    }
}

impl<I, F: Fn(&I) -> Duration + Send + Sync + 'static> WaitTime<I> for F {
    fn for_input(&self, input: &I) -> Duration {
        self(input)
    }
}

/// The handlers of one step.
pub(crate) struct StepHandlers<I: ?Sized> {
    pub(crate) execute: StepFn<I, Bytes>,
    /// The handler for a pivot step (the saga's point of no return) whose outcome is unknown. It
    /// returns the step's result if the step took effect, and otherwise rejects it permanently.
    pub(crate) resolve: StepFn<I, Bytes>,
    pub(crate) compensate: StepFn<I, ()>,
    pub(crate) signal: Option<SignalFn>,
    pub(super) wait: Option<WaitFn<I>>,
    /// Set if the step is on an entity. Its result is then an encoded `StepReply`.
    pub(super) migrate_reply: Option<MigrateReply>,
    /// The type of its signal or its result, unless that is the reply of an entity.
    #[cfg(feature = "testkit")]
    pub(super) value_type: Option<StoredType>,
}

/// The name of a signal, and the type `T` of its value. Declare it as a constant, for the step that
/// [waits](SagaDefinitionBuilder::wait_for) for it and the code that [sends](super::Sagas::signal)
/// it. It is modeled on the signals of Temporal and the durable promises of Restate.
pub struct SagaSignal<T> {
    name: &'static str,
    pub(super) stored_name: &'static str,
    value: PhantomData<fn() -> T>,
}

impl<T> SagaSignal<T> {
    /// Creates the signal `name`, which is also the name of its step. If that step is part of a
    /// subsaga, the sender must use the name `subsaga/step`.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        Self {
            name,
            stored_name: name,
            value: PhantomData,
        }
    }

    /// Keeps the former `name` of a renamed signal, under which it is sent and stored. See
    /// [`SagaDefinitionBuilder::stored_as`].
    #[must_use]
    pub const fn stored_as(mut self, name: &'static str) -> Self {
        self.stored_name = name;
        self
    }

    /// Returns the name of the signal.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.name
    }
}

/// The steps, dependencies and handlers of a saga whose input has type `I`. Its result is that of
/// the step that was added last, and has type `O`.
pub struct SagaDefinition<I, O = ()> {
    pub(super) inner: Definition<I>,
    result: PhantomData<fn() -> O>,
}

/// A [`SagaDefinition`] without the type of its result.
pub(super) struct Definition<I> {
    /// The steps under their stored names.
    pub(super) graph: Arc<StepGraph>,
    /// The same steps under the names that the code uses.
    pub(super) declared: StepGraph,
    /// The settings of each step.
    pub(super) step_configs: Vec<StepConfig>,
    pub(super) parts: Parts<I>,
    /// Whether the result is more than `()`.
    pub(super) has_result: bool,
    /// Earlier definitions that unfinished sagas may still use.
    pub(super) previous_versions: Vec<Self>,
}

pub(super) struct Parts<I> {
    pub(super) config: SagaConfig,
    pub(super) version: u32,
    pub(super) migrate: MigrateFn<I>,
    pub(super) migrate_result: MigrateResult,
    pub(super) steps: Vec<StepHandlers<I>>,
    step_configs: BTreeMap<String, StepConfig>,
    /// By step.
    stored_names: Vec<String>,
    last_added: Option<LastAdded>,
}

/// The step or subsaga that [`SagaDefinitionBuilder::stored_as`] renames.
struct LastAdded {
    /// The first step of the last call.
    first_step: usize,
    /// The length of the name that was given to that call.
    name_len: usize,
}

/// A builder for a [`SagaDefinition`], created by [`SagaDefinition::builder`].
#[must_use = "call `build` to validate and create the definition"]
pub struct SagaDefinitionBuilder<I, O = ()> {
    graph: StepGraphBuilder,
    parts: Parts<I>,
    /// The names of each subsaga's steps, prefixed with the name of the subsaga.
    subsagas: BTreeMap<String, Vec<String>>,
    result: PhantomData<fn() -> O>,
}

impl<I: ?Sized> StepHandlers<I> {
    pub(super) const fn is_on_entity(&self) -> bool {
        self.migrate_reply.is_some()
    }

    pub(super) fn unsupported() -> Self {
        Self {
            execute: unsupported_step_fn(),
            resolve: unsupported_step_fn(),
            compensate: unsupported_step_fn(),
            signal: None,
            wait: None,
            migrate_reply: None,
            #[cfg(feature = "testkit")]
            value_type: None,
        }
    }
}

impl<I> StepHandlers<I> {
    fn waiting(wait: impl WaitTime<I>) -> Self {
        Self {
            wait: Some(Box::new(move |input| wait.for_input(input))),
            ..Self::unsupported()
        }
    }

    fn waiting_for<T: Serialize + DeserializeOwned + 'static>(timeout: impl WaitTime<I>) -> Self {
        Self {
            signal: Some(signal_fn::<T>()),
            #[cfg(feature = "testkit")]
            value_type: Some(StoredType::of::<T>()),
            ..Self::waiting(timeout)
        }
    }

    pub(super) fn on_entity(execute: StepFn<I, Bytes>, migrate_reply: MigrateReply) -> Self {
        Self {
            execute,
            migrate_reply: Some(migrate_reply),
            ..Self::unsupported()
        }
    }
}

impl<I: Send + Sync + 'static> StepHandlers<I> {
    fn executing<R, F>(
        execute: impl FnOnce(StepContext<I>) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        R: Serialize + DeserializeOwned + Send + 'static,
        F: Future<Output = Result<R, StepError>> + Send + 'static,
    {
        Self {
            execute: step_fn(execute, encode_output),
            #[cfg(feature = "testkit")]
            value_type: Some(StoredType::of::<R>()),
            ..Self::unsupported()
        }
    }
}

fn signal_fn<T: Serialize + DeserializeOwned + 'static>() -> SignalFn {
    let decode = |record: &[u8]| Stored::parse(record)?.decode::<T>();
    Box::new(move |earlier, value| match earlier {
        Some(earlier) => codec::is_repeat(earlier, value, &decode),
        None => decode(value).map(|_| false),
    })
}

fn step_fn<I, R, S, F>(
    handler: impl FnOnce(StepContext<I>) -> F + Clone + Send + Sync + 'static,
    encode: fn(&R, u32, &IdempotencyKey) -> S,
) -> StepFn<I, S>
where
    I: Send + Sync + 'static,
    R: Send + 'static,
    S: Send + 'static,
    F: Future<Output = Result<R, StepError>> + Send + 'static,
{
    let handler = Arc::new(handler);
    Box::new(move |context| {
        let handler = Arc::clone(&handler);
        // Call the handler inside the future, so that a panic is caught by the task that runs it.
        async move {
            let handler = (*handler).clone();
            let version = context.version;
            let key = Arc::clone(&context.key);

            let output = handler(context).await?;
            Ok(encode(&output, version, &key))
        }
        .boxed()
    })
}

/// Encodes the result of a step. The step has taken effect even if encoding fails, so it is then
/// recorded as completed with an empty result, which [`StepContext::output_of`] reports as an
/// error.
fn encode_output<R: Serialize + DeserializeOwned>(
    output: &R,
    version: u32,
    key: &IdempotencyKey,
) -> Bytes {
    let record = codec::encode(version, output).inspect_err(|error| {
        logging::error!(%key, %error, "cannot store the result of a completed saga step");
    });
    record.unwrap_or_default().into()
}

impl<I: Send + Sync + 'static> SagaDefinition<I> {
    /// Returns a builder for a definition named `name`. Changing the name, the order of the
    /// steps, or which of them are on entities makes it a different definition.
    pub fn builder(name: impl Into<String>) -> SagaDefinitionBuilder<I> {
        SagaDefinitionBuilder {
            graph: StepGraph::builder(name),
            parts: Parts {
                config: SagaConfig::default(),
                version: 1,
                migrate: |stored| stored.unsupported(),
                migrate_result: |_, stored| stored.unsupported(),
                steps: Vec::new(),
                step_configs: BTreeMap::new(),
                stored_names: Vec::new(),
                last_added: None,
            },
            subsagas: BTreeMap::new(),
            result: PhantomData,
        }
    }
}

impl<I, O> SagaDefinition<I, O> {
    /// Registers an earlier definition, so that sagas started with `previous` can finish with it.
    /// New sagas use this definition.
    ///
    /// A node that starts without the definition of an unfinished saga is not ready, and suspends
    /// that saga. Once the saga should run, it is logged as an error and reported as stuck. The
    /// others continue, until over twice [`SagaConfig::max_running`] are stuck in this way.
    ///
    /// The node that runs a saga's bucket starts it with its own definition, whichever node has
    /// submitted it. In a rolling deployment, the saga can then move to a node of the former
    /// release. So register changed steps here one release before they become the current ones.
    #[must_use]
    pub fn with_previous_version(mut self, previous: Self) -> Self {
        self.inner.previous_versions.push(previous.inner);
        self
    }
}

impl<I: Send + Sync + 'static, O> SagaDefinitionBuilder<I, O> {
    /// Sets the schema version of the input, the signals and the results, and the hook that
    /// converts inputs of other versions. Default: 1, with no migration.
    ///
    /// Raise the version for an [incompatible change](codec). The other values are converted by
    /// [`migrate_results`](Self::migrate_results). A definition that is used as a
    /// [`subsaga`](Self::subsaga) has the version and the hooks of the enclosing definition.
    ///
    /// An input that `migrate` cannot convert is refused, or suspends its saga if that has started.
    /// A compatible change needs no new version, and a repeated start or signal is still recognized
    /// after it.
    ///
    /// See `docs/entities/sagas.md#changing-inputs-and-results`.
    pub fn version(
        mut self,
        version: u32,
        migrate: fn(Stored<'_>) -> Result<I, CodecError>,
    ) -> Self {
        self.parts.version = version;
        self.parts.migrate = migrate;
        self
    }

    /// Sets the hook that converts the result or the signal of a step from another
    /// [version](Self::version). It gets the name of the step, which for the result of the saga is
    /// the last one. It returns a record from [`codec::encode`], or `None` if the values of that
    /// step have not changed. Default: reading a value of another version is an error.
    ///
    /// It is not called for `()`, nor for the reply of an entity, which has
    /// [its own hook](crate::DurableEntity::migrate_reply).
    ///
    /// The hook runs for every reader: a step, a caller, or the entity that has started the saga.
    /// A node that only has a client names the version and the hook with
    /// [`Sagas::version`](super::Sagas::version).
    ///
    /// ```
    /// use greenroom::codec;
    /// use greenroom::saga::SagaDefinition;
    ///
    /// let refund = SagaDefinition::<u32>::builder("refund")
    ///     .version(2, |input| input.decode())
    ///     .migrate_results(|step, result| match (result.version(), step) {
    ///         // It was in euros.
    ///         (1, "pay") => codec::encode(2, &(100 * result.decode::<u64>()?)).map(Some),
    ///         (1, _) => Ok(None),
    ///         _ => result.unsupported(),
    ///     })
    ///     .retriable("pay", [], async |_| Ok(500_u64));
    /// # refund.build().unwrap();
    /// ```
    #[expect(clippy::type_complexity, reason = "an alias would hide the signature")]
    pub fn migrate_results(
        mut self,
        migrate: fn(&str, Stored<'_>) -> Result<Option<Vec<u8>>, CodecError>,
    ) -> Self {
        self.parts.migrate_result = migrate;
        self
    }

    /// Sets the retry limits, timeouts and retention periods. See [`SagaConfig`] for the defaults.
    pub fn config(mut self, config: SagaConfig) -> Self {
        self.parts.config = config;
        self
    }

    /// Gives the step `name` retry limits and a timeout of its own, instead of
    /// [`SagaConfig::steps`]. They can change while sagas are running.
    pub fn step_config(mut self, name: &str, config: StepConfig) -> Self {
        self.parts.step_configs.insert(name.to_owned(), config);
        self
    }

    /// Keeps the former `name` of the step or subsaga that was added last. The definition and its
    /// idempotency keys then stay the same, so the rename can be deployed and rolled back at any
    /// time. The code uses the new name, while histories and errors show the stored one.
    ///
    /// ```
    /// use greenroom::saga::SagaDefinition;
    ///
    /// let order = SagaDefinition::<u32>::builder("order")
    ///     .retriable("dispatch", [], async |_| Ok(()))
    ///     .stored_as("ship")
    ///     .retriable("email", ["dispatch"], async |_| Ok(()));
    /// # order.build().unwrap();
    /// ```
    ///
    /// # Panics
    ///
    /// Panics unless it follows a step or a subsaga. For a signal, use [`SagaSignal::stored_as`],
    /// because its sender needs the name too.
    pub fn stored_as(mut self, name: &str) -> Self {
        let usage = "`stored_as` must follow a step; for a signal, use `SagaSignal::stored_as`";
        let added = self.parts.last_added.take().expect(usage);

        for stored in &mut self.parts.stored_names[added.first_step..] {
            stored.replace_range(..added.name_len, name);
        }
        self
    }

    /// Adds a step that can be compensated. `execute` runs once all `dependencies` have completed.
    ///
    /// Each attempt calls a clone of its closure, which can therefore own a client or an `Arc`.
    ///
    /// `compensate` reverses the step. It can also be called for a step that never took effect, so
    /// the receiver must follow the rules in `docs/entities/sagas.md#steps-on-other-services`. For
    /// a step on a durable entity, use [`compensatable_on`](Self::compensatable_on).
    pub fn compensatable<'a, R, F, U>(
        self,
        name: &str,
        dependencies: impl IntoIterator<Item = &'a str>,
        execute: impl FnOnce(StepContext<I>) -> F + Clone + Send + Sync + 'static,
        compensate: impl FnOnce(StepContext<I>) -> U + Clone + Send + Sync + 'static,
    ) -> SagaDefinitionBuilder<I, R>
    where
        R: Serialize + DeserializeOwned + Send + 'static,
        F: Future<Output = Result<R, StepError>> + Send + 'static,
        U: Future<Output = Result<(), StepError>> + Send + 'static,
    {
        let handlers = StepHandlers {
            compensate: step_fn(compensate, |(), _, _| ()),
            ..StepHandlers::executing(execute)
        };
        self.add_step(name, StepKind::Compensatable, dependencies, handlers)
    }

    /// Adds the pivot, the saga's point of no return. `execute` runs once all `dependencies` have
    /// completed. If it is refused, the earlier steps are compensated. Once it completes, no step
    /// is compensated.
    ///
    /// Each attempt calls a clone of its closure, which can therefore own a client or an `Arc`.
    ///
    /// `resolve` is called if the outcome of `execute` is unknown. It must return the step's result
    /// if the step took effect. Otherwise it must have the receiver reject the step permanently,
    /// and return [`StepError::confirmed_refusal`]. After any other error, it is called again.
    pub fn pivot<'a, R, F, G>(
        self,
        name: &str,
        dependencies: impl IntoIterator<Item = &'a str>,
        execute: impl FnOnce(StepContext<I>) -> F + Clone + Send + Sync + 'static,
        resolve: impl FnOnce(StepContext<I>) -> G + Clone + Send + Sync + 'static,
    ) -> SagaDefinitionBuilder<I, R>
    where
        R: Serialize + DeserializeOwned + Send + 'static,
        F: Future<Output = Result<R, StepError>> + Send + 'static,
        G: Future<Output = Result<R, StepError>> + Send + 'static,
    {
        let handlers = StepHandlers {
            resolve: step_fn(resolve, encode_output),
            ..StepHandlers::executing(execute)
        };
        self.add_step(name, StepKind::Pivot, dependencies, handlers)
    }

    /// Adds a step that is retried until it succeeds. `execute` runs once all `dependencies` have
    /// completed. The step must come after all compensatable steps.
    ///
    /// Each attempt calls a clone of its closure, which can therefore own a client or an `Arc`.
    pub fn retriable<'a, R, F>(
        self,
        name: &str,
        dependencies: impl IntoIterator<Item = &'a str>,
        execute: impl FnOnce(StepContext<I>) -> F + Clone + Send + Sync + 'static,
    ) -> SagaDefinitionBuilder<I, R>
    where
        R: Serialize + DeserializeOwned + Send + 'static,
        F: Future<Output = Result<R, StepError>> + Send + 'static,
    {
        let handlers = StepHandlers::executing(execute);
        self.add_step(name, StepKind::Retriable, dependencies, handlers)
    }

    /// Adds a step that sleeps for `duration` once all `dependencies` have completed.
    ///
    /// See `docs/entities/sagas.md#waiting`.
    pub fn sleep<'a>(
        self,
        name: &str,
        dependencies: impl IntoIterator<Item = &'a str>,
        duration: impl WaitTime<I>,
    ) -> SagaDefinitionBuilder<I> {
        let handlers = StepHandlers::waiting(duration);
        self.add_step(name, StepKind::Sleep, dependencies, handlers)
    }

    /// Adds a step that waits for `signal`, and has its name and value. If the signal has not
    /// arrived `timeout` after all `dependencies` have completed, the saga is compensated. So the
    /// step must come before the pivot and the retriable steps.
    ///
    /// See `docs/entities/sagas.md#waiting`.
    pub fn wait_for<'a, T: Serialize + DeserializeOwned + 'static>(
        self,
        signal: SagaSignal<T>,
        dependencies: impl IntoIterator<Item = &'a str>,
        timeout: impl WaitTime<I>,
    ) -> SagaDefinitionBuilder<I, T> {
        let handlers = StepHandlers::waiting_for::<T>(timeout);
        self.add_step(signal.name, StepKind::Signal, dependencies, handlers)
            .stored_as(signal.stored_name)
    }

    /// Like [`wait_for`](Self::wait_for), but the saga continues after `timeout`, so the step can
    /// be anywhere. Later steps learn from [`StepContext::signal`] whether the signal has arrived.
    pub fn wait_for_optional<'a, T: Serialize + DeserializeOwned + 'static>(
        self,
        signal: SagaSignal<T>,
        dependencies: impl IntoIterator<Item = &'a str>,
        timeout: impl WaitTime<I>,
    ) -> SagaDefinitionBuilder<I> {
        let handlers = StepHandlers::waiting_for::<T>(timeout);
        self.add_step(
            signal.name,
            StepKind::OptionalSignal,
            dependencies,
            handlers,
        )
        .stored_as(signal.stored_name)
    }

    /// Adds all steps of `definition` as a subsaga, which runs once all `dependencies` have
    /// completed. `input` derives the subsaga's input from that of this saga.
    ///
    /// The steps become ordinary steps of this saga and are compensated with it, in the order that
    /// their dependencies require. A later step can depend on `name` to wait for all of them.
    /// They keep their [own settings](Self::step_config), but not the subsaga's `config`.
    ///
    /// Its signals are named `name/signal` too. Its previous versions are ignored, so when its
    /// steps change, give this definition a previous version instead.
    ///
    /// ```
    /// use greenroom::saga::{SagaDefinition, StepError};
    ///
    /// # async fn book<T>(_: T) -> Result<(), StepError> { Ok(()) }
    /// let travel = SagaDefinition::<u32>::builder("travel")
    ///     .compensatable("flight", [], book, book)
    ///     .compensatable("car", ["flight"], book, book)
    ///     .build()?;
    /// let trip = SagaDefinition::<String>::builder("trip")
    ///     .subsaga("travel", [], travel, |name| name.len() as u32)
    ///     .compensatable("hotel", ["travel"], book, book)
    ///     .build()?;
    /// # let _ = trip;
    /// # Ok::<(), greenroom::saga::StepGraphError>(())
    /// ```
    pub fn subsaga<'a, J: Send + Sync + 'static, R>(
        mut self,
        name: &str,
        dependencies: impl IntoIterator<Item = &'a str>,
        definition: SagaDefinition<J, R>,
        input: impl Fn(&I) -> J + Send + Sync + 'static,
    ) -> SagaDefinitionBuilder<I, R> {
        let definition = definition.inner;
        let subsaga_dependencies = self.expand_names(dependencies);
        let input = Arc::new(input);

        let steps: Vec<_> = definition.declared.describe().collect();
        let qualify = |step: &str| format!("{name}/{step}");
        for (step, kind, dependencies) in &steps {
            // Every step also inherits the dependencies of the subsaga.
            let dependencies = dependencies
                .iter()
                .map(|dependency| qualify(dependency))
                .chain(subsaga_dependencies.iter().cloned());
            let dependencies: Vec<_> = dependencies.collect();
            let dependencies = dependencies.iter().map(String::as_str);
            self.graph = self.graph.step(qualify(step), *kind, dependencies);
        }

        self.parts.last_added = Some(LastAdded {
            first_step: self.parts.steps.len(),
            name_len: name.len(),
        });
        self.parts
            .stored_names
            .extend(definition.graph.steps().map(qualify));
        let step_names = steps.iter().map(|(step, ..)| qualify(step)).collect();
        self.subsagas.insert(name.to_owned(), step_names);

        for (step, config) in definition.parts.step_configs {
            let configs = &mut self.parts.step_configs;
            configs.entry(qualify(&step)).or_insert(config);
        }

        let subsaga: Arc<str> = name.into();
        let steps = definition.parts.steps.into_iter();
        self.parts.steps.extend(steps.map(|handlers| StepHandlers {
            execute: subsaga_step_fn(&subsaga, &input, handlers.execute),
            resolve: subsaga_step_fn(&subsaga, &input, handlers.resolve),
            compensate: subsaga_step_fn(&subsaga, &input, handlers.compensate),
            signal: handlers.signal,
            wait: handlers.wait.map(|wait| -> WaitFn<I> {
                let input = Arc::clone(&input);
                Box::new(move |outer| wait(&input(outer)))
            }),
            migrate_reply: handlers.migrate_reply,
            #[cfg(feature = "testkit")]
            value_type: handlers.value_type,
        }));
        self.with_result()
    }

    fn with_result<R>(self) -> SagaDefinitionBuilder<I, R> {
        SagaDefinitionBuilder {
            graph: self.graph,
            parts: self.parts,
            subsagas: self.subsagas,
            result: PhantomData,
        }
    }

    /// Replaces each subsaga name in `names` with the names of its steps.
    fn expand_names<'a>(&self, names: impl IntoIterator<Item = &'a str>) -> Vec<String> {
        let steps = names.into_iter().map(|name| match self.subsagas.get(name) {
            Some(steps) => steps.clone(),
            None => vec![name.to_owned()],
        });
        steps.flatten().collect()
    }

    pub(super) fn add_step<'a, R>(
        mut self,
        name: &str,
        kind: StepKind,
        dependencies: impl IntoIterator<Item = &'a str>,
        handlers: StepHandlers<I>,
    ) -> SagaDefinitionBuilder<I, R> {
        let dependencies = self.expand_names(dependencies);
        let dependencies = dependencies.iter().map(String::as_str);
        self.graph = self.graph.step(name, kind, dependencies);

        self.parts.last_added = Some(LastAdded {
            first_step: self.parts.steps.len(),
            name_len: name.len(),
        });
        self.parts.stored_names.push(name.to_owned());
        self.parts.steps.push(handlers);
        self.with_result()
    }

    /// Validates the steps and builds the definition.
    ///
    /// # Errors
    ///
    /// Returns a [`StepGraphError`] that names the offending steps.
    pub fn build(self) -> Result<SagaDefinition<I, O>, StepGraphError> {
        let declared = self.graph.build()?;
        let parts = self.parts;
        let graph = Arc::new(rename_steps(&declared, &parts.stored_names)?);

        let mut step_configs = vec![parts.config.steps.clone(); parts.steps.len()];
        for (name, config) in &parts.step_configs {
            let mut steps = declared.describe();
            let step = steps.position(|(other, kind, _)| other == name && !kind.is_wait());
            let step = step.ok_or_else(|| StepGraphError::UnusedConfig(name.clone()))?;
            step_configs[step] = config.clone();
        }

        let inner = Definition {
            graph,
            declared,
            step_configs,
            parts,
            has_result: size_of::<O>() > 0,
            previous_versions: Vec::new(),
        };
        let result = PhantomData;
        Ok(SagaDefinition { inner, result })
    }
}

/// Returns `graph` with `names` for its steps.
fn rename_steps(graph: &StepGraph, names: &[String]) -> Result<StepGraph, StepGraphError> {
    let names: BTreeMap<_, _> = graph.steps().zip(names).collect();

    let mut renamed = StepGraph::builder(graph.name());
    for (step, kind, dependencies) in graph.describe() {
        let dependencies = dependencies.iter().map(|dependency| &**names[dependency]);
        renamed = renamed.step(names[step], kind, dependencies);
    }
    renamed.build()
}

/// Wraps the handler of a subsaga step so that it receives the subsaga's input.
fn subsaga_step_fn<I: Send + Sync + 'static, J: Send + Sync + 'static, R: 'static>(
    subsaga: &Arc<str>,
    input: &Arc<impl Fn(&I) -> J + Send + Sync + 'static>,
    handler: StepFn<J, R>,
) -> StepFn<I, R> {
    let subsaga = Arc::clone(subsaga);
    let input = Arc::clone(input);
    let handler = Arc::new(handler);

    Box::new(move |context: StepContext<I>| {
        let subsaga = Arc::clone(&subsaga);
        let input = Arc::clone(&input);
        let handler = Arc::clone(&handler);

        async move {
            let subsaga_input = input(context.input());
            handler(context.for_subsaga(&subsaga, subsaga_input)).await
        }
        .boxed()
    })
}

/// Returns a placeholder for a handler that is never called for this kind of step.
fn unsupported_step_fn<I: ?Sized, R: Send + 'static>() -> StepFn<I, R> {
    let error = StepError::Unknown(String::new());
    Box::new(move |_| ready(Err(error.clone())).boxed())
}

impl<T> Clone for SagaSignal<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for SagaSignal<T> {}

impl<T> fmt::Debug for SagaSignal<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SagaSignal").field(&self.name).finish()
    }
}

impl<I, O> fmt::Debug for SagaDefinition<I, O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SagaDefinition")
            .field(&self.inner.graph.name())
            .finish()
    }
}

impl<I, O> fmt::Debug for SagaDefinitionBuilder<I, O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SagaDefinitionBuilder")
            .field(&self.graph)
            .finish()
    }
}
