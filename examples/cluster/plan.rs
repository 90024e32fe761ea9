//! What becomes of an order: its pieces and its money are taken, the bank pays, and it is sent. Or
//! all of that comes to nothing.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use greenroom::Entities;
use greenroom::remote::PeerRef;
use greenroom_protocols::saga::{Call, InvalidDefinition, Plan, Settings, StepError};
use greenroom_resilience::pipeline::PipelineError;
use greenroom_resilience::{Breaker, Pipeline, Retry};

use crate::bank::{BankCalls as _, BankMsg};
use crate::order::Order;
use crate::supply::{SupplyCalls as _, SupplyMsg};

/// On this shelf each order that was sent leaves a slip.
pub const SLIPS: u8 = 16;

/// After this a supply is asked again: its node may be gone, and another one have it soon.
const PATIENCE: Duration = Duration::from_secs(1);

type Supplies = Entities<u32, SupplyMsg>;
type Done<R> = BoxFuture<'static, Result<R, StepError>>;

/// What is around each call of the bank. Once half of them fail, nobody asks it for a while.
pub fn policies() -> Result<Pipeline, PipelineError> {
    Pipeline::builder("bank")
        .timeout(Duration::from_secs(2))
        .retry(Retry::exponential(
            Duration::from_millis(50)..=Duration::from_millis(500),
        ))
        .circuit_breaker(Breaker::rate(0.5))
        .attempt_timeout(Duration::from_millis(500))
        .idempotent()
        .build()
}

#[expect(clippy::needless_pass_by_value, reason = "`map_err` gives it so")]
fn unknown(error: impl ToString) -> StepError {
    StepError::Unknown(error.to_string())
}

/// Takes something for an order: of which supply, and how much.
fn take(
    of: &Supplies,
    what: fn(&Order) -> (u32, u64),
) -> impl Fn(Call<Order>) -> Done<u64> + use<> {
    let of = of.clone();
    move |order| {
        let (which, amount) = what(order.input());
        let (supply, key) = (of.get(&which), order.key().clone());
        async move {
            let supply = supply.map_err(unknown)?;
            Ok(supply.take(key, amount).timeout(PATIENCE).await??)
        }
        .boxed()
    }
}

fn give_back(
    of: &Supplies,
    what: fn(&Order) -> (u32, u64),
) -> impl Fn(Call<Order>) -> Done<()> + use<> {
    let of = of.clone();
    move |order| {
        let (supply, key) = (of.get(&what(order.input()).0), order.key().clone());
        async move {
            let supply = supply.map_err(unknown)?;
            Ok(supply.give_back(key).timeout(PATIENCE).await?)
        }
        .boxed()
    }
}

/// That of the shop, or of its next release, which takes money once the pieces are there.
pub fn plan(
    is_next: bool,
    articles: &Supplies,
    customers: &Supplies,
    bank: &PeerRef<BankMsg>,
    policies: &Pipeline,
) -> Result<Plan<Order>, InvalidDefinition> {
    let before_money = is_next.then_some("pieces");
    // Soon after the bank is well again, orders go on.
    let settings = Settings {
        pause: Duration::from_millis(10),
        attempts: 15,
        ..Settings::default()
    };
    let pieces = |order: &Order| (order.article, order.pieces);
    let money = |order: &Order| (order.customer, order.cents);
    let calls = {
        let (bank, policies) = (bank.clone(), policies.clone());
        async move || {
            let bank = bank.resolve().await.map_err(unknown)?;
            Ok::<_, StepError>(bank.guarded(&policies))
        }
    };
    let (pays, settles) = (calls.clone(), calls);
    let plan = Plan::named("order")
        .settings(settings)
        .compensatable(
            "pieces",
            [],
            take(articles, pieces),
            give_back(articles, pieces),
        )
        .compensatable(
            "money",
            before_money,
            take(customers, money),
            give_back(customers, money),
        )
        .pivot(
            "payment",
            ["pieces", "money"],
            move |order: Call<Order>| {
                let (bank, key) = (pays.clone(), order.key().clone());
                async move {
                    let bank = bank().await?;
                    let paid = bank.pay(key, order.input().cents).await;
                    Ok(paid.map_err(unknown)??)
                }
            },
            move |order| {
                let (bank, key) = (settles.clone(), order.key().clone());
                async move { Ok(bank().await?.settle(key).await.map_err(unknown)??) }
            },
        )
        .retriable("slip", ["payment"], async |order: Call<Order>| {
            // It is written down together with the end of this step, so there is one.
            order.keep(SLIPS, order.input().id, b"sent".to_vec());
            Ok::<_, StepError>(())
        })
        .build()?;
    Ok(match is_next {
        false => plan,
        // What was begun before the upgrade goes on as it was.
        true => plan.after(self::plan(false, articles, customers, bank, policies)?),
    })
}
