//! The actor of the random trees, which passes work to itself, its tasks, children and parent.

use std::sync::Arc;

use greenroom::prelude::*;

use super::ledger::{NodeId, Stage, Ticket};
use super::world::{Address, Fault, Kind, STOP_GRACE, World};
use crate::support::{ms, sleep};

/// A message. `fuel` is the number of further messages that it leads to.
pub(super) enum Msg {
    Job {
        ticket: Ticket,
        fuel: u8,
    },
    /// A report of `child`, which gets its next job in return.
    Report {
        ticket: Ticket,
        fuel: u8,
        child: NodeId,
    },
}

struct Member {
    world: Arc<World>,
    id: NodeId,
    /// The tickets of `stopping` and `stopped`, once the instance has started.
    hooks: Vec<Ticket>,
}

/// Ends the tickets of an instance's hooks if its handler or hook panics or is interrupted.
struct SkipsHooks<'a>(&'a [Ticket]);

impl Drop for SkipsHooks<'_> {
    fn drop(&mut self) {
        self.0.iter().for_each(Ticket::end);
    }
}

/// Spawns the node `$id` under `$parent`, which is a system or a context.
macro_rules! spawn_node {
    ($parent:expr, $world:expr, $id:expr) => {{
        let (world, id) = (Arc::clone($world), $id);
        let node = &$world.nodes[id];
        let capacity = node.capacity;
        let name = id.to_string();
        let factory = move || Member {
            world: Arc::clone(&world),
            id,
            hooks: Vec::new(),
        };

        let actor = match node.kind {
            Kind::Factory(restart) => {
                let spawn = $parent.spawn(name, factory).restart(restart);
                let spawn = spawn.mailbox(move |mailbox| mailbox.capacity(capacity));
                Address::Actor(spawn.await?)
            }
            Kind::Value => {
                let spawn = $parent.spawn_value(factory()).name(name);
                let spawn = spawn.mailbox(move |mailbox| mailbox.capacity(capacity));
                Address::Actor(spawn.await?)
            }
            Kind::Pool => {
                let spawn = $parent.pool(name, 3, factory);
                let spawn = spawn.supervision(node.strategy.clone());
                let spawn = spawn.mailbox(move |mailbox| mailbox.capacity(capacity));
                Address::Pool(spawn.await?)
            }
        };
        $world.register(id, actor);
    }};
}

pub(super) async fn spawn_top_level(system: &System, world: &Arc<World>) -> ActorResult {
    for id in world.children(None) {
        spawn_node!(system, world, id);
    }
    Ok(())
}

impl Member {
    /// Takes some time, and may suffer a fault.
    async fn work(&self, ctx: &mut Context<Self>) -> ActorResult {
        let mut guard = SkipsHooks(&self.hooks);
        let pause = self.world.choose(&[0, 0, 1, 4]);
        if pause > 0 {
            sleep(ms(pause)).await;
        }

        let fault = self.world.next_fault();
        match fault {
            // Unlike `panic!`, this prints nothing.
            Some(Fault::Panic) => std::panic::resume_unwind(Box::new("injected panic")),
            Some(Fault::Slow) => sleep(STOP_GRACE * 4 / 5).await,
            Some(Fault::Hang) => std::future::pending().await,
            Some(Fault::Stop) => ctx.stop(),
            Some(Fault::Drain) => ctx.drain(),
            Some(Fault::Passivate) => ctx.passivate(),
            Some(Fault::Error) | None => {}
        }

        guard.0 = &[];
        match fault {
            Some(Fault::Error) => Err(Failure::message("injected failure")),
            _ => Ok(()),
        }
    }

