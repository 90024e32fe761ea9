//! [`CaFile`]: trusts the CAs that a file has at the time of each handshake.

use std::path::PathBuf;
use std::sync::Arc;

use greenroom::remote::pem;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use tower::BoxError;

/// The kubelet replaces the file of a Pod when the cluster's CA is rotated. Handshakes are rare,
/// and the file is in memory.
#[derive(Debug)]
pub(super) struct CaFile {
    pub(super) path: PathBuf,
    pub(super) provider: Arc<CryptoProvider>,
}

impl CaFile {
    fn load(&self) -> Result<Arc<WebPkiServerVerifier>, BoxError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(pem::load(&self.path, pem::certificates)?);

        let provider = Arc::clone(&self.provider);
        Ok(WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build()?)
    }
}

impl ServerCertVerifier for CaFile {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verifier = self
            .load()
            .map_err(|error| Error::General(error.to_string()))?;
        verifier.verify_server_cert(leaf, intermediates, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, leaf, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, leaf, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let algorithms = &self.provider.signature_verification_algorithms;
        algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use rustls::crypto::aws_lc_rs;

    use super::*;

    #[test]
    fn handshake_trusts_what_the_file_has_now() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let verifier = CaFile {
            path: file.path().to_owned(),
            provider: Arc::new(aws_lc_rs::default_provider()),
        };
        let name = ServerName::try_from("api").unwrap();
        let servers = [(); 2].map(|()| rcgen::generate_simple_self_signed(["api".into()]).unwrap());

        for (trusted, expected) in servers.iter().zip([[true, false], [false, true]]) {
            fs::write(file.path(), trusted.cert.pem()).unwrap();
            let verified = servers.each_ref().map(|server| {
                let leaf = server.cert.der();
                verifier
                    .verify_server_cert(leaf, &[], &name, &[], UnixTime::now())
                    .is_ok()
            });
            assert_eq!(verified, expected);
        }
    }
}
