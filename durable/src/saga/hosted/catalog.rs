//! [`Catalog`]: the definitions with which a bucket starts and resumes its sagas.

use std::collections::BTreeMap;
use std::sync::Arc;

use greenroom_protocols_core::saga::SagaPlan;

use super::stored::Start;
use crate::saga::stand_in::StandIn;
use crate::saga::{AnyDefinition, SagaInput};

/// What stays the same while a node runs a bucket.
pub(super) struct Catalog {
    /// The name of the sagas.
    pub(super) name: Arc<str>,
    /// The name of the bucket in idempotency keys.
    pub(super) executor: String,
    /// The definition that new sagas use, followed by its previous versions.
    pub(super) definitions: Vec<Arc<AnyDefinition>>,
    /// One for each definition that the bucket has had, by its fingerprint.
    pub(super) stand_ins: BTreeMap<u32, StandIn>,
}

/// What a stored saga runs with.
pub(super) struct Resumable {
    pub(super) definition: Arc<AnyDefinition>,
    pub(super) input: SagaInput,
    pub(super) plan: Arc<SagaPlan>,
}

impl Catalog {
    /// Returns the definition that new sagas use.
    pub(super) fn current(&self) -> &Arc<AnyDefinition> {
        &self.definitions[0]
    }

    /// Prepares the saga `id` with its definition, or else with `fallback`. The error is the reason
    /// why it is suspended.
    pub(super) fn prepare(
        &self,
        id: &str,
        start: &Start,
        fallback: Option<&Arc<AnyDefinition>>,
    ) -> Result<Resumable, String> {
        let is_own = |definition: &&Arc<AnyDefinition>| definition.fingerprint == start.fingerprint;
        let definition = self.definitions.iter().find(is_own).or(fallback);
        let definition = definition.ok_or("it was started with steps that this release lacks")?;

        let input = self
            .current()
            .decode_input(id, &start.input)
            .map_err(|error| error.to_string())?;
        Ok(Resumable {
            plan: definition
                .plan_for(&input)
                .map_err(|error| error.to_string())?,
            definition: Arc::clone(definition),
            input,
        })
    }
}

impl Resumable {
    pub(super) fn suspended(stand_in: &StandIn, start: &Start) -> Self {
        Self {
            definition: Arc::clone(&stand_in.definition),
            // No step of a suspended saga runs, so nothing reads the value.
            input: SagaInput {
                value: Arc::new(()),
                record: start.input.clone(),
            },
            plan: Arc::clone(&stand_in.definition.plan),
        }
    }
}
