//! PostgreSQL databases as two-phase commit participants. Each test starts its own server.

use std::io::Cursor;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use greenroom::cluster::Cluster;
use greenroom::cluster::backup::{self, Store};
use greenroom::postgres::Postgres;
use greenroom::two_phase::{
    Coordinator, Decision, ParticipantKey, PostgresResource, ResourceManager, SqlOperation,
    TransactionError, TwoPhaseConfig, run_conformance_suite,
};
use greenroom::unstable::journal::{JournalStore, MemoryDisk, MemoryStorage};
use greenroom::unstable::two_phase::{CoordinatorExt, ParticipantKeyExt};
use greenroom::{ActorResult, Failure, System};
use greenroom_support::postgres::Server;
use greenroom_support::wait::eventually;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio_postgres::{Client, NoTls};

/// An operation that adds cents to an account, and fails if the balance would become negative. An
/// amount of zero only checks that the account is not empty.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Adjust(String, i64);

/// An operation on this account never ends.
const STALLED: &str = "stalled";

impl SqlOperation for Adjust {
    async fn execute(&self, client: &Client) -> ActorResult {
        let Self(account, cents) = self;
        if account == STALLED {
            return std::future::pending().await;
        }

        let upsert_sql = "INSERT INTO accounts VALUES ($1, $2)
            ON CONFLICT (name) DO UPDATE SET cents = accounts.cents + excluded.cents";

        if *cents == 0 {
            let check_sql = "SELECT cents FROM accounts WHERE name = $1 FOR SHARE";
            return match client.query_opt(check_sql, &[account]).await? {
                Some(row) if row.get::<_, i64>(0) == 0 => Err(Failure::message("it is empty")),
                _ => Ok(()),
            };
        }

        let debit_sql =
            "UPDATE accounts SET cents = cents + $2 WHERE name = $1 AND cents + $2 >= 0";
        match cents {
            ..0 if client.execute(debit_sql, &[account, cents]).await? == 0 => {
                Err(Failure::message(format!("{account} has too little money")))
            }
            ..0 => Ok(()),
            _ => {
                client.execute(upsert_sql, &[account, cents]).await?;
                Ok(())
            }
        }
    }
}

fn adjust(account: &str, cents: i64) -> Adjust {
    Adjust(account.to_owned(), cents)
}

