//! Retries after a burst on a rate-limited service: jitter, `Retry-After` and parked timers.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::TryFutureExt;
use futures::future::try_join_all;
use greenroom::durable::{DurableConfig, Schedule};
use greenroom::prelude::*;
use greenroom::saga::{
    Aborted, SagaConfig, SagaDefinition, SagaName, Sagas, StepContext, StepError,
};
use greenroom::testkit::Simulation;
use greenroom::unstable::cluster::ClusterExt;
use greenroom_support::wait::eventually;
use tokio::time::{Instant, sleep};

use crate::shop::simulation;

const SECOND: Duration = Duration::from_secs(1);

/// The burst is 20 s of the service's capacity.
const BURST: usize = 400;
const CALLS_PER_SECOND: f64 = 20.0;

/// A healthy service with a token bucket, which refuses the excess.
#[derive(Clone)]
struct Service(Arc<Mutex<(f64, Instant)>>);

impl Service {
    fn new() -> Self {
        Self(Arc::new(Mutex::new((CALLS_PER_SECOND, Instant::now()))))
    }

    async fn call(self) -> Result<(), String> {
        sleep(Duration::from_millis(10)).await;
        let (tokens, at) = &mut *self.0.lock().expect("no caller panics");
        let refill = at.elapsed().as_secs_f64() * CALLS_PER_SECOND;
        *tokens = CALLS_PER_SECOND.min(*tokens + refill);
        *at = Instant::now();

        if *tokens < 1.0 {
            return Err("429 Too Many Requests".to_owned());
        }

        *tokens -= 1.0;
        Ok(())
    }
}

/// Stores whether its digest has been sent.
struct Customer(Service);

#[entity(name = "customers", key = usize, state = bool)]
impl Customer {
    #[message]
    fn sign_up(&self, ctx: &mut EntityContext<Self>) {
        ctx.set_timer("digest", Schedule::after(SECOND))
            .send_digest();
    }

    #[message]
    async fn send_digest(&self, ctx: &mut EntityContext<Self>) -> Result<(), String> {
        self.0.clone().call().await?;
        *ctx.state_mut() = true;
        Ok(())
    }

    #[message]
    fn order(&self, ctx: &mut EntityContext<Self>) {
        ctx.start_saga(SagaName::<_>::new("orders"), &ctx.key().to_string(), &());
    }

    #[message]
    fn has_digest(&self, ctx: &mut EntityContext<Self>) -> bool {
        *ctx.state()
    }
}

fn one_node<T: 'static>(setup: impl AsyncFn(Cluster) -> T + 'static) -> Simulation<T> {
    let simulation = simulation(1, setup).time_limit(1_000 * SECOND);
    simulation.configure(|_, builder| builder.toml("sharding.shard_count = 8"))
}

/// Starts the customers, and a timer for each.
async fn sign_up_all(cluster: &Cluster, config: DurableConfig) -> DurableEntities<Customer> {
    let service = Service::new();
    let customers = cluster.durable_with(config, move |_| Customer(service.clone()));
    let customers = customers.await.expect("start the customers");
    let calls = (0..BURST).map(|key| customers.get(&key).sign_up());
    try_join_all(calls).await.expect("all sign up");

    customers
}

/// Runs `count` sagas. An entity starts them, because `Sagas::run` would refuse most of a burst.
async fn run_all(cluster: &Cluster, orders: &Sagas<()>, count: usize) -> Vec<Result<(), Aborted>> {
    let customers = cluster.durable(|_| Customer(Service::new())).await;
    let customers = customers.expect("start the customers");
    let calls = (0..count).map(|key| customers.get(&key).order());
    try_join_all(calls).await.expect("all order");
    sleep(5 * SECOND).await;

    let results = (0..count).map(|id| orders.result(id.to_string()));
    try_join_all(results).await.expect("all sagas finish")
}

#[test]
fn burst_of_timers_parks_none() {
    one_node(async |_| ()).run(0..1, async |sim| {
        let cluster = sim.cluster(0).await;
        let customers = sign_up_all(&cluster, DurableConfig::default()).await;
        sleep(120 * SECOND).await;
        let reads = (0..BURST).map(|key| customers.get(&key).has_digest());
        assert_eq!(try_join_all(reads).await.unwrap(), [true; BURST]);
    });
}

