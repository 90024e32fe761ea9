//! The actor whose children the entities are: it lets go of those that are not used.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use super::handle::unescape_key;
use crate::behavior::{Actor, Context};
use crate::failure::ActorResult;
use crate::id::ActorId;
use crate::refs::Reply;
use crate::runtime::CELL_REFS_HELD_BY_TASK;
use crate::supervision::Strategy;
use crate::tree::{ActorState, AnyCell, flag};

/// What the keeper is told.
pub(crate) enum EntitySupervisorMsg {
    /// To look who is used.
    Sweep,
    /// To end some of them, as soon as they have nothing to do.
    Drain(KeyPredicate, Reply<()>),
    /// To look whether they have.
    PollDrains,
}

/// Of which keys.
pub(super) type KeyPredicate = Box<dyn Fn(&str) -> bool + Send>;

/// Those that are to end, and who waits for that.
struct PendingDrain {
    entities: Vec<Arc<dyn AnyCell>>,
    started_at: Instant,
    reply: Reply<()>,
}

/// How many instances there may be, and for how long without anything to do.
#[derive(Debug)]
pub(super) struct PassivationLimits {
    pub(super) passivate_after: Duration,
    pub(super) max_active: usize,
    /// As many as the last look has left, and those that were made since.
    pub(super) active_count: AtomicUsize,
}

impl PassivationLimits {
    /// Counts a new instance; true when it is time to look.
    pub(super) fn record_activation(&self) -> bool {
        self.active_count.fetch_add(1, Ordering::Relaxed) == self.max_active
    }
}

/// When an entity was last seen at work.
#[derive(Debug, Clone, Copy)]
struct LastUse {
    /// How many messages it had handled by then.
    handled: u64,
    at: Instant,
    /// By which look: time may stand still between two.
    sweep: u64,
}

/// Lets go of entities that had nothing to do for some time, and of those longest unused when there
/// are too many.
pub(super) struct EntitySupervisor {
    limits: Arc<PassivationLimits>,
    strategy: Strategy,
    last_use: BTreeMap<ActorId, LastUse>,
    sweep_count: u64,
    drains: Vec<PendingDrain>,
}

impl EntitySupervisor {
    pub(super) fn new(limits: Arc<PassivationLimits>, strategy: Strategy) -> Self {
        Self {
            limits,
            strategy,
            last_use: BTreeMap::new(),
            sweep_count: 0,
            drains: Vec::new(),
        }
    }

    /// Those with an instance, the longest unused first.
    fn active_in_lru_order(
        &mut self,
        entities: Vec<Arc<dyn AnyCell>>,
    ) -> Vec<(LastUse, Arc<dyn AnyCell>)> {
        let (now, previous) = (Instant::now(), mem::take(&mut self.last_use));
        self.sweep_count += 1;
        let mut active = Vec::new();
        for entity in entities {
            let header = entity.header();
            if header.stats.state() == ActorState::Passivated {
                continue;
            }
            let handled = header.stats.handled.load(Ordering::Relaxed);
            let unchanged = previous
                .get(&header.id)
                .filter(|last_use| last_use.handled == handled);
            let last_use = match unchanged {
                Some(last_use) if entity.load() == 0 => *last_use,
                _ => LastUse {
                    handled,
                    at: now,
                    sweep: self.sweep_count,
                },
            };
            self.last_use.insert(header.id, last_use);
            active.push((last_use, entity));
        }
        active.sort_by_key(|(last_use, entity)| (last_use.sweep, entity.header().id));
        active
    }

    fn passivate_idle_and_excess(&mut self, entities: Vec<Arc<dyn AnyCell>>) {
        let active = self.active_in_lru_order(entities);
        let max = self.limits.max_active;
        // An eighth more than has to be, so that the next new one is not the next reason to look.
        let excess = match active.len() > max {
            true => active.len() - (max - max / 8),
            false => 0,
        };
        let remaining = active.len() - excess;
        self.limits.active_count.store(remaining, Ordering::Relaxed);
        for (index, (last_use, entity)) in active.iter().enumerate() {
            if index < excess || last_use.at.elapsed() >= self.limits.passivate_after {
                entity.header().set_flags(flag::PASSIVATE);
                entity.wake();
            }
        }
    }

    /// Lets go of those that nobody uses, and of too many.
    fn sweep(&mut self, ctx: &Context<Self>) {
        let children = &ctx.cell.header.children;
        let unused = children
            .lock()
            .as_mut()
            .map(|children| children.extract_if(is_unused));
        for entity in unused.into_iter().flatten() {
            entity.stop();
        }
        let entities = children
            .lock()
            .as_ref()
            .map(|children| children.unordered());
        self.passivate_idle_and_excess(entities.unwrap_or_default());
    }

    fn start_drain(&mut self, predicate: &KeyPredicate, reply: Reply<()>, ctx: &Context<Self>) {
        let all_children = ctx
            .cell
            .header
            .children
            .lock()
            .as_ref()
            .map(|children| children.unordered());
        let mut entities = all_children.unwrap_or_default();
        entities.retain(|entity| predicate(&unescape_key(&entity.header().name)));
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

    /// Ends those that have nothing to do by now, and answers where all have ended. An instance
    /// that goes tells nobody: that would cost each of them more than to look.
    fn poll_drains(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        for PendingDrain {
            entities,
            started_at,
            ..
        } in &mut self.drains
        {
            entities.retain(|entity| {
                let header = entity.header();
                if started_at.elapsed() >= header.spec.stop_grace {
                    Arc::clone(entity).kill();
                } else if header.stats.state() == ActorState::Passivated
                    && entity.len_and_capacity().0 == 0
                {
                    Arc::clone(entity).stop();
                } else if header.set_flags(flag::PASSIVATE) == 0 {
                    // A new instance knows nothing of it.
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
        ctx.supervise(self.strategy.clone());
        let interval = (self.limits.passivate_after / 4).max(Duration::from_millis(1));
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
}

/// Whether it has no instance, nothing to do, and nobody who could give it something to do.
fn is_unused(entity: &Arc<dyn AnyCell>) -> bool {
    // In this order: who could wake it must be gone before it is found asleep.
    Arc::strong_count(entity) == CELL_REFS_HELD_BY_TASK + 1
        && !entity.header().is_watched()
        && entity.len_and_capacity().0 == 0
        && entity.header().stats.state() == ActorState::Passivated
}
