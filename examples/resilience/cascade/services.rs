//! Three services, each a pool of workers that wait for the one behind it: shop, orders, stock.

use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::{GuardedRef, PoolError};
use greenroom_resilience::shed::CodelConfig;
use greenroom_resilience::{Classification, Criticality, Pipeline, RetryConfig};
use tokio::time::sleep;

/// How long a client waits, and each service for the next.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// A request can't be served.
#[derive(Debug, Clone, Copy)]
pub struct RequestFailed;

/// What an answer of a service means to the policies around it: whoever says that it failed has
/// been refused further on, or has given up.
pub fn classify(result: &Result<(), RequestFailed>) -> Classification {
    match result {
        Ok(()) => Classification::Success,
        Err(RequestFailed) => Classification::Unknown,
    }
}

/// How a service calls the next one.
pub enum Downstream<M> {
    /// With a time-out, and again and again when it fails.
    Unguarded(Pool<M>),
    /// Through a pipeline.
    Guarded(GuardedRef<M>),
}

impl<M: Send + 'static> Downstream<M> {
    pub fn new(pool: &Pool<M>, with_policies: bool) -> Result<Self, Box<dyn std::error::Error>> {
        if !with_policies {
            return Ok(Self::Unguarded(pool.clone()));
        }
        // Repeats are a fifth of the calls at most, so that they never double an overload, and only
        // of what was refused before it was queued.
        let retry =
            RetryConfig::exponential(Duration::from_millis(20)..=Duration::from_millis(200));
        let pipeline = Pipeline::builder("next")
            .timeout(REQUEST_TIMEOUT)
            .retry(retry.max_attempts(2))
            .build()?;
        Ok(Self::Guarded(pool.guarded(&pipeline)))
    }

    pub async fn call<F>(
        &self,
        criticality: Criticality,
        make_message: F,
    ) -> Result<(), RequestFailed>
    where
        F: Fn(Criticality, Reply<Result<(), RequestFailed>>) -> M,
    {
        match self {
            Self::Unguarded(pool) => {
                for _ in 0..3 {
                    let request = pool
                        .ask(|reply| make_message(criticality, reply))
                        .timeout(REQUEST_TIMEOUT);
                    if let Ok(Ok(())) = request.await {
                        return Ok(());
                    }
                }
                Err(RequestFailed)
            }
            Self::Guarded(guarded) => {
                let request = guarded.ask(|reply| make_message(criticality, reply));
                let request = request.criticality(criticality).classify(classify);
                request.await.map_err(|_| RequestFailed)?
            }
        }
    }
}

/// Knows what there is; two workers of 20 ms a request serve 100 a second, and no more.
pub struct Stock;

#[actor(pub)]
impl Stock {
    #[message]
    async fn reserve(&mut self, _criticality: Criticality) -> Result<(), RequestFailed> {
        sleep(Duration::from_millis(20)).await;
        Ok(())
    }
}

/// Takes an order, which needs the stock.
pub struct Orders(Arc<Downstream<StockMsg>>);

#[actor(pub)]
impl Orders {
    #[message]
    async fn order(&mut self, criticality: Criticality) -> Result<(), RequestFailed> {
        sleep(Duration::from_millis(5)).await;
        self.0.call(criticality, StockMsg::Reserve).await
    }
}

/// What clients see.
pub struct Shop(Arc<Downstream<OrdersMsg>>);

#[actor(pub)]
impl Shop {
    #[message]
    async fn request(&mut self, criticality: Criticality) -> Result<(), RequestFailed> {
        self.0.call(criticality, OrdersMsg::Order).await
    }
}

/// Spawns the three, the last one first.
pub async fn spawn(
    system: &System,
    with_policies: bool,
) -> Result<Pool<ShopMsg>, Box<dyn std::error::Error>> {
    let stock = spawn_pool(system, "stock", 2, with_policies, || Stock).await?;
    let downstream = Arc::new(Downstream::new(&stock, with_policies)?);
    let orders = move || Orders(Arc::clone(&downstream));
    let orders = spawn_pool(system, "orders", 16, with_policies, orders).await?;
    let downstream = Arc::new(Downstream::new(&orders, with_policies)?);
    let shop = move || Shop(Arc::clone(&downstream));
    Ok(spawn_pool(system, "shop", 32, with_policies, shop).await?)
}

/// With policies, its mailboxes shed what waits longer than 40 ms while all of it does.
async fn spawn_pool<A: Actor>(
    system: &System,
    name: &str,
    workers: usize,
    shed_load: bool,
    factory: impl Fn() -> A + Send + Sync + 'static,
) -> Result<Pool<A::Msg>, PoolError> {
    let codel = CodelConfig::target(Duration::from_millis(40));
    system
        .pool(name, workers, factory)
        .routing(Routing::least_loaded())
        .mailbox(move |mailbox| match shed_load {
            true => mailbox.shed(codel),
            false => mailbox,
        })
        .await
}