#[test]
fn pages_of_parked_timers_have_each_one_once() {
    one_node(async |_| ()).run(0..1, async |sim| {
        let cluster = sim.cluster(0).await;
        let config = DurableConfig::default().max_attempts(1);
        let _customers = sign_up_all(&cluster, config).await;
        sleep(10 * SECOND).await;

        let runtime = cluster.entity_runtime().await.unwrap();
        let all = runtime.parked(BURST).await.unwrap();
        let mut paged = Vec::new();
        assert!(all.len() > BURST / 2, "{} are parked", all.len());

        let mut page = runtime.parked(7).await.unwrap();
        while let Some(last) = page.last().map(|message| message.id.clone()) {
            paged.append(&mut page);
            if paged.len() % 2 == 0 {
                assert!(runtime.discard_parked(&last).await.unwrap());
            }
            page = runtime.parked_after(Some(&last), 7).await.unwrap();
        }

        assert_eq!(paged, all);
        let discards = all
            .iter()
            .map(|message| runtime.discard_parked(&message.id));
        try_join_all(discards).await.unwrap();
    });
}

#[test]
fn burst_of_sagas_compensates_at_most_a_tenth() {
    let setup = async |cluster: Cluster| {
        let service = Service::new();
        let reserve = move |_| service.clone().call().map_err(StepError::Unknown);
        let order = SagaDefinition::builder("order");
        let order = order.compensatable("reserve", [], reserve, async |_| Ok(()));
        cluster
            .sagas("orders", order.build().unwrap())
            .await
            .unwrap()
    };

    one_node(setup).run(0..1, async |sim| {
        let orders = sim.node(0).await;
        let cluster = sim.cluster(0).await;
        let results = run_all(&cluster, &orders, BURST).await;
        let compensated = results.iter().filter(|result| result.is_err()).count();
        assert!(compensated <= BURST / 10, "{compensated} are compensated");
    });
}

/// The times of the calls of one handler, by saga.
type Calls = Arc<Mutex<BTreeMap<String, Vec<Instant>>>>;

/// Asks each saga to repeat its first call after `delay`.
fn throttle(calls: &Calls, step: &StepContext<()>, delay: Duration) -> Result<(), StepError> {
    let mut calls = calls.lock().expect("no handler panics");
    let times = calls.entry(step.id().to_owned()).or_default();
    times.push(Instant::now());

    match times.len() {
        1 => Err(StepError::retry_after(delay, "429 Too Many Requests")),
        _ => Ok(()),
    }
}

#[test]
fn steps_and_compensations_wait_for_retry_after_and_return_spread_out() {
    let setup = async |cluster: Cluster| {
        let calls = [Calls::default(), Calls::default()];
        let [reserve, release] = calls
            .clone()
            .map(|calls| move |step: StepContext<()>| ready(throttle(&calls, &step, 10 * SECOND)));

        let decline = async |_| Err::<(), _>(StepError::refused("declined"));
        let order = SagaDefinition::builder("order")
            .compensatable("reserve", [], reserve, release)
            .compensatable("charge", ["reserve"], decline, async |_| Ok(()));
        let orders = cluster.sagas("orders", order.build().unwrap()).await;
        (orders.unwrap(), calls)
    };

    one_node(setup).run(0..1, async |sim| {
        let (orders, calls) = &*sim.node(0).await;
        run_all(&sim.cluster(0).await, orders, 50).await;

        for calls in calls {
            let calls = calls.lock().unwrap();
            let pauses = calls.values().map(|call| (call[1] - call[0]).as_secs());
            let pauses: BTreeSet<_> = pauses.filter(|pause| *pause != 15).collect();
            assert_eq!(pauses, (10..15).collect());
        }
    });
}

#[test]
fn endless_retry_after_holds_up_neither_the_deadline_nor_a_cancellation() {
    let setup = async |cluster: Cluster| {
        let config = SagaConfig::default().deadline(60 * SECOND);
        let calls = Calls::default();
        let shared = Arc::clone(&calls);
        let reserve = move |step| ready(throttle(&shared, &step, Duration::MAX));
        let order = SagaDefinition::builder("order").config(config);
        let order = order.compensatable("reserve", [], reserve, async |_| Ok(()));
        let orders = cluster.sagas("orders", order.build().unwrap()).await;
        (orders.unwrap(), calls)
    };

    one_node(setup).run(0..1, async |sim| {
        let (orders, calls) = &*sim.node(0).await;
        let cancel = async {
            eventually("both have called", async || {
                calls.lock().unwrap().len() == 2
            })
            .await;
            orders.cancel("0").await.unwrap();
        };

        let cluster = sim.cluster(0).await;
        let (results, ()) = tokio::join!(biased; run_all(&cluster, orders, 2), cancel);
        assert_eq!(results, [Err(Aborted::Cancelled), Err(Aborted::Deadline)]);
    });
}
