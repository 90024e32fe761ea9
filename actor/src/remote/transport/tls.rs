//! [`TlsIdentity`]: mutual TLS authentication between nodes.

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use greenroom_machine::NodeName;
use thiserror::Error;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::verify_server_cert_signed_by_trust_anchor;
use tokio_rustls::rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls13_signature};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{
    self, ClientConfig, DigitallySignedStruct, PeerIncompatible, RootCertStore, ServerConfig,
    SignatureScheme,
};
use x509_cert::Certificate;
use x509_cert::der::Decode as _;

use super::NameVerifier;
use super::certificate_name::{CertificateName, validate_spiffe_template};
use super::pem::{self, PemError};
use crate::config_error::ConfigError;
use crate::sync::Mutex;

/// A node's credentials for mutual TLS: its certificate and private key, and the certificate
/// authority (CA) of the cluster.
///
/// Connections use TLS 1.3. A peer is refused unless its certificate was issued by the cluster's
/// CA, has not expired, and lists the peer's node name.
///
/// A node validates its own certificate when it starts. The certificate needs the node's name as a
/// DNS subject alternative name, or the node's [SPIFFE ID](Self::spiffe_id). If it restricts
/// extended key usage, it must allow both `serverAuth` and `clientAuth`.
///
/// Credentials that come [from files](Self::from_files) are reloaded while the node runs. Clones
/// share their credentials, so [`rotate`](Self::rotate) also updates running nodes.
///
/// ```no_run
/// use greenroom::System;
/// use greenroom::remote::{Node, TlsIdentity};
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let identity = TlsIdentity::from_files("shop-1.pem", "shop-1.key", "cluster.pem")?;
/// let system = System::new("shop");
/// let node = Node::builder("shop-1", "0.0.0.0:7401").tls(identity);
/// node.start(&system).await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct TlsIdentity {
    state: Arc<Mutex<IdentityState>>,
    spiffe_template: Option<Arc<str>>,
    /// The paths of the certificate, the key and the CA certificates.
    pub(super) files: Option<Arc<[PathBuf; 3]>>,
    pub(super) reload_interval: Duration,
}

struct IdentityState {
    configs: TlsConfigs,
    /// The names of the nodes that were started with this identity. A replacement must have them.
    names: BTreeSet<CertificateName>,
}

#[derive(Clone)]
struct TlsConfigs {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    chain: Vec<CertificateDer<'static>>,
    server_verifier: Arc<ClusterCertVerifier>,
    client_verifier: Arc<dyn ClientCertVerifier>,
}

