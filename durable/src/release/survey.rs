//! [`Survey`]: counts the stored work for which a [`Release`] has no code.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use super::catalog::{Capabilities, Catalog, Names};
use crate::capability::Capability;
use crate::client::stored_work::StoredWork;
use crate::client::stranded_timers::names_method;
use crate::error::CommandError;
use crate::runtime::EntityRuntime;
use crate::runtime::registered::RegisteredType;
use crate::saga::{STEP_TYPE_PREFIX, visit_choreographies, visit_sagas};
use crate::sagas::TYPE_PREFIX;

/// The count at which a scan ends. A higher one would only delay the report.
const MAX_COUNT: u64 = 100_000;

/// Something that a node leaves out on purpose, by its stored name. Pass it to `Cluster::retire`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Retired {
    /// A type of durable entities.
    Entities(&'static str),
    /// The sagas of one name.
    Sagas(&'static str),
    /// A `#[message]` or a `#[task]`. Its timers and messages fail when they are due, and are
    /// parked. Its tasks wait until their entities cancel them.
    Handler {
        /// The name of its entity type.
        entity_type: &'static str,
        /// The name of its method.
        name: &'static str,
    },
}

/// What this node has started and retired so far.
#[derive(Clone, Default)]
pub(super) struct Release {
    /// Rises with each change.
    pub(super) revision: u64,
    pub(super) types: BTreeMap<String, Arc<RegisteredType>>,
    pub(super) retired: BTreeSet<Retired>,
}

impl Release {
    pub(super) fn lacks_type(&self, name: &str) -> bool {
        let is_retired = self.retired.iter().any(|retired| match *retired {
            Retired::Entities(other) => other == name,
            Retired::Sagas(other) => Some(other) == name.strip_prefix(TYPE_PREFIX),
            Retired::Handler { .. } => false,
        });
        !is_retired && !self.types.contains_key(name)
    }

    /// Returns what other releases have for the type of `host`, unless it is retired.
    pub(super) fn lacking(&self, catalog: &Catalog, registered: &RegisteredType) -> Capabilities {
        let is_retired = |capability: &Capability| {
            self.retired
                .iter()
                .any(|retired| match (*retired, capability) {
                    (
                        Retired::Handler { entity_type, name },
                        Capability::Handler(method) | Capability::Task(method),
                    ) => entity_type == registered.name() && name == method,
                    _ => false,
                })
        };

        let mut lacking = catalog
            .types
            .get(registered.name())
            .cloned()
            .unwrap_or_default();
        lacking.retain(|capability| {
            !registered.capabilities().contains(capability) && !is_retired(capability)
        });
        lacking
    }
}

/// The name of a kind of work.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Noun {
    singular: &'static str,
    plural: &'static str,
}

impl Noun {
    const fn of(work: StoredWork<'_>) -> Self {
        let (singular, plural) = match work {
            StoredWork::Entity => ("entity", "entities"),
            StoredWork::Timer(_) => ("timer", "timers"),
            StoredWork::Message(_) => ("message", "messages"),
            StoredWork::Outcome(_) => ("outcome", "outcomes"),
            StoredWork::Task(_) => ("task", "tasks"),
            StoredWork::Saga(_) => ("unfinished saga", "unfinished sagas"),
        };
        Self { singular, plural }
    }

    fn with_count(&self, count: u64) -> String {
        let noun = if count > 1 {
            self.plural
        } else {
            self.singular
        };
        format!("{count} {noun}")
    }
}

/// Code that a release lacks.
pub(super) struct Gap {
    pub(super) entity_type: String,
    /// `None` for the whole type.
    pub(super) capability: Option<Capability>,
    /// The work that needs it, by its kind.
    counts: BTreeMap<Noun, u64>,
}

impl Gap {
    pub(super) fn has_work(&self) -> bool {
        !self.counts.is_empty()
    }

    fn is_needed_by(&self, work: StoredWork<'_>, release: &Release) -> bool {
        use StoredWork::{Message, Outcome, Saga, Task, Timer};

        match (&self.capability, work) {
            (None, _) => true,
            (Some(Capability::Definition { fingerprint, .. }), Saga(stored)) => {
                stored == *fingerprint
            }
            (Some(Capability::Task(method)), Task(kind)) => kind == method,
            (Some(Capability::Handler(method)), Timer(bytes) | Message(bytes) | Outcome(bytes)) => {
                // A migration may pass the command to another handler.
                names_method(bytes, method)
                    && !release.types[&self.entity_type].has_handler_for(bytes)
            }
            _ => false,
        }
    }

