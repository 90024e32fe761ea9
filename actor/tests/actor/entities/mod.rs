//! Instances that go when they have nothing to do, and come back with the next message.

mod keys;
mod limits;
mod passivate;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::{ActorInfo, ActorState, Entities};
use parking_lot::Mutex;

/// What the accounts of one test leave behind, and what happened to them.
#[derive(Clone, Default)]
struct Bank {
    balances: Arc<Mutex<BTreeMap<String, u64>>>,
    log: Arc<Mutex<Vec<String>>>,
}

impl Bank {
    fn balance(&self, owner: &str) -> u64 {
        self.balances.lock().get(owner).copied().unwrap_or_default()
    }

    fn record(&self, line: String) {
        self.log.lock().push(line);
    }

    fn log(&self) -> Vec<String> {
        self.log.lock().clone()
    }

    fn account(&self, owner: &str) -> Account {
        Account {
            owner: owner.to_owned(),
            balance: 0,
            bank: self.clone(),
        }
    }
}

/// Loads its balance when it starts, and stores it before it answers.
struct Account {
    owner: String,
    balance: u64,
    bank: Bank,
}

#[actor]
impl Account {
    #[started]
    fn load(&mut self) -> ActorResult {
        self.bank.record(format!("{} comes", self.owner));
        if self.owner == "cursed" {
            return Err(Failure::message("it never starts"));
        }
        self.balance = self.bank.balance(&self.owner);
        Ok(())
    }

    #[stopped]
    fn on_stop(&mut self, reason: StopReason) {
        self.bank.record(format!("{} goes: {reason}", self.owner));
    }

    #[message]
    fn deposit(&mut self, amount: u64) -> u64 {
        self.balance += amount;
        let mut balances = self.bank.balances.lock();
        balances.insert(self.owner.clone(), self.balance);
        self.balance
    }

    /// Is to go as soon as it has nothing to do.
    #[message]
    fn passivate(&mut self, ctx: &mut Context<Self>) {
        ctx.passivate();
    }

    /// Deposits after a while, and is to go meanwhile.
    #[message]
    fn deposit_later(
        &mut self,
        amount: u64,
        reply: Reply<u64>,
        ctx: &mut Context<Self>,
    ) -> ActorResult {
        let delay = tokio::time::sleep(Duration::from_secs(1));
        ctx.pipe_to_self(delay, move |_| AccountMsg::CompleteDeposit(amount, reply))?;
        ctx.passivate();
        Ok(())
    }

    #[message]
    fn complete_deposit(&mut self, amount: u64, reply: Reply<u64>) {
        reply.send(self.deposit(amount));
    }

    #[message]
    fn fail(&mut self) -> ActorResult {
        Err(Failure::message("told to"))
    }

    #[message]
    fn close(&mut self, ctx: &mut Context<Self>) {
        ctx.stop();
    }
}

async fn spawn_accounts(system: &System, bank: &Bank) -> Entities<String, AccountMsg> {
    let bank = bank.clone();
    let accounts = system.entities("accounts", move |owner: &String| bank.account(owner));
    accounts.await.expect("the name is free")
}

fn actor_info(system: &System, path: &str) -> Option<ActorInfo> {
    let snapshot = system.inspect();
    snapshot
        .actors
        .into_iter()
        .find(|actor| actor.path.to_string() == path)
}

/// Waits until the actor there has no instance.
async fn wait_until_passivated(system: &System, path: &str) {
    for _ in 0..100_000 {
        if actor_info(system, path).is_some_and(|actor| actor.state == ActorState::Passivated) {
            return;
        }
        tokio::task::yield_now().await;
    }
    panic!("{path} stays");
}