/// An error from creating or rotating a [`TlsIdentity`]. It contains no part of a private key, so
/// it is safe to log.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum IdentityError {
    /// An input is not valid PEM or lacks the expected section.
    #[error("failed to parse the {input} PEM: {error}")]
    Pem {
        /// The input that failed to parse: `certificate`, `key` or `CA`.
        input: &'static str,
        /// The cause, such as lost line breaks, with its remedy.
        #[source]
        error: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The named input contains no certificate.
    #[error("the {0} PEM contains no certificate")]
    NoCertificate(&'static str),
    /// The key does not match the certificate or is of an unsupported type.
    #[error("invalid certificate or private key: {0}")]
    InvalidCertificateOrKey(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The CA certificates cannot be used as trust anchors.
    #[error("invalid CA certificate: {0}")]
    InvalidCa(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// A file could not be read.
    #[error("failed to read {}: {error}", path.display())]
    Read {
        /// The path of the file, or a placeholder if the text of a key was given as the path.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        error: io::Error,
    },
    /// Peers would refuse the replacement certificate, so the current one stays in use.
    #[error("the replacement certificate is unusable: {0}")]
    UnusableReplacement(#[source] io::Error),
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
        let chain = pem::certificates(certificate.as_ref())
            .map_err(|error| pem_error("certificate", error))?;
        let key = pem::private_key(key.as_ref()).map_err(|error| pem_error("key", error))?;
        let authorities =
            pem::certificates(ca_certificates.as_ref()).map_err(|error| pem_error("CA", error))?;

        let invalid = |error: rustls::Error| IdentityError::InvalidCertificateOrKey(error.into());
        let mut roots = RootCertStore::empty();
        for root in authorities {
            roots
                .add(root)
                .map_err(|error| IdentityError::InvalidCa(error.into()))?;
        }

        let roots = Arc::new(roots);
        let provider = Arc::new(aws_lc_rs::default_provider());

        let client_verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider))
                .build()
                .map_err(|error| IdentityError::InvalidCa(error.into()))?;
        let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])
            .map_err(invalid)?
            .with_client_cert_verifier(Arc::clone(&client_verifier))
            .with_single_cert(chain.clone(), key.clone_key())
            .map_err(invalid)?;

        // Disable resumption, so that each reconnect rechecks a certificate that may have expired.
        server.send_tls13_tickets = 0;

        let server_verifier = Arc::new(ClusterCertVerifier {
            roots,
            provider: Arc::clone(&provider),
        });
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(invalid)?
            .dangerous()
            .with_custom_certificate_verifier(server_verifier.clone())
            .with_client_auth_cert(chain.clone(), key)
            .map_err(invalid)?;
        client.enable_sni = false;

        let configs = TlsConfigs {
            server: Arc::new(server),
            client: Arc::new(client),
            chain,
            server_verifier,
            client_verifier,
        };

        let names = BTreeSet::new();
        Ok(Self {
            state: Arc::new(Mutex::new(IdentityState { configs, names })),
            spiffe_template: None,
            files: None,
            reload_interval: Duration::from_secs(10),
        })
    }

    /// Identifies nodes by SPIFFE ID instead of DNS name. The ID of a node is `template` with the
    /// node's name in place of `{node}`.
    ///
    /// The certificates of this node and of its peers must then be [X.509-SVIDs] whose only URI is
    /// exactly that ID, so other trust domains and other workloads are refused. DNS names are
    /// ignored. Trust only the CAs of the template's trust domain, without federated bundles,
    /// because any trusted CA can issue any ID. CAs with URI name constraints are not supported.
    ///
    /// # Errors
    ///
    /// Returns an error unless `template` is a SPIFFE ID whose path contains `{node}` exactly once.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use greenroom::remote::TlsIdentity;
    ///
    /// // The node shop-1 is spiffe://example.org/shop/shop-1.
    /// let identity = TlsIdentity::from_files("svid.pem", "svid_key.pem", "svid_bundle.pem")?
    ///     .spiffe_id("spiffe://example.org/shop/{node}")?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// [X.509-SVIDs]: https://github.com/spiffe/spiffe/blob/main/standards/X509-SVID.md
    pub fn spiffe_id(mut self, template: &str) -> Result<Self, ConfigError> {
        validate_spiffe_template(template)
            .map_err(|reason| ConfigError::new("spiffe_id", &format!("{template:?}: {reason}")))?;
        self.spiffe_template = Some(template.into());
        Ok(self)
    }

    /// Replaces the certificate, key and trusted CAs with those of `replacement`, and returns
    /// whether they differ from the current ones. Only new connections are affected; existing ones
    /// stay open.
    ///
    /// The [SPIFFE ID template](Self::spiffe_id) and the [files](Self::from_files) of this identity
    /// are kept. If it has files, their contents are restored by the next reload.
    ///
    /// To replace the CA, rotate all nodes three times: first to trust both CAs, then to use
    /// certificates from the new CA, and finally to trust only the new CA.
    ///
    /// # Errors
    ///
    /// Returns [`IdentityError::UnusableReplacement`] and changes nothing unless the new
    /// certificate is valid now, under the new CAs, for every node started with this identity.
    pub fn rotate(&self, replacement: &Self) -> Result<bool, IdentityError> {
        let configs = replacement.state.lock().configs.clone();
        let unusable = IdentityError::UnusableReplacement;
        configs.verify_chain().map_err(unusable)?;

        let mut state = self.state.lock();
        for name in &state.names {
            name.verify(&configs.chain[0]).map_err(unusable)?;
        }

        let has_changed = configs.chain != state.configs.chain
            || configs.server_verifier.roots.roots != state.configs.server_verifier.roots.roots;
        if has_changed {
            state.configs = configs;
        }

        Ok(has_changed)
    }

    /// Replaces the credentials without validating them, to play a peer with a bad certificate.
    #[cfg(all(test, not(greenroom_loom)))]
    pub(in crate::remote) fn rotate_unchecked(&self, replacement: &Self) {
        let configs = replacement.state.lock().configs.clone();
        self.state.lock().configs = configs;
    }

    /// Returns the period in which the current certificate and all of its intermediates are valid,
    /// or `None` if one of them does not conform to RFC 5280.
    #[must_use]
    pub fn validity(&self) -> Option<RangeInclusive<SystemTime>> {
        let chain = self.state.lock().configs.chain.clone();
        let periods = chain.iter().map(|certificate| {
            let certificate = Certificate::from_der(certificate).ok()?;
            let validity = certificate.tbs_certificate().validity();
            let start = validity.not_before.to_system_time();
            let end = validity.not_after.to_system_time();
            Some((start, end))
        });

        let (starts, ends): (Vec<_>, Vec<_>) = periods.collect::<Option<_>>()?;
        Some(starts.into_iter().max()?..=ends.into_iter().min()?)
    }

    /// Checks the certificate as the peers of `node` will, and requires the same name of every
    /// replacement.
    pub(in crate::remote) fn validate_and_register(&self, node: &NodeName) -> io::Result<()> {
        let name = CertificateName::new(node, self.spiffe_template.as_deref());
        let mut state = self.state.lock();
        state.configs.verify_chain()?;
        name.verify(&state.configs.chain[0])?;
        state.names.insert(name);

        Ok(())
    }

    pub(super) fn server_config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.state.lock().configs.server)
    }

    pub(super) fn client_config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.state.lock().configs.client)
    }

    /// Returns a dummy server name, because the peer's name is known only after its preamble.
    pub(super) fn placeholder_server_name() -> ServerName<'static> {
        ServerName::IpAddress(Ipv4Addr::UNSPECIFIED.into())
    }

    /// Returns a verifier that accepts only the nodes that the peer's leaf certificate identifies.
    pub(super) fn name_verifier(&self, chain: Option<&[CertificateDer<'_>]>) -> NameVerifier {
        let leaf = chain
            .and_then(|chain| chain.first())
            .map(|certificate| certificate.clone().into_owned());
        let spiffe_template = self.spiffe_template.clone();
        Box::new(move |node| {
            let leaf = leaf.ok_or_else(|| io::Error::other("the peer sent no certificate"))?;
            CertificateName::new(node, spiffe_template.as_deref()).verify(&leaf)
        })
    }
}

impl TlsConfigs {
    /// Checks the node's own certificate chain in both TLS roles.
    fn verify_chain(&self) -> io::Result<()> {
        let leaf = &self.chain[0];
        let intermediates = &self.chain[1..];
        let name = TlsIdentity::placeholder_server_name();
        let now = UnixTime::now();
        self.server_verifier
            .verify_server_cert(leaf, intermediates, &name, &[], now)
            .map_err(io::Error::other)?;
        self.client_verifier
            .verify_client_cert(leaf, intermediates, now)
            .map_err(io::Error::other)?;

        Ok(())
    }
}

impl fmt::Debug for TlsIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsIdentity").finish_non_exhaustive()
    }
}

fn pem_error(input: &'static str, error: PemError) -> IdentityError {
    match error {
        PemError::NoCertificate => IdentityError::NoCertificate(input),
        error => IdentityError::Pem {
            input,
            error: error.into(),
        },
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
