//! [`StepGraph`]: which steps a saga has, and which comes after which.

use std::collections::BTreeSet;

use crc32c::crc32c;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// What can be done about a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum StepKind {
    /// It can be undone.
    Compensatable,
    /// With it the saga is decided: before it everything can be undone, after it nothing has to be.
    Pivot,
    /// It succeeds in the end, if it is tried often enough.
    Retriable,
}

/// Which steps a saga has, and which comes after which. Those that don't wait for each other are
/// done side by side.
///
/// ```
/// use greenroom_protocols_core::saga::{StepGraph, StepKind};
///
/// let trip = StepGraph::builder("trip")
///     .step("hotel", StepKind::Compensatable, [])
///     .step("flight", StepKind::Compensatable, [])
///     .step("payment", StepKind::Pivot, ["hotel", "flight"])
///     .step("tickets", StepKind::Retriable, ["payment"])
///     .build()?;
/// assert_eq!(trip.steps().count(), 4);
///
/// let wrong = StepGraph::builder("trip")
///     .step("payment", StepKind::Pivot, [])
///     .step("hotel", StepKind::Compensatable, ["payment"])
///     .build();
/// assert_eq!(
///     wrong.unwrap_err().to_string(),
///     "`hotel` has to come before `payment`: after that nothing is undone"
/// );
/// # Ok::<(), greenroom_protocols_core::saga::InvalidDefinition>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StepGraph {
    name: String,
    steps: Vec<Step>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Step {
    name: String,
    pub(super) kind: StepKind,
    /// The steps that have to be done before it, and the steps that wait for it.
    pub(super) dependencies: BTreeSet<usize>,
    pub(super) dependents: BTreeSet<usize>,
}

/// A definition being written; see [`StepGraph::named`].
#[derive(Debug, Clone)]
#[must_use = "it is checked by `build`"]
pub struct StepGraphBuilder {
    name: String,
    steps: Vec<(String, StepKind, Vec<String>)>,
}

/// Steps that can't be a saga.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum InvalidDefinition {
    /// There is nothing to do.
    #[error("a saga has at least one step")]
    Empty,
    /// Two steps have one name.
    #[error("there are two steps `{0}`")]
    DuplicateStep(String),
    /// A step waits for one that there is not.
    #[error("`{step}` comes after `{dependency}`, and there is no such step")]
    UnknownDependency {
        /// The step.
        step: String,
        /// What it waits for.
        dependency: String,
    },
    /// Steps wait for each other.
    #[error("these steps wait for each other: {}", .0.join(", "))]
    Cycle(Vec<String>),
    /// A saga is decided once.
    #[error("`{0}` and `{1}` are both pivots: with one of them everything is decided")]
    MultiplePivots(String, String),
    /// A step that is to be undone may have to be when nothing can be any more.
    #[error("`{earlier}` has to come before `{later}`: after that nothing is undone")]
    InvalidOrder {
        /// What has to come first.
        earlier: String,
        /// What it does not come before.
        later: String,
    },
}

impl StepGraph {
    /// Begins a definition.
    pub fn builder(name: impl Into<String>) -> StepGraphBuilder {
        StepGraphBuilder {
            name: name.into(),
            steps: Vec::new(),
        }
    }

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The names of its steps, by their numbers from 0.
    pub fn steps(&self) -> impl Iterator<Item = &str> {
        self.steps.iter().map(|step| &*step.name)
    }

    /// The name of the step of this number; empty, if there is none.
    #[must_use]
    pub fn name_of(&self, step: usize) -> &str {
        self.steps.get(step).map_or("", |step| &step.name)
    }

    /// What can be done about the step of this number.
    #[must_use]
    pub fn kind_of(&self, step: usize) -> Option<StepKind> {
        self.steps.get(step).map(|step| step.kind)
    }

    /// Its steps, by their numbers: the name, the kind, and the names of those that come before it.
    pub fn describe(&self) -> impl Iterator<Item = (&str, StepKind, Vec<&str>)> {
        self.steps.iter().map(|step| {
            let dependencies = step.dependencies.iter().map(|i| &*self.steps[*i].name);
            (&*step.name, step.kind, dependencies.collect())
        })
    }

