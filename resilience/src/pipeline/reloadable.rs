//! [`Live`]: a pipeline whose policies can be exchanged while calls go through it.

use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use parking_lot::Mutex;

use super::builder::{PipelineBuilder, PolicySpec};
use super::events::EventBus;
use super::pipeline::{Pipeline, PolicySource, Shared};
use super::policy::Policy;
use super::validate::PipelineError;

/// What the clones of such a pipeline share.
///
/// The policies are exchanged as a whole, so that a call sees those of before or those of after. A
/// policy that is in both is one and the same, whatever it has counted and lent out.
pub(super) struct Reloadable {
    /// Who listens goes on listening when the policies are others.
    event_bus: Arc<EventBus>,
    current: ArcSwap<Shared>,
    /// What the current policies were made of; who holds it may exchange them.
    specs: Mutex<Vec<PolicySpec>>,
}

/// What a call keeps of a pipeline, so that it ends under the policies under which it began:
/// nothing, where those are the pipeline's for ever.
#[derive(Default)]
pub(super) struct PolicyGuard(Option<Guard<Arc<Shared>>>);

impl PolicyGuard {
    /// The policies of this pipeline as they were when it was first asked.
    #[inline]
    pub(super) fn load<'h>(&'h mut self, pipeline: &'h Pipeline) -> &'h Shared {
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
    /// A pipeline that can be [reconfigured](Self::reconfigure).
    pub(crate) fn new_reloadable(builder: PipelineBuilder) -> Result<Self, PipelineError> {
        let event_bus = Arc::new(EventBus::new(builder.name()));
        let seed = builder.seed_or_random();
        let shared =
            builder.build_shared(&event_bus, |spec| Policy::new(spec, seed, &event_bus))?;
        let reloadable = Reloadable {
            event_bus,
            current: ArcSwap::from_pointee(shared),
            specs: Mutex::new(builder.specs),
        };
        let source = PolicySource::Reloadable(Arc::new(reloadable));
        Ok(Self { source })
    }

    /// Takes on other policies. Those of a kind that it had before keep their state, and those that
    /// are as they were are not touched. The name stays.
    ///
    /// Calls under way end under the policies under which they began.
    ///
    /// # Errors
    ///
    /// What [`build`](PipelineBuilder::build) finds; nothing is changed then.
    ///
    /// # Panics
    ///
    /// If it was not made to be reconfigured.
    pub(crate) fn reconfigure(&self, builder: &PipelineBuilder) -> Result<(), PipelineError> {
        let PolicySource::Reloadable(reloadable) = &self.source else {
            panic!("only the registry reconfigures, and what it holds is made for that");
        };
        let mut specs = reloadable.specs.lock();
        let previous = reloadable.current.load_full();
        let (event_bus, seed) = (&reloadable.event_bus, builder.seed_or_random());
        let make_policy = |spec: &PolicySpec| {
            let same_kind = |old: &PolicySpec| old.name() == spec.name();
            match specs.iter().position(same_kind) {
                Some(index) if specs[index] == *spec => Ok(previous.policies[index].clone()),
                Some(index) => previous.policies[index].reconfigured(spec, seed, event_bus),
                None => Policy::new(spec, seed, event_bus),
            }
        };
        let shared = builder.build_shared(event_bus, make_policy)?;
        reloadable.current.store(Arc::new(shared));
        *specs = builder.specs.clone();
        Ok(())
    }
}
