//! [`Connector`]: opens connections to whichever of the listed hosts is the primary.
//!
//! # Design
//!
//! The driver tries the hosts in their order, so a silent first host would delay every connection
//! by its timeout. Instead, an attempt starts at the host that last worked, and the next host joins
//! in if there is no answer soon, as in Happy Eyeballs (RFC 8305). All pools of one [`Postgres`]
//! share that host. When it changes, their connections to the previous one are closed, because the
//! requests on them might never get a response.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use deadpool::managed::{Manager, Metrics, RecycleError, RecycleResult};
use futures::FutureExt;
use futures::stream::{FuturesUnordered, StreamExt};
use greenroom_resilience::logging;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tokio_postgres::config::{Host, SslMode, TargetSessionAttrs};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Config, Error};

use super::connection::Connection;
use super::password::likely_mistake;
use super::{Postgres, PostgresError};
use crate::error_chain::format_chain;

/// How long a host has to itself. A healthy one answers within that time, so it stays in use.
const HEAD_START: Duration = Duration::from_secs(1);

pub(super) const DEFAULT_PORT: u16 = 5432;

/// tokio-postgres-rustls finds the hash for the binding only in some kinds of signatures.
const NO_CHANNEL_BINDING: &str = "`channel_binding=require` needs TLS, a SCRAM password, and a \
    server certificate that is not signed with RSA-PSS, ECDSA with SHA-512 or Ed25519; use \
    `sslmode=verify-full` and `sslrootcert` instead";

/// The host that is tried first.
#[derive(Default)]
pub(super) struct CurrentHost {
    position: Mutex<usize>,
    changed: Notify,
}

impl CurrentHost {
    fn get(&self) -> usize {
        *self.position.lock()
    }

    /// Records the host `to`, unless another attempt has found a successor of `from` first.
    fn change(&self, from: usize, to: usize) -> bool {
        let mut position = self.position.lock();
        let is_new = *position == from && from != to;
        if is_new {
            *position = to;
            self.changed.notify_waiters();
        }

        is_new
    }

    /// Waits until the current host changes from `seen` to one that is not `host`.
    async fn left(self: Arc<Self>, host: usize, mut seen: usize) {
        loop {
            let changed = self.changed.notified();
            let current = self.get();
            if current != seen && current != host {
                return;
            }

            seen = current;
            changed.await;
        }
    }
}

#[doc(hidden)]
pub struct Connector {
    pub(super) postgres: Postgres,
}

impl Connector {
    /// Returns whether only one of the hosts can be the right one.
    fn follows_primary(&self) -> bool {
        self.postgres.config.get_target_session_attrs() == TargetSessionAttrs::ReadWrite
    }

    async fn connect(&self) -> Result<Connection, PostgresError> {
        self.postgres.check_server_authentication()?;

        let count = self.postgres.config.get_hosts().len();
        let first = self.postgres.current.get();
        let mut untried = (0..count).map(|offset| (first + offset) % count);
        let attempt = async |host| (host, self.connect_to(host).await);

        let mut attempts = FuturesUnordered::new();
        let mut errors = BTreeMap::new();
        let mut failed = Vec::new();
        while errors.len() < count {
            attempts.extend(untried.next().map(attempt));
            tokio::select! {
                biased;
                Some((host, result)) = attempts.next() => match result {
                    Ok(connection) => {
                        // A primary that only has too many connections keeps those that it has.
                        if self.follows_primary() && !errors.get(&first).is_some_and(is_full) {
                            self.change_host(first, host);
                        }
                        return Ok(connection);
                    }
                    Err(error) => {
                        errors.insert(host, error);
                        failed.push(host);
                    }
                },
                // Without that setting, a slow primary could lose to a standby.
                () = sleep(HEAD_START), if self.follows_primary() => {
                    // A standby can be promoted while another host stays silent.
                    attempts.extend(failed.drain(..).map(attempt));
                }
            }
        }

        Err(self.combine(errors))
    }

    fn change_host(&self, from: usize, to: usize) {
        if self.postgres.current.change(from, to) {
            let from = self.describe(from);
            let to = self.describe(to);
            logging::info!(from, to, "using another PostgreSQL host");
        }
    }

