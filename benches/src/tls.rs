//! Mutual TLS 1.3 for the baselines that use raw connections.

use std::sync::Arc;

use greenroom::remote::IssuedCertificate;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::check::BoxError;

fn roots(issued: &IssuedCertificate) -> Result<RootCertStore, BoxError> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(
        issued.ca_certificate.as_bytes(),
    )?)?;
    Ok(roots)
}

fn cert_and_key(
    issued: &IssuedCertificate,
) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), BoxError> {
    let certificate = CertificateDer::from_pem_slice(issued.certificate.as_bytes())?;
    let key = PrivateKeyDer::from_pem_slice(issued.key.as_bytes())?;
    Ok((vec![certificate], key))
}

/// Returns an acceptor that presents `issued` and requires a client certificate from its CA.
///
/// # Errors
///
/// Fails if the certificates or the key are invalid.
pub fn acceptor(issued: &IssuedCertificate) -> Result<TlsAcceptor, BoxError> {
    let roots = Arc::new(roots(issued)?);
    let provider = Arc::new(default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(&provider));
    let verifier = verifier.build()?;
    let (chain, key) = cert_and_key(issued)?;
    let config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain, key)?;

    Ok(TlsAcceptor::from(Arc::new(config)))
}

/// Returns a connector that presents `issued` and trusts its CA.
///
/// # Errors
///
/// Fails if the certificates or the key are invalid.
pub fn connector(issued: &IssuedCertificate) -> Result<TlsConnector, BoxError> {
    let (chain, key) = cert_and_key(issued)?;
    let config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_protocol_versions(&[&TLS13])?
        .with_root_certificates(roots(issued)?)
        .with_client_auth_cert(chain, key)?;
    Ok(TlsConnector::from(Arc::new(config)))
}
