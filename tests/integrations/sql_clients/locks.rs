//! A transaction that has failed or timed out does not keep its locks.

use std::time::Duration;

use anyhow::Result;
use greenroom::resilience::Outcome;
use greenroom::resilience::Pipeline;
use greenroom::resilience::pipeline::CallOptions;
use greenroom::resilience::postgres::IsolationLevel::{ReadCommitted, RepeatableRead};
use tokio::time::timeout;

use crate::database::{Database, PATIENCE, is_open, pipeline};
use crate::driver::Step::{Concurrently, Locked, Sql};
use crate::driver::{ALL, Driver, INSERT, Kind, POOLS, Step};
use crate::timeouts::{TIMEOUT, expire_when};

/// Checks that a statement ends after a timeout. The server's clock cannot be advanced, so the
/// timeout is real, and doubles until it is long enough for the body to start.
async fn assert_timeout_frees_locks(db: &Database, kind: Kind) -> Result<()> {
    let pipeline = Pipeline::builder("db").build()?;
    let mut driver = Driver::new(kind, db).await?;
    let transaction = || pipeline.transaction(ReadCommitted);

    let stall = [Sql("LOCK stock; SELECT pg_sleep(1000)")];
    let mut limit = Duration::from_millis(200);
    loop {
        let options = CallOptions::new().timeout(limit);
        let run = driver
            .run(db, transaction().options(options), &[&stall])
            .await;
        assert_eq!(run.error().outcome(), Outcome::Refused, "{kind:?}");

        if run.bodies > 0 {
            break;
        }

        limit *= 2;
        assert!(
            limit < PATIENCE,
            "{kind:?}: expected the body to start, got {run:?}"
        );
    }

    let run = driver.run(db, transaction(), &[&[Sql("LOCK stock")]]);
    let run = timeout(PATIENCE, run).await?;
    assert!(run.result.is_ok(), "{kind:?}: {run:?}");

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL and PgBouncer"]
async fn timed_out_statement_frees_its_locks() -> Result<()> {
    let db = Database::new().await?;
    for kind in ALL {
        assert_timeout_frees_locks(&db, kind).await?;
    }

    let db = Database::behind_pgbouncer().await?;
    for kind in [Kind::Client, Kind::Sqlx] {
        assert_timeout_frees_locks(&db, kind).await?;
    }

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn server_that_cannot_watch_its_connections_frees_locks() -> Result<()> {
    let db = Database::new().await?;
    db.proxy.hide_connection_check();
    assert_timeout_frees_locks(&db, Kind::Sqlx).await
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn timeout_ends_the_wait_for_a_deferred_constraint() -> Result<()> {
    for kind in POOLS {
        let db = Database::new().await?;
        let unique = "ALTER TABLE orders ADD UNIQUE (id) INITIALLY DEFERRED";
        db.admin.batch_execute(unique).await?;
        db.admin
            .batch_execute("BEGIN; INSERT INTO orders VALUES (1)")
            .await?;

        let pipeline = Pipeline::builder("db").timeout(TIMEOUT).build()?;
        let mut driver = Driver::new(kind, &db).await?;
        let run = driver.run(&db, pipeline.transaction(ReadCommitted), &[&[INSERT]]);
        let (run, ()) = tokio::join!(run, expire_when(&db, "wait_event = 'transactionid'"));
        assert_eq!(run.error().outcome(), Outcome::Refused, "{kind:?}");

        db.wait_for_sessions(0, "state <> 'idle'").await?;
    }

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn statement_timeout_is_only_shortened_and_only_in_the_transaction() -> Result<()> {
    let db = Database::new().await?;
    let pipeline = Pipeline::builder("db").build()?;
    let mut client = db.client().await?;
    let setting = "SELECT setting::int FROM pg_settings WHERE name = 'statement_timeout'";

    // The session's setting, the call's timeout and the expected setting, in milliseconds.
    for (configured, limit, expected) in [
        (0, 1_000_000, 900_000..=1_000_000),
        (2_000_000, 1_000_000, 900_000..=1_000_000),
        (0, u64::MAX, i32::MAX..=i32::MAX),
        // The server prints each of these with another unit.
        (90_500, 1_000_000, 90_500..=90_500),
        (90_000, 1_000_000, 90_000..=90_000),
        (120_000, 1_000_000, 120_000..=120_000),
        (3_600_000, u64::MAX, 3_600_000..=3_600_000),
        (86_400_000, u64::MAX, 86_400_000..=86_400_000),
    ] {
        let configure = format!("SET statement_timeout = {configured}");
        client.batch_execute(&configure).await?;

        let options = CallOptions::new().timeout(Duration::from_millis(limit));
        let transaction = pipeline.transaction(ReadCommitted).options(options);
        let call = transaction
            .run_tokio_postgres(&mut client, async |tx| tx.query_one(setting, &[]).await);
        let inside: i32 = call.await?.get(0);
        assert!(
            expected.contains(&inside),
            "{configured}, {limit}: {inside}"
        );

        let after: i32 = client.query_one(setting, &[]).await?.get(0);
        assert_eq!(after, configured);
    }

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn snapshot_is_not_taken_before_the_first_query_of_the_body() -> Result<()> {
    for kind in ALL {
        let db = Database::new().await?;
        let pipeline = Pipeline::builder("db").timeout(TIMEOUT).build()?;
        let mut driver = Driver::new(kind, &db).await?;

        let update = "UPDATE stock SET count = count + 1";
        let script = [Concurrently(update), Sql("LOCK stock"), Sql(update)];
        let run = driver
            .run(&db, pipeline.transaction(RepeatableRead), &[&script])
            .await;
        assert!(run.result.is_ok(), "{kind:?}: {run:?}");
    }

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn failure_under_advisory_locks_is_classified_by_its_error_and_frees_them() -> Result<()> {
    let db = Database::new().await?;
    let pipeline = pipeline().build()?;
    let mut driver = Driver::new(Kind::Sqlx, &db).await?;

    for (sql, bodies, outcome) in [
        ("INSERT INTO stock VALUES (1, 0)", 1, Outcome::Done),
        (
            "DO $$ BEGIN RAISE lock_not_available; END $$",
            3,
            Outcome::Refused,
        ),
    ] {
        let script: &[Step] = &[INSERT, Locked(sql)];
        for _ in 0..3 {
            let run = driver
                .run(&db, pipeline.transaction(ReadCommitted), &[script])
                .await;
            assert_eq!(
                (run.bodies, run.error().outcome()),
                (bodies, outcome),
                "{sql}"
            );
        }
        assert!(!is_open(&pipeline).await, "{sql}");

        let holds_lock = "pid IN (SELECT pid FROM pg_locks WHERE locktype = 'advisory')";
        db.wait_for_sessions(0, holds_lock).await?;
    }

    Ok(())
}
