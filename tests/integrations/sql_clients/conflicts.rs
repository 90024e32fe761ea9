//! Serialization failures, deadlocks and lock timeouts are retried, and do not open the breaker.

use anyhow::Result;
use greenroom::resilience::Outcome;
use greenroom::resilience::postgres::IsolationLevel::{
    ReadCommitted, RepeatableRead, Serializable,
};

use crate::database::{Database, is_open, pipeline};
use crate::driver::Step::{Concurrently, Sql};
use crate::driver::{ALL, Driver, INSERT, Step};

const UPDATE: &str = "UPDATE stock SET count = count + 1 WHERE id = 1";
const LOST_UPDATE: &[Step] = &[INSERT, Concurrently(UPDATE), Sql(UPDATE)];

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn serialization_failure_retries_the_whole_transaction_smoke() -> Result<()> {
    for kind in ALL {
        let db = Database::new().await?;
        let pipeline = pipeline().build()?;
        let mut driver = Driver::new(kind, &db).await?;
        let scripts = [LOST_UPDATE, &[INSERT, Sql(UPDATE)]];
        let run = driver
            .run(&db, pipeline.transaction(RepeatableRead), &scripts)
            .await;
        assert!(run.result.is_ok() && run.bodies == 2, "{kind:?}: {run:?}");
        assert_eq!(db.orders().await?, 1, "{kind:?}");

        let run = driver
            .run(&db, pipeline.transaction(ReadCommitted), &scripts)
            .await;
        assert!(run.result.is_ok() && run.bodies == 1, "{kind:?}: {run:?}");

        let run = driver
            .run(&db, pipeline.transaction(RepeatableRead), &[LOST_UPDATE])
            .await;
        assert_eq!(
            (run.bodies, run.sqlstate().as_deref()),
            (3, Some("40001")),
            "{kind:?}"
        );
        assert_eq!(run.error().outcome(), Outcome::Refused, "{kind:?}");
        assert!(!is_open(&pipeline).await, "{kind:?}");
        assert_eq!(
            db.proxy.connections(),
            1,
            "{kind:?}: the connection is reused"
        );
    }

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn serialization_failure_at_commit_is_retried() -> Result<()> {
    let write_skew: &[Step] = &[
        Sql("SELECT * FROM stock"),
        INSERT,
        Concurrently(
            "BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT * FROM orders;
             UPDATE stock SET count = count + 1; COMMIT",
        ),
    ];

    for kind in ALL {
        let db = Database::new().await?;
        let pipeline = pipeline().build()?;
        let mut driver = Driver::new(kind, &db).await?;
        let run = driver
            .run(&db, pipeline.transaction(Serializable), &[write_skew])
            .await;
        assert_eq!(
            (run.bodies, run.sqlstate().as_deref()),
            (3, Some("40001")),
            "{kind:?}"
        );

        // Only the error of `COMMIT` has no statement as its context.
        let message = run.error().to_string();
        assert!(
            !message.contains("orders") && !message.contains("stock"),
            "{kind:?}: {message}"
        );
        assert_eq!(
            (db.orders().await?, is_open(&pipeline).await),
            (0, false),
            "{kind:?}"
        );

        let run = driver
            .run(&db, pipeline.transaction(RepeatableRead), &[write_skew])
            .await;
        assert!(run.result.is_ok() && run.bodies == 1, "{kind:?}: {run:?}");
    }

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn deadlock_is_retried() -> Result<()> {
    for kind in ALL {
        let db = Database::new().await?;
        let pipeline = pipeline().build()?;
        let mut driver = Driver::new(kind, &db).await?;
        let other = db.client().await?;
        let lock = "BEGIN; SET deadlock_timeout = '1h'; UPDATE stock SET count = 1 WHERE id = 1";
        other.batch_execute(lock).await?;

        // The server looks for a deadlock only once, so the other session must be waiting first.
        db.admin.batch_execute("BEGIN; LOCK orders").await?;
        let script: &[Step] = &[
            Sql("SET deadlock_timeout = '1ms'; UPDATE stock SET count = 1 WHERE id = 2"),
            INSERT,
            Sql(UPDATE),
        ];

        let scripts = [script, &[INSERT]];
        let (run, other, admin) = tokio::join!(
            driver.run(&db, pipeline.transaction(ReadCommitted), &scripts),
            async {
                db.wait_for_sessions(1, "wait_event = 'relation'").await?;
                anyhow::Ok(
                    other
                        .batch_execute("UPDATE stock SET count = 2; COMMIT")
                        .await?,
                )
            },
            async {
                db.wait_for_sessions(1, "wait_event = 'transactionid'")
                    .await?;
                anyhow::Ok(db.admin.batch_execute("COMMIT").await?)
            },
        );

        other.and(admin)?;
        assert!(run.result.is_ok() && run.bodies == 2, "{kind:?}: {run:?}");
        assert_eq!(db.orders().await?, 1, "{kind:?}");
    }

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn lock_timeout_ends_the_wait_for_a_deferred_constraint() -> Result<()> {
    for kind in ALL {
        let db = Database::new().await?;
        let pipeline = pipeline().build()?;
        let unique = "ALTER TABLE orders ADD UNIQUE (id) INITIALLY DEFERRED";
        db.admin.batch_execute(unique).await?;
        db.admin
            .batch_execute("BEGIN; INSERT INTO orders VALUES (1)")
            .await?;

        let script = [INSERT, Sql("SET LOCAL lock_timeout = '5ms'")];
        let mut driver = Driver::new(kind, &db).await?;
        let run = driver
            .run(&db, pipeline.transaction(ReadCommitted), &[&script])
            .await;
        assert_eq!(
            (run.bodies, run.sqlstate().as_deref()),
            (3, Some("55P03")),
            "{kind:?}"
        );
        assert!(!is_open(&pipeline).await, "{kind:?}");
    }

    Ok(())
}
