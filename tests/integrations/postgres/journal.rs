//! Journals stored in PostgreSQL. Each test starts its own server.

use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use greenroom::System;
use greenroom::postgres::Postgres;
use greenroom::unstable::journal::{
    JournalError, JournalExt, JournalStore, PostgresStorage, RecordKey, Storage as _, WriteBatch,
    WriteOp, run_conformance_suite,
};
use greenroom_support::postgres::Server;
use tokio::runtime::{Handle, Runtime};

/// Returns a connector for which any outage is fatal.
fn postgres(server: &Server) -> Postgres {
    Postgres::new(&server.connection_string())
        .expect("the URL is valid")
        .reconnect_timeout(Duration::ZERO)
}

#[test]
#[ignore = "requires PostgreSQL"]
fn postgres_storage_passes_conformance_suite() {
    let server = Server::start().expect("PostgreSQL is installed");
    let runtime = Runtime::new().expect("the runtime starts");
    let _guard = runtime.enter();
    run_conformance_suite(|| open(&server));
}

/// Opens the storage. Must be called in a runtime context, which `JournalStore` also provides.
fn open(server: &Server) -> PostgresStorage {
    Handle::current().block_on(async {
        let storage = PostgresStorage::open(&postgres(server)).await;
        storage.expect("the storage opens")
    })
}

#[test]
#[ignore = "requires PostgreSQL"]
fn acknowledged_batches_survive_a_server_crash_atomically() {
    let server = Server::start().expect("PostgreSQL is installed");
    let runtime = Runtime::new().expect("the runtime starts");
    let _guard = runtime.enter();

    let key = |index| RecordKey {
        journal: 1,
        keyspace: 0,
        index,
    };

    let mut written = 0;
    for round in 1..=5 {
        let mut storage = open(&server);
        let records = storage.read(key(0)..=key(u64::MAX), usize::MAX);
        let records = records.expect("the read succeeds");

        // Each batch writes its number to three keys.
        let batch_numbers: Vec<u64> = records
            .iter()
            .map(|(_, record)| u64::from_le_bytes(*record.first_chunk().expect("8-byte prefix")))
            .collect();
        let last = batch_numbers.first().copied().unwrap_or_default();
        assert!(
            batch_numbers.iter().all(|number| *number == last),
            "torn batch: {batch_numbers:?}"
        );
        assert!(
            last == written || last == written + 1,
            "recovered batch {last}, but batch {written} was acknowledged"
        );

        written = last;
        let (kill_tx, kill_rx) = channel();
        thread::scope(|scope| {
            let server = &server;
            scope.spawn(move || {
                // Kills the server while further batches are being written.
                kill_rx.recv().expect("the writer sends the kill signal");
                server.kill();
            });

            loop {
                let record = [&(written + 1).to_le_bytes()[..], &[9; 3_000]].concat();
                let ops = [1, 500, 90_000].map(|index| WriteOp::Put(key(index), record.clone()));
                if storage.write(ops.to_vec()).is_err() {
                    break;
                }

                written += 1;
                if written >= round * 20 {
                    // Only the first signal is received.
                    let _ = kill_tx.send(());
                }
            }

            drop(kill_tx);
        });

        server.start_process();
    }
}

#[test]
#[ignore = "requires PostgreSQL"]
fn a_read_during_an_outage_fails_when_the_runtime_shuts_down() {
    let server = Server::start().expect("PostgreSQL is installed");
    let runtime = Runtime::new().expect("the runtime starts");
    let postgres = Postgres::new(&server.connection_string()).expect("the URL is valid");
    let storage = runtime.block_on(PostgresStorage::open(&postgres));
    let mut storage = storage.expect("the storage opens");
    let handle = runtime.handle().clone();
    server.kill();

    let reader = thread::spawn(move || {
        let _guard = handle.enter();
        let key = RecordKey::new("orders", 0, 0);
        storage.read(key..=key, 0)
    });

    // Usually lets the read reach its backoff. The result is the same if it does not.
    runtime.block_on(async { tokio::time::sleep(Duration::from_millis(200)).await });
    drop(runtime);
    let error = reader
        .join()
        .expect("the reader does not panic")
        .unwrap_err();
    assert!(error.to_string().contains("shut down"), "{error}");
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn new_writer_fences_the_old_one_and_sees_its_records() {
    let server = Server::start().expect("PostgreSQL is installed");
    let write = async |store: &JournalStore, index| {
        let mut batch = WriteBatch::default();
        batch.put(0, index, vec![1]);
        store.journal(1).write(batch).await
    };

    let open = async |name| {
        let storage = PostgresStorage::open(&postgres(&server)).await;
        let storage = storage.expect("the storage opens");
        let system = System::new(name);
        let store = JournalStore::open(&system, "journals", storage).await;
        (system, store.expect("the store opens"))
    };

    let (first, store) = open("first").await;
    write(&store, 1).await.expect("the write succeeds");
    let (_second, second_store) = open("second").await;
    write(&second_store, 2)
        .await
        .expect("the later process takes over");

    let error = write(&store, 3)
        .await
        .expect_err("the first writer is fenced");
    assert!(error.to_string().contains("is fenced"), "{error}");

    first.shutdown().await.expect_err("being fenced is fatal");
    let (_third, store) = open("third").await;
    write(&store, 2)
        .await
        .expect("the newest writer is not fenced");

    let records = store.journal(1).read_all(0).await;
    assert_eq!(records, Ok(vec![(1, vec![1]), (2, vec![1])]));

    server.kill();
    let error = write(&store, 3).await.expect_err("the server is down");
    assert!(matches!(error, JournalError::Storage(_)), "{error}");
}
