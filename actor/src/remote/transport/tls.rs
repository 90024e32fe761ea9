//! [`TlsIdentity`]: mutual TLS authentication between nodes.

use std::fmt;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use greenroom_machine::NodeName;
use thiserror::Error;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls13_signature};
use tokio_rustls::rustls::pki_types::pem::{self, PemObject as _};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::server::{ParsedCertificate, VerifierBuilderError, WebPkiClientVerifier};
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{
    self, ClientConfig, DigitallySignedStruct, PeerIncompatible, RootCertStore, ServerConfig,
    SignatureScheme,
};

use super::NameVerifier;
use crate::sync::Mutex;

/// A node's credentials for mutual TLS: its certificate and private key, and the certificate
/// authority (CA) of the cluster.
///
/// Connections use TLS 1.3. A peer is refused unless its certificate was issued by the cluster's
/// CA, has not expired, and lists the peer's node name.
///
/// A node validates its own certificate when it starts. The certificate needs the node's name as a
/// DNS subject alternative name and, if it restricts extended key usage, both `serverAuth` and
/// `clientAuth`.
///
/// Clones share their credentials, so [`rotate`](Self::rotate) also updates running nodes.
///
/// ```no_run
/// use std::fs::read;
///
/// use greenroom::System;
/// use greenroom::remote::{TlsIdentity, Node};
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let load = || -> Result<TlsIdentity, Box<dyn std::error::Error>> {
///     let (certificate, key) = (read("shop-1.pem")?, read("shop-1.key")?);
///     Ok(TlsIdentity::from_pem(certificate, key, read("cluster.pem")?)?)
/// };
/// let identity = load()?;
/// let system = System::new("shop");
/// let node = Node::builder("shop-1", "0.0.0.0:7401").tls(identity.clone());
/// let node = node.start(&system).await?;
/// // After the certificate files have been renewed:
/// identity.rotate(&load()?);
/// # let _ = node;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct TlsIdentity(Arc<Mutex<TlsConfigs>>);

#[derive(Clone)]
struct TlsConfigs {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    chain: Vec<CertificateDer<'static>>,
    server_verifier: Arc<ClusterCertVerifier>,
    client_verifier: Arc<dyn ClientCertVerifier>,
}

/// The error of [`TlsIdentity::from_pem`].
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum IdentityError {
    /// An input is not valid PEM or lacks the expected section.
    #[error("failed to parse the {input} PEM: {error}")]
    Pem {
        /// The input that failed to parse: `certificate`, `key` or `CA`.
        input: &'static str,
        /// The underlying parse error.
        #[source]
        error: pem::Error,
    },
    /// The named input contains no certificate.
    #[error("the {0} PEM contains no certificate")]
    NoCertificate(&'static str),
    /// The key does not match the certificate or is of an unsupported type.
    #[error("invalid certificate or private key: {0}")]
    InvalidCertificateOrKey(#[from] rustls::Error),
    /// The CA certificates cannot be used as trust anchors.
    #[error("invalid CA certificate: {0}")]
    InvalidCa(#[from] VerifierBuilderError),
}

impl TlsIdentity {
    /// Creates an identity from PEM data.
    ///
    /// `certificate` is the node's certificate followed by any intermediates, and `key` is its
    /// private key. `ca_certificates` holds the cluster's CA certificate, or several during a CA
    /// rotation.
    ///
    /// # Errors
    ///
    /// Returns [`IdentityError`] if any of the three inputs is invalid.
    pub fn from_pem(
        certificate: impl AsRef<[u8]>,
        key: impl AsRef<[u8]>,
        ca_certificates: impl AsRef<[u8]>,
    ) -> Result<Self, IdentityError> {
        let chain = parse_certificates("certificate", certificate.as_ref())?;
        let key = PrivateKeyDer::from_pem_slice(key.as_ref());
        let key = key.map_err(|error| IdentityError::Pem {
            input: "key",
            error,
        })?;
        let mut roots = RootCertStore::empty();
        for root in parse_certificates("CA", ca_certificates.as_ref())? {
            roots.add(root)?;
        }
        let (roots, provider) = (Arc::new(roots), Arc::new(aws_lc_rs::default_provider()));
        let verifier_builder =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider));
        let client_verifier = verifier_builder.build()?;
        let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(Arc::clone(&client_verifier))
            .with_single_cert(chain.clone(), key.clone_key())?;
        // Disable resumption, so that each reconnect rechecks a certificate that may have expired.
        server.send_tls13_tickets = 0;
        let server_verifier = Arc::new(ClusterCertVerifier {
            roots,
            provider: Arc::clone(&provider),
        });
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(server_verifier.clone())
            .with_client_auth_cert(chain.clone(), key)?;
        client.enable_sni = false;
        Ok(Self(Arc::new(Mutex::new(TlsConfigs {
            server: Arc::new(server),
            client: Arc::new(client),
            chain,
            server_verifier,
            client_verifier,
        }))))
    }

    /// Replaces the certificate, key and trusted CAs with those of `replacement`. Only new
    /// connections are affected; existing ones stay open.
    ///
    /// To replace the CA, rotate all nodes three times: first to trust both CAs, then to use
    /// certificates from the new CA, and finally to trust only the new CA.
    pub fn rotate(&self, replacement: &Self) {
        let configs = replacement.0.lock().clone();
        let previous = std::mem::replace(&mut *self.0.lock(), configs);
        drop(previous);
    }

    /// Checks the certificate as the peers of the node `name` will, in both TLS roles.
    pub(in crate::remote) fn validate(&self, name: &NodeName) -> io::Result<()> {
        let configs = self.0.lock().clone();
        let (leaf, intermediates) = (&configs.chain[0], &configs.chain[1..]);
        let now = UnixTime::now();
        configs
            .server_verifier
            .verify_server_cert(
                leaf,
                intermediates,
                &self.placeholder_server_name(),
                &[],
                now,
            )
            .map_err(io::Error::other)?;
        configs
            .client_verifier
            .verify_client_cert(leaf, intermediates, now)
            .map_err(io::Error::other)?;
        Self::name_verifier(Some(&configs.chain))(name)
    }

    pub(super) fn server_config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.0.lock().server)
    }

    pub(super) fn client_config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.0.lock().client)
    }

    /// Returns a dummy server name, because the peer's name is known only after its preamble.
    pub(super) fn placeholder_server_name(&self) -> ServerName<'static> {
        ServerName::IpAddress(Ipv4Addr::UNSPECIFIED.into())
    }

    /// Returns a verifier that accepts only the names in the peer's leaf certificate.
    pub(super) fn name_verifier(certificates: Option<&[CertificateDer<'_>]>) -> NameVerifier {
        let leaf = certificates.and_then(|chain| chain.first());
        let leaf = leaf.map(|certificate| certificate.clone().into_owned());
        Box::new(move |name| {
            let leaf = leaf.ok_or_else(|| io::Error::other("the peer sent no certificate"))?;
            let certificate = ParsedCertificate::try_from(&leaf).map_err(io::Error::other)?;
            let name = ServerName::try_from(name.as_str()).map_err(io::Error::other)?;
            verify_server_name(&certificate, &name).map_err(io::Error::other)
        })
    }
}

impl fmt::Debug for TlsIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsIdentity").finish_non_exhaustive()
    }
}

fn parse_certificates(
    input: &'static str,
    pem: &[u8],
) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match parsed {
        Ok(certificates) if certificates.is_empty() => Err(IdentityError::NoCertificate(input)),
        Ok(certificates) => Ok(certificates),
        Err(error) => Err(IdentityError::Pem { input, error }),
    }
}

/// A verifier that accepts any server certificate issued by the cluster's CA. The node name is
/// verified later, after the preamble.
#[derive(Debug)]
struct ClusterCertVerifier {
    roots: Arc<RootCertStore>,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for ClusterCertVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let certificate = ParsedCertificate::try_from(certificate)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(
            &certificate,
            &self.roots,
            intermediates,
            now,
            algorithms,
        )?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(PeerIncompatible::ServerDoesNotSupportTls12Or13.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let algorithms = &self.provider.signature_verification_algorithms;
        algorithms.supported_schemes()
    }
}
