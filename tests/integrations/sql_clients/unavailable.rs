//! A server that cannot take a transaction refuses it, and opens the breaker.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use greenroom::resilience::postgres::IsolationLevel::ReadCommitted;
use greenroom::resilience::postgres::classify;
use greenroom::resilience::{Classification, Outcome};
use tokio::net::TcpSocket;

use crate::database::{Database, connect, is_open, pipeline, start_server};
use crate::driver::{Driver, INSERT, POOLS, Run};

/// sqlx retries some connection errors until this timeout.
const ACQUIRE_TIMEOUT: Duration = Duration::from_millis(50);

async fn assert_refused(db: &Database, mut driver: Driver) -> Result<Run> {
    let pipeline = pipeline().build()?;
    let run = driver
        .run(db, pipeline.transaction(ReadCommitted), &[&[INSERT]])
        .await;
    assert_eq!(run.error().outcome(), Outcome::Refused, "{run:?}");
    assert!(is_open(&pipeline).await, "{run:?}");

    Ok(run)
}

/// Checks transactions and statements on a server that does not accept connections.
async fn assert_cannot_connect(db: &Database, sqlstate: Option<&str>) -> Result<()> {
    let run = assert_refused(db, Driver::Deadpool(db.deadpool()?)).await?;
    assert_eq!(run.sqlstate().as_deref(), sqlstate);
    assert_refused(db, Driver::Sqlx(db.sqlx(ACQUIRE_TIMEOUT))).await?;
    assert_eq!(
        classify(&connect(&db.config()).await),
        Classification::Refused
    );

    let result = sqlx::query("SELECT 1")
        .execute(&db.sqlx(ACQUIRE_TIMEOUT))
        .await;
    assert_eq!(classify(&result), Classification::Refused, "{result:?}");

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn closed_port_is_refused() -> Result<()> {
    let mut db = Database::new().await?;
    let socket = TcpSocket::new_v4()?;
    socket.bind("127.0.0.1:0".parse()?)?;
    db.port = socket.local_addr()?.port();
    assert_cannot_connect(&db, None).await
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn failed_authentication_and_too_many_connections_are_refused() -> Result<()> {
    let mut db = Database::new().await?;
    db.user.clone_from(&db.name);
    assert_cannot_connect(&db, Some("28000")).await?;

    let create = format!("CREATE USER {} CONNECTION LIMIT 0", db.user);
    db.admin.batch_execute(&create).await?;
    assert_cannot_connect(&db, Some("53300")).await
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn standby_and_starting_server_refuse_writes() -> Result<()> {
    let server = Arc::new(start_server(""));
    let db = Database::on(Arc::clone(&server), 5432).await?;
    let data: String = db.admin.query_one("SHOW data_directory", &[]).await?.get(0);
    std::fs::write(Path::new(&data).join("standby.signal"), "")?;
    server.kill();
    server.start_process();

    for kind in POOLS {
        let before = db.proxy.connections();
        let run = assert_refused(&db, Driver::new(kind, &db).await?).await?;
        assert_eq!(run.sqlstate().as_deref(), Some("25006"), "{kind:?}");
        assert_eq!(
            db.proxy.connections() - before,
            3,
            "{kind:?}: each attempt reconnects"
        );
    }

    // Without `hot_standby`, the server stays in the state that it has during startup and shutdown.
    db.client()
        .await?
        .batch_execute("ALTER SYSTEM SET hot_standby = off")
        .await?;
    server.kill();
    server.start_process();
    assert_cannot_connect(&db, Some("57P03")).await
}
