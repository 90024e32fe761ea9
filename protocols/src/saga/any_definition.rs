//! [`AnyDefinition`]: a [`SagaDefinition`] without the type of its input.
//!
//! The actors that run sagas use only this, so that they are compiled once for all input types.

use std::sync::Arc;

use greenroom::codec::CodecError;
use greenroom_protocols_core::saga::{SagaConfig, StepGraph};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::definition::{SagaDefinition, StepFn, StepHandlers};
use super::input::{AnyInput, SagaInput};

type DecodeFn = dyn Fn(&str, &[u8]) -> Result<SagaInput, CodecError> + Send + Sync;

/// One version of a saga definition.
pub(super) struct AnyDefinition {
    pub(super) graph: Arc<StepGraph>,
    pub(super) config: SagaConfig,
    pub(super) version: u32,
    pub(super) steps: Vec<StepHandlers<AnyInput>>,
    decode: Box<DecodeFn>,
}

impl AnyDefinition {
    pub(super) fn decode_input(&self, saga: &str, record: &[u8]) -> Result<SagaInput, CodecError> {
        (self.decode)(saga, record)
    }
}

impl<I: Serialize + DeserializeOwned + Send + Sync + 'static> SagaDefinition<I> {
    /// Returns this definition without its previous versions.
    pub(super) fn into_current_version(self) -> AnyDefinition {
        let (version, migrate) = (self.version, self.migrate);
        let mut steps = Vec::new();
        for handlers in self.steps {
            steps.push(StepHandlers {
                execute: erase(handlers.execute),
                resolve: erase(handlers.resolve),
                compensate: erase(handlers.compensate),
            });
        }
        AnyDefinition {
            graph: self.graph,
            config: self.config,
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
