//! Events, each of which is kept before its ask is answered.

use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use greenroom::prelude::*;
use greenroom::{Entities, System};
use greenroom_benches::cases::{Figures, measure};
use greenroom_benches::{Fault, check};
use greenroom_protocols::events::{
    EventSourced, EventStore, Journaled, LocalEvents, PostgresEvents, ReplicatedEvents,
};
use greenroom_protocols::journal::{Journals, MemoryStorage, RedbStorage, Storage};
use greenroom_protocols::log::{Duty, Log, Neighbours, NodeName};
use greenroom_protocols::postgres::Postgres;
use greenroom_support::postgres::Server;
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Sum(u64);

impl EventSourced for Sum {
    type Event = u64;

    fn apply(&mut self, event: &u64) {
        self.0 += event;
    }
}

struct Account(Journaled<Sum>);

#[actor]
impl Account {
    #[started]
    async fn load(&mut self) -> ActorResult {
        Ok(self.0.load().await?)
    }

    #[message]
    async fn deposit(&mut self, amount: u64, reply: Reply<u64>) -> ActorResult {
        reply.send(self.0.append(amount).await?.0);
        Ok(())
    }

    #[message]
    fn balance(&mut self, reply: Reply<u64>) -> ActorResult {
        reply.send(self.0.state()?.0);
        Ok(())
    }
}

async fn accounts(
    system: &System,
    store: impl EventStore,
) -> Result<Entities<u64, AccountMsg>, Fault> {
    let store = Arc::new(store);
    let account = move |key: &u64| Account(Journaled::local(&store, key));
    Ok(system.entities("accounts", account).await?)
}

/// Each task has something happen to an account of its own.
async fn events(
    tasks: usize,
    time: Duration,
    accounts: Entities<u64, AccountMsg>,
) -> Result<Figures, Fault> {
    let deposit = async |accounts: Entities<u64, AccountMsg>, task: usize, number| {
        let balance = accounts.get(&(task as u64))?.deposit(1).await?;
        check("a balance", balance, number + 1)
    };
    measure(tasks, time, 1, accounts, deposit).await
}

async fn journal(tasks: usize, time: Duration, storage: impl Storage) -> Result<Figures, Fault> {
    let system = System::new("bench");
    let journals = Journals::open(&system, "journals", storage).await?;
    let accounts = accounts(&system, LocalEvents::new(&journals, "accounts")).await?;
    events(tasks, time, accounts).await
}

pub async fn in_memory(tasks: usize, time: Duration) -> Result<Figures, Fault> {
    journal(tasks, time, MemoryStorage::default()).await
}

pub async fn in_file(tasks: usize, time: Duration) -> Result<Figures, Fault> {
    let folder = tempfile::tempdir()?;
    let storage = RedbStorage::open(folder.path().join("events"))?;
    journal(tasks, time, storage).await
}

/// Three replicas of one process, which share a disk.
pub async fn in_log(tasks: usize, time: Duration) -> Result<Figures, Fault> {
    let (system, folder) = (System::new("bench"), tempfile::tempdir()?);
    let storage = RedbStorage::open(folder.path().join("events"))?;
    let journals = Journals::open(&system, "journals", storage).await?;
    let (names, neighbours) = (["one", "two", "three"], Neighbours::default());
    let names: Vec<NodeName> = names
        .iter()
        .map(|it| it.parse())
        .collect::<Result<_, _>>()?;
    let replicas = names.iter().zip(1..).map(|(name, number)| {
        let log = Log::beside(&neighbours, name.clone(), "events");
        let members = names.iter().cloned();
        let log = members.fold(log, |log, member| log.member(member, Duty::Voter, ""));
        log.start(&system, journals.journal(number))
    });
    let replicas = try_join_all(replicas).await?;
    let store = ReplicatedEvents::new(&replicas[0], "accounts");
    events(tasks, time, accounts(&system, store).await?).await
}

pub async fn in_database(tasks: usize, time: Duration) -> Result<Figures, Fault> {
    let server = Server::start().ok_or("this needs a PostgreSQL server")?;
    let (system, address) = (System::new("bench"), server.address());
    let postgres = Postgres::new(&address)?;
    let store = PostgresEvents::open(&system, "accounts", &postgres);
    let accounts = accounts(&system, store.await?).await?;
    events(tasks, time, accounts).await
}

/// Accounts that read 99 events each time that they are asked.
pub async fn wake(tasks: usize, time: Duration) -> Result<Figures, Fault> {
    let (system, folder) = (System::new("bench"), tempfile::tempdir()?);
    let storage = RedbStorage::open(folder.path().join("events"))?;
    let journals = Journals::open(&system, "journals", storage).await?;
    let accounts = accounts(&system, LocalEvents::new(&journals, "accounts")).await?;
    let fill = (0..tasks as u64).map(async |task| {
        let account = accounts.get(&task)?;
        for _ in 0..99 {
            account.deposit(1).await?;
        }
        Ok::<_, Fault>(())
    });
    try_join_all(fill).await?;
    let look = async |accounts: Entities<u64, AccountMsg>, task: usize, _| {
        let account = accounts.get(&(task as u64))?;
        // The next one has to read all of them.
        account.kill();
        account.terminated().await;
        let account = accounts.get(&(task as u64))?;
        check("a balance", account.balance().await?, 99)
    };
    measure(tasks, time, 1, accounts, look).await
}
