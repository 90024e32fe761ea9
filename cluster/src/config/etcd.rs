//! [`EtcdConfig`]: the keys of the `etcd` section, which are known even without the feature.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;

use super::settings::Config;
use crate::error::ClusterError;

const ENDPOINTS: &str = "etcd.endpoints";

/// The shortest TTL. etcd rounds a shorter one up to this value.
const MIN_LEASE_TTL: Duration = Duration::from_secs(2);

/// The longest TTL. A node reads the leaders only five times per TTL.
const MAX_LEASE_TTL: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EtcdConfig {
    /// The client URLs. Empty if the node does not use etcd.
    pub(crate) endpoints: Vec<String>,
    pub(crate) prefix: String,
    pub(crate) lease_ttl: Duration,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<Password>,
    pub(crate) ca: Option<PathBuf>,
    pub(crate) certificate: Option<PathBuf>,
    pub(crate) key: Option<super::CredentialPath>,
}

/// A password, which `Debug` omits.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Password(pub(crate) String);

/// The value of `etcd.endpoints`, not yet validated.
#[derive(Deserialize)]
#[serde(untagged, expecting = "expected an array of URLs")]
pub(super) enum Endpoints {
    Joined(String),
    List(Vec<String>),
}

impl Endpoints {
    pub(super) fn check(self) -> Result<Vec<String>, String> {
        let text = match self {
            Self::Joined(text) => text,
            Self::List(urls) if urls.is_empty() => {
                return Err("the array is empty; add an entry, or remove the key".to_owned());
            }
            Self::List(urls) => urls.join(","),
        };

        if text.contains(['@', '?']) {
            return Err("move the credentials to `etcd.user` and `etcd.password`".to_owned());
        }

        text.split(',').map(endpoint).collect()
    }
}

/// Checks one URL, and returns it without surrounding spaces and trailing slashes.
fn endpoint(url: &str) -> Result<String, String> {
    let url = url.trim().trim_end_matches('/');
    let address = url
        .strip_prefix("http://")
        .or_else(|| url.strip_prefix("https://"));
    match address.and_then(|address| address.rsplit_once(':')) {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(url.to_owned()),
        _ => Err(format!(
            "expected a URL such as \"https://etcd-1:2379\", found {url:?}"
        )),
    }
}

pub(super) fn lease_ttl(ttl: Duration) -> Result<Duration, String> {
    if !(MIN_LEASE_TTL..=MAX_LEASE_TTL).contains(&ttl) || ttl.subsec_nanos() != 0 {
        return Err("use a whole number of seconds from 2 to 60".to_owned());
    }
    Ok(ttl)
}

impl Default for EtcdConfig {
    fn default() -> Self {
        Self {
            endpoints: Vec::new(),
            prefix: "/greenroom".to_owned(),
            lease_ttl: MIN_LEASE_TTL,
            user: None,
            password: None,
            ca: None,
            certificate: None,
            key: None,
        }
    }
}

impl EtcdConfig {
    pub(crate) fn is_enabled(&self) -> bool {
        !self.endpoints.is_empty()
    }

    /// Returns the start of all keys of `cluster`, which ends with a slash.
    #[cfg(feature = "etcd")]
    pub(crate) fn cluster_prefix(&self, cluster: &str) -> String {
        format!("{}/{cluster}/", self.prefix.trim_end_matches('/'))
    }

    /// Refuses keys that contradict each other or the rest of `config`.
    pub(crate) fn validate(&self, config: &Config) -> Result<(), ClusterError> {
        if self.is_enabled() && !cfg!(feature = "etcd") {
            let reason = "enable the `etcd` feature of greenroom";
            return Err(ClusterError::config("etcd.endpoints", reason));
        }

        let refuse = |key, reason: &str| Err(ClusterError::config(key, reason));
        if !self.is_enabled() {
            if *self != Self::default() {
                return refuse(
                    ENDPOINTS,
                    "not set; set it, or remove the other `etcd` keys",
                );
            }
            return Ok(());
        }

        let has_scheme = |scheme| self.endpoints.iter().any(|url| url.starts_with(scheme));
        if !config.voters.is_empty() {
            refuse(
                "cluster.voters",
                "a cluster on etcd has no voters; remove this key",
            )
        } else if config.expected_voters.is_some() {
            refuse(
                "cluster.expected_voters",
                "a cluster on etcd has no voters; remove this key",
            )
        } else if let Some(key) = config.discovery.sources().next() {
            refuse(key, "nodes find each other through etcd; remove this key")
        } else if config.node_name.is_none() {
            refuse(
                "node.name",
                "not set; with etcd, give each node its own name",
            )
        } else if config.cluster_name.contains('/') {
            refuse("cluster.name", "with etcd, use a name without a slash")
        } else if self.user.is_some() != self.password.is_some() {
            refuse("etcd.user", "set both `etcd.user` and `etcd.password`")
        } else if self.certificate.is_some() != self.key.is_some() {
            refuse(
                "etcd.certificate",
                "set both `etcd.certificate` and `etcd.key`",
            )
        } else if has_scheme("https:") && self.ca.is_none() {
            refuse(
                "etcd.ca",
                "not set; give the CA of etcd's certificate as a PEM file",
            )
        } else if has_scheme("http:") && (self.ca.is_some() || self.key.is_some()) {
            refuse(ENDPOINTS, "TLS files are set, so use only https:// URLs")
        } else {
            Ok(())
        }
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<hidden>")
    }
}
