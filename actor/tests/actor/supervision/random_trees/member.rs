//! The actors of a random tree, which call and watch each other, and fail in every hook.

use std::collections::BTreeMap;
use std::future::pending;
use std::panic::resume_unwind;
use std::sync::Arc;

use greenroom::prelude::*;
use greenroom::supervision::{Backoff, Jitter, OnFailure, RestartType, Strategy};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::event::{Event, Id};
use super::tree::{Kind, Node, random_tree};
use crate::random_ops::rng::SplitMix64;
use crate::support::{ms, secs, sleep};

/// The state that the actors share with the test.
pub(super) struct World {
    pub(super) tree: Vec<Node>,
    pub(super) rng: SplitMix64,
    pub(super) events: Vec<(Instant, Id, Event)>,
    /// The actors whose spawn has succeeded.
    pub(super) actors: BTreeMap<Id, ActorRef<Msg>>,
    /// Whether hooks may be slow or fail.
    pub(super) is_faulty: bool,
    pub(super) hook_failures_left: u32,
    /// The tree node of each actor.
    nodes: Vec<usize>,
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = SplitMix64::new(seed);
        Self {
            tree: random_tree(&mut rng),
            rng,
            events: Vec::new(),
            actors: BTreeMap::new(),
            is_faulty: false,
            hook_failures_left: 0,
            nodes: Vec::new(),
        }
    }

    /// Returns a random live actor whose tree node matches `filter`.
    pub(super) fn choose_actor(
        &mut self,
        filter: impl Fn(usize) -> bool,
    ) -> Option<(Id, ActorRef<Msg>)> {
        let mut live: Vec<_> = self.actors.iter().collect();
        live.retain(|(id, actor)| !actor.is_stopped() && filter(self.nodes[**id]));
        let index = self.rng.below(live.len().max(1) as u64) as usize;
        live.get(index).map(|(id, actor)| (**id, (*actor).clone()))
    }

    /// Returns a message on which the actor `id` hangs, unless nothing could free it.
    pub(super) fn hang_message(&self, id: Id) -> Option<Msg> {
        let node = &self.tree[self.nodes[id]];
        let can_be_freed = !node.is_temporary || node.handler_timeout.is_some();
        (id != 0 && can_be_freed).then(|| Msg::Hang(failure_text(id).leak()))
    }

    pub(super) fn record(&mut self, id: Id, event: Event) {
        self.events.push((Instant::now(), id, event));
    }

    fn add_actor(&mut self, parent: Option<Id>, node: usize) -> Id {
        let id = self.nodes.len();
        self.nodes.push(node);
        self.record(id, Event::Spawning { parent, node });
        id
    }

    /// Returns whether a hook of the actor `id` should fail, with a chance of one in `odds`.
    fn should_fail(&mut self, id: Id, odds: u64) -> bool {
        let may_fail = id != 0 && self.is_faulty && self.hook_failures_left > 0;
        let fails = may_fail && self.rng.below(odds) == 0;
        self.hook_failures_left -= u32::from(fails);
        fails
    }
}

pub(super) enum Msg {
    Fail,
    /// Watches one random actor and calls another.
    Work,
    /// Never finishes. The text is the handler's name, and so a part of a timeout's failure.
    Hang(&'static str),
    Ping(Reply<()>),
    Terminated(Id),
}

pub(super) async fn spawn_root(system: &System, world: &Arc<Mutex<World>>) {
    let id = world.lock().add_actor(None, 0);
    let spawn = system.spawn(id.to_string(), factory(world, id));
    let root = spawn.restart(RestartType::Temporary).await;
    world.lock().actors.insert(id, root.expect("root starts"));
}

fn factory(world: &Arc<Mutex<World>>, id: Id) -> impl FnMut() -> Member + Send + use<> {
    let world = Arc::clone(world);
    move || {
        let mut locked = world.lock();
        locked.record(id, Event::Created);

        if locked.should_fail(id, 20) {
            locked.record(id, Event::FactoryFailed);
            resume_unwind(Box::new(failure_text(id)));
        }

        Member {
            id,
            node: locked.tree[locked.nodes[id]].clone(),
            world: Arc::clone(&world),
        }
    }
}

/// Returns the text from which a supervisor learns where a failure began.
pub(super) fn failure_text(origin: Id) -> String {
    format!("#{origin}#")
}

struct Member {
    id: Id,
    node: Node,
    world: Arc<Mutex<World>>,
}

/// Records how long a handler has hung when it is dropped.
struct Hanging<'a> {
    member: &'a Member,
    since: Instant,
}

impl Drop for Hanging<'_> {
    fn drop(&mut self) {
        self.member.record(Event::Interrupted(self.since.elapsed()));
    }
}

impl Member {
    fn record(&self, event: Event) {
        self.world.lock().record(self.id, event);
    }

    /// Fails with an error or a panic. The root fails only by escalation.
    fn fail(&self) -> ActorResult {
        if self.id == 0 {
            return Ok(());
        }

        let is_panic = self.world.lock().rng.below(3) == 0;
        self.record(Event::Failed { is_panic });

        if is_panic {
            // Unlike `panic!`, this prints nothing.
            resume_unwind(Box::new(failure_text(self.id)));
        }

        Err(Failure::message(failure_text(self.id)))
    }

    /// During a burst, may take some time, even more than the grace period.
    async fn delay(&self) {
        let delays = [0, 0, 0, 0, 0, 0, 0, 1, 1, 30, 30, 700, 7_000];
        let delay = {
            let mut world = self.world.lock();
            world.rng.choose(&delays) * u64::from(world.is_faulty)
        };

        if delay > 0 {
            sleep(ms(delay)).await;
        }
    }

