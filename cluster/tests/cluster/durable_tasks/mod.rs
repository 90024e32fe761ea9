//! Tasks, their limits and stored retries, and the outcomes of messages and sagas.

mod limits;
mod outcomes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use greenroom::durable::{DurableConfig, StepError, Task, TaskError};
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

const PAID: SagaSignal<String> = SagaSignal::new("paid");

type NamedOutcome = (String, Result<String, TaskError>);

type Outcomes = Vec<NamedOutcome>;

#[derive(Debug, Clone, Serialize, Deserialize)]
enum Action {
    /// Starts a task that behaves as this text says.
    Run(String),
    /// Starts a task with this key that takes 100 ms.
    RunLimited(String),
    Ask(String),
    StartSaga(String, u64),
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
    refuses_outcomes: bool,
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
                Action::Run(text) => ctx.run(&name).work(text).then().ended(name),
                Action::RunLimited(key) => ctx.run(&name).limited(key).then().ended(name),
                Action::Ask(text) => ctx.ask::<Self>(&99).echo(text).then().ended(name),
                Action::StartSaga(id, seconds) => {
                    ctx.start_saga(ORDERS, &id, &seconds).then().ended(name)
                }
                Action::Cancel => _ = ctx.cancel_task(name),
                Action::Block => sleep(20 * SECOND).await,
                Action::Delete => ctx.delete(),
            }
        }
    }

    #[task(attempt_timeout = 2 * SECOND, max_attempts = 3, backoff = TASK_BACKOFF)]
    async fn work(&self, text: String, task: Task) -> Result<String, StepError> {
        self.note(&task.name, &task.idempotency_key);
        match &*text {
            "refuse" => Err(StepError::refused("no")),
            "fail" => Err(StepError::unknown(task.attempt)),
            "hang" => std::future::pending().await,
            "panic" => {
                let _guard = PanicOnDrop;
                std::future::pending().await
            }
            "large" => Ok("x".repeat(2 << 20)),
            _ => Ok(text),
        }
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
        outcome: Result<String, TaskError>,
        ctx: &mut EntityContext<Self>,
    ) -> Result<(), String> {
        assert!(ctx.task().is_none_or(|task| task.name == name));

        ctx.persist((name, outcome));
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

    Ok(App {
        orders: cluster.sagas(ORDERS, order.build()?).await?,
        workers: cluster
            .durable_with(config, move |_| worker.clone())
            .await?,
        runtime: cluster.entity_runtime().await?,
    })
}

struct Rig<'a> {
    sim: &'a SimulatedCluster<App>,
    world: &'a Mutex<World>,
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

        let id = format!("{:?}", actions[0]);
        let call = async |app: &App| {
            app.workers
                .get(&key)
                .act(actions.clone())
                .request_id(&id)
                .await
        };
        self.sim.retry(call).await;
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
