//! The order saga: reserves stock and funds, executes the payment at the bank and records a
//! shipment. If a reservation or the payment is rejected, the reservations are compensated.

use std::time::Duration;

use greenroom::durable::DurableEntities;
use greenroom::remote::ReconnectingRef;
use greenroom::resilience::Backoff;
use greenroom::resilience::{CircuitBreakerConfig, ConfigError, Pipeline, RetryConfig};
use greenroom::saga::{
    SagaConfig, SagaDefinition, StepConfig, StepContext, StepError, StepGraphError,
};

use crate::bank::{BankCalls as _, BankMsg};
use crate::inventory::{Inventory, InventoryCalls as _, Reservation, article, customer};
use crate::order::Order;

/// The journal keyspace that holds one shipment record per completed order.
pub const SHIPMENTS_KEYSPACE: u8 = 16;

type Inventories = DurableEntities<Inventory>;
type Step = StepContext<Order>;

/// Returns the key of an inventory, and the amount that an order takes from it.
type Select = fn(&Order) -> (String, u64);

/// Builds the resilience pipeline for calls to the bank. Its circuit breaker opens at a failure
/// rate of 50%.
pub fn bank_pipeline() -> Result<Pipeline, ConfigError> {
    // By default, the open duration doubles until 10 trial calls succeed. A node has too few orders
    // for that between two faults, so each outage of the bank would take longer to recover from.
    let breaker = CircuitBreakerConfig::failure_rate(0.5).open_duration(Duration::from_secs(2));
    let backoff = Duration::from_millis(50)..=Duration::from_millis(500);

    Pipeline::builder("bank")
        .timeout(Duration::from_secs(2))
        .retry(RetryConfig::exponential(backoff))
        .circuit_breaker(breaker)
        .attempt_timeout(Duration::from_millis(500))
        .idempotent()
        .build()
}

/// Builds the order saga. The old release reserves stock and funds concurrently. The new release
/// (`is_upgraded`) reserves the stock first.
///
/// Sagas move between nodes, so each release can also continue the sagas of the other one. A real
/// service ships the new steps one release before it starts sagas with them.
pub fn order_saga(
    is_upgraded: bool,
    inventories: &Inventories,
    bank: &ReconnectingRef<BankMsg>,
    pipeline: &Pipeline,
) -> Result<SagaDefinition<Order>, StepGraphError> {
    let own_release = definition(is_upgraded, inventories, bank, pipeline)?;
    let other_release = definition(!is_upgraded, inventories, bank, pipeline)?;
    Ok(own_release.with_previous_version(other_release))
}

fn definition(
    is_upgraded: bool,
    inventories: &Inventories,
    bank: &ReconnectingRef<BankMsg>,
    pipeline: &Pipeline,
) -> Result<SagaDefinition<Order>, StepGraphError> {
    // A short backoff lets orders resume soon after the bank recovers.
    let delays = Duration::from_millis(10)..=Duration::from_secs(120);
    let config = SagaConfig::default().steps(
        StepConfig::default()
            .backoff(Backoff::exponential(delays))
            .max_attempts(15),
    );

    let stock = |order: &Order| (article(order.article), order.quantity);
    let funds = |order: &Order| (customer(order.customer), order.cents);

    let reserve = |select: Select| {
        let inventories = inventories.clone();
        async move |ctx: Step| {
            let (key, amount) = select(ctx.input());
            let step = ctx.idempotency_key().clone();
            let Reservation(outcome) = inventories.get(&key).reserve(step, amount).await?;
            Ok(outcome?)
        }
    };

    let release = |select: Select| {
        let inventories = inventories.clone();
        async move |ctx: Step| {
            let (key, _) = select(ctx.input());
            let step = ctx.idempotency_key().clone();
            Ok(inventories.get(&key).release(step).await?)
        }
    };

    let bank = bank.clone();
    let pipeline = pipeline.clone();
    let connect = async move || {
        let bank = bank.resolve().await.map_err(StepError::unknown)?;
        Ok::<_, StepError>(bank.guarded(&pipeline))
    };

    let pay = {
        let connect = connect.clone();
        async move |ctx: Step| {
            let bank = connect().await?;
            let key = ctx.idempotency_key().clone();
            let outcome = bank
                .pay(key, ctx.input().cents)
                .await
                .map_err(StepError::unknown)?;
            Ok(outcome?)
        }
    };

    let resolve = async move |ctx: Step| {
        let bank = connect().await?;
        let key = ctx.idempotency_key().clone();
        let outcome = bank.resolve(key).await.map_err(StepError::unknown)?;
        Ok(outcome?)
    };

    let funds_dependency = is_upgraded.then_some("stock");
    SagaDefinition::builder("order")
        .config(config)
        .compensatable("stock", [], reserve(stock), release(stock))
        .compensatable("funds", funds_dependency, reserve(funds), release(funds))
        .pivot("payment", ["stock", "funds"], pay, resolve)
        .retriable("shipment", ["payment"], async |ctx| {
            // Persisted atomically with the step's completion, so the record is written exactly
            // once.
            ctx.persist_with_step(SHIPMENTS_KEYSPACE, ctx.input().id, b"shipped".to_vec());
            Ok::<_, StepError>(())
        })
        .build()
}
