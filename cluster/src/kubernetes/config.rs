//! [`KubernetesConfig`]: the keys of the `kubernetes` section.

use std::path::PathBuf;

use crate::error::ClusterError;

/// The settings of the Kubernetes client.
#[derive(Debug, Clone, Default)]
pub(crate) struct KubernetesConfig {
    /// The kubeconfig file, or `None` for the service account of the Pod.
    pub(crate) kubeconfig: Option<PathBuf>,
    /// The namespace, or `None` for that of the kubeconfig or the Pod.
    pub(crate) namespace: Option<String>,
}

impl KubernetesConfig {
    /// Refuses a missing feature, and a namespace that the API server would refuse.
    pub(crate) fn validate(&self) -> Result<(), ClusterError> {
        let refuse = |key, reason: &str| Err(ClusterError::config(key, reason));
        let keys = [
            ("kubernetes.kubeconfig", self.kubeconfig.is_some()),
            ("kubernetes.namespace", self.namespace.is_some()),
        ];
        if let Some((key, _)) = keys.into_iter().find(|(_, is_set)| *is_set)
            && !cfg!(feature = "kubernetes")
        {
            return refuse(key, "enable the `kubernetes` feature of greenroom-cluster");
        }
        if self
            .namespace
            .as_deref()
            .is_some_and(|name| !is_label(name))
        {
            let reason = "use at most 63 lowercase letters, digits and inner hyphens";
            return refuse("kubernetes.namespace", reason);
        }
        Ok(())
    }
}

/// Returns whether `name` is a lowercase RFC 1123 label.
fn is_label(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let has_outer_hyphen = name.starts_with('-') || name.ends_with('-');
    (1..=63).contains(&name.len()) && name.chars().all(is_allowed) && !has_outer_hyphen
}
