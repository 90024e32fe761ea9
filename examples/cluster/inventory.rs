//! An event-sourced entity that holds a limited resource: an article's stock or a customer's funds.

use std::time::Duration;

use futures::FutureExt;
use greenroom::prelude::*;
use greenroom::saga::{IdempotencyKey, IdempotencyTable, ReceiverError};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

/// Initial funds of each customer and initial stock of each article.
const INITIAL_CUSTOMER_CENTS: u64 = 5_000_000;
const INITIAL_STOCK: u64 = 3_000;

const ARTICLE_PREFIX: &str = "article-";

/// Returns the key of the inventory that holds the stock of article `id`.
pub fn article(id: u32) -> String {
    format!("{ARTICLE_PREFIX}{id}")
}

/// Returns the key of the inventory that holds the funds of customer `id`.
pub fn customer(id: u32) -> String {
    format!("customer-{id}")
}

/// The reserved amount and the outcome of each reservation.
#[derive(Default, Serialize, Deserialize)]
pub struct InventoryState {
    reserved: u64,
    /// Number of rejected reservations. Each one triggers a restock by the initial amount.
    restocks: u64,
    /// A request ID would only recognize a repeat. The table also refuses a reservation that
    /// arrives after its release, and releases only what was reserved.
    idempotency: IdempotencyTable<u64>,
}

#[derive(Serialize, Deserialize)]
pub enum Event {
    /// The outcome of a reservation: the amount, or the reason for a permanent rejection.
    Reserved(IdempotencyKey, Result<u64, String>),
    /// A reservation was released because its order was compensated.
    Released(IdempotencyKey),
}

/// The reply to a reservation. A rejection must be stored too, which a plain `Err` would prevent.
#[derive(Serialize, Deserialize)]
pub struct Reservation(pub Result<u64, ReceiverError>);

pub struct Inventory {
    /// The amount available before any reservation or restock.
    initial_amount: u64,
}

impl Inventory {
    pub fn new(key: &str) -> Self {
        let initial_amount = if key.starts_with(ARTICLE_PREFIX) {
            INITIAL_STOCK
        } else {
            INITIAL_CUSTOMER_CENTS
        };
        Self { initial_amount }
    }
}

#[entity(pub, name = "inventories", state = InventoryState, event = Event)]
impl Inventory {
    fn apply(state: &mut InventoryState, event: &Event) {
        let InventoryState {
            reserved,
            restocks,
            idempotency,
        } = state;

        // The idempotency table ignores duplicates. These futures are always ready when first
        // polled.
        let is_applied = match event {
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
                    .is_some()
            }
            Event::Released(key) => {
                let release = async |delta: Option<u64>| {
                    *reserved -= delta.ok_or("the order saga never waits")?;
                    Ok(())
                };
                idempotency
                    .compensate(key, release)
                    .now_or_never()
                    .is_some()
            }
        };
        debug_assert!(is_applied, "applying an event must not suspend");
    }

    /// Reserves `amount`. Idempotent per `key`, because the saga retries if the reply is lost.
    #[message]
    fn reserve(
        &self,
        key: IdempotencyKey,
        amount: u64,
        ctx: &mut EntityContext<Self>,
    ) -> Reservation {
        let state = ctx.state();
        let capacity = self.initial_amount * (1 + state.restocks);
        let result = if state.reserved + amount <= capacity {
            Ok(amount)
        } else {
            Err("insufficient stock or funds".to_owned())
        };

        let state = ctx.persist(Event::Reserved(key.clone(), result));
        Reservation(state.idempotency.outcome(&key))
    }

    #[message]
    fn release(&self, key: IdempotencyKey, ctx: &mut EntityContext<Self>) {
        ctx.persist(Event::Released(key));
    }

    /// Occupies the entity for 1 ms before replying. Used by the flood fault.
    #[message]
    async fn slow_ping(&self) {
        sleep(Duration::from_millis(1)).await;
    }

    /// Replies with the total reserved amount.
    #[message]
    fn reserved(&self, ctx: &mut EntityContext<Self>) -> u64 {
        ctx.state().reserved
    }
}
