//! [`Driver`]: runs the same scripted transaction with each driver.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use anyhow::{Context, Result};
use futures::FutureExt;
use greenroom::resilience::pipeline::CallError;
use greenroom::resilience::postgres::TransactionBuilder;
use sqlx::postgres::PgAdvisoryLock;
use sqlx::{Connection as _, Executor};
use tokio_postgres::Client;

use crate::database::{Database, PATIENCE};

pub(crate) const INSERT: Step = Step::Sql("INSERT INTO orders VALUES (1)");
pub(crate) const CONFLICT: Step = Step::Sql("DO $$ BEGIN RAISE lock_not_available; END $$");

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Kind {
    Client,
    Deadpool,
    Sqlx,
}

pub(crate) const ALL: [Kind; 3] = [Kind::Client, Kind::Deadpool, Kind::Sqlx];
pub(crate) const POOLS: [Kind; 2] = [Kind::Deadpool, Kind::Sqlx];

/// One step of a transaction's body.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Step {
    Sql(&'static str),
    /// Runs a statement and ignores its error.
    Swallow(&'static str),
    /// Runs a statement on another connection.
    Concurrently(&'static str),
    /// Terminates the transaction's session, and waits until it is gone.
    Terminate,
    /// Returns an error of the application.
    Fail,
    /// Drops a nested `begin` of sqlx while it waits, as a timeout around it would.
    AbandonNested,
    /// Ignores the error of a nested `begin` of sqlx.
    FailNested,
    /// Runs a statement under two advisory locks of sqlx.
    Locked(&'static str),
}

pub(crate) enum Driver {
    Client(Client),
    Deadpool(deadpool_postgres::Pool),
    Sqlx(sqlx::PgPool),
}

/// The result of a scripted transaction.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) result: Result<(), CallError<anyhow::Error>>,
    /// The number of times that the body was started.
    pub(crate) bodies: usize,
}

impl Run {
    pub(crate) fn error(&self) -> &CallError<anyhow::Error> {
        self.result.as_ref().expect_err("the transaction failed")
    }

    /// Returns the SQLSTATE of the driver's error, which must be in the chain.
    pub(crate) fn sqlstate(&self) -> Option<String> {
        let CallError::Inner(error, ..) = self.error() else {
            return None;
        };

        error
            .chain()
            .find_map(|error| match error.downcast_ref::<sqlx::Error>() {
                Some(error) => Some(error.as_database_error()?.code()?.into_owned()),
                None => Some(
                    error
                        .downcast_ref::<tokio_postgres::Error>()?
                        .code()?
                        .code()
                        .to_owned(),
                ),
            })
    }
}

impl Driver {
    pub(crate) async fn new(kind: Kind, db: &Database) -> Result<Self> {
        Ok(match kind {
            Kind::Client => Self::Client(db.client().await?),
            Kind::Deadpool => Self::Deadpool(db.deadpool()?),
            Kind::Sqlx => Self::Sqlx(db.sqlx(PATIENCE)),
        })
    }

    /// Runs one of `scripts` in each attempt. The last one is repeated.
    pub(crate) async fn run(
        &mut self,
        db: &Database,
        transaction: TransactionBuilder<'_>,
        scripts: &[&[Step]],
    ) -> Run {
        let bodies = AtomicUsize::new(0);
        let script = || scripts[bodies.fetch_add(1, SeqCst).min(scripts.len() - 1)];
        let result = match self {
            Self::Client(client) => {
                let call = transaction.run_tokio_postgres(client, async |tx| {
                    play(db, script(), Connection::Client(tx.client())).await
                });
                call.await
            }
            Self::Deadpool(pool) => {
                let call = transaction.run_deadpool(pool, async |tx| {
                    play(db, script(), Connection::Client(tx.client())).await
                });
                call.await
            }
            Self::Sqlx(pool) => {
                let call = transaction.run_sqlx(pool, async |tx| {
                    play(db, script(), Connection::Sqlx(tx)).await
                });
                call.await
            }
        };

        let bodies = bodies.into_inner();
        Run { result, bodies }
    }
}

enum Connection<'a> {
    Client(&'a Client),
    Sqlx(&'a mut sqlx::PgConnection),
}

impl Connection<'_> {
    fn sqlx(&mut self) -> &mut sqlx::PgConnection {
        match self {
            Self::Client(_) => panic!("expected a connection of sqlx"),
            Self::Sqlx(connection) => connection,
        }
    }

    async fn execute(&mut self, sql: &'static str) -> Result<()> {
        match self {
            Self::Client(client) => client.batch_execute(sql).await.context(sql),
            Self::Sqlx(connection) => connection.execute(sql).await.map(drop).context(sql),
        }
    }
}

async fn play(db: &Database, script: &[Step], mut connection: Connection<'_>) -> Result<()> {
    for step in script {
        match *step {
            Step::Sql(sql) => connection.execute(sql).await?,
            Step::Swallow(sql) => assert!(connection.execute(sql).await.is_err(), "{sql}"),
            Step::Concurrently(sql) => db.admin.batch_execute(sql).await?,
            Step::Terminate => {
                let sql = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
                           WHERE application_name = $1";
                db.admin.execute(sql, &[&db.name]).await?;
                db.wait_for_sessions(0, "true").await?;
            }
            Step::Fail => anyhow::bail!("out of stock"),
            Step::AbandonNested => assert!(connection.sqlx().begin().now_or_never().is_none()),
            Step::FailNested => assert!(connection.sqlx().begin().await.is_err()),
            Step::Locked(sql) => {
                let locks = ["outer", "inner"]
                    .map(|name| PgAdvisoryLock::new(format!("{} {name}", db.name)));
                let mut outer = locks[0].acquire(connection.sqlx()).await?;
                let mut inner = locks[1].acquire(outer.as_mut()).await?;
                inner.as_mut().execute(sql).await?;
            }
        }
    }

    Ok(())
}
