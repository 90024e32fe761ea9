//! Benchmarks transactions that increment a row at each of two participants. Except in
//! [`on_one_row`], each task uses its own row, so transactions never conflict.

use std::sync::Arc;
use std::time::Duration;

use ::greenroom::postgres::Postgres;
use ::greenroom::two_phase::{
    Coordinator, ParticipantKey, PostgresResource, SqlOperation, TableOperation, TableTransaction,
    TransactionalTable, TwoPhaseConfig,
};
use ::greenroom::unstable::journal::{FileStorage, Journal, JournalStore, MemoryStorage};
use greenroom::unstable::two_phase::{CoordinatorExt, ParticipantKeyExt};
use greenroom::{ActorResult, System};
use greenroom_benches::BoxError;
use greenroom_support::postgres::Server;
use serde::{Deserialize, Serialize};
use tokio_postgres::{Client, NoTls};

use greenroom_benches::cases::{Summary, measure};

const PARTICIPANTS: [&str; 2] = ["north", "south"];

/// An operation that increments the row of the given task.
#[derive(Serialize, Deserialize)]
struct Add(i64);

impl TableOperation for Add {
    type Row = i64;

    fn execute(&self, rows: &mut TableTransaction<'_, i64>) -> ActorResult {
        let key = self.0.to_string();
        let number = rows.get(&key)?.unwrap_or_default();
        Ok(rows.put(&key, number + 1)?)
    }
}

const ADD_SQL: &str = "INSERT INTO numbers VALUES ($1, 1)
    ON CONFLICT (task) DO UPDATE SET number = numbers.number + 1";

impl SqlOperation for Add {
    async fn execute(&self, client: &Client) -> ActorResult {
        client.execute(ADD_SQL, &[&self.0]).await?;
        Ok(())
    }
}

pub async fn in_memory(tasks: usize, duration: Duration) -> Result<Summary, BoxError> {
    let system = System::new("bench");
    let store = JournalStore::open(&system, "journals", MemoryStorage::default()).await?;
    let journals = [1, 2, 3].map(|number| store.journal(number));
    in_tables(&system, tasks, duration, journals).await
}

/// Measures transactions with one storage per participant and one for the coordinator.
pub async fn in_files(tasks: usize, duration: Duration) -> Result<Summary, BoxError> {
    let system = System::new("bench");
    let dir = tempfile::tempdir()?;
    let open = async |name: &str| -> Result<Journal, BoxError> {
        let storage = FileStorage::open(dir.path().join(name))?;
        Ok(JournalStore::open(&system, name, storage).await?.journal(1))
    };

    let journals = [
        open("bank").await?,
        open("first").await?,
        open("second").await?,
    ];
    in_tables(&system, tasks, duration, journals).await
}

async fn in_tables(
    system: &System,
    tasks: usize,
    duration: Duration,
    [coordinator_journal, first, second]: [Journal; 3],
) -> Result<Summary, BoxError> {
    for (name, journal) in PARTICIPANTS.into_iter().zip([first, second]) {
        let table = Arc::new(TransactionalTable::<Add>::new(journal));
        ParticipantKey::from_static(name)
            .open(system, table, TwoPhaseConfig::default())
            .await?;
    }

    let coordinator = Coordinator::open(
        system,
        "bank",
        coordinator_journal,
        TwoPhaseConfig::default(),
    )
    .await?;
    measure(tasks, duration, 1, coordinator, commit).await
}

async fn commit(coordinator: Coordinator, task: usize, _: u64) -> Result<(), BoxError> {
    let [north, south] = PARTICIPANTS.map(ParticipantKey::<Add>::from_static);
    let add = Add(task as i64);
    Ok(coordinator
        .begin()
        .enlist(&north, &add)
        .enlist(&south, &add)
        .commit()
        .await?)
}

async fn connect(address: String) -> Result<Client, tokio_postgres::Error> {
    let (client, connection) = tokio_postgres::connect(&address, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// Starts a server with two databases and returns it with their connection strings.
async fn start_databases() -> Result<(Server, [String; 2]), BoxError> {
    let server = Server::start().ok_or("this benchmark requires PostgreSQL")?;
    let client = connect(server.connection_string()).await?;
    let mut addresses = PARTICIPANTS.map(str::to_owned);
    for address in &mut addresses {
        client
            .batch_execute(&format!("CREATE DATABASE {address}"))
            .await?;
        *address = server
            .connection_string()
            .replace("dbname=postgres", &format!("dbname={address}"));

        let create_table_sql = "CREATE TABLE numbers (task bigint PRIMARY KEY, number bigint)";
        connect(address.clone())
            .await?
            .batch_execute(create_table_sql)
            .await?;
    }

    Ok((server, addresses))
}

pub async fn in_postgres(tasks: usize, duration: Duration) -> Result<Summary, BoxError> {
    with_databases(async |bank| measure(tasks, duration, 1, bank, commit).await).await
}

/// Measures transactions that all change the same two rows, and enlist them in either order.
pub async fn on_one_row(tasks: usize, duration: Duration) -> Result<Summary, BoxError> {
    let transfer = async |bank: Coordinator, task: usize, _| {
        let mut keys = PARTICIPANTS.map(ParticipantKey::<Add>::from_static);
        keys.rotate_left(task % 2);
        let transfer = bank.begin().enlist(&keys[0], &Add(0));
        Ok(transfer.enlist(&keys[1], &Add(0)).commit().await?)
    };
    with_databases(async |bank| measure(tasks, duration, 1, bank, transfer).await).await
}

async fn with_databases(
    run: impl AsyncFnOnce(Coordinator) -> Result<Summary, BoxError>,
) -> Result<Summary, BoxError> {
    let system = System::new("bench");
    let (_server, addresses) = start_databases().await?;
    for (name, address) in PARTICIPANTS.into_iter().zip(addresses) {
        let resource = PostgresResource::<Add>::new(&Postgres::new(&address)?);
        let key = ParticipantKey::from_static(name);
        key.open(&system, Arc::new(resource), TwoPhaseConfig::default())
            .await?;
    }

    let dir = tempfile::tempdir()?;
    let config = TwoPhaseConfig::default();
    let storage = FileStorage::open(dir.path().join("bank"))?;
    let store = JournalStore::open(&system, "journals", storage).await?;
    run(Coordinator::open(&system, "bank", store.journal(1), config).await?).await
}

/// Measures the same updates without atomicity: a crash between them updates only one database.
/// Uses as many connections as greenroom does.
pub async fn without_two_phase_commit(
    tasks: usize,
    duration: Duration,
) -> Result<Summary, BoxError> {
    let (_server, addresses) = start_databases().await?;
    let mut clients = Vec::new();
    for _ in 0..tasks.min(16) {
        let [north, south] = addresses.clone();
        clients.push(tokio::sync::Mutex::new([
            connect(north).await?,
            connect(south).await?,
        ]));
    }

    let add = async |clients: Arc<Vec<tokio::sync::Mutex<[Client; 2]>>>, task: usize, _| {
        let clients = clients[task % clients.len()].lock().await;
        for client in &*clients {
            client.execute(ADD_SQL, &[&(task as i64)]).await?;
        }
        Ok(())
    };
    measure(tasks, duration, 1, Arc::new(clients), add).await
}
