//! Connections to PostgreSQL. [`postgres`](crate::postgres) exports them.

mod connection;
mod connector;
mod parameters;
mod password;
#[doc(hidden)]
pub mod placement;
pub(crate) mod pool;
pub(crate) mod privileges;
mod shard_range;
mod tls;
mod url;

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use greenroom::Failure;
use greenroom_resilience::unstable::is_transient_sqlstate;
use thiserror::Error;
use tokio_postgres::Config;
use tokio_postgres::config::{ChannelBinding, SslMode};
use tokio_postgres::error::SqlState;
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::error_chain::format_chain;
use connector::CurrentHost;
use password::PasswordSource;
use placement::Placement;
pub(crate) use pool::{Moves, PooledConnection, pipelined, retry};
pub use pool::{PostgresPool, PostgresTransaction};
pub use shard_range::ShardRange;

/// The schema of the table that holds the fencing state of each journal and each two-phase commit
/// participant, and the number of writes of each event or entity store.
///
/// `format` fences the earlier releases, whose statements expect a primary key without it. Name
/// the constraint in `ON CONFLICT`, which also suits a table that one of them has created.
#[doc(hidden)]
pub const OWNERS_SCHEMA_SQL: &str = "
    CREATE TABLE IF NOT EXISTS greenroom_owners (
        name text, epoch bigint NOT NULL, sequence bigint NOT NULL,
        format smallint DEFAULT 3, PRIMARY KEY (name, format)
    )";

/// The address, credentials and TLS settings of a database. The guide `docs/cluster/postgres.md`
/// has an example.
#[derive(Clone)]
pub struct Postgres {
    config: Config,
    tls: MakeRustlsConnect,
    /// Overrides the password in `config`.
    password: Option<PasswordSource>,
    /// Whether percent-decoding has changed the password in `config`.
    is_password_decoded: bool,
    /// Shared by all clones.
    current: Arc<CurrentHost>,
    /// The schema of the tables, as a quoted identifier.
    pub(crate) schema: Option<String>,
    pub(crate) max_connections: usize,
    pub(crate) reconnect_timeout: Duration,
    pub(crate) cluster_id: u8,
    pub(crate) coordination: Coordination,
    /// Whether TLS is required, and checks the server's certificate.
    verifies_certificate: bool,
    /// Whether the user has declared the network to the server as safe.
    trusts_network: bool,
    /// Set for one of `Databases`.
    pub(crate) placement: Option<Arc<Placement>>,
}

/// What keeps the members and elects the leaders of the cluster that uses a schema. The first start
/// decides it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub enum Coordination {
    /// Raft or etcd.
    Elsewhere,
    /// The tables of the schema.
    InDatabase,
}

/// An error in configuring or using a database.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum PostgresError {
    /// The URL, a file that it names, or a setting of the server is unusable.
    #[error("invalid PostgreSQL configuration: {reason}")]
    Config {
        /// A description of the problem. Never contains the password.
        reason: String,
        /// The underlying error, if any.
        source: Option<Box<dyn std::error::Error + Send + Sync>>,
    },
    /// Connecting to the database or executing an SQL statement failed.
    /// [`client_error`](Self::client_error) returns the cause.
    #[error("PostgreSQL request failed: {}", format_chain(.0.as_ref()))]
    Request(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The server did not respond in time, or is a standby that may be behind.
    #[error("PostgreSQL is unavailable: {0}")]
    Unavailable(String),
    /// A transaction has committed on the primary, but its wait for the synchronous standbys was
    /// cancelled. Its outcome is unknown, because a failover can still undo it.
    #[error(
        "the wait for a synchronous standby was cancelled, so a failover could undo the commit; \
         check the standbys in `pg_stat_replication`"
    )]
    Unreplicated,
    /// The given acknowledged writes are missing. This is a [fatal error](greenroom::System::fail).
    #[error(
        "PostgreSQL has lost {0}; it was restored from a backup, or failed over to an asynchronous \
         replica, so idempotency keys and fencing tokens could be issued twice: stop all nodes and \
         start them with a higher cluster ID, which on PostgreSQL alone is set by `greenroom \
         raise-cluster-id`"
    )]
    DataLost(String),
    /// The database is not the one that a list of databases or a move of shards needs. The text
    /// says how to correct that.
    #[error("{0}")]
    Mismatch(String),
    /// The shards of the database from this one on have moved.
    #[error(
        "shard {0} and the rest of its range have moved to another database; once the move is \
         complete, restart this node with the new `postgres.databases`"
    )]
    Moved(u32),
    /// An error in one of several databases.
    #[error("{name}: {source}")]
    Database {
        /// Which one it is, such as `the database for shards 0-85`.
        name: String,
        /// The error.
        source: Box<Self>,
    },
}