async fn connect(address: String) -> Result<Client, tokio_postgres::Error> {
    let (client, connection) = tokio_postgres::connect(&address, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

fn address(server: &Server, name: &str) -> String {
    server
        .connection_string()
        .replace("dbname=postgres", &format!("dbname={name}"))
}

/// Creates the database `name` with an accounts table, and returns a resource for it.
async fn create_resource(server: &Server, name: &str) -> PostgresResource<Adjust> {
    let client = connect(server.connection_string())
        .await
        .expect("connect succeeds");

    // Ignores the error, because the database may already exist.
    let _ = client
        .execute(&format!("CREATE DATABASE {name}"), &[])
        .await;

    let address = address(server, name);
    let client = connect(address.clone()).await.expect("connect succeeds");
    let create_table_sql =
        "CREATE TABLE IF NOT EXISTS accounts (name text PRIMARY KEY, cents bigint)";
    client
        .batch_execute(create_table_sql)
        .await
        .expect("the table is created");

    PostgresResource::new(&Postgres::new(&address).expect("the URL is valid"))
}

const NORTH: ParticipantKey<Adjust> = ParticipantKey::from_static("north");
const SOUTH: ParticipantKey<Adjust> = ParticipantKey::from_static("south");

/// Starts a coordinator, and a participant for each of two new databases.
async fn start_bank(server: &Server) -> Coordinator {
    let system = System::new("bank");
    for key in [&NORTH, &SOUTH] {
        let resource = Arc::new(create_resource(server, key.name()).await);
        let participant = key.open(&system, resource, TwoPhaseConfig::default()).await;
        participant.expect("the participant opens");
    }

    let store = JournalStore::open(&system, "journals", MemoryStorage::default()).await;
    let journal = store.expect("the store opens").journal(1);
    let coordinator = Coordinator::open(&system, "bank", journal, TwoPhaseConfig::default()).await;
    coordinator.expect("the coordinator opens")
}

#[test]
#[ignore = "requires PostgreSQL"]
fn transfers_conserve_money_across_process_crashes() {
    let server = Server::start().expect("PostgreSQL is installed");
    let keys = ["north", "south"].map(ParticipantKey::<Adjust>::from_static);
    let disk = MemoryDisk::default();
    let open = async |system: &System| {
        let store = JournalStore::open(system, "journals", MemoryStorage::with_disk(&disk)).await;
        let journal = store.expect("the store opens").journal(1);
        let coordinator =
            Coordinator::open(system, "bank", journal, TwoPhaseConfig::default()).await;

        let mut participants = Vec::new();
        for key in &keys {
            let resource = Arc::new(create_resource(&server, key.name()).await);
            let participant = key.open(system, resource, TwoPhaseConfig::default()).await;
            participants.push(participant.expect("the participant name is free"));
        }

        let participants: [_; 2] = participants.try_into().expect("there are two keys");
        (coordinator.expect("the coordinator opens"), participants)
    };

    crate::transfers::run_transfers_with_crashes(&keys, adjust, Duration::from_millis(500), &open);

    Runtime::new().expect("the runtime starts").block_on(async {
        let mut sum = 0;
        for key in &keys {
            let client = connect(address(&server, key.name())).await;
            let client = client.expect("connect succeeds");
            let total_sql = "SELECT sum(cents)::bigint FROM accounts";
            let row = client
                .query_one(total_sql, &[])
                .await
                .expect("the query succeeds");
            sum += row.get::<_, i64>(0);
        }

        assert_eq!(sum, 5_000);
    });
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn disabled_prepared_transactions_error_names_the_setting() {
    let server = Server::start_with_options("-c max_prepared_transactions=0")
        .expect("PostgreSQL is installed");
    let system = System::new("bank");
    let key = ParticipantKey::<Adjust>::from_static("north");
    let opened = key.open(
        &system,
        Arc::new(create_resource(&server, key.name()).await),
        TwoPhaseConfig::default(),
    );

    let error = opened
        .await
        .map(drop)
        .expect_err("prepared transactions are disabled")
        .to_string();
    assert!(error.contains("set `max_prepared_transactions`"), "{error}");
}

async fn balance(server: &Server, name: &str, account: &str) -> i64 {
    let client = connect(address(server, name))
        .await
        .expect("connect succeeds");
    let balance_sql = "SELECT cents FROM accounts WHERE name = $1";
    let row = client
        .query_opt(balance_sql, &[&account])
        .await
        .expect("the query succeeds");
    row.map_or(0, |row| row.get(0))
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn postgres_resource_passes_conformance_suite() {
    let server = Server::start().expect("PostgreSQL is installed");
    run_conformance_suite(
        async || create_resource(&server, "north").await,
        adjust,
        async |_, account| balance(&server, "north", account).await,
    )
    .await;
}

/// citusdata/citus#8855: recovery after a node change aborted transactions that other nodes had
/// prepared.
#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn recovery_ignores_transactions_of_other_participants() {
    let server = Server::start().expect("PostgreSQL is installed");
    let client = connect(server.connection_string())
        .await
        .expect("connect succeeds");
    let foreign_prepare_sql = "CREATE TABLE other (); BEGIN; INSERT INTO other DEFAULT VALUES;
        PREPARE TRANSACTION 'greenroom/southern/bank/1/0/0/a/'";
    let resource = create_resource(&server, "north").await;

    let north = connect(address(&server, "north"))
        .await
        .expect("connect succeeds");
    north
        .batch_execute(foreign_prepare_sql)
        .await
        .expect("the transaction is prepared");

    let system = System::new("bank");
    let key = ParticipantKey::<Adjust>::new("south".to_owned());
    let participant = key
        .open(&system, Arc::new(resource), TwoPhaseConfig::default())
        .await;

    participant
        .expect("the participant opens")
        .wait_idle()
        .await
        .expect("the participant is running");

    let count_sql = "SELECT count(*) FROM pg_prepared_xacts";
    let row = client
        .query_one(count_sql, &[])
        .await
        .expect("the query succeeds");
    assert_eq!(row.get::<_, i64>(0), 1);
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn resource_recovers_after_its_connections_are_terminated() {
    let server = Server::start().expect("PostgreSQL is installed");
    let coordinator = start_bank(&server).await;
    let pay = async |cents: i64| {
        let transfer = coordinator.begin().enlist(&NORTH, &adjust("ann", -cents));
        transfer
            .enlist(&SOUTH, &adjust("bob", cents))
            .commit()
            .await
    };

    coordinator
        .begin()
        .enlist(&NORTH, &adjust("ann", 1_000))
        .commit()
        .await
        .expect("the initial deposit commits");

    let mut paid = 0;
    for round in 0..20 {
        if round % 5 == 4 {
            let client = connect(server.connection_string())
                .await
                .expect("connect succeeds");
            let terminate_sql = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
                WHERE pid <> pg_backend_pid() AND backend_type = 'client backend'";
            let (transfer, _) = tokio::join!(pay(7), client.execute(terminate_sql, &[]));
            paid += if transfer.is_ok() { 7 } else { 0 };
        }

        match pay(7).await {
            Ok(()) => paid += 7,
            // The participants have not reconnected yet.
            Err(TransactionError::PrepareTimeout(_)) => {}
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

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn concurrent_transfers_between_two_rows_all_commit_in_both_directions_smoke() {
    let server = Server::start_with_options("-c fsync=off -c max_prepared_transactions=40");
    let server = server.expect("PostgreSQL is installed");
    let bank = start_bank(&server).await;
    let deposit = bank.begin().enlist(&NORTH, &adjust("ann", 100));
    let deposit = deposit.enlist(&SOUTH, &adjust("ann", 100));
    deposit.commit().await.expect("the deposit commits");

    let transfers = (0..32).map(|number| {
        let [from, to] = &[[NORTH, SOUTH], [SOUTH, NORTH]][number % 2];
        let transfer = bank.begin().enlist(from, &adjust("ann", -1));
        transfer.enlist(to, &adjust("ann", 1)).commit()
    });
    assert_eq!(join_all(transfers).await, vec![Ok(()); 32]);
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn only_one_commits_of_two_transactions_that_check_the_row_that_the_other_empties() {
    let server = Server::start().expect("PostgreSQL is installed");
    let bank = start_bank(&server).await;

    for round in 0..10 {
        let account = format!("account {round}");
        let deposit = bank.begin().enlist(&NORTH, &adjust(&account, 1));
        let deposit = deposit.enlist(&SOUTH, &adjust(&account, 1));
        deposit.commit().await.expect("the deposit commits");

        let withdrawals = [[&NORTH, &SOUTH], [&SOUTH, &NORTH]].map(|[checked, emptied]| {
            let withdrawal = bank.begin().enlist(checked, &adjust(&account, 0));
            withdrawal.enlist(emptied, &adjust(&account, -1)).commit()
        });
        let results = join_all(withdrawals).await;
        assert_eq!(results.iter().flatten().count(), 1, "{results:?}");
    }
}

#[test]
#[ignore = "requires PostgreSQL"]
fn restore_leaves_a_transaction_prepared_unless_another_database_has_its_outcome() {
    let server = Server::start().expect("PostgreSQL is installed");
    let dirs = [(); 2].map(|()| TempDir::new().unwrap());
    let start = async |cluster_id: u8| {
        let builder = Cluster::builder().node_name("n1").cluster_id(cluster_id);
        let builder = builder.data_dir(dirs[usize::from(cluster_id)].path());
        builder.start(&System::new("bank")).await.unwrap()
    };
    let open = async |cluster: &Cluster, key: &ParticipantKey<Adjust>| {
        let resource = Arc::new(create_resource(&server, key.name()).await);
        cluster.participant(key, resource).await.unwrap()
    };

    // South does not vote, so the cluster is lost while both transactions are prepared at north.
    let mut prepared = Runtime::new().unwrap().block_on(async {
        let cluster = start(0).await;
        let north = open(&cluster, &NORTH).await;
        open(&cluster, &SOUTH).await;
        let coordinator = cluster.coordinator().await.unwrap();

        let mut bytes = Vec::new();
        cluster.backup(Store::Replicated, &mut bytes).await.unwrap();
        let node = "n1".parse().unwrap();
        let restored = backup::restore(Cursor::new(bytes), dirs[1].path(), &node, 1);
        restored.await.unwrap();

        for account in ["ann", "bob"] {
            let coordinator = coordinator.clone();
            tokio::spawn(async move {
                let transfer = coordinator.begin().enlist(&NORTH, &adjust(account, 30));
                transfer.enlist(&SOUTH, &adjust(STALLED, 0)).commit().await
            });
        }

        let are_prepared = async || north.in_doubt().await.unwrap().len() == 2;
        eventually("north has voted twice", are_prepared).await;
        north.in_doubt().await.unwrap()
    });

    Runtime::new().unwrap().block_on(async {
        // This is the record that south would have if it had committed one of them.
        let committed = prepared.remove(0).id;
        create_resource(&server, "south")
            .await
            .recover("south")
            .await
            .unwrap();
        let record = format!(
            "INSERT INTO greenroom_transactions VALUES ('south', '{}', {}, {}, 0, 'committed')",
            committed.coordinator, committed.epoch, committed.number
        );
        let database = connect(address(&server, "south")).await.unwrap();
        database.batch_execute(&record).await.unwrap();

        let cluster = start(1).await;
        let north = open(&cluster, &NORTH).await;
        open(&cluster, &SOUTH).await;

        let database = connect(address(&server, "north")).await.unwrap();
        let has_accounts = async |count| {
            let rows = database.query("SELECT FROM accounts", &[]).await;
            rows.unwrap().len() == count
        };
        eventually("south has answered", async || has_accounts(1).await).await;

        // The replacement of the old coordinator starts after 10 s, and is asked too.
        tokio::time::sleep(Duration::from_secs(12)).await;
        let undecided = north.in_doubt().await.unwrap().remove(0).id;
        assert_eq!(undecided, prepared[0].id);

        let resolved = north.resolve_heuristically(undecided, Decision::Commit);
        resolved.await.unwrap();
        eventually("it is committed", async || has_accounts(2).await).await;
    });
}
