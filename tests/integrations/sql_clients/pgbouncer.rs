//! Transactions behind PgBouncer in transaction mode.

use anyhow::Result;
use greenroom::resilience::Outcome;
use greenroom::resilience::postgres::IsolationLevel::{ReadCommitted, RepeatableRead};

use crate::database::{Database, pipeline};
use crate::driver::Step::{Concurrently, Sql, Swallow, Terminate};
use crate::driver::{ALL, Driver, INSERT, Kind, POOLS, Step};
use crate::timeouts::{SLEEPING, STALL};

const UPDATE: &str = "UPDATE stock SET count = count + 1";

#[tokio::test]
#[ignore = "requires PostgreSQL and PgBouncer"]
async fn each_outcome_is_reported() -> Result<()> {
    let db = Database::behind_pgbouncer().await?;
    for kind in ALL {
        db.admin.batch_execute("DELETE FROM orders").await?;
        let pipeline = pipeline().build()?;
        let mut driver = Driver::new(kind, &db).await?;
        let transaction = || pipeline.transaction(RepeatableRead);
        let scripts: [&[Step]; 2] = [&[INSERT, Concurrently(UPDATE), Sql(UPDATE)], &[INSERT]];
        let run = driver.run(&db, transaction(), &scripts).await;
        assert!(run.result.is_ok() && run.bodies == 2, "{kind:?}: {run:?}");

        let script = [INSERT, Swallow("SELEKT")];
        let run = driver.run(&db, transaction(), &[&script]).await;
        assert_eq!(run.sqlstate().as_deref(), Some("25P02"), "{kind:?}");

        db.proxy.cut_next_commit();
        let run = driver.run(&db, transaction(), &[&[INSERT]]).await;
        assert_eq!(run.error().outcome(), Outcome::Unknown, "{kind:?}");
        assert_eq!(db.orders().await?, 2, "{kind:?}");
    }

    for kind in POOLS {
        db.admin.batch_execute("DELETE FROM orders").await?;
        let pipeline = pipeline().build()?;
        let mut driver = Driver::new(kind, &db).await?;
        let scripts: [&[Step]; 2] = [&[INSERT, Terminate], &[INSERT]];
        let run = driver
            .run(&db, pipeline.transaction(ReadCommitted), &scripts)
            .await;
        assert!(
            run.result.is_ok() && db.orders().await? == 1,
            "{kind:?}: {run:?}"
        );
    }

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL and PgBouncer"]
async fn abandoned_statement_is_canceled() -> Result<()> {
    let db = Database::behind_pgbouncer().await?;
    let pipeline = pipeline().build()?;
    let mut driver = Driver::new(Kind::Sqlx, &db).await?;
    tokio::select! {
        biased;
        run = driver.run(&db, pipeline.transaction(ReadCommitted), &[STALL]) => {
            panic!("expected the transaction to stall, got {run:?}")
        }
        waited = db.wait_for_sessions(1, SLEEPING) => waited?,
    }

    db.wait_for_sessions(0, "state <> 'idle'").await
}
