//! [`Supply`]: something of which there is only so much. A customer's money is one, and what the
//! shop has of an article.

use std::time::Duration;

use futures::FutureExt;
use greenroom::prelude::*;
use greenroom_protocols::event_sourcing::{EventSourced, Journaled};
use greenroom_protocols::saga::{IdempotencyKey, IdempotencyTable, ReceiverError};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

/// What is gone of a supply, and for which orders.
#[derive(Default, Serialize, Deserialize)]
pub struct InventoryState {
    reserved: u64,
    /// How often there was not enough, after which as much comes again as there was at first.
    restocks: u64,
    idempotency: IdempotencyTable<u64>,
}

#[derive(Serialize, Deserialize)]
pub enum Event {
    /// For an order, or refused to it for ever.
    Reserved(IdempotencyKey, Result<u64, String>),
    /// Since the order came to nothing.
    Released(IdempotencyKey),
}

impl EventSourced for InventoryState {
    type Event = Event;

    fn apply(&mut self, event: &Event) {
        let Self {
            reserved,
            restocks: deliveries,
            idempotency: receipts,
        } = self;
        // A receipt knows whether it has happened before, and none of this waits for anything.
        let applied = match event {
            Event::Reserved(key, result) => {
                let reserve = async {
                    match result {
                        Ok(delta) => *reserved += delta,
                        Err(_) => *deliveries += 1,
                    }
                    result.clone()
                };
                receipts.execute_once(key, reserve).now_or_never().map(drop)
            }
            Event::Released(key) => {
                let release = async |delta| {
                    *reserved -= delta;
                    Ok(())
                };
                receipts.compensate(key, release).now_or_never().map(drop)
            }
        };
        debug_assert!(applied.is_some(), "there is nothing to wait for");
    }
}

pub struct Inventory {
    /// How much there was at first.
    pub initial_amount: u64,
    pub state: Journaled<InventoryState>,
}

#[actor(pub, remote = "shop/supply@1")]
impl Inventory {
    #[started]
    async fn recover(&mut self) -> ActorResult {
        Ok(self.state.recover().await?)
    }

    /// Takes so much for an order, once; it is asked again where an answer was lost.
    #[message]
    async fn reserve(
        &mut self,
        key: IdempotencyKey,
        amount: u64,
        reply: Reply<Result<u64, ReceiverError>>,
    ) -> ActorResult {
        let state = self.state.state()?;
        let is_available = state.reserved + amount <= self.initial_amount * (1 + state.restocks);
        let result = match is_available {
            true => Ok(amount),
            false => Err("there is not so much left".to_owned()),
        };
        let state = self
            .state
            .append(Event::Reserved(key.clone(), result))
            .await?;
        reply.send(state.idempotency.outcome(&key));
        Ok(())
    }

    #[message]
    async fn release(&mut self, key: IdempotencyKey, reply: Reply<()>) -> ActorResult {
        self.state.append(Event::Released(key)).await?;
        reply.send(());
        Ok(())
    }

    /// Answers after a while, in which it does nothing else.
    #[message]
    async fn slow_ping(&mut self) {
        sleep(Duration::from_millis(1)).await;
    }

    /// How much is gone.
    #[message]
    fn reserved(&mut self, reply: Reply<u64>) -> ActorResult {
        reply.send(self.state.state()?.reserved);
        Ok(())
    }
}
