//! The PostgreSQL entity store. Each test starts its own server.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, join, join_all, select};
use greenroom::postgres::{Postgres, PostgresError};
use greenroom::unstable::durable::store::{
    EntityStore, Owner, Page, PostgresEntityStore, Rejection, Scan, ShardWrite,
    run_conformance_suite,
};
use greenroom::unstable::journal::StorageError;
use greenroom::{ActorResult, Failure, System};
use greenroom_support::postgres::Server;
use tokio::time::{sleep, timeout};
use tokio_postgres::{Client, NoTls};

const FIRST: Owner = Owner { epoch: 1, token: 1 };
const SECOND: Owner = Owner { epoch: 2, token: 2 };

async fn start() -> Result<(Server, Client), Failure> {
    let server = Server::start().expect("PostgreSQL is installed");
    let admin = connect(&server).await?;
    Ok((server, admin))
}

async fn connect(server: &Server) -> Result<Client, Failure> {
    let (client, connection) = tokio_postgres::connect(&server.connection_string(), NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// Opens a store that waits for locks as long as a test holds them.
async fn open(server: &Server) -> Result<PostgresEntityStore, PostgresError> {
    open_at(&server.connection_string().replace("500ms", "60s")).await
}

async fn open_at(url: &str) -> Result<PostgresEntityStore, PostgresError> {
    PostgresEntityStore::open(&System::new("shop"), &Postgres::new(url)?).await
}

async fn claim(
    store: &PostgresEntityStore,
    owner: Owner,
) -> Result<Result<u64, Rejection>, StorageError> {
    Ok(store.claim("accounts", 8, &[(0, owner)]).await?.remove(0))
}

/// Returns a write that stores the owner's token under the sequence number.
fn put(shard: u32, owner: Owner, sequence: u64) -> Arc<ShardWrite> {
    Arc::new(ShardWrite {
        entity_type: "accounts".into(),
        shard,
        owner,
        sequence,
        changes: BTreeMap::from([(vec![sequence as u8], Some(vec![owner.token as u8]))]),
        ..ShardWrite::default()
    })
}

async fn write(
    store: &PostgresEntityStore,
    owner: Owner,
    sequence: u64,
) -> Result<Result<(), Rejection>, StorageError> {
    let writes = [put(0, owner, sequence)];
    Ok(store.write(&writes).await?.remove(0))
}

async fn read(store: &PostgresEntityStore, sequence: Option<u64>) -> Result<Page, StorageError> {
    let scans = [Scan {
        shard: 0,
        keys: Vec::new()..vec![0xff],
        limit: 1000,
        sequence,
        skip: None,
    }];
    Ok(store.read("accounts", &scans).await?.remove(0))
}

async fn count(admin: &Client, query: &str) -> i64 {
    admin.query_one(query, &[]).await.expect(query).get(0)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn postgres_store_passes_conformance_suite_smoke() -> ActorResult {
    let (server, _admin) = start().await?;
    run_conformance_suite(&open(&server).await?).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL and PgBouncer"]
async fn postgres_store_passes_conformance_suite_behind_pgbouncer_smoke() -> ActorResult {
    let (server, _admin) = start().await?;
    let pooler = server.pgbouncer();
    run_conformance_suite(&open_at(&pooler.connection_string).await?).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn new_owner_waits_for_in_flight_write_and_fences_old_owner() -> ActorResult {
    let (server, admin) = start().await?;
    let old = open(&server).await?;
    let new = open(&server).await?;
    assert_eq!(claim(&old, FIRST).await?, Ok(0));

    // Any other insert of the same row blocks until this transaction commits or rolls back.
    let insert_row = r"BEGIN; INSERT INTO greenroom_records VALUES ('accounts', 0, '\x01', '')";
    admin.batch_execute(insert_row).await?;
    let wait_for_blocked = async |connections: i64| {
        while count(&admin, "SELECT count(*) FROM pg_locks WHERE NOT granted").await < connections {
        }
    };

    let takeover = async {
        wait_for_blocked(1).await;
        let claiming = pin!(claim(&new, SECOND));
        let both_blocked = pin!(wait_for_blocked(2));

        // The claim must block too. If it returns now, it misses the write that commits next.
        let waited = select(claiming, both_blocked).await;
        let released = admin.batch_execute("ROLLBACK").await;
        released.expect("the SQL succeeds");

        match waited {
            Either::Left((claimed, _)) => claimed,
            Either::Right(((), claiming)) => claiming.await,
        }
    };

    let (written, claimed) = join(write(&old, FIRST, 1), takeover).await;
    assert_eq!((written?, claimed?), (Ok(()), Ok(1)));
    assert_eq!(write(&old, FIRST, 2).await?, Err(Rejection::Fenced(2)));

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn of_two_concurrent_owners_with_one_epoch_only_one_writes() -> ActorResult {
    let (server, _admin) = start().await?;
    let stores = [open(&server).await?, open(&server).await?];
    for sequence in 1..=30_u64 {
        // The shards are in opposite orders, which must not deadlock.
        let owners = [(0, [0, 1, 2]), (1, [2, 1, 0])].map(|(token, shards): (u64, [u32; 3])| {
            let epoch = sequence;
            (&stores[token as usize], Owner { epoch, token }, shards)
        });
        let claims = owners.map(|(store, owner, shards)| async move {
            let claims = shards.map(|shard| (shard, owner));
            store.claim("accounts", 8, &claims).await
        });

        for claimed in join_all(claims).await {
            assert_eq!(claimed?, [Ok(sequence - 1); 3]);
        }

        let writes = owners.map(|(store, owner, shards)| async move {
            let writes = shards.map(|shard| put(shard, owner, sequence));
            store.write(&writes).await
        });
        let mut results = join_all(writes).await;
        let winner = usize::from(results[1].clone()?[0].is_ok());
        assert_eq!(results.remove(winner)?, [Ok(()); 3]);
        assert_eq!(results.remove(0)?, [Err(Rejection::Fenced(sequence)); 3]);

        let last = read(&stores[0], None).await?.records.pop();
        assert_eq!(last, Some((vec![sequence as u8], vec![winner as u8])));
    }

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn concurrent_calls_see_whole_writes_and_report_no_loss() -> ActorResult {
    let (server, _admin) = start().await?;
    let store = open(&server).await?;
    assert_eq!(claim(&store, FIRST).await?, Ok(0));

    let writing = async {
        for sequence in 1..=100 {
            assert_eq!(write(&store, FIRST, sequence).await, Ok(Ok(())));
        }
    };

    let claiming = async {
        for _ in 0..100 {
            let claimed = store.claim("accounts", 8, &[(1, FIRST)]).await;
            assert_eq!(claimed, Ok(vec![Ok(0)]));
        }
    };

    let reading = async {
        for _ in 0..200 {
            let page = read(&store, None).await.expect("no write is lost");
            assert_eq!(page.records.len() as u64, page.sequence);
        }
    };
    join(join(writing, claiming), reading).await;

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn every_call_reports_lost_writes() -> ActorResult {
    let (server, admin) = start().await?;
    let store = open(&server).await?;
    assert_eq!(claim(&store, FIRST).await?, Ok(0));
    assert_eq!(write(&store, FIRST, 1).await?, Ok(()));

    let restore = "DELETE FROM greenroom_records;
        DELETE FROM greenroom_writes WHERE sequences[1] = 1";
    admin.batch_execute(restore).await?;

    for error in [
        write(&store, FIRST, 2).await.unwrap_err(),
        claim(&store, SECOND).await.unwrap_err(),
        read(&store, None).await.unwrap_err(),
    ] {
        assert!(error.is_data_loss(), "{error}");
        assert!(error.to_string().contains("lost 1 acknowledged"), "{error}");
    }

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn standby_that_is_behind_is_not_data_loss() -> ActorResult {
    let (server, admin) = start().await?;
    let store = open(&server).await?;
    assert_eq!(claim(&store, FIRST).await?, Ok(0));
    assert_eq!(write(&store, FIRST, 1).await?, Ok(()));
    assert_eq!(write(&store, FIRST, 2).await?, Ok(()));

    // The server restarts as a standby that lacks the second write.
    let demote = "DELETE FROM greenroom_writes WHERE sequences[1] = 2;
        COPY (SELECT) TO PROGRAM 'cat > standby.signal'";
    admin.batch_execute(demote).await?;
    server.kill();
    server.start_process();
    assert_eq!(read(&store, Some(1)).await?.sequence, 1);

    for error in [
        read(&store, Some(2)).await.unwrap_err(),
        read(&store, None).await.unwrap_err(),
        write(&store, FIRST, 3).await.unwrap_err(),
    ] {
        assert!(!error.is_data_loss(), "{error}");
    }

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn lost_connection_is_reported_and_reopened() -> ActorResult {
    let (server, admin) = start().await?;
    let store = open(&server).await?;
    assert_eq!(claim(&store, FIRST).await?, Ok(0));
    assert_eq!(write(&store, FIRST, 1).await?, Ok(()));

    let terminate_sql =
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE pid <> pg_backend_pid()";
    admin.batch_execute(terminate_sql).await?;

    // The first write may fail, because it is the one that detects the lost connection.
    if let Err(error) = write(&store, FIRST, 2).await {
        assert!(!error.is_data_loss(), "{error}");
        assert_eq!(write(&store, FIRST, 2).await?, Ok(()));
    }

    assert_eq!(read(&store, None).await?.sequence, 2);
    server.kill();
    let error = write(&store, FIRST, 3).await.unwrap_err();
    assert!(!error.is_data_loss(), "{error}");

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn resetting_the_epochs_admits_a_new_coordinator() -> ActorResult {
    let (server, admin) = start().await?;
    let store = open(&server).await?;

    // This epoch is negative in the database.
    let epoch = u64::MAX;
    assert_eq!(claim(&store, FIRST).await?, Ok(0));
    assert_eq!(write(&store, FIRST, 1).await?, Ok(()));
    assert_eq!(claim(&store, Owner { epoch, token: 0 }).await?, Ok(1));
    assert_eq!(claim(&store, FIRST).await?, Err(Rejection::Fenced(epoch)));

    let reset = "UPDATE greenroom_shards SET epoch = 0";
    admin.batch_execute(reset).await?;
    assert_eq!(claim(&store, FIRST).await?, Ok(1));

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn role_without_create_privilege_uses_existing_tables() -> ActorResult {
    let (server, admin) = start().await?;
    let grants = "CREATE ROLE app LOGIN; REVOKE CREATE ON SCHEMA public FROM public;
        GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO app";
    let setup_sql = format!("{}; {grants}", PostgresEntityStore::SCHEMA_SQL);
    admin.batch_execute(&setup_sql).await?;

    let url = server.connection_string();
    let store = open_at(&url.replace("user=greenroom", "user=app")).await?;
    assert_eq!(claim(&store, FIRST).await?, Ok(0));
    assert_eq!(write(&store, FIRST, 1).await?, Ok(()));
    assert_eq!(read(&store, None).await?.records.len(), 1);

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn writes_override_unsafe_defaults_of_the_server() -> ActorResult {
    let (server, admin) = start().await?;
    admin.batch_execute(PostgresEntityStore::SCHEMA_SQL).await?;

    let check = "
        CREATE FUNCTION check_settings() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            ASSERT current_setting('synchronous_commit') = 'on';
            ASSERT current_setting('transaction_isolation') = 'read committed';
            ASSERT current_setting('client_min_messages') <> 'error';
            ASSERT current_setting('lock_timeout') <> '0';
            RETURN NULL;
        END $$;
        CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON greenroom_records
            INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION check_settings()";

    admin.batch_execute(check).await?;
    for (sequence, setting) in (1..).zip([
        "synchronous_commit=off",
        "default_transaction_isolation=serializable",
        "client_min_messages=error",
        "lock_timeout=0",
    ]) {
        let store = open_at(
            &server
                .connection_string()
                .replace("lock_timeout=500ms", setting),
        )
        .await?;
        assert_eq!(claim(&store, FIRST).await?, Ok(sequence - 1));
        assert_eq!(write(&store, FIRST, sequence).await?, Ok(()), "{setting}");
    }

    Ok(())
}

/// Each store keeps writing to a shard of its own, while they take another one from each other.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn appends_survive_takeovers_merges_and_cancelled_calls() -> ActorResult {
    const WRITES: u64 = 300;

    let (server, admin) = start().await?;
    let stores = [open(&server).await?, open(&server).await?];

    let append = async |store: &PostgresEntityStore, shard, owner, sequence: u64, len| {
        let mut write = put(shard, owner, sequence);
        Arc::make_mut(&mut write).appended = vec![sequence as u8; len];

        let writes = [write];
        if sequence.is_multiple_of(7) && len == 1 {
            drop(timeout(Duration::ZERO, store.write(&writes)).await);
        }

        store.write(&writes).await.expect("the server runs")[0]
    };

    let run = async |(store, shard): (&PostgresEntityStore, u32)| {
        let own = async {
            assert_eq!(
                store.claim("accounts", 8, &[(shard, FIRST)]).await,
                Ok(vec![Ok(0)])
            );
            for sequence in 1..=WRITES {
                assert_eq!(append(store, shard, FIRST, sequence, 1).await, Ok(()));
            }
        };

        let contested = async {
            for token in (u64::from(shard)..).step_by(2) {
                let owner = Owner { epoch: 1, token };
                let mut last = claim(store, owner).await.unwrap().unwrap();
                while last < 100 && append(store, 0, owner, last + 1, 1).await.is_ok() {
                    last += 1;
                }

                if last == 100 {
                    return;
                }

                sleep(Duration::from_millis(token % 20)).await;
            }
        };

        join(own, contested).await;
    };

    join_all(stores.iter().zip(1..).map(run)).await;
    for (shard, count) in [(0, 100), (1, WRITES), (2, WRITES)] {
        let scans = [Scan {
            shard,
            keys: vec![]..vec![0],
            limit: 1,
            sequence: None,
            skip: None,
        }];

        let page = stores[0].read("accounts", &scans).await?.remove(0);
        assert_eq!(page.sequence, count);
        assert_eq!(
            page.records[0].1,
            Vec::from_iter((1..=count).map(|number| number as u8))
        );
    }

    for sequence in WRITES + 1..=WRITES + 10 {
        assert_eq!(
            append(&stores[0], 1, FIRST, sequence, 1 << 20).await,
            Ok(())
        );
    }

    let unmerged = "SELECT count(*) FROM greenroom_writes WHERE shards = '{1}'";
    assert!(count(&admin, unmerged).await <= 4);

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn write_updates_no_row_and_fails_with_its_commit() -> ActorResult {
    let (server, admin) = start().await?;
    let store = open(&server).await?;
    assert_eq!(claim(&store, FIRST).await?, Ok(0));

    // An update would leave a dead row for each later write to pass while a snapshot is open.
    let versions = "SELECT xmin, xmax FROM greenroom_shards
        UNION ALL SELECT xmin, xmax FROM greenroom_writers";
    let before = server.query(versions);
    assert_eq!(write(&store, FIRST, 1).await?, Ok(()));
    assert_eq!(server.query(versions), before);

    // The function has returned its result by the time that this is checked.
    let unique = "ALTER TABLE greenroom_records ADD UNIQUE (value) INITIALLY DEFERRED";
    admin.batch_execute(unique).await?;
    let error = write(&store, FIRST, 2).await.unwrap_err();
    assert!(!error.is_data_loss(), "{error}");
    assert_eq!(read(&store, None).await?.sequence, 1);

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn calls_do_not_read_the_rows_of_all_earlier_writes() -> ActorResult {
    let (server, admin) = start().await?;
    let store = open(&server).await?;

    // The plans are made for the empty tables, and then kept.
    admin.batch_execute("ANALYZE").await?;
    assert_eq!(claim(&store, FIRST).await?, Ok(0));

    for sequence in 1..=200 {
        assert_eq!(write(&store, FIRST, sequence).await?, Ok(()));
        store.read("accounts", &[]).await?;
    }

    // A backend reports its statistics when it exits.
    drop(store);
    let statistic = |name| {
        format!("SELECT {name} FROM pg_stat_user_indexes WHERE relname = 'greenroom_writes'")
    };
    let reported = async { while count(&admin, &statistic("idx_scan")).await < 400 {} };
    timeout(Duration::from_secs(30), reported).await?;

    let rows = count(&admin, &statistic("idx_tup_read")).await;
    assert!(rows < 800, "{rows}");

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn write_to_a_locked_record_does_not_hold_up_claims() -> ActorResult {
    let (server, admin) = start().await?;
    let url = server.connection_string();
    let store = open_at(&url.replace("lock_timeout=500ms", "lock_timeout=1h")).await?;
    assert_eq!(claim(&store, FIRST).await?, Ok(0));
    assert_eq!(write(&store, FIRST, 1).await?, Ok(()));

    let lock = "BEGIN; SELECT FROM greenroom_records FOR UPDATE";
    admin.batch_execute(lock).await?;
    let mut writes = [put(0, FIRST, 1)];
    Arc::make_mut(&mut writes[0]).sequence = 2;

    let both = join(store.write(&writes), store.claim("other", 8, &[(0, FIRST)]));
    let (blocked, claimed) = timeout(Duration::from_secs(60), both).await?;
    assert!(blocked.unwrap_err().to_string().contains("lock timeout"));
    assert_eq!(claimed?, [Ok(0)]);

    Ok(())
}
