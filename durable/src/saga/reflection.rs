//! [`StoredDefinition`]: a saga definition as the schema test sees it (feature `testkit`).

use std::sync::Arc;

use bytes::Bytes;
use greenroom::codec::reflection::StoredType;
use greenroom_protocols_core::saga::StepGraph;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::definition::{Definition, SagaDefinition};
use super::input::{MigrateResult, migrate_value};

/// What stored sagas depend on in one version of a definition.
#[derive(Debug)]
pub struct StoredDefinition {
    /// Its name.
    pub name: String,
    /// The type of its input.
    pub input: StoredType,
    /// Its steps, in order.
    pub steps: Vec<StoredStep>,
}

/// A step of a [`StoredDefinition`].
#[derive(Debug)]
pub struct StoredStep {
    /// Its stored name.
    pub name: String,
    /// Everything else about it that makes a definition a different one.
    pub description: String,
    /// Whether it waits.
    pub is_wait: bool,
    /// The type of its signal or its result.
    pub value_type: Option<StoredType>,
}

impl<I: Serialize + DeserializeOwned + 'static, O> SagaDefinition<I, O> {
    /// Returns this definition, followed by all previous versions.
    #[must_use]
    #[doc(hidden)]
    pub fn stored_definitions(&self) -> Vec<StoredDefinition> {
        let mut all = Vec::new();
        self.inner.add_stored(&mut all);
        all
    }
}

impl<I: Serialize + DeserializeOwned + 'static> Definition<I> {
    fn add_stored(&self, all: &mut Vec<StoredDefinition>) {
        let input = StoredType::versioned(self.parts.version, self.parts.migrate);
        let mut stored = describe(&self.graph, input, &|index| {
            let step = &self.parts.steps[index];
            (step.value_type.as_ref(), step.migrate_reply.is_some())
        });

        for (step, name) in stored.steps.iter_mut().zip(self.declared.steps()) {
            if let Some(value_type) = &mut step.value_type {
                add_migration(value_type, name, self.parts.migrate_result);
            }
        }
        all.push(stored);

        for previous in &self.previous_versions {
            previous.add_stored(all);
        }
    }
}

/// Makes `value_type` read the values of the step `name` as a running saga does.
fn add_migration(value_type: &mut StoredType, name: &str, migrate: MigrateResult) {
    let read = Arc::clone(&value_type.read);
    let version = value_type.version;
    let name = name.to_owned();

    value_type.read = Arc::new(move |record| {
        let record = Bytes::copy_from_slice(record);
        read(&migrate_value(record, version, &|stored| {
            migrate(&name, stored)
        })?)
    });
}

/// `handlers` returns the value type of a step, and whether the step is on an entity.
fn describe<'a>(
    graph: &StepGraph,
    input: StoredType,
    handlers: &dyn Fn(usize) -> (Option<&'a StoredType>, bool),
) -> StoredDefinition {
    let version = input.version;

    let mut steps = Vec::new();
    for (index, (name, kind, dependencies)) in graph.describe().enumerate() {
        let (value_type, is_on_entity) = handlers(index);
        let mut description = format!("{kind:?}");
        if is_on_entity {
            description += " on an entity";
        }
        if !dependencies.is_empty() {
            description += &format!(" after {}", dependencies.join(" and "));
        }

        steps.push(StoredStep {
            name: name.to_owned(),
            description,
            is_wait: kind.is_wait(),
            value_type: value_type.map(|stored| StoredType {
                version,
                ..stored.clone()
            }),
        });
    }

    StoredDefinition {
        name: graph.name().to_owned(),
        input,
        steps,
    }
}
