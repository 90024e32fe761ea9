//! [`Desk`]: where a node is asked for things from outside.

use std::pin::pin;
use std::sync::Arc;

use futures::future::{join_all, select, try_join_all};
use greenroom::Entities;
use greenroom::prelude::*;
use greenroom_protocols::journal::Journal;
use greenroom_protocols::saga::{End, Sagas};
use greenroom_protocols::two_phase::{Table, Transactions};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::order::{ARTICLES, CUSTOMERS, Order};
use crate::plan::SLIPS;
use crate::supply::{SupplyCalls as _, SupplyMsg};
use crate::till::{self, CENTS, Change};

/// What it is published as.
pub const DESK: &str = "desk";

/// More than a mailbox has room for, by a little: it takes a millisecond to answer each.
const FLOOD: usize = 1_100;

#[derive(Clone)]
pub struct Desk {
    pub name: String,
    pub orders: Sagas<Order>,
    pub articles: Entities<u32, SupplyMsg>,
    pub customers: Entities<u32, SupplyMsg>,
    pub bank: Transactions,
    pub till: Arc<Table<Change>>,
    /// In which the orders are, and their slips.
    pub journal: Journal,
    pub is_flooding: watch::Sender<bool>,
}

/// What is gone of everything.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Taken {
    /// That were taken, of all articles.
    pub pieces: u64,
    /// That were taken, of all customers.
    pub cents: u64,
}

#[actor(pub, remote = "shop/desk@1")]
impl Desk {
    /// Answers once the order has an end: whether it was sent.
    #[message]
    fn order(&mut self, order: Order, reply: Reply<bool>, ctx: &mut Context<Self>) -> ActorResult {
        let orders = self.orders.clone();
        ctx.spawn_task(async move {
            // Who gets no answer asks again, and it is the same order still.
            if let Ok(end) = orders.run(order.id.to_string(), order).await {
                reply.send(end == End::Completed);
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
        let (bank, own) = (self.bank.clone(), till::of(&self.name));
        ctx.spawn_task(async move {
            let transfer = bank.begin().ask(&own, &Change(-cents));
            let moved = transfer.ask(&till::of(&to), &Change(cents)).commit().await;
            reply.send(moved.is_ok());
        })?;
        Ok(())
    }

    /// What is in the till.
    #[message]
    async fn till(&mut self) -> i64 {
        self.till
            .rows()
            .await
            .values()
            .next()
            .copied()
            .unwrap_or(CENTS)
    }

    /// Asks the most popular article for more than it can answer, until it is told to stop.
    #[message]
    fn flood(&mut self, begins: bool, ctx: &mut Context<Self>) -> ActorResult {
        let article = self.articles.get(&1)?;
        let mut ends = self.is_flooding.subscribe();
        if !self.is_flooding.send_replace(begins) && begins {
            ctx.spawn_task(async move {
                // Each has another question as soon as one is answered, so its mailbox is full.
                let ask = async || while article.dawdle().await.is_ok() {};
                let asks = join_all((0..FLOOD).map(|_| ask()));
                select(pin!(asks), pin!(ends.wait_for(|it| !it))).await;
            })?;
        }
        Ok(())
    }

    /// How many slips this node has written.
    #[message]
    async fn slips(&mut self, reply: Reply<u64>) -> ActorResult {
        reply.send(self.journal.read_all(SLIPS).await?.len() as u64);
        Ok(())
    }

    /// Asks all customers and articles, wherever they are.
    #[message]
    fn taken(&mut self, reply: Reply<Taken>, ctx: &mut Context<Self>) -> ActorResult {
        let sum = async |of: Entities<u32, SupplyMsg>, count: u32| {
            let gone = (1..=count).map(async |which| of.get(&which).ok()?.gone().await.ok());
            let gone = try_join_all(gone.map(async |it| it.await.ok_or(()))).await;
            gone.map(|all| all.iter().sum())
        };
        let (articles, customers) = (self.articles.clone(), self.customers.clone());
        ctx.spawn_task(async move {
            let pieces: Result<u64, ()> = sum(articles, ARTICLES).await;
            if let (Ok(pieces), Ok(cents)) = (pieces, sum(customers, CUSTOMERS).await) {
                reply.send(Taken { pieces, cents });
            }
        })?;
        Ok(())
    }
}
