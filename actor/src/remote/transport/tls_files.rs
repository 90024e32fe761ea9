//! Loading a [`TlsIdentity`] from files, and reloading it while a node runs.
//!
//! # Design
//!
//! The files are polled and compared by content. Change notifications and modification times are
//! unreliable for a Kubernetes secret, which is updated by replacing a symbolic link to its
//! directory. Refused files are validated again at each poll, because a certificate from a CA whose
//! clock is ahead becomes valid without changing.

use std::future::pending;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use greenroom_machine::NodeName;
use greenroom_resilience::logging;
use greenroom_resilience::unstable::WarningLimiter;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::{IdentityError, TlsIdentity, pem};

impl TlsIdentity {
    /// Creates an identity from PEM files, with the contents described in
    /// [`from_pem`](Self::from_pem). This function blocks while it reads them.
    ///
    /// A node that uses the identity reads the files again [every 10 s](Self::reload_interval),
    /// following symbolic links, and [rotates](Self::rotate) to their contents if they have
    /// changed. The three files are accepted or refused together. If they are unreadable, partly
    /// written or invalid, the node keeps its current credentials and tries again. From the second
    /// consecutive failure, it logs a warning at most every 30 s.
    ///
    /// # Errors
    ///
    /// Returns [`IdentityError::Read`] if a path is not a readable regular file of at most 1 MiB,
    /// and otherwise fails like [`from_pem`](Self::from_pem).
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use greenroom::remote::TlsIdentity;
    ///
    /// // A Kubernetes secret that is mounted at /tls.
    /// let identity = TlsIdentity::from_files("/tls/tls.crt", "/tls/tls.key", "/tls/ca.crt")?;
    /// # Ok::<(), greenroom::remote::IdentityError>(())
    /// ```
    pub fn from_files(
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
        ca_certificates: impl Into<PathBuf>,
    ) -> Result<Self, IdentityError> {
        let files = [certificate.into(), key.into(), ca_certificates.into()];
        let mut identity = load(&files)?;
        identity.files = Some(Arc::new(files));
        Ok(identity)
    }

    /// Sets how often a node reads the [files](Self::from_files) of this identity. An interval
    /// below 1 ms is rounded up to 1 ms. Has no effect on an identity without files.
    ///
    /// Default: 10 s, which is short compared with the lifetime of any certificate.
    #[must_use]
    pub fn reload_interval(mut self, interval: Duration) -> Self {
        self.reload_interval = interval.max(Duration::from_millis(1));
        self
    }

    /// Reloads the identity's files, if it has any, until the future is dropped.
    pub(in crate::remote) async fn reload_periodically(&self, node: &NodeName) {
        let Some(files) = &self.files else {
            return pending().await;
        };

        let [certificate, ..] = &**files;
        let path = certificate.display();

        let mut has_failed = false;
        let mut warnings = WarningLimiter::default();
        loop {
            sleep(self.reload_interval).await;

            let identity = self.clone();
            let files = Arc::clone(files);
            let Ok(result) = spawn_blocking(move || identity.rotate(&load(&files)?)).await else {
                // The runtime is shutting down.
                continue;
            };

            // One failure is expected if the files are read while they are being replaced.
            let may_warn = has_failed;
            has_failed = result.is_err();

            match result {
                Ok(true) => logging::info!(%node, %path, "TLS credentials reloaded"),
                Ok(false) => {}
                Err(error) if may_warn && warnings.admit().is_some() => {
                    logging::warn!(
                        %node, %path, %error,
                        "failed to reload TLS credentials; keeping the current ones"
                    );
                }
                Err(error) => logging::debug!(%node, %path, %error, "TLS reload failed"),
            }
        }
    }
}

fn load(files: &[PathBuf; 3]) -> Result<TlsIdentity, IdentityError> {
    let [certificate, key, ca_certificates] = files.each_ref().map(|path| {
        pem::read(path).map_err(|error| IdentityError::Read {
            path: pem::printable_path(path).to_owned(),
            error,
        })
    });

    TlsIdentity::from_pem(certificate?, key?, ca_certificates?)
}
