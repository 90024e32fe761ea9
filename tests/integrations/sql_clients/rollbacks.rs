//! Permanent errors roll back, are not retried, and do not open the breaker.

use std::mem::ManuallyDrop;

use anyhow::Result;
use greenroom::resilience::Outcome;
use greenroom::resilience::postgres::IsolationLevel::ReadCommitted;
use sqlx::{Connection, Executor};

use crate::database::{Database, PATIENCE, is_open, pipeline};
use crate::driver::Step::{Fail, Sql, Swallow};
use crate::driver::{ALL, Driver, INSERT, Kind, Step};

const DUPLICATE: &str = "INSERT INTO stock VALUES (1, 0)";

/// Checks that `script` fails once with `sqlstate`, and leaves nothing behind.
async fn assert_rolls_back(script: &[Step], sqlstate: Option<&str>) -> Result<()> {
    for kind in ALL {
        let db = Database::new().await?;
        let pipeline = pipeline().build()?;
        let unique = "ALTER TABLE orders ADD UNIQUE (id) INITIALLY DEFERRED";
        db.admin.batch_execute(unique).await?;

        let mut driver = Driver::new(kind, &db).await?;
        for _ in 0..3 {
            let transaction = pipeline.transaction(ReadCommitted).idempotent();
            let run = driver.run(&db, transaction, &[script]).await;
            assert_eq!(
                (run.bodies, run.sqlstate().as_deref()),
                (1, sqlstate),
                "{kind:?}"
            );
            assert_eq!(run.error().outcome(), Outcome::Done, "{kind:?}");
        }

        assert!(!is_open(&pipeline).await, "{kind:?}");
        let run = driver
            .run(&db, pipeline.transaction(ReadCommitted), &[&[INSERT]])
            .await;
        assert!(run.result.is_ok(), "{kind:?}: {run:?}");

        // With sqlx, the skipped statement could have been an unlock.
        let is_replaced = kind == Kind::Sqlx && sqlstate == Some("25P02");
        assert_eq!(
            (db.orders().await?, db.proxy.connections()),
            (1, if is_replaced { 4 } else { 1 }),
            "{kind:?}"
        );
    }

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn constraint_violation_is_final() -> Result<()> {
    assert_rolls_back(&[INSERT, Sql(DUPLICATE)], Some("23505")).await
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn deferred_constraint_violation_is_final() -> Result<()> {
    assert_rolls_back(&[INSERT, INSERT], Some("23505")).await
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn application_error_is_final() -> Result<()> {
    assert_rolls_back(&[INSERT, Fail], None).await
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn swallowed_error_is_not_reported_as_a_commit() -> Result<()> {
    assert_rolls_back(&[INSERT, Swallow(DUPLICATE)], Some("25P02")).await
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn statement_that_sqlx_would_send_again_runs_once() -> Result<()> {
    // sqlx repeats a statement that fails with 26000 outside a transaction. The second run would
    // succeed, because a rollback does not reset the sequence.
    let fails_once =
        "DO $$ BEGIN IF nextval('runs') = 1 THEN RAISE SQLSTATE '26000'; END IF; END $$";

    let db = Database::new().await?;
    db.admin.batch_execute("CREATE SEQUENCE runs").await?;
    let pipeline = pipeline().build()?;
    let mut driver = Driver::new(Kind::Sqlx, &db).await?;

    let script = [INSERT, Sql(fails_once)];
    let run = driver
        .run(&db, pipeline.transaction(ReadCommitted), &[&script])
        .await;
    assert_eq!(run.sqlstate().as_deref(), Some("26000"));
    assert_eq!(
        (run.error().outcome(), db.orders().await?),
        (Outcome::Done, 0)
    );

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn body_can_recover_with_a_savepoint() -> Result<()> {
    let script = [
        INSERT,
        Sql("SAVEPOINT a"),
        Swallow(DUPLICATE),
        Sql("ROLLBACK TO a"),
    ];

    for kind in ALL {
        let db = Database::new().await?;
        let pipeline = pipeline().build()?;
        let mut driver = Driver::new(kind, &db).await?;
        let run = driver
            .run(&db, pipeline.transaction(ReadCommitted), &[&script])
            .await;
        assert!(
            run.result.is_ok() && db.orders().await? == 1,
            "{kind:?}: {run:?}"
        );
    }

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn leaked_nested_transaction_is_not_reported_as_a_commit() -> Result<()> {
    let db = Database::new().await?;
    let pipeline = pipeline().build()?;
    let pool = db.sqlx(PATIENCE);
    let call = pipeline
        .transaction(ReadCommitted)
        .run_sqlx(&pool, async |tx| {
            tx.execute("INSERT INTO orders VALUES (1)").await?;
            let _nested = ManuallyDrop::new(tx.begin().await?);
            Ok::<_, sqlx::Error>(())
        });
    let error = call.await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::Done);
    assert!(error.to_string().contains("leaked"), "{error}");

    db.wait_for_sessions(0, "state <> 'idle'").await?;
    assert_eq!(db.orders().await?, 0);

    Ok(())
}
