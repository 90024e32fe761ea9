//! The actor that handles client requests on each node.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, select, try_join_all};
use greenroom::prelude::*;
use greenroom::saga::{SagaError, SagaOutcome, Sagas};
use greenroom::two_phase::{Coordinator, TransactionalTable};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::inventory::{Inventory, InventoryCalls as _, article, customer};
use crate::order::{ARTICLES, CUSTOMERS, Order};
use crate::saga::SHIPMENTS_KEYSPACE;
use crate::wallet::{self, AdjustBalance, INITIAL_CENTS};

/// The name under which each node publishes its gateway.
pub const GATEWAY: &str = "gateway";

/// Slightly above the default mailbox capacity. Each request takes 1 ms to handle.
const FLOOD_CONCURRENCY: usize = 1_100;

#[derive(Clone)]
pub struct Gateway {
    pub name: String,
    pub orders: Sagas<Order>,
    pub inventories: DurableEntities<Inventory>,
    pub coordinator: Coordinator,
    pub wallet: Arc<TransactionalTable<AdjustBalance>>,
    pub is_flooding: watch::Sender<bool>,
}

/// The total stock and funds reserved for orders.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reserved {
    /// Units reserved across all articles.
    pub quantity: u64,
    /// Cents reserved across all customers.
    pub cents: u64,
}

/// The reply to an order.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum OrderReply {
    Finished(SagaOutcome),
    /// The node is overloaded and has not submitted the order. Carries the time to wait.
    RetryAfter(Duration),
}

#[actor(pub, remote = "shop/gateway@1")]
impl Gateway {
    /// Runs the saga for `order`.
    #[message]
    fn order(
        &mut self,
        order: Order,
        reply: Reply<OrderReply>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        let orders = self.orders.clone();
        ctx.spawn_task(async move {
            match orders.run(order.id.to_string(), order).await {
                Ok(Ok(())) => reply.send(OrderReply::Finished(SagaOutcome::Completed)),
                Ok(Err(_)) => reply.send(OrderReply::Finished(SagaOutcome::Compensated)),
                Err(SagaError::Overloaded { retry_after }) => {
                    reply.send(OrderReply::RetryAfter(retry_after));
                }
                // Send no reply. The client retries, and the order ID deduplicates the saga.
                Err(_) => {}
            }
        })?;

        Ok(())
    }

    /// Transfers `cents` from this node's wallet to that of node `to` with two-phase commit.
    /// Replies whether the commit was confirmed.
    #[message]
    fn transfer(
        &mut self,
        to: String,
        cents: i64,
        reply: Reply<bool>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        let coordinator = self.coordinator.clone();
        let source = wallet::participant_key(&self.name);
        let target = wallet::participant_key(&to);

        ctx.spawn_task(async move {
            let result = coordinator
                .begin()
                .enlist(&source, &AdjustBalance(-cents))
                .enlist(&target, &AdjustBalance(cents))
                .commit()
                .await;
            reply.send(result.is_ok());
        })?;

        Ok(())
    }

    /// Returns the balance of this node's wallet, in cents.
    #[message]
    async fn wallet_balance(&mut self) -> i64 {
        // The table has no row before the first transfer, and one afterward.
        let rows = self.wallet.rows().await;
        rows.values().next().copied().unwrap_or(INITIAL_CENTS)
    }

    /// Starts or stops flooding the most popular article with requests.
    #[message]
    fn flood(&mut self, enable: bool, ctx: &mut Context<Self>) -> ActorResult {
        let popular = self.inventories.get(&article(1));
        let mut is_flooding = self.is_flooding.subscribe();

        let was_flooding = self.is_flooding.send_replace(enable);
        if enable && !was_flooding {
            ctx.spawn_task(async move {
                // Each loop sends its next request immediately, which keeps the mailbox full.
                let ask = async || while popular.slow_ping().await.is_ok() {};
                let asks = join_all((0..FLOOD_CONCURRENCY).map(|_| ask()));
                let stopped = is_flooding.wait_for(|active| !active);
                select(pin!(asks), pin!(stopped)).await;
            })?;
        }

        Ok(())
    }

    /// Replies with the number of shipment records in the cluster.
    #[message]
    async fn shipment_count(&mut self, reply: Reply<u64>) -> ActorResult {
        let shipments = self.orders.records(SHIPMENTS_KEYSPACE).await?;
        reply.send(shipments.len() as u64);
        Ok(())
    }

    /// Sums the reservations of all customers and articles in the cluster.
    #[message]
    fn total_reserved(&mut self, reply: Reply<Reserved>, ctx: &mut Context<Self>) -> ActorResult {
        let ask_all = |key: fn(u32) -> String, count: u32| {
            try_join_all((1..=count).map(|id| self.inventories.get(&key(id)).reserved()))
        };
        let quantities = ask_all(article, ARTICLES);
        let cents = ask_all(customer, CUSTOMERS);

        ctx.spawn_task(async move {
            let quantities = quantities.await;
            let cents = cents.await;

            // After a failure, the caller gets no reply and asks again.
            if let (Ok(quantities), Ok(cents)) = (quantities, cents) {
                reply.send(Reserved {
                    quantity: quantities.iter().sum(),
                    cents: cents.iter().sum(),
                });
            }
        })?;

        Ok(())
    }
}
