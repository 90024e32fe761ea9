//! The settings of a node, and how files and environment variables set them.

mod admin;
mod clock;
mod discovery;
mod etcd;
mod expected_voters;
mod kubernetes;
mod settings;
mod sources;

#[cfg(feature = "axum")]
pub(crate) use admin::AdminConfig;
pub(crate) use clock::Clock;
#[cfg(feature = "dns")]
pub(crate) use discovery::DiscoveryConfig;
#[cfg(feature = "etcd")]
pub(crate) use etcd::EtcdConfig;
pub(crate) use expected_voters::ExpectedVoters;
#[cfg(feature = "kubernetes")]
pub(crate) use kubernetes::KubernetesConfig;
pub(crate) use settings::{Config, TlsConfig, Value};
