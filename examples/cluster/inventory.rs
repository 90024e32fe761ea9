//! An event-sourced entity that holds a limited resource: an article's stock or a customer's funds.

use std::time::Duration;

use futures::FutureExt;
use greenroom::event_sourcing::{EventSourced, Journaled};
use greenroom::prelude::*;
use greenroom::saga::{IdempotencyKey, IdempotencyTable, ReceiverError};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

/// The reserved amount and the outcome of each reservation.
#[derive(Default, Serialize, Deserialize)]
pub struct InventoryState {
    reserved: u64,
    /// Number of rejected reservations. Each one triggers a restock by the initial amount.
    restocks: u64,
    idempotency: IdempotencyTable<u64>,
}

#[derive(Serialize, Deserialize)]
pub enum Event {
    /// The outcome of a reservation: the amount, or the reason for a permanent rejection.
    Reserved(IdempotencyKey, Result<u64, String>),
    /// A reservation was released because its order was compensated.
    Released(IdempotencyKey),
}

impl EventSourced for InventoryState {
    type Event = Event;

    fn apply(&mut self, event: &Event) {
        let Self {
            reserved,
            restocks,
            idempotency,
        } = self;
        // The idempotency table ignores duplicates. These futures are always ready when first
        // polled.
        let applied = match event {
            Event::Reserved(key, result) => {
                let reserve = async {
                    match result {
                        Ok(delta) => *reserved += delta,
                        Err(_) => *restocks += 1,
                    }
                    result.clone()
                };
                idempotency
                    .execute_once(key, reserve)
                    .now_or_never()
                    .map(drop)
            }
            Event::Released(key) => {
                let release = async |delta| {
                    *reserved -= delta;
                    Ok(())
                };
                idempotency
                    .compensate(key, release)
                    .now_or_never()
                    .map(drop)
            }
        };
        debug_assert!(applied.is_some(), "applying an event must not suspend");
    }
}

pub struct Inventory {
    /// The amount available before any reservation or restock.
    pub initial_amount: u64,
    pub state: Journaled<InventoryState>,
}

#[actor(pub, remote = "shop/inventory@1")]
impl Inventory {
    #[started]
    async fn recover(&mut self) -> ActorResult {
        Ok(self.state.recover().await?)
    }

    /// Reserves `amount`. Idempotent per `key`, because the saga retries if the reply is lost.
    #[message]
    async fn reserve(
        &mut self,
        key: IdempotencyKey,
        amount: u64,
        reply: Reply<Result<u64, ReceiverError>>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        let state = self.state.state()?;
        let is_available = state.reserved + amount <= self.initial_amount * (1 + state.restocks);
        let result = match is_available {
            true => Ok(amount),
            false => Err("insufficient stock or funds".to_owned()),
        };
        // A sixth of all orders are for one article, which must not wait for each write in turn.
        let event = Event::Reserved(key.clone(), result);
        let outcome = |state: &InventoryState| state.idempotency.outcome(&key);
        Ok(self.state.submit(event, reply, outcome, ctx).await?)
    }

    #[message]
    async fn release(
        &mut self,
        key: IdempotencyKey,
        reply: Reply<()>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        let event = Event::Released(key);
        Ok(self.state.submit(event, reply, |_| (), ctx).await?)
    }

    /// Occupies the actor for 1 ms before replying. Used by the flood fault.
    #[message]
    async fn slow_ping(&mut self) {
        sleep(Duration::from_millis(1)).await;
    }

    /// Replies with the total reserved amount.
    #[message]
    async fn reserved(&mut self, reply: Reply<u64>) -> ActorResult {
        reply.send(self.state.flush().await?.reserved);
        Ok(())
    }
}
