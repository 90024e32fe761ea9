//! [`Account`]: money that outlives the node that has it.

use greenroom::prelude::*;
use greenroom_protocols::events::{EventSourced, Journaled, Letter, Mail};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Balance {
    pub cents: u64,
    /// How much was ever paid in, whatever was sent to others or came from them.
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

/// One account, at whichever node it is.
pub struct Account {
    pub balance: Journaled<Balance>,
}

#[actor(pub, remote = "example/account@1")]
impl Account {
    #[started]
    async fn load(&mut self) -> ActorResult {
        Ok(self.balance.load().await?)
    }

    #[message]
    fn balance(&mut self, reply: Reply<Balance>) -> ActorResult {
        reply.send(*self.balance.state()?);
        Ok(())
    }

    /// Answered with the new balance, once it can't be lost any more.
    #[message]
    async fn deposit(&mut self, cents: u64, reply: Reply<Balance>) -> ActorResult {
        reply.send(*self.balance.append(Event::Deposited(cents)).await?);
        Ok(())
    }

    /// Sends money to another account, if there is so much. It arrives once, whatever fails.
    #[message]
    async fn transfer(&mut self, to: String, cents: u64, reply: Reply<bool>) -> ActorResult {
        let is_enough = self.balance.state()?.cents >= cents;
        if is_enough {
            let mail = Mail::default().tell("accounts", &to, &cents);
            self.balance.append_with(Event::Sent(cents), mail).await?;
        }
        reply.send(is_enough);
        Ok(())
    }

    #[message]
    async fn receive(&mut self, letter: Letter) -> ActorResult {
        let (event, mail) = (Event::Received(letter.read()?), Mail::taking(&letter));
        self.balance.append_with(event, mail).await?;
        Ok(())
    }
}
