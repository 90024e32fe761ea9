//! The parent actor of a set of keyed actors, which passivates and removes unused ones.

use std::sync::Arc;
use std::time::Duration;

use super::eviction::{Eviction, is_unused};
use crate::behavior::{Actor, Context};
use crate::failure::ActorResult;
use crate::supervision::Strategy;

/// A message to the supervisor of keyed actors.
pub(crate) enum KeyedSupervisorMsg {
    /// Passivates idle actors, and removes unreferenced ones.
    Sweep,
}

/// Passivates idle actors, and removes those that nothing refers to.
pub(super) struct KeyedSupervisor {
    eviction: Arc<Eviction>,
    strategy: Strategy,
}

impl KeyedSupervisor {
    pub(super) fn new(eviction: Arc<Eviction>, strategy: Strategy) -> Self {
        Self { eviction, strategy }
    }

    /// Removes unreferenced actors, then passivates idle ones.
    fn sweep(&mut self, ctx: &Context<Self>) {
        let unused = ctx
            .cell
            .header
            .with_children(|children| children.extract_if(|actor| is_unused(actor, 0)));
        for actor in unused.into_iter().flatten() {
            actor.stop();
        }

        self.eviction.passivate_idle();
    }
}

impl Actor for KeyedSupervisor {
    type Msg = KeyedSupervisorMsg;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        ctx.supervise(self.strategy.clone().stop_concurrently().stop_at_limit());
        let interval = (self.eviction.passivate_after / 4).max(Duration::from_millis(1));
        Ok(ctx.set_interval("sweep", interval, || KeyedSupervisorMsg::Sweep)?)
    }

    async fn handle(
        &mut self,
        message: KeyedSupervisorMsg,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        match message {
            KeyedSupervisorMsg::Sweep => self.sweep(ctx),
        }
        Ok(())
    }

    fn is_traced(_: &Self::Msg) -> bool {
        false
    }
}
