//! Creates the Kubernetes client.
//!
//! # Design
//!
//! kube's own constructor installs a process-wide rustls provider, after which the application can
//! no longer install its own. The client is therefore assembled here, with an explicit provider.

mod ca_file;

use std::fs;
use std::path::Path;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use greenroom::remote::pem::{self, PemError};
use hyper_rustls::{FixedServerNameResolver, HttpsConnectorBuilder};
use hyper_util::rt::TokioExecutor;
use kube::client::{AuthError, Body, ConfigExt};
use kube::config::{AuthInfo, Kubeconfig, KubeconfigError};
use kube::{Client, Config};
use rustls::crypto::aws_lc_rs;
use rustls::{ClientConfig, RootCertStore};
use secrecy::ExposeSecret;
use tower::{BoxError, ServiceBuilder};

use self::ca_file::CaFile;
use crate::config::KubernetesConfig;
use crate::error::ClusterError;

impl KubernetesConfig {
    /// Returns a client whose default namespace is the configured one. It has not connected yet.
    /// It neither retries requests nor limits their duration, so the caller must do both.
    pub(crate) fn client(&self) -> Result<Client, ClusterError> {
        let client = self.load().and_then(|mut config| {
            check_token(&mut config.auth_info)?;

            let namespace = self.namespace.as_ref();
            assemble(&config, namespace.unwrap_or(&config.default_namespace))
        });

        client.map_err(|error| {
            let error = without_credentials(error);
            let reason = match &self.kubeconfig {
                Some(path) if path.is_absolute() || path.exists() => {
                    format!("cannot use {}: {error}", path.display())
                }
                // The value may be the contents of the file.
                Some(_) => format!("{error}; give the path of a kubeconfig file"),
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

/// Replaces those errors of kube that quote a kubeconfig or the output of a credential plugin.
fn without_credentials(error: BoxError) -> BoxError {
    match error.downcast_ref() {
        Some(KubeconfigError::ReadConfig(error, _)) => {
            return format!("cannot read the file: {error}").into();
        }
        Some(KubeconfigError::Parse(error)) => {
            let location = error.location();
            let line = location.map(|location| format!(" in line {}", location.line()));
            let line = line.unwrap_or_default();
            return format!("invalid YAML or a value of the wrong type{line}").into();
        }
        _ => {}
    }

    // The start gets this error in a wrapper, and a request that renews the token gets it bare.
    let auth_error = match error.downcast_ref() {
        Some(kube::Error::Auth(error)) => Some(error),
        _ => error.downcast_ref(),
    };

    match auth_error {
        Some(AuthError::AuthExecRun { cmd, out }) => {
            let status = out.status;
            format!("the credential plugin {cmd} failed with {status}; run it to see why").into()
        }
        Some(AuthError::AuthExecParse(_)) => {
            "the output of the credential plugin is not an `ExecCredential`".into()
        }
        _ => error,
    }
}

/// Trims an inline token, and refuses one that cannot be sent. kube would panic, or fail each
/// request without naming the cause.
fn check_token(user: &mut AuthInfo) -> Result<(), BoxError> {
    if let Some(token) = &mut user.token {
        // A block scalar of YAML ends with a line break.
        *token = token.expose_secret().trim().into();

        if !token.expose_secret().bytes().all(is_token_character) {
            return Err("`token` must be one line of ASCII text".into());
        }
    } else if let Some(path) = &user.token_file {
        // kube reads the file again each minute, and sends it as it is.
        let token =
            fs::read(path).map_err(|error| format!("cannot read the token file: {error}"))?;

        if !token.into_iter().all(is_token_character) {
            let reason = format!(
                "the token file {path} has a line break or a byte order mark, or is in UTF-16; \
                 write only the token, as `printf %s` does"
            );
            return Err(reason.into());
        }
    }

    Ok(())
}

const fn is_token_character(byte: u8) -> bool {
    byte.is_ascii() && !byte.is_ascii_control()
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
        .map_err(without_credentials)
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

    let provider = Arc::new(aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()?;
    let builder = match config.root_cert_file.clone() {
        Some(path) => builder
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(CaFile { path, provider })),
        None => builder.with_root_certificates(roots),
    };

    let user = &config.auth_info;
    let chain_data = user.client_certificate_data.as_deref();
    let key_data = user
        .client_key_data
        .as_ref()
        .map(ExposeSecret::expose_secret);
    let chain = read_pem(
        "client-certificate",
        chain_data,
        user.client_certificate.as_ref(),
    )?;
    let key = read_pem("client-key", key_data, user.client_key.as_ref())?;

    match (chain, key) {
        (Some(chain), Some(key)) => {
            let chain = pem::certificates(&chain).map_err(invalid_pem("client-certificate"))?;
            let key = pem::private_key(&key).map_err(invalid_pem("client-key"))?;
            Ok(builder.with_client_auth_cert(chain, key)?)
        }
        (None, None) => Ok(builder.with_no_client_auth()),
        _ => Err("set both `client-certificate` and `client-key`".into()),
    }
}

/// Returns the PEM document `key`, which a kubeconfig has either as base64 `data` or in a `file`.
/// An error quotes neither, because each may be a private key.
fn read_pem(
    key: &str,
    data: Option<&str>,
    file: Option<&impl AsRef<Path>>,
) -> Result<Option<Vec<u8>>, BoxError> {
    let pem = match (data, file) {
        (Some(data), _) => BASE64_STANDARD
            .decode(data.trim())
            .map_err(|_| format!("`{key}-data` is not one line of base64"))?,
        (None, Some(file)) => {
            fs::read(file).map_err(|error| format!("cannot read the file in `{key}`: {error}"))?
        }
        (None, None) => return Ok(None),
    };

    Ok(Some(pem))
}

fn invalid_pem(key: &str) -> impl FnOnce(PemError) -> String {
    move |error| format!("`{key}` is not valid PEM: {error}")
}
