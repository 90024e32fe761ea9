//! PostgreSQL databases take part in transactions, in a server of their own.

use std::sync::Arc;
use std::time::Duration;

use greenroom::{ActorResult, Failure, System};
use greenroom_protocols::journal::{Disk, Journals, MemoryStorage};
use greenroom_protocols::postgres::Postgres;
use greenroom_protocols::two_phase::{
    Database, Party, Settings, SqlWork, TransactionError, Transactions, conforms,
};
use greenroom_support::postgres::Server;
use serde::{Deserialize, Serialize};
use tokio::runtime::Runtime;
use tokio_postgres::{Client, NoTls};

/// Changes an account by so many cents, if there are enough.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Change(String, i64);

impl SqlWork for Change {
    async fn perform(&self, database: &Client) -> ActorResult {
        let Self(account, cents) = self;
        let change = "INSERT INTO accounts VALUES ($1, $2)
            ON CONFLICT (name) DO UPDATE SET cents = accounts.cents + excluded.cents";
        if *cents == 0 {
            database
                .query("SELECT * FROM accounts WHERE name = $1", &[account])
                .await?;
            return Ok(());
        }
        let taken = "UPDATE accounts SET cents = cents + $2 WHERE name = $1 AND cents + $2 >= 0";
        match cents {
            ..0 if database.execute(taken, &[account, cents]).await? == 0 => {
                Err(Failure::message(format!("{account} has not so much")))
            }
            ..0 => Ok(()),
            _ => {
                database.execute(change, &[account, cents]).await?;
                Ok(())
            }
        }
    }
}

