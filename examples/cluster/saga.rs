//! What becomes of an order: its pieces and its money are taken, the bank pays, and it is sent. Or
//! all of that comes to nothing.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use greenroom::Entities;
use greenroom::remote::PeerRef;
use greenroom_protocols::saga::{
    InvalidDefinition, SagaConfig, SagaDefinition, StepContext, StepError,
};
use greenroom_resilience::pipeline::PipelineError;
use greenroom_resilience::{CircuitBreakerConfig, Pipeline, RetryConfig};

use crate::bank::{BankCalls as _, BankMsg};
use crate::inventory::{InventoryCalls as _, InventoryMsg};
use crate::order::Order;

/// On this shelf each order that was sent leaves a slip.
pub const SHIPMENTS_KEYSPACE: u8 = 16;

/// After this a supply is asked again: its node may be gone, and another one have it soon.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

type Inventories = Entities<u32, InventoryMsg>;
type StepFuture<R> = BoxFuture<'static, Result<R, StepError>>;

/// What is around each call of the bank. Once half of them fail, nobody asks it for a while.
pub fn bank_pipeline() -> Result<Pipeline, PipelineError> {
    Pipeline::builder("bank")
        .timeout(Duration::from_secs(2))
        .retry(RetryConfig::exponential(
            Duration::from_millis(50)..=Duration::from_millis(500),
        ))
        .circuit_breaker(CircuitBreakerConfig::failure_rate(0.5))
        .attempt_timeout(Duration::from_millis(500))
        .idempotent()
        .build()
}

#[expect(clippy::needless_pass_by_value, reason = "`map_err` gives it so")]
fn unknown_outcome(error: impl ToString) -> StepError {
    StepError::Unknown(error.to_string())
}

/// Takes something for an order: of which supply, and how much.
fn reserve_step(
    inventories: &Inventories,
    select: fn(&Order) -> (u32, u64),
) -> impl Fn(StepContext<Order>) -> StepFuture<u64> + use<> {
    let inventories = inventories.clone();
    move |ctx| {
        let (id, amount) = select(ctx.input());
        let (inventory, key) = (inventories.get(&id), ctx.idempotency_key().clone());
        async move {
            let inventory = inventory.map_err(unknown_outcome)?;
            Ok(inventory
                .reserve(key, amount)
                .timeout(ASK_TIMEOUT)
                .await??)
        }
        .boxed()
    }
}

fn release_step(
    inventories: &Inventories,
    select: fn(&Order) -> (u32, u64),
) -> impl Fn(StepContext<Order>) -> StepFuture<()> + use<> {
    let inventories = inventories.clone();
    move |ctx| {
        let (inventory, key) = (
            inventories.get(&select(ctx.input()).0),
            ctx.idempotency_key().clone(),
        );
        async move {
            let inventory = inventory.map_err(unknown_outcome)?;
            Ok(inventory.release(key).timeout(ASK_TIMEOUT).await?)
        }
        .boxed()
    }
}

/// That of the shop, or of its next release, which takes money once the pieces are there.
pub fn order_saga(
    is_upgraded: bool,
    articles: &Inventories,
    customers: &Inventories,
    bank: &PeerRef<BankMsg>,
    pipeline: &Pipeline,
) -> Result<SagaDefinition<Order>, InvalidDefinition> {
    let money_dependency = is_upgraded.then_some("pieces");
    // Soon after the bank is well again, orders go on.
    let config = SagaConfig {
        initial_backoff: Duration::from_millis(10),
        max_attempts: 15,
        ..SagaConfig::default()
    };
    let stock = |order: &Order| (order.article, order.quantity);
    let money = |order: &Order| (order.customer, order.cents);
    let guarded_bank = {
        let (bank, pipeline) = (bank.clone(), pipeline.clone());
        async move || {
            let bank = bank.resolve().await.map_err(unknown_outcome)?;
            Ok::<_, StepError>(bank.guarded(&pipeline))
        }
    };
    let (pay_bank, resolve_bank) = (guarded_bank.clone(), guarded_bank);
    let saga = SagaDefinition::builder("order")
        .config(config)
        .compensatable(
            "pieces",
            [],
            reserve_step(articles, stock),
            release_step(articles, stock),
        )
        .compensatable(
            "money",
            money_dependency,
            reserve_step(customers, money),
            release_step(customers, money),
        )
        .pivot(
            "payment",
            ["pieces", "money"],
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
        .retriable("slip", ["payment"], async |ctx: StepContext<Order>| {
            // It is written down together with the end of this step, so there is one.
            ctx.persist_with_step(SHIPMENTS_KEYSPACE, ctx.input().id, b"sent".to_vec());
            Ok::<_, StepError>(())
        })
        .build()?;
    Ok(match is_upgraded {
        false => saga,
        // What was begun before the upgrade goes on as it was.
        true => saga.with_previous_version(order_saga(false, articles, customers, bank, pipeline)?),
    })
}
