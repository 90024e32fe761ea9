//! [`AnyDefinition`]: a saga's definition without the types of its input and its result.
//!
//! The code that runs sagas uses only this, so that it is compiled once for all input types.

use std::sync::Arc;

use bytes::Bytes;
use greenroom::codec::{self, CodecError, Stored};
use greenroom::panic::catch_panic;
use greenroom_protocols_core::saga::{SagaPlan, StepGraph};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::config::{SagaConfig, StepConfig};
use super::definition::{Definition, StepFn, StepHandlers, WaitFn};
use super::input::{AnyInput, MigrateResult, SagaInput, migrate_value};
use super::step_context::StepOutput;
use crate::capability::Capability;
use crate::store::records::{digest, encode};

type DecodeFn = dyn Fn(&str, &[u8]) -> Result<SagaInput, CodecError> + Send + Sync;

type CompareFn = dyn Fn(&[u8], &[u8]) -> Result<bool, CodecError> + Send + Sync;

type CanonicalFn = dyn Fn(&[u8]) -> Result<Vec<u8>, CodecError> + Send + Sync;

/// One version of a saga definition.
pub(crate) struct AnyDefinition {
    pub(crate) graph: Arc<StepGraph>,
    /// The name by which the code knows each step. `graph` has the stored ones.
    pub(crate) names: Vec<String>,
    /// That of `graph`, which is slow to compute, and of which steps are on entities. An entity
    /// would not compensate a step that has reached it as a plain call.
    pub(crate) fingerprint: u32,
    pub(crate) plan: Arc<SagaPlan>,
    pub(crate) config: SagaConfig,
    pub(crate) step_configs: Vec<StepConfig>,
    pub(crate) version: u32,
    pub(crate) steps: Vec<StepHandlers<AnyInput>>,
    /// Whether the result may be more than `()`.
    pub(crate) has_result: bool,
    pub(super) decode: Box<DecodeFn>,
    pub(super) is_repeat: Box<CompareFn>,
    pub(super) canonical: Box<CanonicalFn>,
    pub(super) migrate_result: MigrateResult,
}

impl AnyDefinition {
    pub(super) fn capability(&self) -> Capability {
        let steps = Vec::from_iter(self.graph.steps()).join(", ");
        Capability::Definition {
            fingerprint: self.fingerprint,
            label: format!("{}({steps})", self.graph.name()),
        }
    }

    /// Returns an error that names the first step whose backoff is invalid.
    pub(crate) fn validate(&self) -> Result<(), String> {
        for (name, config) in self.names.iter().zip(&self.step_configs) {
            if let Err(error) = config.backoff.validate() {
                return Err(format!(
                    "`backoff` of the step {name:?} is invalid: {error}"
                ));
            }
        }

        Ok(())
    }

    pub(crate) fn decode_input(&self, saga: &str, record: &[u8]) -> Result<SagaInput, CodecError> {
        run_user_code(|| (self.decode)(saga, record))
    }

    /// Returns the plan with the times of the waits for `input`.
    pub(crate) fn plan_for(&self, input: &SagaInput) -> Result<Arc<SagaPlan>, CodecError> {
        let mut plan = Arc::clone(&self.plan);
        for (step, handlers) in self.steps.iter().enumerate() {
            if let Some(wait) = &handlers.wait {
                let name = self.graph.name_of(step);
                let wait = run_user_code(|| Ok(wait(&*input.value)));
                let wait =
                    wait.map_err(|error| error.in_record(format_args!("the wait of {name:?}")))?;
                Arc::make_mut(&mut plan).set_wait(step, wait);
            }
        }
        Ok(plan)
    }

    /// Returns whether `input` [repeats](codec::is_repeat) the `stored` one.
    pub(crate) fn is_same_input(&self, stored: &[u8], input: &[u8]) -> Result<bool, CodecError> {
        run_user_code(|| (self.is_repeat)(stored, input))
            .map_err(|error| error.in_record("the input of a saga"))
    }

    /// Returns the hash from which the idempotency keys of the saga `id` among the sagas `name`
    /// follow. Unlike the record of the `input`, it depends neither on the version nor on the order
    /// of maps and sets.
    pub(crate) fn start_hash(
        &self,
        name: &str,
        id: &str,
        input: &[u8],
    ) -> Result<[u64; 2], CodecError> {
        let content = run_user_code(|| (self.canonical)(input))
            .map_err(|error| error.in_record(format_args!("input of saga {id:?}")))?;
        Ok(digest(&encode(&("saga", name, id, digest(&content)))))
    }

