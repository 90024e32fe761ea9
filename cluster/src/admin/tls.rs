//! [`ServerTls`]: TLS for the admin API, with the node's certificate.
//!
//! The node's own server configuration cannot be reused, because it requires a client certificate
//! from the cluster's CA. An operator who had one could impersonate a node.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use greenroom::Failure;
use greenroom::remote::{TlsIdentity, pem};
use greenroom_resilience::logging;
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::version::TLS13;

use super::auth::read_file;
use crate::config::TlsConfig;
use crate::error::ClusterError;

/// The same interval and size limit as for the node's identity.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
const MAX_FILE_SIZE: u64 = 1 << 20;

pub(super) struct ServerTls {
    files: Files,
    /// The node's identity, which decides whether the files are usable.
    identity: TlsIdentity,
    acceptor: TlsAcceptor,
    loaded_at: Instant,
}

/// The paths of the node's PEM files.
#[derive(Clone)]
struct Files {
    certificate: PathBuf,
    key: PathBuf,
    ca: PathBuf,
}

impl ServerTls {
    /// Returns `None` unless the node's `identity` comes from files.
    pub(super) fn new(
        config: &TlsConfig,
        identity: Option<TlsIdentity>,
    ) -> Result<Option<Self>, ClusterError> {
        let (Some(certificate), Some(key), Some(ca), Some(identity)) =
            (&config.certificate, &config.key, &config.ca, identity)
        else {
            return Ok(None);
        };

        let files = Files {
            certificate: certificate.clone(),
            key: key.to_path_buf(),
            ca: ca.clone(),
        };
        let acceptor = load(&files, &identity)
            .map_err(|error| ClusterError::config("tls", error.to_string()))?;

        Ok(Some(Self {
            files,
            identity,
            acceptor,
            loaded_at: Instant::now(),
        }))
    }

    /// Returns the acceptor for a new connection, with renewed files if there are any.
    pub(super) async fn acceptor(&mut self) -> TlsAcceptor {
        if self.loaded_at.elapsed() >= RELOAD_INTERVAL {
            self.loaded_at = Instant::now();
            let files = self.files.clone();
            let identity = self.identity.clone();

            // The node reloads the same files, and warns if they are unusable.
            if let Ok(Ok(acceptor)) = spawn_blocking(move || load(&files, &identity)).await {
                self.acceptor = acceptor;
            }
        }

        self.acceptor.clone()
    }
}

/// Fails unless the node accepts `files` too, so that a bad renewal does not lock out the operator.
fn load(files: &Files, identity: &TlsIdentity) -> Result<TlsAcceptor, Failure> {
    let chain = read_file(&files.certificate, MAX_FILE_SIZE)?;
    let key = read_file(&files.key, MAX_FILE_SIZE)?;
    let ca = read_file(&files.ca, MAX_FILE_SIZE)?;

    let has_changed = identity.rotate(&TlsIdentity::from_pem(&chain, &key, ca)?)?;
    if has_changed {
        // The node's next reload finds no change, and does not log this.
        logging::info!(path = %files.certificate.display(), "TLS credentials reloaded");
    }

    let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_protocol_versions(&[&TLS13])?
        .with_no_client_auth()
        .with_single_cert(pem::certificates(&chain)?, pem::private_key(&key)?)?;
    Ok(Arc::new(config).into())
}
