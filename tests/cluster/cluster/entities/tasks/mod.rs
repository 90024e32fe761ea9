//! Tasks, their limits and stored retries, and the outcomes of messages and sagas.

mod deletion;
mod interruptions;
mod limits;
mod outcomes;
mod refusals;
mod restores;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::{BuildHasherDefault, DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use greenroom::durable::{
    DurableConfig, EntityRef, Schedule, StepError, Task, TaskError, TaskOutcome,
};
use greenroom::prelude::*;
use greenroom::resilience::{Backoff, Jitter};
use greenroom::saga::{SagaDefinition, SagaName, SagaSignal, Sagas, StepConfig, StepContext};
use greenroom::testkit::{SimulatedCluster, Simulation};
use greenroom::unstable::cluster::ClusterExt;
use greenroom::unstable::durable::EntityRuntime;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);

/// The delay between the three attempts of a task, a message or a step.
const BACKOFF: Duration = Duration::from_secs(10);

const TASK_BACKOFF: Backoff = Backoff::constant(BACKOFF).jitter(Jitter::None);

/// Waits for `PAID` for as many seconds as its input says, and returns its value.
const ORDERS: SagaName<u64, String> = SagaName::new("orders");

/// Calls the worker in its input before and after a step of 2 s, which refuses the ID `refuse`.
const VISITS: SagaName<u32> = SagaName::new("visits");

const PAID: SagaSignal<String> = SagaSignal::new("paid");

const NEVER_RAN: TaskError = TaskError::Cancelled {
    may_have_run: false,
};

type NamedOutcome = (String, Result<String, TaskError>);

/// Its order is the same in each run of a seed.
type Numbers = HashSet<u8, BuildHasherDefault<DefaultHasher>>;

type Outcomes = Vec<NamedOutcome>;

#[derive(Debug, Clone, Serialize, Deserialize)]
enum Action {
    /// Starts a task that behaves as this text says.
    Run(String),
    /// Like `Run`, without a name.
    RunUnnamed(String),
    Replace(String),
    /// Starts a task with one attempt, which takes this many seconds.
    RunOnce(u32),
    /// Like `Run`, for a task whose attempts have no limit.
    RunUnlimited(String),
    /// Starts a task with this key that takes 100 ms.
    RunLimited(String),
    Ask(String),
    StartSaga(String, u64),
    /// Starts one of the `VISITS` to this entity with this ID, and does not wait for its outcome.
    Visit(String),
    /// Sends these actions to the entity with this key.
    Send(u32, Vec<(String, Self)>),
    /// Sends a hash set, whose order differs each time, to an entity that passes it to a task.
    SendSet(u32),
    /// Like `RunUnnamed`, with the actions that follow its outcome.
    RunThen(String, Vec<(String, Self)>),
    /// Sets a timer for these actions, which fires after this many seconds.
    After(u32, Vec<(String, Self)>),
    /// Like `After`, for the next whole minute.
    NextMinute(Vec<(String, Self)>),
    /// Like `After`, for a periodic timer.
    Every(u32, Vec<(String, Self)>),
    /// Starts a task, a saga, a message and a timer, each with a part that depends on the clock.
    Stamped,
    /// Persists an event that is no outcome.
    Touch,
    /// Keeps the entity busy for 20 s.
    Block,
    Cancel,
    Delete,
}

/// What the tests see of the attempts on all nodes.
#[derive(Default)]
struct World {
    /// The time and the idempotency key of each attempt, by name.
    attempts: BTreeMap<String, Vec<(Instant, String)>>,
    /// The key and the start and end of each limited attempt that was not interrupted.
    spans: Vec<(String, Instant, Instant)>,
    /// The tasks without a limit that are in an attempt.
    running: BTreeSet<String>,
    refuses_outcomes: bool,
    sent_sets: u32,
}

/// Lists a task as running until it is dropped.
struct Running<'a>(&'a Mutex<World>, String);

impl<'a> Running<'a> {
    fn new(world: &'a Mutex<World>, name: &str) -> Self {
        world.lock().running.insert(name.to_owned());
        Self(world, name.to_owned())
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.lock().running.remove(&self.1);
    }
}

struct PanicOnDrop;