    /// Creates one more piece of work.
    async fn pass_on(&self, fuel: u8, ctx: &mut Context<Self>) -> ActorResult {
        let world = &self.world;
        let job = move |ticket| Msg::Job { ticket, fuel };
        let children = world.children(Some(self.id));

        match world.choose(&["self", "task", "child", "parent", "parent"]) {
            "task" => {
                let ticket = world.ledger.open(self.id, Stage::TaskRunning);
                let duration = ms(world.choose(&[0, 2, 20]));
                let task = async move {
                    sleep(duration).await;
                    ticket.advance(Stage::TaskReturned);
                    ticket
                };
                ctx.pipe_to_self(task, move |ticket| job(ticket.expect("it does not panic")))?;
            }
            // The child may have been stopped already.
            "child" if !children.is_empty() => _ = world.try_send(world.choose(&children), job),
            "parent" => self.report(fuel).await,
            _ => {
                let is_open = world.try_send_to(&Address::Actor(ctx.myself()), self.id, job);
                self.expect_open(is_open, "a message to itself");
            }
        }

        Ok(())
    }

    async fn report(&self, fuel: u8) {
        let Some(parent) = self.world.nodes[self.id].parent else {
            return;
        };

        let Address::Actor(supervisor) = self.world.actor(parent) else {
            unreachable!("a pool has no other children than its workers");
        };

        let ticket = self.world.ledger.open(parent, Stage::Offered);
        let index = ticket.index;
        let child = self.id;
        let report = Msg::Report {
            ticket,
            fuel,
            child,
        };

        // A parent that restarts makes no room until its children have stopped.
        let mut guard = SkipsHooks(&self.hooks);
        let result = supervisor.tell(report).timeout(ms(20)).await;
        guard.0 = &[];

        if result.is_ok() {
            self.world.ledger.accept(index);
        }
        self.expect_open(!matches!(result, Err(SendError::Stopped(_))), "a report");
    }

    fn expect_open(&self, is_open: bool, what: &str) {
        if !is_open {
            self.world.record_refusal(format!("{what} by {}", self.id));
        }
    }
}

impl Actor for Member {
    type Msg = Msg;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        self.work(ctx).await?;

        // A child may report before the spawn of this actor has returned.
        if !matches!(self.world.nodes[self.id].kind, Kind::Pool) {
            self.world.register(self.id, Address::Actor(ctx.myself()));
        }

        ctx.supervise(self.world.nodes[self.id].strategy.clone());
        for child in self.world.children(Some(self.id)) {
            spawn_node!(ctx, &self.world, child);
        }

        let owe = |hook| self.world.ledger.open(self.id, Stage::HookOwed(hook));
        self.hooks = ["stopping", "stopped"].map(owe).into();
        Ok(())
    }

    async fn handle(&mut self, message: Msg, ctx: &mut Context<Self>) -> ActorResult {
        let (ticket, fuel, reporter) = match message {
            Msg::Job { ticket, fuel } => (ticket, fuel, None),
            Msg::Report {
                ticket,
                fuel,
                child,
            } => (ticket, fuel, Some(child)),
        };
        ticket.advance(Stage::Handling);
        self.work(ctx).await?;

        match (fuel.checked_sub(1), reporter) {
            (None, _) => {}
            (Some(fuel), None) => self.pass_on(fuel, ctx).await?,
            (Some(fuel), Some(child)) => {
                let is_open = self
                    .world
                    .try_send(child, |ticket| Msg::Job { ticket, fuel });
                self.expect_open(is_open, "the job in return for a report");
            }
        }

        ticket.advance(Stage::Done);
        Ok(())
    }

    async fn signal(&mut self, _: Signal, ctx: &mut Context<Self>) -> ActorResult {
        self.work(ctx).await
    }

    async fn stopping(&mut self, _: StopReason, ctx: &mut Context<Self>) -> ActorResult {
        // The hooks also run after an escalation has interrupted a handler.
        self.hooks.iter().for_each(Ticket::reopen);

        let result = self.work(ctx).await;
        if result.is_ok() {
            self.pass_on(2, ctx).await?;
            self.hooks[0].advance(Stage::Done);
        }

        self.hooks[0].end();
        result
    }

    async fn stopped(&mut self, _: StopReason, ctx: &mut Context<Self>) -> ActorResult {
        self.work(ctx).await?;
        self.report(0).await;
        self.hooks[1].advance(Stage::Done);
        Ok(())
    }
}
