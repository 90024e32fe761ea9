//! [`TestCa`]: a certificate authority for tests and development.

use std::{fmt, io};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, Error, IsCa, KeyPair, date_time_ymd,
};

use super::TlsIdentity;

/// A certificate authority (CA) that issues node certificates for tests and development. Its key
/// exists only in memory and is lost when it is dropped.
///
/// ```
/// use greenroom::System;
/// use greenroom::remote::Node;
/// use greenroom::remote::TestCa;
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let ca = TestCa::new()?;
/// let system = System::new("shop");
/// let node = Node::builder("shop-1", "127.0.0.1:0").tls(ca.issue("shop-1")?.identity());
/// node.start(&system).await?;
/// # system.shutdown().await?;
/// # Ok(()) }
/// ```
pub struct TestCa(CertifiedIssuer<'static, KeyPair>);

/// The PEM-encoded credentials of one node, to pass to the node or write to files.
#[derive(Clone)]
pub struct IssuedCertificate {
    /// The node's certificate.
    pub certificate: String,
    /// The node's private key.
    pub key: String,
    /// The certificate of the issuing CA.
    pub ca_certificate: String,
}

impl TestCa {
    /// Creates a self-signed CA with a new key.
    ///
    /// # Errors
    ///
    /// Returns an error if the operating system cannot provide randomness for the key.
    pub fn new() -> io::Result<Self> {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);

        let key = KeyPair::generate().map_err(io::Error::other)?;
        let issuer = CertifiedIssuer::self_signed(params, key).map_err(io::Error::other)?;
        Ok(Self(issuer))
    }

    /// Issues a certificate for the node named `node`.
    ///
    /// # Errors
    ///
    /// Returns an error if `node` is not a valid name for a certificate, or if key generation
    /// fails.
    pub fn issue(&self, node: &str) -> io::Result<IssuedCertificate> {
        self.issue_until(node, 4_000).map_err(io::Error::other)
    }

    /// Issues a certificate that expires on January 1 of `year`.
    pub(crate) fn issue_until(&self, node: &str, year: i32) -> Result<IssuedCertificate, Error> {
        let mut params = CertificateParams::new([node.to_owned()])?;
        params.not_after = date_time_ymd(year, 1, 1);

        let key = KeyPair::generate()?;
        Ok(IssuedCertificate {
            certificate: params.signed_by(&key, &self.0)?.pem(),
            key: key.serialize_pem(),
            ca_certificate: self.0.pem(),
        })
    }
}

impl IssuedCertificate {
    /// Returns a [`TlsIdentity`] built from these credentials.
    ///
    /// # Panics
    ///
    /// Panics if the fields were modified and no longer hold valid certificates and a matching key.
    #[must_use]
    pub fn identity(&self) -> TlsIdentity {
        TlsIdentity::from_pem(&self.certificate, &self.key, &self.ca_certificate)
            .expect("the issued certificates and key are valid")
    }
}

impl fmt::Debug for TestCa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestCa").finish_non_exhaustive()
    }
}

/// Formats the credentials without the private key, to keep it out of logs.
impl fmt::Debug for IssuedCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IssuedCertificate")
            .field("certificate", &self.certificate)
            .finish_non_exhaustive()
    }
}