impl Drop for PanicOnDrop {
    fn drop(&mut self) {
        // This skips the panic hook, which would fail the simulation.
        std::panic::resume_unwind(Box::new("dropped"));
    }
}

#[derive(Clone, Default)]
struct Worker(Arc<Mutex<World>>);

#[entity(name = "workers", key = u32, state = Outcomes, event = NamedOutcome)]
impl Worker {
    fn apply(outcomes: &mut Outcomes, event: &Self::Event) {
        outcomes.push(event.clone());
    }

    fn note(&self, name: &str, key: &str) {
        let attempts = &mut self.0.lock().attempts;
        attempts
            .entry(name.to_owned())
            .or_default()
            .push((Instant::now(), key.to_owned()));
    }

    #[message]
    async fn act(&self, actions: Vec<(String, Action)>, ctx: &mut EntityContext<Self>) {
        for (name, action) in actions {
            match action {
                Action::Run(text) => ctx.run_named(&name).work(text).then().ended(name),
                Action::RunUnnamed(text) => ctx.run().work(text).then().ended(name),
                Action::Replace(text) => ctx.replace_task(&name).work(text).then().ended(name),
                Action::RunOnce(seconds) => ctx.run_named(&name).once(seconds).then().ended(name),
                Action::RunUnlimited(text) => {
                    ctx.run_named(&name).unlimited(text).then().ended(name)
                }
                Action::Send(key, actions) => ctx.send::<Self>(&key).act(actions),
                Action::After(seconds, actions) => {
                    ctx.set_timer(name, Schedule::after(seconds * SECOND))
                        .act(actions);
                }
                Action::NextMinute(actions) => {
                    let minute = ctx
                        .now()
                        .duration_since(UNIX_EPOCH)
                        .unwrap_or_default()
                        .as_secs()
                        / 60;
                    let next = UNIX_EPOCH + Duration::from_mins(minute + 1);
                    ctx.set_timer(name, Schedule::at(next)).act(actions);
                }
                Action::SendSet(key) => {
                    // The order of the items depends on the capacity.
                    let capacity = 100 << self.0.lock().sent_sets;
                    self.0.lock().sent_sets += 1;

                    let mut set =
                        Numbers::with_capacity_and_hasher(capacity, BuildHasherDefault::new());
                    set.extend(0..50);
                    ctx.send::<Self>(&key).take(set);
                }
                Action::RunThen(text, actions) => ctx.run().work(text).then().go_on(actions),
                Action::Every(seconds, actions) => {
                    let period = seconds * SECOND;
                    ctx.set_timer(name, Schedule::after(period).every(period))
                        .act(actions);
                }
                Action::Stamped => {
                    let stamp = format!("{:?}", ctx.now());
                    let task = || vec![(name.clone(), Action::Run("ok".into()))];
                    let touch = vec![(stamp.clone(), Action::Touch)];
                    let time = Schedule::at(ctx.now() + SECOND);

                    ctx.start_saga(VISITS, &stamp, ctx.key());
                    ctx.send::<Self>(&11).act([touch, task()].concat());
                    ctx.set_timer(name.clone(), time).act(task());
                    ctx.run().work(stamp);
                }
                Action::Touch => _ = ctx.persist((name, Ok("touched".to_owned()))),
                Action::RunLimited(key) => ctx.run_named(&name).limited(key).then().ended(name),
                Action::Ask(text) => ctx.ask::<Self>(&99).echo(text).then().ended(name),
                Action::StartSaga(id, seconds) => {
                    ctx.start_saga(ORDERS, &id, &seconds).then().ended(name)
                }
                Action::Visit(id) => _ = ctx.start_saga(VISITS, &id, ctx.key()),
                Action::Cancel => _ = ctx.cancel_task(name),
                Action::Block => sleep(20 * SECOND).await,
                Action::Delete => ctx.delete(),
            }
        }
    }

    #[message]
    async fn go_on(
        &self,
        actions: Vec<(String, Action)>,
        _outcome: TaskOutcome<String>,
        ctx: &mut EntityContext<Self>,
    ) {
        self.act(actions, ctx).await;
    }

    #[message]
    fn take(&self, set: Numbers, ctx: &mut EntityContext<Self>) {
        ctx.run().count(set);
    }

    #[task]
    async fn count(&self, _set: Numbers, task: Task) -> Result<(), StepError> {
        self.note("set", &task.idempotency_key);
        Ok(())
    }

