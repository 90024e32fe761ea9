//! Shared test support: a scriptable `TestActor` and a `Harness` that logs its lifecycle events.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::future::BoxFuture;
use greenroom::prelude::*;
use greenroom::supervision::{RestartType, Strategy};
use greenroom_resilience::backoff::{Backoff, Jitter};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// The behavior of one start of a `TestActor`. Starts that are not scripted succeed.
#[derive(Debug, Clone, Copy)]
pub(crate) enum StartBehavior {
    Succeeds,
    Delayed(Duration),
    Fails,
    Panics,
    FactoryPanics,
}

/// The action that a `Command::Block` handler takes once it is released.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HandlerAction {
    Reply,
    Fail,
    Panic,
    /// Calls `ctx.stop()`, yields, and then replies.
    Finish,
    /// Calls `ctx.stop()`, yields, and then fails.
    FinishAndFail,
}

/// The message type of `TestActor`.
pub(crate) enum Command {
    /// Logs `NAME N`.
    Log(u32),
    /// Records the number, apart from the log. See `Harness::handled`.
    Record(u32),
    /// Records the number and replies with it.
    Get(u32, Reply<u32>),
    /// Replies with the numbers that this instance has recorded.
    GetRecorded(Reply<Vec<u32>>),
    /// Waits for `Harness::release`.
    Wait,
    /// Waits for `Harness::release`, then takes the action. A reply is like that to `Get`.
    Block(u32, HandlerAction, Reply<u32>),
    /// Stores the reply in this instance, for `SendRetained`.
    RetainReply(Reply<u32>),
    /// Sends the number on the stored reply.
    SendRetained(u32),
    Fail,
    Panic,
    /// Calls `ctx.stop()`.
    Finish,
    /// Logs `NAME works`, sleeps for the duration, and logs `NAME worked`.
    Work(Duration),
    /// Replies with the instance number, which starts at 1 and increases on each restart.
    GetInstance(Reply<u32>),
    /// Runs a closure in the handler. See `exec`.
    Exec(Script),
}

impl Command {
    /// Returns the number that this command records, or 0.
    pub(crate) fn number(&self) -> u32 {
        match self {
            Self::Record(number) | Self::Get(number, _) | Self::Block(number, ..) => *number,
            _ => 0,
        }
    }
}

type Script =
    Box<dyn for<'a> FnOnce(&'a mut Context<TestActor>) -> BoxFuture<'a, ActorResult> + Send>;

/// A call on the context of a `TestActor`, as one case in a table.
pub(crate) type ContextCall = fn(&mut Context<TestActor>);

/// Returns a command that runs `script` in the handler.
pub(crate) fn exec<F>(script: F) -> Command
where
    F: for<'a> FnOnce(&'a mut Context<TestActor>) -> BoxFuture<'a, ActorResult> + Send + 'static,
{
    Command::Exec(Box::new(script))
}

/// Like [`exec`], for a `script` that does not await.
pub(crate) fn exec_sync<F>(script: F) -> Command
where
    F: FnOnce(&mut Context<TestActor>) -> ActorResult + Send + 'static,
{
    exec(|ctx| Box::pin(std::future::ready(script(ctx))))
}

/// The specification of a `TestActor`: its name, supervision settings and children.
#[derive(Clone)]
pub(crate) struct TestActorSpec {
    pub(crate) name: &'static str,
    restart: RestartType,
    strategy: Strategy,
    children: Vec<Self>,
    start_behaviors: Arc<Mutex<VecDeque<StartBehavior>>>,
    stop_grace: Option<Duration>,
    stop_delay: Duration,
}

pub(crate) fn spec(name: &'static str) -> TestActorSpec {
    TestActorSpec {
        name,
        restart: RestartType::default(),
        strategy: one_for_one(),
        children: Vec::new(),
        start_behaviors: Arc::default(),
        stop_grace: None,
        stop_delay: Duration::ZERO,
    }
}

impl TestActorSpec {
    pub(crate) fn restart(mut self, restart: RestartType) -> Self {
        self.restart = restart;
        self
    }

    pub(crate) fn strategy(mut self, strategy: Strategy) -> Self {
        self.strategy = strategy;
        self
    }

    pub(crate) fn child(mut self, child: Self) -> Self {
        self.children.push(child);
        self
    }

    pub(crate) fn start_behaviors(self, behaviors: &[StartBehavior]) -> Self {
        self.start_behaviors.lock().extend(behaviors);
        self
    }

    pub(crate) fn stop_grace(mut self, grace: Duration) -> Self {
        self.stop_grace = Some(grace);
        self
    }

    /// Sets the time that the `stopped` hook takes.
    pub(crate) fn stop_delay(mut self, duration: Duration) -> Self {
        self.stop_delay = duration;
        self
    }
}

