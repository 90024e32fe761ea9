//! The PostgreSQL connector under restarts, TLS, PgBouncer and unusual server settings.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use greenroom::postgres::Postgres;
use greenroom::remote::TestCa;
use greenroom::two_phase::{
    Coordinator, Decision, Participant, ParticipantKey, PostgresResource, ResourceManager,
    SqlOperation, TransactionError, TransactionId, TwoPhaseConfig, Vote,
};
use greenroom::unstable::durable::store::{
    EntityStore, Owner, PostgresEntityStore, ShardWrite, run_conformance_suite,
};
use greenroom::unstable::journal::{
    Journal, JournalError, JournalExt, JournalStore, PostgresStorage, WriteBatch,
};
use greenroom::unstable::postgres::Databases;
use greenroom::unstable::replicated_log::external::{LogStore, Position, PostgresLogStore};
use greenroom::unstable::two_phase::{CoordinatorExt, ParticipantKeyExt};
use greenroom::{ActorResult, Failure, System};
use greenroom_protocols_core::two_phase::{
    BranchOutcome, ParticipantRecord, PrepareInfo, Presumption,
};
use greenroom_support::postgres::Server;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use tokio_postgres::error::DbError;
use tokio_postgres::{Client, NoTls};

const NORTH: ParticipantKey<Sql> = ParticipantKey::from_static("north");
const SOUTH: ParticipantKey<Sql> = ParticipantKey::from_static("south");
const COUNT_PREPARED: &str = "SELECT count(*) FROM pg_prepared_xacts";
const COUNT_ITEMS: &str = "SELECT count(*) FROM items";

/// An operation that runs SQL statements. Errors are ignored if the SQL contains `-- ignore`.
#[derive(Serialize, Deserialize)]
struct Sql(String);

impl SqlOperation for Sql {
    async fn execute(&self, client: &Client) -> ActorResult {
        let result = client.batch_execute(&self.0).await;
        if self.0.contains("-- ignore") {
            Ok(())
        } else {
            Ok(result?)
        }
    }
}