    /// Returns what the work belongs to, and the remedy.
    fn explain(&self) -> String {
        let sagas = self.entity_type.strip_prefix(TYPE_PREFIX);
        let name = sagas.unwrap_or(&self.entity_type);
        let missing_method = |attribute, method| {
            format!(
                "for the method `{method}` of {name:?}; restore it, mark its successor with \
                 `#[{attribute}(stored_as = {method:?})]`, or call \
                 `cluster.retire(Retired::Handler {{ entity_type: {name:?}, name: {method:?} }})`"
            )
        };

        match &self.capability {
            Some(Capability::Handler(method)) => format!(
                "{}; `greenroom timers cancel {name} {method}` cancels its timers",
                missing_method("message", method)
            ),
            Some(Capability::Task(method)) => missing_method("task", method),
            Some(Capability::Definition { label, .. }) => format!(
                "of {name:?} with the definition {label}; register it with \
                 `with_previous_version`, or mark a renamed step with `stored_as`"
            ),
            None => format!(
                "of {name:?}, which this node has not started; unless its setup is still running, \
                 start them under that name, or if they are obsolete or run on other nodes, call \
                 `cluster.retire(Retired::{}({name:?}))`",
                if sagas.is_some() { "Sagas" } else { "Entities" }
            ),
        }
    }
}

pub(super) struct Survey {
    pub(super) gaps: Vec<Gap>,
    /// Whether no scan has ended early.
    pub(super) is_complete: bool,
}

impl Survey {
    /// Finds the gaps of `release`, which should have the `expected` types, and counts their work.
    pub(super) async fn take(
        runtime: &EntityRuntime,
        catalog: &Catalog,
        release: &Release,
        expected: Names,
    ) -> Result<Self, CommandError> {
        let gap = |entity_type, capability| Gap {
            entity_type,
            capability,
            counts: BTreeMap::new(),
        };

        let missing = expected.into_iter().filter(|name| release.lacks_type(name));
        let mut gaps: Vec<_> = missing.map(|name| gap(name, None)).collect();
        for (name, registered) in &release.types {
            for capability in release.lacking(catalog, registered) {
                gaps.push(gap(name.clone(), Some(capability)));
            }
        }

        let mut survey = Self {
            gaps,
            is_complete: true,
        };

        if !survey.gaps.is_empty() {
            survey.scan(runtime, catalog, release).await?;
        }

        Ok(survey)
    }

    async fn scan(
        &mut self,
        runtime: &EntityRuntime,
        catalog: &Catalog,
        release: &Release,
    ) -> Result<(), CommandError> {
        let affected: Names = self
            .gaps
            .iter()
            .map(|gap| gap.entity_type.clone())
            .collect();

        let visit = &mut |name: &str, work: StoredWork<'_>| self.count(name, work, release);
        if affected
            .iter()
            .any(|name| name.starts_with(STEP_TYPE_PREFIX))
        {
            visit_choreographies(runtime, visit).await?;
        }

        // Any type can hold messages or outcomes for an affected one. The queues come last, because
        // a saga or a task that ends meanwhile leaves its outcome there.
        for name in catalog.types.keys() {
            let is_sagas = name.starts_with(TYPE_PREFIX);
            let has_affected_entities = !is_sagas && affected.contains(name);
            if is_sagas {
                visit_sagas(runtime, name, visit).await?;
            } else if has_affected_entities {
                if release.lacks_type(name) {
                    runtime.visit_entities(name, visit).await?;
                }
                runtime.visit_tasks(name, visit).await?;
            }

            runtime
                .visit_queues(name, has_affected_entities, visit)
                .await?;
        }

        Ok(())
    }

    fn count(&mut self, name: &str, work: StoredWork<'_>, release: &Release) -> ControlFlow<()> {
        let mut gaps = self.gaps.iter_mut().filter(|gap| gap.entity_type == name);
        if let Some(gap) = gaps.find(|gap| gap.is_needed_by(work, release)) {
            let count = gap.counts.entry(Noun::of(work)).or_default();
            *count += 1;

            if *count >= MAX_COUNT {
                self.is_complete = false;
                return ControlFlow::Break(());
            }
        }

        ControlFlow::Continue(())
    }

    /// Describes each gap that has work.
    pub(super) fn findings(&self) -> Vec<String> {
        let bound = if self.is_complete { "" } else { "at least " };
        let describe = |gap: &Gap| {
            let counts: Vec<_> = gap
                .counts
                .iter()
                .map(|(noun, count)| noun.with_count(*count))
                .collect();
            let counts = counts.join(", ");
            format!(
                "this release would strand {bound}{counts} {}",
                gap.explain()
            )
        };

        self.gaps
            .iter()
            .filter(|gap| gap.has_work())
            .map(describe)
            .collect()
    }
}