/// A shared event log, and the references of all test actors by name.
#[derive(Clone)]
pub(crate) struct Harness {
    log: Arc<Mutex<Vec<String>>>,
    actors: Arc<Mutex<BTreeMap<&'static str, ActorRef<Command>>>>,
    handled: Arc<Mutex<Vec<u32>>>,
    /// Has a permit for each release that no handler has used yet.
    gate: Arc<Semaphore>,
}

impl Default for Harness {
    fn default() -> Self {
        Self {
            log: Arc::default(),
            actors: Arc::default(),
            handled: Arc::default(),
            gate: Arc::new(Semaphore::new(0)),
        }
    }
}

impl Harness {
    /// Returns the numbers that all actors have recorded, in order.
    pub(crate) fn handled(&self) -> Vec<u32> {
        self.handled.lock().clone()
    }

    /// Unblocks one handler of `Command::Wait` or `Command::Block`.
    pub(crate) fn release(&self) {
        self.gate.add_permits(1);
    }

    pub(crate) fn log(&self, line: impl Into<String>) {
        self.log.lock().push(line.into());
    }

    /// Removes and returns all logged lines.
    pub(crate) fn take_log(&self) -> Vec<String> {
        std::mem::take(&mut *self.log.lock())
    }

    /// Clears the log and returns the lines that end with one of `suffixes`.
    pub(crate) fn take_matching(&self, suffixes: &[&str]) -> Vec<String> {
        let mut lines = self.take_log();
        lines.retain(|line| suffixes.iter().any(|suffix| line.ends_with(suffix)));
        lines
    }

    pub(crate) fn count(&self, line: &str) -> usize {
        self.log
            .lock()
            .iter()
            .filter(|logged| *logged == line)
            .count()
    }

    pub(crate) fn actor(&self, name: &str) -> ActorRef<Command> {
        self.actors
            .lock()
            .get(name)
            .expect("an actor with this name was spawned")
            .clone()
    }

    /// Sends `command` to the actor `name`. Panics if the actor has stopped or its mailbox is full.
    pub(crate) fn tell(&self, name: &str, command: Command) {
        self.actor(name).try_tell(command).expect("tell succeeds");
    }

    pub(crate) async fn instance(&self, name: &str) -> u32 {
        self.actor(name)
            .ask(Command::GetInstance)
            .await
            .expect("actor replies")
    }

    pub(crate) fn factory(
        &self,
        spec: &TestActorSpec,
    ) -> impl FnMut() -> TestActor + Send + 'static + use<> {
        let harness = self.clone();
        let spec = spec.clone();
        let mut instance = 0;
        move || {
            instance += 1;
            let start = spec
                .start_behaviors
                .lock()
                .pop_front()
                .unwrap_or(StartBehavior::Succeeds);
            assert!(
                !matches!(start, StartBehavior::FactoryPanics),
                "a broken factory"
            );

            TestActor {
                spec: spec.clone(),
                harness: harness.clone(),
                start_behavior: start,
                instance,
                recorded: Vec::new(),
                retained: None,
            }
        }
    }

    /// Returns a factory for a test that reads only the recorded numbers, and not the log.
    pub(crate) fn recorder(&self) -> impl FnMut() -> TestActor + Send + 'static + use<> {
        self.factory(&spec("recorder"))
    }

    /// Spawns the actor that `spec` describes, along with its children.
    pub(crate) async fn spawn(&self, system: &System, spec: &TestActorSpec) -> ActorRef<Command> {
        let spawn = system
            .spawn(spec.name, self.factory(spec))
            .restart(spec.restart);
        let spawn = match spec.stop_grace {
            Some(grace) => spawn.stop_grace(grace),
            None => spawn,
        };
        let actor = spawn.await.expect("actor starts");
        self.actors.lock().insert(spec.name, actor.clone());

        actor
    }
}

pub(crate) struct TestActor {
    spec: TestActorSpec,
    harness: Harness,
    start_behavior: StartBehavior,
    instance: u32,
    recorded: Vec<u32>,
    retained: Option<Reply<u32>>,
}

impl TestActor {
    fn log(&self, event: impl std::fmt::Display) {
        self.harness.log(format!("{} {event}", self.spec.name));
    }

    fn record(&mut self, number: u32) {
        self.recorded.push(number);
        self.harness.handled.lock().push(number);
    }

    async fn wait_for_release(&self) {
        let permit = self.harness.gate.acquire().await;
        permit.expect("the semaphore is never closed").forget();
    }
}

impl Drop for TestActor {
    fn drop(&mut self) {
        self.log("dropped");
    }
}

impl Actor for TestActor {
    type Msg = Command;

