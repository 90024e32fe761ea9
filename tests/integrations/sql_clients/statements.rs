//! `classify` gives the same answer for each driver, however the error is wrapped.

use std::error::Error;
use std::io;
use std::time::Duration;

use anyhow::{Context, Result};
use deadpool_postgres::{PoolError, Timeouts};
use greenroom::resilience::Classification::{self, Conflict, Ignored, Refused, Unknown};
use greenroom::resilience::Outcome;
use greenroom::resilience::postgres::classify;
use sqlx::Executor;

use crate::database::{Database, PATIENCE, connect, is_open, pipeline};

#[derive(Debug, thiserror::Error)]
enum AppError<E: Error + 'static> {
    #[error("query failed")]
    Source(#[source] E),
    #[error(transparent)]
    Transparent(E),
    #[error("authentication error")]
    Login,
}

/// Checks the classification of the error in `result`, in each kind of wrapper.
#[track_caller]
fn assert_classified<T, E>(result: Result<T, E>, expected: Classification)
where
    E: Error + Send + Sync + 'static,
{
    let description = format!("{:?}", result.as_ref().err());
    assert_eq!(classify(&result), expected, "{description}");

    let result = result.map_err(AppError::Source);
    assert_eq!(classify(&result), expected, "as a source: {description}");

    let Err(AppError::Source(error)) = result else {
        panic!("expected an error");
    };

    let result = Err::<(), _>(AppError::Transparent(error));
    assert_eq!(classify(&result), expected, "transparent: {description}");

    let result = result.context("loading the order");
    assert_eq!(classify(&result), expected, "in anyhow: {description}");

    let result = result.map_err(Box::<dyn Error + Send + Sync>::from);
    assert_eq!(classify(&result), expected, "boxed: {description}");

    let result = result.map_err(|error| -> Box<dyn Error> { error });
    assert_eq!(
        classify(&result),
        expected,
        "boxed without Send: {description}"
    );
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn server_errors_are_classified_by_sqlstate() -> Result<()> {
    let db = Database::new().await?;
    db.admin.batch_execute("BEGIN; LOCK orders").await?;

    let client = db.client().await?;
    let pool = db.sqlx(PATIENCE);
    for (sql, expected) in [
        ("INSERT INTO stock VALUES (1, 0)", Ignored),
        ("SELEKT", Ignored),
        ("SET LOCAL lock_timeout = 1; SELECT * FROM orders", Conflict),
        (
            "SET LOCAL statement_timeout = 20; SELECT pg_sleep(1000)",
            Refused,
        ),
        ("SET TRANSACTION READ ONLY; DELETE FROM stock", Refused),
        (
            "SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(30)",
            Unknown,
        ),
    ] {
        assert_classified(client.batch_execute(sql).await, expected);
        assert_classified(pool.execute(sql).await, expected);
    }

    assert_classified(client.batch_execute("SELECT 1").await, Unknown);
    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn client_errors_are_classified_by_kind() -> Result<()> {
    let db = Database::new().await?;
    let client = db.client().await?;
    let pool = db.sqlx(PATIENCE);
    let no_rows = "SELECT * FROM orders";
    assert_classified(client.query_one(no_rows, &[]).await, Ignored);
    assert_classified(client.query_one("SELECT $1::int", &[&"one"]).await, Ignored);
    assert_classified(pool.fetch_one(no_rows).await, Ignored);
    assert_classified(Err::<(), _>(AppError::<sqlx::Error>::Login), Ignored);

    db.proxy.cut_next_commit();
    assert_classified(client.batch_execute("COMMIT").await, Unknown);

    db.proxy.cut_next_commit();
    assert_classified(pool.execute("COMMIT").await, Unknown);

    let missing_socket = "host=/nonexistent user=greenroom".parse()?;
    assert_classified(connect(&missing_socket).await, Refused);
    assert_classified(db.sqlx(Duration::ZERO).acquire().await, Refused);

    let pool = db.deadpool()?;
    let _only_connection = pool.get().await?;
    assert_classified(pool.timeout_get(&Timeouts::wait_millis(0)).await, Refused);

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn statement_whose_reply_is_lost_is_not_repeated() -> Result<()> {
    let db = Database::new().await?;
    let pipeline = pipeline().build()?;
    let pool = db.sqlx(PATIENCE);
    let run = |sql: &'static str| {
        let pool = &pool;
        pipeline
            .call_builder()
            .classify(classify)
            .call(move || pool.execute(sql))
    };

    for _ in 0..3 {
        assert!(run("INSERT INTO stock VALUES (1, 0)").await.is_err());
    }

    assert!(!is_open(&pipeline).await);
    db.proxy.cut_next_commit();
    let error = run("INSERT INTO orders VALUES (1) -- COMMIT")
        .await
        .unwrap_err();
    assert_eq!((error.outcome(), db.orders().await?), (Outcome::Unknown, 1));

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn statement_error_that_is_converted_to_a_pool_error_is_not_refused() -> Result<()> {
    let db = Database::new().await?;
    let pool = db.deadpool()?;
    let query_one =
        async |sql| -> Result<_, PoolError> { Ok(pool.get().await?.query_one(sql, &[]).await?) };
    assert_classified(query_one("INSERT INTO orders VALUES (1)").await, Ignored);

    let client = pool.get().await?;
    db.proxy.cut_next_commit();
    let lost = client
        .batch_execute("INSERT INTO orders VALUES (1) -- COMMIT")
        .await;
    assert_classified(lost.map_err(PoolError::from), Unknown);
    assert_eq!(db.orders().await?, 2);

    Ok(())
}

#[test]
fn io_error_is_refused_only_if_it_comes_from_the_driver() {
    for kind in [io::ErrorKind::NotFound, io::ErrorKind::ConnectionRefused] {
        assert_classified(Err::<(), _>(sqlx::Error::Io(kind.into())), Refused);
        assert_eq!(classify(&Err::<(), _>(io::Error::from(kind))), Unknown);
    }
}

#[test]
fn protocol_error_has_an_unknown_outcome() {
    assert_classified(
        Err::<(), _>(sqlx::Error::Protocol("bad tag".to_owned())),
        Unknown,
    );
    assert_classified(
        Err::<(), _>(tokio_postgres::Error::__private_api_timeout()),
        Unknown,
    );
}
