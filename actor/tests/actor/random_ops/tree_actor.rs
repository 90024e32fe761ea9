//! The actor of the random tree. It executes `Action`s and injects random lifecycle failures.

use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::supervision::{OnFailure, RestartType, Scope, Strategy};
use greenroom_resilience::backoff::Backoff;
use parking_lot::Mutex;

use crate::random_ops::rng::SplitMix64;
use crate::random_ops::tracker::{Token, Tracker};

pub(crate) enum Action {
    Noop,
    /// Sleeps for the given number of milliseconds.
    Work(u64),
    Fail,
    Panic,
    Finish,
    /// Stashes the message the first time that an instance receives it.
    Stash,
    Unstash,
    /// Spawns a child whose config is sampled from the given seed.
    Spawn(u64),
    /// Spawns a task that pipes the token back to the actor as another message.
    Pipe(Token),
    Reply(Reply<usize>),
    ReplyAfter(Reply<usize>, u64),
    /// Holds the reply until the instance is dropped.
    RetainReply(Reply<usize>),
    FailWithoutReply(Reply<usize>),
}

pub(crate) struct Op {
    pub(crate) action: Action,
    pub(crate) token: Token,
}

/// State shared by all actors in the tree.
#[derive(Clone)]
pub(crate) struct Tree {
    pub(crate) tracker: Arc<Tracker>,
    pub(crate) actors: Arc<Mutex<Vec<ActorRef<Op>>>>,
}

/// The randomly sampled config of an actor, shared by all its instances.
#[derive(Clone, Copy)]
pub(crate) struct ActorConfig {
    pub(crate) seed: u64,
    depth: u32,
    pub(crate) restart: RestartType,
    children: u64,
    capacity: usize,
    overflow: Overflow,
    lanes: bool,
}

impl ActorConfig {
    pub(crate) fn sample(seed: u64, depth: u32) -> Self {
        let mut rng = SplitMix64::new(seed);
        let restart_types = [
            RestartType::Permanent,
            RestartType::Transient,
            RestartType::Temporary,
        ];

        let overflows = [
            Overflow::Wait,
            Overflow::Wait,
            Overflow::Reject,
            Overflow::DropNewest,
            Overflow::DropOldest,
        ];

        Self {
            seed,
            depth,
            restart: rng.choose(&restart_types),
            children: if depth < 3 { rng.below(3) } else { 0 },
            capacity: rng.choose(&[1, 2, 4, 64, 1_024]),
            overflow: rng.choose(&overflows),
            lanes: rng.below(4) == 0,
        }
    }

    fn strategy(self) -> Strategy {
        let mut rng = SplitMix64::new(self.seed ^ 0x57a7);
        let strategy = match rng.choose(&[Scope::OneForOne, Scope::OneForAll, Scope::RestForOne]) {
            Scope::OneForOne => Strategy::one_for_one(),
            Scope::OneForAll => Strategy::one_for_all(),
            Scope::RestForOne => Strategy::rest_for_one(),
        };

        let backoff = rng.choose(&[0, 5, 50]);
        let intensity = rng.choose(&[0, 3, 20, 100]);
        let offset = rng.below(40);
        strategy
            .intensity(intensity, Duration::from_secs(1))
            .backoff(Backoff::constant(Duration::from_millis(backoff)))
            .on_failure(move |failure| {
                // The decision depends on the length of the failure text, so changing a text
                // changes the seeded runs.
                let length = failure.to_string().len() as u64;
                match (offset + length) % 10 {
                    0 => OnFailure::Resume,
                    1 => OnFailure::Stop,
                    2 => OnFailure::Escalate,
                    3 => panic_silently("no idea"),
                    _ => OnFailure::Restart,
                }
            })
    }
}

pub(crate) struct TreeActor {
    tree: Tree,
    config: ActorConfig,
    rng: SplitMix64,
    instance: u64,
    path: Option<String>,
    retained_replies: Vec<Reply<usize>>,
    stashed_ids: Vec<usize>,
}

pub(crate) fn factory(
    tree: &Tree,
    config: ActorConfig,
) -> impl FnMut() -> TreeActor + Send + use<> {
    let tree = tree.clone();
    let mut instance = 0;
    move || {
        instance += 1;
        let mut rng = SplitMix64::new(config.seed.wrapping_add(instance));
        if rng.below(40) == 0 && instance > 1 {
            panic_silently("a broken factory");
        }

        TreeActor {
            tree: tree.clone(),
            config,
            rng,
            instance,
            path: None,
            retained_replies: Vec::new(),
            stashed_ids: Vec::new(),
        }
    }
}

/// Panics without running the panic hook, because a run has thousands of panics.
fn panic_silently(text: impl Into<String>) -> ! {
    std::panic::resume_unwind(Box::new(text.into()))
}

