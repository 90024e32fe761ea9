//! [`Authority`]: certificates of a cluster that is only tried out.

use std::fmt;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, Error, IsCa, KeyPair, date_time_ymd,
};

use super::TlsIdentity;

/// An authority that issues certificates to nodes, for tests and for development: its key is in
/// memory, and gone with it.
///
/// ```
/// use greenroom::System;
/// use greenroom::remote::Node;
/// use greenroom::testkit::TestCa;
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let authority = TestCa::new()?;
/// let system = System::new("shop");
/// let node = Node::builder("shop-1", "127.0.0.1:0").tls(authority.issue("shop-1")?.identity());
/// node.start(&system).await?;
/// # system.shutdown().await?;
/// # Ok(()) }
/// ```
pub struct TestCa(CertifiedIssuer<'static, KeyPair>);

/// What a node needs to be one of the cluster, as PEM: to hand out, or to write to files.
#[derive(Clone)]
pub struct IssuedCertificate {
    /// Its certificate.
    pub certificate: String,
    /// Its private key.
    pub key: String,
    /// The certificate of the authority.
    pub ca_certificate: String,
}

impl TestCa {
    /// One with a key of its own.
    ///
    /// # Errors
    ///
    /// When the operating system has no randomness to give.
    pub fn new() -> Result<Self, Error> {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Ok(Self(CertifiedIssuer::self_signed(
            params,
            KeyPair::generate()?,
        )?))
    }

    /// A certificate for the node of that name.
    ///
    /// # Errors
    ///
    /// When no certificate can hold the name, or as of [`new`](Self::new).
    pub fn issue(&self, node: &str) -> Result<IssuedCertificate, Error> {
        self.issue_until(node, 4_000)
    }

    /// One that is valid until that year.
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
    /// The same, ready for a node.
    ///
    /// # Panics
    ///
    /// When the texts were changed to what is no certificate.
    #[must_use]
    pub fn identity(&self) -> TlsIdentity {
        let identity = TlsIdentity::from_pem(&self.certificate, &self.key, &self.ca_certificate);
        identity.expect("what was issued together fits")
    }
}

impl fmt::Debug for TestCa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestCa").finish_non_exhaustive()
    }
}

/// Without the key.
impl fmt::Debug for IssuedCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IssuedCertificate")
            .field("certificate", &self.certificate)
            .finish_non_exhaustive()
    }
}