    async fn started(&mut self, ctx: &mut Context<Self>) -> ActorResult {
        self.log("starts");
        match self.start_behavior {
            StartBehavior::Succeeds | StartBehavior::FactoryPanics => {}
            StartBehavior::Delayed(duration) => tokio::time::sleep(duration).await,
            StartBehavior::Fails => return Err(Failure::message("a bad start")),
            StartBehavior::Panics => panic!("a bad start"),
        }

        ctx.supervise(self.spec.strategy.clone());
        for child in &self.spec.children {
            let spawn = ctx
                .spawn(child.name, self.harness.factory(child))
                .restart(child.restart);
            let spawn = match child.stop_grace {
                Some(grace) => spawn.stop_grace(grace),
                None => spawn,
            };
            let actor = spawn.await?;
            self.harness.actors.lock().insert(child.name, actor);
        }

        self.log("is up");
        Ok(())
    }

    async fn handle(&mut self, command: Command, ctx: &mut Context<Self>) -> ActorResult {
        match command {
            Command::Log(number) => self.log(number),
            Command::Record(number) => self.record(number),
            Command::Get(number, reply) => {
                self.record(number);
                reply.send(number);
            }
            Command::GetRecorded(reply) => reply.send(self.recorded.clone()),
            Command::Wait => self.wait_for_release().await,
            Command::Block(number, action, reply) => {
                self.wait_for_release().await;
                if matches!(action, HandlerAction::Finish | HandlerAction::FinishAndFail) {
                    ctx.stop();
                    tokio::task::yield_now().await;
                }

                match action {
                    HandlerAction::Reply | HandlerAction::Finish => {
                        self.record(number);
                        reply.send(number);
                    }
                    HandlerAction::Fail | HandlerAction::FinishAndFail => {
                        return Err(Failure::message("failed after release"));
                    }
                    HandlerAction::Panic => panic!("panicked after release"),
                }
            }
            Command::RetainReply(reply) => self.retained = Some(reply),
            Command::SendRetained(number) => {
                if let Some(reply) = self.retained.take() {
                    reply.send(number);
                }
            }
            Command::Fail => return Err(Failure::message("injected failure")),
            Command::Panic => panic!("injected failure"),
            Command::Finish => ctx.stop(),
            Command::Work(duration) => {
                self.log("works");
                tokio::time::sleep(duration).await;
                self.log("worked");
            }
            Command::GetInstance(reply) => reply.send(self.instance),
            Command::Exec(script) => return script(ctx).await,
        }

        Ok(())
    }

    fn describe(command: &Command) -> &'static str {
        match command {
            Command::Record(_) => "Record",
            Command::Get(..) => "Get",
            Command::Block(..) => "Block",
            _ => "Other",
        }
    }

    async fn signal(&mut self, signal: Signal, _ctx: &mut Context<Self>) -> ActorResult {
        match signal {
            Signal::Terminated(terminated) => {
                self.log(format!(
                    "observes {} ended: {}",
                    terminated.path.name(),
                    terminated.reason
                ));
            }
            Signal::ChildRestarted {
                path, count: times, ..
            } => {
                self.log(format!("observes {} restarted: {times}", path.name()));
            }
            Signal::ChildStopped { path, reason } => {
                self.log(format!("observes {} stopped: {reason}", path.name()));
            }
            other => self.log(format!("observes {other:?}")),
        }

        Ok(())
    }

    async fn stopped(&mut self, reason: StopReason, _ctx: &mut Context<Self>) -> ActorResult {
        self.log(format!("ends, {reason}"));
        if !self.spec.stop_delay.is_zero() {
            tokio::time::sleep(self.spec.stop_delay).await;
        }

        self.log("ended");
        Ok(())
    }
}

/// Returns a constant 10 ms restart backoff without jitter.
pub(crate) fn short_backoff() -> Backoff {
    Backoff::exponential(ms(10)..=ms(10)).jitter(Jitter::None)
}

pub(crate) fn one_for_one() -> Strategy {
    Strategy::one_for_one().backoff(short_backoff())
}

pub(crate) fn one_for_all() -> Strategy {
    Strategy::one_for_all().backoff(short_backoff())
}

pub(crate) fn rest_for_one() -> Strategy {
    Strategy::rest_for_one().backoff(short_backoff())
}

pub(crate) fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(crate) fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Sleeps for `duration`. On a paused clock, all other tasks run until they are idle first.
pub(crate) async fn sleep(duration: Duration) {
    tokio::time::sleep(duration).await;
}

/// Runs all tasks until they are idle, by sleeping for 1 ms on the paused clock.
pub(crate) async fn settle() {
    sleep(ms(1)).await;
}

/// Polls `future` once and returns whether it is pending.
pub(crate) async fn is_pending<F: Future + Unpin>(future: &mut F) -> bool {
    std::future::poll_fn(|cx| Poll::Ready(Pin::new(&mut *future).poll(cx).is_pending())).await
}
