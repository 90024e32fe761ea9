//! Access to the Kubernetes API.

#[cfg(feature = "kubernetes")]
mod client;
mod config;

pub(crate) use config::KubernetesConfig;
