//! Creates the Kubernetes client.
//!
//! # Design
//!
//! kube's own constructor installs a process-wide rustls provider, after which the application can
//! no longer install its own. The client is therefore assembled here, with an explicit provider.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use hyper_rustls::{FixedServerNameResolver, HttpsConnectorBuilder};
use hyper_util::rt::TokioExecutor;
use kube::client::{Body, ConfigExt};
use kube::config::Kubeconfig;
use kube::{Client, Config};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use secrecy::ExposeSecret;
use tower::{BoxError, ServiceBuilder};

use crate::config::KubernetesConfig;
use crate::error::ClusterError;

impl KubernetesConfig {
    /// Returns a client whose default namespace is the configured one. It has not connected yet.
    /// It neither retries requests nor limits their duration, so the caller must do both.
    pub(crate) fn client(&self) -> Result<Client, ClusterError> {
        let client = self.load().and_then(|config| {
            let namespace = self.namespace.as_ref();
            assemble(&config, namespace.unwrap_or(&config.default_namespace))
        });

        client.map_err(|error| {
            let reason = match &self.kubeconfig {
                Some(path) => format!("cannot use {}: {error}", path.display()),
                None => format!(
                    "not set, and the Pod's service account is unavailable: {error}; outside a \
                     Pod, give the path of a kubeconfig file"
                ),
            };
            ClusterError::config("kubernetes.kubeconfig", reason)
        })
    }

    fn load(&self) -> Result<Config, BoxError> {
        Ok(match &self.kubeconfig {
            Some(path) => Config::try_from(Kubeconfig::read_from(path)?)?,
            None => Config::incluster()?,
        })
    }
}

fn assemble(config: &Config, namespace: &str) -> Result<Client, BoxError> {
    let mut connector = HttpsConnectorBuilder::new()
        .with_tls_config(tls_config(config)?)
        .https_or_http();
    if let Some(name) = config.tls_server_name.clone() {
        let resolver = FixedServerNameResolver::new(name.try_into()?);
        connector = connector.with_server_name_resolver(resolver);
    }

    let http = hyper_util::client::legacy::Client::builder(TokioExecutor::new())
        .build::<_, Body>(connector.enable_http1().build());
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .map_err(BoxError::from)
        .service(http);
    Ok(Client::new(service, namespace))
}

fn tls_config(config: &Config) -> Result<ClientConfig, BoxError> {
    let mut roots = RootCertStore::empty();
    for certificate in config.root_cert.iter().flatten() {
        roots.add(certificate.as_slice().into())?;
    }

    if roots.is_empty() && config.cluster_url.scheme_str() == Some("https") {
        return Err(
            "the server's certificate cannot be verified; set `certificate-authority`".into(),
        );
    }

    let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots);

    let user = &config.auth_info;
    let chain_data = user.client_certificate_data.as_deref();
    let key_data = user
        .client_key_data
        .as_ref()
        .map(ExposeSecret::expose_secret);
    let chain = read_pem(chain_data, user.client_certificate.as_ref())?;
    let key = read_pem(key_data, user.client_key.as_ref())?;

    match (chain, key) {
        (Some(chain), Some(key)) => {
            let chain = CertificateDer::pem_slice_iter(&chain).collect::<Result<_, _>>()?;
            Ok(builder.with_client_auth_cert(chain, PrivateKeyDer::from_pem_slice(&key)?)?)
        }
        (None, None) => Ok(builder.with_no_client_auth()),
        _ => Err("set both `client-certificate` and `client-key`".into()),
    }
}

/// Returns a PEM document that a kubeconfig has either as base64 `data` or in a `file`.
fn read_pem(
    data: Option<&str>,
    file: Option<&impl AsRef<Path>>,
) -> Result<Option<Vec<u8>>, BoxError> {
    Ok(match (data, file.map(AsRef::as_ref)) {
        (Some(data), _) => Some(BASE64_STANDARD.decode(data.trim())?),
        (None, Some(file)) => {
            Some(fs::read(file).map_err(|error| format!("{}: {error}", file.display()))?)
        }
        (None, None) => None,
    })
}
