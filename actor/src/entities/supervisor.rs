//! The parent actor of a set of entities, which passivates and removes unused ones.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::eviction::{Eviction, is_unused};
use super::handle::unescape_key;
use crate::behavior::{Actor, Context};
use crate::failure::ActorResult;
use crate::refs::Reply;
use crate::supervision::Strategy;
use crate::tree::{ActorState, AnyCell, flag};

/// A message to the entity supervisor.
pub(crate) enum EntitySupervisorMsg {
    /// Passivates idle entities, and removes unreferenced ones.
    Sweep,
    /// Stops the matching entities as soon as they are idle.
    Drain(KeyPredicate, Reply<()>),
    /// Checks whether the entities that were asked to stop have terminated.
    PollDrains,
}

/// Selects entities by the text of their key.
pub(super) type KeyPredicate = Box<dyn Fn(&str) -> bool + Send>;

/// A drain in progress: the entities that have yet to terminate, and the caller to notify.
struct PendingDrain {
    entities: Vec<Arc<dyn AnyCell>>,
    started_at: Instant,
    reply: Reply<()>,
}

/// Passivates idle entities, and removes those that nothing refers to.
pub(super) struct EntitySupervisor {
    eviction: Arc<Eviction>,
    strategy: Strategy,
    drains: Vec<PendingDrain>,
}

impl EntitySupervisor {
    pub(super) fn new(eviction: Arc<Eviction>, strategy: Strategy) -> Self {
        Self {
            eviction,
            strategy,
            drains: Vec::new(),
        }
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

    fn start_drain(&mut self, predicate: &KeyPredicate, reply: Reply<()>, ctx: &Context<Self>) {
        let all_children = ctx.cell.header.with_children(|it| it.unordered());
        let mut entities = all_children.unwrap_or_default();
        entities.retain(|entity| predicate(&unescape_key(&entity.header().name)));
        // A seeded run must be reproducible.
        entities.sort_unstable_by_key(|entity| entity.header().id);
        for entity in &entities {
            entity.header().set_flags(flag::PASSIVATE);
            entity.wake();
        }
        self.drains.push(PendingDrain {
            entities,
            started_at: Instant::now(),
            reply,
        });
    }

    /// Stops the draining entities that are idle, and replies for each completed drain.
    ///
    /// This polls because a notification on every passivation would cost more.
    fn poll_drains(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        for PendingDrain {
            entities,
            started_at,
            ..
        } in &mut self.drains
        {
            entities.retain(|entity| {
                let header = entity.header();
                if started_at.elapsed() >= header.stop_grace() {
                    Arc::clone(entity).kill();
                } else if header.stats.state() == ActorState::Passivated
                    && entity.len_and_capacity().0 == 0
                {
                    Arc::clone(entity).stop();
                } else if header.set_flags(flag::PASSIVATE) == 0 {
                    // A new instance does not inherit the passivation request.
                    entity.wake();
                }
                header.stop_reason().is_none()
            });
        }
        for drain in self
            .drains
            .extract_if(.., |drain| drain.entities.is_empty())
        {
            drain.reply.send(());
        }
        if !self.drains.is_empty() {
            ctx.set_timer(
                "poll_drains",
                Duration::from_millis(1),
                EntitySupervisorMsg::PollDrains,
            )?;
        }
        Ok(())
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
            EntitySupervisorMsg::Drain(predicate, reply) => {
                self.start_drain(&predicate, reply, ctx);
                self.poll_drains(ctx)?;
            }
            EntitySupervisorMsg::PollDrains => self.poll_drains(ctx)?,
        }
        Ok(())
    }

    fn is_traced(_: &Self::Msg) -> bool {
        false
    }
}