    #[task(attempt_timeout = 2 * SECOND, max_attempts = 3, backoff = TASK_BACKOFF)]
    async fn work(&self, text: String, task: Task) -> Result<String, StepError> {
        self.note(&task.name, &task.idempotency_key);

        // Each attempt takes the next word, and the last one is repeated.
        let words = text.split(' ').take(task.attempt as usize);
        match words.last().unwrap_or_default() {
            "refuse" => Err(StepError::refused("no")),
            "confirm" => Err(StepError::confirmed_refusal("no")),
            "slow" => {
                sleep(SECOND).await;
                Ok(text)
            }
            "fail" => Err(StepError::unknown(task.attempt)),
            "flaky" if task.may_be_repeat => Err(StepError::unknown("down")),
            "hang" => std::future::pending().await,
            "panic" => {
                let _guard = PanicOnDrop;
                std::future::pending().await
            }
            "large" => Ok("x".repeat(2 << 20)),
            _ => Ok(text),
        }
    }

    #[task(attempt_timeout = 3_600 * SECOND)]
    async fn unlimited(&self, text: String, task: Task) -> Result<String, StepError> {
        let _running = Running::new(&self.0, &task.name);
        self.work(text, task).await
    }

    #[task(max_attempts = 1)]
    async fn once(&self, seconds: u32, task: Task) -> Result<String, StepError> {
        self.note(&task.name, &task.idempotency_key);
        sleep(seconds * SECOND).await;
        Ok("ok".to_owned())
    }

    #[task(max_concurrent = 3, key = tenant, max_per_key = 2)]
    async fn limited(&self, tenant: String, task: Task) -> Result<String, StepError> {
        self.note(&task.name, &task.idempotency_key);
        let start = Instant::now();
        sleep(SECOND / 10).await;
        self.0
            .lock()
            .spans
            .push((tenant.clone(), start, Instant::now()));

        Ok(tenant)
    }

    #[message]
    fn echo(&self, text: String) -> Result<Result<String, u32>, Failure> {
        self.note("message", "");
        match &*text {
            "fail" => Err(Failure::message("broken")),
            "large" => Ok(Ok("x".repeat(2 << 20))),
            "refuse" => Ok(Err(7)),
            _ => Ok(Ok(text)),
        }
    }

    #[message]
    fn ended(
        &self,
        name: String,
        outcome: TaskOutcome<String>,
        ctx: &mut EntityContext<Self>,
    ) -> Result<(), String> {
        let has_name = |task: &Task| task.name == name || task.name.starts_with('#');
        assert!(ctx.task().is_none_or(has_name));

        let result = match outcome {
            TaskOutcome::Done(value) => Ok(value),
            TaskOutcome::Refused(error @ (TaskError::Refused(_) | NEVER_RAN)) => Err(error),
            TaskOutcome::Refused(error)
            | TaskOutcome::Unknown(error @ (TaskError::Refused(_) | NEVER_RAN)) => {
                panic!("{error:?} has the wrong kind of outcome")
            }
            TaskOutcome::Unknown(error) => Err(error),
        };
        ctx.persist((name, result));
        match self.0.lock().refuses_outcomes {
            true => Err("not now".to_owned()),
            false => Ok(()),
        }
    }

    #[message]
    fn outcomes(&self, ctx: &mut EntityContext<Self>) -> Outcomes {
        ctx.state().clone()
    }
}

struct App {
    workers: DurableEntities<Worker>,
    orders: Sagas<u64, String>,
    visits: Sagas<u32>,
    runtime: EntityRuntime,
}

async fn setup(cluster: Cluster, worker: Worker) -> Result<App, Failure> {
    let observer = worker.clone();
    let check = move |step: StepContext<u64>| {
        observer.note("step", "");
        std::future::ready(
            (step.id() != "fail")
                .then_some(())
                .ok_or_else(|| StepError::unknown("down")),
        )
    };

    let steps = StepConfig::default().backoff(TASK_BACKOFF).max_attempts(3);

    let order = SagaDefinition::builder("order")
        .compensatable("check", [], check, async |_| Ok(()))
        .step_config("check", steps)
        .wait_for(PAID, ["check"], |seconds: &u64| {
            Duration::from_secs(*seconds)
        });

    let config = DurableConfig::default()
        .max_attempts(3)
        .backoff(TASK_BACKOFF)
        .max_running_tasks(8)
        .max_task_keys(5);

    let observer = worker.clone();
    let orders = cluster.sagas(ORDERS, order.build()?).await?;
    let workers = cluster.durable_with(config, move |_| worker.clone());
    let workers = workers.await?;

    Ok(App {
        orders,
        visits: cluster.sagas(VISITS, visit(&workers, observer)).await?,
        workers,
        runtime: cluster.entity_runtime().await?,
    })
}

