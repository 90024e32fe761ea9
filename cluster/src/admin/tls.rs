//! [`ServerTls`]: TLS for the admin API, with the node's certificate.
//!
//! The node's own server configuration cannot be reused, because it requires a client certificate
//! from the cluster's CA. An operator who had one could impersonate a node.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use greenroom::Failure;
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::version::TLS13;

use super::auth::read_file;
use crate::config::TlsConfig;
use crate::error::ClusterError;

/// The same interval and size limit as for the node's identity.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
const MAX_FILE_SIZE: u64 = 1 << 20;

pub(super) struct ServerTls {
    /// The certificate and the key.
    files: [PathBuf; 2],
    acceptor: TlsAcceptor,
    loaded_at: Instant,
}

impl ServerTls {
    /// Returns `None` unless the node's certificate comes from files.
    pub(super) fn new(config: &TlsConfig) -> Result<Option<Self>, ClusterError> {
        let (Some(certificate), Some(key)) = (&config.certificate, &config.key) else {
            return Ok(None);
        };
        let files = [certificate.clone(), key.clone()];
        let acceptor = load(&files).map_err(|error| ClusterError::config("tls", error.to_string()));
        Ok(Some(Self {
            files,
            acceptor: acceptor?,
            loaded_at: Instant::now(),
        }))
    }

    /// Returns the acceptor for a new connection, with renewed files if there are any.
    pub(super) async fn acceptor(&mut self) -> TlsAcceptor {
        if self.loaded_at.elapsed() >= RELOAD_INTERVAL {
            self.loaded_at = Instant::now();
            let files = self.files.clone();
            // The node reloads the same files, and warns if they are unusable.
            if let Ok(Ok(acceptor)) = spawn_blocking(move || load(&files)).await {
                self.acceptor = acceptor;
            }
        }
        self.acceptor.clone()
    }
}

fn load([certificate, key]: &[PathBuf; 2]) -> Result<TlsAcceptor, Failure> {
    let chain = read_file(certificate, MAX_FILE_SIZE)?;
    let chain = CertificateDer::pem_slice_iter(&chain).collect::<Result<_, _>>()?;
    let key = PrivateKeyDer::from_pem_slice(&read_file(key, MAX_FILE_SIZE)?)?;
    let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_protocol_versions(&[&TLS13])?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    Ok(Arc::new(config).into())
}