    async fn misbehave(&self, odds: u64) -> ActorResult {
        self.delay().await;
        let fails = self.world.lock().should_fail(self.id, odds);
        if fails { self.fail() } else { Ok(()) }
    }

    /// Calls an actor whose tree node matches `filter`, and fails if that gets no answer.
    async fn call(&self, filter: impl Fn(usize) -> bool) -> ActorResult {
        let Some((_, target)) = self.world.lock().choose_actor(filter) else {
            return Ok(());
        };

        if self.world.lock().should_fail(self.id, 4) {
            // The call then stays queued at a failed actor.
            target.try_tell(Msg::Fail).expect("the mailbox is open");
        }

        match target.ask(Msg::Ping).await {
            Ok(()) | Err(AskError::Stopped) => Ok(()),
            Err(_) => self.fail(),
        }
    }

    /// Watches an actor whose tree node matches `filter`.
    fn watch(&self, ctx: &mut Context<Self>, filter: impl Fn(usize) -> bool) {
        let mut world = self.world.lock();
        let Some((id, target)) = world.choose_actor(filter) else {
            return;
        };

        world.record(self.id, Event::Watched(id));
        match world.rng.below(2) {
            0 => ctx.watch(&target),
            _ => ctx.watch_with(&target, Msg::Terminated(id)),
        }
    }

    async fn on_terminated(&self, target: Id) -> ActorResult {
        self.record(Event::Notified(target));
        self.misbehave(2).await
    }

    fn strategy(&self) -> Strategy {
        let strategy = match self.node.kind {
            Kind::OneForOne => Strategy::one_for_one(),
            Kind::Independent => Strategy::independent(),
            Kind::OneForAll => Strategy::one_for_all(),
            Kind::RestForOne => Strategy::rest_for_one(),
        };

        let id = self.id;
        let world = Arc::clone(&self.world);
        strategy
            // The window outlasts the run, so that the model only has to count.
            .intensity(self.node.max_restarts, secs(1_000_000))
            .backoff(Backoff::constant(self.node.backoff).jitter(Jitter::None))
            .on_failure(move |failure| {
                let text = failure.to_string();
                let origin = text.split('#').nth(1).and_then(|id| id.parse().ok());
                let origin = origin.expect("the failure names its origin");

                let mut world = world.lock();
                let action = match world.rng.below(16) {
                    0 | 1 => OnFailure::Resume,
                    2 => OnFailure::Stop,
                    3 if id != 0 => OnFailure::Escalate,
                    _ => OnFailure::Restart,
                };
                world.record(id, Event::Decided { origin, action });

                action
            })
    }

    async fn spawn_child(&self, node: usize, ctx: &mut Context<Self>) -> ActorResult {
        let id = self.world.lock().add_actor(Some(self.id), node);
        let restart = match self.world.lock().tree[node].is_temporary {
            true => RestartType::Temporary,
            false => RestartType::Transient,
        };

        let mut spawn = ctx.spawn(id.to_string(), factory(&self.world, id));
        if let Some(limit) = self.world.lock().tree[node].handler_timeout {
            spawn = spawn.handler_timeout(limit);
        }

        let Ok(child) = spawn.restart(restart).await else {
            self.world.lock().record(id, Event::SpawnFailed);
            return self.fail();
        };

        self.world.lock().actors.insert(id, child);
        self.watch(ctx, |other| other == node);
        Ok(())
    }
}

impl Actor for Member {
    type Msg = Msg;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        ctx.supervise(self.strategy());
        self.call(|node| Some(node) == self.node.dependency).await?;

        for node in &self.node.children {
            self.spawn_child(*node, ctx).await?;
        }

        self.watch(ctx, |_| true);
        self.misbehave(10).await?;
        self.record(Event::Started);
        Ok(())
    }

    async fn handle(&mut self, message: Msg, ctx: &mut Context<Self>) -> ActorResult {
        match message {
            Msg::Fail => self.fail(),
            Msg::Work => {
                self.watch(ctx, |_| true);
                self.delay().await;
                self.call(|_| true).await
            }
            Msg::Hang(_) => {
                let _hanging = Hanging {
                    member: self,
                    since: Instant::now(),
                };
                pending().await
            }
            Msg::Ping(reply) => self.misbehave(4).await.map(|()| reply.send(())),
            Msg::Terminated(target) => self.on_terminated(target).await,
        }
    }

    fn describe(message: &Msg) -> &'static str {
        match message {
            Msg::Hang(name) => name,
            _ => "other",
        }
    }

    async fn signal(&mut self, signal: Signal, _: &mut Context<Self>) -> ActorResult {
        let Signal::Terminated(terminated) = signal else {
            return self.misbehave(10).await;
        };
        self.on_terminated(terminated.path.name().parse()?).await
    }

    async fn stopped(&mut self, _: StopReason, _: &mut Context<Self>) -> ActorResult {
        self.delay().await;

        // Neither failure reaches the supervisor, so the model is not told.
        let outcome = self.world.lock().rng.below(8);
        match outcome {
            // The final shutdown, which follows the check of the last events, must be clean.
            _ if self.world.lock().actors.is_empty() => Ok(()),
            0 => Err(Failure::message(failure_text(self.id))),
            1 => resume_unwind(Box::new(failure_text(self.id))),
            _ => Ok(()),
        }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.record(Event::Dropped);
    }
}