fn visit(workers: &DurableEntities<Worker>, observer: Worker) -> SagaDefinition<u32> {
    let stay = async move |step: StepContext<u32>| {
        observer.note("stay", &step.idempotency_key().to_string());
        sleep(2 * SECOND).await;
        match step.id() {
            "refuse" => Err(StepError::refused("no")),
            _ => Ok(()),
        }
    };

    let key = |step: &StepContext<u32>| *step.input();
    let act = |name: &'static str, action: Action| {
        move |worker: &EntityRef<Worker>, _: &StepContext<u32>| {
            worker.act(vec![(name.to_owned(), action.clone())])
        }
    };
    let (enter, undo) = (act("enter", Action::Touch), act("undo", Action::Touch));
    let leave = act("leave", Action::Run("ok".to_owned()));

    let visit = SagaDefinition::builder("visit")
        .compensatable_on("enter", [], workers, key, enter, undo)
        .step_config("enter", StepConfig::default().max_compensation_attempts(2))
        .compensatable("stay", ["enter"], stay, async |_| Ok(()))
        .step_config("stay", StepConfig::default().max_attempts(2))
        .retriable_on("leave", ["stay"], workers, key, leave);
    visit.build().expect("the steps are valid")
}

struct Rig<'a> {
    sim: &'a SimulatedCluster<App>,
    world: &'a Arc<Mutex<World>>,
}

fn run(nodes: usize, seeds: u64, test: impl AsyncFn(Rig<'_>)) {
    let worker = Worker::default();
    let world = Arc::clone(&worker.0);
    Simulation::new(nodes, move |cluster| setup(cluster, worker.clone())).run(
        0..seeds,
        async |sim| {
            *world.lock() = World::default();
            test(Rig { sim, world: &world }).await;
        },
    );
}

impl Rig<'_> {
    /// Commits `actions` exactly once.
    async fn act<N: ToString>(&self, key: u32, actions: impl IntoIterator<Item = (N, Action)>) {
        let actions: Vec<_> = actions
            .into_iter()
            .map(|(name, action)| (name.to_string(), action))
            .collect();

        let mut hasher = DefaultHasher::new();
        format!("{:?}", actions[0]).hash(&mut hasher);
        let id = hasher.finish().to_string();

        let call = async |app: &App| {
            app.workers
                .get(&key)
                .act(actions.clone())
                .request_id(&id)
                .await
        };
        self.sim.retry(call).await;
    }

    fn attempts(&self, name: &str) -> usize {
        self.world.lock().attempts.get(name).map_or(0, Vec::len)
    }

    async fn deploy(&self) {
        let worker = Worker(Arc::clone(self.world));
        let setup = move |cluster| setup(cluster, worker.clone());
        self.sim.rolling_restart(setup).await;
    }

    /// Returns the outcomes that the entity `key` has handled, by name.
    async fn outcomes(&self, key: u32) -> Outcomes {
        let mut outcomes = self
            .sim
            .retry(async |app| app.workers.get(&key).outcomes().await)
            .await;
        outcomes.sort_by(|a, b| a.0.cmp(&b.0));

        outcomes
    }

    /// Checks how the text of each outcome of the entity 0 begins.
    async fn expect(&self, expected: &[&str]) {
        self.sim.settle().await;
        let outcomes = self.outcomes(0).await;
        assert_eq!(outcomes.len(), expected.len(), "{outcomes:?}");

        for ((name, outcome), expected) in outcomes.into_iter().zip(expected) {
            let text = format!(
                "{name}: {}",
                outcome.unwrap_or_else(|error| error.to_string())
            );
            assert!(text.starts_with(expected), "{text}");
        }
    }
}
