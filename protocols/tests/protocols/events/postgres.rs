//! Events in a PostgreSQL database, in a server of its own.

use std::cell::Cell;
use std::pin::pin;
use std::sync::Arc;

use futures::future::{Either, join, join_all, select};
use greenroom::prelude::*;
use greenroom::remote::Node;
use greenroom::{Entities, System};
use greenroom_protocols::entities::Shards;
use greenroom_protocols::events::{
    Entry, EventError, EventStore, Journaled, Mail, PostgresEvents, Record, conforms,
};
use greenroom_protocols::journal::{Journals, MemoryStorage};
use greenroom_protocols::log::{Duty, Log};
use greenroom_protocols::postgres::Postgres;
use greenroom_protocols::{Epoch, Fenced};
use greenroom_support::postgres::Server;
use tokio_postgres::{Client, NoTls};

use super::Sum;

async fn connect(address: &str) -> Result<Client, tokio_postgres::Error> {
    let (client, connection) = tokio_postgres::connect(address, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

async fn open(server: &Server, node: &str) -> (System, Arc<PostgresEvents>) {
    open_at(server.address(), node).await
}

async fn open_at(address: String, node: &str) -> (System, Arc<PostgresEvents>) {
    let system = System::new(node);
    let postgres = Postgres::new(&address).expect("the URL is valid");
    let events = PostgresEvents::open(&system, "accounts", &postgres);
    let events = events.await.expect("it opens");
    (system, Arc::new(events))
}

async fn append(store: &PostgresEvents, holder: Epoch<u32>, after: u64) -> Result<(), EventError> {
    let event = Record(holder.number().to_le_bytes().to_vec());
    let entry = Entry {
        after,
        events: vec![event],
        state: None,
        mail: Mail::default(),
    };
    let entity = format!("account {}", holder.scope());
    store.append(&entity, Fenced::new(holder, entry)).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn a_database_conforms() {
    let server = Server::start().expect("PostgreSQL is installed");
    let nodes = [open(&server, "one").await, open(&server, "other").await];
    let opened = Cell::new(0);
    conforms("accounts", async || {
        Arc::clone(&nodes[opened.replace(opened.get() + 1)].1)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn the_next_holder_waits_for_what_is_being_written() {
    let server = Server::start().expect("PostgreSQL is installed");
    let (_one, before) = open(&server, "before").await;
    let (_other, after) = open(&server, "after").await;
    let first = Epoch::first(1);
    let load = async |store: &PostgresEvents, holder| store.load("account 1", holder).await;
    assert!(load(&before, first).await.is_ok_and(|it| it.is_empty()));

    // Whoever adds the same row waits until it is known what becomes of this one.
    let client = connect(&server.address()).await.expect("it answers");
    let row = "BEGIN; INSERT INTO greenroom_events VALUES ('accounts', 'account 1', 1, '')";
    client.batch_execute(row).await.expect("it may");
    let waiting = async |connections: i64| {
        let count = "SELECT count(*) FROM pg_locks WHERE NOT granted";
        while client
            .query_one(count, &[])
            .await
            .expect("it can count")
            .get::<_, i64>(0)
            < connections
        {}
    };
    let write = append(&before, first, 0);
    let look = async {
        waiting(1).await;
        let (look, both) = (pin!(load(&after, first.next())), pin!(waiting(2)));
        // Either it waits, too, or it has not seen what is written after that.
        let waited = select(look, both).await;
        client.batch_execute("ROLLBACK").await.expect("it may");
        match waited {
            Either::Left((seen, _)) => seen,
            Either::Right(((), look)) => look.await,
        }
    };
    let (written, seen) = join(write, look).await;
    assert_eq!(written, Ok(()));
    assert_eq!(seen.map(|it| it.len()), Ok(1));
    assert_eq!(append(&before, first, 1).await, Err(EventError::Moved));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn of_two_concurrent_appends_with_one_epoch_only_one_succeeds() {
    let server = Server::start().expect("PostgreSQL is installed");
    let address = server.address().replace("500ms", "60s");
    let (_one, first) = open_at(address.clone(), "first").await;
    let (_other, second) = open_at(address, "second").await;
    let holder = Epoch::first(1);
    first.load("account", holder).await.expect("it is there");
    // Keeps each append open until the other has started.
    let slow = "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN PERFORM pg_sleep(0.5); RETURN NEW; END';
        CREATE TRIGGER slow AFTER INSERT ON greenroom_events EXECUTE FUNCTION slow()";
    let client = connect(&server.address()).await.expect("it answers");
    client.batch_execute(slow).await.expect("it may");
    let append = async |store: &PostgresEvents, events| {
        let entry = Entry {
            after: 0,
            events: vec![Record(vec![1]); events],
            state: None,
            mail: Mail::default(),
        };
        store.append("account", Fenced::new(holder, entry)).await
    };
    let kept = match join(append(&first, 1), append(&second, 2)).await {
        (Ok(()), Err(EventError::Conflict)) => 1,
        (Err(EventError::Conflict), Ok(())) => 2,
        results => panic!("{results:?}"),
    };
    let story = first.load("account", holder).await;
    assert_eq!(story.map(|it| it.len()), Ok(kept));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn a_lost_connection_is_told_and_replaced() {
    let server = Server::start().expect("PostgreSQL is installed");
    let (_system, store) = open(&server, "node").await;
    let holder = Epoch::first(1);
    store.load("account 1", holder).await.expect("it is there");
    assert_eq!(append(&store, holder, 0).await, Ok(()));
    let client = connect(&server.address()).await.expect("it answers");
    let cut =
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE pid <> pg_backend_pid()";
    client.batch_execute(cut).await.expect("it may");
    // The first one may find out.
    if let Err(error) = append(&store, holder, 1).await {
        assert!(matches!(error, EventError::Journal(_)), "{error}");
        assert_eq!(append(&store, holder, 1).await, Ok(()));
    }
    server.kill();
    let error = append(&store, holder, 2)
        .await
        .expect_err("there is no server");
    assert!(matches!(error, EventError::Journal(_)), "{error}");
}

/// An account at one of several nodes, all in this process.
struct Account {
    balance: Journaled<Sum>,
}

#[actor(remote = "test/kept@1")]
impl Account {
    #[started]
    async fn load(&mut self) -> ActorResult {
        Ok(self.balance.load().await?)
    }

    #[message]
    async fn deposit(&mut self, amount: u64, reply: Reply<u64>) -> ActorResult {
        reply.send(self.balance.append(amount).await?.0);
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn what_a_node_has_kept_the_next_one_finds() {
    let server = Server::start().expect("PostgreSQL is installed");
    let (system, store) = open(&server, "ann").await;
    let ann = Node::bind("ann", "127.0.0.1:0")
        .start(&system)
        .await
        .expect("it starts");
    let address = ann.address().to_string();
    let journals = Journals::open(&system, "journals", MemoryStorage::default()).await;
    let log = Log::of(&ann, "shards").member("ann".parse().expect("a name"), Duty::Voter, &address);
    let log = log
        .start(&system, journals.expect("it opens").journal(1))
        .await;
    let shards = Shards::of(&ann, "shards").log(&log.expect("it begins"));
    let own = shards.start(&system).await.expect("it begins");
    let anns = accounts(&own, &store).await;
    let balances = async |accounts: &Entities<u32, AccountMsg>| {
        let deposit = async |number| accounts.get(&number).expect("a key").deposit(1).await;
        join_all((0..50).map(deposit))
            .await
            .into_iter()
            .map(|it| it.expect("it is kept"))
            .collect::<Vec<_>>()
    };
    assert_eq!(balances(&anns).await, [1; 50]);

    // One that comes, and keeps no log.
    let (system, store) = open(&server, "bea").await;
    let bea = Node::bind("bea", "127.0.0.1:0")
        .start(&system)
        .await
        .expect("it starts");
    bea.connect(&address).await.expect("she is there");
    let shards = Shards::of(&bea, "shards")
        .start(&system)
        .await
        .expect("it begins");
    let beas = accounts(&shards, &store).await;
    while !(0..50).any(|number: u32| shards.has(&number)) {
        tokio::task::yield_now().await;
    }
    assert_eq!(balances(&anns).await, [2; 50]);
    assert_eq!(balances(&beas).await, [3; 50]);
    shards.leave().await;
    assert_eq!(balances(&anns).await, [4; 50]);
}

async fn accounts(shards: &Shards, store: &Arc<PostgresEvents>) -> Entities<u32, AccountMsg> {
    let store = Arc::clone(store);
    let accounts = shards.entities("accounts", move |number: &u32, seat| Account {
        balance: Journaled::new(&store, number, seat),
    });
    accounts.await.expect("the name is free")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn who_may_not_make_tables_uses_those_that_are_there() {
    let server = Server::start().expect("PostgreSQL is installed");
    let client = connect(&server.address()).await.expect("it answers");
    let rights = "CREATE ROLE clerk LOGIN; REVOKE CREATE ON SCHEMA public FROM public;
        GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO clerk";
    let made = format!("{}; {rights}", PostgresEvents::TABLES);
    client.batch_execute(&made).await.expect("it may");
    let address = server.address().replace("user=greenroom", "user=clerk");
    let (_system, store) = open_at(address, "node").await;
    assert!(store.load("account 1", Epoch::first(1)).await.is_ok());
    assert_eq!(append(&store, Epoch::first(1), 0).await, Ok(()));
}