    /// Another one for each change of it: what was begun with one can't go on with another.
    #[expect(clippy::missing_panics_doc, reason = "it has a form")]
    #[must_use]
    pub fn fingerprint(&self) -> u32 {
        crc32c(&postcard::to_allocvec(self).expect("it has a form"))
    }

    pub(super) fn as_slice(&self) -> &[Step] {
        &self.steps
    }
}

impl StepGraphBuilder {
    /// Adds a step that is done once all of these are.
    pub fn step<'a>(
        mut self,
        name: impl Into<String>,
        kind: StepKind,
        dependencies: impl IntoIterator<Item = &'a str>,
    ) -> Self {
        let dependencies = dependencies.into_iter().map(str::to_owned).collect();
        self.steps.push((name.into(), kind, dependencies));
        self
    }

    /// Checks it.
    ///
    /// # Errors
    ///
    /// [`InvalidDefinition`], which names the steps.
    pub fn build(self) -> Result<StepGraph, InvalidDefinition> {
        if self.steps.is_empty() {
            return Err(InvalidDefinition::Empty);
        }
        let index_of = |name: &str| {
            self.steps
                .iter()
                .position(|(step_name, ..)| step_name == name)
        };
        let mut steps = Vec::new();
        for (index, (name, kind, names)) in self.steps.iter().enumerate() {
            if index_of(name) != Some(index) {
                return Err(InvalidDefinition::DuplicateStep(name.clone()));
            }
            let dependencies = names.iter().map(|dependency| {
                index_of(dependency).ok_or_else(|| InvalidDefinition::UnknownDependency {
                    step: name.clone(),
                    dependency: dependency.clone(),
                })
            });
            steps.push(Step {
                name: name.clone(),
                kind: *kind,
                dependencies: dependencies.collect::<Result<_, _>>()?,
                dependents: BTreeSet::new(),
            });
        }
        for index in 0..steps.len() {
            for dependency in steps[index].dependencies.clone() {
                steps[dependency].dependents.insert(index);
            }
        }
        validate(&steps)?;
        let name = self.name;
        Ok(StepGraph { name, steps })
    }
}

/// Whether each step can be undone for as long as it may have to be.
fn validate(steps: &[Step]) -> Result<(), InvalidDefinition> {
    // All that come before each step, found in an order in which they can be done.
    let mut ancestors: Vec<Option<BTreeSet<usize>>> = vec![None; steps.len()];
    loop {
        let is_ready = |index: &usize| {
            let dependencies = &steps[*index].dependencies;
            ancestors[*index].is_none()
                && dependencies
                    .iter()
                    .all(|dependency| ancestors[*dependency].is_some())
        };
        let Some(next) = (0..steps.len()).find(is_ready) else {
            break;
        };
        let dependencies = &steps[next].dependencies;
        let inherited = dependencies
            .iter()
            .filter_map(|i| ancestors[*i].as_ref())
            .flatten();
        ancestors[next] = Some(inherited.chain(dependencies).copied().collect());
    }
    let name = |index: usize| steps[index].name.clone();
    let cyclic = (0..steps.len()).filter(|i| ancestors[*i].is_none());
    let cyclic: Vec<_> = cyclic.map(name).collect();
    if !cyclic.is_empty() {
        return Err(InvalidDefinition::Cycle(cyclic));
    }
    let is_before = |first: usize, second: usize| {
        ancestors[second]
            .as_ref()
            .is_some_and(|set| set.contains(&first))
    };
    let mut pivots = (0..steps.len()).filter(|i| steps[*i].kind == StepKind::Pivot);
    if let (Some(first), Some(second)) = (pivots.next(), pivots.next()) {
        return Err(InvalidDefinition::MultiplePivots(name(first), name(second)));
    }
    // First what can be undone, then the pivot, then what succeeds in the end.
    for later in 0..steps.len() {
        for first in 0..steps.len() {
            if steps[first].kind < steps[later].kind && !is_before(first, later) {
                let (earlier, later) = (name(first), name(later));
                return Err(InvalidDefinition::InvalidOrder { earlier, later });
            }
        }
    }
    Ok(())
}
