//! [`Database`]: a schema for one test, and the pipeline that the tests share.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use anyhow::{Context, Result};
use deadpool_postgres::{Manager, Pool};
use greenroom::resilience::pipeline::PipelineBuilder;
use greenroom::resilience::{CircuitBreakerConfig, Pipeline, RetryConfig};
use greenroom_support::postgres::{PgBouncer, Server};
use sqlx::PgPool;
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use tokio::time::{sleep, timeout};
use tokio_postgres::config::Host;
use tokio_postgres::{Client, Config, NoTls};

use crate::proxy::Proxy;

/// The limit for anything that should happen promptly.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// Returns a pipeline with three attempts, whose breaker opens after three consecutive failures.
pub(crate) fn pipeline() -> PipelineBuilder {
    Pipeline::builder("db")
        .retry(RetryConfig::constant(Duration::from_millis(1)).no_budget())
        .circuit_breaker(CircuitBreakerConfig::consecutive_failures(3))
        .non_idempotent()
}

/// Returns whether the breaker of `pipeline` is open.
pub(crate) async fn is_open(pipeline: &Pipeline) -> bool {
    pipeline.call(|| async { Ok::<_, ()>(()) }).await.is_err()
}

pub(crate) fn start_server(options: &str) -> Server {
    Server::start_with_options(&format!("-c fsync=off {options}")).expect("PostgreSQL is installed")
}