impl From<tokio_postgres::Error> for PostgresError {
    fn from(error: tokio_postgres::Error) -> Self {
        Self::Request(Box::new(error))
    }
}

impl PostgresError {
    /// Returns the error of the client library, if this is a failed [`Request`](Self::Request).
    #[must_use]
    pub fn client_error(&self) -> Option<&tokio_postgres::Error> {
        match self {
            Self::Request(error) => error.downcast_ref(),
            _ => None,
        }
    }

    fn code(&self) -> Option<&SqlState> {
        self.client_error()?.code()
    }

    #[doc(hidden)]
    pub fn config(reason: impl Into<String>) -> Self {
        Self::Config {
            reason: reason.into(),
            source: None,
        }
    }

    fn config_caused_by(
        reason: String,
        source: impl Into<Box<dyn std::error::Error + Send + Sync>>,
    ) -> Self {
        Self::Config {
            reason,
            source: Some(source.into()),
        }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn in_database(self, name: String) -> Self {
        let source = Box::new(self);
        Self::Database { name, source }
    }

    /// Returns whether the error is transient, so that a retry on a new connection may succeed.
    #[doc(hidden)]
    #[must_use]
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Config { .. } | Self::DataLost(_) => false,
            Self::Mismatch(_) | Self::Moved(_) => false,
            Self::Database { source, .. } => source.is_transient(),
            Self::Request(_) => self
                .code()
                .is_none_or(|state| is_transient_sqlstate(state.code())),
            Self::Unavailable(_) | Self::Unreplicated => true,
        }
    }
}

impl Postgres {
    /// Parses a `postgres://` URL or a `key=value` connection string, and reads the files that it
    /// names. Does not connect.
    ///
    /// The parameters are those of libpq and of sqlx, and `password_file`. One that asks for a
    /// protection which this client lacks, such as `sslcrl`, is refused. Unlike in libpq:
    ///
    /// - A server on another host must be authenticated, with `sslmode=verify-full` and
    ///   `sslrootcert`, or with `channel_binding=require`. `sslmode=disable` waives that.
    /// - Certificate files are read once. Restart the process after you replace them.
    /// - `prefer` does not fall back to plain text if the handshake or the login fails.
    /// - With `sslrootcert`, the server's certificate must be X.509 version 3 (otherwise
    ///   `UnsupportedCertVersion`) and must not be a CA (otherwise `CaUsedAsEndEntity`). Create a
    ///   self-signed one with `-addext basicConstraints=CA:FALSE`. Without `sslrootcert`, version 1
    ///   works over TLS 1.3.
    /// - `target_session_attrs=primary` is treated as `read-write`.
    /// - `.pgpass` and service files are not read. `PGHOST`, `PGPORT`, `PGDATABASE`, `PGUSER`,
    ///   `PGPASSWORD`, `PGSSLMODE`, `PGSSLROOTCERT`, `PGSSLCERT` and `PGSSLKEY` fill in what the
    ///   URL lacks, and the other variables are ignored.
    ///
    /// # Errors
    ///
    /// [`PostgresError::Config`] if a parameter is unknown or invalid, or a file cannot be read.
    /// It quotes no part of a password or a key.
    pub fn new(url: &str) -> Result<Self, PostgresError> {
        let url::Parsed {
            mut config,
            tls,
            password_file,
            is_password_decoded,
        } = url::parse(url, &|name| std::env::var(name).ok())?;
        let has_roots = tls.root_certificate.is_some();
        let (mode, tls) = tls.connector()?;
        config.ssl_mode(mode);

        // The defaults would wait for hours on a server that has disappeared.
        if config.get_connect_timeout().is_none() {
            config.connect_timeout(Duration::from_secs(5));
        }
        if config.get_tcp_user_timeout().is_none() {
            config.tcp_user_timeout(Duration::from_secs(3));
        }
        if config.get_keepalives_idle() == Config::new().get_keepalives_idle() {
            config.keepalives_idle(Duration::from_secs(1));
        }
        if config.get_keepalives_interval().is_none() {
            config.keepalives_interval(Duration::from_secs(1));
        }

        Ok(Self {
            config,
            tls,
            password: password_file.map(password::from_file).transpose()?,
            is_password_decoded,
            current: Arc::default(),
            schema: None,
            max_connections: 16,
            reconnect_timeout: Duration::from_secs(5 * 60),
            cluster_id: 0,
            coordination: Coordination::Elsewhere,
            verifies_certificate: has_roots && mode == SslMode::Require,
            trusts_network: mode == SslMode::Disable,
            placement: None,
        })
    }

