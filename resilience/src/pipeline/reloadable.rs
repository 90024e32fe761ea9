//! [`Reloadable`]: policies that can be replaced while calls are in flight.
//!
//! # Design
//!
//! A call keeps the policy list that it started with, so that its permits return to the policies
//! that issued them. Holding the list adds to the cost of each call, more so with many calls in
//! flight. Pipelines outside a registry do not pay this cost.

use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use parking_lot::Mutex;

use super::builder::{PipelineBuilder, PolicySpec};
use super::events::EventBus;
use super::nesting::PipelineId;
use super::pipeline::{Pipeline, PolicySource, Shared};
use super::policy_state::Policy;
use crate::config_error::ConfigError;

/// The state shared by the clones of a reloadable pipeline.
///
/// The policy list is swapped atomically, so a call sees either the old or the new list. A policy
/// that is in both lists shares its statistics and outstanding permits between them.
pub(super) struct Reloadable {
    /// The pipeline's event bus, kept apart from the replaceable policy list so that subscriptions
    /// survive reconfiguration.
    event_bus: Arc<EventBus>,
    current: ArcSwap<Shared>,
    /// The configuration of the current policies. The lock serializes reconfiguration.
    specs: Mutex<Vec<PolicySpec>>,
}

/// A reference to the policy list that a call started with, so that the call finishes with the same
/// list. Empty for a pipeline that is not reloadable.
#[derive(Default)]
pub(super) struct PolicyGuard(Option<Guard<Arc<Shared>>>);

impl PolicyGuard {
    /// Returns the policies of `pipeline`. Later calls on this guard return the same policies, even
    /// if the pipeline has been reconfigured since.
    #[inline]
    pub(super) fn load<'h>(&'h mut self, pipeline: &'h Pipeline) -> &'h Arc<Shared> {
        match &pipeline.source {
            PolicySource::Fixed(shared) => shared,
            PolicySource::Reloadable(reloadable) => {
                self.0.get_or_insert_with(|| reloadable.current.load())
            }
        }
    }
}

impl Reloadable {
    pub(super) fn event_bus(&self) -> &Arc<EventBus> {
        &self.event_bus
    }
}

impl Pipeline {
    /// Returns the policies that a new call would use.
    pub(super) fn current_policies(&self) -> Arc<Shared> {
        match &self.source {
            PolicySource::Fixed(shared) => Arc::clone(shared),
            PolicySource::Reloadable(reloadable) => reloadable.current.load_full(),
        }
    }

    /// Builds a pipeline that can be [reconfigured](Self::reconfigure).
    pub(crate) fn new_reloadable(builder: PipelineBuilder) -> Result<Self, ConfigError> {
        let event_bus = Arc::new(EventBus::new(builder.name()));
        let seed = builder.seed_or_random();
        let mut shared =
            builder.build_shared(&event_bus, |spec| Policy::new(spec, seed, &event_bus))?;
        shared.reloadable_id = Some(PipelineId::of(&*event_bus));

        let reloadable = Reloadable {
            event_bus,
            current: ArcSwap::from_pointee(shared),
            specs: Mutex::new(builder.specs),
        };
        let source = PolicySource::Reloadable(Arc::new(reloadable));
        Ok(Self { source })
    }

    /// Replaces the policies with those of `builder`. A policy of a kind that the pipeline already
    /// has keeps its state, except for a throttle whose window or per-criticality counting changes.
    /// An unchanged policy is reused as is. The name does not change.
    ///
    /// Calls in flight finish with the policies that they started with.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`build`](PipelineBuilder::build). The pipeline is then unchanged.
    ///
    /// # Panics
    ///
    /// Panics if the pipeline was not created by [`new_reloadable`](Self::new_reloadable).
    pub(crate) fn reconfigure(&self, builder: &PipelineBuilder) -> Result<(), ConfigError> {
        let PolicySource::Reloadable(reloadable) = &self.source else {
            panic!("only pipelines created by `new_reloadable` can be reconfigured");
        };

        let mut specs = reloadable.specs.lock();
        let previous = reloadable.current.load_full();
        let event_bus = &reloadable.event_bus;
        let seed = builder.seed_or_random();

        let make_policy = |spec: &PolicySpec| {
            let same_kind = |old: &PolicySpec| old.name() == spec.name();
            match specs.iter().position(same_kind) {
                Some(index) if specs[index] == *spec => Ok(previous.policies[index].clone()),
                Some(index) => previous.policies[index].reconfigured(spec, seed, event_bus),
                None => Policy::new(spec, seed, event_bus),
            }
        };

        let mut shared = builder.build_shared(event_bus, make_policy)?;
        shared.reloadable_id = previous.reloadable_id;
        reloadable.current.store(Arc::new(shared));
        *specs = builder.specs.clone();
        Ok(())
    }
}
