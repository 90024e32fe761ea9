//! A connection lost before `COMMIT` is refused. One lost during `COMMIT` has an unknown outcome.

use anyhow::Result;
use greenroom::resilience::postgres::IsolationLevel::ReadCommitted;
use greenroom::resilience::{HedgeConfig, Outcome};

use crate::database::{Database, is_open, pipeline};
use crate::driver::Step::{Fail, Sql, Terminate};
use crate::driver::{ALL, Driver, INSERT, Kind, POOLS, Step};
use crate::timeouts::TIMEOUT;

const TERMINATE_SELF: Step = Sql("SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(30)");

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn connection_lost_before_commit_is_replaced() -> Result<()> {
    for kind in POOLS {
        let db = Database::new().await?;
        let pipeline = pipeline().build()?;
        let mut driver = Driver::new(kind, &db).await?;

        // The second body does not notice the loss.
        let scripts: [&[Step]; 3] = [&[INSERT, TERMINATE_SELF], &[INSERT, Terminate], &[INSERT]];
        let run = driver
            .run(&db, pipeline.transaction(ReadCommitted), &scripts)
            .await;
        assert!(run.result.is_ok() && run.bodies == 3, "{kind:?}: {run:?}");
        assert_eq!(db.orders().await?, 1, "{kind:?}");

        let run = driver
            .run(&db, pipeline.transaction(ReadCommitted), &scripts[..1])
            .await;
        assert_eq!(
            (run.bodies, run.error().outcome()),
            (3, Outcome::Refused),
            "{kind:?}"
        );
        assert!(is_open(&pipeline).await, "{kind:?}");
    }

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn lost_client_is_not_retried_and_reports_the_cause() -> Result<()> {
    let db = Database::new().await?;
    let pipeline = pipeline().build()?;
    let mut driver = Driver::new(Kind::Client, &db).await?;
    let script = [INSERT, TERMINATE_SELF];
    let run = driver
        .run(&db, pipeline.transaction(ReadCommitted), &[&script])
        .await;
    assert_eq!(run.sqlstate().as_deref(), Some("57P01"));
    assert_eq!(run.error().outcome(), Outcome::Refused);

    let run = driver
        .run(&db, pipeline.transaction(ReadCommitted), &[&script])
        .await;
    assert_eq!((run.bodies, run.error().outcome()), (0, Outcome::Refused));
    assert!(!is_open(&pipeline).await, "each call made one attempt");

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn lost_reply_to_commit_is_unknown_and_not_repeated_by_any_pipeline() -> Result<()> {
    let db = Database::new().await?;
    for kind in ALL {
        // A hedged attempt starts at once if the previous one fails.
        let hedging = pipeline().hedge(HedgeConfig::delay(TIMEOUT)).idempotent();
        for builder in [pipeline(), pipeline().idempotent(), hedging] {
            db.admin.batch_execute("DELETE FROM orders").await?;
            let pipeline = builder.build()?;
            let mut driver = Driver::new(kind, &db).await?;
            db.proxy.cut_next_commit();

            let run = driver
                .run(&db, pipeline.transaction(ReadCommitted), &[&[INSERT]])
                .await;
            assert_eq!((run.bodies, db.orders().await?), (1, 1), "{kind:?}");
            assert_eq!(run.error().outcome(), Outcome::Unknown, "{kind:?}");
        }
    }

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn rollback_after_an_unknown_commit_is_unknown() -> Result<()> {
    for kind in POOLS {
        let db = Database::new().await?;
        let pipeline = pipeline().build()?;
        let mut driver = Driver::new(kind, &db).await?;
        db.proxy.cut_next_commit();

        let transaction = pipeline.transaction(ReadCommitted).idempotent();
        let run = driver.run(&db, transaction, &[&[INSERT], &[Fail]]).await;
        assert_eq!((run.bodies, db.orders().await?), (2, 1), "{kind:?}");
        assert_eq!(run.error().outcome(), Outcome::Unknown, "{kind:?}");
    }

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn lost_reply_to_commit_is_retried_if_idempotent() -> Result<()> {
    for kind in POOLS {
        let db = Database::new().await?;
        let pipeline = pipeline().build()?;
        let mut driver = Driver::new(kind, &db).await?;
        db.proxy.cut_next_commit();

        let transaction = pipeline.transaction(ReadCommitted).idempotent();
        let run = driver.run(&db, transaction, &[&[INSERT]]).await;
        assert!(
            run.result.is_ok() && db.orders().await? == 2,
            "{kind:?}: {run:?}"
        );
    }

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn termination_during_commit_is_unknown() -> Result<()> {
    for kind in ALL {
        let db = Database::new().await?;
        let pipeline = pipeline().build()?;
        db.on_commit("PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(30)")
            .await?;

        let mut driver = Driver::new(kind, &db).await?;
        let run = driver
            .run(&db, pipeline.transaction(ReadCommitted), &[&[INSERT]])
            .await;
        assert_eq!(
            (run.bodies, run.error().outcome()),
            (1, Outcome::Unknown),
            "{kind:?}"
        );
        assert_eq!(run.sqlstate().as_deref(), Some("57P01"), "{kind:?}");
    }

    Ok(())
}
