//! Transactions of two participants, each of which adds one to a number. No two tasks need the same
//! one.

use std::sync::Arc;
use std::time::Duration;

use greenroom::{ActorResult, System};
use greenroom_benches::Fault;
use greenroom_protocols::journal::{Journal, Journals, MemoryStorage, RedbStorage};
use greenroom_protocols::postgres::Postgres;
use greenroom_protocols::two_phase::{
    Database, Party, Rows, Settings, SqlWork, Table, Transactions, Work,
};
use greenroom_support::postgres::Server;
use serde::{Deserialize, Serialize};
use tokio_postgres::{Client, NoTls};

use greenroom_benches::cases::{Figures, measure};

const NAMES: [&str; 2] = ["north", "south"];

/// Adds one to the number of a task.
#[derive(Serialize, Deserialize)]
struct Add(i64);

impl Work for Add {
    type Row = i64;

    fn perform(&self, rows: &mut Rows<'_, i64>) -> ActorResult {
        let key = self.0.to_string();
        let number = rows.get(&key)?.unwrap_or_default();
        Ok(rows.put(&key, number + 1)?)
    }
}

const ADD: &str = "INSERT INTO numbers VALUES ($1, 1)
    ON CONFLICT (task) DO UPDATE SET number = numbers.number + 1";

impl SqlWork for Add {
    async fn perform(&self, database: &Client) -> ActorResult {
        database.execute(ADD, &[&self.0]).await?;
        Ok(())
    }
}

pub async fn in_memory(tasks: usize, time: Duration) -> Result<Figures, Fault> {
    let system = System::new("bench");
    let journals = Journals::open(&system, "journals", MemoryStorage::default()).await?;
    let journals = [1, 2, 3].map(|number| journals.journal(number));
    in_tables(&system, tasks, time, journals).await
}

/// With a file for each participant, and one for the coordinator.
pub async fn in_files(tasks: usize, time: Duration) -> Result<Figures, Fault> {
    let (system, folder) = (System::new("bench"), tempfile::tempdir()?);
    let open = async |name: &str| -> Result<Journal, Fault> {
        let storage = RedbStorage::open(folder.path().join(name))?;
        Ok(Journals::open(&system, name, storage).await?.journal(1))
    };
    let journals = [
        open("bank").await?,
        open("first").await?,
        open("second").await?,
    ];
    in_tables(&system, tasks, time, journals).await
}

async fn in_tables(
    system: &System,
    tasks: usize,
    time: Duration,
    [own, first, second]: [Journal; 3],
) -> Result<Figures, Fault> {
    for (name, journal) in NAMES.into_iter().zip([first, second]) {
        let table = Arc::new(Table::<Add>::new(journal));
        Party::named(name)
            .open(system, table, Settings::default())
            .await?;
    }
    let bank = Transactions::open(system, "bank", own, Settings::default()).await?;
    measure(tasks, time, 1, bank, commit).await
}

async fn commit(bank: Transactions, task: usize, _: u64) -> Result<(), Fault> {
    let [north, south] = NAMES.map(Party::<Add>::named);
    let add = Add(task as i64);
    Ok(bank
        .begin()
        .ask(&north, &add)
        .ask(&south, &add)
        .commit()
        .await?)
}

async fn connect(address: String) -> Result<Client, tokio_postgres::Error> {
    let (client, connection) = tokio_postgres::connect(&address, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// A server with two databases, and where they are.
async fn databases() -> Result<(Server, [String; 2]), Fault> {
    let server = Server::start().ok_or("this needs a PostgreSQL server")?;
    let client = connect(server.address()).await?;
    let mut addresses = NAMES.map(str::to_owned);
    for address in &mut addresses {
        client
            .batch_execute(&format!("CREATE DATABASE {address}"))
            .await?;
        *address = server
            .address()
            .replace("dbname=postgres", &format!("dbname={address}"));
        let table = "CREATE TABLE numbers (task bigint PRIMARY KEY, number bigint)";
        connect(address.clone()).await?.batch_execute(table).await?;
    }
    Ok((server, addresses))
}

pub async fn in_databases(tasks: usize, time: Duration) -> Result<Figures, Fault> {
    let (system, (_server, addresses)) = (System::new("bench"), databases().await?);
    for (name, address) in NAMES.into_iter().zip(addresses) {
        let database = Database::<Add>::new(&Postgres::new(&address)?);
        let party = Party::named(name);
        party
            .open(&system, Arc::new(database), Settings::default())
            .await?;
    }
    let (folder, settings) = (tempfile::tempdir()?, Settings::default());
    let storage = RedbStorage::open(folder.path().join("bank"))?;
    let journals = Journals::open(&system, "journals", storage).await?;
    let bank = Transactions::open(&system, "bank", journals.journal(1), settings).await?;
    measure(tasks, time, 1, bank, commit).await
}

/// The same in both databases, with nothing that holds them together: a crash in between leaves one
/// without the other. As many connections as greenroom has.
pub async fn without_protocol(tasks: usize, time: Duration) -> Result<Figures, Fault> {
    let (_server, addresses) = databases().await?;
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
            client.execute(ADD, &[&(task as i64)]).await?;
        }
        Ok(())
    };
    measure(tasks, time, 1, Arc::new(clients), add).await
}
