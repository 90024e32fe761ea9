//! A ledger service without Greenroom: axum, a pool of connections, and one statement per request.

use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::post;
use bytes::Bytes;
use deadpool_postgres::tokio_postgres::{self, NoTls};
use deadpool_postgres::{Client, Manager, Pool, Runtime};
use greenroom_benches::BoxError;
use tokio::net::TcpListener;

use crate::ledger;

const POOL_SIZE: usize = 16;

const TABLES: &str = "
    CREATE TABLE ledgers (key bigint PRIMARY KEY, entries bigint NOT NULL);
    CREATE TABLE events (key bigint, number bigint, event bytea, PRIMARY KEY (key, number))";

const APPEND: &str = "
    WITH ledger AS (
        INSERT INTO ledgers VALUES ($1, 1)
        ON CONFLICT (key) DO UPDATE SET entries = ledgers.entries + 1 RETURNING entries
    )
    INSERT INTO events SELECT $1, entries, $2 FROM ledger RETURNING number";

/// Creates `schema` in the database at `url`, serves its ledgers on a free port, and returns that.
/// A request that waits longer than `pool_timeout` for a connection gets a 503.
pub async fn serve(
    url: String,
    schema: &str,
    pool_timeout: Option<Duration>,
) -> Result<u16, BoxError> {
    let config = format!("{url} options='-c search_path={schema}'").parse()?;
    let pool = Pool::builder(Manager::new(config, NoTls))
        .max_size(POOL_SIZE)
        .wait_timeout(pool_timeout)
        .runtime(Runtime::Tokio1)
        .build()?;

    let create = format!("CREATE SCHEMA {schema}; {TABLES}");
    pool.get().await?.batch_execute(&create).await?;

    let routes = Router::new().route("/counter/{key}/append", post(append));
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    tokio::spawn(axum::serve(listener, routes.with_state(pool)).into_future());

    Ok(port)
}

async fn append(
    State(pool): State<Pool>,
    Path(index): Path<u64>,
    event: Bytes,
) -> Result<String, StatusCode> {
    let client = pool.get().await;
    let client = client.map_err(|_| StatusCode::SERVICE_UNAVAILABLE)?;

    // axum drops this handler when its caller leaves. Without a task, the connection would return
    // to the pool while it is busy, and the statements of callers that have left would pile up.
    match tokio::spawn(insert(client, ledger::key(index), event)).await {
        Ok(Ok(number)) => Ok(number.to_string()),
        _ => Err(StatusCode::INTERNAL_SERVER_ERROR),
    }
}

async fn insert(client: Client, key: u64, event: Bytes) -> Result<i64, tokio_postgres::Error> {
    let statement = client.prepare_cached(APPEND).await?;
    let key = key.cast_signed();
    let event: &[u8] = &event;

    let row = client.query_one(&statement, &[&key, &event]).await?;
    row.try_get(0)
}
