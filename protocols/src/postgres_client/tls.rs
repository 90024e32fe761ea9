//! TLS with the semantics of libpq's `sslmode`.

use std::path::Path;
use std::sync::Arc;

use greenroom::remote::pem::{self, PemError};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{
    WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls12_signature,
    verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use tokio_postgres::config::SslMode;
use tokio_postgres_rustls::MakeRustlsConnect;

use super::PostgresError;

/// The values of `sslmode`, `sslrootcert`, `sslcert` and `sslkey`.
#[derive(Debug, Default)]
pub(super) struct TlsOptions {
    pub(super) mode: Option<String>,
    pub(super) root_certificate: Option<String>,
    pub(super) certificate: Option<String>,
    pub(super) key: Option<String>,
}

impl TlsOptions {
    pub(super) fn connector(&self) -> Result<(SslMode, MakeRustlsConnect), PostgresError> {
        let root = self.root_certificate.as_deref();
        let default = if root == Some("system") {
            "verify-full"
        } else {
            "prefer"
        };

        let name = self.mode.as_deref().unwrap_or(default);
        let mode = match (name, root) {
            ("verify-ca" | "verify-full", None) => {
                return Err(PostgresError::config(format!(
                    "sslmode={name} needs sslrootcert=FILE or sslrootcert=system"
                )));
            }
            ("verify-full", _) => SslMode::Require,
            // Public authorities issue certificates to anyone, so the name must be checked.
            (_, Some("system")) => {
                return Err(PostgresError::config(
                    "sslrootcert=system needs sslmode=verify-full",
                ));
            }
            ("require" | "verify-ca", _) => SslMode::Require,
            ("allow" | "prefer", _) => SslMode::Prefer,
            ("disable", _) => SslMode::Disable,
            _ => {
                return Err(PostgresError::config(format!(
                    "unknown sslmode {name:?}; use disable, prefer, require, verify-ca or \
                     verify-full"
                )));
            }
        };

        let provider = Arc::new(aws_lc_rs::default_provider());
        let algorithms = provider.signature_verification_algorithms;
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| PostgresError::config_caused_by(error.to_string(), error))?;

        let builder = match root.map(load_roots).transpose()? {
            Some(roots) if name == "verify-full" => builder.with_root_certificates(roots),
            roots => builder
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(AnyHostName { roots, algorithms })),
        };

        let mut config = match (&self.certificate, &self.key) {
            (None, None) => builder.with_no_client_auth(),
            (Some(certificate), Some(path)) => {
                let certificates = load("sslcert", certificate, pem::certificates)?;
                let key = load("sslkey", path, pem::private_key)?;

                builder
                    .with_client_auth_cert(certificates, key)
                    .map_err(|error| {
                        PostgresError::config_caused_by(
                            format!("cannot use sslcert with sslkey: {error}"),
                            error,
                        )
                    })?
            }
            _ => {
                return Err(PostgresError::config(
                    "sslcert and sslkey must be set together",
                ));
            }
        };

        // Required by `sslnegotiation=direct`.
        config.alpn_protocols = vec![b"postgresql".to_vec()];
        Ok((mode, MakeRustlsConnect::new(config)))
    }
}

fn load<T>(
    parameter: &str,
    path: &str,
    parse: fn(&[u8]) -> Result<T, PemError>,
) -> Result<T, PostgresError> {
    pem::load(Path::new(path), parse)
        .map_err(|error| PostgresError::config_caused_by(format!("{parameter}: {error}"), error))
}

fn load_roots(source: &str) -> Result<RootCertStore, PostgresError> {
    let certificates = match source {
        "system" => rustls_native_certs::load_native_certs().certs,
        path => load("sslrootcert", path, pem::certificates)?,
    };

    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    if roots.is_empty() {
        return Err(PostgresError::config(format!(
            "sslrootcert {source:?} contains no usable PEM certificate"
        )));
    }

    Ok(roots)
}

/// Extracts the key of a certificate. The commands in the PostgreSQL manual can produce X.509
/// version 1, which rustls parses only as a trust anchor.
fn public_key(leaf: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, Error> {
    let mut store = RootCertStore::empty();
    store.add(leaf.clone())?;
    let key = &*store.roots[0].subject_public_key_info;

    // An anchor omits the header of the DER sequence. Lengths must use the shortest form.
    let header = match key.len().to_be_bytes() {
        [.., 0, length @ ..0x80] => vec![0x30, length],
        [.., 0, length] => vec![0x30, 0x81, length],
        [.., high, low] => vec![0x30, 0x82, high, low],
    };
    Ok([&header, key].concat().into())
}

/// The verifier for modes below `verify-full`. As in libpq, it checks the chain only if there are
/// `roots`, and never checks the host name.
#[derive(Debug)]
struct AnyHostName {
    roots: Option<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for AnyHostName {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(roots) = &self.roots {
            let leaf = ParsedCertificate::try_from(leaf)?;
            let algorithms = self.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(
                &leaf,
                roots,
                intermediates,
                now,
                algorithms,
            )?;
        }

        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, leaf, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(
            message,
            &public_key(leaf)?,
            signature,
            &self.algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
