//! Timeouts and hedging. Timers are long, and expire when a test advances the clock.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use deadpool_postgres::{Manager, Pool};
use futures::FutureExt;
use greenroom::resilience::pipeline::{CallError, CallOptions, RejectReason};
use greenroom::resilience::postgres::IsolationLevel::{
    ReadCommitted, RepeatableRead, Serializable,
};
use greenroom::resilience::{HedgeConfig, Outcome, Pipeline, RateLimiterConfig};
use tokio::time::{advance, pause, resume, sleep, timeout};
use tokio_postgres::config::SslMode;
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::database::{Database, PATIENCE, is_open, pipeline, start_server};
use crate::driver::Step::{Sql, Swallow};
use crate::driver::{ALL, Driver, INSERT, Kind, POOLS, Step};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(100);
pub(crate) const SLEEP: Step = Sql("SELECT pg_sleep(1000)");
pub(crate) const STALL: &[Step] = &[INSERT, SLEEP];
pub(crate) const SLEEPING: &str = "wait_event = 'PgSleep'";

/// Lets `TIMEOUT` pass once a session matches `condition`.
pub(crate) async fn expire_when(db: &Database, condition: &str) {
    db.wait_for_sessions(1, condition)
        .await
        .expect("the statement runs");
    pause();
    advance(TIMEOUT).await;
    resume();
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn timeout_before_commit_stops_the_statement_and_is_retried() -> Result<()> {
    for kind in POOLS {
        let db = Database::new().await?;
        let pipeline = pipeline().attempt_timeout(TIMEOUT).build()?;
        let mut driver = Driver::new(kind, &db).await?;
        let run = driver.run(
            &db,
            pipeline.transaction(ReadCommitted),
            &[STALL, &[INSERT]],
        );
        let (run, ()) = tokio::join!(run, expire_when(&db, SLEEPING));
        assert!(run.result.is_ok() && run.bodies == 2, "{kind:?}: {run:?}");

        db.wait_for_sessions(0, "state <> 'idle'").await?;
        assert_eq!(db.orders().await?, 1, "{kind:?}");
    }

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn commit_in_a_body_that_times_out_takes_no_effect_or_is_unknown_and_not_repeated()
-> Result<()> {
    // The level, what the statement does, how many orders are committed, and the outcome.
    let levels = [
        (ReadCommitted, Swallow("COMMIT"), 0, Outcome::Refused),
        (Serializable, Swallow("COMMIT"), 0, Outcome::Refused),
        (RepeatableRead, Sql("COMMIT"), 1, Outcome::Unknown),
    ];

    for kind in ALL {
        for (level, commit, orders, outcome) in levels {
            let db = Database::new().await?;
            let pipeline = pipeline().build()?;
            let transaction = pipeline
                .transaction(level)
                .options(CallOptions::new().timeout(TIMEOUT));

            let mut driver = Driver::new(kind, &db).await?;
            let scripts: [&[Step]; 1] = [&[INSERT, commit, SLEEP]];
            let run = driver.run(&db, transaction, &scripts);
            let (run, ()) = tokio::join!(run, expire_when(&db, SLEEPING));

            assert_eq!(
                (run.error().outcome(), run.bodies),
                (outcome, 1),
                "{kind:?}, {level:?}"
            );
            assert_eq!(db.orders().await?, orders, "{kind:?}, {level:?}");
        }
    }

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn timeout_before_commit_is_refused_and_uses_its_rate_limit_permit() -> Result<()> {
    for kind in POOLS {
        let db = Database::new().await?;
        let limit = RateLimiterConfig::per(1, TIMEOUT * 100);

        let pipeline = Pipeline::builder("db").rate_limit(limit).build()?;
        let mut driver = Driver::new(kind, &db).await?;
        let options = CallOptions::new().timeout(TIMEOUT);
        let run = driver.run(
            &db,
            pipeline.transaction(ReadCommitted).options(options),
            &[STALL],
        );
        let (run, ()) = tokio::join!(run, expire_when(&db, SLEEPING));
        assert_eq!(run.error().outcome(), Outcome::Refused, "{kind:?}");

        db.wait_for_sessions(0, "state <> 'idle'").await?;

        let run = driver
            .run(&db, pipeline.transaction(ReadCommitted), &[&[]])
            .await;
        let CallError::Rejected(rejected, ..) = run.error() else {
            panic!("{kind:?}: expected a rejection, got {run:?}");
        };

        assert_eq!(rejected.reason, RejectReason::RateLimit, "{kind:?}");
    }

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn retry_on_a_client_waits_for_the_abandoned_statement() -> Result<()> {
    let db = Database::new().await?;
    db.admin.batch_execute("BEGIN; LOCK stock").await?;
    let pipeline = pipeline().attempt_timeout(TIMEOUT).build()?;
    let mut driver = Driver::new(Kind::Client, &db).await?;
    let scripts: [&[Step]; 2] = [&[INSERT, Sql("LOCK stock")], &[INSERT]];
    let run = driver.run(&db, pipeline.transaction(ReadCommitted), &scripts);
    let (run, unlocked) = tokio::join!(run, async {
        expire_when(&db, "wait_event = 'relation'").await;
        db.admin.batch_execute("COMMIT").await
    });

    unlocked?;
    assert!(run.result.is_ok() && run.bodies == 2, "{run:?}");
    assert_eq!(db.orders().await?, 1);

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn timeout_during_commit_is_unknown_and_does_not_cancel_it() -> Result<()> {
    for kind in ALL {
        let db = Database::new().await?;
        db.on_commit("LOCK stock").await?;
        db.admin.batch_execute("BEGIN; LOCK stock").await?;

        let pipeline = pipeline().attempt_timeout(TIMEOUT).idempotent().build()?;
        let mut driver = Driver::new(kind, &db).await?;
        let script: &[Step] = &[Sql("SET client_connection_check_interval = 0"), INSERT];
        let scripts = [script];
        let run = driver.run(&db, pipeline.transaction(ReadCommitted), &scripts);
        let (run, ()) = tokio::join!(run, expire_when(&db, "wait_event = 'relation'"));
        assert_eq!(
            (run.bodies, run.error().outcome()),
            (1, Outcome::Unknown),
            "{kind:?}"
        );

        sleep(Duration::from_millis(200)).await; // A cancel request would be sent by now.
        db.admin.batch_execute("COMMIT").await?;
        db.wait_for_sessions(0, "state <> 'idle'").await?;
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
async fn dropped_transaction_is_not_committed_by_the_next_one() -> Result<()> {
    for kind in POOLS {
        let db = Database::new().await?;
        let pipeline = pipeline().build()?;
        let mut driver = Driver::new(kind, &db).await?;
        tokio::select! {
            biased;
            run = driver.run(&db, pipeline.transaction(ReadCommitted), &[STALL]) => {
                panic!("{kind:?}: expected the transaction to stall, got {run:?}")
            }
            waited = db.wait_for_sessions(1, SLEEPING) => waited?,
        }

        let run = driver.run(&db, pipeline.transaction(ReadCommitted), &[&[INSERT]]);
        let run = timeout(PATIENCE, run).await?;
        assert!(
            run.result.is_ok() && db.orders().await? == 1,
            "{kind:?}: {run:?}"
        );

        db.wait_for_sessions(0, SLEEPING).await?;
    }

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn client_gets_no_cancel_request() -> Result<()> {
    let db = Database::new().await?;
    let pipeline = pipeline().build()?;
    db.admin.batch_execute("BEGIN; LOCK stock").await?;

    let mut driver = Driver::new(Kind::Client, &db).await?;
    let scripts: [&[Step]; 1] = [&[INSERT, Sql("LOCK stock")]];
    tokio::select! {
        biased;
        run = driver.run(&db, pipeline.transaction(ReadCommitted), &scripts) => {
            panic!("expected the transaction to stall, got {run:?}")
        }
        waited = db.wait_for_sessions(1, "wait_event = 'relation'") => waited?,
    }

    // A cancel request would be sent by now. If it were delayed, it would stop the next statement.
    sleep(Duration::from_millis(300)).await;
    db.admin.batch_execute("COMMIT").await?;
    let run = driver
        .run(&db, pipeline.transaction(ReadCommitted), &[&[INSERT]])
        .await;
    assert!(run.result.is_ok(), "{run:?}");
    assert_eq!((db.orders().await?, db.proxy.connections()), (1, 1));

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn statement_of_the_previous_user_of_a_connection_is_not_canceled() -> Result<()> {
    let db = Database::new().await?;
    let pipeline = pipeline().build()?;
    db.admin.batch_execute("BEGIN; LOCK orders").await?;

    let pool = db.deadpool()?;
    let previous = pool.get().await?;
    let insert = previous.batch_execute("INSERT INTO orders VALUES (1)");
    assert!(insert.now_or_never().is_none());

    db.wait_for_sessions(1, "wait_event = 'relation'").await?;
    drop(previous);

    let mut driver = Driver::Deadpool(pool);
    let run = driver.run(&db, pipeline.transaction(ReadCommitted), &[&[]]);
    assert!(timeout(Duration::from_millis(50), run).await.is_err());

    sleep(Duration::from_millis(300)).await; // A cancel request would be sent by now.
    db.admin.batch_execute("COMMIT").await?;
    db.wait_for_sessions(0, "state <> 'idle'").await?;
    assert_eq!((db.orders().await?, db.proxy.connections()), (1, 1));

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn statement_is_canceled_over_tls() -> Result<()> {
    let certified = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    // The server offers TLS only on TCP.
    let port = greenroom_support::ports::reserve().port();
    let server = start_server(&format!("-h 127.0.0.1 -p {port}"));
    server.enable_tls(
        &certified.cert.pem(),
        &certified.signing_key.serialize_pem(),
    );

    let mut roots = rustls::RootCertStore::empty();
    roots.add(certified.cert.der().clone())?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let tls = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots);
    let tls = MakeRustlsConnect::new(tls.with_no_client_auth());

    let mut db = Database::on(Arc::new(server), port).await?;
    db.port = port;
    let mut config = db.config();
    config.ssl_mode(SslMode::Require);

    let pool = Pool::builder(Manager::new(config, tls.clone())).build()?;
    let pipeline = Pipeline::builder("db").timeout(TIMEOUT).build()?;
    let mut driver = Driver::Deadpool(pool);
    let run = driver.run(
        &db,
        pipeline.transaction(ReadCommitted).cancel_tls(tls),
        &[STALL],
    );
    tokio::join!(run, expire_when(&db, SLEEPING));

    db.wait_for_sessions(0, "true").await
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn statement_timeout_is_refused_and_opens_the_breaker() -> Result<()> {
    let script = [
        INSERT,
        Sql("SET LOCAL statement_timeout = 20; SELECT pg_sleep(1000)"),
    ];

    for kind in ALL {
        let db = Database::new().await?;
        let pipeline = pipeline().build()?;
        let mut driver = Driver::new(kind, &db).await?;
        let run = driver
            .run(&db, pipeline.transaction(ReadCommitted), &[&script])
            .await;
        assert_eq!(
            (run.bodies, run.sqlstate().as_deref()),
            (3, Some("57014")),
            "{kind:?}"
        );
        assert_eq!(run.error().outcome(), Outcome::Refused, "{kind:?}");
        assert!(is_open(&pipeline).await, "{kind:?}");
    }

    Ok(())
}

#[tokio::test]
#[ignore = "requires PostgreSQL"]
async fn transaction_is_not_hedged() -> Result<()> {
    for kind in ALL {
        let db = Database::new().await?;
        db.admin.batch_execute("BEGIN; LOCK orders").await?;
        let pipeline = pipeline()
            .hedge(HedgeConfig::delay(TIMEOUT))
            .idempotent()
            .build()?;
        let mut driver = Driver::new(kind, &db).await?;
        let mut events = pipeline.subscribe();

        let transaction = pipeline.transaction(ReadCommitted).idempotent();
        let run = driver.run(&db, transaction, &[&[INSERT]]);
        let (run, unlocked) = tokio::join!(run, async {
            expire_when(&db, "wait_event = 'relation'").await;
            db.admin.batch_execute("COMMIT").await
        });
        unlocked?;
        assert!(run.result.is_ok() && run.bodies == 1, "{kind:?}: {run:?}");
        assert!(
            events.try_recv().is_none(),
            "{kind:?}: no attempt is hedged"
        );
        assert_eq!(db.orders().await?, 1, "{kind:?}");
    }

    Ok(())
}
