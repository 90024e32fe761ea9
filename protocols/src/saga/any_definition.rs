//! [`AnyDefinition`]: a saga's definition without the types of its input and its result.
//!
//! The code that runs sagas uses only this, so that it is compiled once for all input types.

use std::sync::Arc;

use greenroom::codec::CodecError;
use greenroom::panic::catch_panic;
use greenroom_protocols_core::saga::{SagaConfig, SagaPlan, StepGraph};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::definition::{Definition, StepFn, StepHandlers};
use super::input::{AnyInput, SagaInput};

type DecodeFn = dyn Fn(&str, &[u8]) -> Result<SagaInput, CodecError> + Send + Sync;

/// One version of a saga definition.
pub(crate) struct AnyDefinition {
    pub(crate) graph: Arc<StepGraph>,
    /// That of `graph`, which is slow to compute.
    pub(crate) fingerprint: u32,
    pub(crate) plan: Arc<SagaPlan>,
    pub(crate) config: SagaConfig,
    pub(crate) version: u32,
    pub(crate) steps: Vec<StepHandlers<AnyInput>>,
    decode: Box<DecodeFn>,
}

impl AnyDefinition {
    pub(crate) fn decode_input(&self, saga: &str, record: &[u8]) -> Result<SagaInput, CodecError> {
        run_user_code(|| (self.decode)(saga, record))
    }

    /// Returns the index of the step that waits for the signal `name`.
    pub(crate) fn signal_step(&self, name: &str) -> Option<usize> {
        let step = self.graph.steps().position(|step| step == name)?;
        self.steps[step].signal.and(Some(step))
    }

    /// Returns the hash of a value for the signal of `step`, provided that it has the right type.
    pub(crate) fn digest_signal(&self, step: usize, value: &[u8]) -> Result<u64, CodecError> {
        let digest = self.steps[step].signal.unwrap_or(|_| Ok(0));
        let name = self.graph.name_of(step);
        run_user_code(|| digest(value)).map_err(|it| it.in_record(format_args!("signal {name:?}")))
    }
}

fn run_user_code<T>(code: impl FnOnce() -> Result<T, CodecError>) -> Result<T, CodecError> {
    catch_panic(code).map_err(|panic| CodecError::new(panic.to_string()))?
}

impl<I: Serialize + DeserializeOwned + Send + Sync + 'static> Definition<I> {
    /// Returns this definition without its previous versions.
    pub(super) fn into_current_version(self) -> AnyDefinition {
        let (version, migrate) = (self.parts.version, self.parts.migrate);
        let mut steps = Vec::new();
        for handlers in self.parts.steps {
            steps.push(StepHandlers {
                execute: erase(handlers.execute),
                resolve: erase(handlers.resolve),
                compensate: erase(handlers.compensate),
                signal: handlers.signal,
                wait: handlers.wait,
            });
        }
        AnyDefinition {
            fingerprint: self.graph.fingerprint(),
            graph: self.graph,
            plan: Arc::new(self.plan),
            config: self.parts.config,
            version,
            steps,
            decode: Box::new(move |saga, record| SagaInput::decode(saga, record, version, migrate)),
        }
    }

    /// Returns this definition, followed by all previous versions.
    pub(super) fn into_all_versions(self) -> Vec<Arc<AnyDefinition>> {
        let (mut remaining, mut versions) = (vec![self], Vec::new());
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
