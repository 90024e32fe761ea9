//! A transaction that ends inside its body has an unknown outcome, and is never retried. One that
//! was open before the call is not committed by it.

use anyhow::Result;
use greenroom::resilience::Outcome;
use greenroom::resilience::postgres::IsolationLevel::ReadCommitted;
use sqlx::Executor;

use crate::database::{Database, is_open, pipeline};
use crate::driver::Step::{AbandonNested, Fail, FailNested, Sql, Swallow, Terminate};
use crate::driver::{ALL, CONFLICT, Driver, INSERT, Kind, Step};
use crate::timeouts::{SLEEP, SLEEPING, TIMEOUT, expire_when};

/// Checks that `script` runs once with an unknown outcome, and leaves `orders` rows behind.
async fn assert_lost(db: &Database, kind: Kind, script: &[Step], orders: i64) -> Result<()> {
    db.admin.batch_execute("DELETE FROM orders").await?;
    let pipeline = pipeline().build()?;
    let mut driver = Driver::new(kind, db).await?;

    for _ in 0..3 {
        let transaction = pipeline.transaction(ReadCommitted).idempotent();
        let run = driver.run(db, transaction, &[script]).await;
        let outcome = run.result.as_ref().map_err(|error| error.outcome());
        assert_eq!(
            (run.bodies, outcome),
            (1, Err(Outcome::Unknown)),
            "{kind:?}: {script:?}"
        );
    }
    assert!(!is_open(&pipeline).await, "{kind:?}: {script:?}");

    // The next transaction commits nothing that was left over.
    let run = driver
        .run(db, pipeline.transaction(ReadCommitted), &[&[]])
        .await;
    assert!(run.result.is_ok(), "{kind:?}: {script:?}: {run:?}");
    assert_eq!(db.orders().await?, 3 * orders, "{kind:?}: {script:?}");

    Ok(())
}

async fn assert_lost_to_sql(db: &Database) -> Result<()> {
    // Each statement, and how many of the rows before and after it commit.
    let endings = [
        ("COMMIT", 0),
        ("ROLLBACK", 1),
        ("COMMIT AND CHAIN", 0),
        ("ROLLBACK; BEGIN", 0),
    ];

    for kind in ALL {
        for (ending, orders) in endings {
            for last in [Sql("SELECT 1"), Swallow("SELEKT"), CONFLICT, Fail] {
                assert_lost(db, kind, &[INSERT, Sql(ending), INSERT, last], orders).await?;
            }
        }
    }

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn transaction_ended_by_its_body_is_unknown() -> Result<()> {
    assert_lost_to_sql(&Database::new().await?).await
}

#[tokio::test]
#[ignore = "requires PostgreSQL and PgBouncer"]
async fn transaction_ended_behind_pgbouncer_is_unknown() -> Result<()> {
    assert_lost_to_sql(&Database::behind_pgbouncer().await?).await
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn transaction_ended_by_sqlx_is_unknown() -> Result<()> {
    let db = Database::new().await?;

    // After a failed `begin`, the next statement gets the error of sqlx's own rollback.
    let failure = [Swallow("SELEKT"), FailNested, Swallow("SELECT 1")];
    for loss in [&[AbandonNested][..], &failure] {
        for last in [Sql("SELECT 1"), CONFLICT, Fail, Terminate] {
            let script = [&[INSERT], loss, &[INSERT, last]].concat();
            assert_lost(&db, Kind::Sqlx, &script, 1).await?;
        }
    }

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn timeout_after_sqlx_ended_the_transaction_is_unknown() -> Result<()> {
    let db = Database::new().await?;
    let pipeline = pipeline().attempt_timeout(TIMEOUT).build()?;
    let mut driver = Driver::new(Kind::Sqlx, &db).await?;

    let scripts: [&[Step]; 2] = [&[AbandonNested, INSERT, SLEEP], &[INSERT]];
    let transaction = pipeline.transaction(ReadCommitted).idempotent();
    let run = driver.run(&db, transaction, &scripts);
    let (run, ()) = tokio::join!(run, expire_when(&db, SLEEPING));

    assert_eq!((run.bodies, db.orders().await?), (1, 1));
    assert_eq!(run.error().outcome(), Outcome::Unknown);

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn transaction_left_open_by_the_previous_user_is_not_committed() -> Result<()> {
    const LEFT_OPEN: &str = "BEGIN; INSERT INTO orders VALUES (1)";

    for kind in ALL {
        let db = Database::new().await?;
        let pipeline = pipeline().build()?;
        let mut driver = Driver::new(kind, &db).await?;
        match &driver {
            Driver::Client(client) => client.batch_execute(LEFT_OPEN).await?,
            Driver::Deadpool(pool) => pool.get().await?.batch_execute(LEFT_OPEN).await?,
            Driver::Sqlx(pool) => {
                pool.execute(LEFT_OPEN).await?;
            }
        }

        let transaction = || pipeline.transaction(ReadCommitted);
        if kind == Kind::Client {
            let run = driver.run(&db, transaction(), &[&[INSERT]]).await;
            assert_eq!(run.sqlstate().as_deref(), Some("25001"));
        }

        let run = driver.run(&db, transaction(), &[&[INSERT]]).await;
        assert!(run.result.is_ok(), "{kind:?}: {run:?}");
        assert_eq!(db.orders().await?, 1, "{kind:?}");
    }

    Ok(())
}
