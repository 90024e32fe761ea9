//! Transactions in spawned tasks, with borrowed locals and the application's own error type.

use std::error::Error;
use std::time::Duration;

use anyhow::Result;
use greenroom::resilience::pipeline::CallError;
use greenroom::resilience::postgres::IsolationLevel::Serializable;
use greenroom::resilience::{CircuitBreakerConfig, Pipeline, RetryConfig};
use tokio::task::JoinSet;
use tokio_postgres::error::DbError;

use crate::database::{Database, pipeline};
use crate::driver::{ALL, Driver};

#[derive(Debug, thiserror::Error)]
enum ShopError {
    #[error("{0} is sold out")]
    SoldOut(String),
    #[error("query failed")]
    Postgres(#[from] tokio_postgres::Error),
    #[error(transparent)]
    Pool(#[from] deadpool_postgres::PoolError),
    #[error(transparent)]
    Sqlx(#[from] sqlx::Error),
}

const COUNT: &str = "SELECT count(*) FROM orders WHERE id = $1";
const ORDER: &str = "INSERT INTO orders VALUES ($1)";

/// Orders item 7 unless there are 10 orders, which holds only if transactions are serializable.
async fn order(
    db: &Pipeline,
    driver: &mut Driver,
    name: &str,
) -> Result<i64, CallError<ShopError>> {
    let id = 7;
    let transaction = db.transaction(Serializable);
    let check = |count: i64| match count {
        ..10 => Ok(count),
        _ => Err(ShopError::SoldOut(name.to_owned())),
    };

    match driver {
        Driver::Client(client) => {
            let call = transaction.run_tokio_postgres(client, async |tx| {
                let count = check(tx.query_one(COUNT, &[&id]).await?.get(0))?;
                tx.execute(ORDER, &[&id]).await?;
                Ok(count)
            });
            call.await
        }
        Driver::Deadpool(pool) => {
            let call = transaction.run_deadpool(pool, async |tx| {
                let count = check(tx.query_one(COUNT, &[&id]).await?.get(0))?;
                tx.execute(&tx.prepare_cached(ORDER).await?, &[&id]).await?;
                Ok(count)
            });
            call.await
        }
        Driver::Sqlx(pool) => {
            let call = transaction.run_sqlx(pool, async |tx| {
                let count = check(
                    sqlx::query_scalar(COUNT)
                        .bind(id)
                        .fetch_one(&mut *tx)
                        .await?,
                )?;

                sqlx::query(ORDER).bind(id).execute(tx).await?;
                Ok(count)
            });

            call.await
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "requires PostgreSQL"]
async fn concurrent_tasks_keep_an_invariant() -> Result<()> {
    let db = Database::new().await?;
    let retry = RetryConfig::constant(Duration::from_millis(10)).max_attempts(100);
    let pipeline = Pipeline::builder("db")
        .retry(retry.no_budget())
        .non_idempotent()
        .circuit_breaker(CircuitBreakerConfig::consecutive_failures(1))
        .build()?;

    let mut tasks = JoinSet::new();
    for kind in ALL.repeat(2) {
        let pipeline = pipeline.clone();
        let mut driver = Driver::new(kind, &db).await?;
        tasks.spawn(async move {
            let name = String::from("tea");
            let mut counts = Vec::new();
            loop {
                match order(&pipeline, &mut driver, &name).await {
                    Ok(count) => counts.push(count),
                    Err(CallError::Inner(ShopError::SoldOut(_), ..)) => return counts,
                    Err(error) => panic!("{kind:?}: {error:?}"),
                }
            }
        });
    }

    let mut counts = tasks.join_all().await.concat();
    counts.sort_unstable();
    assert_eq!(counts, Vec::from_iter(0..10));
    assert_eq!(db.orders().await?, 10);

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn server_error_is_in_the_chain_of_the_call_error() -> Result<()> {
    let db = Database::new().await?;
    let pipeline = pipeline().build()?;
    db.on_commit("RAISE 'closed for the day'").await?;

    let mut driver = Driver::Client(db.client().await?);
    let error = order(&pipeline, &mut driver, "tea").await.unwrap_err();
    let cause = error
        .source()
        .and_then(Error::source)
        .and_then(|e| e.downcast_ref::<DbError>());
    assert_eq!(cause.map(DbError::message), Some("closed for the day"));

    Ok(())
}
