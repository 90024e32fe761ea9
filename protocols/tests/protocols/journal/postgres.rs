//! Journals in a PostgreSQL database, in a server of its own.

use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use greenroom::System;
use greenroom_protocols::journal::{
    Batch, Change, JournalError, Journals, Place, PostgresStorage, Storage as _, conforms,
};
use greenroom_protocols::postgres::Postgres;
use greenroom_support::postgres::Server;
use tokio::runtime::{Handle, Runtime};

/// Returns a connector for which any outage is fatal.
fn postgres(server: &Server) -> Postgres {
    Postgres::new(&server.address())
        .expect("the URL is valid")
        .reconnect_timeout(Duration::ZERO)
}

#[test]
#[ignore = "requires PostgreSQL"]
fn a_database_conforms() {
    let server = Server::start().expect("PostgreSQL is installed");
    let runtime = Runtime::new().expect("a runtime");
    let _inside = runtime.enter();
    conforms(|| open(&server));
}

/// Within a runtime, as journals do it.
fn open(server: &Server) -> PostgresStorage {
    Handle::current().block_on(async {
        let storage = PostgresStorage::open(&postgres(server)).await;
        storage.expect("it can make its table")
    })
}

#[test]
#[ignore = "requires PostgreSQL"]
fn what_was_acknowledged_survives_a_server_that_is_killed_and_a_batch_is_never_torn() {
    let server = Server::start().expect("PostgreSQL is installed");
    let runtime = Runtime::new().expect("a runtime");
    let _inside = runtime.enter();
    let place = |index| Place {
        journal: 1,
        shelf: 0,
        index,
    };
    let mut written = 0;
    for round in 1..=5 {
        let mut storage = open(&server);
        let all = storage.read(place(0)..=place(u64::MAX), usize::MAX);
        let all = all.expect("it can be read");
        // A batch writes its number to three places.
        let found: Vec<u64> = all
            .iter()
            .map(|(_, record)| u64::from_le_bytes(*record.first_chunk().expect("a number")))
            .collect();
        let last = found.first().copied().unwrap_or_default();
        assert!(found.iter().all(|it| *it == last), "torn: {found:?}");
        assert!(
            last == written || last == written + 1,
            "{last} of {written}"
        );
        written = last;
        let (told, enough) = channel();
        thread::scope(|scope| {
            let server = &server;
            scope.spawn(move || {
                // While others are written.
                enough.recv().expect("it writes");
                server.kill();
            });
            loop {
                let record = [&(written + 1).to_le_bytes()[..], &[9; 3_000]].concat();
                let changes = [1, 500, 90_000].map(|it| Change::Put(place(it), record.clone()));
                if storage.write(changes.to_vec()).is_err() {
                    break;
                }
                written += 1;
                if written >= round * 20 {
                    // Only the first one counts.
                    let _ = told.send(());
                }
            }
            drop(told);
        });
        server.begin();
    }
}

#[test]
#[ignore = "requires PostgreSQL"]
fn a_read_during_an_outage_fails_when_the_runtime_shuts_down() {
    let server = Server::start().expect("PostgreSQL is installed");
    let runtime = Runtime::new().expect("a runtime");
    let postgres = Postgres::new(&server.address()).expect("the URL is valid");
    let storage = runtime.block_on(PostgresStorage::open(&postgres));
    let (mut storage, handle) = (storage.expect("it opens"), runtime.handle().clone());
    server.kill();
    let reader = thread::spawn(move || {
        let _inside = handle.enter();
        let place = Place::new("orders", 0, 0);
        storage.read(place..=place, 0)
    });
    // Usually lets the read reach its backoff. The result is the same if it does not.
    runtime.block_on(async { tokio::time::sleep(Duration::from_millis(200)).await });
    drop(runtime);
    let error = reader.join().expect("it does not panic").unwrap_err();
    assert!(error.to_string().contains("shut down"), "{error}");
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn a_journal_has_one_writer_and_outlives_it() {
    let server = Server::start().expect("PostgreSQL is installed");
    let write = async |journals: &Journals, index| {
        let mut batch = Batch::default();
        batch.put(0, index, vec![1]);
        journals.journal(1).write(batch).await
    };
    let open = async |name| {
        let storage = PostgresStorage::open(&postgres(&server)).await;
        let storage = storage.expect("it can make its table");
        let system = System::new(name);
        let journals = Journals::open(&system, "journals", storage).await;
        (system, journals.expect("it opens"))
    };
    let (first, journals) = open("first").await;
    write(&journals, 1).await.expect("it is written");
    let (_second, others) = open("second").await;
    write(&others, 2)
        .await
        .expect("the later process takes over");
    let error = write(&journals, 3).await.expect_err("the first is fenced");
    assert!(error.to_string().contains("is fenced"), "{error}");
    first.shutdown().await.expect_err("being fenced is fatal");
    let (_third, journals) = open("third").await;
    write(&journals, 2).await.expect("nobody else writes it");
    let records = journals.journal(1).read_all(0).await;
    assert_eq!(records, Ok(vec![(1, vec![1]), (2, vec![1])]));
    server.kill();
    let error = write(&journals, 3).await.expect_err("there is no server");
    assert!(matches!(error, JournalError::Storage(_)), "{error}");
}
