//! [`NodeKey`]: mutual TLS without certificates, between nodes that publish their public keys.
//!
//! # Design
//!
//! The handshake uses raw public keys (RFC 7250), and only proves that the peer has the private
//! half of the key that it presents. The [`KeyDirectory`] then decides who that is. It is asked
//! after the handshake because it may have to wait, which a verifier of rustls cannot. Nothing is
//! sent or read on the connection until it has answered.

use std::fmt;
use std::io;
use std::sync::Arc;

use aws_lc_rs::signature::Ed25519KeyPair;
use futures::future::BoxFuture;
use greenroom_machine::NodeName;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use tokio_rustls::rustls::crypto::{
    WebPkiSupportedAlgorithms, aws_lc_rs as provider, verify_tls13_signature_with_raw_key,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::AlwaysResolvesServerRawPublicKeys;
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible, ServerConfig,
    SignatureScheme,
};

use super::NameVerifier;

/// An Ed25519 key pair that exists only in the memory of one process. Cheap to clone.
///
/// See [`NodeBuilderExt::published_key`](crate::remote::NodeBuilderExt::published_key).
#[derive(Clone)]
pub struct NodeKey {
    public_key: Arc<[u8]>,
    pub(super) server: Arc<ServerConfig>,
    pub(super) client: Arc<ClientConfig>,
}

/// The place in which the nodes of a cluster publish their public keys. Whoever can write to it
/// can join the cluster.
pub trait KeyDirectory: Send + Sync + 'static {
    /// Returns the node that has published `public_key`, if any. It may wait for an update.
    fn node_of<'a>(&'a self, public_key: &'a [u8]) -> BoxFuture<'a, Option<NodeName>>;
}

impl NodeKey {
    /// Generates a key pair.
    ///
    /// # Errors
    ///
    /// Fails if the cryptographic library does, for example without a source of randomness.
    pub fn generate() -> io::Result<Self> {
        let private_key = Ed25519KeyPair::generate()
            .and_then(|pair| pair.to_pkcs8v1())
            .map_err(|error| io::Error::other(format!("cannot generate a key: {error}")))?;
        Self::from_pkcs8(&private_key.as_ref().into()).map_err(io::Error::other)
    }

    /// Returns the key pair that follows from `seed`.
    pub(super) fn from_seed(seed: &[u8; 32]) -> io::Result<Self> {
        let pair = Ed25519KeyPair::from_seed_unchecked(seed).map_err(io::Error::other)?;
        let private_key = pair.to_pkcs8v1().map_err(io::Error::other)?;
        Self::from_pkcs8(&private_key.as_ref().into()).map_err(io::Error::other)
    }

    fn from_pkcs8(private_key: &PrivatePkcs8KeyDer<'_>) -> Result<Self, Error> {
        let signer = provider::sign::any_eddsa_type(private_key)?;
        let no_public_key = || Error::General("the key has no public half".to_owned());
        let public_key = signer.public_key().ok_or_else(no_public_key)?.to_vec();

        // rustls passes a raw key wherever it would pass a certificate.
        let key = Arc::new(CertifiedKey::new(vec![public_key.clone().into()], signer));
        let provider = Arc::new(provider::default_provider());
        let verifier = Arc::new(AnyRawKey(provider.signature_verification_algorithms));

        let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(verifier.clone())
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(
                key.clone(),
            )));
        server.send_tls13_tickets = 0;

        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(key)));
        client.enable_sni = false;
        client.resumption = Resumption::disabled();

        Ok(Self {
            public_key: public_key.into(),
            server: Arc::new(server),
            client: Arc::new(client),
        })
    }

    /// Returns the public half, as a DER-encoded `SubjectPublicKeyInfo`.
    #[must_use]
    pub fn public_key(&self) -> &[u8] {
        &self.public_key
    }
}

impl fmt::Debug for NodeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeKey").finish_non_exhaustive()
    }
}

/// Fails unless the key that a peer has `presented` is in `directory`. Otherwise returns a verifier
/// that accepts only the node that has published it.
pub(super) async fn name_verifier(
    directory: &dyn KeyDirectory,
    presented: Option<&[CertificateDer<'_>]>,
) -> io::Result<NameVerifier> {
    let Some([public_key]) = presented else {
        return Err(io::Error::other("the peer sent no public key"));
    };

    let Some(owner) = directory.node_of(public_key).await else {
        return Err(io::Error::other(
            "no member has published the peer's key; the peer belongs to another cluster, or was \
             removed from this one",
        ));
    };

    Ok(Box::new(move |node| {
        if *node != owner {
            return Err(io::Error::other(format!("its key is that of {owner}")));
        }
        Ok(())
    }))
}

/// A verifier for both sides that accepts any key whose private half has signed the handshake.
#[derive(Debug)]
struct AnyRawKey(WebPkiSupportedAlgorithms);

impl AnyRawKey {
    fn verify(
        &self,
        message: &[u8],
        public_key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let public_key = public_key.as_ref().into();
        verify_tls13_signature_with_raw_key(message, &public_key, signature, &self.0)
    }
}

impl ServerCertVerifier for AnyRawKey {
    fn verify_server_cert(
        &self,
        _public_key: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _public_key: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        public_key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify(message, public_key, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

impl ClientCertVerifier for AnyRawKey {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _public_key: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _public_key: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        public_key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify(message, public_key, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

#[cfg(all(test, not(greenroom_loom)))]
mod tests {
    use futures::future::join;
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;
    use crate::remote::transport::TlsIdentity;

    /// Returns a key that presents the public half of `victim`, but cannot sign with it.
    fn forgery_of(victim: &NodeKey) -> NodeKey {
        let own = Ed25519KeyPair::generate().and_then(|pair| pair.to_pkcs8v1());
        let own = own.expect("generate a key");
        let signer = provider::sign::any_eddsa_type(&own.as_ref().into()).expect("a valid key");
        let presented = vec![victim.public_key().to_vec().into()];
        let key = Arc::new(CertifiedKey::new(presented, signer));

        let mut server = ServerConfig::clone(&victim.server);
        server.cert_resolver = Arc::new(AlwaysResolvesServerRawPublicKeys::new(key.clone()));
        let mut client = ClientConfig::clone(&victim.client);
        client.client_auth_cert_resolver = Arc::new(AlwaysResolvesClientRawPublicKeys::new(key));

        NodeKey {
            public_key: Arc::clone(&victim.public_key),
            server: Arc::new(server),
            client: Arc::new(client),
        }
    }

    async fn can_connect(client: &NodeKey, server: &NodeKey) -> bool {
        let (near, far) = tokio::io::duplex(64 << 10);
        let name = TlsIdentity::placeholder_server_name();
        let connect = TlsConnector::from(Arc::clone(&client.client)).connect(name, near);
        let accept = TlsAcceptor::from(Arc::clone(&server.server)).accept(far);

        let (connected, accepted) = join(connect, accept).await;
        connected.is_ok() && accepted.is_ok()
    }

    #[tokio::test]
    async fn public_key_alone_completes_no_handshake() {
        let member = NodeKey::generate().unwrap();
        let other = NodeKey::generate().unwrap();
        let forgery = forgery_of(&other);

        assert!(can_connect(&other, &member).await);
        assert!(!can_connect(&forgery, &member).await);
        assert!(!can_connect(&member, &forgery).await);
    }
}
