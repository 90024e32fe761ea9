//! [`Account`]: an event-sourced entity whose balance survives the loss of its node.

use greenroom::event_sourcing::{EventSourced, Journaled, OutboxBatch, OutboxMessage};
use greenroom::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Balance {
    pub cents: u64,
    /// The sum of all deposits, excluding transfers.
    pub deposited: u64,
}

#[derive(Serialize, Deserialize)]
pub enum Event {
    Deposited(u64),
    Sent(u64),
    Received(u64),
}

impl EventSourced for Balance {
    type Event = Event;

    fn apply(&mut self, event: &Event) {
        match event {
            Event::Deposited(cents) => {
                self.cents += cents;
                self.deposited += cents;
            }
            Event::Sent(cents) => self.cents -= cents,
            Event::Received(cents) => self.cents += cents,
        }
    }
}

/// An account entity, which can run on any node.
pub struct Account {
    pub balance: Journaled<Balance>,
}

#[actor(pub, remote = "example/account@1")]
impl Account {
    #[started]
    async fn recover(&mut self) -> ActorResult {
        Ok(self.balance.recover().await?)
    }

    #[message]
    fn balance(&mut self, reply: Reply<Balance>) -> ActorResult {
        reply.send(*self.balance.state()?);
        Ok(())
    }

    /// Deposits `cents` and replies with the new balance once the deposit is durable.
    #[message]
    async fn deposit(&mut self, cents: u64, reply: Reply<Balance>) -> ActorResult {
        reply.send(*self.balance.append(Event::Deposited(cents)).await?);
        Ok(())
    }

    /// Sends `cents` to the account `to`, and replies with whether the funds were sufficient. The
    /// transactional outbox applies the transfer exactly once despite failures.
    #[message]
    async fn transfer(&mut self, to: String, cents: u64, reply: Reply<bool>) -> ActorResult {
        let has_funds = self.balance.state()?.cents >= cents;
        if has_funds {
            let outbox = OutboxBatch::default().send("accounts", &to, &cents);
            self.balance
                .append_with_outbox(Event::Sent(cents), outbox)
                .await?;
        }
        reply.send(has_funds);
        Ok(())
    }

    #[message]
    async fn receive(&mut self, message: OutboxMessage) -> ActorResult {
        let (event, outbox) = (
            Event::Received(message.decode()?),
            OutboxBatch::consuming(&message),
        );
        self.balance.append_with_outbox(event, outbox).await?;
        Ok(())
    }
}