/// Applies `config` to `spawn` and awaits it.
pub(crate) async fn spawn_with_config<F: FnMut() -> TreeActor + Send + 'static>(
    spawn: greenroom::Spawn<'_, TreeActor, F>,
    config: ActorConfig,
) -> Result<ActorRef<Op>, SpawnError> {
    spawn
        .restart(config.restart)
        .stop_grace(Duration::from_millis(200 + config.seed % 400))
        .mailbox(move |m| {
            let m = m.capacity(config.capacity).overflow(config.overflow);
            if config.lanes {
                m.priority(3, |op: &Op| op.token.id() % 3)
            } else {
                m
            }
        })
        .await
}

impl TreeActor {
    async fn spawn_child(
        &mut self,
        seed: u64,
        name: String,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        let config = ActorConfig::sample(seed, self.config.depth + 1);
        let factory = factory(&self.tree, config);
        match spawn_with_config(ctx.spawn(name, factory), config).await {
            Ok(child) => self.tree.actors.lock().push(child),
            Err(SpawnError::NameTaken(name)) => {
                self.tree
                    .tracker
                    .report_violation(format!("duplicate name {name} under {}", ctx.path()));
            }
            Err(_) => {}
        }

        Ok(())
    }

    /// Executes an operation that is not being stashed. `Ok` means that the message was handled.
    async fn execute(&mut self, op: Op, ctx: &mut Context<Self>) -> ActorResult {
        let Op { action, token } = op;
        token.mark_started();

        match action {
            Action::Noop | Action::Stash => {}
            Action::Work(delay) => tokio::time::sleep(Duration::from_millis(delay)).await,
            Action::Fail => return Err(Failure::message("x".repeat(token.id() % 10))),
            Action::Panic => panic_silently("y".repeat(token.id() % 10)),
            Action::Finish => ctx.stop(),
            Action::Unstash => ctx.unstash_all(),
            Action::Spawn(seed) if self.config.depth < 4 => {
                self.spawn_child(seed, format!("n{}", token.id()), ctx)
                    .await?;
            }
            Action::Spawn(_) => {}
            Action::Pipe(inner) => {
                let delay = Duration::from_millis(self.rng.below(50));
                let future = async move {
                    tokio::time::sleep(delay).await;
                    inner
                };
                let map = |result: Result<Token, Failure>| Op {
                    action: Action::Noop,
                    token: result.expect("the task does not panic"),
                };

                let _ = ctx.pipe_to_self(future, map);
            }
            Action::Reply(reply) => reply.send(token.id()),
            Action::ReplyAfter(reply, delay) => {
                tokio::time::sleep(Duration::from_millis(delay)).await;
                reply.send(token.id());
            }
            Action::RetainReply(reply) => self.retained_replies.push(reply),
            Action::FailWithoutReply(_reply) => return Err(Failure::message("no answer")),
        }

        token.mark_finished();
        Ok(())
    }
}

impl Actor for TreeActor {
    type Msg = Op;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        let path = ctx.path().to_string();
        self.tree.tracker.instance_started(&path);
        self.path = Some(path);
        ctx.supervise(self.config.strategy());

        for number in 0..self.config.children {
            let seed = self.config.seed.wrapping_mul(31).wrapping_add(number);
            self.spawn_child(seed, format!("c{number}"), ctx).await?;
        }

        match self.rng.below(24) {
            0 if self.instance > 1 => Err(Failure::message("a bad start")),
            1 if self.instance > 1 => panic_silently("a bad start"),
            2 => {
                tokio::time::sleep(Duration::from_millis(30)).await;
                Ok(())
            }
            _ => Ok(()),
        }
    }

    async fn handle(&mut self, op: Op, ctx: &mut Context<Self>) -> ActorResult {
        let id = op.token.id();
        if matches!(op.action, Action::Stash) && !self.stashed_ids.contains(&id) {
            self.stashed_ids.push(id);
            return match ctx.stash(op) {
                Ok(()) => Ok(()),
                Err(full) => self.execute(full.message, ctx).await,
            };
        }

        self.execute(op, ctx).await
    }

    async fn stopped(&mut self, _: StopReason, ctx: &mut Context<Self>) -> ActorResult {
        match self.rng.below(12) {
            0 => panic_silently("a broken end"),
            1 => tokio::time::sleep(Duration::from_millis(self.rng.below(900))).await,
            2 if ctx
                .spawn("late", factory(&self.tree, self.config))
                .await
                .is_ok() =>
            {
                self.tree
                    .tracker
                    .report_violation("spawn succeeded in `stopped`".to_owned());
            }
            _ => {}
        }

        Ok(())
    }
}

impl Drop for TreeActor {
    fn drop(&mut self) {
        if let Some(path) = &self.path {
            self.tree.tracker.instance_dropped(path);
        }
    }
}