    async fn connect_to(&self, host: usize) -> Result<Connection, PostgresError> {
        let mut config = with_one_host(&self.postgres.config, host);

        // `connect_timeout` covers only TCP. This also bounds TLS and authentication.
        let connect_timeout = config.get_connect_timeout().copied().unwrap_or_default();
        let limit = connect_timeout.saturating_mul(2);
        let abandoned = Arc::clone(&self.postgres.current).left(host, self.postgres.current.get());

        let connect = async {
            if let Some(source) = &self.postgres.password {
                let password = source(&host_name(&self.postgres.config, host))
                    .await
                    .map_err(|error| {
                        PostgresError::Unavailable(format!("cannot get the password: {error:#}"))
                    })?;
                config.password(password);
            }

            config
                .connect(self.postgres.tls.clone())
                .await
                .map_err(|error| self.explain(error, &config))
        };

        let late = |_| PostgresError::Unavailable(format!("no connection within {limit:?}"));
        let (client, socket) = timeout(limit, connect).await.map_err(late)??;
        Ok(Connection::spawn(client, socket, abandoned))
    }

    /// Makes a wrong password transient if it can change, because it may not have been updated yet.
    /// Adds the likely mistake in the password of `config`.
    fn explain(&self, error: Error, config: &Config) -> PostgresError {
        // The driver has no type for this error.
        if format_chain(&error).contains("server did not use channel binding") {
            return PostgresError::config_caused_by(NO_CHANNEL_BINDING.to_owned(), error);
        }

        // Class 28 of SQLSTATE is "invalid authorization specification".
        let refusal = error.as_db_error();
        let Some(refusal) = refusal.filter(|refusal| refusal.code().code().starts_with("28"))
        else {
            return error.into();
        };

        let can_change = self.postgres.password.is_some();
        let mistake = if *refusal.code() != SqlState::INVALID_PASSWORD {
            None
        } else if self.postgres.is_password_decoded && !can_change {
            Some("the password in the URL was percent-decoded, so write a `%` in it as `%25`")
        } else {
            config.get_password().and_then(likely_mistake)
        };

        let message = refusal.message();
        match (mistake, can_change) {
            (Some(mistake), true) => PostgresError::Unavailable(format!("{message}; {mistake}")),
            (None, true) => PostgresError::Unavailable(message.to_owned()),
            (Some(mistake), false) => {
                PostgresError::config_caused_by(format!("{message}; {mistake}"), error)
            }
            (None, false) => error.into(),
        }
    }

    /// Returns one error for the attempts at all hosts. It is transient if any of theirs is.
    fn combine(&self, mut errors: BTreeMap<usize, PostgresError>) -> PostgresError {
        if errors.len() > 1 && errors.values().any(PostgresError::is_transient) {
            let describe =
                |(host, error): (&usize, _)| format!("{}: {error}", self.describe(*host));
            let causes: Vec<_> = errors.iter().map(describe).collect();
            return PostgresError::Unavailable(causes.join("; "));
        }

        match errors.pop_first() {
            Some((_, error)) => error,
            None => PostgresError::config("the URL has no host"),
        }
    }

    fn describe(&self, host: usize) -> String {
        let config = &self.postgres.config;
        format!("{}:{}", host_name(config, host), port(config, host))
    }
}

impl Postgres {
    /// Names the schema, the database and its servers for an operator, without any credential.
    #[doc(hidden)]
    #[must_use]
    pub fn location(&self) -> String {
        let config = &self.config;
        let server = |host| format!("{}:{}", host_name(config, host), port(config, host));
        let servers = Vec::from_iter((0..config.get_hosts().len()).map(server)).join(",");

        // The server's default is the database that is named like the role.
        let database = match config.get_dbname().or_else(|| config.get_user()) {
            Some(name) => format!("the database {name:?} at {servers}"),
            None => format!("the default database at {servers}"),
        };

        match &self.schema {
            Some(schema) => format!("the schema {schema} of {database}"),
            None => database,
        }
    }
}

fn is_full(error: &PostgresError) -> bool {
    error.code() == Some(&SqlState::TOO_MANY_CONNECTIONS)
}

fn host_name(config: &Config, host: usize) -> String {
    match &config.get_hosts()[host] {
        Host::Tcp(name) => name.clone(),
        #[cfg(unix)]
        Host::Unix(directory) => directory.display().to_string(),
    }
}

