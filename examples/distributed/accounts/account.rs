//! [`Account`]: an event-sourced entity whose balance survives the loss of its node.

use greenroom::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Balance {
    pub cents: u64,
}

#[derive(Serialize, Deserialize)]
pub enum Event {
    Deposited(u64),
    Sent(u64),
    Received(u64),
}

/// An account entity, which can run on any node.
pub struct Account;

#[entity(pub, name = "accounts", state = Balance, event = Event)]
impl Account {
    fn apply(balance: &mut Balance, event: &Event) {
        match event {
            Event::Deposited(cents) | Event::Received(cents) => balance.cents += cents,
            Event::Sent(cents) => balance.cents -= cents,
        }
    }

    #[message]
    fn balance(&self, ctx: &mut EntityContext<Self>) -> Balance {
        *ctx.state()
    }

    /// Deposits `cents` and replies with the new balance once the deposit is durable.
    #[message]
    fn deposit(&self, cents: u64, ctx: &mut EntityContext<Self>) -> Balance {
        *ctx.persist(Event::Deposited(cents))
    }

    /// Sends `cents` to the account `to`, and replies with the new balance. The message is stored
    /// with the event, so the transfer takes effect exactly once despite failures.
    #[message]
    fn transfer(
        &self,
        to: String,
        cents: u64,
        ctx: &mut EntityContext<Self>,
    ) -> Result<Balance, String> {
        if ctx.state().cents < cents {
            return Err("insufficient funds".to_owned());
        }

        ctx.send::<Self>(&to).receive(cents);
        Ok(*ctx.persist(Event::Sent(cents)))
    }

    #[message]
    fn receive(&self, cents: u64, ctx: &mut EntityContext<Self>) {
        ctx.persist(Event::Received(cents));
    }
}
