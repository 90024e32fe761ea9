//! The settings of a node, and how files and environment variables set them.
//!
//! # Design
//!
//! serde reads each source into a `Document` of optional keys, which then overrides the [`Config`].
//! The builder's methods write to the same `Config`, so all sources apply in call order. The
//! variables of the process come last, and fill in only the keys that are still unset.

mod admin;
mod credential_path;
mod discovery;
mod disk;
mod document;
mod etcd;
mod expected_voters;
mod health;
mod kubernetes;
mod memory;
mod origins;
mod postgres;
mod settings;
mod sources;
mod untyped;
mod variables;

#[cfg(feature = "axum")]
pub(crate) use admin::AdminConfig;
#[cfg(feature = "dns")]
pub(crate) use discovery::DiscoveryConfig;
pub(crate) use disk::DiskConfig;
#[cfg(feature = "etcd")]
pub(crate) use etcd::EtcdConfig;
pub(crate) use etcd::Password;
pub(crate) use expected_voters::ExpectedVoters;
pub(crate) use health::HealthConfig;
#[cfg(feature = "kubernetes")]
pub(crate) use kubernetes::KubernetesConfig;
pub(crate) use origins::{Alternative, Reading};
#[cfg(feature = "postgres")]
pub(crate) use postgres::Adjustment;
#[cfg(any(feature = "etcd", feature = "postgres"))]
pub(crate) use settings::DEFAULT_CLUSTER_NAME;
pub(crate) use settings::{BackendKind, Config, DEFAULT_DATA_DIR, TlsConfig, handshake_name};

use credential_path::CredentialPath;
