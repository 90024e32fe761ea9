//! Keyed actors and passivation: an idle instance is dropped, and the next message creates one.

mod descendants;
mod keys;
mod limits;
mod passivate;
mod timers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use greenroom::prelude::*;
use greenroom::{ActorInfo, ActorState, KeyedActors};
use greenroom_support::wait::Wait;
use parking_lot::Mutex;

/// The stored balances and the lifecycle log of the accounts in one test.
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

/// Loads its balance on start, and stores it before each reply.
struct Account {
    owner: String,
    balance: u64,
    bank: Bank,
}

#[actor]
impl Account {
    #[started]
    fn load(&mut self) -> ActorResult {
        self.bank.record(format!("{} started", self.owner));
        if self.owner == "broken" {
            return Err(Failure::message("injected start failure"));
        }

        self.balance = self.bank.balance(&self.owner);
        Ok(())
    }

    #[stopped]
    fn on_stop(&mut self, reason: StopReason) {
        self.bank
            .record(format!("{} stopped: {reason}", self.owner));
    }

    #[message]
    fn deposit(&mut self, amount: u64) -> u64 {
        self.balance += amount;
        let mut balances = self.bank.balances.lock();
        balances.insert(self.owner.clone(), self.balance);
        self.balance
    }

    /// Requests passivation as soon as the actor is idle.
    #[message]
    fn passivate(&mut self, ctx: &mut Context<Self>) {
        ctx.passivate();
    }

    /// Deposits after one second, and requests passivation while the deposit is pending.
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
        Err(Failure::message("injected failure"))
    }

    #[message]
    fn close(&mut self, ctx: &mut Context<Self>) {
        ctx.stop();
    }
}

async fn spawn_accounts(system: &System, bank: &Bank) -> KeyedActors<String, AccountMsg> {
    let bank = bank.clone();
    let accounts = system.keyed_actors("accounts", move |owner: &String| bank.account(owner));
    accounts.await.expect("name is unused")
}

fn actor_info(system: &System, path: &str) -> Option<ActorInfo> {
    let snapshot = system.inspect();
    snapshot
        .actors
        .into_iter()
        .find(|actor| actor.path.to_string() == path)
}

/// Waits until the actor at `path` is passivated.
async fn wait_until_passivated(system: &System, path: &str) {
    let state = || actor_info(system, path).map(|actor| actor.state);
    let is_passivated = async || state() == Some(ActorState::Passivated);
    Wait::REAL_TIME
        .until(&format!("{path} is passivated"), is_passivated)
        .await;
}

/// Records its key when it is dropped.
struct Dropped(u32, Arc<Mutex<Vec<u32>>>);

#[actor]
impl Dropped {
    #[message]
    fn ping(&mut self) -> bool {
        true
    }
}

impl Drop for Dropped {
    fn drop(&mut self) {
        self.1.lock().push(self.0);
    }
}

/// The order of a hash table would make a seeded run differ from its replay.
#[test]
fn actors_are_killed_in_start_order() {
    greenroom::testkit::run(0, async |system| {
        let dropped = Arc::<Mutex<Vec<u32>>>::default();
        let log = Arc::clone(&dropped);
        let actors = system.keyed_actors("all", move |key: &u32| Dropped(*key, Arc::clone(&log)));
        let actors = actors.await.unwrap();
        for key in 0..20 {
            actors.get(&key).unwrap().ping().await.unwrap();
        }

        actors.kill_all();
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(*dropped.lock(), Vec::from_iter(0..20));
    });
}