pub(crate) async fn connect(config: &Config) -> Result<Client, tokio_postgres::Error> {
    let (client, connection) = config.connect(NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

async fn start_proxy(config: &Config) -> Result<Proxy> {
    let socket = match &config.get_hosts()[0] {
        Host::Unix(dir) => dir.join(format!(".s.PGSQL.{}", config.get_ports()[0])),
        Host::Tcp(host) => anyhow::bail!("expected a Unix socket, got {host}"),
    };
    Ok(Proxy::start(socket).await?)
}

/// A schema with the tables `orders (id)`, which is empty, and `stock (id, count)`, with two rows.
pub(crate) struct Database {
    /// The name of the schema, and the application name of the connections through the proxy.
    pub(crate) name: String,
    pub(crate) user: String,
    pub(crate) port: u16,
    /// A connection that bypasses the proxy.
    pub(crate) admin: Client,
    pub(crate) proxy: Proxy,
    pgbouncer: Option<PgBouncer>,
    _server: Arc<Server>,
}

impl Database {
    /// Creates a schema on a server that is shared with the other running tests.
    pub(crate) async fn new() -> Result<Self> {
        // The reference is weak because statics are not dropped, and the server must be stopped.
        static SHARED: Mutex<Weak<Server>> = Mutex::new(Weak::new());

        let server = {
            let mut shared = SHARED.lock().expect("the server started");
            let server = shared
                .upgrade()
                .unwrap_or_else(|| Arc::new(start_server("")));
            *shared = Arc::downgrade(&server);

            server
        };
        Self::on(server, 5432).await
    }

    /// Creates a schema on `server`, whose Unix socket is named after `port`.
    pub(crate) async fn on(server: Arc<Server>, port: u16) -> Result<Self> {
        static SCHEMAS: AtomicU32 = AtomicU32::new(0);

        let name = format!("test_{}", SCHEMAS.fetch_add(1, Ordering::Relaxed));
        let mut config: Config = server.connection_string().parse()?;
        let admin = connect(config.port(port).options(format!("-c search_path={name}"))).await?;

        let schema = format!(
            "CREATE SCHEMA {name}; CREATE TABLE orders (id int);
             CREATE TABLE stock (id int PRIMARY KEY, count int);
             INSERT INTO stock VALUES (1, 0), (2, 0)"
        );
        admin.batch_execute(&schema).await?;

        let proxy = start_proxy(&config).await?;
        Ok(Self {
            name,
            user: "greenroom".to_owned(),
            port: proxy.port,
            admin,
            proxy,
            pgbouncer: None,
            _server: server,
        })
    }

    /// Creates a schema on a new server, with PgBouncer between the proxy and the server.
    pub(crate) async fn behind_pgbouncer() -> Result<Self> {
        let server = Arc::new(start_server(""));
        let pgbouncer = server.pgbouncer();
        let mut db = Self::on(server, 5432).await?;
        let search_path = format!("ALTER ROLE greenroom SET search_path = {}", db.name);
        db.admin.batch_execute(&search_path).await?;
        db.proxy = start_proxy(&pgbouncer.connection_string.parse()?).await?;
        db.port = db.proxy.port;
        db.pgbouncer = Some(pgbouncer);

        Ok(db)
    }

    pub(crate) fn config(&self) -> Config {
        let mut config = Config::new();
        config.host("127.0.0.1").port(self.port).user(&self.user);
        config.dbname("postgres").application_name(&self.name);

        if self.pgbouncer.is_none() {
            config.options(format!("-c search_path={}", self.name));
        }
        config
    }

    pub(crate) async fn client(&self) -> Result<Client> {
        Ok(connect(&self.config()).await?)
    }

    /// Returns a pool of one connection, so that a connection that is not replaced is noticed.
    pub(crate) fn deadpool(&self) -> Result<Pool> {
        let manager = Manager::new(self.config(), NoTls);
        Ok(Pool::builder(manager).max_size(1).build()?)
    }

    /// Like [`deadpool`](Self::deadpool), for sqlx.
    pub(crate) fn sqlx(&self, acquire_timeout: Duration) -> PgPool {
        let options = PgConnectOptions::new_without_pgpass()
            .host("127.0.0.1")
            .port(self.port)
            .username(&self.user)
            .database("postgres")
            .application_name(&self.name);

        let options = match self.pgbouncer {
            Some(_) => options.extra_float_digits(None),
            None => options.options([("search_path", self.name.as_str())]),
        };

        let pool = PgPoolOptions::new().max_connections(1);
        pool.acquire_timeout(acquire_timeout)
            .connect_lazy_with(options)
    }

    pub(crate) async fn orders(&self) -> Result<i64> {
        Ok(self
            .admin
            .query_one("SELECT count(*) FROM orders", &[])
            .await?
            .get(0))
    }

    /// Makes the `COMMIT` of a new order run the PL/pgSQL `statement`, by filling a cursor. A
    /// deferred trigger would run before `COMMIT`.
    pub(crate) async fn on_commit(&self, statement: &str) -> Result<()> {
        let sql = format!(
            "CREATE FUNCTION on_commit() RETURNS int LANGUAGE plpgsql
                 AS $$ BEGIN {statement}; RETURN 0; END $$;
             CREATE FUNCTION on_order() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
                 EXECUTE 'DECLARE held CURSOR WITH HOLD FOR SELECT on_commit()'; RETURN NULL;
             END $$;
             CREATE TRIGGER on_order AFTER INSERT ON orders EXECUTE FUNCTION on_order()"
        );
        Ok(self.admin.batch_execute(&sql).await?)
    }

    /// Waits until `count` of this test's sessions match `condition` in `pg_stat_activity`.
    pub(crate) async fn wait_for_sessions(&self, count: i64, condition: &str) -> Result<()> {
        let sql = format!(
            "SELECT count(*) FROM pg_stat_get_activity(NULL)
             WHERE application_name = $1 AND {condition}"
        );

        let poll = async {
            // The view is otherwise fixed for the duration of a transaction.
            let refresh = || self.admin.batch_execute("SELECT pg_stat_clear_snapshot()");
            while self
                .admin
                .query_one(&sql, &[&self.name])
                .await?
                .get::<_, i64>(0)
                != count
            {
                sleep(Duration::from_millis(5)).await;
                refresh().await?;
            }

            Ok(())
        };

        let waited = timeout(PATIENCE, poll).await;
        waited.with_context(|| format!("expected {count} sessions with {condition}"))?
    }
}