fn port(config: &Config, host: usize) -> u16 {
    let ports = config.get_ports();
    *ports
        .get(host)
        .or_else(|| ports.first())
        .unwrap_or(&DEFAULT_PORT)
}

/// Returns the host that is dialed, and the port, for each server that is reached over TCP.
pub(super) fn tcp_servers(config: &Config) -> Vec<(String, u16)> {
    let server = |(position, host): (usize, &Host)| {
        let host = match (config.get_hostaddrs().get(position), host) {
            (Some(address), _) => address.to_string(),
            (None, Host::Tcp(name)) => name.clone(),
            #[cfg(unix)]
            (None, Host::Unix(_)) => return None,
        };
        Some((host, port(config, position)))
    };

    let hosts = config.get_hosts().iter().enumerate();
    hosts.filter_map(server).collect()
}

/// Returns a copy of `all` with only the host at position `host`. A `Config` cannot drop hosts.
fn with_one_host(all: &Config, host: usize) -> Config {
    let mut one = Config::new();
    one.host(host_name(all, host))
        .port(port(all, host))
        .ssl_mode(all.get_ssl_mode())
        .ssl_negotiation(all.get_ssl_negotiation())
        .channel_binding(all.get_channel_binding())
        .target_session_attrs(all.get_target_session_attrs())
        .load_balance_hosts(all.get_load_balance_hosts())
        .keepalives(all.get_keepalives())
        .keepalives_idle(all.get_keepalives_idle());

    if let Some(address) = all.get_hostaddrs().get(host) {
        one.hostaddr(*address);
    } else if !matches!(all.get_hosts()[host], Host::Tcp(_)) {
        // As in libpq, because a server offers no TLS on its socket.
        one.ssl_mode(SslMode::Disable);
    }
    if let Some(user) = all.get_user() {
        one.user(user);
    }
    if let Some(password) = all.get_password() {
        one.password(password);
    }
    if let Some(name) = all.get_dbname() {
        one.dbname(name);
    }
    if let Some(options) = all.get_options() {
        one.options(options);
    }
    if let Some(name) = all.get_application_name() {
        one.application_name(name);
    }

    if let Some(timeout) = all.get_connect_timeout() {
        one.connect_timeout(*timeout);
    }
    if let Some(timeout) = all.get_tcp_user_timeout() {
        one.tcp_user_timeout(*timeout);
    }
    if let Some(interval) = all.get_keepalives_interval() {
        one.keepalives_interval(interval);
    }
    if let Some(retries) = all.get_keepalives_retries() {
        one.keepalives_retries(retries);
    }

    one
}

impl Manager for Connector {
    type Type = Connection;
    type Error = PostgresError;

    fn create(&self) -> impl Future<Output = Result<Connection, PostgresError>> + Send {
        // Boxed, because its type would otherwise enlarge and deepen the future of every request.
        self.connect().boxed()
    }

    async fn recycle(
        &self,
        connection: &mut Connection,
        _: &Metrics,
    ) -> RecycleResult<Self::Error> {
        if !connection.is_reusable() {
            return Err(RecycleError::message("the connection is closed"));
        }
        Ok(())
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.postgres.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_for_one_host_keeps_every_other_parameter() {
        let rest = "user=ann password=secret dbname=shop options=-cjit=off application_name=app \
            sslmode=require sslnegotiation=direct channel_binding=require connect_timeout=7 \
            tcp_user_timeout=8 keepalives=0 keepalives_idle=9 keepalives_interval=10 \
            keepalives_retries=11 target_session_attrs=read-write load_balance_hosts=random";

        let parse = |hosts: &str| format!("{hosts} {rest}").parse::<Config>().unwrap();
        for (all, second) in [
            ("host=a,b port=1,2", "host=b port=2"),
            ("host=/run,b port=1", "host=b port=1"),
            ("host=a,b hostaddr=::1,::2", "host=b hostaddr=::2 port=5432"),
        ] {
            assert_eq!(with_one_host(&parse(all), 1), parse(second));
        }

        let socket = with_one_host(&parse("host=a,/run"), 1);
        assert_eq!(socket.get_ssl_mode(), SslMode::Disable);
    }
}
