//! The parent actor of a set of entities, which passivates and removes unused ones.

use std::sync::Arc;
use std::time::Duration;

use super::eviction::{Eviction, is_unused};
use crate::behavior::{Actor, Context};
use crate::failure::ActorResult;
use crate::supervision::Strategy;

/// A message to the entity supervisor.
pub(crate) enum EntitySupervisorMsg {
    /// Passivates idle entities, and removes unreferenced ones.
    Sweep,
}

/// Passivates idle entities, and removes those that nothing refers to.
pub(super) struct EntitySupervisor {
    eviction: Arc<Eviction>,
    strategy: Strategy,
}

impl EntitySupervisor {
    pub(super) fn new(eviction: Arc<Eviction>, strategy: Strategy) -> Self {
        Self { eviction, strategy }
    }

    /// Removes unreferenced entities, then passivates idle ones.
    fn sweep(&mut self, ctx: &Context<Self>) {
        let unused = (ctx.cell.header)
            .with_children(|children| children.extract_if(|entity| is_unused(entity, 0)));
        for entity in unused.into_iter().flatten() {
            entity.stop();
        }
        self.eviction.passivate_idle();
    }
}

impl Actor for EntitySupervisor {
    type Msg = EntitySupervisorMsg;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        ctx.supervise(self.strategy.clone().stop_concurrently());
        let interval = (self.eviction.passivate_after / 4).max(Duration::from_millis(1));
        Ok(ctx.set_interval("sweep", interval, || EntitySupervisorMsg::Sweep)?)
    }

    async fn handle(
        &mut self,
        message: EntitySupervisorMsg,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        match message {
            EntitySupervisorMsg::Sweep => self.sweep(ctx),
        }
        Ok(())
    }

    fn is_traced(_: &Self::Msg) -> bool {
        false
    }
}
