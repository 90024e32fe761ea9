//! Access to the Kubernetes API.

#[cfg(feature = "kubernetes")]
mod client;
mod config;
#[cfg(feature = "kubernetes")]
mod lease;

pub(crate) use config::KubernetesConfig;
