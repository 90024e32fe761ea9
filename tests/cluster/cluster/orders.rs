//! An order saga whose steps record every attempt, for the tests of takeover.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use greenroom::cluster::Cluster;
use greenroom::resilience::Backoff;
use greenroom::saga::{
    IdempotencyKey, SagaConfig, SagaDefinition, SagaError, SagaOutcome, Sagas, StepConfig,
    StepContext, StepError,
};
use parking_lot::Mutex;
use tokio::time::sleep;

/// The keyspace with one record per shipped order.
pub(crate) const SHIPMENTS: u8 = 16;

#[derive(Debug, Clone)]
pub(crate) struct Attempt {
    pub(crate) node: String,
    pub(crate) order: u64,
    pub(crate) action: &'static str,
    pub(crate) key: IdempotencyKey,
}

/// The services that the steps call. They outlive every node.
#[derive(Clone, Default)]
pub(crate) struct Services {
    pub(crate) attempts: Arc<Mutex<Vec<Attempt>>>,
    /// The actions whose attempts fail.
    pub(crate) failing: Arc<Mutex<BTreeSet<&'static str>>>,
    /// How long each attempt takes.
    pub(crate) latency: Duration,
    /// Replaces the default retention period.
    pub(crate) retention: Option<Duration>,
}

/// Returns the outcome of an order that is not cancelled.
pub(crate) const fn expected_outcome(order: u64) -> SagaOutcome {
    match order % 4 {
        3 => SagaOutcome::Compensated,
        _ => SagaOutcome::Completed,
    }
}

impl Services {
    pub(crate) fn set_failing(&self, actions: &[&'static str]) {
        *self.failing.lock() = actions.iter().copied().collect();
    }

    fn step(
        &self,
        node: &str,
        action: &'static str,
    ) -> impl Fn(StepContext<u64>) -> BoxFuture<'static, Result<(), StepError>> + Clone + use<>
    {
        let services = self.clone();
        let node = node.to_owned();
        move |step| {
            let order = *step.input();
            let services = services.clone();
            services.attempts.lock().push(Attempt {
                node: node.clone(),
                order,
                action,
                key: step.idempotency_key().clone(),
            });

            async move {
                sleep(services.latency).await;
                match action {
                    _ if services.failing.lock().contains(action) => {
                        return Err(StepError::Unknown("the service is down".to_owned()));
                    }
                    "pay" if expected_outcome(order) == SagaOutcome::Compensated => {
                        return Err(StepError::confirmed_refusal("insufficient funds"));
                    }
                    "ship" => step.persist_with_step(SHIPMENTS, order, Vec::new()),
                    _ => {}
                }

                Ok(())
            }
            .boxed()
        }
    }

    /// Returns the saga. The second release has one more step.
    pub(crate) fn definition(&self, node: &str, release: u32) -> SagaDefinition<u64> {
        let step = |action| self.step(node, action);
        let config = SagaConfig::default()
            .retention(self.retention.unwrap_or(Duration::from_hours(24)))
            .steps(
                StepConfig::default()
                    .max_attempts(u32::MAX)
                    .max_compensation_attempts(2)
                    .backoff(Backoff::exponential(
                        Duration::from_millis(2)..=Duration::from_secs(2),
                    )),
            );

        let order = SagaDefinition::builder("order")
            .config(config)
            .compensatable("reserve", [], step("reserve"), step("release"))
            .pivot("pay", ["reserve"], step("pay"), step("pay"))
            .retriable("ship", ["pay"], step("ship"));
        if release == 1 {
            return order.build().expect("a valid saga");
        }

        let order = order.retriable("notify", ["ship"], step("notify")).build();
        let order = order.expect("a valid saga");
        order.with_previous_version(self.definition(node, 1))
    }

    pub(crate) async fn orders(&self, cluster: &Cluster, release: u32) -> Sagas<u64> {
        let orders = cluster.sagas("orders", self.definition(cluster.node().name(), release));
        orders.await.expect("start the sagas")
    }

    /// Returns the orders for which `action` was attempted.
    pub(crate) fn attempted(&self, action: &str) -> BTreeSet<u64> {
        let attempts = self.attempts.lock();
        let attempts = attempts.iter().filter(|attempt| attempt.action == action);
        attempts.map(|attempt| attempt.order).collect()
    }

    /// Checks that each order has been one saga with keys of its own, and that no former owner has
    /// started a step. Returns the number of orders that have run on several nodes.
    pub(crate) fn check(&self) -> usize {
        let mut sagas = BTreeMap::new();
        let mut orders = BTreeMap::new();

        let mut owners = BTreeMap::new();
        let mut nodes = BTreeMap::<_, BTreeSet<_>>::new();
        let attempts = self.attempts.lock();
        for attempt in attempts.iter() {
            let Attempt { order, key, .. } = attempt;
            let saga = (&key.executor, key.saga);
            let first = *sagas.entry(order).or_insert(saga);
            assert_eq!(first, saga, "an order has two sagas: {attempt:?}");

            let first = *orders.entry(saga).or_insert(order);
            assert_eq!(first, order, "two orders share their keys: {attempt:?}");

            let owner = (key.epoch, &attempt.node);
            let last = owners.insert(&key.executor, owner).unwrap_or(owner);
            assert!(
                last == owner || last.0 < owner.0,
                "a former owner started a step after {last:?} took over: {attempt:?}"
            );

            nodes.entry(order).or_default().insert(&attempt.node);
        }

        nodes.values().filter(|nodes| nodes.len() > 1).count()
    }
}

/// Checks that exactly those of `started` that should complete have one shipment each.
pub(crate) async fn check_shipments(orders: &Sagas<u64>, started: impl IntoIterator<Item = u64>) {
    let shipments = orders.records(SHIPMENTS).await.expect("read the records");
    let shipped: Vec<_> = shipments.iter().map(|(order, _)| *order).collect();
    let completes = |order: &u64| expected_outcome(*order) == SagaOutcome::Completed;
    let expected: Vec<_> = started.into_iter().filter(completes).collect();
    assert_eq!(shipped, expected);
}

pub(crate) async fn start_all(orders: &Sagas<u64>, numbers: impl IntoIterator<Item = u64>) {
    let starts = numbers.into_iter();
    let starts = starts.map(|order| orders.start(order.to_string(), order));
    let started = futures::future::try_join_all(starts).await;
    started.expect("start the orders");
}

pub(crate) async fn run_order(orders: &Sagas<u64>, order: u64) -> Result<SagaOutcome, SagaError> {
    Ok(match orders.run(order.to_string(), order).await? {
        Ok(()) => SagaOutcome::Completed,
        Err(_) => SagaOutcome::Compensated,
    })
}
