//! The parent actor of a set of entities, which passivates and removes unused ones.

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

/// A message to the entity supervisor.
pub(crate) enum EntitySupervisorMsg {
    /// Passivates idle and excess entities, and removes unreferenced ones.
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

/// The idle timeout and the limit on active entities.
#[derive(Debug)]
pub(super) struct PassivationLimits {
    pub(super) passivate_after: Duration,
    pub(super) max_active: usize,
    /// The estimated number of active entities: the last sweep's count plus later activations.
    pub(super) active_count: AtomicUsize,
}

impl PassivationLimits {
    /// Counts an activation. Returns `true` if it is the one that exceeds `max_active`, in which
    /// case a sweep is due.
    pub(super) fn record_activation(&self) -> bool {
        self.active_count.fetch_add(1, Ordering::Relaxed) == self.max_active
    }
}

/// The most recent sweep (periodic idle check) that found an entity in use.
#[derive(Debug, Clone, Copy)]
struct LastUse {
    /// The number of messages that the entity had handled when an idle check last found it in use.
    handled: u64,
    at: Instant,
    /// The number of the sweep (periodic idle check) that last found the entity in use. Orders
    /// entities by last use, because two sweeps can have the same timestamp.
    sweep: u64,
}

/// Passivates idle entities, and the least recently used ones when too many are active.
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

    /// Updates `last_use` and returns the active entities, least recently used first.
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
        // Go an eighth below the limit, so that the next activation does not trigger another sweep.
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

    /// Removes unreferenced entities, then passivates idle and excess ones.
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
                if started_at.elapsed() >= header.spec.stop_grace {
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

/// Returns whether `entity` is passivated, has an empty mailbox, and is neither referenced nor
/// watched.
fn is_unused(entity: &Arc<dyn AnyCell>) -> bool {
    // Check the reference count first: while a reference exists, a message could activate the
    // entity after its state was read.
    Arc::strong_count(entity) == CELL_REFS_HELD_BY_TASK + 1
        && !entity.header().is_watched()
        && entity.len_and_capacity().0 == 0
        && entity.header().stats.state() == ActorState::Passivated
}