async fn connect(server: &Server) -> Result<Client, Failure> {
    let (client, connection) = tokio_postgres::connect(&server.connection_string(), NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

async fn start(options: &str) -> Result<(Server, Client), Failure> {
    let server = Server::start_with_options(&format!("-c max_prepared_transactions=50 {options}"))
        .expect("PostgreSQL is installed");
    let client = connect(&server).await?;
    client.batch_execute("SET statement_timeout = 0").await?;
    client
        .batch_execute("CREATE TABLE items (id int UNIQUE DEFERRABLE INITIALLY DEFERRED)")
        .await?;

    Ok((server, client))
}

async fn wait_for_count(client: &Client, query: &str, expected: i64) -> ActorResult {
    let poll = async {
        while client.query_one(query, &[]).await?.get::<_, i64>(0) != expected {
            sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    };
    timeout(Duration::from_secs(30), poll).await.expect(query)
}

async fn open_store(url: &str) -> Result<(System, JournalStore), Failure> {
    let system = System::new("shop");
    let storage = PostgresStorage::open(&Postgres::new(url)?).await?;
    let store = JournalStore::open(&system, "journals", storage).await?;
    Ok((system, store))
}

async fn put(journal: &Journal, index: u64, byte: u8) -> Result<(), JournalError> {
    let mut batch = WriteBatch::default();
    batch.put(0, index, vec![byte]);
    journal.write(batch).await
}

/// A process with a coordinator and two participants, all in one database.
struct Shop {
    system: System,
    store: JournalStore,
    coordinator: Coordinator,
    north: Participant<PostgresResource<Sql>>,
}

impl Shop {
    async fn open(url: &str, name: &str) -> Result<Self, Failure> {
        let (system, store) = open_store(url).await?;
        let postgres = Postgres::new(url)?;

        let coordinator = Coordinator::open(
            &system,
            name,
            store.journal(name),
            TwoPhaseConfig::default(),
        )
        .await?;

        let resource = || Arc::new(PostgresResource::new(&postgres));
        let north = NORTH
            .open(&system, resource(), TwoPhaseConfig::default())
            .await?;
        SOUTH
            .open(&system, resource(), TwoPhaseConfig::default())
            .await?;

        Ok(Self {
            system,
            store,
            coordinator,
            north,
        })
    }

    /// Inserts `id` through north and `-id` through south, which then runs `extra`.
    async fn insert(&self, id: i32, extra: &str) -> Result<(), TransactionError> {
        let insert = |id: i32| Sql(format!("INSERT INTO items VALUES ({id})"));
        self.coordinator
            .begin()
            .enlist(&NORTH, &insert(id))
            .enlist(&SOUTH, &insert(-id))
            .enlist(&SOUTH, &Sql(extra.into()))
            .commit()
            .await
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn journals_and_coordinators_resume_after_a_server_crash() -> ActorResult {
    let (server, _) = start("").await?;
    let shop = Shop::open(&server.connection_string(), "bank").await?;
    let journal = shop.store.journal("orders");
    shop.insert(1, "").await?;
    server.kill();
    assert!(
        timeout(Duration::from_millis(500), put(&journal, 0, 1))
            .await
            .is_err()
    );

    server.start_process();
    put(&journal, 0, 2).await?;
    shop.insert(2, "").await?;
    wait_for_count(&connect(&server).await?, COUNT_ITEMS, 4).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn journal_write_with_lost_response_is_applied_once() -> ActorResult {
    let (server, admin) = start("").await?;
    let journal = open_store(&server.connection_string())
        .await?
        .1
        .journal("orders");
    put(&journal, 0, 0).await?;
    require_standby(&admin, "absent").await?;

    // The commit is durable locally when its connection is cut.
    let terminate_sql = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
        WHERE wait_event = 'SyncRep' AND query = 'COMMIT'";
    let mut batch = WriteBatch::default();
    batch.put(0, 0, vec![1]);

    let mut written = journal.submit(batch).await?;
    wait_for_count(&admin, terminate_sql, 1).await?;
    let early = timeout(Duration::from_secs(1), &mut written).await;
    assert!(early.is_err(), "acknowledged without the standby");

    require_standby(&admin, "").await?;
    written.await?;
    put(&journal, 1, 1).await?;

    admin
        .batch_execute("UPDATE greenroom_owners SET sequence = sequence - 1")
        .await?;

    let error = put(&journal, 2, 1).await.unwrap_err();
    assert!(error.to_string().contains("lost 1 acknowledged"), "{error}");

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn a_process_that_has_read_a_journal_can_take_it_over() -> ActorResult {
    let (server, _) = start("").await?;
    let active = open_store(&server.connection_string())
        .await?
        .1
        .journal("orders");
    let active = active.claim("test").await?;
    let standby = open_store(&server.connection_string())
        .await?
        .1
        .journal("orders");

    standby.read_all(0).await?;
    put(&active, 0, 1).await?;
    put(&standby.claim("test").await?, 1, 2).await?;

    // Reading the owner does not lift the fence.
    active.read_all(u8::MAX).await?;
    assert!(put(&active, 1, 1).await.is_err());

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn a_small_range_does_not_scan_the_whole_journal() -> ActorResult {
    let (server, admin) = start("").await?;
    let (system, all) = open_store(&server.connection_string()).await?;
    let journal = all.journal("orders");
    let mut batch = WriteBatch::default();
    (0..20_000).for_each(|index| batch.put(0, index, vec![1]));
    journal.write(batch).await?;
    admin.batch_execute("ANALYZE greenroom_journal").await?;

    for index in 0..50 {
        assert_eq!(journal.read(0, index..=index).await?.len(), 1);
        let mut batch = WriteBatch::default();
        batch.delete_range(0, index..=index);
        journal.write(batch).await?;
    }

    // A backend publishes its statistics when it exits.
    system.shutdown().await?;
    let table = "relname = 'greenroom_journal'";
    let deleted = format!("SELECT n_tup_del FROM pg_stat_user_tables WHERE {table}");
    wait_for_count(&admin, &deleted, 50).await?;

    let scanned = format!(
        "SELECT seq_tup_read + idx_blks_hit FROM pg_stat_user_tables
            JOIN pg_statio_user_tables USING (relname) WHERE {table}"
    );
    let scanned: i64 = admin.query_one(&scanned, &[]).await?.get(0);
    assert!(scanned < 200_000, "{scanned}");

    Ok(())
}

/// Cancels each commit that waits for the absent standby, until `work` has ended or has been
/// cancelled three times. Returns its result if it has ended.
async fn while_cancelling<T>(admin: &Client, work: impl Future<Output = T>) -> Option<T> {
    let cancel = async {
        let cancel = "SELECT count(pg_cancel_backend(pid)) FROM pg_stat_activity
            WHERE wait_event = 'SyncRep'";
        for _ in 0..3 {
            while admin.query_one(cancel, &[]).await?.get::<_, i64>(0) == 0 {
                sleep(Duration::from_millis(10)).await;
            }
            sleep(Duration::from_millis(200)).await;
        }

        ActorResult::Ok(())
    };

    tokio::select! {
        biased;
        result = work => Some(result),
        cancelled = timeout(Duration::from_secs(60), cancel) => {
            cancelled.expect("commits wait").expect("they are cancelled");
            None
        }
    }
}

#[track_caller]
fn assert_unreplicated<T>(result: Option<Result<T, impl std::fmt::Display>>) {
    let error = result
        .expect("it ends")
        .err()
        .expect("it fails")
        .to_string();
    assert!(
        error.contains("synchronous standby was cancelled"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL and PgBouncer"]
async fn commit_whose_wait_for_the_standby_is_cancelled_is_not_acknowledged() -> ActorResult {
    let (server, admin) = start("-c client_min_messages=error").await?;
    let pooler = server.pgbouncer();
    let url = &pooler.connection_string;
    let owner = Owner { epoch: 1, token: 1 };
    let postgres = Postgres::new(url)?;
    let entities = PostgresEntityStore::open(&System::new("shop"), &postgres).await?;
    let log = PostgresLogStore::open(&postgres, "log").await?;
    let journal = open_store(url).await?.1.journal("orders");
    put(&journal, 0, 0).await?;

    let claims = [(0, owner)];
    let start = Position::default();

    let writes = [Arc::new(ShardWrite {
        entity_type: "a".into(),
        owner,
        sequence: 1,
        ..ShardWrite::default()
    })];

    require_standby(&admin, "absent").await?;

    // The second attempt finds the effect of the first.
    for _ in 0..2 {
        assert_unreplicated(while_cancelling(&admin, entities.claim("a", 1, &claims)).await);
        assert_unreplicated(while_cancelling(&admin, entities.write(&writes)).await);
    }

    assert_unreplicated(while_cancelling(&admin, log.sync(start, Some("a".into()))).await);
    assert_unreplicated(while_cancelling(&admin, log.sync(start, None)).await);

    let mut written = Box::pin(put(&journal, 1, 1));
    assert!(while_cancelling(&admin, &mut written).await.is_none());

    require_standby(&admin, "").await?;
    written.await?;
    assert_eq!(entities.write(&writes).await?, [Ok(())]);
    assert_eq!(log.sync(start, None).await?.last_index, 1);

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn participant_reports_nothing_whose_wait_for_the_standby_is_cancelled() -> ActorResult {
    let (server, admin) = start("-c client_min_messages=error").await?;
    let north = PostgresResource::<Sql>::new(&Postgres::new(&server.connection_string())?);

    let id = |number| TransactionId {
        coordinator: "bank".into(),
        epoch: 1,
        number,
    };

    let info = PrepareInfo {
        low_watermark: 0,
        reserved: 0,
        presumption: Presumption::Abort,
        other_participants: [].into(),
    };

    let prepared = ParticipantRecord::Prepared(id(1), info);
    let committed =
        |number| ParticipantRecord::Finished(id(number), BranchOutcome::Decided(Decision::Commit));
    let insert = |id: i32| vec![Sql(format!("INSERT INTO items VALUES ({id})"))];
    for step in 0..3 {
        north.recover("north").await?;
        require_standby(&admin, "absent").await?;

        let work = async {
            match step {
                0 => north
                    .prepare(prepared.clone().into(), insert(1))
                    .await
                    .map(drop),
                1 => north.finish(committed(1).into(), Decision::Commit).await,
                _ => north
                    .commit_one_phase(committed(2).into(), insert(2))
                    .await
                    .map(drop),
            }
        };
        assert_unreplicated(while_cancelling(&admin, work).await);

        require_standby(&admin, "").await?;
    }

    wait_for_count(&admin, COUNT_ITEMS, 2).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn check_passes_once_the_database_is_writable_again() -> ActorResult {
    let (server, admin) = start("").await?;
    let list = [(Postgres::new(&server.connection_string())?, "0-0".parse()?)];
    Databases::open(&list, 1, None).await?;

    let alter = "ALTER DATABASE postgres SET default_transaction_read_only";
    admin.batch_execute(&format!("{alter} = on")).await?;
    let databases = Databases::open(&list, 1, None).await?;
    let error = databases.list()[0].check().await.unwrap_err();
    assert!(error.to_string().contains("read-only"), "{error}");

    admin.batch_execute(&format!("{alter} = off")).await?;
    Ok(databases.list()[0].check().await?)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn checks_that_time_out_sooner_than_a_connection_attempt_pass_eventually() -> ActorResult {
    let (server, admin) = start("").await?;
    let postgres = Postgres::new(&server.connection_string())?.password_with(async |_| {
        sleep(Duration::from_millis(500)).await;
        Ok(String::new())
    });
    let databases = Databases::open(&[(postgres, "0-0".parse()?)], 1, None).await?;
    let others = "FROM pg_stat_activity WHERE datname = 'postgres' AND pid <> pg_backend_pid()";
    let terminate = format!("SELECT count(pg_terminate_backend(pid)) {others}");
    wait_for_count(&admin, &terminate, 0).await?;

    let check = async || timeout(Duration::from_millis(400), databases.list()[0].check()).await;
    let poll = async { while !matches!(check().await, Ok(Ok(()))) {} };
    Ok(timeout(Duration::from_secs(30), poll).await?)
}

/// Makes commits wait for the standby `name`, or for none if it is empty.
async fn require_standby(admin: &Client, name: &str) -> ActorResult {
    admin
        .batch_execute(&format!(
            "ALTER SYSTEM SET synchronous_standby_names = '{name}'"
        ))
        .await?;
    admin.batch_execute("SELECT pg_reload_conf()").await?;

    let loaded =
        format!("SELECT count(*) WHERE current_setting('synchronous_standby_names') = '{name}'");
    wait_for_count(admin, &loaded, 1).await?;

    // The checkpointer publishes this setting.
    Ok(admin.batch_execute("CHECKPOINT").await?)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL and PgBouncer"]
async fn behind_pgbouncer_a_second_owner_fences_the_first_smoke() -> ActorResult {
    let (server, admin) = start("").await?;
    let pooler = server.pgbouncer();
    let (system, first) = open_store(&pooler.connection_string).await?;
    let first = first.journal("orders").claim("test").await?;
    put(&first, 0, 1).await?;

    let second = open_store(&pooler.connection_string)
        .await?
        .1
        .journal("orders");
    let busy = first.clone();
    tokio::spawn(async move { while put(&busy, 0, 1).await.is_ok() {} });

    let second = second.claim("test").await?;
    put(&second, 1, 2).await?;
    assert!(put(&first, 1, 1).await.is_err());

    let error = system.failed().await.to_string();
    assert!(error.contains(r#"taken over journal "orders""#), "{error}");
    assert_eq!(second.read_all(0).await?, [(0, vec![1]), (1, vec![2])]);

    let first = Shop::open(&pooler.connection_string, "first").await?;
    first.insert(1, "").await?;
    let second = Shop::open(&pooler.connection_string, "second").await?;
    assert!(first.insert(2, "").await.is_err());
    assert!(
        first
            .system
            .failed()
            .await
            .to_string()
            .contains("is fenced")
    );

    second.insert(3, "").await?;
    wait_for_count(&admin, COUNT_ITEMS, 4).await?;

    wait_for_count(
        &admin,
        "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'",
        0,
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL and PgBouncer"]
async fn behind_pgbouncer_writes_are_durable_despite_asynchronous_commit() -> ActorResult {
    let (server, _) = start("-c synchronous_commit=off -c wal_writer_delay=10s").await?;
    let pooler = server.pgbouncer();
    let postgres = Postgres::new(&pooler.connection_string)?;
    let entities = PostgresEntityStore::open(&System::new("shop"), &postgres).await?;
    run_conformance_suite(&entities).await;

    let journal = open_store(&pooler.connection_string)
        .await?
        .1
        .journal("orders");

    for index in 0..30 {
        put(&journal, index, 1).await?;
    }

    server.kill();
    server.start_process();
    assert_eq!(journal.read_all(0).await?.len(), 30);

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL and PgBouncer"]
async fn statement_timeout_does_not_cut_phase_two_short() -> ActorResult {
    let (server, admin) = start("-c statement_timeout=1s").await?;
    let error = Shop::open(&server.pgbouncer().connection_string, "bank")
        .await
        .map(drop)
        .unwrap_err();
    assert!(
        error.to_string().contains("SET statement_timeout=0"),
        "{error}"
    );

    prepare_orphan(&admin).await?;
    let shop = Shop::open(&server.connection_string(), "bank").await?;
    assert_commit_waits_for_standby(&shop, &admin).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn settings_changed_after_the_start_do_not_cut_phase_two_short() -> ActorResult {
    let (server, admin) = start("").await?;
    prepare_orphan(&admin).await?;
    let shop = Shop::open(&server.connection_string(), "bank").await?;

    for setting in ["statement_timeout = '1s'", "synchronous_commit = off"] {
        let alter = format!("ALTER SYSTEM SET {setting}");
        admin.batch_execute(&alter).await?;
    }

    assert_commit_waits_for_standby(&shop, &admin).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn a_serializable_transaction_is_recovered_after_a_crash() -> ActorResult {
    let (server, admin) = start("-c default_transaction_isolation=serializable").await?;
    let shop = Shop::open(&server.connection_string(), "bank").await?;
    shop.system.shutdown().await?;

    let outcome = "BEGIN;
        INSERT INTO greenroom_transactions VALUES ('north', 'gone', 1, 0, 0, 'committed')";
    admin.batch_execute(outcome).await?;
    prepare_orphan(&admin).await?;
    server.kill();
    server.start_process();

    let shop = Shop::open(&server.connection_string(), "bank").await?;
    assert_eq!(shop.north.in_doubt().await?.len(), 1);

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn a_participant_replaces_connections_that_have_become_read_only() -> ActorResult {
    let (server, admin) = start("").await?;
    let shop = Shop::open(&server.connection_string(), "bank").await?;

    // Like a connection to a primary that was demoted without a restart.
    shop.insert(1, "SET default_transaction_read_only = on")
        .await?;
    let error = shop.insert(2, "").await.unwrap_err();
    assert!(error.to_string().contains("read-only"), "{error}");

    shop.insert(3, "").await?;
    wait_for_count(&admin, COUNT_ITEMS, 4).await
}

/// Creates a prepared transaction for north whose coordinator no longer exists.
async fn prepare_orphan(admin: &Client) -> ActorResult {
    admin
        .batch_execute("BEGIN; INSERT INTO items VALUES (1)")
        .await?;
    Ok(admin
        .batch_execute("PREPARE TRANSACTION 'greenroom/north/gone/1/0/0/a/'")
        .await?)
}

async fn assert_commit_waits_for_standby(shop: &Shop, admin: &Client) -> ActorResult {
    require_standby(admin, "absent").await?;
    let id = shop.north.in_doubt().await?.remove(0).id;
    shop.north
        .resolve_heuristically(id, Decision::Commit)
        .await?;

    let waiting = "SELECT count(*) FROM pg_stat_activity
        WHERE wait_event = 'SyncRep' AND now() - query_start > '2s'";
    wait_for_count(admin, waiting, 1).await?;
    require_standby(admin, "").await?;

    wait_for_count(admin, COUNT_ITEMS, 1).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn abort_or_recovery_during_blocked_prepare_leaves_nothing() -> ActorResult {
    let (server, admin) = start("").await?;
    let url = server.connection_string().replace("500ms", "60s");

    let blocker = connect(&server).await?;
    let waiting = "SELECT count(*) FROM pg_locks WHERE NOT granted";
    let mut shop = Shop::open(&url, "bank").await?;
    for restarts in [false, true] {
        // North's PREPARE waits on the deferred constraint until the coordinator has aborted.
        blocker
            .batch_execute("BEGIN; INSERT INTO items VALUES (1)")
            .await?;
        let timed_out = TransactionError::PrepareTimeout("north".to_owned());
        assert_eq!(shop.insert(1, "").await, Err(timed_out));

        wait_for_count(&admin, waiting, 1).await?;
        if restarts {
            let shutdown = shop.system.shutdown().await;
            assert!(shutdown.is_err(), "the transaction can still be prepared");

            let mut next = Box::pin(Shop::open(&url, "bank"));
            assert!(timeout(Duration::from_secs(1), &mut next).await.is_err());
            blocker.batch_execute("ROLLBACK").await?;
            shop = next.await?;
        } else {
            blocker.batch_execute("ROLLBACK").await?;
        }

        shop.north.wait_idle().await?;
        wait_for_count(&admin, COUNT_PREPARED, 0).await?;
        wait_for_count(&admin, COUNT_ITEMS, 0).await?;
    }

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn transaction_that_cannot_be_prepared_is_refused() -> ActorResult {
    let (server, admin) = start("-c default_transaction_isolation='repeatable read'").await?;
    let shop = Shop::open(&server.connection_string(), "bank").await?;
    for (sql, cause) in [
        ("SELECT 1 / 0 -- ignore", "transaction is aborted"),
        ("ROLLBACK", "ended the transaction"),
        ("NOTIFY shop", "cannot PREPARE"),
        ("CREATE TEMP TABLE scratch (id int)", "cannot PREPARE"),
        ("INSERT INTO items VALUES (-1)", "duplicate key"),
    ] {
        let error = shop.insert(1, sql).await.unwrap_err();
        assert!(error.to_string().contains(cause), "{sql}: {error}");
    }

    shop.insert(1, "").await?;
    let serializable = Sql("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE".into());
    shop.coordinator
        .begin()
        .enlist(&NORTH, &serializable)
        .commit()
        .await?;
    wait_for_count(&admin, COUNT_PREPARED, 0).await?;

    wait_for_count(&admin, COUNT_ITEMS, 2).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn sslmode_verification_matches_libpq() -> ActorResult {
    let port = greenroom_support::ports::reserve().port();
    let server = Server::start_with_options(&format!("-h 127.0.0.1 -p {port}"))
        .expect("PostgreSQL is installed");
    let url = |host, query: &str| format!("postgres://greenroom@{host}:{port}/postgres?{query}");
    assert!(
        open_store(&url("localhost", "sslmode=require"))
            .await
            .is_err()
    );

    let trusted = TestCa::new()?.issue("localhost")?;
    let untrusted = TestCa::new()?.issue("localhost")?;
    server.enable_tls(&trusted.certificate, &trusted.key);
    open_store(&url("localhost", "sslmode=require")).await?;
    open_store(&format!(
        "hostaddr=127.0.0.1 port={port} user=greenroom dbname=postgres"
    ))
    .await?;

    let file = tempfile::NamedTempFile::new()?;
    for (host, mode, root, connects) in [
        ("localhost", "verify-full", &trusted, true),
        ("127.0.0.1", "verify-full", &trusted, false),
        ("localhost", "verify-full", &untrusted, false),
        ("127.0.0.1", "verify-ca", &trusted, true),
        ("localhost", "verify-ca", &untrusted, false),
        ("localhost", "require", &untrusted, false),
    ] {
        fs::write(&file, &root.ca_certificate)?;
        let url = url(
            host,
            &format!("sslmode={mode}&sslrootcert={}", file.path().display()),
        );

        match open_store(&url).await {
            Ok(_) => assert!(connects, "{url}"),
            Err(error) => assert!(
                !connects && error.to_string().contains("certificate"),
                "{error}"
            ),
        }
    }

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn sslmode_require_accepts_a_version_1_certificate() -> ActorResult {
    let port = greenroom_support::ports::reserve().port();
    let server = Server::start_with_options(&format!("-h 127.0.0.1 -p {port}"))
        .expect("PostgreSQL is installed");

    // A test certificate with its RSA key, from `openssl x509 -req` without extensions.
    let pem = include_str!("postgres_x509_v1.pem");
    server.enable_tls(pem, pem);
    open_store(&format!(
        "postgres://greenroom@localhost:{port}/postgres?sslmode=require"
    ))
    .await?;

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn opening_reports_the_cause_of_a_failure() -> ActorResult {
    let (server, _admin) = start("").await?;
    let system = System::new("shop");
    let postgres = Postgres::new(&server.connection_string().replace("=postgres", "=typo"))?;
    let error = NORTH
        .open(
            &system,
            Arc::new(PostgresResource::new(&postgres)),
            TwoPhaseConfig::default(),
        )
        .await
        .unwrap_err();
    assert!(
        error.to_string().contains(r#""typo" does not exist"#),
        "{error}"
    );

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn participant_errors_keep_the_server_error_as_their_source() -> ActorResult {
    let (server, admin) = start("").await?;
    let postgres = Postgres::new(&server.connection_string())?;
    let resource = Arc::new(PostgresResource::<Sql>::new(&postgres));
    resource.recover("north").await?;

    let reject_writes = "
        ALTER TABLE greenroom_owners ADD CONSTRAINT frozen CHECK (false) NOT VALID;
        ALTER TABLE greenroom_transactions ADD CONSTRAINT frozen CHECK (false) NOT VALID";
    admin.batch_execute(reject_writes).await?;

    let assert_has_cause = |failure: Failure| {
        assert!(format!("{failure:#}").contains("frozen"), "{failure:#}");
        let cause = failure.downcast_ref::<DbError>();
        assert_eq!(cause.and_then(DbError::constraint), Some("frozen"));
    };

    let id = TransactionId {
        coordinator: "shop".into(),
        epoch: 0,
        number: 0,
    };
    let record = ParticipantRecord::Finished(id, BranchOutcome::Decided(Decision::Abort));
    let finished = resource.finish(record.into(), Decision::Abort).await;
    assert_has_cause(finished.unwrap_err());

    let system = System::new("shop");
    let opened = NORTH
        .open(&system, resource, TwoPhaseConfig::default())
        .await;
    let error = opened.unwrap_err();
    assert!(error.to_string().contains("frozen"), "{error}");
    assert_has_cause(error.into());

    Ok(())
}

#[test]
fn guide_gives_the_default_timeouts_in_the_units_of_the_driver() {
    let guide = include_str!("../../../docs/cluster/postgres.md");
    let stated = |name: &str| -> tokio_postgres::Config {
        let mut spans = guide.split('`');
        let setting = spans.find(|span| span.starts_with(&format!("{name}=")));
        setting.expect("the guide has it").parse().unwrap()
    };

    let second = Duration::from_secs(1);
    assert_eq!(
        stated("tcp_user_timeout").get_tcp_user_timeout(),
        Some(&(3 * second))
    );
    assert_eq!(stated("keepalives_idle").get_keepalives_idle(), second);
    assert_eq!(
        stated("keepalives_interval").get_keepalives_interval(),
        Some(second)
    );
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn recovery_ends_the_transaction_of_a_paused_owner_and_no_other() -> ActorResult {
    // The server would never end them.
    let (server, admin) = start("-c idle_in_transaction_session_timeout=1h").await?;
    let postgres = Postgres::new(&server.connection_string())?;
    let [paused, other, successor] = [(); 3].map(|()| PostgresResource::<Sql>::new(&postgres));
    paused.recover("north").await?;
    other.recover("south").await?;

    let insert = |id: u64| {
        let transaction = TransactionId {
            coordinator: "bank".into(),
            epoch: 1,
            number: id,
        };
        let record =
            ParticipantRecord::Finished(transaction, BranchOutcome::Decided(Decision::Commit));
        let sql =
            format!("SELECT pg_advisory_xact_lock_shared(1); INSERT INTO items VALUES ({id})");
        (record.into(), vec![Sql(sql)])
    };
    let (record, operations) = insert(1);
    let mut stale = Box::pin(paused.commit_one_phase(record, operations));
    let (record, operations) = insert(2);
    let mut unrelated = Box::pin(other.commit_one_phase(record, operations));

    // Both are polled only until they wait for this lock, and then stay in their transactions.
    admin.batch_execute("SELECT pg_advisory_lock(1)").await?;
    let waiting = "SELECT count(*) FROM pg_locks WHERE NOT granted";
    tokio::select! {
        biased;
        _ = &mut stale => unreachable!("the lock is held"),
        _ = &mut unrelated => unreachable!("the lock is held"),
        result = wait_for_count(&admin, waiting, 2) => result?,
    }
    admin.batch_execute("SELECT pg_advisory_unlock(1)").await?;

    let resume_unrelated = async {
        let idle = "SELECT count(*) FROM pg_stat_activity
            WHERE application_name = 'greenroom participant north' AND query LIKE '%advisory%'";
        wait_for_count(&admin, idle, 0).await?;
        unrelated.await
    };
    let (_, vote) = tokio::try_join!(successor.recover("north"), resume_unrelated)?;

    assert_eq!(vote, Vote::Yes);
    assert!(stale.await.is_err());
    wait_for_count(&admin, COUNT_ITEMS, 1).await
}
