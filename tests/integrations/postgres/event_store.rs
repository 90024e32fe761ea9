//! The PostgreSQL event store. Each test starts its own server.

use std::cell::Cell;
use std::pin::pin;
use std::sync::Arc;

use futures::future::{Either, join, join_all, select};
use greenroom::event_sourcing::{
    AppendRequest, EncodedRecord, EventError, EventStore, Journaled, OutboxBatch,
    PostgresEventStore, run_conformance_suite,
};
use greenroom::journal::{JournalStore, MemoryStorage};
use greenroom::postgres::Postgres;
use greenroom::prelude::*;
use greenroom::remote::Node;
use greenroom::replicated_log::{MemberKind, ReplicatedLog};
use greenroom::sharding::Sharding;
use greenroom::{Entities, System};
use greenroom::{Epoch, Fenced};
use greenroom_support::postgres::Server;
use serde::{Deserialize, Serialize};
use tokio_postgres::{Client, NoTls};

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Sum(u64);

impl EventSourced for Sum {
    type Event = u64;

    fn apply(&mut self, event: &u64) {
        self.0 += event;
    }
}

async fn connect(address: &str) -> Result<Client, tokio_postgres::Error> {
    let (client, connection) = tokio_postgres::connect(address, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

async fn open(server: &Server, node: &str) -> (System, Arc<PostgresEventStore>) {
    open_at(server.connection_string(), node).await
}

async fn open_at(address: String, node: &str) -> (System, Arc<PostgresEventStore>) {
    let system = System::new(node);
    let postgres = Postgres::new(&address).expect("the URL is valid");
    let store = PostgresEventStore::open(&system, "accounts", &postgres);
    let store = store.await.expect("the event store opens");
    (system, Arc::new(store))
}

async fn append(
    store: &PostgresEventStore,
    epoch: Epoch<u32>,
    expected_seq: u64,
) -> Result<(), EventError> {
    let event = EncodedRecord(epoch.number().to_le_bytes().to_vec());
    let request = AppendRequest {
        expected_seq,
        events: vec![event],
        snapshot: None,
        outbox: OutboxBatch::default(),
    };
    let entity = format!("account {}", epoch.scope());
    store.append(&entity, Fenced::new(epoch, request)).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn postgres_store_passes_conformance_suite() {
    let server = Server::start().expect("PostgreSQL is installed");
    let nodes = [open(&server, "one").await, open(&server, "other").await];
    let opened = Cell::new(0);
    run_conformance_suite("accounts", async || {
        Arc::clone(&nodes[opened.replace(opened.get() + 1)].1)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn new_owner_waits_for_in_flight_append_and_fences_old_owner() {
    let server = Server::start().expect("PostgreSQL is installed");
    let (_old_system, old_owner) = open(&server, "before").await;
    let (_new_system, new_owner) = open(&server, "after").await;
    let first = Epoch::first(1);
    let load = async |store: &PostgresEventStore, epoch| store.load("account 1", epoch).await;
    assert!(
        load(&old_owner, first)
            .await
            .is_ok_and(|stream| stream.is_empty())
    );

    // Any other insert of the same row blocks until this transaction commits or rolls back.
    let client = connect(&server.connection_string())
        .await
        .expect("connect succeeds");
    let insert_row = "BEGIN; INSERT INTO greenroom_events VALUES ('accounts', 'account 1', 1, '')";
    client
        .batch_execute(insert_row)
        .await
        .expect("the SQL succeeds");
    let wait_for_blocked = async |connections: i64| {
        let count_sql = "SELECT count(*) FROM pg_locks WHERE NOT granted";
        while client
            .query_one(count_sql, &[])
            .await
            .expect("the query succeeds")
            .get::<_, i64>(0)
            < connections
        {}
    };
    let write = append(&old_owner, first, 0);
    let takeover = async {
        wait_for_blocked(1).await;
        let (loading, both_blocked) = (
            pin!(load(&new_owner, first.next())),
            pin!(wait_for_blocked(2)),
        );
        // The load must block too. If it returns now, it misses the append that commits next.
        let waited = select(loading, both_blocked).await;
        client
            .batch_execute("ROLLBACK")
            .await
            .expect("the SQL succeeds");
        match waited {
            Either::Left((loaded, _)) => loaded,
            Either::Right(((), loading)) => loading.await,
        }
    };
    let (written, loaded) = join(write, takeover).await;
    assert_eq!(written, Ok(()));
    assert_eq!(loaded.map(|stream| stream.len()), Ok(1));
    assert_eq!(
        append(&old_owner, first, 1).await,
        Err(EventError::OwnershipLost)
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn of_two_concurrent_appends_with_one_epoch_only_one_succeeds() {
    let server = Server::start().expect("PostgreSQL is installed");
    let address = server.connection_string().replace("500ms", "60s");
    let (_old_system, first) = open_at(address.clone(), "first").await;
    let (_new_system, second) = open_at(address, "second").await;
    let epoch = Epoch::first(1);
    first
        .load("account", epoch)
        .await
        .expect("the stream loads");
    // Keeps each append open until the other has started.
    let slow = "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN PERFORM pg_sleep(0.5); RETURN NEW; END';
        CREATE TRIGGER slow AFTER INSERT ON greenroom_events EXECUTE FUNCTION slow()";
    let client = connect(&server.connection_string())
        .await
        .expect("connect succeeds");
    client.batch_execute(slow).await.expect("the SQL succeeds");
    let append = async |store: &PostgresEventStore, events| {
        let request = AppendRequest {
            expected_seq: 0,
            events: vec![EncodedRecord(vec![1]); events],
            snapshot: None,
            outbox: OutboxBatch::default(),
        };
        store.append("account", Fenced::new(epoch, request)).await
    };
    let kept = match join(append(&first, 1), append(&second, 2)).await {
        (Ok(()), Err(EventError::SequenceConflict)) => 1,
        (Err(EventError::SequenceConflict), Ok(())) => 2,
        results => panic!("{results:?}"),
    };
    let stream = first.load("account", epoch).await;
    assert_eq!(stream.map(|stream| stream.len()), Ok(kept));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn lost_connection_is_reported_and_reopened() {
    let server = Server::start().expect("PostgreSQL is installed");
    let (_system, store) = open(&server, "node").await;
    let epoch = Epoch::first(1);
    store
        .load("account 1", epoch)
        .await
        .expect("the stream loads");
    assert_eq!(append(&store, epoch, 0).await, Ok(()));
    let client = connect(&server.connection_string())
        .await
        .expect("connect succeeds");
    let terminate_sql =
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE pid <> pg_backend_pid()";
    client
        .batch_execute(terminate_sql)
        .await
        .expect("the SQL succeeds");
    // The first append may fail, because it is the one that detects the lost connection.
    if let Err(error) = append(&store, epoch, 1).await {
        assert!(matches!(error, EventError::Journal(_)), "{error}");
        assert_eq!(append(&store, epoch, 1).await, Ok(()));
    }
    server.kill();
    let error = append(&store, epoch, 2)
        .await
        .expect_err("the server is down");
    assert!(matches!(error, EventError::Journal(_)), "{error}");
}

/// A sharded account entity. All nodes run in this process.
struct Account {
    balance: Journaled<Sum>,
}

#[actor(remote = "test/kept@1")]
impl Account {
    #[started]
    async fn load(&mut self) -> ActorResult {
        Ok(self.balance.recover().await?)
    }

    #[message]
    async fn deposit(&mut self, amount: u64, reply: Reply<u64>) -> ActorResult {
        reply.send(self.balance.append(amount).await?.0);
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn entity_state_survives_shard_handoff() {
    let server = Server::start().expect("PostgreSQL is installed");
    let (system, store) = open(&server, "ann").await;
    let ann = Node::builder("ann", "127.0.0.1:0")
        .start(&system)
        .await
        .expect("the node starts");
    let address = ann.address().to_string();
    let journal_store = JournalStore::open(&system, "journals", MemoryStorage::default()).await;
    let log = ReplicatedLog::builder(&ann, "shards").initial_member(
        "ann".parse().expect("valid name"),
        MemberKind::Voter,
        &address,
    );
    let log = log
        .start(&system, journal_store.expect("the store opens").journal(1))
        .await;
    let builder = Sharding::builder(&ann, "shards").coordinator_log(&log.expect("the log starts"));
    let ann_sharding = builder.start(&system).await.expect("sharding starts");
    let ann_accounts = shard_accounts(&ann_sharding, &store).await;
    let deposit_all = async |accounts: &Entities<u32, AccountMsg>| {
        let deposit = async |id| {
            accounts
                .get(&id)
                .expect("the key is valid")
                .deposit(1)
                .await
        };
        join_all((0..50).map(deposit))
            .await
            .into_iter()
            .map(|result| result.expect("the deposit is persisted"))
            .collect::<Vec<_>>()
    };
    assert_eq!(deposit_all(&ann_accounts).await, [1; 50]);

    // A second node joins without a replica of the shard log.
    let (system, store) = open(&server, "bea").await;
    let bea = Node::builder("bea", "127.0.0.1:0")
        .start(&system)
        .await
        .expect("the node starts");
    bea.connect(&address).await.expect("ann is reachable");
    let sharding = Sharding::builder(&bea, "shards")
        .start(&system)
        .await
        .expect("sharding starts");
    let bea_accounts = shard_accounts(&sharding, &store).await;
    while !(0..50).any(|id: u32| sharding.is_local("accounts", &id)) {
        tokio::task::yield_now().await;
    }
    assert_eq!(deposit_all(&ann_accounts).await, [2; 50]);
    assert_eq!(deposit_all(&bea_accounts).await, [3; 50]);
    sharding.leave().await;
    assert_eq!(deposit_all(&ann_accounts).await, [4; 50]);
}

async fn shard_accounts(
    sharding: &Sharding,
    store: &Arc<PostgresEventStore>,
) -> Entities<u32, AccountMsg> {
    let store = Arc::clone(store);
    let accounts = sharding.entities("accounts", move |id: &u32, lease| Account {
        balance: Journaled::new(&store, id, lease),
    });
    accounts.await.expect("the name is free")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn role_without_create_privilege_uses_existing_tables() {
    let server = Server::start().expect("PostgreSQL is installed");
    let client = connect(&server.connection_string())
        .await
        .expect("connect succeeds");
    let grants = "CREATE ROLE app LOGIN; REVOKE CREATE ON SCHEMA public FROM public;
        GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO app";
    let setup_sql = format!("{}; {grants}", PostgresEventStore::SCHEMA_SQL);
    client
        .batch_execute(&setup_sql)
        .await
        .expect("the SQL succeeds");
    let address = server
        .connection_string()
        .replace("user=greenroom", "user=app");
    let (_system, store) = open_at(address, "node").await;
    assert!(store.load("account 1", Epoch::first(1)).await.is_ok());
    assert_eq!(append(&store, Epoch::first(1), 0).await, Ok(()));
}
