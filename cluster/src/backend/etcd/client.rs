//! [`Client`]: requests to etcd with timeouts, failover between endpoints, and a revision check.

use std::error::Error as _;
use std::fmt::{self, Write};
use std::path::Path;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use std::time::Duration;

use etcd_client::{
    Certificate, ConnectOptions, Error, Identity, KeyValue, TlsOptions, Txn, TxnOpResponse,
};
use greenroom::remote::pem::{self, PemError};
use greenroom_protocols::replicated_log::external::StoreError;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::config::EtcdConfig;
use crate::error::ClusterError;

/// How long a request or a login may take. It outlasts an election in etcd.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

/// The largest response: a full page of the largest entries.
const MAX_RESPONSE_SIZE: usize = 256 << 20;

/// A connection to one endpoint at a time. The balancer of etcd-client would keep sending a share
/// of the requests to an endpoint that hangs.
pub(super) struct Client {
    config: EtcdConfig,
    /// The start of all keys, which ends with a slash.
    prefix: String,
    /// The number of connections that were abandoned, which selects the endpoint.
    generation: AtomicUsize,
    /// The latest connection and its generation.
    connection: Mutex<Option<(usize, etcd_client::Client)>>,
    highest_revision: AtomicI64,
}

/// The result of a transaction.
pub(super) struct Response {
    pub(super) succeeded: bool,
    pub(super) revision: i64,
    /// The result of each `get` in the branch that ran.
    ranges: std::vec::IntoIter<Vec<KeyValue>>,
}

impl Client {
    /// Checks that the TLS files are readable. Does not connect.
    pub(super) fn new(config: &EtcdConfig, cluster: &str) -> Result<Self, ClusterError> {
        debug_assert!(config.is_enabled(), "a client needs at least one endpoint");
        connect_options(config)?;

        Ok(Self {
            config: config.clone(),
            prefix: config.cluster_prefix(cluster),
            generation: AtomicUsize::new(0),
            connection: Mutex::default(),
            highest_revision: AtomicI64::new(0),
        })
    }

    pub(super) const fn lease_ttl(&self) -> Duration {
        self.config.lease_ttl
    }

    pub(super) fn key(&self, name: impl fmt::Display) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Runs `request` for at most `limit`. After a failure, the next request uses the next endpoint
    /// and logs in again.
    pub(super) async fn call<T, F: Future<Output = Result<T, Error>>>(
        &self,
        limit: Duration,
        request: impl FnOnce(etcd_client::Client) -> F,
    ) -> Result<T, StoreError> {
        let generation = self.generation.load(Ordering::Relaxed);
        let endpoint = &self.config.endpoints[generation % self.config.endpoints.len()];
        let fail = |reason: String| {
            self.generation.fetch_max(generation + 1, Ordering::Relaxed);
            format!("etcd at {endpoint}: {reason}")
        };

        let connection = timeout(TIMEOUT, self.connect(generation, endpoint))
            .await
            .unwrap_or_else(|_| Err(format!("no response within {TIMEOUT:?}")))
            .map_err(|reason| StoreError::Unavailable(fail(reason)))?;

        let reason = match timeout(limit, request(connection)).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(error)) => describe(&error),
            Err(_) => format!("no response within {limit:?}"),
        };
        Err(StoreError::Unknown(fail(reason)))
    }

    async fn connect(
        &self,
        generation: usize,
        endpoint: &str,
    ) -> Result<etcd_client::Client, String> {
        let mut connection = self.connection.lock().await;
        if let Some((latest, client)) = &*connection
            && *latest >= generation
        {
            return Ok(client.clone());
        }

        // The files are read again, so that a renewed certificate is used.
        let options = connect_options(&self.config).map_err(|error| error.to_string())?;
        let client = etcd_client::Client::connect([endpoint], Some(options))
            .await
            .map_err(|error| describe(&error))?;
        *connection = Some((generation, client.clone()));

        Ok(client)
    }

    /// Runs `txn`, which is linearizable, and checks that etcd's revision has not decreased.
    pub(super) async fn txn(&self, limit: Duration, txn: Txn) -> Result<Response, StoreError> {
        let known = self.highest_revision.load(Ordering::Relaxed);
        let response = self.unchecked_txn(limit, txn).await?;

        let revision = response.revision;
        if revision < known {
            let reason = format!("etcd is at revision {revision}, but was at {known}");
            return Err(StoreError::DataLost(reason));
        }

        self.highest_revision.fetch_max(revision, Ordering::Relaxed);
        Ok(response)
    }

    pub(super) async fn unchecked_txn(
        &self,
        limit: Duration,
        txn: Txn,
    ) -> Result<Response, StoreError> {
        let request = |client: etcd_client::Client| async move {
            client
                .kv_client()
                .max_decoding_message_size(MAX_RESPONSE_SIZE)
                .txn(txn)
                .await
        };
        let response = self.call(limit, request).await?;

        let ranges: Vec<_> = response
            .op_responses()
            .into_iter()
            .filter_map(|operation| match operation {
                TxnOpResponse::Get(mut range) => Some(range.take_kvs()),
                _ => None,
            })
            .collect();

        Ok(Response {
            succeeded: response.succeeded(),
            revision: response.header().map_or(0, |header| header.revision()),
            ranges: ranges.into_iter(),
        })
    }
}

impl Response {
    /// Returns the keys that the next `get` found.
    pub(super) fn next_range(&mut self) -> Vec<KeyValue> {
        self.ranges.next().unwrap_or_default()
    }

    /// Returns the key that the next `get` found.
    pub(super) fn next_key(&mut self) -> Option<KeyValue> {
        self.next_range().pop()
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("prefix", &self.prefix)
            .finish_non_exhaustive()
    }
}

fn connect_options(config: &EtcdConfig) -> Result<ConnectOptions, ClusterError> {
    // A member that is cut off from its quorum then fails requests instead of holding them.
    let mut options = ConnectOptions::new().with_require_leader(true);
    if let (Some(user), Some(password)) = (&config.user, &config.password) {
        options = options
            .with_user(user, &password.0)
            .with_auto_token_refresh(true);
    }

    if let Some(ca) = &config.ca {
        let ca = read_pem("etcd.ca", ca, pem::certificates)?;
        let mut tls = TlsOptions::new().ca_certificate(Certificate::from_pem(ca));
        if let (Some(certificate), Some(key)) = (&config.certificate, &config.key) {
            let certificate = read_pem("etcd.certificate", certificate, pem::certificates)?;
            let key = read_pem("etcd.key", key, pem::private_key)?;
            tls = tls.identity(Identity::from_pem(certificate, key));
        }
        options = options.with_tls(tls);
    }

    Ok(options)
}

/// Returns the file in the setting `key`, once `parse` has accepted it. The errors of tonic's own
/// parser can quote a private key.
fn read_pem<T>(
    key: &str,
    path: &Path,
    parse: fn(&[u8]) -> Result<T, PemError>,
) -> Result<Vec<u8>, ClusterError> {
    pem::load(path, |text| parse(text).map(|_| text.to_vec()))
        .map_err(|error| ClusterError::config(key, error.to_string()))
}

/// Returns the message of `error` with its causes, which its `Display` omits.
fn describe(error: &Error) -> String {
    let (mut text, mut source) = match error {
        Error::GRpcStatus(status) => (status.message().to_owned(), status.source()),
        Error::TransportError(error) => (error.to_string(), error.source()),
        error => (error.to_string(), None),
    };

    while let Some(cause) = source {
        if !text.contains(&cause.to_string()) {
            let _ = write!(text, ": {cause}");
        }
        source = cause.source();
    }

    text
}
