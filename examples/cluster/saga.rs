//! The order saga: reserves stock and funds, executes the payment at the bank and records a
//! shipment. If a reservation or the payment is rejected, the reservations are compensated.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use greenroom::durable::DurableEntities;
use greenroom::remote::ReconnectingRef;
use greenroom::resilience::pipeline::PipelineError;
use greenroom::resilience::{CircuitBreakerConfig, Pipeline, RetryConfig};
use greenroom::saga::{
    SagaConfig, SagaDefinition, StepConfig, StepContext, StepError, StepGraphError,
};

use crate::bank::{BankCalls as _, BankMsg};
use crate::inventory::{Inventory, InventoryCalls as _, article, customer};
use crate::order::Order;

/// The journal keyspace that holds one shipment record per completed order.
pub const SHIPMENTS_KEYSPACE: u8 = 16;

type Inventories = DurableEntities<Inventory>;
type StepFuture<R> = BoxFuture<'static, Result<R, StepError>>;

/// Builds the resilience pipeline for calls to the bank. Its circuit breaker opens at a failure
/// rate of 50%.
pub fn bank_pipeline() -> Result<Pipeline, PipelineError> {
    // By default, the open duration doubles until 10 trial calls succeed. A node has too few orders
    // for that between two faults, so each outage of the bank would take longer to recover from.
    let breaker = CircuitBreakerConfig::failure_rate(0.5).open_duration(Duration::from_secs(2));
    Pipeline::builder("bank")
        .timeout(Duration::from_secs(2))
        .retry(RetryConfig::exponential(
            Duration::from_millis(50)..=Duration::from_millis(500),
        ))
        .circuit_breaker(breaker)
        .attempt_timeout(Duration::from_millis(500))
        .idempotent()
        .build()
}

#[expect(
    clippy::needless_pass_by_value,
    reason = "`map_err` passes the error by value"
)]
fn unknown_outcome(error: impl ToString) -> StepError {
    StepError::Unknown(error.to_string())
}

/// Returns a step that reserves from an inventory. `select` maps the order to its key and the
/// amount.
fn reserve_step(
    inventories: &Inventories,
    select: fn(&Order) -> (String, u64),
) -> impl Fn(StepContext<Order>) -> StepFuture<u64> + use<> {
    let inventories = inventories.clone();
    move |ctx| {
        let (key, amount) = select(ctx.input());
        let step = ctx.idempotency_key().clone();
        let reservation = inventories.get(&key).reserve(step, amount);
        async move { Ok(reservation.await?.0?) }.boxed()
    }
}

fn release_step(
    inventories: &Inventories,
    select: fn(&Order) -> (String, u64),
) -> impl Fn(StepContext<Order>) -> StepFuture<()> + use<> {
    let inventories = inventories.clone();
    move |ctx| {
        let (key, _) = select(ctx.input());
        let release = inventories.get(&key).release(ctx.idempotency_key().clone());
        async move { Ok(release.await?) }.boxed()
    }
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
    let release = |is_upgraded| definition(is_upgraded, inventories, bank, pipeline);
    Ok(release(is_upgraded)?.with_previous_version(release(!is_upgraded)?))
}

fn definition(
    is_upgraded: bool,
    inventories: &Inventories,
    bank: &ReconnectingRef<BankMsg>,
    pipeline: &Pipeline,
) -> Result<SagaDefinition<Order>, StepGraphError> {
    let funds_dependency = is_upgraded.then_some("stock");
    // A short backoff lets orders resume soon after the bank recovers.
    let config = SagaConfig {
        steps: StepConfig {
            initial_backoff: Duration::from_millis(10),
            max_attempts: 15,
            ..StepConfig::default()
        },
        ..SagaConfig::default()
    };
    let stock = |order: &Order| (article(order.article), order.quantity);
    let funds = |order: &Order| (customer(order.customer), order.cents);
    let guarded_bank = {
        let (bank, pipeline) = (bank.clone(), pipeline.clone());
        async move || {
            let bank = bank.resolve().await.map_err(unknown_outcome)?;
            Ok::<_, StepError>(bank.guarded(&pipeline))
        }
    };
    let (pay_bank, resolve_bank) = (guarded_bank.clone(), guarded_bank);
    SagaDefinition::builder("order")
        .config(config)
        .compensatable(
            "stock",
            [],
            reserve_step(inventories, stock),
            release_step(inventories, stock),
        )
        .compensatable(
            "funds",
            funds_dependency,
            reserve_step(inventories, funds),
            release_step(inventories, funds),
        )
        .pivot(
            "payment",
            ["stock", "funds"],
            move |ctx: StepContext<Order>| {
                let (bank, key) = (pay_bank.clone(), ctx.idempotency_key().clone());
                async move {
                    let bank = bank().await?;
                    let paid = bank.pay(key, ctx.input().cents).await;
                    Ok(paid.map_err(unknown_outcome)??)
                }
            },
            move |ctx| {
                let (bank, key) = (resolve_bank.clone(), ctx.idempotency_key().clone());
                async move {
                    Ok(bank()
                        .await?
                        .resolve(key)
                        .await
                        .map_err(unknown_outcome)??)
                }
            },
        )
        .retriable("shipment", ["payment"], async |ctx: StepContext<Order>| {
            // Persisted atomically with the step's completion, so the record is written exactly
            // once.
            ctx.persist_with_step(SHIPMENTS_KEYSPACE, ctx.input().id, b"shipped".to_vec());
            Ok::<_, StepError>(())
        })
        .build()
}