async fn connect(address: String) -> Result<Client, tokio_postgres::Error> {
    let (client, connection) = tokio_postgres::connect(&address, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

fn address(server: &Server, name: &str) -> String {
    server
        .address()
        .replace("dbname=postgres", &format!("dbname={name}"))
}

/// A database of this name in this server, with accounts.
async fn database(server: &Server, name: &str) -> Database<Change> {
    let client = connect(server.address()).await.expect("it answers");
    // It may be there already.
    let _ = client
        .execute(&format!("CREATE DATABASE {name}"), &[])
        .await;
    let address = address(server, name);
    let client = connect(address.clone()).await.expect("it answers");
    let accounts = "CREATE TABLE IF NOT EXISTS accounts (name text PRIMARY KEY, cents bigint)";
    client
        .batch_execute(accounts)
        .await
        .expect("it can be made");
    Database::new(&Postgres::new(&address).expect("the URL is valid"))
}

#[cfg(feature = "redb")]
#[test]
#[ignore = "requires PostgreSQL"]
fn a_thousand_transfers_lose_nothing_whenever_their_process_dies() {
    let server = Server::start().expect("PostgreSQL is installed");
    let parties = ["north", "south"].map(Party::<Change>::named);
    let disk = Disk::default();
    let open = async |system: &System| {
        let journals = Journals::open(system, "journals", MemoryStorage::on(&disk)).await;
        let journal = journals.expect("it opens").journal(1);
        let bank = Transactions::open(system, "bank", journal, Settings::default()).await;
        let mut seats = Vec::new();
        for party in &parties {
            let database = Arc::new(database(&server, party.name()).await);
            let seat = party.open(system, database, Settings::default()).await;
            seats.push(seat.expect("nobody else goes by its name"));
        }
        let seats: [_; 2] = seats.try_into().expect("there are two");
        (bank.expect("it opens"), seats)
    };
    let change = |account: &str, cents| Change(account.to_owned(), cents);
    super::kills::live(&parties, change, Duration::from_millis(500), &open);
    Runtime::new().expect("a runtime").block_on(async {
        let mut sum = 0;
        for party in &parties {
            let client = connect(address(&server, party.name())).await;
            let client = client.expect("it answers");
            let all = "SELECT sum(cents)::bigint FROM accounts";
            let row = client.query_one(all, &[]).await.expect("it can be read");
            sum += row.get::<_, i64>(0);
        }
        assert_eq!(sum, 5_000);
    });
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn a_database_that_prepares_nothing_says_what_to_set() {
    let server = Server::with("-c max_prepared_transactions=0").expect("PostgreSQL is installed");
    let system = System::new("bank");
    let party = Party::<Change>::named("north");
    let opened = party.open(
        &system,
        Arc::new(database(&server, party.name()).await),
        Settings::default(),
    );
    let error = opened
        .await
        .map(drop)
        .expect_err("it can't take part")
        .to_string();
    assert!(error.contains("set `max_prepared_transactions`"), "{error}");
}

async fn balance(server: &Server, name: &str, account: &str) -> i64 {
    let client = connect(address(server, name)).await.expect("it answers");
    let balance = "SELECT cents FROM accounts WHERE name = $1";
    let row = client
        .query_opt(balance, &[&account])
        .await
        .expect("it can be read");
    row.map_or(0, |row| row.get(0))
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn a_database_conforms() {
    let server = Server::start().expect("PostgreSQL is installed");
    let add = |account: &str, cents| Change(account.to_owned(), cents);
    conforms(
        async || database(&server, "north").await,
        add,
        async |_, account| balance(&server, "north", account).await,
    )
    .await;
}

/// citusdata/citus#8855: who recovers after a change of nodes has aborted what others had prepared.
#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn who_opens_a_database_leaves_alone_what_others_have_prepared() {
    let server = Server::start().expect("PostgreSQL is installed");
    let client = connect(server.address()).await.expect("it answers");
    let foreign = "CREATE TABLE other (); BEGIN; INSERT INTO other DEFAULT VALUES;
        PREPARE TRANSACTION 'greenroom/southern/bank/1/0/0/a/'";
    let first = database(&server, "north").await;
    let north = connect(address(&server, "north"))
        .await
        .expect("it answers");
    north
        .batch_execute(foreign)
        .await
        .expect("it can be prepared");
    let system = System::new("bank");
    let party = Party::<Change>::numbered("south".to_owned());
    let seat = party
        .open(&system, Arc::new(first), Settings::default())
        .await;
    seat.expect("it opens")
        .settled()
        .await
        .expect("it is there");
    let count = "SELECT count(*) FROM pg_prepared_xacts";
    let row = client.query_one(count, &[]).await.expect("it can be read");
    assert_eq!(row.get::<_, i64>(0), 1);
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn a_database_goes_on_after_its_connections_were_cut() {
    let server = Server::start().expect("PostgreSQL is installed");
    let system = System::new("bank");
    let journals = Journals::open(&system, "journals", MemoryStorage::default()).await;
    let journals = journals.expect("it opens");
    let bank = Transactions::open(&system, "bank", journals.journal(1), Settings::default()).await;
    let bank = bank.expect("it opens");
    let parties = ["north", "south"].map(Party::<Change>::named);
    for party in &parties {
        let database = Arc::new(database(&server, party.name()).await);
        party
            .open(&system, database, Settings::default())
            .await
            .expect("it opens");
    }
    let [north, south] = &parties;
    let change = |name: &str, by| Change(name.to_owned(), by);
    let pay = async |cents: i64| {
        let transfer = bank.begin().ask(north, &change("ann", -cents));
        transfer.ask(south, &change("bob", cents)).commit().await
    };
    bank.begin()
        .ask(north, &change("ann", 1_000))
        .commit()
        .await
        .expect("it is new");
    let mut paid = 0;
    for round in 0..20 {
        if round % 5 == 4 {
            let client = connect(server.address()).await.expect("it answers");
            let cut = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
                WHERE pid <> pg_backend_pid() AND backend_type = 'client backend'";
            let (transfer, _) = tokio::join!(pay(7), client.execute(cut, &[]));
            paid += if transfer.is_ok() { 7 } else { 0 };
        }
        match pay(7).await {
            Ok(()) => paid += 7,
            // They are not there again yet.
            Err(TransactionError::Silent(_)) => {}
            Err(error) => panic!("{error}"),
        }
    }
    assert!(paid >= 100, "only {paid} cents were paid");
    let balances = (
        balance(&server, "north", "ann").await,
        balance(&server, "south", "bob").await,
    );
    assert_eq!(balances, (1_000 - paid, paid));
}