    /// Calls `password` with the name of the host before each new connection, for short-lived
    /// tokens such as those of AWS IAM. It overrides `password` and `password_file` in the URL.
    ///
    /// An error, or a password that the server refuses, counts as an outage. The call is cancelled
    /// after twice the `connect_timeout`, which is 10 s by default. See
    /// `docs/cluster/postgres.md#outages`.
    ///
    /// ```
    /// # use greenroom::postgres::{Postgres, PostgresError};
    /// # async fn fetch_token(_host: String) -> std::io::Result<String> { Ok(String::new()) }
    /// let postgres = Postgres::new("postgres://shop@db/shop?sslrootcert=system")?
    ///     .password_with(async |host| Ok(fetch_token(host).await?));
    /// # Ok::<_, PostgresError>(())
    /// ```
    #[must_use]
    pub fn password_with<F>(
        mut self,
        password: impl FnOnce(String) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<String, Failure>> + Send + 'static,
    {
        self.password = Some(Arc::new(move |host| {
            password.clone()(host.to_owned()).boxed()
        }));
        self
    }

    /// Sets how many transactions a two-phase commit participant runs at once, from 1 to 10,000. It
    /// uses up to four more connections to finish them. Default: 16.
    #[must_use]
    pub fn max_connections(mut self, connections: usize) -> Self {
        self.max_connections = connections.clamp(1, 10_000);
        self
    }

    /// Sets how long a journal waits for the database to come back before the outage becomes a
    /// fatal storage error. At most 10 minutes. Default: 5 minutes, which outlasts a typical
    /// failover.
    #[must_use]
    pub fn reconnect_timeout(mut self, timeout: Duration) -> Self {
        self.reconnect_timeout = timeout.min(Duration::from_secs(10 * 60));
        self
    }

    /// Keeps all tables in the schema `name`, which is created if it is missing. It becomes the
    /// `search_path` of every transaction, including those of a two-phase commit participant.
    /// PostgreSQL uses the first 63 bytes of the name. Default: the role's `search_path`.
    #[must_use]
    pub fn schema(mut self, name: &str) -> Self {
        // An export recognizes the connections of running nodes by this name.
        if self.config.get_application_name().is_none() {
            self.config.application_name(name);
        }

        self.schema = Some(format!("\"{}\"", name.replace('"', "\"\"")));
        self
    }

    /// Sets the cluster ID. After the database was restored, use a higher one than ever before, so
    /// that sagas and coordinators do not reuse the idempotency keys and transaction IDs that were
    /// lost. Default: 0.
    ///
    /// See `docs/cluster/backup.md#revisions-and-fencing-tokens`.
    #[must_use]
    pub const fn cluster_id(mut self, id: u8) -> Self {
        self.cluster_id = id;
        self
    }

    /// Returns the host and the port of each server that is reached over TCP, on another host.
    pub(crate) fn remote_servers(&self) -> Vec<(String, u16)> {
        let is_loopback = |host: &str| {
            host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
        };

        let mut servers = connector::tcp_servers(&self.config);
        servers.retain(|(host, _)| !is_loopback(host));
        servers
    }

    /// Allows a server that is not authenticated, as `node.insecure` does.
    #[doc(hidden)]
    #[must_use]
    pub const fn trusting_network(mut self) -> Self {
        self.trusts_network = true;
        self
    }

    /// Fails if someone on the network could pose as the server, unless the user has accepted that.
    #[doc(hidden)]
    pub fn check_server_authentication(&self) -> Result<(), PostgresError> {
        let binds_channel = self.config.get_channel_binding() == ChannelBinding::Require;
        if self.verifies_certificate || binds_channel || self.trusts_network {
            return Ok(());
        }

        // The host is not quoted, because in a malformed URL it can be a part of the password.
        if self.remote_servers().is_empty() {
            return Ok(());
        }
        Err(PostgresError::config(
            "the URL does not authenticate a server on another host, so whoever intercepts the \
             connection can read and change all data; add `sslmode=verify-full` and `sslrootcert`, \
             or on a network that is secured otherwise, `sslmode=disable`",
        ))
    }

    /// Lifts the [`reconnect_timeout`](Self::reconnect_timeout), which users cannot do.
    #[doc(hidden)]
    pub const fn reconnect_without_limit(&mut self) {
        self.reconnect_timeout = Duration::MAX;
    }

    /// Returns the schema of the tables, as a quoted identifier.
    #[doc(hidden)]
    #[must_use]
    pub fn quoted_schema(&self) -> Option<&str> {
        self.schema.as_deref()
    }

    #[doc(hidden)]
    #[must_use]
    pub const fn expected_cluster_id(&self) -> u8 {
        self.cluster_id
    }

    #[doc(hidden)]
    #[must_use]
    pub const fn coordination(&self) -> Coordination {
        self.coordination
    }

    #[doc(hidden)]
    #[must_use]
    pub const fn placement(&self) -> Option<&Arc<Placement>> {
        self.placement.as_ref()
    }

    #[doc(hidden)]
    pub fn set_placement(&mut self, placement: Option<Arc<Placement>>) {
        self.placement = placement;
    }

    #[doc(hidden)]
    #[must_use]
    pub fn application_name(&self) -> &str {
        self.config.get_application_name().unwrap_or_default()
    }

    /// Returns these settings for connections that must not look like those of a node.
    #[doc(hidden)]
    #[must_use]
    pub fn for_tool(&self) -> Self {
        let mut postgres = self.clone();
        postgres.config.application_name("greenroom command");
        postgres
    }

    /// Adds a setting to the startup parameters of each connection.
    pub(crate) fn with_setting(mut self, setting: &str) -> Self {
        let options = self.config.get_options().unwrap_or_default();
        let options = format!("{options} -c {setting}");
        self.config.options(options);
        self
    }
}

impl fmt::Debug for Postgres {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Postgres")
            .field("hosts", &self.config.get_hosts())
            .field("database", &self.config.get_dbname())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_must_be_local_or_verified_unless_tls_is_disabled() {
        let pem = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../tests/integrations/postgres"
        );
        let roots = format!("sslrootcert='{pem}/postgres_x509_v1.pem'");

        for (url, is_accepted) in [
            ("host=/run/postgresql", true),
            ("host=localhost,127.0.0.2,::1", true),
            ("host=localhost hostaddr=10.0.0.1", false),
            ("host=localhost,db", false),
            ("host=db sslmode=disable", true),
            ("host=db sslmode=require", false),
            ("host=db sslmode=require channel_binding=require", true),
            (&format!("host=db {roots} sslmode=prefer"), false),
            (&format!("host=db {roots} sslmode=verify-full"), true),
        ] {
            let postgres = Postgres::new(url).unwrap();
            assert_eq!(
                postgres.check_server_authentication().is_ok(),
                is_accepted,
                "{url}"
            );
        }
    }
}