    /// Returns the result or the signal of `step` that is stored as `record`.
    pub(crate) fn output(&self, step: usize, record: Bytes) -> StepOutput {
        StepOutput {
            record,
            migrate_reply: self.steps[step].migrate_reply,
            migrate_result: self.migrate_result,
        }
    }

    /// Converts the result or the signal of `step` to the version of this definition.
    pub(crate) fn migrate(&self, step: usize, record: Bytes) -> Result<Bytes, CodecError> {
        let migrate = |stored: Stored<'_>| (self.migrate_result)(&self.names[step], stored);
        run_user_code(|| migrate_value(record, self.version, &migrate))
    }

    /// Converts the result of a saga, which is that of the last step.
    pub(crate) fn migrate_saga_result(&self, record: Bytes) -> Result<Bytes, CodecError> {
        self.migrate(self.steps.len() - 1, record)
    }

    pub(super) fn step_index(&self, name: &str) -> Option<usize> {
        self.graph.steps().position(|step| step == name)
    }

    /// Returns the index of the step that waits for the signal `name`.
    pub(crate) fn signal_step(&self, name: &str) -> Option<usize> {
        let step = self.step_index(name)?;
        self.steps[step].signal.as_ref().and(Some(step))
    }

    /// Checks that `value` has the type of the signal of `step`, and returns whether it repeats the
    /// `earlier` one.
    pub(crate) fn check_signal(
        &self,
        step: usize,
        earlier: Option<&[u8]>,
        value: &[u8],
    ) -> Result<bool, CodecError> {
        let Some(check) = &self.steps[step].signal else {
            return Ok(false);
        };

        let migrate = |record| self.migrate(step, Bytes::copy_from_slice(record));
        let check = || {
            let earlier = earlier.map(migrate).transpose()?;
            check(earlier.as_deref(), &migrate(value)?)
        };

        let name = self.graph.name_of(step);
        run_user_code(check).map_err(|error| error.in_record(format_args!("signal {name:?}")))
    }
}

fn run_user_code<T>(code: impl FnOnce() -> Result<T, CodecError>) -> Result<T, CodecError> {
    catch_panic(code).map_err(|panic| CodecError::new(panic.to_string()))?
}

impl<I: Serialize + DeserializeOwned + Send + Sync + 'static> Definition<I> {
    /// Returns this definition without its previous versions.
    fn into_current_version(self) -> AnyDefinition {
        let version = self.parts.version;
        let migrate = self.parts.migrate;

        let mut steps = Vec::new();
        let mut fingerprint = self.graph.fingerprint();
        for (index, handlers) in (0_u32..).zip(self.parts.steps) {
            if handlers.migrate_reply.is_some() {
                fingerprint = crc32c::crc32c_append(fingerprint, &index.to_be_bytes());
            }
            steps.push(StepHandlers {
                execute: erase(handlers.execute),
                resolve: erase(handlers.resolve),
                compensate: erase(handlers.compensate),
                signal: handlers.signal,
                wait: handlers.wait.map(erase_wait),
                migrate_reply: handlers.migrate_reply,
                #[cfg(feature = "testkit")]
                value_type: handlers.value_type,
            });
        }

        AnyDefinition {
            fingerprint,
            plan: Arc::new(self.parts.config.plan(&self.graph, &self.step_configs)),
            graph: self.graph,
            names: self.declared.steps().map(str::to_owned).collect(),
            config: self.parts.config,
            step_configs: self.step_configs,
            version,
            steps,
            has_result: self.has_result,
            migrate_result: self.parts.migrate_result,
            decode: Box::new(move |saga, record| SagaInput::decode(saga, record, version, migrate)),
            is_repeat: Box::new(move |stored, input| {
                codec::is_repeat(stored, input, &|record| {
                    codec::decode(record, version, migrate)
                })
            }),
            canonical: Box::new(move |record| {
                codec::canonical(&codec::decode(record, version, migrate)?)
            }),
        }
    }

    /// Returns this definition, followed by all previous versions.
    pub(super) fn into_all_versions(self) -> Vec<Arc<AnyDefinition>> {
        let mut remaining = vec![self];
        let mut versions = Vec::new();

        while !remaining.is_empty() {
            let mut definition = remaining.remove(0);
            remaining.append(&mut definition.previous_versions);
            versions.push(Arc::new(definition.into_current_version()));
        }
        versions
    }
}

fn erase<I: Send + Sync + 'static, R: 'static>(handler: StepFn<I, R>) -> StepFn<AnyInput, R> {
    Box::new(move |context| handler(context.downcast()))
}

fn erase_wait<I: 'static>(wait: WaitFn<I>) -> WaitFn<AnyInput> {
    Box::new(move |input| {
        let input = input.downcast_ref();
        wait(input.expect("all versions have the same input type"))
    })
}
