//! Permanent errors roll back, are not retried, and do not open the breaker.

use std::mem::ManuallyDrop;

use anyhow::Result;
use greenroom::resilience::Outcome;
use greenroom::resilience::postgres::IsolationLevel::ReadCommitted;
use sqlx::{Connection, Executor};

use crate::database::{Database, PATIENCE, is_open, pipeline};
use crate::driver::Step::{Fail, Sql, Swallow};
use crate::driver::{ALL, Driver, INSERT, Step};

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
        assert_eq!(
            (db.orders().await?, db.proxy.connections()),
            (1, 1),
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
async fn constraint_violation_at_commit_is_final() -> Result<()> {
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
async fn rollback_by_the_body_is_not_reported_as_a_commit() -> Result<()> {
    assert_rolls_back(&[INSERT, Sql("ROLLBACK")], Some("25P01")).await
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
    assert_eq!(call.await.unwrap_err().outcome(), Outcome::Done);

    db.wait_for_sessions(0, "state <> 'idle'").await?;
    assert_eq!(db.orders().await?, 0);

    Ok(())
}
