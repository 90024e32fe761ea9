//! [`Desk`]: where a node is asked for things from outside.

use std::pin::pin;
use std::sync::Arc;

use futures::future::{join_all, select, try_join_all};
use greenroom::Entities;
use greenroom::prelude::*;
use greenroom_protocols::journal::Journal;
use greenroom_protocols::saga::{Orchestrator, SagaOutcome};
use greenroom_protocols::two_phase::{Coordinator, TransactionalTable};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::inventory::{InventoryCalls as _, InventoryMsg};
use crate::order::{ARTICLES, CUSTOMERS, Order};
use crate::saga::SHIPMENTS_KEYSPACE;
use crate::wallet::{self, AdjustBalance, INITIAL_CENTS};

/// What it is published as.
pub const GATEWAY: &str = "desk";

/// More than a mailbox has room for, by a little: it takes a millisecond to answer each.
const FLOOD_CONCURRENCY: usize = 1_100;

#[derive(Clone)]
pub struct Gateway {
    pub name: String,
    pub orders: Orchestrator<Order>,
    pub articles: Entities<u32, InventoryMsg>,
    pub customers: Entities<u32, InventoryMsg>,
    pub coordinator: Coordinator,
    pub wallet: Arc<TransactionalTable<AdjustBalance>>,
    /// In which the orders are, and their slips.
    pub journal: Journal,
    pub is_flooding: watch::Sender<bool>,
}

/// What is gone of everything.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reserved {
    /// That were taken, of all articles.
    pub quantity: u64,
    /// That were taken, of all customers.
    pub cents: u64,
}

#[actor(pub, remote = "shop/desk@1")]
impl Gateway {
    /// Answers once the order has an end: whether it was sent.
    #[message]
    fn order(&mut self, order: Order, reply: Reply<bool>, ctx: &mut Context<Self>) -> ActorResult {
        let orders = self.orders.clone();
        ctx.spawn_task(async move {
            // Who gets no answer asks again, and it is the same order still.
            if let Ok(outcome) = orders.run(order.id.to_string(), order).await {
                reply.send(outcome == SagaOutcome::Completed);
            }
        })?;
        Ok(())
    }

    /// Moves money from this node's till to that of another one.
    #[message]
    fn transfer(
        &mut self,
        to: String,
        cents: i64,
        reply: Reply<bool>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        let (coordinator, source) = (
            self.coordinator.clone(),
            wallet::participant_key(&self.name),
        );
        ctx.spawn_task(async move {
            let transfer = coordinator.begin().enlist(&source, &AdjustBalance(-cents));
            let result = transfer
                .enlist(&wallet::participant_key(&to), &AdjustBalance(cents))
                .commit()
                .await;
            reply.send(result.is_ok());
        })?;
        Ok(())
    }

    /// What is in the till.
    #[message]
    async fn wallet_balance(&mut self) -> i64 {
        self.wallet
            .rows()
            .await
            .values()
            .next()
            .copied()
            .unwrap_or(INITIAL_CENTS)
    }

    /// Asks the most popular article for more than it can answer, until it is told to stop.
    #[message]
    fn flood(&mut self, enable: bool, ctx: &mut Context<Self>) -> ActorResult {
        let article = self.articles.get(&1)?;
        let mut is_flooding = self.is_flooding.subscribe();
        if !self.is_flooding.send_replace(enable) && enable {
            ctx.spawn_task(async move {
                // Each has another question as soon as one is answered, so its mailbox is full.
                let ask = async || while article.slow_ping().await.is_ok() {};
                let asks = join_all((0..FLOOD_CONCURRENCY).map(|_| ask()));
                select(pin!(asks), pin!(is_flooding.wait_for(|active| !active))).await;
            })?;
        }
        Ok(())
    }

    /// How many slips this node has written.
    #[message]
    async fn shipment_count(&mut self, reply: Reply<u64>) -> ActorResult {
        reply.send(self.journal.read_all(SHIPMENTS_KEYSPACE).await?.len() as u64);
        Ok(())
    }

    /// Asks all customers and articles, wherever they are.
    #[message]
    fn total_reserved(&mut self, reply: Reply<Reserved>, ctx: &mut Context<Self>) -> ActorResult {
        let sum_reserved = async |entities: Entities<u32, InventoryMsg>, count: u32| {
            let amounts = (1..=count).map(async |id| entities.get(&id).ok()?.reserved().await.ok());
            let amounts = try_join_all(amounts.map(async |amount| amount.await.ok_or(()))).await;
            amounts.map(|values| values.iter().sum())
        };
        let (articles, customers) = (self.articles.clone(), self.customers.clone());
        ctx.spawn_task(async move {
            let quantity: Result<u64, ()> = sum_reserved(articles, ARTICLES).await;
            if let (Ok(quantity), Ok(cents)) = (quantity, sum_reserved(customers, CUSTOMERS).await)
            {
                reply.send(Reserved { quantity, cents });
            }
        })?;
        Ok(())
    }
}
