//! The shop, order and stock services. Each is a worker pool that calls the next one in the chain.

use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::resilience::shed::CodelConfig;
use greenroom::resilience::{Classification, Criticality, Pipeline, RetryConfig};
use greenroom::{GuardedRef, PoolError};
use tokio::time::sleep;

/// The timeout of a client request, and of each call from one service to the next.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether the services protect themselves with resilience policies.
#[derive(Clone, Copy, PartialEq)]
pub enum Policies {
    Off,
    On,
}

/// The error for a request that could not be served.
#[derive(Debug, Clone, Copy)]
pub struct RequestFailed;

/// Classifies a service's reply for the pipeline. A failure means that a downstream call was
/// rejected or timed out, so the outcome is unknown.
pub fn classify(result: &Result<(), RequestFailed>) -> Classification {
    match result {
        Ok(()) => Classification::Success,
        Err(RequestFailed) => Classification::Unknown,
    }
}

/// A client for the next service in the chain.
pub enum Downstream<M> {
    /// Makes up to three attempts, each with a timeout and without backoff.
    Unguarded(Pool<M>),
    /// Calls through a resilience pipeline.
    Guarded(GuardedRef<M>),
}

impl<M: Send + 'static> Downstream<M> {
    pub fn new(pool: &Pool<M>, policies: Policies) -> Result<Self, Box<dyn std::error::Error>> {
        if policies == Policies::Off {
            return Ok(Self::Unguarded(pool.clone()));
        }

        // The retry budget limits retries to 20% of calls, so they cannot double an overload. Only
        // requests that were refused before being queued are retried.
        let retry =
            RetryConfig::exponential(Duration::from_millis(20)..=Duration::from_millis(200));
        let pipeline = Pipeline::builder("next")
            .timeout(REQUEST_TIMEOUT)
            .retry(retry.max_attempts(2))
            .non_idempotent()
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
            Self::Guarded(guarded) => guarded
                .ask(|reply| make_message(criticality, reply))
                .criticality(criticality)
                .classify(classify)
                .await
                .map_err(|_| RequestFailed)?,
        }
    }
}

/// The bottleneck: two workers that take 20 ms per request serve at most 100 requests/s.
pub struct Stock;

#[actor(pub)]
impl Stock {
    #[message]
    async fn reserve(&mut self, _criticality: Criticality) -> Result<(), RequestFailed> {
        sleep(Duration::from_millis(20)).await;
        Ok(())
    }
}

/// The order service, which reserves stock for each order.
pub struct Orders {
    stock: Arc<Downstream<StockMsg>>,
}

#[actor(pub)]
impl Orders {
    #[message]
    async fn order(&mut self, criticality: Criticality) -> Result<(), RequestFailed> {
        sleep(Duration::from_millis(5)).await;
        self.stock.call(criticality, StockMsg::Reserve).await
    }
}

/// The front end that clients call.
pub struct Shop {
    orders: Arc<Downstream<OrdersMsg>>,
}

#[actor(pub)]
impl Shop {
    #[message]
    async fn request(&mut self, criticality: Criticality) -> Result<(), RequestFailed> {
        self.orders.call(criticality, OrdersMsg::Order).await
    }
}

/// Spawns the three services in dependency order and returns the shop.
pub async fn spawn(
    system: &System,
    policies: Policies,
) -> Result<Pool<ShopMsg>, Box<dyn std::error::Error>> {
    let stock = spawn_pool(system, "stock", 2, policies, || Stock).await?;

    let stock_client = Arc::new(Downstream::new(&stock, policies)?);
    let new_orders = move || Orders {
        stock: Arc::clone(&stock_client),
    };
    let orders = spawn_pool(system, "orders", 16, policies, new_orders).await?;

    let orders_client = Arc::new(Downstream::new(&orders, policies)?);
    let new_shop = move || Shop {
        orders: Arc::clone(&orders_client),
    };
    Ok(spawn_pool(system, "shop", 32, policies, new_shop).await?)
}

/// Spawns a worker pool. With policies, its mailboxes use CoDel to shed messages while the queueing
/// delay stays above 40 ms.
async fn spawn_pool<A: Actor>(
    system: &System,
    name: &str,
    workers: usize,
    policies: Policies,
    factory: impl Fn() -> A + Send + Sync + 'static,
) -> Result<Pool<A::Msg>, PoolError> {
    let codel = CodelConfig::target(Duration::from_millis(40));
    system
        .pool(name, workers, factory)
        .routing(Routing::least_loaded())
        .mailbox(move |mailbox| match policies {
            Policies::On => mailbox.shed(codel),
            Policies::Off => mailbox,
        })
        .await
}
