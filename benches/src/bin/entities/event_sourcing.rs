//! Event-sourcing benchmarks. Each event is persisted before the ask is answered.

use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use greenroom::event_sourcing::{
    EventSourced, EventStore, Journaled, LocalEventStore, PostgresEventStore, ReplicatedEventStore,
};
use greenroom::journal::{FileStorage, JournalStore, MemoryStorage, Storage};
use greenroom::postgres::Postgres;
use greenroom::prelude::*;
use greenroom::remote::Node;
use greenroom::replicated_log::{MemberKind, ReplicatedLog, ReplicatedLogBuilder};
use greenroom::{Entities, System};
use greenroom_benches::cases::{Summary, measure};
use greenroom_benches::{BoxError, check_eq};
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
        Ok(self.0.recover().await?)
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

async fn spawn_accounts(
    system: &System,
    store: impl EventStore,
) -> Result<Entities<u64, AccountMsg>, BoxError> {
    let store = Arc::new(store);
    let account = move |key: &u64| Account(Journaled::local(&store, key));
    Ok(system.entities("accounts", account).await?)
}

/// Measures deposits, with each task using its own account.
async fn measure_deposits(
    tasks: usize,
    duration: Duration,
    accounts: Entities<u64, AccountMsg>,
) -> Result<Summary, BoxError> {
    let deposit = async |accounts: Entities<u64, AccountMsg>, task: usize, iteration| {
        let balance = accounts.get(&(task as u64))?.deposit(1).await?;
        check_eq("account balance", balance, iteration + 1)
    };
    measure(tasks, duration, 1, accounts, deposit).await
}

async fn with_local_store(
    tasks: usize,
    duration: Duration,
    storage: impl Storage,
) -> Result<Summary, BoxError> {
    let system = System::new("bench");
    let journal_store = JournalStore::open(&system, "journals", storage).await?;
    let accounts =
        spawn_accounts(&system, LocalEventStore::new(&journal_store, "accounts")).await?;
    measure_deposits(tasks, duration, accounts).await
}

pub async fn in_memory(tasks: usize, duration: Duration) -> Result<Summary, BoxError> {
    with_local_store(tasks, duration, MemoryStorage::default()).await
}

pub async fn in_file(tasks: usize, duration: Duration) -> Result<Summary, BoxError> {
    let dir = tempfile::tempdir()?;
    let storage = FileStorage::open(dir.path().join("events"))?;
    with_local_store(tasks, duration, storage).await
}

/// Measures deposits with three replicas that share one process and one file.
pub async fn in_replicated_log(tasks: usize, duration: Duration) -> Result<Summary, BoxError> {
    let (system, dir) = (System::new("bench"), tempfile::tempdir()?);
    let storage = FileStorage::open(dir.path().join("events"))?;
    let journal_store = JournalStore::open(&system, "journals", storage).await?;
    let (names, mut replicas) = (["one", "two", "three"], Vec::new());
    for name in names {
        let node = Node::builder(name, "127.0.0.1:0").start(&system).await?;
        let mut log = ReplicatedLog::builder(&node, "events");
        for member in names {
            log = log.initial_member(member.parse()?, MemberKind::Voter, "");
        }
        replicas.push(log);
    }
    ReplicatedLogBuilder::link_directly(&mut replicas);
    let replicas = replicas.into_iter().zip(1..);
    let replicas = replicas.map(|(log, id)| log.start(&system, journal_store.journal(id)));
    let replicas = try_join_all(replicas).await?;
    let store = ReplicatedEventStore::new(&replicas[0], "accounts");
    measure_deposits(tasks, duration, spawn_accounts(&system, store).await?).await
}

pub async fn in_postgres(tasks: usize, duration: Duration) -> Result<Summary, BoxError> {
    let server = Server::start().ok_or("this benchmark requires PostgreSQL")?;
    let (system, address) = (System::new("bench"), server.connection_string());
    let postgres = Postgres::new(&address)?;
    let store = PostgresEventStore::open(&system, "accounts", &postgres);
    let accounts = spawn_accounts(&system, store.await?).await?;
    measure_deposits(tasks, duration, accounts).await
}

/// Measures asks that first make the account replay 99 events.
pub async fn recovery(tasks: usize, duration: Duration) -> Result<Summary, BoxError> {
    let (system, dir) = (System::new("bench"), tempfile::tempdir()?);
    let storage = FileStorage::open(dir.path().join("events"))?;
    let journal_store = JournalStore::open(&system, "journals", storage).await?;
    let accounts =
        spawn_accounts(&system, LocalEventStore::new(&journal_store, "accounts")).await?;
    let fill = (0..tasks as u64).map(async |task| {
        let account = accounts.get(&task)?;
        for _ in 0..99 {
            account.deposit(1).await?;
        }
        Ok::<_, BoxError>(())
    });
    try_join_all(fill).await?;
    let recover = async |accounts: Entities<u64, AccountMsg>, task: usize, _| {
        let account = accounts.get(&(task as u64))?;
        // Kill the entity so that the next ask has to replay its events.
        account.kill();
        account.terminated().await;
        let account = accounts.get(&(task as u64))?;
        check_eq("account balance", account.balance().await?, 99)
    };
    measure(tasks, duration, 1, accounts, recover).await
}
